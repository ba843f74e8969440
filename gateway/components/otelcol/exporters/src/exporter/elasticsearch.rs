//! Indexes logs, metrics and traces in Elasticsearch with the bulk API.
//!
//! Without a configured index for its signal, a document goes to the index in its `elasticsearch.index`
//! attribute, or else to the data stream `TYPE-DATASET.otel-NAMESPACE`. The attributes
//! `data_stream.dataset` and `data_stream.namespace` default to `generic` and `default`. In the
//! `otel` mode, span events become log documents.
//!
//! Metrics require the `otel` mode and the templates of Elasticsearch 8.17.6, 8.19, 9.0 or later.
//! Each data point is one document, and the metrics of a Collector receiver default to its dataset,
//! such as `hostmetricsreceiver`. Histograms keep the midpoints of their buckets, and summaries
//! their sum and count. Cumulative histograms become dead letters, so convert them with
//! `otelcol.processor.cumulativetodelta`. NaN and infinite values are dropped as `no_value`. The
//! attribute `elasticsearch.mapping.hints` can list `_doc_count`, `aggregate_metric_double` and,
//! for explicit buckets, `histogram:raw`.
//!
//! Rejected documents become dead letters, and only the failed documents of a request are retried.
//! Documents for an index that is closed, blocked or missing stay queued while others are delivered.
//!
//! This component is tested against the minimal distribution of Elasticsearch 8.19. That lacks the
//! built-in templates and the field types of histograms and summaries, so those are untested.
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
mod ecs;
mod fields;
mod legacy;
mod metric;

use engine::graph::{ComponentContext, ComponentError};
use jiff::fmt::strtime;
use protos::{
    Signal,
    otlp::{logs::v1::LogRecord, trace::v1::Span},
};
use serde_json::{Value as Json, json};
use support::ArgumentError;
use syntax::Secret;

use self::{fields::DocumentFields, metric::MetricField};
use crate::{
    bulk::{
        BulkStore, ClusterArguments, DocumentMapping, body_document, check_index, index_part,
        routing_attribute, write_document,
    },
    http_client::context_keys,
    item::{ItemContext, OtlpItem},
    queued::{DeliveryBlocks, ExporterArguments},
    records::{EncodeError, RecordBackend, RecordWriter},
    tenant::enforce_tenant,
    value::{JsonMap, to_map, to_timestamp},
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
    /// The index or data stream for all data points. It needs the dynamic templates of
    /// `metrics-otel@mappings`.
    #[attr(default)]
    metrics_index: String,
    /// The index or data stream for all spans.
    #[attr(default)]
    traces_index: String,
    /// Whether the log attribute `elasticsearch.document_id` sets the document ID, which prevents
    /// duplicates even if a client sends a record twice.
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
    /// body of each log record as the document. `ecs` writes logs in the Elastic Common Schema, and
    /// stores a structured body as JSON. `none` has fields such as `Body` and `Attributes.*`, and
    /// `raw` omits their prefixes `Attributes.` and `Events.`. Only `otel` adds `.otel` to data
    /// stream names.
    #[attr(default = "otel")]
    mode: MappingMode,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum MappingMode {
    Otel,
    Bodymap,
    Ecs,
    None,
    Raw,
}

impl LogstashFormat {
    fn suffix(&self, time: u64) -> Result<String, jiff::Error> {
        if !self.enabled {
            return Ok(String::new());
        }
        let date = strtime::format(&self.date_format, to_timestamp(time))?;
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
        check_index("metrics_index", &self.metrics_index)?;
        check_index("traces_index", &self.traces_index)
    }

    fn configured_index(&self, signal: Signal) -> Option<&str> {
        let index = match signal {
            Signal::Logs => &self.logs_index,
            Signal::Metrics => &self.metrics_index,
            Signal::Traces => &self.traces_index,
        };
        Some(index.as_str()).filter(|index| !index.is_empty())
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
        let configured = self.configured_index(signal);
        // A client must not leave the data streams of its tenant.
        let is_per_tenant = self.delivery.tenant_attribute.starts_with("data_stream.");
        let requested = find("elasticsearch.index").filter(|_| !is_per_tenant);
        if let Some(index) = configured.or(requested) {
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
        // Kibana's dashboards select metrics by the dataset of their receiver.
        let receiver = context
            .scope
            .name
            .split_once("/receiver/")
            .and_then(|(_, path)| path.split('/').next())
            .filter(|name| signal == Signal::Metrics && name.ends_with("receiver"));

        let dataset =
            part("data_stream.dataset", receiver.unwrap_or("generic"), suffix).replace('-', "_");
        let namespace = part("data_stream.namespace", "default", "") + &date;
        let stream =
            json!({ "type": signal.to_string(), "dataset": dataset, "namespace": namespace });
        (format!("{signal}-{dataset}-{namespace}"), stream)
    }

    /// Writes the tenant into every field that a query for `tenant_attribute` reads.
    fn finish_document(&self, mut document: Json, context: &ItemContext<'_>) -> Json {
        let attribute = self.delivery.tenant_attribute.as_str();
        // Elasticsearch requires these fields to match the name of the data stream.
        let names_stream = attribute.starts_with("data_stream.") && self.logs_index.is_empty();
        if attribute.is_empty() || names_stream {
            return document;
        }

        let (prefixes, name): (&[&str], _) = match self.mapping.mode {
            MappingMode::Otel => (
                &["attributes.", "scope.attributes.", "resource.attributes."],
                attribute,
            ),
            MappingMode::Ecs => (&[""], ecs::resource_field(attribute)),
            MappingMode::Bodymap => (&[""], attribute),
            MappingMode::None | MappingMode::Raw => {
                (&["Resource.", self.legacy_prefix("Attributes.")], attribute)
            }
        };
        for prefix in prefixes {
            enforce_tenant(
                &mut document,
                &format!("{prefix}{name}"),
                context,
                &self.delivery,
            );
        }
        document
    }

    fn write_log(
        &self,
        context: &ItemContext<'_>,
        record: &LogRecord,
        out: &mut RecordWriter<'_>,
    ) -> Result<(), EncodeError> {
        let attributes = to_map(&record.attributes);
        let time = context.log_time(record);
        let id = attributes
            .get("elasticsearch.document_id")
            .filter(|_| self.logs_dynamic_id);
        let id = id.and_then(Json::as_str).unwrap_or_default();

        let (index, stream) = self.route(Signal::Logs, context, &attributes, time);
        let document = match self.mapping.mode {
            MappingMode::Otel => {
                let fields = document::log_fields(record, &attributes, context);
                document::add_common_fields(fields, time, stream, &attributes, context)
            }
            MappingMode::Bodymap => body_document(record)?,
            MappingMode::Ecs => {
                let mut fields = ecs::log_fields(record, &attributes, context);
                fields.set("", "data_stream", &stream);
                fields.into_nested()?
            }
            MappingMode::None | MappingMode::Raw => {
                self.legacy_document(legacy::log_fields(record, context), &attributes, &stream)?
            }
        };
        write_document(
            out,
            "create",
            &index,
            id,
            &self.finish_document(document, context),
        )
    }

    fn write_otel_span(
        &self,
        context: &ItemContext<'_>,
        span: &Span,
        out: &mut RecordWriter<'_>,
    ) -> Result<(), EncodeError> {
        let mut write = |signal: Signal, time: u64, attributes: &JsonMap, fields: Json| {
            let time = context.time(time);
            let (index, stream) = self.route(signal, context, attributes, time);
            let document = document::add_common_fields(fields, time, stream, attributes, context);
            write_document(
                out,
                "create",
                &index,
                "",
                &self.finish_document(document, context),
            )
        };

        let attributes = to_map(&span.attributes);
        let fields = document::span_fields(span);
        write(
            Signal::Traces,
            span.start_time_unix_nano,
            &attributes,
            fields,
        )?;
        for event in &span.events {
            let mut attributes = to_map(&event.attributes);
            attributes.insert("event.name".to_owned(), event.name.as_str().into());
            let fields = document::event_fields(span, event);
            write(Signal::Logs, event.time_unix_nano, &attributes, fields)?;
        }
        Ok(())
    }

    fn legacy_prefix(&self, prefix: &'static str) -> &'static str {
        match self.mapping.mode {
            MappingMode::Raw => "",
            _ => prefix,
        }
    }

    fn legacy_document(
        &self,
        mut fields: DocumentFields,
        attributes: &JsonMap,
        stream: &Json,
    ) -> Result<Json, EncodeError> {
        let prefix = self.legacy_prefix("Attributes.");
        fields.set_attributes(prefix, attributes);
        fields.set(prefix, "data_stream", stream);
        fields.into_flat().map(Json::Object)
    }
}

impl DocumentMapping for Arguments {
    fn storage_settings(&self) -> Vec<(&'static str, String)> {
        let format = &self.logstash_format;
        let suffix = format
            .enabled
            .then(|| format!("{}{}", format.prefix_separator, format.date_format));
        vec![
            ("logstash_format", suffix.unwrap_or_default()),
            ("logs_dynamic_id", self.logs_dynamic_id.to_string()),
            ("mapping", format!("{:?}", self.mapping.mode)),
        ]
    }

    fn index_settings(&self) -> Vec<String> {
        vec![
            self.logs_index.clone(),
            self.metrics_index.clone(),
            self.traces_index.clone(),
        ]
    }

    fn has_fixed_index(&self, signal: Signal) -> bool {
        !self.logstash_format.enabled && self.configured_index(signal).is_some()
    }

    fn encode(
        &self,
        context: &ItemContext<'_>,
        item: OtlpItem<'_>,
        out: &mut RecordWriter<'_>,
    ) -> Result<(), EncodeError> {
        match (item, self.mapping.mode) {
            (OtlpItem::Log(record), _) => self.write_log(context, record, out),
            (OtlpItem::Span(span), MappingMode::Otel) => self.write_otel_span(context, span, out),
            (OtlpItem::Span(span), MappingMode::None | MappingMode::Raw) => {
                let attributes = to_map(&span.attributes);
                let time = context.time(span.start_time_unix_nano);
                let (index, stream) = self.route(Signal::Traces, context, &attributes, time);
                let fields = legacy::span_fields(span, context, self.legacy_prefix("Events."));
                let document = self.legacy_document(fields, &attributes, &stream)?;
                write_document(
                    out,
                    "create",
                    &index,
                    "",
                    &self.finish_document(document, context),
                )
            }
            (OtlpItem::Point(metric, point), MappingMode::Otel) => {
                let field = MetricField::decode(metric, point)?;
                let time = context.time(point.time_unix_nano());
                let (index, stream) = self.route(Signal::Metrics, context, &field.attributes, time);
                let templates =
                    Json::from_iter([(format!("metrics.{}", metric.name), field.template)]);
                let action =
                    json!({ "create": { "_index": index, "dynamic_templates": templates } });

                let document = field.into_document(metric, point, stream, context);
                let document = self.finish_document(document, context);
                out.push(format!("{action}\n{document}\n"))
            }
            _ => Err(EncodeError::SIGNAL),
        }
    }
}

impl ExporterArguments for Arguments {
    type Backend = RecordBackend;

    const COLLECTOR_TYPE: &'static str = "elasticsearch";

    fn delivery(&self) -> &DeliveryBlocks {
        &self.delivery
    }

    fn signals(&self) -> &'static [Signal] {
        match self.mapping.mode {
            MappingMode::Otel => &Signal::ALL,
            MappingMode::None | MappingMode::Raw => &[Signal::Logs, Signal::Traces],
            MappingMode::Bodymap | MappingMode::Ecs => &[Signal::Logs],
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
            BulkStore::new(&self.cluster, client, self.clone(), ctx),
            ctx,
        ))
    }
}
