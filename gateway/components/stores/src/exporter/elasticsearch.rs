//! Indexes logs and traces in Elasticsearch with the bulk API.
//!
//! Without `logs_index` or `traces_index`, a document goes to the index in its `elasticsearch.index`
//! attribute, or else to the data stream `TYPE-DATASET.otel-NAMESPACE`. The attributes
//! `data_stream.dataset` and `data_stream.namespace` default to `generic` and `default`. Span events
//! become log documents. Metrics are not supported.
//!
//! Rejected documents become dead letters, and only the failed documents of a request are retried.
//!
//! This component is tested against OpenSearch's bulk API, but not against Elasticsearch.
//!
//! ```alloy
//! otelcol.exporter.elasticsearch "default" {
//!     api_key = sys.env("TOKEN")
//!
//!     client {
//!         endpoint = "https://elasticsearch:9200"
//!     }
//! }
//! ```

mod document;

use common::ArgumentError;
use engine::graph::{ComponentContext, ComponentError};
use jiff::fmt::strtime;
use protos::Signal;
use serde_json::{Value as Json, json};
use syntax::Secret;

use crate::{
    bulk::{
        BulkStore, ClusterArguments, DocumentMapping, body_document, check_index, index_part,
        routing_attribute, write_document,
    },
    http_client::context_keys,
    item::{ItemContext, OtlpItem},
    queued::{DeliveryBlocks, ExporterArguments},
    records::{EncodeError, RecordBackend, RecordWriter},
    value::{JsonMap, timestamp, to_map},
};

/// The maximum length of a dataset or namespace in Elastic's naming scheme.
const STREAM_PART_BYTES_MAX: usize = 100;

/// Arguments of `otelcol.exporter.elasticsearch`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(crate) struct Arguments {
    /// An encoded API key. It takes precedence over `user`.
    #[attr]
    api_key: Option<Secret>,
    /// The user name for basic authentication.
    #[attr(default)]
    user: String,
    /// The password for basic authentication.
    #[attr]
    password: Option<Secret>,
    /// The index or data stream for all logs and span events.
    #[attr(default)]
    logs_index: String,
    /// The index or data stream for all spans.
    #[attr(default)]
    traces_index: String,
    /// Whether the log attribute `elasticsearch.document_id` sets the document ID, which prevents
    /// duplicates after a retry.
    #[attr(default = false)]
    logs_dynamic_id: bool,
    #[squash]
    cluster: ClusterArguments,
    /// Appends a date to index names.
    #[block(default)]
    logstash_format: LogstashFormat,
    /// The layout of documents.
    #[block(default)]
    mapping: MappingBlock,
    #[squash]
    delivery: DeliveryBlocks,
}

/// Appends the UTC date of each document to its index name.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct LogstashFormat {
    /// Whether to append the date.
    #[attr(default = false)]
    enabled: bool,
    /// The string between the name and the date.
    #[attr(default = "-")]
    prefix_separator: String,
    /// The `strftime` format of the date.
    #[attr(default = "%Y.%m.%d")]
    date_format: String,
}

/// The layout of documents.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct MappingBlock {
    /// `otel` matches the built-in templates of Elasticsearch 8.16 and later. `bodymap` uses the
    /// body of each log record as the document, and omits `.otel` from data stream names.
    #[attr(default = "otel")]
    mode: MappingMode,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum MappingMode {
    Otel,
    Bodymap,
}

impl LogstashFormat {
    fn suffix(&self, time: u64) -> Result<String, jiff::Error> {
        if !self.enabled {
            return Ok(String::new());
        }
        let date = strtime::format(&self.date_format, timestamp(time))?;
        Ok(format!("{}{date}", self.prefix_separator))
    }
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let suffix = self.logstash_format.suffix(0).map_err(|error| {
            ArgumentError::new(
                "logstash_format",
                format!("has an invalid date_format: {error}"),
            )
        })?;
        check_index("logstash_format", &suffix)?;
        check_index("logs_index", &self.logs_index)?;
        check_index("traces_index", &self.traces_index)
    }

    /// Returns the index of a document, and its `data_stream` field or null.
    fn route(
        &self,
        signal: Signal,
        context: &ItemContext<'_>,
        attributes: &JsonMap,
        time: u64,
    ) -> (String, Json) {
        let date = self.logstash_format.suffix(time).unwrap_or_default();
        let find = |key: &str| routing_attribute(context, attributes, key);
        let configured = if signal == Signal::Logs {
            &self.logs_index
        } else {
            &self.traces_index
        };
        let configured = Some(configured.as_str()).filter(|index| !index.is_empty());
        if let Some(index) = configured.or_else(|| find("elasticsearch.index")) {
            return (format!("{index}{date}"), Json::Null);
        }
        let part = |key: &str, default: &str, suffix: &str| {
            let mut part = index_part(find(key).unwrap_or(default));
            part.truncate(part.floor_char_boundary(STREAM_PART_BYTES_MAX - suffix.len()));
            part + suffix
        };
        let suffix = if self.mapping.mode == MappingMode::Otel {
            ".otel"
        } else {
            ""
        };
        let dataset = part("data_stream.dataset", "generic", suffix).replace('-', "_");
        let namespace = part("data_stream.namespace", "default", "") + &date;
        let stream =
            json!({ "type": signal.to_string(), "dataset": dataset, "namespace": namespace });
        (format!("{signal}-{dataset}-{namespace}"), stream)
    }
}

impl DocumentMapping for Arguments {
    fn encode(
        &self,
        context: &ItemContext<'_>,
        item: OtlpItem<'_>,
        out: &mut RecordWriter<'_>,
    ) -> Result<(), EncodeError> {
        let mut write =
            |signal: Signal, time: u64, attributes: &JsonMap, id: &str, fields: Json| {
                let (index, stream) = self.route(signal, context, attributes, time);
                let document = match self.mapping.mode {
                    MappingMode::Otel => {
                        document::complete(fields, time, stream, attributes, context)
                    }
                    MappingMode::Bodymap => fields,
                };
                write_document(out, "create", &index, id, &document)
            };
        match (item, self.mapping.mode) {
            (OtlpItem::Log(record), mode) => {
                let attributes = to_map(&record.attributes);
                let id = attributes
                    .get("elasticsearch.document_id")
                    .filter(|_| self.logs_dynamic_id);
                let id = id.and_then(Json::as_str).unwrap_or_default();
                let fields = match mode {
                    MappingMode::Otel => document::log_fields(record, &attributes, context),
                    MappingMode::Bodymap => body_document(record)?,
                };
                write(
                    Signal::Logs,
                    context.log_time(record),
                    &attributes,
                    id,
                    fields,
                )
            }
            (OtlpItem::Span(span), MappingMode::Otel) => {
                let time = context.time(span.start_time_unix_nano);
                write(
                    Signal::Traces,
                    time,
                    &to_map(&span.attributes),
                    "",
                    document::span_fields(span),
                )?;
                for event in &span.events {
                    let mut attributes = to_map(&event.attributes);
                    attributes.insert("event.name".to_owned(), event.name.as_str().into());
                    let time = context.time(event.time_unix_nano);
                    write(
                        Signal::Logs,
                        time,
                        &attributes,
                        "",
                        document::event_fields(span, event),
                    )?;
                }
                Ok(())
            }
            _ => Err(EncodeError::SIGNAL),
        }
    }
}

impl ExporterArguments for Arguments {
    type Backend = RecordBackend<BulkStore<Self>>;

    const COLLECTOR_TYPE: &'static str = "elasticsearch";

    fn delivery(&self) -> &DeliveryBlocks {
        &self.delivery
    }

    fn signals(&self) -> &'static [Signal] {
        match self.mapping.mode {
            MappingMode::Otel => &[Signal::Logs, Signal::Traces],
            MappingMode::Bodymap => &[Signal::Logs],
        }
    }

    fn context_keys(&self) -> Vec<String> {
        context_keys(&self.cluster.client)
    }

    fn backend(&self, ctx: &ComponentContext) -> Result<Self::Backend, ComponentError> {
        let mut client = self.cluster.bulk_client()?;
        client.authorize_user(&self.user, self.password.as_ref())?;
        client.authorize("api_key", "ApiKey", self.api_key.as_ref())?;
        Ok(RecordBackend::new(
            BulkStore {
                client,
                mapping: self.clone(),
            },
            ctx,
        ))
    }
}
