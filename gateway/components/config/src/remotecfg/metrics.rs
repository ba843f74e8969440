//! Remote configuration metrics, named as in Alloy.

use std::{
    fmt,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use engine::telemetry::MetricsRegistry;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
};

/// Request duration buckets in seconds: the defaults of the Prometheus client libraries.
const BOUNDS: [f64; 11] = [
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct HashLabels {
    hash: String,
}

/// The metrics. Cheap to clone.
#[derive(Clone)]
pub(super) struct RemoteConfigMetrics {
    hash: Family<HashLabels, Gauge>,
    received: Family<HashLabels, Gauge>,
    successful: Gauge,
    not_modified: Gauge,
    succeeded_at: Gauge,
    failures: Counter,
    attempts: Counter,
    duration: Histogram,
}

impl RemoteConfigMetrics {
    pub(super) fn new(metrics: &MetricsRegistry) -> Self {
        let gauge = |name, help: &str| metrics.single(name, help, Gauge::default);
        let counter = |name, help: &str| metrics.single(name, help, Counter::default);

        Self {
            hash: metrics.family("remotecfg_hash", "Hash of the running remote configuration"),
            received: metrics.family(
                "remotecfg_last_received_hash",
                "Hash of the last received remote configuration",
            ),
            successful: gauge(
                "remotecfg_last_load_successful",
                "Whether the last remote configuration was fetched and loaded",
            ),
            not_modified: gauge(
                "remotecfg_last_load_not_modified",
                "Whether the last poll found the remote configuration unchanged",
            ),
            succeeded_at: gauge(
                "remotecfg_last_load_success_timestamp_seconds",
                "Unix time at which a remote configuration was last received",
            ),
            failures: counter(
                "remotecfg_load_failures",
                "Number of failed attempts to fetch the remote configuration",
            ),
            attempts: counter(
                "remotecfg_load_attempts",
                "Number of attempts to fetch the remote configuration",
            ),
            duration: metrics.single(
                "remotecfg_request_duration_seconds",
                "Duration of requests to the remote configuration server",
                || Histogram::new(BOUNDS),
            ),
        }
    }
}

impl RemoteConfigMetrics {
    /// Records the duration of a request.
    pub(super) fn observe_duration(&self, after: Duration) {
        self.duration.observe(after.as_secs_f64());
    }

    /// Records a successful poll.
    pub(super) fn attempted(&self, not_modified: bool) {
        self.attempts.inc();
        self.not_modified.set(i64::from(not_modified));
        if !not_modified {
            let now = SystemTime::now().duration_since(UNIX_EPOCH);
            let seconds = now.unwrap_or_default().as_secs();
            self.succeeded_at
                .set(i64::try_from(seconds).unwrap_or(i64::MAX));
        }
    }

    /// Records a failed poll.
    pub(super) fn failed(&self) {
        self.attempts.inc();
        self.failures.inc();
    }

    /// Records the hash of a received configuration.
    pub(super) fn received(&self, hash: &str) {
        expose_only(&self.received, hash);
    }

    /// Records the hash of the running configuration.
    pub(super) fn loaded(&self, hash: &str) {
        expose_only(&self.hash, hash);
    }

    /// Records that no remote configuration is running.
    pub(super) fn ended(&self) {
        self.hash.clear();
        self.received.clear();
        self.successful.set(0);
    }

    /// Records whether the last poll succeeded and its configuration has not failed.
    pub(super) fn set_successful(&self, is_successful: bool) {
        self.successful.set(i64::from(is_successful));
    }
}

/// Exposes this hash as the family's only series.
fn expose_only(family: &Family<HashLabels, Gauge>, hash: &str) {
    family.clear();
    let hash = hash.to_owned();
    family.get_or_create(&HashLabels { hash }).set(1);
}

impl fmt::Debug for RemoteConfigMetrics {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Meters")
    }
}
