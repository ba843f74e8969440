//! Converts Loki streams to OpenTelemetry logs.
//!
//! As in Alloy, labels and structured metadata become attributes of each log record, and a hint
//! attribute lists which of them were labels. The resource stays empty. A tenant that
//! `stage.tenant` has set becomes the tenant of the logs.
//!
//! ```alloy
//! otelcol.receiver.loki "default" {
//!     output {
//!         logs = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod lossless;

use std::sync::Arc;

use bytes::Bytes;
use engine::{
    batch::{
        Batch, ConsumeFuture, Consumer, Labels, LokiEntry, LokiPayload, OtlpPayload, Payload,
        Refusal, StagedWrites, TENANT_LABEL,
    },
    graph::{self, ComponentContext, ComponentError},
};
use indexmap::IndexMap;
use otelcol_shared::{
    OutputBlock,
    loki_records::{FILE_NAME, FILE_PATH, FILENAME_LABEL, LABELS_HINT},
    output::SignalRouter,
};
use protos::{
    MemoryMeter, Signal,
    otlp::{
        Message,
        common::v1::{AnyValue, KeyValue, any_value::Value},
        logs::v1::LogRecord,
    },
    write,
};
use support::{
    clock,
    receivers::loki::{LogsReceiver, ReceiverExports},
};

/// Field numbers of a request's resources, and of a resource's scopes and a scope's records.
const RESOURCES: u32 = 1;
const INNER: u32 = 2;

/// An encoded record is copied into its growing scope, its resource and the request.
const RECORD_COPIES: usize = 4;

/// Arguments of `otelcol.receiver.loki`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Whether labels become resource attributes, and only structured metadata becomes record
    /// attributes. Set it for an archive, so that `restore_entries` of `otelcol.exporter.loki` can
    /// restore every entry exactly. Specific to Corten.
    #[attr(default = false)]
    lossless: bool,
    /// Where to send the logs.
    #[block]
    output: OutputBlock,
}

/// The `otelcol.receiver.loki` component.
#[derive(Debug)]
pub struct Component {
    ctx: ComponentContext,
    is_lossless: bool,
    outputs: SignalRouter,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = ReceiverExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let outputs = arguments.output.outputs(&ctx);
        Ok(Self {
            ctx,
            is_lossless: arguments.lossless,
            outputs,
        })
    }

    fn exports(&self) -> ReceiverExports {
        ReceiverExports {
            receiver: LogsReceiver(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            if !batch
                .payload
                .loki()?
                .names_other_tenant(&batch.context.tenant)
            {
                return self.convert_batch(batch).await;
            }

            let mut staged = StagedWrites::nothing();
            for part in batch.split_by_tenant(TENANT_LABEL)? {
                let tenant = part.context.tenant.clone();
                let data = self.ctx.services().tenants().measure(&part.payload);
                let signal = part.signal();
                let mut writes = self.convert_batch(part).await?;
                writes.assign(signal, vec![(tenant, data)]);
                staged.add_part(writes);
            }
            Ok(staged)
        })
    }
}

impl Component {
    async fn convert_batch(&self, mut batch: Batch) -> Result<StagedWrites, Refusal> {
        let loki = batch.payload.loki()?;
        let mut memory = self.ctx.working_memory(&batch);
        let now = clock::log_time;
        let otlp = if self.is_lossless {
            lossless::translate_streams(loki, &batch.context, now, &mut memory)
        } else {
            translate_streams(loki, now, &mut memory)
        };
        memory.attach(&mut batch.context, otlp.frame().bytes.len())?;
        let payload = Payload::Otlp(otlp);
        let batch = Batch { payload, ..batch };
        self.outputs.consume(batch).await
    }
}

/// Converts all streams to one request, with an observed time from `now` for each record. Every
/// record repeats the labels of its stream.
fn translate_streams(
    loki: &LokiPayload,
    now: fn() -> u64,
    meter: &mut dyn MemoryMeter,
) -> OtlpPayload {
    let records = loki.streams().iter().flat_map(|stream| {
        let entries = stream.entries.iter();
        entries.map(|entry| {
            let attributes = entry_attributes(&stream.labels, entry);
            log_record(entry, attributes, now()).encode_to_vec()
        })
    });
    let mut scope = Vec::new();
    for record in records.take_while(|record| meter.charge(RECORD_COPIES * record.len())) {
        write::bytes(&mut scope, INNER, &record);
    }
    let request = [INNER, RESOURCES].into_iter().fold(scope, |inner, field| {
        let mut outer = Vec::new();
        write::bytes(&mut outer, field, &inner);
        outer
    });
    OtlpPayload::plain(Signal::Logs, loki.entries(), Bytes::from(request))
}

fn log_record(entry: &LokiEntry, attributes: Vec<KeyValue>, now_nanoseconds: u64) -> LogRecord {
    let time = match u64::try_from(entry.timestamp_nanoseconds) {
        Ok(0) | Err(_) => now_nanoseconds,
        Ok(time) => time,
    };
    LogRecord {
        time_unix_nano: time,
        observed_time_unix_nano: now_nanoseconds,
        body: Some(text_value(&entry.line)),
        attributes,
        ..LogRecord::default()
    }
}

fn entry_attributes(labels: &Labels, entry: &LokiEntry) -> Vec<KeyValue> {
    let names: Vec<&str> = labels.iter().map(|(name, _)| name).collect();
    let hint = names.join(",");
    let mut attributes = IndexMap::with_capacity(names.len() + entry.metadata.len() + 3);
    if let Some(path) = labels.get(FILENAME_LABEL) {
        attributes.insert(FILE_PATH, path);
        attributes.insert(FILE_NAME, base_name(path));
    }
    if !labels.is_empty() {
        attributes.insert(LABELS_HINT, hint.as_str());
    }
    attributes.extend(labels.iter());
    for (name, value) in &entry.metadata {
        attributes.insert(name.as_str(), value.as_str());
    }
    let pairs = attributes.into_iter();
    pairs
        .map(|(key, value)| text_attribute(key, value))
        .collect()
}

fn text_attribute(key: &str, value: &str) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(text_value(value)),
        ..KeyValue::default()
    }
}

fn text_value(text: &str) -> AnyValue {
    AnyValue {
        value: Some(Value::StringValue(text.to_owned())),
    }
}

/// Returns the last element of a path, like Go's `path.Base`.
fn base_name(path: &str) -> &str {
    let trimmed = path.trim_end_matches('/');
    match (path, trimmed) {
        ("", _) => ".",
        (_, "") => "/",
        (_, trimmed) => trimmed.rsplit('/').next().unwrap_or(trimmed),
    }
}

#[cfg(test)]
mod tests {
    use engine::batch::LokiStream;
    use protos::otlp::ExportLogsServiceRequest;

    use super::*;

    const NOW: u64 = 1_700_000_000_000_000_000;

    /// Labels, timestamp and structured metadata, then the expected attributes and time.
    type Case<'a> = (
        &'a [(&'a str, &'a str)],
        i64,
        &'a [(&'a str, &'a str)],
        &'a [(&'a str, &'a str)],
        u64,
    );

    #[test]
    fn converts_entries_as_alloy_does() {
        let cases: [Case<'_>; 5] = [
            (&[], 5, &[], &[], 5),
            (&[], 0, &[], &[], NOW),
            (
                &[("job", "a"), ("app", "b")],
                7,
                &[("trace_id", "x")],
                &[
                    ("loki.attribute.labels", "app,job"),
                    ("app", "b"),
                    ("job", "a"),
                    ("trace_id", "x"),
                ],
                7,
            ),
            (
                &[("filename", "/var/log/a.log")],
                7,
                &[],
                &[
                    ("log.file.path", "/var/log/a.log"),
                    ("log.file.name", "a.log"),
                    ("loki.attribute.labels", "filename"),
                    ("filename", "/var/log/a.log"),
                ],
                7,
            ),
            // Structured metadata overrides a label of the same name.
            (
                &[("app", "b")],
                -1,
                &[("app", "c")],
                &[("loki.attribute.labels", "app"), ("app", "c")],
                NOW,
            ),
        ];

        for (labels, timestamp, metadata, attributes, time) in cases {
            let entry = LokiEntry {
                timestamp_nanoseconds: timestamp,
                line: "hello".to_owned(),
                metadata: metadata
                    .iter()
                    .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                    .collect(),
            };
            let stream = LokiStream {
                labels: labels.iter().copied().collect(),
                entries: vec![entry.clone(), entry],
            };

            let otlp = translate_streams(
                &LokiPayload::new(vec![stream]),
                || NOW,
                &mut protos::Unmetered,
            );
            let body = otlp.bytes().unwrap();
            let counts = protos::check(Signal::Logs, &body, &protos::Budget::UNLIMITED);
            assert_eq!((otlp.items(), counts.unwrap().items), (2, 2));
            let request = ExportLogsServiceRequest::decode(&*body).unwrap();
            let records = &request.resource_logs[0].scope_logs[0].log_records;
            let expected: Vec<KeyValue> = attributes
                .iter()
                .map(|(key, value)| KeyValue {
                    key: (*key).to_owned(),
                    value: Some(text_value(value)),
                    ..KeyValue::default()
                })
                .collect();
            assert_eq!(records[1].attributes, expected, "{labels:?}");
            assert_eq!(records[1].body, Some(text_value("hello")));
            assert_eq!(records[1].time_unix_nano, time);
            assert_eq!(records[1].observed_time_unix_nano, NOW);
        }
    }

    #[test]
    fn base_name_matches_go() {
        for (path, expected) in [
            ("/var/log/a.log", "a.log"),
            ("a.log", "a.log"),
            ("/var/log/", "log"),
            ("/", "/"),
            ("", "."),
        ] {
            assert_eq!(base_name(path), expected, "{path:?}");
        }
    }

    struct ChargedBytes(usize);

    impl MemoryMeter for ChargedBytes {
        fn charge(&mut self, bytes: usize) -> bool {
            self.0 += bytes;
            true
        }

        fn release(&mut self, bytes: usize) {
            self.0 -= bytes;
        }
    }

    #[test]
    fn labels_are_charged_for_every_entry() {
        let entry = LokiEntry {
            timestamp_nanoseconds: 1,
            line: String::new(),
            metadata: Vec::new(),
        };
        let stream = LokiStream {
            labels: [("a".to_owned(), "x".repeat(10_000))].into_iter().collect(),
            entries: vec![entry; 1000],
        };
        let mut charged = ChargedBytes(0);
        translate_streams(&LokiPayload::new(vec![stream]), || NOW, &mut charged);
        assert!(charged.0 > 2 * 1000 * 10_000);
    }
}
