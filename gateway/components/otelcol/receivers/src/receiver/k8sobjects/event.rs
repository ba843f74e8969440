//! Converts a Kubernetes event to the log record of `otelcol.receiver.k8s_events`.

use protos::otlp::{
    common::v1::{AnyValue, any_value::Value as OtlpValue},
    logs::v1::{LogRecord, SeverityNumber},
    resource::v1::Resource,
};
use serde_json::Value;
use support::clock;

use crate::polling::{
    json::JsonFields,
    otlp::{int_attribute, string_attribute},
};

const RESOURCE_ATTRIBUTES: [(&str, &str); 7] = [
    ("k8s.node.name", "/source/host"),
    ("k8s.object.kind", "/involvedObject/kind"),
    ("k8s.object.name", "/involvedObject/name"),
    ("k8s.object.uid", "/involvedObject/uid"),
    ("k8s.object.fieldpath", "/involvedObject/fieldPath"),
    ("k8s.object.api_version", "/involvedObject/apiVersion"),
    (
        "k8s.object.resource_version",
        "/involvedObject/resourceVersion",
    ),
];

const RECORD_ATTRIBUTES: [(&str, &str); 5] = [
    ("k8s.event.reason", "/reason"),
    ("k8s.event.action", "/action"),
    ("k8s.event.name", "/metadata/name"),
    ("k8s.event.uid", "/metadata/uid"),
    ("k8s.namespace.name", "/involvedObject/namespace"),
];

pub(super) fn to_record(event: &Value) -> (Resource, LogRecord) {
    let read = |(key, pointer): (&str, &str)| string_attribute(key, event.text(pointer));
    let mut attributes = Vec::from(RECORD_ATTRIBUTES.map(read));
    // The Collector uses Go's default time format.
    let created = event
        .text("/metadata/creationTimestamp")
        .replace('T', " ")
        .replace('Z', " +0000 UTC");
    attributes.push(string_attribute("k8s.event.start_time", &created));
    if let Some(count) = event["count"].as_i64().filter(|count| *count != 0) {
        attributes.push(int_attribute("k8s.event.count", count));
    }

    let kind = event.text("/type");
    let (severity, severity_text) = match kind.to_ascii_lowercase().as_str() {
        "normal" => (SeverityNumber::Info, kind),
        "warning" => (SeverityNumber::Warn, kind),
        "error" => (SeverityNumber::Error, kind),
        "critical" => (SeverityNumber::Fatal, kind),
        _ => (SeverityNumber::Unspecified, ""),
    };
    let time = ["/eventTime", "/lastTimestamp", "/firstTimestamp"]
        .into_iter()
        .find_map(|pointer| clock::of_rfc3339(event.text(pointer)));

    let record = LogRecord {
        time_unix_nano: time.unwrap_or_default(),
        observed_time_unix_nano: clock::log_time(),
        severity_number: severity as i32,
        severity_text: severity_text.to_owned(),
        body: Some(AnyValue {
            value: Some(OtlpValue::StringValue(event.text("/message").to_owned())),
        }),
        attributes,
        ..LogRecord::default()
    };
    let resource = Resource {
        attributes: RESOURCE_ATTRIBUTES.map(read).into(),
        ..Resource::default()
    };
    (resource, record)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_event_has_its_last_time_and_count() {
        let (resource, record) = to_record(&serde_json::json!({
            "metadata": {"creationTimestamp": "1970-01-01T00:00:01Z"},
            "involvedObject": {"kind": "Pod"}, "type": "Warning", "count": 3, "eventTime": null,
            "firstTimestamp": "1970-01-01T00:00:01Z", "lastTimestamp": "1970-01-01T00:00:02Z",
        }));
        assert!(
            resource
                .attributes
                .contains(&string_attribute("k8s.object.kind", "Pod"))
        );
        assert_eq!(
            (record.time_unix_nano, record.severity_number),
            (2_000_000_000, 13)
        );
        assert!(record.attributes.ends_with(&[
            string_attribute("k8s.event.start_time", "1970-01-01 00:00:01 +0000 UTC"),
            int_attribute("k8s.event.count", 3)
        ]));
    }
}
