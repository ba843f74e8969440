//! Serves Corten's own metrics on a separate port, with the Collector's main internal metrics.
//!
//! `/metrics` has everything that the admin server's `/metrics` has, and the metrics below. `ITEMS`
//! is `log_records`, `metric_points` or `spans`. The item counters survive restarts.
//!
//! | Metric | Labels | Value |
//! |---|---|---|
//! | `otelcol_receiver_accepted_ITEMS` | `receiver` | Items accepted from clients. |
//! | `otelcol_receiver_refused_ITEMS` | `receiver` | Items refused. |
//! | `otelcol_exporter_sent_ITEMS` | `exporter` | Items delivered. |
//! | `otelcol_exporter_send_failed_ITEMS` | `exporter` | Items dead-lettered, or dropped after they were queued. |
//! | `otelcol_exporter_enqueue_failed_ITEMS` | `exporter` | Items dropped because the queue was full. |
//! | `otelcol_exporter_queue_size` | `data_type`, `exporter` | Queued items. The Collector counts requests by default. |
//! | `otelcol_exporter_queue_capacity` | `data_type`, `exporter` | Estimated number of items at which the queue or the WAL is full. |
//! | `otelcol_processor_incoming_items`, `otelcol_processor_outgoing_items` | `otel_signal`, `processor` | Items received and forwarded since the processor was added. |
//! | `otelcol_processor_batch_batch_send_size` | `processor` | Histogram of the items per batch. It is not pushed. |
//! | `otelcol_processor_batch_batch_size_trigger_send`, `otelcol_processor_batch_timeout_trigger_send` | `processor` | Batches that reached their size or timeout. |
//! | `otelcol_processor_batch_metadata_cardinality` | `processor` | Distinct value combinations of `metadata_keys`. |
//! | `otelcol_processor_filter_KIND_filtered` | `filter` | Items dropped by a filter. `KIND` is `logs`, `datapoints` or `spans`. |
//! | `otelcol_processor_memory_limiter_accepted_ITEMS`, `otelcol_processor_memory_limiter_refused_ITEMS` | `processor` | Items that a memory limiter accepted and refused. |
//! | `otelcol_process_cpu_seconds` | | CPU time. |
//! | `otelcol_process_memory_rss` | | Resident memory in bytes. |
//! | `otelcol_process_uptime` | | Seconds since the process started. |
//!
//! The Collector's other metrics, such as batch sizes in bytes and those of the Go
//! runtime, do not exist. There is no `transport` label and no `target_info`.
//!
//! With an `output` block, the metrics in the table are also pushed as OTLP, with the `service.name`
//! `corten`.
//!
//! ```alloy
//! otelcol.extension.internal_metrics "default" {
//!     endpoint = "0.0.0.0:8888"
//! }
//! ```

mod batches;
mod processors;
mod samples;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::{
    batch::{Batch, BatchContext, Payload, Signal},
    delivery::classify::rejections::DEDUPLICATED,
    graph::{self, ComponentContext, ComponentError},
    ingest::Intake,
    ledger::{LedgerAccount, QueueBacklog},
    net::response::{HttpResponse, plain},
    telemetry::{CLASSIC, classic},
};
use http::{HeaderValue, StatusCode, header::CONTENT_TYPE, request::Parts};
use otelcol_shared::{
    OutputBlock,
    read_only_server::{ReadHandler, ReadOnlyServer, check_endpoint, not_found},
};
use protos::prometheus::MetricKind;
use support::{ArgumentError, clock};
use tokio_util::sync::CancellationToken;

use self::samples::{InternalSample, to_exposition, to_otlp};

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
    /// Whether to omit `_total` from the names of the Collector's counters.
    #[attr(default = true)]
    without_type_suffix: bool,
    /// Whether to omit `_bytes` and `_seconds` from the names of the memory and uptime metrics.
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

/// The outcome in a counter's name, its help text and its value for an account.
type ItemCounter = (&'static str, &'static str, fn(&LedgerAccount) -> u64);

const RECEIVER_COUNTERS: &[ItemCounter] = &[
    ("accepted", "Items accepted from clients.", |account| {
        // Items that a bridge component drops were already counted by their source.
        account.accepted.saturating_sub(account.lost())
    }),
    ("refused", "Items refused.", |account| {
        account.refused.values().sum()
    }),
];

const EXPORTER_COUNTERS: &[ItemCounter] = &[
    ("sent", "Items delivered.", |account| account.delivered),
    (
        "send_failed",
        "Items dead-lettered, or dropped after they were queued.",
        |account| {
            // Moved items are in the queue of another exporter.
            let moved = account.dropped.get("moved").copied().unwrap_or_default();
            let deduplicated = account
                .dropped
                .get(DEDUPLICATED)
                .copied()
                .unwrap_or_default();
            let dropped = account.lost() - not_enqueued(account) - moved - deduplicated;
            account.dead_lettered.values().sum::<u64>() + dropped
        },
    ),
    (
        "enqueue_failed",
        "Items dropped because the queue was full.",
        not_enqueued,
    ),
];

fn not_enqueued(account: &LedgerAccount) -> u64 {
    account
        .dropped
        .get("queue_full")
        .copied()
        .unwrap_or_default()
}

/// Estimates the capacity in items, so that the queue size divided by it is how full the fullest
/// tenant's queue is. Queues are limited by requests, bytes or age, and by the WAL's free space.
fn estimate_capacity(queues: &[&QueueBacklog], free_bytes: Option<u64>) -> f64 {
    /// The stored size of an item that is assumed while the queues are empty.
    const ITEM_BYTES: f64 = 100.0;

    let free_bytes = free_bytes.map_or(f64::INFINITY, |bytes| bytes as f64);
    let items: f64 = queues.iter().map(|queue| queue.items as f64).sum();
    let bytes: f64 = queues.iter().map(|queue| queue.bytes as f64).sum();
    if items == 0.0 {
        return (free_bytes / ITEM_BYTES).round();
    }

    let used_of_wal = bytes / (bytes + free_bytes);
    let used = queues
        .iter()
        .filter_map(|queue| queue.used)
        .fold(used_of_wal, f64::max);
    (items / used).round()
}

/// Groups the accounts of all receivers or exporters by their label value and signal.
fn group_accounts<'a>(
    accounts: &'a [LedgerAccount],
    role: &str,
    names: &'a BTreeMap<String, String>,
) -> BTreeMap<(&'a str, Signal), Vec<&'a LedgerAccount>> {
    let family = format!("otelcol.{role}.");
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for account in accounts {
        let id = account.component.split('#').next().unwrap_or_default();
        let listed = names.get(id).map(String::as_str);
        if let Some(name) = listed.or(id.contains(&family).then_some(id)) {
            groups
                .entry((name, account.signal))
                .or_default()
                .push(account);
        }
    }
    groups
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.push_interval.is_zero() {
            return Err(ArgumentError::new(
                "push_interval",
                "must be greater than zero",
            ));
        }
        if self.endpoint.is_empty() && self.output.is_some() {
            return Ok(());
        }
        check_endpoint(&self.endpoint)
    }

    fn name(&self, base: &str, unit: &str, kind: MetricKind) -> String {
        let unit = if self.without_units { "" } else { unit };
        let has_total = kind == MetricKind::Counter && !self.without_type_suffix;
        format!(
            "otelcol_{base}{unit}{}",
            if has_total { "_total" } else { "" }
        )
    }

    /// `own` is the exposition of Corten's own metrics.
    fn samples<'a>(
        &'a self,
        accounts: &'a [LedgerAccount],
        own: &'a str,
        free_bytes: Option<u64>,
    ) -> Vec<InternalSample<'a>> {
        let mut samples = Vec::new();
        self.add_process(own, &mut samples);
        self.add_processor_items(own, &mut samples);
        self.add_memory_limiter_items(own, &mut samples);
        self.add_batch_counts(own, &mut samples);
        self.add_filtered_items(accounts, &mut samples);

        for (role, names, counters) in [
            ("receiver", &self.receiver_names, RECEIVER_COUNTERS),
            ("exporter", &self.exporter_names, EXPORTER_COUNTERS),
        ] {
            for ((component, signal), accounts) in group_accounts(accounts, role, names) {
                let items = match signal {
                    Signal::Logs => "log_records",
                    Signal::Metrics => "metric_points",
                    Signal::Traces => "spans",
                    Signal::Profiles => continue,
                };
                for (outcome, help, count) in counters {
                    let kind = MetricKind::Counter;
                    let name = self.name(&format!("{role}_{outcome}_{items}"), "", kind);
                    let sum: u64 = accounts.iter().copied().map(count).sum();
                    samples.push(InternalSample {
                        name,
                        help,
                        kind,
                        labels: vec![(role, component)],
                        value: sum as f64,
                    });
                }

                if role == "exporter" {
                    let queues: Vec<_> = accounts
                        .iter()
                        .filter_map(|account| account.backlog.as_ref())
                        .collect();
                    let queued: u64 = queues.iter().map(|queue| queue.items).sum();
                    let capacity = estimate_capacity(&queues, free_bytes);
                    for (name, help, value) in [
                        ("size", "Queued items.", queued as f64),
                        ("capacity", "Estimated capacity in items.", capacity),
                    ] {
                        samples.push(InternalSample {
                            name: format!("otelcol_exporter_queue_{name}"),
                            help,
                            kind: MetricKind::Gauge,
                            labels: vec![("data_type", signal.as_str()), (role, component)],
                            value,
                        });
                    }
                }
            }
        }
        samples
    }

    /// Copies the process metrics in the exposition `own` to the Collector's names.
    fn add_process(&self, own: &str, samples: &mut Vec<InternalSample<'_>>) {
        use MetricKind::{Counter, Gauge};
        let read = |name: &str| {
            own.lines()
                .find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok())
        };
        let now = clock::milliseconds() as f64 / 1000.0;
        let uptime = read("process_start_time_seconds").map(|start| now - start);
        let cpu = read("process_cpu_seconds_total");
        let memory = read("process_resident_memory_bytes");

        for (base, unit, help, kind, value) in [
            ("process_cpu_seconds", "", "CPU time used.", Counter, cpu),
            (
                "process_memory_rss",
                "_bytes",
                "Resident memory.",
                Gauge,
                memory,
            ),
            (
                "process_uptime",
                "_seconds",
                "Time since the process started.",
                Counter,
                uptime,
            ),
        ] {
            if let Some(value) = value {
                samples.push(InternalSample {
                    name: self.name(base, unit, kind),
                    help,
                    kind,
                    labels: Vec::new(),
                    value,
                });
            }
        }
    }
}

/// The `otelcol.extension.internal_metrics` component.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        arguments.server.load()?;
        Ok(Self { arguments, ctx })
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
    fn free_bytes(&self) -> Option<u64> {
        self.ctx.services().opened_wal()?.room().1
    }

    async fn push_periodically(&self) {
        let Some(output) = &self.arguments.output else {
            return std::future::pending().await;
        };
        let intake = Intake::new(&self.ctx);
        let outputs = output.outputs(&self.ctx);
        let services = self.ctx.services();
        let instance = rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned();
        loop {
            tokio::time::sleep(self.arguments.push_interval).await;
            let own = classic(&services.process_metrics().encode().unwrap_or_default());
            let accounts = services.ledger().accounts();
            let samples = self.arguments.samples(&accounts, &own, self.free_bytes());
            let batch = Batch {
                context: BatchContext::default(),
                payload: Payload::Otlp(to_otlp(samples, &instance)),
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
        let services = self.ctx.services();
        let Ok(own) = services.process_metrics().encode() else {
            return plain(
                StatusCode::INTERNAL_SERVER_ERROR,
                "failed to encode metrics\n",
            );
        };
        // OpenMetrics has no counters without `_total`, so this always uses the classic format.
        let mut text = classic(&own);
        let accounts = services.ledger().accounts();
        let mut page = to_exposition(&self.arguments.samples(&accounts, &text, self.free_bytes()));
        self.arguments.write_batch_sizes(&text, &mut page);
        text.push_str(&page.finish());
        let mut response = plain(StatusCode::OK, text);
        response
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static(CLASSIC));
        response
    }
}
