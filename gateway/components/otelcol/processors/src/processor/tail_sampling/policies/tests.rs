//! Tests of policies decoded from configuration.

use protos::otlp::{
    ExportTraceServiceRequest, Message,
    common::v1::{AnyValue, KeyValue, any_value::Value},
    resource::v1::Resource,
    trace::v1::{ResourceSpans, ScopeSpans, Span, Status, span::Event},
};
use support::testing::decode;

use super::{
    super::{
        Arguments,
        arrival::SpanArrival,
        traces::{RecoveredDecisions, TraceTable},
    },
    *,
};

const ID: TraceId = [7; 16];

fn attributes(values: &[(&str, Value)]) -> Vec<KeyValue> {
    let attribute = |(key, value): &(&str, Value)| KeyValue {
        key: (*key).to_owned(),
        value: Some(AnyValue {
            value: Some(value.clone()),
        }),
        ..KeyValue::default()
    };
    values.iter().map(attribute).collect()
}

fn text(text: &str) -> Value {
    Value::StringValue(text.to_owned())
}

/// A one-second span.
fn span(id: TraceId) -> Span {
    Span {
        trace_id: id.to_vec(),
        span_id: vec![1; 8],
        parent_span_id: vec![2; 8],
        start_time_unix_nano: 10_000_000_000,
        end_time_unix_nano: 11_000_000_000,
        ..Span::default()
    }
}

/// A span with these attributes.
fn span_with(values: &[(&str, Value)]) -> Span {
    Span {
        attributes: attributes(values),
        ..span(ID)
    }
}

/// A span with the given start and end in milliseconds.
fn span_between(from: u64, to: u64) -> Span {
    Span {
        start_time_unix_nano: 1_000_000 * (1000 + from),
        end_time_unix_nano: 1_000_000 * (1000 + to),
        ..span(ID)
    }
}

/// Component arguments with these blocks.
fn arguments(blocks: &str) -> Arguments {
    decode(&format!("{blocks}\noutput {{ }}")).unwrap()
}

/// Compiles the policies and summarizes a trace with the given resource and spans.
fn summary(
    arguments: &Arguments,
    resource: &[(&str, Value)],
    spans: Vec<Span>,
) -> (SamplingPolicies, TraceSummary) {
    let (conditions, policies) = arguments.policies().unwrap();
    let now = Instant::now();
    let mut traces = TraceTable::new(
        arguments.rules(conditions),
        RecoveredDecisions::default(),
        now,
    );

    let request = ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans {
            resource: Some(Resource {
                attributes: attributes(resource),
                ..Resource::default()
            }),
            scope_spans: vec![ScopeSpans {
                spans,
                ..ScopeSpans::default()
            }],
            ..ResourceSpans::default()
        }],
    };
    let position = wal::Position::from_sequence(1);
    assert!(
        traces
            .ingest(
                position,
                &request.encode_to_vec(),
                SpanArrival::default(),
                now
            )
            .is_none()
    );

    let mut due = traces.due(now + Duration::from_secs(60));
    let (id, trace) = due.pop().unwrap();
    assert_eq!((id, due.len()), (ID, 0));
    (policies, trace.summary)
}

fn verdict(blocks: &str, resource: &[(&str, Value)], spans: Vec<Span>) -> SamplingVerdict {
    let (mut policies, summary) = summary(&arguments(blocks), resource, spans);
    policies.decide(&ID, &summary, Instant::now())
}

fn is_sampled(policy: &str, resource: &[(&str, Value)], spans: Vec<Span>) -> bool {
    let blocks = format!("policy {{\n name = \"it\"\n {policy}\n}}");
    matches!(
        verdict(&blocks, resource, spans),
        SamplingVerdict::Sampled(_)
    )
}

#[test]
fn latency_spans_earliest_start_to_latest_end() {
    for (bounds, spans, expected) in [
        ("threshold_ms = 5000", vec![span_between(0, 5000)], false),
        ("threshold_ms = 5000", vec![span_between(0, 5001)], true),
        (
            "threshold_ms = 5000",
            vec![span_between(0, 4000), span_between(2500, 6500)],
            true,
        ),
        (
            "threshold_ms = 5000",
            vec![span_between(2500, 6500), span_between(0, 4000)],
            true,
        ),
        (
            "threshold_ms = 5000\n upper_threshold_ms = 10000",
            vec![span_between(0, 5000)],
            false,
        ),
        (
            "threshold_ms = 5000\n upper_threshold_ms = 10000",
            vec![span_between(0, 10000)],
            true,
        ),
        (
            "threshold_ms = 5000\n upper_threshold_ms = 10000",
            vec![span_between(0, 10001)],
            false,
        ),
        // Only the final duration matters.
        (
            "threshold_ms = 5000\n upper_threshold_ms = 10000",
            vec![span_between(0, 6000), span_between(0, 20000)],
            false,
        ),
    ] {
        let policy = format!("type = \"latency\"\n latency {{\n {bounds}\n}}");
        assert_eq!(
            is_sampled(&policy, &[], spans.clone()),
            expected,
            "{bounds}: {spans:?}"
        );
    }
}

#[test]
fn attributes_of_resources_and_spans_match() {
    let int = Value::IntValue;
    let number = "type = \"numeric_attribute\"\n numeric_attribute {\n key = \"k\"\n min_value = 50\n max_value = 100";
    let open = "type = \"numeric_attribute\"\n numeric_attribute {\n key = \"k\"\n min_value = 0\n max_value = 100";
    let string = "type = \"string_attribute\"\n string_attribute {\n key = \"k\"\n values = [\"value\", \"\"]";
    let pattern = "type = \"string_attribute\"\n string_attribute {\n key = \"k\"\n enabled_regex_matching = true\n cache_max_size = 10\n values = [\"^v[0-9]+$\", \"health\"]";
    let truth = "type = \"boolean_attribute\"\n boolean_attribute {\n key = \"k\"\n value = true";
    let untruth =
        "type = \"boolean_attribute\"\n boolean_attribute {\n key = \"k\"\n value = false";

    for (policy, value, expected) in [
        (number, int(49), false),
        (number, int(50), true),
        (number, int(100), true),
        (number, int(101), false),
        (number, text("60"), false),
        (open, int(-5), true),
        (open, int(101), false),
        // Non-numeric values count as 0.
        (open, text("x"), true),
        (string, text("value"), true),
        (string, text("values"), false),
        (string, text(""), false),
        (string, int(1), false),
        (pattern, text("v12"), true),
        (pattern, text("v12x"), false),
        (pattern, text("/healthz"), true),
        (truth, Value::BoolValue(true), true),
        (truth, Value::BoolValue(false), false),
        (truth, text("true"), false),
        (untruth, Value::BoolValue(false), true),
        (untruth, text("true"), true),
    ] {
        let it = [("other", text("value")), ("k", value.clone())];
        for (resource, spans) in [
            (&it[..], vec![span(ID)]),
            (&[][..], vec![span(ID), span_with(&it)]),
        ] {
            let plain = format!("{policy}\n}}");
            assert_eq!(
                is_sampled(&plain, resource, spans.clone()),
                expected,
                "{value:?}: {plain}"
            );
            let inverted = format!("{policy}\n invert_match = true\n}}");
            assert_eq!(
                is_sampled(&inverted, resource, spans),
                !expected,
                "{value:?}: {inverted}"
            );
        }

        let plain = format!("{policy}\n}}");
        assert!(
            !is_sampled(&plain, &[], vec![span(ID)]),
            "without the attribute: {plain}"
        );
    }
}

#[test]
fn status_trace_state_flags_and_span_count_match() {
    let status = |code| Span {
        status: Some(Status {
            code,
            ..Status::default()
        }),
        ..span(ID)
    };
    let state = |state: &str| Span {
        trace_state: state.to_owned(),
        ..span(ID)
    };
    let flags = |flags| Span { flags, ..span(ID) };

    let codes = "type = \"status_code\"\n status_code { status_codes = [\"ERROR\", \"UNSET\"] }";
    let states =
        "type = \"trace_state\"\n trace_state {\n key = \"k\"\n values = [\"1\", \"2\"]\n}";
    let count = "type = \"span_count\"\n span_count { min_spans = 2 }";
    let range = "type = \"span_count\"\n span_count {\n min_spans = 2\n max_spans = 3\n}";
    let of = |number| vec![span(ID); number];

    for (policy, spans, expected) in [
        ("type = \"always_sample\"", of(1), true),
        (codes, vec![status(1), status(2)], true),
        (codes, vec![status(1)], false),
        (codes, vec![span(ID)], true),
        (states, vec![state("a=1,k=2")], true),
        (states, vec![state("a=1,k=3")], false),
        (states, of(1), false),
        ("type = \"trace_flags\"", vec![flags(0), flags(0x301)], true),
        ("type = \"trace_flags\"", vec![flags(0x300)], false),
        (count, of(1), false),
        (count, of(9), true),
        (range, of(1), false),
        (range, of(3), true),
        (range, of(4), false),
    ] {
        assert_eq!(
            is_sampled(policy, &[], spans.clone()),
            expected,
            "{policy}: {spans:?}"
        );
    }
}

#[test]
fn probabilistic_sampling_is_deterministic() {
    let sampled = |salt: &str, percentage: f64| -> Vec<u32> {
        let mut policy = SamplingPolicy::probabilistic(salt, percentage);
        let now = Instant::now();
        let mut samples = |number: &u32| {
            let mut id = ID;
            // Vary the middle bytes, because the last bytes barely affect this hash's high bits.
            id[8..12].copy_from_slice(&number.to_be_bytes());
            policy.evaluate(&id, &TraceSummary::default(), now) == PolicyResult::Sampled
        };
        (0..10_000).filter(&mut samples).collect()
    };
    assert_eq!(sampled("", 0.0).len(), 0);
    assert_eq!(sampled("", 100.0).len(), 10_000);
    assert_eq!(sampled("", 1e9).len(), 10_000);
    let tenth = sampled("", 10.0);
    assert!((850..1150).contains(&tenth.len()), "{}", tenth.len());
    assert_eq!(tenth, sampled("default-hash-seed", 10.0));
    assert_ne!(tenth, sampled("another", 10.0));
    // The published FNV-1a test vector for "a".
    assert_eq!(fnv1a(FnvHasher::default(), b"a"), 0xaf63_dc4c_8601_ec8c);
}

#[test]
fn probabilistic_sampling_selects_known_traces() {
    let mut policy = SamplingPolicy::probabilistic("", 10.0);
    let samples = |byte: &u8| {
        let result = policy.evaluate(&[*byte; 16], &TraceSummary::default(), Instant::now());
        result == PolicyResult::Sampled
    };
    let sampled: Vec<u8> = (0..=u8::MAX).filter(samples).collect();
    assert_eq!(
        sampled,
        [
            13, 17, 33, 38, 51, 58, 73, 95, 104, 122, 126, 152, 153, 154, 156, 158, 163, 164, 171,
            172, 185, 189, 190, 203, 243, 253, 255
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn rate_limits_are_enforced_and_refill() {
    for (policy, spans, in_burst, per_second) in [
        ("rate_limiting {\n spans_per_second = 10\n}", 5, 4, 2),
        (
            "rate_limiting {\n spans_per_second = 10\n burst_capacity = 10\n}",
            5,
            2,
            2,
        ),
        ("rate_limiting {\n spans_per_second = 10\n}", 21, 0, 0),
        // Five spans take up 301 bytes.
        ("bytes_limiting {\n bytes_per_second = 1000\n}", 5, 6, 3),
    ] {
        let kind = policy.split(' ').next().unwrap();
        let blocks = format!("policy {{\n name = \"it\"\n type = \"{kind}\"\n {policy}\n}}");
        let (mut policies, summary) = summary(&arguments(&blocks), &[], vec![span(ID); spans]);
        let mut sampled = || {
            let now = Instant::now();
            let decide = |_: &u32| {
                matches!(
                    policies.decide(&ID, &summary, now),
                    SamplingVerdict::Sampled(_)
                )
            };
            (0..100).filter(decide).count()
        };

        assert_eq!((sampled(), sampled()), (in_burst, 0), "{policy}");
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(sampled(), per_second, "{policy}");
    }
}

/// Policies that match errors and health checks.
const ERROR: &str = "type = \"status_code\"\n status_code { status_codes = [\"ERROR\"] }";
const HEALTH: &str =
    "type = \"string_attribute\"\n string_attribute {\n key = \"path\"\n values = [\"/health\"]\n}";

/// A trace with or without an error and the health check path.
fn spans(error: bool, health: bool) -> Vec<Span> {
    let code = if error { 2 } else { 1 };
    let status = Some(Status {
        code,
        ..Status::default()
    });
    let path = if health { "/health" } else { "/" };
    vec![Span {
        status,
        ..span_with(&[("path", text(path))])
    }]
}

#[test]
fn policies_are_combined() {
    let and = format!(
        "policy {{\n name = \"a\"\n type = \"and\"\n and {{\n and_sub_policy {{\n name = \"e\"\n {ERROR}\n}}\n \
         and_sub_policy {{\n name = \"h\"\n {HEALTH}\n}}\n}}\n}}"
    );
    let not = format!(
        "policy {{\n name = \"n\"\n type = \"not\"\n not {{\n not_sub_policy {{\n name = \"h\"\n {HEALTH}\n}}\n}}\n}}"
    );
    // The drop policy is listed last but evaluated first.
    let drop = format!(
        "policy {{\n name = \"all\"\n type = \"always_sample\"\n}}\n policy {{\n name = \"d\"\n type = \"drop\"\n \
         drop {{\n drop_sub_policy {{\n name = \"h\"\n {HEALTH}\n}}\n}}\n}}"
    );
    use SamplingVerdict::{Dropped, NotSampled, Sampled};
    for (policies, error, health, expected) in [
        (&and, true, true, Sampled(0)),
        (&and, true, false, NotSampled),
        (&and, false, true, NotSampled),
        (&not, true, true, NotSampled),
        (&not, true, false, Sampled(0)),
        (&drop, true, true, Dropped(0)),
        (&drop, true, false, Sampled(1)),
    ] {
        let found = verdict(policies, &[], spans(error, health));
        assert_eq!(found, expected, "{error} {health} {policies}");
    }
}

#[tokio::test(start_paused = true)]
async fn composite_allocates_rate_in_policy_order() {
    let composite = format!(
        "policy {{\n name = \"c\"\n type = \"composite\"\n composite {{\n max_total_spans_per_second = 10\n \
         policy_order = [\"e\", \"rest\"]\n \
         composite_sub_policy {{\n name = \"rest\"\n type = \"always_sample\"\n}}\n \
         composite_sub_policy {{\n name = \"e\"\n {ERROR}\n}}\n \
         rate_allocation {{\n policy = \"e\"\n percent = 60\n}}\n \
         rate_allocation {{\n policy = \"rest\"\n percent = 0\n}}\n}}\n}}"
    );
    let arguments = arguments(&composite);
    let (mut policies, error) = summary(&arguments, &[], spans(true, false));
    let (_, other) = summary(&arguments, &[], spans(false, false));
    let mut sampled = |summary: &TraceSummary| {
        let now = Instant::now();
        let decide = |_: &u32| {
            matches!(
                policies.decide(&ID, summary, now),
                SamplingVerdict::Sampled(_)
            )
        };
        (0..100).filter(decide).count()
    };
    // Errors get 60%. The other policy gets an equal share, which is half.
    assert_eq!((sampled(&error), sampled(&other)), (6, 5));
    tokio::time::advance(Duration::from_secs(1)).await;
    assert_eq!((sampled(&other), sampled(&error)), (5, 6));
}

#[tokio::test(start_paused = true)]
async fn composite_sub_policy_without_an_allocation_gets_an_equal_share() {
    let composite = format!(
        "policy {{\n name = \"c\"\n type = \"composite\"\n composite {{\n max_total_spans_per_second = 10\n \
         policy_order = [\"e\", \"rest\"]\n \
         composite_sub_policy {{\n name = \"e\"\n {ERROR}\n}}\n \
         composite_sub_policy {{\n name = \"rest\"\n type = \"always_sample\"\n}}\n}}\n}}"
    );
    let (mut policies, trace) = summary(&arguments(&composite), &[], spans(false, false));
    let verdicts = (0..100).map(|_| policies.decide(&ID, &trace, Instant::now()));
    let sampled = verdicts.filter(|verdict| *verdict == SamplingVerdict::Sampled(0));
    assert_eq!(sampled.count(), 5);
}

#[test]
fn ottl_condition_matches_span_or_event() {
    let event = |name: &str| Event {
        name: name.to_owned(),
        ..Event::default()
    };
    let spans = vec![
        span_with(&[("n", Value::IntValue(1))]),
        Span {
            events: vec![event("start"), event("exception")],
            ..span(ID)
        },
    ];

    for (condition, expected) in [
        ("span = [`attributes[\"n\"] == 1`]", true),
        ("span = [`attributes[\"n\"] == 2`]", false),
        (
            "span = [`attributes[\"n\"] == 2`, `resource.attributes[\"r\"] == \"x\"`]",
            true,
        ),
        ("spanevent = [`name == \"exception\"`]", true),
        ("spanevent = [`name == \"end\"`]", false),
        // A failing condition does not match, and does not stop evaluation.
        (
            "span = [`ParseJSON(name) == nil`]\n spanevent = [`name == \"start\"`]",
            true,
        ),
    ] {
        let policy = format!(
            "type = \"ottl_condition\"\n ottl_condition {{\n error_mode = \"propagate\"\n {condition}\n}}"
        );
        let sampled = is_sampled(&policy, &[("r", text("x"))], spans.clone());
        assert_eq!(sampled, expected, "{condition}");
    }
}

#[test]
fn first_match_skips_later_rate_limits() {
    for (first_match, expected) in [
        (true, SamplingVerdict::Sampled(1)),
        (false, SamplingVerdict::NotSampled),
    ] {
        let blocks = format!(
            "sample_on_first_match = {first_match}\n policy {{\n name = \"e\"\n {ERROR}\n}}\n policy {{\n \
             name = \"r\"\n type = \"rate_limiting\"\n rate_limiting {{\n spans_per_second = 1\n burst_capacity = 1\n}}\n}}"
        );
        let arguments = arguments(&blocks);
        let (mut policies, error) = summary(&arguments, &[], spans(true, false));
        let (_, other) = summary(&arguments, &[], spans(false, false));
        let now = Instant::now();
        assert_eq!(
            policies.decide(&ID, &error, now),
            SamplingVerdict::Sampled(0)
        );
        assert_eq!(policies.decide(&ID, &other, now), expected, "{first_match}");
        let evaluations: u64 = policies.take_result_counts().iter().flatten().sum();
        assert_eq!(evaluations, if first_match { 3 } else { 4 });
    }
}

#[test]
fn invalid_policies_are_rejected() {
    let built = |blocks: &str| {
        decode::<Arguments>(&format!("{blocks}\noutput {{ }}")).and_then(|arguments| {
            arguments
                .policies()
                .map(drop)
                .map_err(|error| error.to_string())
        })
    };
    let policy = |rest: &str| format!("policy {{\n name = \"it\"\n {rest}\n}}");

    for (blocks, words) in [
        (String::new(), "policy"),
        (policy("type = \"sometimes\""), "sometimes"),
        (policy("type = \"latency\""), "requires a \"latency\" block"),
        (
            policy(
                "type = \"not\"\n not {\n not_sub_policy {\n name = \"x\"\n type = \"drop\"\n}\n}",
            ),
            "cannot be of type \"drop\" here",
        ),
        (
            policy("type = \"ottl_condition\"\n ottl_condition { error_mode = \"ignore\" }"),
            "must have a condition",
        ),
        (
            policy(
                "type = \"ottl_condition\"\n ottl_condition {\n error_mode = \"ignore\"\n span = [`nme == 1`]\n}",
            ),
            "did you mean name",
        ),
        (
            policy("type = \"status_code\"\n status_code { status_codes = [] }"),
            "at least one",
        ),
        (
            policy(
                "type = \"numeric_attribute\"\n numeric_attribute {\n key = \"k\"\n min_value = 0\n max_value = 0\n}",
            ),
            "no limit",
        ),
        (
            policy(
                "type = \"string_attribute\"\n string_attribute {\n key = \"k\"\n values = [\"(\"]\n enabled_regex_matching = true\n}",
            ),
            "values",
        ),
        (
            policy("type = \"always_sample\"")
                .repeat(2)
                .replace("}policy", "}\npolicy"),
            "duplicate policy name",
        ),
        (
            policy("type = \"always_sample\"").replace("it", ""),
            "empty",
        ),
        (
            format!(
                "decision_wait = \"0s\"\n{}",
                policy("type = \"always_sample\"")
            ),
            "greater than 0",
        ),
        (
            format!("num_traces = 0\n{}", policy("type = \"always_sample\"")),
            "greater than 0",
        ),
        (
            format!(
                "decision_cache = {{ cache_size = 1 }}\n{}",
                policy("type = \"always_sample\"")
            ),
            "sampled_cache_size",
        ),
    ] {
        let error = built(&blocks).expect_err(&blocks);
        assert!(error.contains(words), "{words:?} is not in {error}");
    }
}
