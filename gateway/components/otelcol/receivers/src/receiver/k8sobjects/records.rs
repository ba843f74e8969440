//! Converts Kubernetes objects to log records.

use engine::batch::{OtlpPayload, Payload};
use protos::{
    Signal,
    otlp::{
        ExportLogsServiceRequest, Message,
        common::v1::{AnyValue, ArrayValue, KeyValueList, any_value::Value as OtlpValue},
        logs::v1::{LogRecord, ResourceLogs, ScopeLogs},
        resource::v1::Resource,
    },
};
use serde_json::{Value, json};
use support::clock;

use crate::polling::{
    json::JsonFields,
    otlp::{named_scope, optional_attribute, string_attribute},
};

/// Deeper values become JSON strings. Each level is three protobuf messages, and decoders stop at
/// 100, which the schema of a custom resource can exceed.
const DEPTH_MAX: usize = 24;

#[derive(Clone, Copy)]
pub(super) enum RecordFormat {
    /// The body is the whole object.
    Object,
    /// The body is the message of an event.
    Event,
}

/// An encoded request with one record per object.
#[derive(Default)]
pub(super) struct ObjectRecords {
    body: Vec<u8>,
    count: u64,
}

impl ObjectRecords {
    /// `change` is the type of a watch event, or `None` for a listed object.
    pub(super) fn push(&mut self, plural: &str, change: Option<&str>, mut object: Value) {
        let mut resource = Resource::default();
        match object.text("/metadata/namespace") {
            "" => {}
            namespace => resource
                .attributes
                .push(string_attribute("k8s.namespace.name", namespace)),
        }
        let mut attributes = vec![string_attribute("k8s.resource.name", plural)];
        if let Some(change) = change {
            attributes.push(string_attribute("event.domain", "k8s"));
            attributes.push(string_attribute(
                "event.name",
                object.text("/metadata/name"),
            ));
            object = json!({"type": change, "object": object});
        }
        let record = LogRecord {
            observed_time_unix_nano: clock::log_time(),
            attributes,
            body: Some(AnyValue {
                value: to_otlp(object, 0),
            }),
            ..LogRecord::default()
        };
        self.append("k8sobjectsreceiver", resource, record);
    }

    pub(super) fn push_event(&mut self, event: &Value) {
        let (resource, record) = super::event::to_record(event);
        self.append("k8seventsreceiver", resource, record);
    }

    fn append(&mut self, receiver: &str, resource: Resource, record: LogRecord) {
        let resource_logs = vec![ResourceLogs {
            resource: Some(resource),
            scope_logs: vec![ScopeLogs {
                scope: Some(named_scope(receiver)),
                log_records: vec![record],
                ..ScopeLogs::default()
            }],
            ..ResourceLogs::default()
        }];
        self.body
            .extend(ExportLogsServiceRequest { resource_logs }.encode_to_vec());
        self.count += 1;
    }

    pub(super) fn into_payload(self) -> Option<Payload> {
        (self.count > 0).then(|| {
            Payload::Otlp(OtlpPayload::plain(
                Signal::Logs,
                self.count,
                self.body.into(),
            ))
        })
    }
}

fn to_otlp(value: Value, depth: usize) -> Option<OtlpValue> {
    Some(match value {
        Value::Null => return None,
        Value::Bool(value) => OtlpValue::BoolValue(value),
        Value::String(value) => OtlpValue::StringValue(value),
        Value::Number(number) => match number.as_i64() {
            Some(integer) => OtlpValue::IntValue(integer),
            None => OtlpValue::DoubleValue(number.as_f64()?),
        },
        nested if depth == DEPTH_MAX => OtlpValue::StringValue(nested.to_string()),
        Value::Array(values) => {
            let values = values.into_iter().map(|value| AnyValue {
                value: to_otlp(value, depth + 1),
            });
            OtlpValue::ArrayValue(ArrayValue {
                values: values.collect(),
            })
        }
        Value::Object(fields) => {
            let values = fields
                .into_iter()
                .map(|(key, value)| optional_attribute(&key, to_otlp(value, depth + 1)));
            OtlpValue::KvlistValue(KeyValueList {
                values: values.collect(),
            })
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deeply_nested_watch_event_is_a_valid_record() {
        let spec = (0..60).fold(json!(1), |inner, _| json!({"a": inner}));
        let mut records = ObjectRecords::default();
        records.push(
            "pods",
            Some("ADDED"),
            json!({"metadata": {"name": "a", "namespace": "shop"}, "spec": spec}),
        );
        protos::check(Signal::Logs, &records.body, &protos::Budget::UNLIMITED).unwrap();
        let logs = ExportLogsServiceRequest::decode(&records.body[..])
            .unwrap()
            .resource_logs
            .remove(0);
        assert_eq!(
            logs.resource.unwrap().attributes,
            [string_attribute("k8s.namespace.name", "shop")]
        );
        assert!(
            logs.scope_logs[0].log_records[0]
                .attributes
                .contains(&string_attribute("event.name", "a"))
        );
    }
}
