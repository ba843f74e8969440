//! Encodes entries as an OTLP request.

use std::collections::HashMap;

use protos::otlp::{
    ExportLogsServiceRequest, Message,
    common::v1::{AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList, any_value},
    logs::v1::{LogRecord, ResourceLogs, ScopeLogs},
    resource::v1::Resource,
};

use crate::{LogEntry, Map, Value};

/// Encodes entries as an `ExportLogsServiceRequest`, grouped by resource and scope. Entries without a
/// scope name get `default_scope`.
#[must_use]
pub fn encode(entries: Vec<LogEntry>, default_scope: &InstrumentationScope) -> Vec<u8> {
    let mut resources: Vec<ResourceLogs> = Vec::new();
    let mut scopes: HashMap<(String, String), (usize, usize)> = HashMap::new();
    let mut known: HashMap<String, usize> = HashMap::new();
    for entry in entries {
        let name = entry.resource.to_string();
        let key = (name, entry.scope_name.clone());
        let (resource, scope) = match scopes.get(&key) {
            Some(place) => *place,
            None => {
                let resource = *known.entry(key.0.clone()).or_insert_with(|| {
                    resources.push(ResourceLogs {
                        resource: Some(Resource {
                            attributes: attributes(&entry.resource),
                            ..Resource::default()
                        }),
                        ..ResourceLogs::default()
                    });
                    resources.len() - 1
                });
                let logs = &mut resources[resource].scope_logs;
                logs.push(ScopeLogs {
                    scope: Some(match entry.scope_name.as_str() {
                        "" => default_scope.clone(),
                        name => InstrumentationScope {
                            name: name.to_owned(),
                            ..InstrumentationScope::default()
                        },
                    }),
                    ..ScopeLogs::default()
                });
                let place = (resource, logs.len() - 1);
                scopes.insert(key, place);
                place
            }
        };
        let records = &mut resources[resource].scope_logs[scope].log_records;
        records.push(record(entry));
    }
    let request = ExportLogsServiceRequest {
        resource_logs: resources,
    };
    request.encode_to_vec()
}

pub(crate) fn record(entry: LogEntry) -> LogRecord {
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
            value: Some(any_value::Value::BytesValue(bytes(&text))),
        }),
        body => any(body),
    };
    LogRecord {
        time_unix_nano: entry
            .timestamp
            .map_or(0, |time| u64::try_from(time).unwrap_or_default()),
        observed_time_unix_nano: u64::try_from(entry.observed).unwrap_or_default(),
        severity_number: entry.severity.0.into(),
        severity_text: text,
        attributes: attributes(&entry.attributes),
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

/// Recovers the bytes of a raw body; see [`LogEntry::is_raw`].
fn bytes(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for letter in text.chars() {
        match u32::from(letter) {
            code @ 0xf780..=0xf7ff => bytes.push((code & 0xff) as u8),
            _ => bytes.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes
}

fn attributes(of: &Value) -> Vec<KeyValue> {
    match of {
        Value::Object(entries) => pairs(entries.clone()),
        _ => Vec::new(),
    }
}

fn pairs(entries: Map<String, Value>) -> Vec<KeyValue> {
    let pairs = entries.into_iter().map(|(key, value)| KeyValue {
        key,
        value: any(value),
        ..KeyValue::default()
    });
    pairs.collect()
}

fn any(value: Value) -> Option<AnyValue> {
    let value = match value {
        Value::Null => None,
        Value::Bool(value) => Some(any_value::Value::BoolValue(value)),
        Value::Number(number) => Some(match number.as_i64() {
            Some(whole) => any_value::Value::IntValue(whole),
            None => any_value::Value::DoubleValue(number.as_f64().unwrap_or_default()),
        }),
        Value::String(text) => Some(any_value::Value::StringValue(text)),
        Value::Array(values) => Some(any_value::Value::ArrayValue(ArrayValue {
            values: values
                .into_iter()
                .map(|value| any(value).unwrap_or_default())
                .collect(),
        })),
        Value::Object(entries) => Some(any_value::Value::KvlistValue(KeyValueList {
            values: pairs(entries),
        })),
    };
    Some(AnyValue { value })
}
