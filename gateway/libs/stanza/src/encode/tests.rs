//! Compares the encoder with the generated protobuf types.

use proptest::{collection::vec, prelude::*};
use protos::otlp::{
    ExportLogsServiceRequest, Message,
    common::v1::{AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList, any_value},
    logs::v1::{LogRecord, ResourceLogs, ScopeLogs},
    resource::v1::Resource,
};

use super::{encode, raw_bytes};
use crate::{LogEntry, Map, Severity, SharedMap, Value};

fn to_request(entries: Vec<LogEntry>) -> ExportLogsServiceRequest {
    let mut resource_logs: Vec<ResourceLogs> = Vec::new();
    for entry in entries {
        let resource = Some(Resource {
            attributes: to_attributes(&entry.resource),
            ..Resource::default()
        });
        let index = resource_logs
            .iter()
            .position(|logs| logs.resource == resource)
            .unwrap_or(resource_logs.len());
        if index == resource_logs.len() {
            resource_logs.push(ResourceLogs {
                resource,
                ..ResourceLogs::default()
            });
        }

        let scope_logs = &mut resource_logs[index].scope_logs;
        let scope = Some(InstrumentationScope {
            name: entry.scope_name.clone(),
            ..InstrumentationScope::default()
        });
        let index = scope_logs
            .iter()
            .position(|logs| logs.scope == scope)
            .unwrap_or(scope_logs.len());
        if index == scope_logs.len() {
            scope_logs.push(ScopeLogs {
                scope,
                ..ScopeLogs::default()
            });
        }
        scope_logs[index].log_records.push(to_record(entry));
    }
    ExportLogsServiceRequest { resource_logs }
}

fn to_record(entry: LogEntry) -> LogRecord {
    let text = if entry.severity_text.is_empty() {
        entry.severity.name().to_uppercase()
    } else {
        entry.severity_text
    };
    // Backends reject IDs of the wrong length.
    let id = |mut bytes: Vec<u8>, length: usize| {
        if !bytes.is_empty() {
            bytes.resize(length, 0);
        }
        if bytes.iter().all(|byte| *byte == 0) {
            Vec::new()
        } else {
            bytes
        }
    };
    let body = match entry.body {
        Value::String(text) if entry.is_raw => Some(AnyValue {
            value: Some(any_value::Value::BytesValue(raw_bytes(&text))),
        }),
        body => to_any_value(body),
    };
    LogRecord {
        time_unix_nano: entry
            .timestamp
            .map_or(0, |time| u64::try_from(time).unwrap_or_default()),
        observed_time_unix_nano: u64::try_from(entry.observed).unwrap_or_default(),
        severity_number: entry.severity.0.into(),
        severity_text: text,
        attributes: to_attributes(&entry.attributes),
        body,
        flags: entry
            .trace_flags
            .first()
            .copied()
            .unwrap_or_default()
            .into(),
        trace_id: id(entry.trace_id, 16),
        span_id: id(entry.span_id, 8),
        ..LogRecord::default()
    }
}

fn to_attributes(object: &Value) -> Vec<KeyValue> {
    match object {
        Value::Object(entries) => to_pairs(entries.clone()),
        _ => Vec::new(),
    }
}

fn to_pairs(entries: Map<String, Value>) -> Vec<KeyValue> {
    let pairs = entries.into_iter().map(|(key, value)| KeyValue {
        key,
        value: to_any_value(value),
        ..KeyValue::default()
    });
    pairs.collect()
}

fn to_any_value(value: Value) -> Option<AnyValue> {
    let value = match value {
        Value::Null => None,
        Value::Bool(value) => Some(any_value::Value::BoolValue(value)),
        Value::Number(number) => Some(match number.as_i64() {
            Some(integer) => any_value::Value::IntValue(integer),
            None => any_value::Value::DoubleValue(number.as_f64().unwrap_or_default()),
        }),
        Value::String(text) => Some(any_value::Value::StringValue(text)),
        Value::Array(values) => Some(any_value::Value::ArrayValue(ArrayValue {
            values: values
                .into_iter()
                .map(|value| to_any_value(value).unwrap_or_default())
                .collect(),
        })),
        Value::Object(entries) => Some(any_value::Value::KvlistValue(KeyValueList {
            values: to_pairs(entries),
        })),
    };
    Some(AnyValue { value })
}

fn values() -> impl Strategy<Value = Value> {
    let scalars = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<u64>().prop_map(Value::from),
        (-2..2i64).prop_map(Value::from),
        (-2.0..2.0f64).prop_map(Value::from),
        "[aé\u{f7ff}]{0,3}|a{120,130}".prop_map(Value::String),
    ];
    scalars.prop_recursive(2, 8, 3, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..3).prop_map(Value::Array),
            objects(inner).prop_map(Value::Object),
        ]
    })
}

fn objects(values: impl Strategy<Value = Value>) -> impl Strategy<Value = Map<String, Value>> {
    vec(("[ab]?", values), 0..3)
        .prop_map(|fields| fields.into_iter().collect::<Map<String, Value>>())
}

prop_compose! {
    fn entries()(
        body in values(),
        observed in -1..3i64,
        timestamp in prop::option::of(-1..3i64),
        severity in 0..6u8,
        severity_text in "x?",
        scope_name in "s?",
        is_raw in any::<bool>(),
        ids in vec(vec(0..2u8, 0..20), 3),
    ) -> LogEntry {
        LogEntry {
            timestamp,
            severity: Severity(severity),
            severity_text,
            scope_name,
            is_raw,
            trace_id: ids[0].clone(),
            span_id: ids[1].clone(),
            trace_flags: ids[2].clone(),
            ..LogEntry::new(body, observed, (0, 0))
        }
    }
}

proptest! {
    #[test]
    fn output_equals_that_of_the_generated_types(
        maps in vec(objects(values()), 3),
        rows in vec((entries(), 0..4usize, 0..4usize), 0..6),
    ) {
        let maps: Vec<_> = maps.into_iter().map(SharedMap::from).collect();
        let entries: Vec<_> = rows
            .into_iter()
            .map(|(entry, attributes, resource)| LogEntry {
                attributes: maps.get(attributes).cloned().unwrap_or_default(),
                resource: maps.get(resource).cloned().unwrap_or_default(),
                ..entry
            })
            .collect();
        // A map that only one entry uses is no longer shared.
        drop(maps);

        let expected = to_request(entries.clone()).encode_to_vec();
        prop_assert_eq!(encode(entries, &InstrumentationScope::default()), expected);
    }
}

#[test]
fn records_keep_their_order_across_chunks() {
    let entries: Vec<_> = (0..500)
        .map(|length| LogEntry::new("x".repeat(length), 1, (0, 0)))
        .collect();
    let expected = to_request(entries.clone()).encode_to_vec();
    assert!(encode(entries, &InstrumentationScope::default()) == expected);
}
