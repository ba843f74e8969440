//! Translates a Loki push request to OTLP.

use std::sync::Arc;

use bytes::Bytes;
use engine::batch::{Codec, CodecError, Labels, LokiEntry, LokiStream};
use indexmap::IndexMap;
use otelcol_shared::{
    log_request::LogRequestBuilder,
    string_value::{string_attribute, string_value},
};
use protos::{Budget, FormatError, Translated, otlp::logs::v1::LogRecord};
use support::{
    clock,
    loki_push::{self, DecodedPush},
};

use crate::receiver::admission::BodyFormat;

/// The memory of a decoded attribute and of its entry in a map, without its text.
const ATTRIBUTE_BYTES: usize = 192;

/// The form of a request after its `Content-Encoding` is removed.
#[derive(Clone, Copy, Debug)]
pub(super) enum PushEncoding {
    Json,
    Protobuf,
    SnappyProtobuf,
}

impl PushEncoding {
    /// Returns the translator. With `keeps_time`, records get the timestamps of their entries.
    pub(super) fn format(self, keeps_time: bool) -> BodyFormat {
        BodyFormat::Other(Arc::new(move |body, budget| {
            self.translate(body, keeps_time, budget)
        }))
    }

    fn translate(
        self,
        body: &[u8],
        keeps_time: bool,
        budget: &Budget,
    ) -> Result<Translated, FormatError> {
        let mut memory = RemainingHeap {
            bytes: budget.heap,
            limit: budget.heap,
        };
        let mut push = self.decode(body, &mut memory)?;
        for stream in &mut push.streams {
            stream.labels.retain(|name, _| !name.starts_with("__"));
        }
        // Only one record is decoded at a time.
        let attributes_max = push.streams.iter().map(attributes_max).max();
        memory.charge((attributes_max.unwrap_or_default() * ATTRIBUTE_BYTES) as u64)?;

        let mut request = LogRequestBuilder::default();
        for stream in &push.streams {
            for (now, entry) in clock::log_times(stream.entries.len()).zip(&stream.entries) {
                let record = log_record(&stream.labels, entry, keeps_time, now);
                memory.charge(request.push(&record) as u64)?;
            }
        }
        Ok(Translated {
            body: request.finish(),
            dropped: push.refused + push.malformed,
            reason: push.fault.map(FormatError::new),
        })
    }

    fn decode(self, body: &[u8], memory: &mut RemainingHeap) -> Result<DecodedPush, FormatError> {
        match self {
            Self::Json => {
                memory.charge(loki_push::weigh_json(body))?;
                loki_push::read_json(body).map_err(malformed)
            }
            Self::Protobuf => {
                memory.charge(loki_push::weigh_protobuf(body).map_err(malformed)?)?;
                Ok(loki_push::read_protobuf(body))
            }
            Self::SnappyProtobuf => {
                memory.charge(body.len() as u64)?;
                let plain = Codec::Snappy.decompress(&Bytes::copy_from_slice(body), memory.bytes);
                let plain = plain.map_err(|error| match error {
                    CodecError::TooLarge { .. } => FormatError::memory_limit(memory.limit),
                    error => malformed(error),
                })?;
                memory.charge(plain.len() as u64)?;
                Self::Protobuf.decode(&plain, memory)
            }
        }
    }
}

/// The part of a translation's memory budget that is still free.
struct RemainingHeap {
    bytes: u64,
    limit: u64,
}

impl RemainingHeap {
    fn charge(&mut self, bytes: u64) -> Result<(), FormatError> {
        let remaining = self.bytes.checked_sub(bytes);
        self.bytes = remaining.ok_or_else(|| FormatError::memory_limit(self.limit))?;
        Ok(())
    }
}

fn malformed(error: impl ToString) -> FormatError {
    FormatError::new(error.to_string())
}

/// The most attributes that a record of this stream has.
fn attributes_max(stream: &LokiStream) -> usize {
    let metadata = stream.entries.iter().map(|entry| entry.metadata.len());
    stream.labels.iter().count() + metadata.max().unwrap_or_default()
}

fn log_record(labels: &Labels, entry: &LokiEntry, keeps_time: bool, now: u64) -> LogRecord {
    let metadata = entry.metadata.iter();
    let metadata = metadata.map(|(name, value)| (name.as_str(), value.as_str()));
    // Structured metadata overrides a label of the same name.
    let attributes: IndexMap<&str, &str> = labels.iter().chain(metadata).collect();

    let time = u64::try_from(entry.timestamp_nanoseconds).ok();
    LogRecord {
        time_unix_nano: time.filter(|time| keeps_time && *time > 0).unwrap_or(now),
        observed_time_unix_nano: now,
        body: Some(string_value(&entry.line)),
        attributes: attributes
            .into_iter()
            .map(|(name, value)| string_attribute(name, value))
            .collect(),
        ..LogRecord::default()
    }
}

#[cfg(test)]
mod tests {
    use protos::otlp::{ExportLogsServiceRequest, Message};

    use super::*;

    const PUSH: &[u8] = br#"{"streams": [
        {"stream": {"app": "a", "pod": "p", "__tenant_id__": "t"}, "values": [["7", "hi", {"pod": "q"}]]},
        {"stream": {"not valid": "a"}, "values": [["7", "skipped"]]}
    ]}"#;

    #[test]
    fn labels_and_metadata_become_attributes() {
        for keeps_time in [true, false] {
            let translated = PushEncoding::Json.translate(PUSH, keeps_time, &Budget::default());
            let translated = translated.unwrap();
            assert_eq!(translated.dropped, 1);
            assert!(translated.reason.unwrap().to_string().contains("not valid"));

            let request = ExportLogsServiceRequest::decode(&*translated.body).unwrap();
            let [record] = &request.resource_logs[0].scope_logs[0].log_records[..] else {
                panic!("expected one record in {request:?}");
            };
            assert_eq!(record.body, Some(string_value("hi")));
            assert_eq!(
                record.attributes,
                [string_attribute("app", "a"), string_attribute("pod", "q")]
            );
            assert_eq!(record.time_unix_nano == 7, keeps_time);
        }
    }

    #[test]
    fn labels_are_charged_for_every_entry() {
        let label = "x".repeat(10_000);
        let values = vec![r#"["1", ""]"#; 1000].join(",");
        let push =
            format!(r#"{{"streams": [{{"stream": {{"a": "{label}"}}, "values": [{values}]}}]}}"#);
        let budget = Budget {
            heap: 1 << 20,
            ..Budget::default()
        };
        let translated = PushEncoding::Json.translate(push.as_bytes(), true, &budget);
        assert!(translated.is_err_and(|error| error.is_memory_limit()));
    }
}
