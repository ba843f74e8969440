//! The metrics of `loki.write`, under Alloy's names.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use engine::{
    batch::Tenant, delivery::classify::loki::rejection_reasons, graph::ComponentContext,
    ledger::Ledger,
};
use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, histogram::Histogram},
};

use super::overflow::EndpointHosts;

/// Alloy's reason for every loss that has no reason of its own. The ledger has the exact one.
const GENERIC_REASON: &str = "ingester_error";

/// The values of the `reason` label. The set is closed, so that every series can start at 0.
fn drop_reasons() -> impl Iterator<Item = &'static str> {
    rejection_reasons().chain([
        GENERIC_REASON,
        "invalid_tenant",
        "rate_limited",
        "stream_limited",
    ])
}

/// The labels in use, each with its values of `status_code`. A metric family cannot list them.
#[derive(Debug, Default)]
struct TenantSeries(Mutex<HashMap<EndpointLabels, HashSet<String>>>);

/// The reload state of `loki.write`.
#[derive(Debug, Default)]
pub(super) struct MetricsState {
    series: Arc<TenantSeries>,
    pub(super) hosts: Arc<EndpointHosts>,
}

/// The metrics of one endpoint. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct WriteMetrics {
    component_id: String,
    host: String,
    ledger: Ledger,
    series: Arc<TenantSeries>,
    sent_bytes: Family<EndpointLabels, Counter>,
    sent_entries: Family<EndpointLabels, Counter>,
    dropped_bytes: Family<DroppedLabels, Counter>,
    dropped_entries: Family<DroppedLabels, Counter>,
    batch_retries: Family<EndpointLabels, Counter>,
    request_size: Family<EndpointLabels, Histogram>,
    request_duration: Family<StatusLabels, Histogram>,
    latency: Family<EndpointLabels, Histogram>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct EndpointLabels {
    component_id: String,
    host: String,
    tenant: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DroppedLabels {
    component_id: String,
    host: String,
    tenant: String,
    reason: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StatusLabels {
    component_id: String,
    host: String,
    tenant: String,
    status_code: String,
}

fn size_histogram() -> Histogram {
    let kibibytes = [1, 4, 16, 64, 256, 512, 1024, 2048, 4096, 8192, 16384, 20480];
    Histogram::new(kibibytes.map(|size| f64::from(size) * 1024.0))
}

fn duration_histogram() -> Histogram {
    Histogram::new([
        0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
    ])
}

fn latency_histogram() -> Histogram {
    Histogram::new([0.1, 0.5, 1.0, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 600.0])
}

impl WriteMetrics {
    /// Registers the metrics of an endpoint of this component.
    pub(super) fn new(ctx: &ComponentContext, host: &str) -> Self {
        let metrics = ctx.services().metrics();

        Self {
            component_id: ctx.id().to_string(),
            host: host.to_owned(),
            ledger: ctx.services().ledger().clone(),
            series: ctx.reload_state::<MetricsState>().series.clone(),
            sent_bytes: metrics.family("loki_write_sent_bytes", "Number of bytes sent to Loki"),
            sent_entries: metrics.family(
                "loki_write_sent_entries",
                "Number of log entries that Loki accepted",
            ),
            dropped_bytes: metrics.family(
                "loki_write_dropped_bytes",
                "Number of bytes of log entries that were dropped or dead-lettered",
            ),
            dropped_entries: metrics.family(
                "loki_write_dropped_entries",
                "Number of log entries that were dropped or dead-lettered",
            ),
            batch_retries: metrics.family(
                "loki_write_batch_retries",
                "Number of failed requests that are retried",
            ),
            request_size: metrics.histograms(
                "loki_write_request_size_bytes",
                "Size of requests to Loki",
                size_histogram,
            ),
            request_duration: metrics.histograms(
                "loki_write_request_duration_seconds",
                "Duration of requests to Loki",
                duration_histogram,
            ),
            latency: metrics.histograms(
                "loki_write_entry_propagation_latency_seconds",
                "Time from accepting the first entry of a request until Loki accepted the \
                 request",
                latency_histogram,
            ),
        }
    }

    pub(super) fn host(&self) -> &str {
        &self.host
    }

    /// Creates a tenant's counters at 0, so that `increase` includes the first loss.
    pub(super) fn start_counters(&self, tenant: &Tenant) {
        let labels = self.labels(tenant);
        if self.batch_retries.get(&labels).is_some() {
            return;
        }
        for family in [&self.batch_retries, &self.sent_bytes, &self.sent_entries] {
            family.get_or_create(&labels).inc_by(0);
        }
        for reason in drop_reasons() {
            self.dropped(tenant, reason, 0, 0);
        }
    }

    /// Records a request and the status of its response, if there was one.
    pub(super) fn record_request(
        &self,
        tenant: &Tenant,
        bytes: usize,
        status: Option<u16>,
        took: Duration,
    ) {
        let labels = self.labels(tenant);
        #[expect(clippy::cast_precision_loss, reason = "a size in a histogram")]
        self.request_size
            .get_or_create(&labels)
            .observe(bytes as f64);

        let status_code = status.map_or_else(|| "-1".to_owned(), |status| status.to_string());
        if let Some(statuses) = self.series.0.lock().get_mut(&labels) {
            statuses.insert(status_code.clone());
        }
        let labels = labels.with_status(status_code);
        let durations = self.request_duration.get_or_create(&labels);
        durations.observe(took.as_secs_f64());
    }

    /// Records a request that Loki accepted.
    pub(super) fn sent(&self, tenant: &Tenant, bytes: usize, entries: u64, latency: Duration) {
        let labels = self.labels(tenant);
        self.sent_bytes.get_or_create(&labels).inc_by(bytes as u64);
        self.sent_entries.get_or_create(&labels).inc_by(entries);
        let latencies = self.latency.get_or_create(&labels);
        latencies.observe(latency.as_secs_f64());
    }

    /// Records a request that will be retried.
    pub(super) fn retried(&self, tenant: &Tenant) {
        self.batch_retries.get_or_create(&self.labels(tenant)).inc();
    }

    /// Records entries that will not be delivered.
    pub(super) fn dropped(&self, tenant: &Tenant, reason: &str, entries: u64, bytes: u64) {
        let reason = drop_reasons()
            .find(|known| *known == reason)
            .unwrap_or(GENERIC_REASON);
        let labels = self.labels(tenant).with_reason(reason);
        self.dropped_entries.get_or_create(&labels).inc_by(entries);
        self.dropped_bytes.get_or_create(&labels).inc_by(bytes);
    }

    /// Removes the series of other hosts than these, and those of all endpoints whenever tenants lose
    /// their label. Never returns.
    pub(super) async fn remove_released_series(&self, hosts: &[&str]) {
        let is_released = |labels: &EndpointLabels| {
            !hosts.contains(&labels.host.as_str()) || self.ledger.is_label_released(&labels.tenant)
        };
        let mut changes = self.ledger.watch_labels();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let mut series = self.series.0.lock();
            for (labels, statuses) in series.extract_if(|labels, _| is_released(labels)) {
                self.remove_series(&labels, statuses);
            }
        }
    }

    fn remove_series(&self, labels: &EndpointLabels, statuses: HashSet<String>) {
        for family in [&self.batch_retries, &self.sent_bytes, &self.sent_entries] {
            family.remove(labels);
        }
        self.request_size.remove(labels);
        self.latency.remove(labels);
        for status_code in statuses {
            self.request_duration
                .remove(&labels.clone().with_status(status_code));
        }
        for reason in drop_reasons() {
            let labels = labels.clone().with_reason(reason);
            self.dropped_entries.remove(&labels);
            self.dropped_bytes.remove(&labels);
        }
    }

    /// Returns a tenant's labels, and records that they are in use.
    fn labels(&self, tenant: &Tenant) -> EndpointLabels {
        let labels = EndpointLabels {
            component_id: self.component_id.clone(),
            host: self.host.clone(),
            tenant: self.ledger.tenant_label(tenant).to_string(),
        };
        let mut series = self.series.0.lock();
        if !series.contains_key(&labels) {
            series.insert(labels.clone(), HashSet::new());
        }
        labels
    }
}

impl EndpointLabels {
    fn with_status(self, status_code: String) -> StatusLabels {
        StatusLabels {
            component_id: self.component_id,
            host: self.host,
            tenant: self.tenant,
            status_code,
        }
    }

    fn with_reason(self, reason: &'static str) -> DroppedLabels {
        DroppedLabels {
            component_id: self.component_id,
            host: self.host,
            tenant: self.tenant,
            reason,
        }
    }
}
