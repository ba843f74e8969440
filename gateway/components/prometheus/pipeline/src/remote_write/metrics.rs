//! The metrics of `prometheus.remote_write`, under the names that Prometheus and Alloy use.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicU64},
};

use engine::{
    delivery::classify::rejections::DEDUPLICATED, graph::ComponentContext,
    telemetry::MetricsRegistry,
};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
};
use protos::prometheus::Written;
use support::component_metrics::{self, ComponentLabels};

use super::{active::ActiveSeries, outgoing::DroppedSamples};

/// Prometheus's buckets for the request duration, in seconds.
const SECONDS: [f64; 15] = [
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 25.0, 60.0, 120.0, 300.0,
];

/// A floating-point gauge.
type Number = Gauge<f64, AtomicU64>;

/// The labels of an endpoint's metrics.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct EndpointLabels {
    component_id: String,
    remote_name: String,
    url: String,
}

/// The same with the reason for dropping samples.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DroppedLabels {
    component_id: String,
    remote_name: String,
    url: String,
    reason: String,
}

/// Counters of samples, histograms, exemplars and metadata entries.
#[derive(Clone, Debug)]
pub(super) struct CountersByDataType {
    samples: Counter,
    histograms: Counter,
    exemplars: Counter,
    metadata: Counter,
}

impl CountersByDataType {
    fn new(
        names: [&'static str; 4],
        outcome: &str,
        metrics: &MetricsRegistry,
        labels: &EndpointLabels,
    ) -> Self {
        let counter = |at: usize, kind: &str| {
            let family: Family<EndpointLabels, Counter> =
                metrics.family(names[at], &format!("{kind} {outcome}"));
            family.get_or_create(labels).clone()
        };
        Self {
            samples: counter(0, "Samples"),
            histograms: counter(1, "Native histograms"),
            exemplars: counter(2, "Exemplars"),
            metadata: counter(3, "Metadata entries"),
        }
    }

    pub(super) fn add(&self, written: Written) {
        self.samples.inc_by(written.samples);
        self.histograms.inc_by(written.histograms);
        self.exemplars.inc_by(written.exemplars);
        self.metadata.inc_by(written.metadata);
    }
}

/// Prometheus's reason for native histograms with custom buckets, which remote write 1.0 cannot
/// carry.
pub(super) const CUSTOM_BUCKETS: &str = "nhcb_in_rw1_not_supported";

/// The WAL's reasons for evicting queued samples. Their counters start at 0, so that `increase`
/// includes the first loss.
const EVICTION_REASONS: [&str; 5] = [
    "budget_age",
    "budget_bytes",
    "budget_items",
    "budget_log",
    "budget_records",
];

/// The metrics of one endpoint.
#[derive(Clone, Debug)]
pub(super) struct EndpointMetrics {
    /// The series are removed with the endpoint, which its component can outlive.
    _registry: MetricsRegistry,
    labels: EndpointLabels,
    dropped: Family<DroppedLabels, Counter>,
    by_rules: Counter,
    pub(super) too_old: Counter,
    histograms_off: Counter,
    pub(super) custom_buckets: Counter,
    pub(super) sent: CountersByDataType,
    pub(super) retried: CountersByDataType,
    /// Samples and histograms together, because the WAL does not count them separately.
    pub(super) failed: Counter,
    pub(super) bytes: Counter,
    pub(super) seconds: Histogram,
    pub(super) highest: Number,
    pub(super) highest_sent: Number,
    pub(super) pending: Gauge,
    pub(super) shards: Gauge,
    pub(super) shards_desired: Gauge,
    shards_max: Gauge,
    shards_min: Gauge,
    shard_capacity: Gauge,
    samples_per_send: Gauge,
}

/// The configured queue sizes.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueueSizes {
    pub(super) shards_max: u64,
    pub(super) shards_min: u64,
    pub(super) capacity: u64,
    pub(super) samples_per_send: u64,
}

impl EndpointMetrics {
    pub(super) fn new(ctx: &ComponentContext, name: &str, url: &str, sizes: QueueSizes) -> Self {
        let key = format!("{name} {url}").into();
        let metrics = &ctx.services().metrics().for_component(&key);
        let labels = EndpointLabels {
            component_id: ctx.id().to_string(),
            remote_name: name.to_owned(),
            url: url.to_owned(),
        };
        let gauge = |name, help| -> Gauge {
            let family: Family<EndpointLabels, Gauge> = metrics.family(name, help);
            family.get_or_create(&labels).clone()
        };
        let number = |name, help| -> Number {
            let family: Family<EndpointLabels, Number> = metrics.family(name, help);
            family.get_or_create(&labels).clone()
        };
        let counter = |name, help| -> Counter {
            let family: Family<EndpointLabels, Counter> = metrics.family(name, help);
            family.get_or_create(&labels).clone()
        };

        let seconds = metrics.histograms::<EndpointLabels>(
            "prometheus_remote_storage_sent_batch_duration_seconds",
            "Duration of remote write requests",
            || Histogram::new(SECONDS),
        );
        let dropped: Family<DroppedLabels, Counter> = metrics.family(
            "prometheus_remote_storage_samples_dropped",
            "Number of samples and native histograms dropped before sending, by reason",
        );
        let by_reason = |reason: &str| dropped.get_or_create(&labels.dropped(reason)).clone();
        for reason in EVICTION_REASONS {
            by_reason(reason);
        }
        // Dashboards add this to the bytes of samples, and show nothing if it is absent.
        counter(
            "prometheus_remote_storage_metadata_bytes",
            "Always 0, because prometheus_remote_storage_bytes_total includes metadata",
        );

        let endpoint_metrics = Self {
            _registry: metrics.clone(),
            by_rules: by_reason("dropped_series"),
            too_old: by_reason("too_old"),
            histograms_off: by_reason("native_histograms_off"),
            custom_buckets: by_reason(CUSTOM_BUCKETS),
            dropped,
            sent: CountersByDataType::new(SENT, "that the endpoint accepted", metrics, &labels),
            retried: CountersByDataType::new(RETRIED, "that were retried", metrics, &labels),
            failed: counter(
                "prometheus_remote_storage_samples_failed",
                "Number of samples and native histograms that failed permanently",
            ),
            bytes: counter(
                "prometheus_remote_storage_bytes",
                "Number of compressed bytes that the endpoint accepted",
            ),
            seconds: seconds.get_or_create(&labels).clone(),
            highest: number(
                "prometheus_remote_storage_queue_highest_timestamp_seconds",
                "Newest timestamp of a queued sample, in seconds since the Unix epoch",
            ),
            highest_sent: number(
                "prometheus_remote_storage_queue_highest_sent_timestamp_seconds",
                "Newest timestamp of a sample that the endpoint accepted, in seconds since the \
                 Unix epoch",
            ),
            pending: gauge(
                "prometheus_remote_storage_samples_pending",
                "Samples and native histograms that are pending for the endpoint",
            ),
            shards: gauge(
                "prometheus_remote_storage_shards",
                "Number of requests in flight",
            ),
            shards_desired: gauge(
                "prometheus_remote_storage_shards_desired",
                "Number of requests needed to send the pending samples",
            ),
            shards_max: gauge(
                "prometheus_remote_storage_shards_max",
                "Maximum number of requests in flight",
            ),
            shards_min: gauge(
                "prometheus_remote_storage_shards_min",
                "Value of the min_shards argument, which has no effect",
            ),
            shard_capacity: gauge(
                "prometheus_remote_storage_shard_capacity",
                "Value of the capacity argument, which has no effect",
            ),
            samples_per_send: gauge(
                "prometheus_remote_storage_max_samples_per_send",
                "Maximum number of samples per request",
            ),
            labels,
        };
        endpoint_metrics.set(sizes);
        endpoint_metrics
    }

    fn set(&self, sizes: QueueSizes) {
        let number = |value| i64::try_from(value).unwrap_or(i64::MAX);
        self.shards_max.set(number(sizes.shards_max));
        self.shards_min.set(number(sizes.shards_min));
        self.shard_capacity.set(number(sizes.capacity));
        self.samples_per_send.set(number(sizes.samples_per_send));
    }

    /// Updates the metrics from the counters of the endpoint's queues.
    pub(super) fn observe<'a>(&self, queues: impl Iterator<Item = &'a wal::QueueStats>) {
        let mut pending = 0;
        let mut failed = 0;
        let mut evicted: BTreeMap<&str, u64> = BTreeMap::new();
        for queue in queues {
            pending += queue.items;
            for (reason, items) in &queue.dropped {
                match reason.as_str() {
                    // These are dropped on purpose, or the endpoint probably has them.
                    "too_old"
                    | CUSTOM_BUCKETS
                    | engine::delivery::RELABELLED
                    | DEDUPLICATED
                    | "replayed"
                    | "dead_lettered:replayed" => {}
                    ours if ours.starts_with("budget_") => {
                        *evicted.entry(ours).or_default() += items
                    }
                    _ => failed += items,
                }
            }
        }

        let to_gauge = |number| i64::try_from(number).unwrap_or(i64::MAX);
        self.pending.set(to_gauge(pending));
        let requests = pending.div_ceil(self.samples_per_send.get().max(1).unsigned_abs());
        self.shards_desired.set(to_gauge(requests));

        // The WAL's counters persist across restarts.
        let raise_to = |counter: &Counter, total: u64| {
            counter.inc_by(total.saturating_sub(counter.get()));
        };
        raise_to(&self.failed, failed);
        for (reason, items) in evicted {
            raise_to(
                &self.dropped.get_or_create(&self.labels.dropped(reason)),
                items,
            );
        }
    }

    /// Counts samples that were dropped before the WAL.
    pub(super) fn count_dropped(&self, left_out: DroppedSamples) {
        self.by_rules.inc_by(left_out.by_rules);
        self.too_old.inc_by(left_out.too_old);
        self.histograms_off.inc_by(left_out.histograms);
    }
}

impl EndpointLabels {
    fn dropped(&self, reason: &str) -> DroppedLabels {
        DroppedLabels {
            component_id: self.component_id.clone(),
            remote_name: self.remote_name.clone(),
            url: self.url.clone(),
            reason: reason.to_owned(),
        }
    }
}

const SENT: [&str; 4] = [
    "prometheus_remote_storage_samples",
    "prometheus_remote_storage_histograms",
    "prometheus_remote_storage_exemplars",
    "prometheus_remote_storage_metadata",
];

const RETRIED: [&str; 4] = [
    "prometheus_remote_storage_samples_retried",
    "prometheus_remote_storage_histograms_retried",
    "prometheus_remote_storage_exemplars_retried",
    "prometheus_remote_storage_metadata_retried",
];

/// The metrics of a component's input.
#[derive(Debug)]
pub(super) struct InputMetrics {
    samples: Counter,
    histograms: Counter,
    exemplars: Counter,
    appended: Counter,
    appended_exemplars: Counter,
    highest: Number,
    active_series: Gauge,
    active: Arc<ActiveSeries>,
}

impl InputMetrics {
    pub(super) fn new(ctx: &ComponentContext) -> Self {
        let metrics = ctx.services().metrics();
        let labels = ComponentLabels::new(ctx);
        let counter = |name, help| -> Counter {
            let family: Family<ComponentLabels, Counter> = metrics.family(name, help);
            family.get_or_create(&labels).clone()
        };
        let highest: Family<ComponentLabels, Number> = metrics.family(
            "prometheus_remote_storage_highest_timestamp_in_seconds",
            "Newest timestamp of a received sample, in seconds since the Unix epoch",
        );

        Self {
            samples: counter(
                "prometheus_remote_storage_samples_in",
                "Number of samples received",
            ),
            histograms: counter(
                "prometheus_remote_storage_histograms_in",
                "Number of native histograms received",
            ),
            exemplars: counter(
                "prometheus_remote_storage_exemplars_in",
                "Number of exemplars received",
            ),
            appended: counter(
                "prometheus_remote_write_wal_samples_appended",
                "Samples and native histograms appended to the WAL",
            ),
            appended_exemplars: counter(
                "prometheus_remote_write_wal_exemplars_appended",
                "Exemplars appended to the WAL",
            ),
            highest: highest.get_or_create(&labels).clone(),
            active_series: component_metrics::gauge(
                ctx,
                "prometheus_remote_write_wal_storage_active_series",
                "Estimated number of series with samples in the last ten to twenty minutes",
            ),
            active: Arc::new(ActiveSeries::new()),
        }
    }

    /// The series that had samples recently.
    pub(super) fn active(&self) -> Arc<ActiveSeries> {
        self.active.clone()
    }

    /// Updates the gauge of active series.
    pub(super) fn update_active_series(&self) {
        let count = self.active.count();
        self.active_series
            .set(i64::try_from(count).unwrap_or(i64::MAX));
    }

    /// Counts a received request; `latest` is in Unix milliseconds.
    pub(super) fn count(&self, written: Written, latest: Option<i64>) {
        self.samples.inc_by(written.samples);
        self.histograms.inc_by(written.histograms);
        self.exemplars.inc_by(written.exemplars);
        self.appended.inc_by(written.items());
        self.appended_exemplars.inc_by(written.exemplars);
        raise_timestamp(&self.highest, latest);
    }
}

/// Raises a gauge in seconds to a timestamp in Unix milliseconds.
pub(super) fn raise_timestamp(gauge: &Number, latest: Option<i64>) {
    if let Some(latest) = latest {
        let seconds = latest as f64 / 1000.0;
        if seconds > gauge.get() {
            gauge.set(seconds);
        }
    }
}
