//! The encodings of Pub/Sub messages.

use cloud::google::pubsub::PubsubMessage;
use engine::batch::Signal;
use protos::otlp::{
    ExportLogsServiceRequest, Message,
    common::v1::{AnyValue, any_value::Value},
    logs::v1::{LogRecord, ResourceLogs, ScopeLogs},
};
use support::{ArgumentError, clock};

use crate::receiver::admission::BodyFormat;

/// The encoding of a message's data.
#[derive(Clone, Copy, Debug)]
pub(super) enum MessageEncoding {
    /// An OTLP request in protobuf.
    Otlp(Signal),
    /// The body of one log record.
    Text,
}

impl MessageEncoding {
    /// Parses the `encoding` argument, which may be empty.
    pub(super) fn named(name: &str) -> Result<Option<Self>, ArgumentError> {
        Ok(Some(match name {
            "" => return Ok(None),
            "otlp_proto_log" => Self::Otlp(Signal::Logs),
            "otlp_proto_metric" => Self::Otlp(Signal::Metrics),
            "otlp_proto_trace" => Self::Otlp(Signal::Traces),
            "raw_text" => Self::Text,
            _ => {
                let why = format!(
                    "is {name:?}, expected \"otlp_proto_log\", \"otlp_proto_metric\", \
                     \"otlp_proto_trace\" or \"raw_text\"; for Cloud Logging entries, use \
                     loki.source.gcplog"
                );
                return Err(ArgumentError::new("encoding", why));
            }
        }))
    }

    /// Determines the encoding from a message's CloudEvents attributes.
    pub(super) fn detect(message: &PubsubMessage, configured: Option<Self>) -> Option<Self> {
        let attribute = |name: &str| message.attributes.get(name).map_or("", String::as_str);
        let media_type = attribute("content-type")
            .split(';')
            .next()
            .unwrap_or_default();
        let signal = match attribute("ce-type") {
            "org.opentelemetry.otlp.logs.v1" => Some(Signal::Logs),
            "org.opentelemetry.otlp.metrics.v1" => Some(Signal::Metrics),
            "org.opentelemetry.otlp.traces.v1" => Some(Signal::Traces),
            _ => None,
        };
        match media_type {
            "application/protobuf" => signal.map(Self::Otlp).or(configured),
            "text/plain" => configured.or(Some(Self::Text)),
            _ => configured,
        }
    }

    pub(super) fn signal(self) -> Signal {
        match self {
            Self::Otlp(signal) => signal,
            Self::Text => Signal::Logs,
        }
    }

    pub(super) fn body_format(self) -> BodyFormat {
        match self {
            Self::Otlp(_) => BodyFormat::Protobuf,
            Self::Text => BodyFormat::all_or_nothing(|text, _| Ok(log_request(text))),
        }
    }
}

fn log_request(text: &[u8]) -> Vec<u8> {
    let value = Some(Value::StringValue(
        String::from_utf8_lossy(text).into_owned(),
    ));
    let log_records = vec![LogRecord {
        observed_time_unix_nano: clock::log_time(),
        body: Some(AnyValue { value }),
        ..LogRecord::default()
    }];
    let scope_logs = vec![ScopeLogs {
        log_records,
        ..ScopeLogs::default()
    }];
    let resource_logs = vec![ResourceLogs {
        scope_logs,
        ..ResourceLogs::default()
    }];
    ExportLogsServiceRequest { resource_logs }.encode_to_vec()
}
