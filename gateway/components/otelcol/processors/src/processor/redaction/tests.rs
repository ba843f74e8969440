//! Tests of redaction rules on attributes and log bodies.

use protos::{
    Attribute, AttributeValue, Fields, Signal,
    otlp::{
        ExportLogsServiceRequest, ExportMetricsServiceRequest, ExportTraceServiceRequest,
        Message as _,
        common::v1::{
            AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList, any_value::Value,
        },
        logs::v1::{LogRecord, ResourceLogs, ScopeLogs},
        metrics::v1::{
            Exemplar, ExponentialHistogram, ExponentialHistogramDataPoint, Gauge, Histogram,
            HistogramDataPoint, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics,
            metric::Data,
        },
        resource::v1::Resource,
        trace::v1::{
            ResourceSpans, ScopeSpans, Span,
            span::{Event, Link},
        },
    },
};
use support::testing::decode;

use super::*;

fn build_rules(arguments: &str) -> Result<RedactionRules, String> {
    let arguments: Arguments = decode(&format!("{arguments}\noutput {{ }}"))?;
    RedactionRules::new(&arguments).map_err(|error| error.to_string())
}

fn some_value(value: Value) -> Option<AnyValue> {
    Some(AnyValue { value: Some(value) })
}

fn typed_attribute(key: &str, value: Value) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: some_value(value),
        ..KeyValue::default()
    }
}

fn text_attribute(key: &str, value: &str) -> KeyValue {
    typed_attribute(key, Value::StringValue(value.to_owned()))
}

/// Formats attributes as `key=value` pairs.
fn format_attributes(attributes: &[KeyValue]) -> String {
    let shown = |attribute: &KeyValue| {
        let encoded = attribute.encode_to_vec();
        let Attribute { key, value } = Attribute::new(&encoded);
        format!("{key}={}", value.to_text())
    };
    attributes.iter().map(shown).collect::<Vec<_>>().join(" ")
}

/// Returns the redacted attributes and body of a log record.
fn redact_record(
    rules: &RedactionRules,
    attributes: Vec<KeyValue>,
    body: Option<AnyValue>,
) -> (String, String) {
    let record = LogRecord {
        attributes,
        body,
        ..LogRecord::default()
    };
    let request = ExportLogsServiceRequest {
        resource_logs: vec![ResourceLogs {
            scope_logs: vec![ScopeLogs {
                log_records: vec![record],
                ..ScopeLogs::default()
            }],
            ..ResourceLogs::default()
        }],
    };
    let before = request.encode_to_vec();
    let after = rules
        .apply(Signal::Logs, &before, &mut protos::Unmetered)
        .unwrap_or(before);
    let request = ExportLogsServiceRequest::decode(&after[..]).unwrap();
    let record = &request.resource_logs[0].scope_logs[0].log_records[0];
    let body = record.body.clone().unwrap_or_default().encode_to_vec();
    let body = AttributeValue::new(&body).to_text().into_owned();
    (format_attributes(&record.attributes), body)
}

#[test]
fn attributes_are_removed_and_masked() {
    let card = "blocked_values = [\"4[0-9]{3}\", \"b+\"]";
    for (arguments, expected) in [
        ("", ""),
        ("allowed_keys = [\"id\", \"absent\"]", "id=12"),
        (
            "ignored_keys = [\"id\"]\nignored_key_patterns = [\"^no\"]",
            "id=12 note=4111 and 4222 bb",
        ),
        (
            "allow_all_keys = true",
            "id=12 note=4111 and 4222 bb token=abc",
        ),
        (
            &*format!("allow_all_keys = true\n{card}"),
            "id=12 note=**** and **** **** token=a****c",
        ),
        (
            &*format!("allow_all_keys = true\n{card}\nallowed_values = [\"and\"]"),
            "id=12 note=4111 and 4222 bb token=a****c",
        ),
        (
            "allow_all_keys = true\nblocked_key_patterns = [\"tok\", \"id\"]",
            "id=**** note=4111 and 4222 bb token=****",
        ),
        (
            "allow_all_keys = true\nblocked_values = [\"^12$\"]",
            "id=12 note=4111 and 4222 bb token=abc",
        ),
        (
            "allow_all_keys = true\nblocked_values = [\"^12$\"]\nredact_all_types = true",
            "id=**** note=4111 and 4222 bb token=abc",
        ),
        (
            "allow_all_keys = true\nblocked_values = [\"^abc$\"]\nhash_function = \"MD5\"",
            "id=12 note=4111 and 4222 bb token=900150983cd24fb0d6963f7d28e17f72",
        ),
    ] {
        let attributes = vec![
            typed_attribute("id", Value::IntValue(12)),
            text_attribute("note", "4111 and 4222 bb"),
            text_attribute("token", "abc"),
        ];
        let rules = build_rules(arguments).unwrap();
        assert_eq!(
            redact_record(&rules, attributes, None).0,
            expected,
            "{arguments}"
        );
    }
}

#[test]
fn nested_bodies_are_redacted() {
    let rules = build_rules(
        "allowed_keys = [\"user\", \"list\", \"token\"]
        ignored_keys = [\"safe\"]
        blocked_key_patterns = [\"token\"]
        blocked_values = [\"secret\"]
        summary = \"debug\"",
    )
    .unwrap();
    let list = ArrayValue {
        values: ["secret", "open"]
            .map(|value| AnyValue {
                value: Some(Value::StringValue(value.to_owned())),
            })
            .into(),
    };
    let map = |values| Value::KvlistValue(KeyValueList { values });
    let user = map(vec![
        text_attribute("token", "t"),
        text_attribute("name", "n"),
        text_attribute("safe", "secret"),
    ]);
    let body = map(vec![
        typed_attribute("user", user),
        typed_attribute("list", Value::ArrayValue(list)),
        text_attribute("other", "o"),
    ]);

    let (attributes, body) = redact_record(&rules, Vec::new(), some_value(body));
    assert_eq!(
        body,
        r#"{"list":["****","open"],"user":{"safe":"secret","token":"****"}}"#
    );
    assert_eq!(
        attributes,
        "redaction.body.redacted.keys=other,user.name redaction.body.redacted.count=2 \
        redaction.body.masked.keys=list.[0],user.token redaction.body.masked.count=2 \
        redaction.body.ignored.count=1"
    );

    let line = some_value(Value::StringValue("a secret".to_owned()));
    let (attributes, body) = redact_record(&rules, Vec::new(), line);
    assert_eq!(body, "a ****");
    assert_eq!(
        attributes,
        "redaction.body.masked.keys=body redaction.body.masked.count=1"
    );
}

/// Redacts an attribute `a` with a value given as JSON. A resulting string is shown in quotes.
fn redact_json(arguments: &str, json: &str) -> String {
    use otelcol_shared::json_body::{Integers, parse_body, to_otlp_value};
    let value = to_otlp_value(parse_body(json).unwrap(), Integers::Keep).unwrap();
    let request = ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans {
            resource: Some(Resource {
                attributes: vec![typed_attribute("a", value)],
                ..Resource::default()
            }),
            ..ResourceSpans::default()
        }],
    };
    let rules = build_rules(&format!("allowed_keys = [\"a\"]\n{arguments}")).unwrap();
    let before = request.encode_to_vec();
    let after = rules
        .apply(Signal::Traces, &before, &mut protos::Unmetered)
        .unwrap_or(before);
    let request = ExportTraceServiceRequest::decode(&after[..]).unwrap();
    let resource = request.resource_spans[0].resource.as_ref().unwrap();
    let encoded = resource.attributes[0].encode_to_vec();
    match Attribute::new(&encoded).value {
        AttributeValue::Text(text) => format!("'{text}'"),
        value => value.to_text().into_owned(),
    }
}

#[test]
fn nested_attributes_are_masked_and_keep_their_shape() {
    const DIGITS: &str = "blocked_values = [`[0-9]+`]";
    for (arguments, json, expected) in [
        (DIGITS, r#"["x", "t1", 2, "y"]"#, r#"["x","t****",2,"y"]"#),
        (
            DIGITS,
            r#"{"b": [{"c": "1"}], "d": true}"#,
            r#"{"b":[{"c":"****"}],"d":true}"#,
        ),
        (
            "blocked_values = [`[0-9]+`]\nallowed_values = [`^ok`]\nignored_keys = [`id`]",
            r#"["ok1", "2", {"id": "3"}]"#,
            r#"["ok1","****",{"id":"3"}]"#,
        ),
        (
            "blocked_key_patterns = [`^pin$`]",
            r#"[{"pin": 1, "user": "x"}]"#,
            r#"[{"pin":"****","user":"x"}]"#,
        ),
        (
            "blocked_key_patterns = [`^a$`]\nallowed_values = [`^ok`]\nignored_keys = [`id`]",
            r#"["ok", 2, {"id": "3"}]"#,
            r#"["****","****",{"id":"****"}]"#,
        ),
        (
            "blocked_key_patterns = [`^a$`]\nhash_function = `md5`",
            "1",
            "'c4ca4238a0b923820dcc509a6f75849b'",
        ),
        (
            "url_sanitizer {\nenabled = true\nattributes = [`a`]\n}",
            r#"["/users/12?a=b"]"#,
            r#"["/users/*"]"#,
        ),
    ] {
        assert_eq!(redact_json(arguments, json), expected, "{arguments}");
    }
}

#[test]
fn all_types_mask_every_match_in_the_json_text() {
    for (arguments, json, expected) in [
        (
            "blocked_values = [`[0-9]+`]",
            r#"["t1", 2, true]"#,
            r#"["t****","****",true]"#,
        ),
        (
            r"blocked_values = [`Bearer \S+`]",
            r#"["Bearer x"]"#,
            r#"["****"]"#,
        ),
        (
            "blocked_values = [`[0-9]+`]\nallowed_values = [`ok`]",
            r#"["ok1", "2"]"#,
            r#"["ok1","****"]"#,
        ),
        (
            "blocked_values = [`\"pw\":\"[^\"]*\"`]\nblocked_key_patterns = [`pin`]",
            r#"{"pin": 1, "pw": "x"}"#,
            r#"'{"pin":"****",****}'"#,
        ),
        (
            "blocked_values = [`t1`, `^[0-9]+$`]",
            r#"{"t1": "4111"}"#,
            r#"'{"****":"****"}'"#,
        ),
        (
            "blocked_values = [`t1`]",
            r#"{"t1": "t1"}"#,
            r#"'{"****":"****"}'"#,
        ),
        (
            "blocked_values = [`t1`]\nignored_keys = [`id`]",
            r#"{"id": "t1"}"#,
            r#"'{"id":"****"}'"#,
        ),
    ] {
        let arguments = format!("redact_all_types = true\n{arguments}");
        assert_eq!(redact_json(&arguments, json), expected, "{arguments}");
    }
}

#[test]
fn exemplars_are_redacted() {
    let request = |user: &str| {
        let exemplars = || {
            vec![Exemplar {
                filtered_attributes: vec![text_attribute("user", user)],
                ..Exemplar::default()
            }]
        };
        let data = [
            Data::Gauge(Gauge {
                data_points: vec![NumberDataPoint {
                    exemplars: exemplars(),
                    ..NumberDataPoint::default()
                }],
            }),
            Data::Histogram(Histogram {
                data_points: vec![HistogramDataPoint {
                    exemplars: exemplars(),
                    ..HistogramDataPoint::default()
                }],
                ..Histogram::default()
            }),
            Data::ExponentialHistogram(ExponentialHistogram {
                data_points: vec![ExponentialHistogramDataPoint {
                    exemplars: exemplars(),
                    ..ExponentialHistogramDataPoint::default()
                }],
                ..ExponentialHistogram::default()
            }),
        ];
        let metrics = data.map(|data| Metric {
            data: Some(data),
            ..Metric::default()
        });
        ExportMetricsServiceRequest {
            resource_metrics: vec![ResourceMetrics {
                scope_metrics: vec![ScopeMetrics {
                    metrics: metrics.into(),
                    ..ScopeMetrics::default()
                }],
                ..ResourceMetrics::default()
            }],
        }
    };

    let rules = build_rules("allow_all_keys = true\nblocked_values = [`.+@`]\nsummary = `info`");
    let before = request("pat@example.com").encode_to_vec();
    let after = rules
        .unwrap()
        .apply(Signal::Metrics, &before, &mut protos::Unmetered);
    let after = ExportMetricsServiceRequest::decode(&after.unwrap()[..]).unwrap();
    assert_eq!(after, request("****example.com"));
}

#[test]
fn summaries_accumulate() {
    let first = build_rules("allowed_keys = [\"b\", \"c\"]\nsummary = \"debug\"").unwrap();
    let request = |attributes| ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans {
            resource: Some(Resource {
                attributes,
                ..Resource::default()
            }),
            ..ResourceSpans::default()
        }],
    };

    let all = vec![
        text_attribute("a", "1"),
        text_attribute("b", "2"),
        text_attribute("c", "3"),
    ];
    let before = request(all).encode_to_vec();
    let between = first
        .apply(Signal::Traces, &before, &mut protos::Unmetered)
        .unwrap();
    let second = build_rules("allowed_keys = [\"c\"]\nsummary = \"debug\"").unwrap();
    let after = second
        .apply(Signal::Traces, &between, &mut protos::Unmetered)
        .unwrap();
    let after = ExportTraceServiceRequest::decode(&after[..]).unwrap();
    let attributes = &after.resource_spans[0]
        .resource
        .as_ref()
        .unwrap()
        .attributes;
    assert_eq!(
        format_attributes(attributes),
        "c=3 redaction.redacted.keys=a,b redaction.redacted.count=2"
    );
    assert_eq!(
        second.apply(
            Signal::Traces,
            &after.encode_to_vec(),
            &mut protos::Unmetered
        ),
        None
    );
}

#[test]
fn all_parts_of_a_span_are_redacted() {
    let secret = || vec![text_attribute("secret", "s")];
    let request = ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans {
            resource: Some(Resource {
                attributes: secret(),
                ..Resource::default()
            }),
            scope_spans: vec![ScopeSpans {
                scope: Some(InstrumentationScope {
                    attributes: secret(),
                    ..InstrumentationScope::default()
                }),
                spans: vec![Span {
                    attributes: secret(),
                    events: vec![Event {
                        attributes: secret(),
                        ..Event::default()
                    }],
                    links: vec![Link {
                        attributes: secret(),
                        ..Link::default()
                    }],
                    ..Span::default()
                }],
                ..ScopeSpans::default()
            }],
            ..ResourceSpans::default()
        }],
    };

    let encoded = request.encode_to_vec();
    // The same request with the resource encoded after its spans.
    let resource = Fields::new(&encoded).next().unwrap().value.bytes().unwrap();
    let mut fields: Vec<_> = Fields::new(resource).map(|field| field.raw).collect();
    fields.reverse();
    let mut turned = Vec::new();
    protos::write::bytes(&mut turned, 1, &fields.concat());

    for body in [encoded.clone(), turned] {
        let after = build_rules("")
            .unwrap()
            .apply(Signal::Traces, &body, &mut protos::Unmetered)
            .unwrap();
        let is_present = after.windows(6).any(|bytes| bytes == b"secret");
        assert!(!is_present);
        let spans = ExportTraceServiceRequest::decode(&after[..]).unwrap();
        assert_eq!(
            spans.resource_spans[0].scope_spans[0].spans[0].events.len(),
            1
        );
    }
}

/// Returns the sanitized name and attributes of a span.
fn sanitize_span(
    rules: &RedactionRules,
    name: &str,
    kind: i32,
    attributes: &[(&str, &str)],
) -> String {
    let span = Span {
        name: name.to_owned(),
        kind,
        attributes: attributes
            .iter()
            .map(|(key, value)| text_attribute(key, value))
            .collect(),
        ..Span::default()
    };
    let request = ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans {
            scope_spans: vec![ScopeSpans {
                spans: vec![span],
                ..ScopeSpans::default()
            }],
            ..ResourceSpans::default()
        }],
    };
    let before = request.encode_to_vec();
    let after = rules
        .apply(Signal::Traces, &before, &mut protos::Unmetered)
        .unwrap_or(before);
    let request = ExportTraceServiceRequest::decode(&after[..]).unwrap();
    let span = &request.resource_spans[0].scope_spans[0].spans[0];
    format!("{} | {}", span.name, format_attributes(&span.attributes))
}

#[test]
fn urls_and_statements_are_sanitized() {
    let rules = build_rules(
        "allow_all_keys = true
        allowed_values = [\"^keep\"]
        url_sanitizer {
            enabled = true
            attributes = [\"url\"]
        }
        db_sanitizer {
            sql {
                enabled = true
                attributes = [\"query\"]
            }
            redis {
                enabled = true
                attributes = [\"query\"]
            }
        }",
    )
    .unwrap();
    let internal = 1;
    let server = 2;
    let client = 3;

    for (name, kind, attributes, expected) in [
        (
            "GET /users/12",
            server,
            &[("url", "/users/12?a=b"), ("path", "/users/12")][..],
            "GET /users/* | url=/users/* path=/users/12",
        ),
        ("GET /users/12", internal, &[], "GET /users/12 | "),
        ("keep/12", server, &[], "keep/12 | "),
        (
            "12",
            client,
            &[("http.method", "GET")],
            "12 | http.method=GET",
        ),
        (
            "select 1",
            client,
            &[("db.system", "MySQL"), ("query", "select 'a'")],
            "select ? | db.system=MySQL query=select ?",
        ),
        (
            "SET a b",
            internal,
            &[
                ("db.system.name", "redis"),
                ("query", "SET a b1"),
                ("other", "SET a b1"),
            ],
            "SET a ? | db.system.name=redis query=SET a ? other=SET a b1",
        ),
        (
            "select 1",
            client,
            &[("query", "select 1")],
            "select 1 | query=select 1",
        ),
        (
            "select 1",
            client,
            &[("db.system", "mongodb"), ("query", "select 1")],
            "select 1 | db.system=mongodb query=select 1",
        ),
    ] {
        assert_eq!(sanitize_span(&rules, name, kind, attributes), expected);
    }

    let line = some_value(Value::StringValue("SET user:1 john".to_owned()));
    assert_eq!(redact_record(&rules, Vec::new(), line).1, "SET user:? ?");
}

#[test]
fn invalid_arguments_are_rejected() {
    for (arguments, expected) in [
        ("hash_function = \"crc\"", "hash_function must be md5, sha1"),
        (
            "hash_function = \"hmac-sha256\"\nhmac_key = \"short\"",
            "hmac_key must have at least 32 bytes",
        ),
        (
            "hash_function = \"hmac-sha512\"",
            "hmac_key must have at least 64 bytes",
        ),
        ("blocked_values = [\"(\"]", "blocked_values is invalid"),
        ("summary = \"loud\"", "debug"),
    ] {
        let error = build_rules(arguments).unwrap_err();
        assert!(error.contains(expected), "{arguments}: {error}");
    }
}
