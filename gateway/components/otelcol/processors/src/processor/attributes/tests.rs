use engine::batch::RequestMetadata;
use protos::otlp::{
    ExportLogsServiceRequest, ExportMetricsServiceRequest, ExportTraceServiceRequest, Message as _,
    common::v1::{AnyValue, InstrumentationScope, KeyValue, KeyValueList, any_value::Value},
    logs::v1::{LogRecord, ResourceLogs, ScopeLogs},
    metrics::v1::{
        Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint, ResourceMetrics,
        ScopeMetrics, metric::Data,
    },
    resource::v1::Resource as OtlpResource,
    trace::v1::{ResourceSpans, ScopeSpans, Span},
};
use support::testing::decode;

use super::*;

fn typed_attribute(key: &str, value: Value) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(value) }),
        ..KeyValue::default()
    }
}

fn text_attribute(key: &str, value: &str) -> KeyValue {
    typed_attribute(key, Value::StringValue(value.to_owned()))
}

fn int_attribute(key: &str, value: i64) -> KeyValue {
    typed_attribute(key, Value::IntValue(value))
}

fn map_attribute(key: &str, entry: KeyValue) -> KeyValue {
    typed_attribute(
        key,
        Value::KvlistValue(KeyValueList {
            values: vec![entry],
        }),
    )
}

fn build_editor(signal: Signal, arguments: &str) -> AttributeEditor {
    let text = format!("{arguments}\noutput {{ }}");
    let arguments: Arguments = decode(&text).unwrap();
    let selection = ItemSelection::new(
        signal,
        arguments.include.as_ref(),
        arguments.exclude.as_ref(),
    )
    .unwrap();
    AttributeEditor {
        selections: vec![(signal, selection)],
        ..AttributeEditor::compile(&arguments).unwrap()
    }
}

fn log_record(attributes: Vec<KeyValue>) -> LogRecord {
    LogRecord {
        attributes,
        ..LogRecord::default()
    }
}

fn logs_request(records: Vec<LogRecord>) -> ExportLogsServiceRequest {
    ExportLogsServiceRequest {
        resource_logs: vec![ResourceLogs {
            resource: Some(OtlpResource {
                attributes: vec![
                    text_attribute("host.type", "n1"),
                    text_attribute("service.name", "shop"),
                ],
                ..OtlpResource::default()
            }),
            scope_logs: vec![ScopeLogs {
                scope: Some(InstrumentationScope {
                    name: "driver".to_owned(),
                    version: "1.2".to_owned(),
                    ..InstrumentationScope::default()
                }),
                log_records: records,
                ..ScopeLogs::default()
            }],
            ..ResourceLogs::default()
        }],
    }
}

/// Applies an action to a log record's attributes.
fn apply_action(action: &str, attributes: Vec<KeyValue>, context: &BatchContext) -> Vec<KeyValue> {
    let editor = build_editor(Signal::Logs, &format!("action {{\n{action}\n}}"));
    let body = logs_request(vec![log_record(attributes.clone())]).encode_to_vec();
    match editor.edit(Signal::Logs, &body, context, &mut protos::Unmetered) {
        None => attributes,
        Some(body) => {
            let mut request = ExportLogsServiceRequest::decode(&body[..]).unwrap();
            let mut records = request
                .resource_logs
                .remove(0)
                .scope_logs
                .remove(0)
                .log_records;
            records.remove(0).attributes
        }
    }
}

#[test]
fn actions_match_the_collector() {
    let sha = |hex: &str| text_attribute("a", hex);
    let table = [
        (
            "key = \"a\"\naction = \"insert\"\nvalue = 123",
            vec![],
            vec![int_attribute("a", 123)],
        ),
        (
            "key = \"a\"\naction = \"INSERT\"\nvalue = 1",
            vec![text_attribute("a", "x")],
            vec![text_attribute("a", "x")],
        ),
        (
            "key = \"a\"\naction = \"insert\"\nfrom_attribute = \"b\"",
            vec![int_attribute("b", 2)],
            vec![int_attribute("b", 2), int_attribute("a", 2)],
        ),
        (
            "key = \"a\"\naction = \"insert\"\nfrom_attribute = \"b\"",
            vec![int_attribute("c", 2)],
            vec![int_attribute("c", 2)],
        ),
        (
            "key = \"a\"\naction = \"update\"\nvalue = true",
            vec![int_attribute("b", 2)],
            vec![int_attribute("b", 2)],
        ),
        (
            "key = \"a\"\naction = \"update\"\nvalue = 1.5",
            vec![int_attribute("a", 2)],
            vec![typed_attribute("a", Value::DoubleValue(1.5))],
        ),
        (
            "key = \"a\"\naction = \"upsert\"\nvalue = \"new\"",
            vec![int_attribute("a", 2), int_attribute("b", 3)],
            vec![text_attribute("a", "new"), int_attribute("b", 3)],
        ),
        (
            "key = \"a\"\naction = \"upsert\"\nvalue = convert.nonsensitive(\"s\")",
            vec![],
            vec![text_attribute("a", "s")],
        ),
        (
            "key = \"a\"\naction = \"delete\"",
            vec![int_attribute("a", 2), int_attribute("ab", 3)],
            vec![int_attribute("ab", 3)],
        ),
        (
            "key = \"a\"\npattern = \"^b\"\naction = \"delete\"",
            vec![
                int_attribute("a", 2),
                int_attribute("b1", 3),
                int_attribute("cb", 4),
            ],
            vec![int_attribute("cb", 4)],
        ),
        // Expected values come from commands such as `printf 'x' | sha256sum`.
        (
            "key = \"a\"\naction = \"hash\"",
            vec![text_attribute("a", "x")],
            vec![sha(
                "2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881",
            )],
        ),
        (
            "key = \"a\"\naction = \"hash\"",
            vec![int_attribute("a", 1)],
            vec![sha(
                "7c9fa136d4413fa6173637e883b6998d32e1d675f88cddff9dcbcf331820f4b8",
            )],
        ),
        (
            "pattern = \"a\"\naction = \"hash\"",
            vec![typed_attribute("a", Value::BoolValue(true))],
            vec![sha(
                "4bf5122f344554c53bde2ebb8cd2b7e3d1600ad631c385a5d7cce23c7785459a",
            )],
        ),
        (
            "key = \"b\"\naction = \"hash\"",
            vec![map_attribute("b", text_attribute("a", "x"))],
            vec![map_attribute(
                "b",
                sha("2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881"),
            )],
        ),
        (
            "pattern = \"a\"\naction = \"hash\"",
            vec![
                map_attribute("b", text_attribute("a", "x")),
                map_attribute("c", int_attribute("d", 1)),
            ],
            vec![
                map_attribute(
                    "b",
                    sha("2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881"),
                ),
                map_attribute("c", int_attribute("d", 1)),
            ],
        ),
        (
            "key = \"a\"\naction = \"hash\"",
            vec![typed_attribute("a", Value::BytesValue(vec![1]))],
            vec![text_attribute("a", "")],
        ),
        (
            "key = \"a\"\naction = \"extract\"\npattern = `^/v1/(?P<id>.*)/(?P<b>\\w*)(?P<c>z)?$`",
            vec![text_attribute("a", "/v1/42/up"), int_attribute("b", 1)],
            vec![
                text_attribute("a", "/v1/42/up"),
                text_attribute("b", "up"),
                text_attribute("id", "42"),
                text_attribute("c", ""),
            ],
        ),
        (
            "key = \"a\"\naction = \"extract\"\npattern = `(?P<b>.)`",
            vec![int_attribute("a", 1)],
            vec![int_attribute("a", 1)],
        ),
        (
            "key = \"a\"\naction = \"convert\"\nconverted_type = \"int\"",
            vec![text_attribute("a", "-7")],
            vec![int_attribute("a", -7)],
        ),
        (
            "key = \"a\"\naction = \"convert\"\nconverted_type = \"int\"",
            vec![text_attribute("a", "7.5")],
            vec![text_attribute("a", "7.5")],
        ),
        (
            "key = \"a\"\naction = \"convert\"\nconverted_type = \"int\"",
            vec![typed_attribute("a", Value::DoubleValue(-7.9))],
            vec![int_attribute("a", -7)],
        ),
        (
            "key = \"a\"\naction = \"convert\"\nconverted_type = \"double\"",
            vec![text_attribute("a", "1e3")],
            vec![typed_attribute("a", Value::DoubleValue(1000.0))],
        ),
        (
            "key = \"a\"\naction = \"convert\"\nconverted_type = \"string\"",
            vec![typed_attribute("a", Value::BoolValue(false))],
            vec![text_attribute("a", "false")],
        ),
    ];

    for (action, given, expected) in table {
        let sorted = |mut list: Vec<KeyValue>| {
            list.sort_by(|one, other| one.key.cmp(&other.key));
            list
        };
        let after = apply_action(action, given, &BatchContext::default());
        assert_eq!(sorted(after), sorted(expected), "{action}");
    }
}

#[test]
fn from_context_reads_request_metadata() {
    let pairs = [("x-team", "a"), ("X-Team", "b"), (":auth.username", "bob")];
    let metadata = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let context = BatchContext {
        metadata: RequestMetadata::new(metadata),
        client: Some([192, 0, 2, 1].into()),
        ..BatchContext::default()
    };
    for (from, expected) in [
        ("metadata.X-Team", Some("a;b")),
        ("x-team", Some("a;b")),
        ("auth.username", Some("bob")),
        ("client.address", Some("192.0.2.1")),
        ("metadata.other", None),
        ("auth.other", None),
    ] {
        let action = format!("key = \"k\"\naction = \"upsert\"\nfrom_context = \"{from}\"");
        let expected: Vec<_> = expected
            .map(|value| text_attribute("k", value))
            .into_iter()
            .collect();
        assert_eq!(
            apply_action(&action, Vec::new(), &context),
            expected,
            "{from}"
        );
    }
}

#[test]
fn errors_name_missing_and_unused_arguments() {
    for (action, named) in [
        ("action = \"insert\"\nvalue = 1", "key"),
        ("action = \"delete\"", "key"),
        ("action = \"drop\"\nkey = \"a\"", "action"),
        ("action = \"insert\"\nkey = \"a\"", "value"),
        ("action = \"insert\"\nkey = \"a\"\nvalue = [null]", "value"),
        (
            "action = \"upsert\"\nkey = \"a\"\nvalue = 1\nfrom_attribute = \"b\"",
            "from_attribute",
        ),
        (
            "action = \"update\"\nkey = \"a\"\nvalue = 1\npattern = \"b\"",
            "pattern",
        ),
        ("action = \"hash\"\nkey = \"a\"\nvalue = 1", "value"),
        (
            "action = \"hash\"\nkey = \"a\"\nconverted_type = \"int\"",
            "converted_type",
        ),
        ("action = \"extract\"\nkey = \"a\"", "pattern"),
        (
            "action = \"extract\"\nkey = \"a\"\npattern = \"x\"",
            "pattern",
        ),
        (
            "action = \"extract\"\nkey = \"a\"\npattern = \"(x)(?P<b>y)\"",
            "pattern",
        ),
        (
            "action = \"extract\"\nkey = \"a\"\npattern = \"(\"",
            "pattern",
        ),
        ("action = \"convert\"\nkey = \"a\"", "converted_type"),
        (
            "action = \"convert\"\nkey = \"a\"\nconverted_type = \"bool\"",
            "converted_type",
        ),
    ] {
        let text = format!("action {{\n{action}\n}}\noutput {{ }}");
        let error = decode::<Arguments>(&text).unwrap_err();
        assert!(
            error.contains(&format!("error: {named} ")) || error.contains(named),
            "{error}"
        );
    }
}

/// Returns the names of the records that a match block selects.
fn selected_names(block: &str, records: &[(&str, LogRecord)]) -> Vec<String> {
    let editor = build_editor(
        Signal::Logs,
        &format!("{block}\naction {{\nkey = \"hit\"\naction = \"upsert\"\nvalue = 1\n}}"),
    );
    let all = records.iter().map(|(_, record)| record.clone()).collect();
    let body = logs_request(all).encode_to_vec();
    let after = editor.edit(
        Signal::Logs,
        &body,
        &BatchContext::default(),
        &mut protos::Unmetered,
    );
    let request = ExportLogsServiceRequest::decode(&after.unwrap_or(body)[..]).unwrap();
    let after = &request.resource_logs[0].scope_logs[0].log_records;
    let hit = |record: &LogRecord| record.attributes.iter().any(|pair| pair.key == "hit");
    let hits = records.iter().zip(after).filter(|(_, record)| hit(record));
    hits.map(|((name, _), _)| (*name).to_owned()).collect()
}

#[test]
fn log_selection_matches_the_collector() {
    let with = |severity_number, severity_text: &str, body: Value, attributes| LogRecord {
        severity_number,
        severity_text: severity_text.to_owned(),
        body: Some(AnyValue { value: Some(body) }),
        attributes,
        ..LogRecord::default()
    };
    let string = |text: &str| Value::StringValue(text.to_owned());
    let records = [
        (
            "info",
            with(
                9,
                "INFO",
                string("order 1"),
                vec![text_attribute("env", "dev"), int_attribute("n", 1)],
            ),
        ),
        (
            "error",
            with(
                17,
                "error",
                string("no order"),
                vec![text_attribute("env", "prod")],
            ),
        ),
        ("bare", with(0, "", Value::IntValue(5), vec![])),
    ];

    let strict = "match_type = \"strict\"";
    let regexp = "match_type = \"regexp\"";
    let table: &[(String, &[&str])] = &[
        (String::new(), &["info", "error", "bare"]),
        (
            format!("include {{\n{strict}\nlog_bodies = [\"order 1\", \"5\"]\n}}"),
            &["info", "bare"],
        ),
        (
            format!("include {{\n{regexp}\nlog_bodies = [\"^no\"]\n}}"),
            &["error"],
        ),
        (
            format!("exclude {{\n{regexp}\nlog_bodies = [\"order\"]\n}}"),
            &["bare"],
        ),
        (
            format!("include {{\n{strict}\nlog_severity_texts = [\"INFO\"]\n}}"),
            &["info"],
        ),
        (
            format!(
                "include {{\n{strict}\nlog_severity {{\nmin = \"INFO2\"\nmatch_undefined = true\n}}\n}}"
            ),
            &["error", "bare"],
        ),
        (
            format!("include {{\n{strict}\nattribute {{\nkey = \"env\"\n}}\n}}"),
            &["info", "error"],
        ),
        (
            format!("include {{\n{strict}\nattribute {{\nkey = \"n\"\nvalue = 1\n}}\n}}"),
            &["info"],
        ),
        (
            format!("include {{\n{strict}\nattribute {{\nkey = \"n\"\nvalue = \"1\"\n}}\n}}"),
            &[],
        ),
        (
            format!("include {{\n{regexp}\nattribute {{\nkey = \"n\"\nvalue = \"1\"\n}}\n}}"),
            &["info"],
        ),
        (
            format!(
                "include {{\n{strict}\nattribute {{\nkey = \"env\"\n}}\n}}\n\
                  exclude {{\n{strict}\nattribute {{\nkey = \"env\"\nvalue = \"dev\"\n}}\n}}"
            ),
            &["error"],
        ),
        (
            format!(
                "exclude {{\n{strict}\nresource {{\nkey = \"host.type\"\nvalue = \"n1\"\n}}\n}}"
            ),
            &[],
        ),
        (
            format!(
                "exclude {{\n{strict}\nresource {{\nkey = \"host.type\"\nvalue = \"n2\"\n}}\n}}"
            ),
            &["info", "error", "bare"],
        ),
        (
            format!("include {{\n{strict}\nlibrary {{\nname = \"driver\"\n}}\n}}"),
            &["info", "error", "bare"],
        ),
        (
            format!("include {{\n{strict}\nlibrary {{\nname = \"driver\"\nversion = \"\"\n}}\n}}"),
            &[],
        ),
        (
            format!(
                "include {{\n{regexp}\nlibrary {{\nname = \"dr\"\nversion = \"1\"\n}}\n\
                  regexp {{\ncache_enabled = true\n}}\n}}"
            ),
            &["info", "error", "bare"],
        ),
    ];

    for (block, expected) in table {
        assert_eq!(selected_names(block, &records), *expected, "{block}");
    }
}

#[test]
fn spans_are_selected_by_service_name_and_kind() {
    let span = |name: &str, kind| Span {
        name: name.to_owned(),
        kind,
        ..Span::default()
    };
    let service = |name: Option<&str>| ResourceSpans {
        resource: name.map(|name| OtlpResource {
            attributes: vec![text_attribute("service.name", name)],
            ..OtlpResource::default()
        }),
        scope_spans: vec![ScopeSpans {
            spans: vec![span("get", 2), span("put", 3)],
            ..ScopeSpans::default()
        }],
        ..ResourceSpans::default()
    };
    let body = ExportTraceServiceRequest {
        resource_spans: vec![service(Some("a")), service(None)],
    }
    .encode_to_vec();

    for (block, expected) in [
        ("services = [\"a\"]", [true, true, false, false]),
        (
            "services = [\"<nil-service-name>\"]",
            [false, false, true, true],
        ),
        ("span_names = [\"put\"]", [false, true, false, true]),
        (
            "span_kinds = [\"SPAN_KIND_SERVER\"]",
            [true, false, true, false],
        ),
        (
            "services = [\"a\"]\nspan_names = [\"get\"]",
            [true, false, false, false],
        ),
    ] {
        let arguments = format!(
            "include {{\nmatch_type = \"strict\"\n{block}\n}}\n\
             action {{\nkey = \"hit\"\naction = \"insert\"\nvalue = 1\n}}"
        );
        let after = build_editor(Signal::Traces, &arguments)
            .edit(
                Signal::Traces,
                &body,
                &BatchContext::default(),
                &mut protos::Unmetered,
            )
            .unwrap();
        let after = ExportTraceServiceRequest::decode(&after[..]).unwrap();
        let scopes = after
            .resource_spans
            .iter()
            .flat_map(|resource| &resource.scope_spans);
        let hits = scopes
            .flat_map(|scope| &scope.spans)
            .map(|span| !span.attributes.is_empty());
        assert_eq!(hits.collect::<Vec<_>>(), expected, "{block}");
    }
}

#[test]
fn only_selected_metrics_are_modified() {
    let metric = |name: &str, data| Metric {
        name: name.to_owned(),
        data: Some(data),
        ..Metric::default()
    };
    let gauge = Gauge {
        data_points: vec![NumberDataPoint::default(); 2],
    };
    let histogram = Histogram {
        data_points: vec![HistogramDataPoint::default()],
        ..Histogram::default()
    };
    let body = ExportMetricsServiceRequest {
        resource_metrics: vec![ResourceMetrics {
            scope_metrics: vec![ScopeMetrics {
                metrics: vec![
                    metric("up", Data::Gauge(gauge)),
                    metric("latency", Data::Histogram(histogram)),
                ],
                ..ScopeMetrics::default()
            }],
            ..ResourceMetrics::default()
        }],
    }
    .encode_to_vec();

    for (block, expected) in [
        ("", [2, 1]),
        (
            "include {\nmatch_type = \"strict\"\nmetric_names = [\"up\"]\n}",
            [2, 0],
        ),
        (
            "exclude {\nmatch_type = \"regexp\"\nmetric_names = [\"^u\"]\n}",
            [0, 1],
        ),
        // As in the Collector, a resource condition alone selects nothing.
        (
            "exclude {\nmatch_type = \"strict\"\nresource {\nkey = \"a\"\n}\n}",
            [2, 1],
        ),
    ] {
        let action = "action {\nkey = \"hit\"\naction = \"insert\"\nvalue = 1\n}";
        let after = build_editor(Signal::Metrics, &format!("{block}\n{action}"))
            .edit(
                Signal::Metrics,
                &body,
                &BatchContext::default(),
                &mut protos::Unmetered,
            )
            .unwrap();
        let hits = |entry: &[u8]| {
            let points = Metric::decode(entry).unwrap();
            let attributes: Vec<usize> = match points.data.unwrap() {
                Data::Gauge(data) => data
                    .data_points
                    .iter()
                    .map(|p| p.attributes.len())
                    .collect(),
                Data::Histogram(data) => data
                    .data_points
                    .iter()
                    .map(|p| p.attributes.len())
                    .collect(),
                _ => panic!("unexpected metric type"),
            };
            attributes.iter().sum::<usize>()
        };
        let resource = protos::resources(&after).next().unwrap();
        let scope = resource.scopes().next().unwrap();
        let hits: Vec<usize> = scope.entries().map(hits).collect();
        assert_eq!(hits, expected, "{block}");
    }
}

#[test]
fn match_properties_must_fit_the_signal() {
    for (signal, block, expected) in [
        (
            Signal::Logs,
            "span_names = [\"a\"]",
            "logs have no span_names",
        ),
        (
            Signal::Traces,
            "log_bodies = [\"a\"]",
            "traces have no log_bodies",
        ),
        (
            Signal::Metrics,
            "attribute {\nkey = \"a\"\n}",
            "metrics have no attribute",
        ),
        (
            Signal::Metrics,
            "",
            "the block requires one of metric_names, resource",
        ),
        (
            Signal::Traces,
            "span_kinds = [\"server\"]",
            "SPAN_KIND_SERVER",
        ),
    ] {
        let text = format!("include {{\nmatch_type = \"strict\"\n{block}\n}}\noutput {{ }}");
        let arguments: Arguments = decode(&text).unwrap();
        let error = ItemSelection::new(signal, arguments.include.as_ref(), None).unwrap_err();
        assert!(
            error.argument == "include" && error.message.contains(expected),
            "{error}"
        );
    }
}

#[test]
fn unchanged_request_is_not_reencoded() {
    let editor = build_editor(
        Signal::Logs,
        "action {\nkey = \"absent\"\naction = \"delete\"\n}",
    );
    let body = logs_request(vec![log_record(vec![text_attribute("a", "b")])]).encode_to_vec();
    assert_eq!(
        editor.edit(
            Signal::Logs,
            &body,
            &BatchContext::default(),
            &mut protos::Unmetered
        ),
        None
    );
    assert_eq!(
        editor.edit(
            Signal::Traces,
            &body,
            &BatchContext::default(),
            &mut protos::Unmetered
        ),
        None
    );
}
