use proptest::prelude::*;
use protos::otlp::{
    ExportLogsServiceRequest, ExportMetricsServiceRequest, ExportTraceServiceRequest, Message,
    common::v1::{AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList, any_value},
    logs::v1::{LogRecord, ResourceLogs, ScopeLogs},
    metrics::v1::{
        Gauge, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics, metric::Data,
        number_data_point,
    },
    resource::v1::Resource,
    trace::v1::{ResourceSpans, ScopeSpans, Span, span::Event},
};

use super::*;

fn compile(pattern: &str) -> Result<regex::Regex, crate::RegexError> {
    regex::Regex::new(pattern).map_err(crate::RegexError::new)
}

const NONE: [&str; 0] = [];

fn statements(signal: Signal, level: ContextLevel, texts: &[&str]) -> StatementSequence {
    let read = StatementSequence::new(
        signal,
        Some(level),
        texts,
        &NONE,
        ErrorMode::Propagate,
        compile,
    );
    read.unwrap_or_else(|errors| panic!("{errors:?}"))
}

/// Applies statements and returns the resulting request.
fn apply_statements(statements: &StatementSequence, body: &[u8]) -> Vec<u8> {
    let changed = statements.apply(body, &ClientInfo::default(), &mut |_, _| {});
    changed.unwrap().unwrap_or_else(|| body.to_vec())
}

fn some(value: any_value::Value) -> Option<AnyValue> {
    Some(AnyValue { value: Some(value) })
}

fn text(key: &str, value: &str) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: some(any_value::Value::StringValue(value.to_owned())),
        ..KeyValue::default()
    }
}

fn values() -> impl Strategy<Value = Option<AnyValue>> {
    use any_value::Value;
    let leaf = prop_oneof![
        Just(None),
        Just(Some(AnyValue { value: None })),
        "[a-zé]{0,4}".prop_map(|text| some(Value::StringValue(text))),
        proptest::num::i64::ANY.prop_map(|number| some(Value::IntValue(number))),
        proptest::bool::ANY.prop_map(|truth| some(Value::BoolValue(truth))),
        proptest::num::f64::NORMAL.prop_map(|number| some(Value::DoubleValue(number))),
        prop::collection::vec(proptest::num::u8::ANY, 0..4)
            .prop_map(|bytes| some(Value::BytesValue(bytes))),
    ];
    leaf.prop_recursive(3, 12, 3, |inner| {
        let element = inner.clone().prop_map(Option::unwrap_or_default);
        let pair = ("[ab]", inner).prop_map(|(key, value)| KeyValue {
            key,
            value,
            ..KeyValue::default()
        });
        prop_oneof![
            prop::collection::vec(element, 0..3)
                .prop_map(|values| some(Value::ArrayValue(ArrayValue { values }))),
            prop::collection::vec(pair, 0..3)
                .prop_map(|values| some(Value::KvlistValue(KeyValueList { values }))),
        ]
    })
}

fn attributes() -> impl Strategy<Value = Vec<KeyValue>> {
    let pair = ("[a-c]", values()).prop_map(|(key, value)| KeyValue {
        key,
        value,
        ..KeyValue::default()
    });
    prop::collection::vec(pair, 0..4)
}

fn resource() -> impl Strategy<Value = Option<Resource>> {
    let resource = attributes().prop_map(|attributes| Resource {
        attributes,
        ..Resource::default()
    });
    prop::option::of(resource)
}

fn scope() -> impl Strategy<Value = Option<InstrumentationScope>> {
    let scope = ("[a-b]{0,2}", attributes()).prop_map(|(name, attributes)| InstrumentationScope {
        name,
        attributes,
        ..InstrumentationScope::default()
    });
    prop::option::of(scope)
}

prop_compose! {
    fn log_record()(
        time_unix_nano in proptest::num::u64::ANY,
        severity_number in 0..25_i32,
        severity_text in "[A-Z]{0,3}",
        body in values(),
        attributes in attributes(),
        trace_id in prop_oneof![Just(vec![]), Just(vec![7; 16])],
    ) -> LogRecord {
        LogRecord {
            time_unix_nano,
            severity_number,
            severity_text,
            body,
            attributes,
            trace_id,
            ..LogRecord::default()
        }
    }
}

prop_compose! {
    fn logs()(
        groups in prop::collection::vec(
            (resource(), scope(), prop::collection::vec(log_record(), 0..4), "[s]?"),
            0..3,
        ),
    ) -> ExportLogsServiceRequest {
        let group = |(resource, scope, log_records, schema_url): (_, _, _, String)| ResourceLogs {
            resource,
            scope_logs: vec![ScopeLogs {
                scope,
                log_records,
                schema_url: schema_url.clone(),
            }],
            schema_url,
        };
        ExportLogsServiceRequest {
            resource_logs: groups.into_iter().map(group).collect(),
        }
    }
}

prop_compose! {
    fn spans()(
        groups in prop::collection::vec(
            prop::collection::vec(
                ("[a-c]", attributes(), prop::collection::vec(attributes(), 0..3)),
                0..4,
            ),
            0..3,
        ),
    ) -> ExportTraceServiceRequest {
        let event = |attributes| Event {
            name: "e".to_owned(),
            attributes,
            ..Event::default()
        };
        let span = |(name, attributes, events): (_, _, Vec<_>)| Span {
            name,
            attributes,
            events: events.into_iter().map(event).collect(),
            ..Span::default()
        };
        let group = |spans: Vec<_>| ResourceSpans {
            scope_spans: vec![ScopeSpans {
                spans: spans.into_iter().map(span).collect(),
                ..ScopeSpans::default()
            }],
            ..ResourceSpans::default()
        };
        ExportTraceServiceRequest {
            resource_spans: groups.into_iter().map(group).collect(),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn no_op_statements_preserve_bytes(logs in logs(), spans in spans()) {
        let body = logs.encode_to_vec();
        for text in [
            "set(body, body)",
            "set(severity_number, severity_number)",
            "set(time_unix_nano, time_unix_nano)",
            "set(attributes[\"a\"], attributes[\"a\"])",
            "delete_key(attributes, \"none\")",
            "set(attributes[\"a\"], 1) where false",
            "keep_matching_keys(attributes, \".\")",
            "replace_pattern(severity_text, \"nothing\", \"else\")",
        ] {
            let statements = statements(Signal::Logs, ContextLevel::Log, &[text]);
            prop_assert_eq!(apply_statements(&statements, &body), &*body, "{}", text);
        }
        let body = spans.encode_to_vec();
        for (level, text) in [
            (ContextLevel::Span, "set(name, name)"),
            (ContextLevel::SpanEvent, "delete_key(attributes, \"none\")"),
            (ContextLevel::SpanEvent, "set(span.name, span.name)"),
            (ContextLevel::Resource, "delete_key(attributes, \"none\")"),
        ] {
            let statements = statements(Signal::Traces, level, &[text]);
            prop_assert_eq!(apply_statements(&statements, &body), &*body, "{}", text);
        }
    }

    #[test]
    fn only_targeted_fields_change(mut logs in logs()) {
        let texts = [
            "set(attributes[\"new\"], severity_number) where severity_number > 9",
            "delete_key(attributes, \"a\")",
            "set(severity_text, \"X\") where attributes[\"b\"] != nil",
        ];
        let statements = statements(Signal::Logs, ContextLevel::Log, &texts);
        let body = apply_statements(&statements, &logs.encode_to_vec());
        for resource in &mut logs.resource_logs {
            for record in resource.scope_logs.iter_mut().flat_map(|scope| &mut scope.log_records) {
                if record.severity_number > 9 {
                    let number = any_value::Value::IntValue(record.severity_number.into());
                    record.attributes.push(KeyValue {
                        key: "new".to_owned(),
                        value: some(number),
                        ..KeyValue::default()
                    });
                }
                if let Some(first) = record.attributes.iter().position(|pair| pair.key == "a") {
                    record.attributes.remove(first);
                }
                let found = record.attributes.iter().find(|pair| pair.key == "b");
                let value = found.and_then(|pair| pair.value.as_ref()?.value.as_ref());
                if value.is_some() {
                    record.severity_text = "X".to_owned();
                }
            }
        }
        prop_assert_eq!(ExportLogsServiceRequest::decode(&*body).unwrap(), logs);
    }

    #[test]
    fn items_can_modify_resource_and_scope(mut logs in logs()) {
        // Long enough to make length prefixes grow.
        let long = "x".repeat(200);
        let texts = [
            "set(attributes[\"new\"], attributes[\"a\"])",
            "delete_key(attributes, \"a\") where attributes[\"new\"] != nil",
            &format!("set(resource.attributes[\"long\"], \"{long}\")"),
            "set(scope.version, severity_text)",
        ];
        let statements = statements(Signal::Logs, ContextLevel::Log, &texts);
        let body = apply_statements(&statements, &logs.encode_to_vec());
        for resource in &mut logs.resource_logs {
            for scope in &mut resource.scope_logs {
                for record in &mut scope.log_records {
                    let first = record.attributes.iter().position(|pair| pair.key == "a");
                    let value = |at: usize| record.attributes[at].value.clone()?.value;
                    if let Some((at, value)) = first.and_then(|at| Some((at, value(at)?))) {
                        record.attributes.remove(at);
                        let key = "new".to_owned();
                        record.attributes.push(KeyValue { key, value: some(value), ..KeyValue::default() });
                    }
                    let resource = resource.resource.get_or_insert_default();
                    if resource.attributes.iter().all(|pair| pair.key != "long") {
                        resource.attributes.push(text("long", &long));
                    }
                    if scope.scope.is_some() || !record.severity_text.is_empty() {
                        let scope = scope.scope.get_or_insert_default();
                        scope.version.clone_from(&record.severity_text);
                    }
                }
            }
        }
        prop_assert_eq!(ExportLogsServiceRequest::decode(&*body).unwrap(), logs);
    }

    #[test]
    fn filter_keeps_items_that_do_not_match(mut logs in logs()) {
        let texts = ["severity_number > 12", "severity_text == \"A\""];
        let conditions = ConditionSequence::new(Signal::Logs, ContextLevel::Log, &texts, compile).unwrap();
        let filter = ConditionFilter::new(Signal::Logs, ErrorMode::Propagate, vec![conditions]);
        let body = logs.encode_to_vec();
        let client = ClientInfo::default();
        let found = filter.find(&body, &client, &mut |_, _| {}).unwrap();
        let left = filter.remove(&body, &client, &mut |_, _| {}).unwrap();
        let meets = |record: &LogRecord| record.severity_number > 12 || record.severity_text == "A";
        let mut expected = Vec::new();
        logs.resource_logs.retain_mut(|resource| {
            resource.scope_logs.retain_mut(|scope| {
                expected.extend(scope.log_records.iter().map(meets));
                scope.log_records.retain(|record| !meets(record));
                !scope.log_records.is_empty()
            });
            !resource.scope_logs.is_empty()
        });
        prop_assert_eq!(found, expected);
        let left = left.unwrap_or(body);
        prop_assert_eq!(ExportLogsServiceRequest::decode(&*left).unwrap(), logs);
    }
}

fn point(value: i64, attributes: Vec<KeyValue>) -> NumberDataPoint {
    NumberDataPoint {
        attributes,
        value: Some(number_data_point::Value::AsInt(value)),
        ..NumberDataPoint::default()
    }
}

fn metrics(names: &[&str]) -> ExportMetricsServiceRequest {
    let metric = |name: &&str| Metric {
        name: (*name).to_owned(),
        data: Some(Data::Gauge(Gauge {
            data_points: vec![point(1, vec![text("k", "v")]), point(2, vec![])],
        })),
        ..Metric::default()
    };
    ExportMetricsServiceRequest {
        resource_metrics: vec![ResourceMetrics {
            scope_metrics: vec![ScopeMetrics {
                metrics: names.iter().map(metric).collect(),
                ..ScopeMetrics::default()
            }],
            ..ResourceMetrics::default()
        }],
    }
}

fn transform_metrics(level: ContextLevel, text: &str, names: &[&str]) -> Vec<Metric> {
    let statements = statements(Signal::Metrics, level, &[text]);
    let body = apply_statements(&statements, &metrics(names).encode_to_vec());
    let mut request = ExportMetricsServiceRequest::decode(&*body).unwrap();
    request.resource_metrics[0].scope_metrics.remove(0).metrics
}

#[test]
fn metrics_and_data_points_are_edited() {
    let found = transform_metrics(
        ContextLevel::Metric,
        "set(name, \"z\") where name == \"a\"",
        &["a", "b"],
    );
    let names: Vec<&str> = found.iter().map(|metric| &*metric.name).collect();
    assert_eq!(names, ["z", "b"]);

    let found = transform_metrics(
        ContextLevel::DataPoint,
        "set(value_int, 7) where attributes[\"k\"] == \"v\"",
        &["a"],
    );
    let Some(Data::Gauge(gauge)) = &found[0].data else {
        panic!("{found:?}");
    };
    assert_eq!(
        gauge.data_points,
        [point(7, vec![text("k", "v")]), point(2, vec![])]
    );

    let text = "convert_gauge_to_sum(\"cumulative\", true) where name == \"a\"";
    let found = transform_metrics(ContextLevel::Metric, text, &["a", "b"]);
    assert!(
        matches!(&found[0].data, Some(Data::Sum(sum)) if sum.is_monotonic && sum.data_points.len() == 2)
    );
    assert!(matches!(&found[1].data, Some(Data::Gauge(_))));

    // A copy is a separate metric, which statements also run on.
    let found = transform_metrics(
        ContextLevel::Metric,
        "copy_metric(name=\"c\") where name == \"a\"",
        &["a", "b"],
    );
    let names: Vec<&str> = found.iter().map(|metric| &*metric.name).collect();
    assert_eq!(names, ["a", "b", "c"]);
}

#[test]
fn added_metrics_are_limited() {
    let names = vec!["a"; 12_000];
    let found = transform_metrics(
        ContextLevel::Metric,
        "copy_metric(name=\"c\") where name == \"a\"",
        &names,
    );
    assert_eq!(found.len(), 24_000);

    let endless = statements(Signal::Metrics, ContextLevel::Metric, &["copy_metric()"]);
    let body = metrics(&["a"]).encode_to_vec();
    let error = endless
        .apply(&body, &ClientInfo::default(), &mut |_, _| {})
        .unwrap_err();
    assert!(error.to_string().contains("too many metrics"), "{error}");
}

#[test]
fn context_is_inferred_from_paths() {
    for (signal, texts, expected) in [
        (
            Signal::Logs,
            vec!["set(log.body, 1)"],
            Ok(ContextLevel::Log),
        ),
        (
            Signal::Logs,
            vec!["set(resource.attributes[\"a\"], 1)"],
            Ok(ContextLevel::Resource),
        ),
        (
            Signal::Logs,
            vec!["set(resource.attributes[\"a\"], scope.name)"],
            Ok(ContextLevel::Scope),
        ),
        (
            Signal::Metrics,
            vec!["set(metric.name, \"a\") where datapoint.value_int == 1"],
            Ok(ContextLevel::DataPoint),
        ),
        (
            Signal::Traces,
            vec!["set(span.name, \"a\")", "set(spanevent.name, \"a\")"],
            Ok(ContextLevel::SpanEvent),
        ),
        (
            Signal::Logs,
            vec!["set(log.body, 1)", "set(span.name, 1)"],
            Err(1),
        ),
        (Signal::Logs, vec!["set(body, 1)"], Err(0)),
    ] {
        let read = StatementSequence::new(signal, None, &texts, &NONE, ErrorMode::Ignore, compile);
        match expected {
            Ok(level) => assert_eq!(read.unwrap().level(), level, "{texts:?}"),
            Err(index) => assert_eq!(read.unwrap_err()[0].text, texts[index], "{texts:?}"),
        }
    }
}

#[test]
fn all_errors_are_reported_with_offsets() {
    let texts = [
        "set(bdy, 1)",
        "set(body, 1)",
        "sett(body, 1)",
        "set(body, IsMach(body, \"a\"))",
    ];
    let read = StatementSequence::new(
        Signal::Logs,
        Some(ContextLevel::Log),
        &texts,
        &["severity_number > \"", "true"],
        ErrorMode::Ignore,
        compile,
    );
    let errors = read.unwrap_err();
    let offsets: Vec<(usize, usize)> = errors
        .iter()
        .map(|errors| (errors.text.len(), errors.error.offset))
        .collect();
    assert_eq!(offsets, [(11, 4), (13, 0), (28, 10), (19, 18)]);
    for (errors, name) in errors.iter().zip(["body", "set", "IsMatch"]) {
        assert!(errors.error.message.contains(name), "{errors}");
    }
}

#[test]
fn error_mode_controls_error_handling() {
    let body = ExportLogsServiceRequest {
        resource_logs: vec![ResourceLogs {
            scope_logs: vec![ScopeLogs {
                log_records: vec![LogRecord::default(); 2],
                ..ScopeLogs::default()
            }],
            ..ResourceLogs::default()
        }],
    }
    .encode_to_vec();
    let texts = [
        "set(attributes[\"a\"], ParseJSON(\"{\"))",
        "set(severity_text, \"b\")",
    ];
    for (mode, reported, is_changed) in [
        (ErrorMode::Ignore, 2, true),
        (ErrorMode::Silent, 0, true),
        (ErrorMode::Propagate, 0, false),
    ] {
        let read = StatementSequence::new(
            Signal::Logs,
            Some(ContextLevel::Log),
            &texts,
            &NONE,
            mode,
            compile,
        );
        let mut count = 0;
        let changed = read
            .unwrap()
            .apply(&body, &ClientInfo::default(), &mut |text, _| {
                assert_eq!(text, texts[0]);
                count += 1;
            });
        assert_eq!(
            (count, matches!(changed, Ok(Some(_)))),
            (reported, is_changed),
            "{mode:?}"
        );
    }
}

proptest! {
    /// Constant keys take shortcuts that computed keys do not.
    #[test]
    fn constant_keys_equal_computed_keys(
        request in logs(),
        program in prop::collection::vec(prop_oneof![
            r"set\((attributes|cache)(<[ab]>)?, (String\(body\)|cache(<[ab]>){0,2}|body<[ab]>|1)\)",
            r#"merge_maps\((attributes|cache), (attributes|body|cache), "(insert|upsert)"\)"#,
            r#"replace_pattern\((attributes|cache)<[ab]>, "[a-m]\*", "x"\)"#,
        ], 1..5),
    ) {
        let run = |open: &str, close: &str| {
            let texts: Vec<_> = program
                .iter()
                .map(|text| text.replace('<', open).replace('>', close))
                .chain([r#"set(attributes["cache"], cache)"#.to_owned()])
                .collect();
            let level = Some(ContextLevel::Log);
            let mode = ErrorMode::Silent;
            let sequence = StatementSequence::new(Signal::Logs, level, &texts, &NONE, mode, compile);
            apply_statements(&sequence.unwrap(), &request.encode_to_vec())
        };

        prop_assert_eq!(run(r#"[""#, r#""]"#), run(r#"[Concat([""#, r#""], severity_text)]"#));
    }
}

/// Logs with two records for each resource attribute `pod`.
fn logs_of_pods(pods: &[&str], attributes: &[KeyValue]) -> Vec<u8> {
    let record = LogRecord {
        attributes: attributes.to_vec(),
        ..LogRecord::default()
    };
    let resource_logs = pods.iter().map(|pod| ResourceLogs {
        resource: Some(Resource {
            attributes: vec![text("pod", pod)],
            ..Resource::default()
        }),
        scope_logs: vec![ScopeLogs {
            log_records: vec![record.clone(); 2],
            ..ScopeLogs::default()
        }],
        ..ResourceLogs::default()
    });
    let resource_logs = resource_logs.collect();
    ExportLogsServiceRequest { resource_logs }.encode_to_vec()
}

/// Applies statements, and returns the attributes of all log records.
fn attributes_after(texts: &[&str], body: &[u8]) -> Vec<KeyValue> {
    let body = apply_statements(&statements(Signal::Logs, ContextLevel::Log, texts), body);
    let logs = ExportLogsServiceRequest::decode(&*body).unwrap();
    let scopes = logs
        .resource_logs
        .into_iter()
        .flat_map(|resource| resource.scope_logs);
    let records = scopes.flat_map(|scope| scope.log_records);
    records.flat_map(|record| record.attributes).collect()
}

#[test]
fn cached_values_follow_the_resource() {
    let body = logs_of_pods(&["a", "b", "c"], &[]);
    let copy = r#"set(attributes["k"], ToUpperCase(resource.attributes["pod"])) where IsMatch(resource.attributes["pod"], "a|c")"#;
    let expected = ["A", "A", "C", "C"].map(|value| text("k", value));
    assert_eq!(attributes_after(&[copy], &body), expected);

    let edit = r#"set(resource.attributes["pod"], Concat([resource.attributes["pod"], "a"], ""))"#;
    let expected = ["A", "AA", "BA", "C", "CA"].map(|value| text("k", value));
    assert_eq!(attributes_after(&[copy, edit], &body), expected);
}

#[test]
fn every_value_of_a_duplicate_key_is_replaced() {
    let body = logs_of_pods(&["a"], &[text("k", "x-1"), text("k", "x-2")]);
    for statement in [
        r#"replace_all_patterns(attributes, "value", "(.)-.", "$1")"#,
        r#"replace_all_matches(attributes, "x-*", "x")"#,
        "truncate_all(attributes, 1)",
    ] {
        assert_eq!(
            attributes_after(&[statement], &body),
            vec![text("k", "x"); 4],
            "{statement}"
        );
    }
}
