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
//! | `otelcol_process_cpu_seconds` | | CPU time. |
//! | `otelcol_process_memory_rss` | | Resident memory in bytes. |
//! | `otelcol_process_uptime` | | Seconds since the process started. |
//!
//! The Collector's other metrics, such as `otelcol_exporter_queue_capacity` and those of the Go
//! runtime, do not exist. There is no `transport` label and no `target_info`.
//!
//! ```alloy
//! otelcol.extension.internal_metrics "default" {
//!     endpoint = "0.0.0.0:8888"
//! }
//! ```

use std::{collections::BTreeMap, sync::Arc};

use common::{ArgumentError, clock};
use engine::{
    batch::Signal,
    graph::{self, ComponentContext, ComponentError},
    ledger::LedgerAccount,
    net::response::{HttpResponse, plain},
    telemetry::{CLASSIC, classic},
};
use http::{HeaderValue, StatusCode, header::CONTENT_TYPE, request::Parts};
use protos::prometheus::{MetricKind, exposition::Exposition};
use tokio_util::sync::CancellationToken;

use crate::read_only_server::{ReadHandler, ReadOnlyServer, check_endpoint, not_found};

/// Arguments of `otelcol.extension.internal_metrics`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// `host:port` to listen on.
    #[attr(default = "localhost:8888")]
    endpoint: String,
    /// Values of the `exporter` label by component ID. An `otelcol.exporter` component that is not
    /// listed is labelled with its ID.
    #[attr(default)]
    exporter_names: BTreeMap<String, String>,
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
    #[squash]
    server: ReadOnlyServer,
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
            account.dead_lettered.values().sum::<u64>() + account.lost() - not_enqueued(account)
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

/// Groups the accounts of all receivers or exporters by their label value and signal.
fn grouped<'a>(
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

    fn write_items(&self, accounts: &[LedgerAccount], page: &mut Exposition) {
        for (role, names, counters) in [
            ("receiver", &self.receiver_names, RECEIVER_COUNTERS),
            ("exporter", &self.exporter_names, EXPORTER_COUNTERS),
        ] {
            for ((component, signal), accounts) in grouped(accounts, role, names) {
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
                    page.family(&name, help, kind)
                        .sample("", &[(role, component)], sum as f64);
                }
                if role == "exporter" {
                    let queues = accounts.iter().filter_map(|account| account.owed.as_ref());
                    let queued: u64 = queues.map(|queue| queue.items).sum();
                    let labels = [("data_type", signal.as_str()), (role, component)];
                    page.family(
                        "otelcol_exporter_queue_size",
                        "Queued items.",
                        MetricKind::Gauge,
                    )
                    .sample("", &labels, queued as f64);
                }
            }
        }
    }

    /// Copies the process metrics in the exposition `own` to the Collector's names.
    fn write_process(&self, own: &str, page: &mut Exposition) {
        use MetricKind::{Counter, Gauge};
        let read = |name: &str| {
            own.lines()
                .find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok())
        };
        let now = clock::milliseconds() as f64 / 1000.0;
        let uptime = read("process_start_time_seconds").map(|start| now - start);
        let (cpu, memory) = (
            read("process_cpu_seconds_total"),
            read("process_resident_memory_bytes"),
        );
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
                page.family(&self.name(base, unit, kind), help, kind)
                    .sample("", &[], value);
            }
        }
    }
}

/// This component has no exports.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// The `otelcol.extension.internal_metrics` component.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        arguments.server.load()?;
        Ok(Self { arguments, ctx })
    }

    fn exports(&self) -> Exports {
        Exports {}
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let Arguments {
            endpoint, server, ..
        } = &self.arguments;
        server.serve(endpoint, &self.ctx, self.clone(), stop).await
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
        let (mut text, mut page) = (classic(&own), Exposition::new());
        self.arguments
            .write_items(&services.ledger().accounts(), &mut page);
        self.arguments.write_process(&text, &mut page);
        text.push_str(&page.finish());
        let mut response = plain(StatusCode::OK, text);
        response
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static(CLASSIC));
        response
    }
}
