//! Writes metrics, logs and traces to InfluxDB with the line protocol.
//!
//! Logs and span events go to the measurement `logs`, spans to `spans`, and links to `span-links`.
//!
//! InfluxDB keeps one point for each set of tags and timestamp. If a log record's timestamp is
//! missing, is a whole millisecond, or repeats within a request, Corten therefore adds an offset and
//! keeps the original in the field `time_unix_nano`. The offset is a hash of the record, below 1 s
//! for whole seconds and otherwise below 1 ms. Records of different requests still overwrite each
//! other if they are identical or get the same time.
//!
//! Exponential histograms become dead letters, NaN and infinite values are dropped as `no_value`, and
//! exemplars are not written.
//!
//! The v1 API is tested against InfluxDB 1.6, and the v2 API only against Corten's receiver.
//!
//! ```alloy
//! otelcol.exporter.influxdb "default" {
//!     org    = "example"
//!     bucket = "telemetry"
//!     token  = sys.env("TOKEN")
//!
//!     client {
//!         endpoint = "http://influxdb:8086"
//!     }
//! }
//! ```

mod line;
mod response;
mod schema;

use std::time::Duration;

use async_trait::async_trait;
use engine::{
    delivery::{AddressScope, BackendAddress, DeliveryVerdict},
    graph::{ComponentContext, ComponentError},
};
use otelcol_shared::request::parse_url;
use protos::Signal;
use support::ArgumentError;
use syntax::Secret;

use self::response::{WriteError, check_response};
use crate::{
    exporter::otlphttp::HttpClientBlock,
    http_client::{PostClient, context_keys},
    item::{ItemContext, OtlpItem},
    outcomes::{AttemptOutcomes, deferred},
    queued::{DeliveryBlocks, ExporterArguments},
    records::{EncodeError, RecordBackend, RecordChunk, RecordStore, RecordWriter, join_records},
};

/// The writes that one attempt may spend on finding a chunk's rejected lines. It exceeds the depth
/// of a bisection, so every attempt makes progress.
const WRITES_MAX: usize = 64;

/// Arguments of `otelcol.exporter.influxdb`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(crate) struct Arguments {
    /// The organisation that owns the bucket.
    #[attr(default)]
    org: String,
    /// The bucket to write to.
    #[attr(default)]
    bucket: String,
    /// The API token.
    #[attr]
    token: Option<Secret>,
    /// `telegraf-prometheus-v1` has a measurement for each metric. `telegraf-prometheus-v2` has a
    /// field for each metric in the measurement `prometheus`.
    #[attr(default = "telegraf-prometheus-v1")]
    metrics_schema: MetricsSchema,
    /// The attributes that become tags of log records.
    #[attr(default = ["service.name"])]
    log_record_dimensions: Vec<String>,
    /// The attributes that become tags of spans. As in the Collector, the span's own name is a field.
    #[attr(default = ["service.name", "span.name"])]
    span_dimensions: Vec<String>,
    /// Maximum uncompressed bytes of a request.
    #[attr(default = 10000000)]
    payload_max_bytes: u32,
    /// Maximum number of lines in a request.
    #[attr(default = 10000)]
    payload_max_lines: u32,
    /// The connection to InfluxDB. The path of its `endpoint` defaults to that of the write API.
    #[block]
    client: HttpClientBlock,
    /// The API of InfluxDB 1.
    #[block(default)]
    v1_compatibility: V1Block,
    #[squash]
    delivery: DeliveryBlocks,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum MetricsSchema {
    #[keyword("telegraf-prometheus-v1")]
    MeasurementPerMetric,
    #[keyword("telegraf-prometheus-v2")]
    FieldPerMetric,
}

/// The API of InfluxDB 1.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct V1Block {
    /// Whether to use this API, with `db` instead of `org` and `bucket`.
    #[attr(default = false)]
    enabled: bool,
    /// The database to write to.
    #[attr(default)]
    db: String,
    /// The user name for basic authentication.
    #[attr(default)]
    username: String,
    /// The password for basic authentication.
    #[attr]
    password: Option<Secret>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.v1_compatibility.enabled && self.v1_compatibility.db.is_empty() {
            return Err(ArgumentError::new("v1_compatibility", "requires db"));
        }
        for (argument, value) in [
            ("payload_max_bytes", self.payload_max_bytes),
            ("payload_max_lines", self.payload_max_lines),
        ] {
            if value == 0 {
                return Err(ArgumentError::new(argument, "must be greater than 0"));
            }
        }
        Ok(())
    }
}

impl ExporterArguments for Arguments {
    type Backend = RecordBackend;

    const COLLECTOR_TYPE: &'static str = "influxdb";

    fn delivery(&self) -> &DeliveryBlocks {
        &self.delivery
    }

    fn context_keys(&self) -> Vec<String> {
        context_keys(&self.client)
    }

    fn backend(&self, ctx: &ComponentContext) -> Result<Self::Backend, ComponentError> {
        let v1 = &self.v1_compatibility;
        let (path, query) = if v1.enabled {
            ("/write", vec![("db", &v1.db)])
        } else {
            (
                "/api/v2/write",
                vec![("org", &self.org), ("bucket", &self.bucket)],
            )
        };
        let mut url = parse_url("client.endpoint", &self.client.endpoint, path)?;
        url.query_pairs_mut().extend_pairs(query);
        let mut client = PostClient::new(&self.client, &[url], "text/plain; charset=utf-8")?;
        client.authorize("token", "Token", self.token.as_ref())?;
        if v1.enabled {
            client.authorize_user(&v1.username, v1.password.as_ref())?;
        }
        let tenant = std::slice::from_ref(&self.delivery.tenant_attribute);
        let store = InfluxStore {
            client,
            org: self.org.clone(),
            metrics_schema: self.metrics_schema,
            log_dimensions: [self.log_record_dimensions.as_slice(), tenant].concat(),
            span_dimensions: [self.span_dimensions.as_slice(), tenant].concat(),
            limits: (
                self.payload_max_bytes as usize,
                self.payload_max_lines as usize,
            ),
        };
        Ok(RecordBackend::new(store, ctx))
    }
}

pub(crate) struct InfluxStore {
    client: PostClient,
    org: String,
    metrics_schema: MetricsSchema,
    log_dimensions: Vec<String>,
    span_dimensions: Vec<String>,
    limits: (usize, usize),
}

#[async_trait]
impl RecordStore for InfluxStore {
    fn address(&self) -> BackendAddress {
        let mut address = self.client.address(Vec::new());
        address.set(AddressScope::Tenant, "org", &self.org);
        address.with_storage([
            ("metrics_schema", format!("{:?}", self.metrics_schema)),
            ("log_record_dimensions", self.log_dimensions.join(",")),
            ("span_dimensions", self.span_dimensions.join(",")),
        ])
    }

    fn url(&self) -> Option<&http::Uri> {
        self.client.first_url()
    }

    fn encode(
        &self,
        context: &ItemContext<'_>,
        item: OtlpItem<'_>,
        out: &mut RecordWriter<'_>,
    ) -> Result<(), EncodeError> {
        match item {
            OtlpItem::Log(record) => schema::write_log(record, context, &self.log_dimensions, out),
            OtlpItem::Span(span) => schema::write_span(span, context, &self.span_dimensions, out),
            OtlpItem::Point(metric, point) => {
                schema::write_point(metric, point, context, self.metrics_schema, out)
            }
        }
    }

    fn chunk_limits(&self, _: Signal) -> (usize, usize) {
        self.limits
    }

    async fn write(
        &self,
        chunk: RecordChunk<'_>,
        outcomes: &mut AttemptOutcomes,
    ) -> Result<usize, DeliveryVerdict> {
        // Writes are idempotent, so lines are resent until InfluxDB accepts or rejects a whole write.
        let mut pending: Vec<Vec<_>> = vec![chunk.split_records().collect()];
        let mut verdict =
            deferred("InfluxDB rejected part of a request; retrying to find the rejected points");
        for _ in 0..WRITES_MAX {
            let Some(lines) = pending.pop() else { break };
            let response = self
                .client
                .post(chunk.request, join_records("", &lines))
                .await;
            match response
                .map_err(WriteError::Request)
                .and_then(|response| check_response(&response))
            {
                Ok(()) => {}
                Err(WriteError::Lines(rejection)) if rejection.covers(lines.len()) => {
                    for line in lines {
                        outcomes.reject(line.item, rejection.reason(), Some(&rejection.message));
                    }
                }
                Err(WriteError::Lines(rejection)) => pending.extend(rejection.split_lines(lines)),
                Err(WriteError::Request(failure)) if lines.len() == chunk.records.len() => {
                    return Err(failure);
                }
                Err(WriteError::Request(failure)) => {
                    pending.push(lines);
                    verdict = failure;
                    break;
                }
            }
        }

        if !pending.is_empty() {
            outcomes.fail(pending.iter().flatten().map(|line| line.item), verdict);
        }
        Ok(chunk.records.len())
    }

    fn ready(&self) -> Result<(), ComponentError> {
        self.client.ready()
    }

    fn timeout(&self) -> Duration {
        self.client.timeout
    }
}
