//! Converts CloudWatch log events to OTLP.

use std::collections::BTreeMap;

use engine::batch::OtlpPayload;
use protos::{
    Signal,
    otlp::{
        ExportLogsServiceRequest, Message,
        common::v1::{AnyValue, KeyValue, any_value::Value},
        logs::v1::{LogRecord, ResourceLogs, ScopeLogs},
        resource::v1::Resource,
    },
};
use support::clock;

use super::api::{LogEvent, LogsClient};

/// Returns one resource per log stream.
pub(super) fn encode_events(
    client: &LogsClient,
    group: &str,
    events: Vec<LogEvent>,
) -> OtlpPayload {
    let count = events.len() as u64;
    let mut streams: BTreeMap<String, Vec<LogRecord>> = BTreeMap::new();
    for event in events {
        streams
            .entry(event.log_stream_name)
            .or_default()
            .push(LogRecord {
                time_unix_nano: event.timestamp.saturating_mul(1_000_000),
                observed_time_unix_nano: clock::log_time(),
                body: Some(string_value(event.message)),
                attributes: vec![text_attribute("id", &event.event_id)],
                ..LogRecord::default()
            });
    }

    let resources = streams
        .into_iter()
        .map(|(stream, log_records)| ResourceLogs {
            resource: Some(Resource {
                attributes: vec![
                    text_attribute("aws.region", client.region()),
                    text_attribute("cloudwatch.log.group.name", group),
                    text_attribute("cloud.account.id", &client.account),
                    text_attribute("cloudwatch.log.stream", &stream),
                ],
                ..Resource::default()
            }),
            scope_logs: vec![ScopeLogs {
                log_records,
                ..ScopeLogs::default()
            }],
            ..ResourceLogs::default()
        });

    let request = ExportLogsServiceRequest {
        resource_logs: resources.collect(),
    };
    OtlpPayload::plain(Signal::Logs, count, request.encode_to_vec().into())
}

fn string_value(value: String) -> AnyValue {
    AnyValue {
        value: Some(Value::StringValue(value)),
    }
}

fn text_attribute(key: &str, value: &str) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(string_value(value.to_owned())),
        ..KeyValue::default()
    }
}
