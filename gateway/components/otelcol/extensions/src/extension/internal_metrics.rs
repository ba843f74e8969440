//! Serves Corten's own metrics on a separate port, with the Collector's main internal metrics.
//!
//! `/metrics` has the same metrics as the admin server, but those below have the Collector's labels
//! instead of Alloy's. `ITEMS` is `log_records`, `metric_points` or `spans`.
//! The item counters survive restarts.
//!
//! | Metric | Labels | Value |
//! |---|---|---|
//! | `otelcol_receiver_accepted_ITEMS` | `receiver` | Items accepted from clients. |
//! | `otelcol_receiver_refused_ITEMS` | `receiver` | Items refused. |
//! | `otelcol_receiver_failed_ITEMS` | `receiver` | Always 0, because failed items count as refused. |
//! | `otelcol_exporter_sent_ITEMS` | `exporter` | Items delivered. |
//! | `otelcol_exporter_send_failed_ITEMS` | `exporter` | Items dead-lettered, or dropped after they were queued. |
//! | `otelcol_exporter_enqueue_failed_ITEMS` | `exporter` | Items dropped because the queue was full. |
//! | `otelcol_exporter_queue_size` | `data_type`, `exporter` | Queued items. The Collector counts requests by default. |
//! | `otelcol_exporter_queue_capacity` | `data_type`, `exporter` | Estimated number of items at which the queue or the WAL is full. |
//! | `otelcol_processor_incoming_items`, `otelcol_processor_outgoing_items` | `otel_signal`, `processor` | Items received and forwarded since the processor was added. |
//! | `otelcol_processor_batch_batch_send_size` | `processor` | Histogram of the items per batch. |
//! | `otelcol_processor_batch_batch_size_trigger_send`, `otelcol_processor_batch_timeout_trigger_send` | `processor` | Batches that reached their size or timeout. |
//! | `otelcol_processor_batch_metadata_cardinality` | `processor` | Distinct value combinations of `metadata_keys`. |
//! | `otelcol_processor_filter_KIND_filtered` | `filter` | Items dropped by a filter. `KIND` is `logs`, `datapoints` or `spans`. |
//! | `otelcol_processor_memory_limiter_accepted_ITEMS`, `otelcol_processor_memory_limiter_refused_ITEMS` | `processor` | Items that a memory limiter accepted and refused. |
//! | `otelcol_process_cpu_seconds` | | CPU time. |
//! | `otelcol_process_memory_rss` | | Resident memory in bytes. |
//! | `otelcol_process_uptime` | | Seconds since the process started. |
//! | `target_info` | The attributes of `resource` | Always 1. |
//!
//! The Collector's other metrics, such as batch sizes in bytes and those of the Go
//! runtime, do not exist. There is no `transport` label.
//!
//! With an `output` block, the `otelcol_*` metrics in the table are also pushed as OTLP, with their
//! units and with `resource`. Prometheus adds units to names, so it stores the last two as
//! `otelcol_process_memory_rss_bytes` and `otelcol_process_uptime_seconds_total`.
//!
//! ```alloy
//! otelcol.extension.internal_metrics "default" {
//!     endpoint = "0.0.0.0:8888"
//! }
//! ```

mod samples;

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use engine::{
    batch::{Batch, BatchContext, Payload},
    graph::{self, ComponentContext, ComponentError},
    ingest::Intake,
    net::{
        ListenAddress,
        response::{HttpResponse, plain},
    },
    telemetry::{CLASSIC, CollectorNames, CollectorSample, classic},
};
use http::{HeaderValue, StatusCode, header::CONTENT_TYPE, request::Parts};
use otelcol_shared::{
    OutputBlock,
    read_only_server::{ReadHandler, ReadOnlyServer, check_endpoint, not_found},
};
use support::ArgumentError;
use tokio_util::sync::CancellationToken;

use self::samples::{NameSuffixes, to_exposition, to_otlp};

/// Arguments of `otelcol.extension.internal_metrics`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// `host:port` to listen on. It can be empty if there is an `output` block.
    #[attr(default = "localhost:8888")]
    endpoint: String,
    /// Values of the `exporter` label by component ID. An `otelcol.exporter` component that is not
    /// listed is labelled with its ID.
    #[attr(default)]
    exporter_names: BTreeMap<String, String>,
    /// Values of the `processor` label by component ID. An `otelcol.processor` component that is not
    /// listed is labelled with its ID.
    #[attr(default)]
    processor_names: BTreeMap<String, String>,
    /// Values of the `receiver` label by component ID. An `otelcol.receiver` component that is not
    /// listed is labelled with its ID.
    #[attr(default)]
    receiver_names: BTreeMap<String, String>,
    /// Attributes of the pushed resource, and labels of `target_info`. They are added to the defaults,
    /// which are `service.name` (`corten`), `service.version` and `service.instance.id` (the host
    /// name). An empty value removes an attribute.
    #[attr(default)]
    resource: BTreeMap<String, String>,
    /// Whether `/metrics` omits `_total` from the names of the Collector's counters.
    #[attr(default = true)]
    without_type_suffix: bool,
    /// Whether `/metrics` omits `_bytes` and `_seconds` from the names of the memory and uptime metrics.
    #[attr(default = true)]
    without_units: bool,
    /// Time between pushes to `output`.
    #[attr(default = "1m")]
    push_interval: Duration,
    #[squash]
    server: ReadOnlyServer,
    /// Where to push the Collector's metrics.
    #[block]
    output: Option<OutputBlock>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.push_interval.is_zero() {
            return Err(ArgumentError::new(
                "push_interval",
                "must be greater than zero",
            ));
        }
        if self.resource.contains_key("") {
            return Err(ArgumentError::new(
                "resource",
                "has an attribute without a name",
            ));
        }
        if self.endpoint.is_empty() && self.output.is_some() {
            return Ok(());
        }
        check_endpoint(&self.endpoint)
    }

    fn resource_with_defaults(&self) -> BTreeMap<String, String> {
        let system = rustix::system::uname();
        let host = system.nodename().to_string_lossy();
        let defaults = [
            ("service.instance.id", &*host),
            ("service.name", "corten"),
            ("service.version", env!("CARGO_PKG_VERSION")),
        ];
        let mut resource =
            BTreeMap::from(defaults.map(|(name, value)| (name.to_owned(), value.to_owned())));
        resource.extend(self.resource.clone());
        resource.retain(|_, value| !value.is_empty());
        resource
    }
}

/// The `otelcol.extension.internal_metrics` component.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    resource: BTreeMap<String, String>,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        arguments.server.load()?;
        Ok(Self {
            resource: arguments.resource_with_defaults(),
            arguments,
            ctx,
        })
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        // An empty endpoint, which disables the server, is not an address.
        ListenAddress::new("tcp", &self.arguments.endpoint)
            .into_iter()
            .collect()
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let Arguments {
            endpoint, server, ..
        } = &self.arguments;
        let serving = async {
            if endpoint.is_empty() {
                stop.cancelled().await;
                return Ok(());
            }
            server.serve(endpoint, &self.ctx, self.clone(), stop).await
        };
        tokio::select! {
            result = serving => result,
            () = self.push_periodically() => Ok(()),
        }
    }
}

impl Component {
    /// Returns Corten's metrics as OpenMetrics text, and the Collector's as samples.
    fn collect(&self) -> Result<(String, Vec<CollectorSample>), fmt::Error> {
        let arguments = &self.arguments;
        let metrics = self.ctx.services().process_metrics();
        metrics.encode_for_collector(CollectorNames {
            receivers: &arguments.receiver_names,
            processors: &arguments.processor_names,
            exporters: &arguments.exporter_names,
        })
    }

    async fn push_periodically(&self) {
        let Some(output) = &self.arguments.output else {
            return std::future::pending().await;
        };
        let intake = Intake::new(&self.ctx).without_backpressure();
        let outputs = output.outputs(&self.ctx);
        loop {
            tokio::time::sleep(self.arguments.push_interval).await;
            let Ok((_, samples)) = self.collect() else {
                tracing::warn!(component = %self.ctx.id(), "failed to encode internal metrics");
                continue;
            };
            let batch = Batch {
                context: BatchContext::default(),
                payload: Payload::Otlp(to_otlp(samples, &self.resource)),
            };
            // The values are cumulative, so the next push makes up for a refused one.
            if let Err(refusal) = intake.submit(&outputs, batch).await {
                tracing::warn!(component = %self.ctx.id(), reason = refusal.reason, "failed to push internal metrics");
            }
        }
    }
}

impl ReadHandler for Component {
    async fn respond(&self, head: &Parts) -> HttpResponse {
        if head.uri.path() != "/metrics" {
            return not_found("/metrics");
        }
        let Ok((own, samples)) = self.collect() else {
            return plain(
                StatusCode::INTERNAL_SERVER_ERROR,
                "failed to encode metrics\n",
            );
        };
        // OpenMetrics has no counters without `_total`, so this always uses the classic format.
        let mut text = classic(&own);
        let suffixes = NameSuffixes {
            has_unit: !self.arguments.without_units,
            has_type: !self.arguments.without_type_suffix,
        };
        text.push_str(&to_exposition(&samples, &self.resource, suffixes));
        let mut response = plain(StatusCode::OK, text);
        response
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static(CLASSIC));
        response
    }
}
