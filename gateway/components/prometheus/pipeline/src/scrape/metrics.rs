//! The scrape component's own metrics, named as in Prometheus.

use engine::graph::ComponentContext;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use support::component_metrics;

use super::{
    collect::ScrapeCounts,
    limits::{ExceededLimit, ScrapeError},
};

/// Metrics of one scrape component.
#[derive(Debug)]
pub(super) struct ScrapeMetrics {
    /// The same value under Alloy's name and under Prometheus's.
    targets: [Gauge; 2],
    pub(super) forwarded: Counter,
    /// Samples that no downstream component accepted in time.
    pub(super) lost: Counter,
    body_limit: Counter,
    sample_limit: Counter,
    label_limits: Counter,
    bucket_limit: Counter,
    target_limit: Counter,
    duplicate: Counter,
    ahead: Counter,
    old_exemplars: Counter,
}

impl ScrapeMetrics {
    pub(super) fn new(ctx: &ComponentContext) -> Self {
        let counter = |name, help| component_metrics::counter(ctx, name, help);
        let gauge =
            |name| component_metrics::gauge(ctx, name, "Number of targets this component scrapes");

        Self {
            targets: [
                gauge("prometheus_scrape_targets_gauge"),
                gauge("prometheus_target_scrape_pool_targets"),
            ],
            forwarded: component_metrics::forwarded(ctx),
            lost: counter(
                "corten_scrape_dropped_samples",
                "Number of samples dropped because no downstream component accepted them \
                 before the next scrape",
            ),
            body_limit: counter(
                "prometheus_target_scrapes_exceeded_body_size_limit",
                "Number of scrapes that failed because the response exceeded the size limit",
            ),
            sample_limit: counter(
                "prometheus_target_scrapes_exceeded_sample_limit",
                "Number of scrapes that failed because they exceeded sample_limit",
            ),
            label_limits: counter(
                "prometheus_target_scrape_pool_exceeded_label_limits",
                "Number of scrapes that failed because they exceeded a label limit",
            ),
            bucket_limit: counter(
                "prometheus_target_scrapes_exceeded_native_histogram_bucket_limit",
                "Number of scrapes that failed because they exceeded \
                 native_histogram_bucket_limit",
            ),
            target_limit: counter(
                "prometheus_target_scrape_pool_exceeded_target_limit",
                "Number of times the targets exceeded target_limit",
            ),
            duplicate: counter(
                "prometheus_target_scrapes_sample_duplicate_timestamp",
                "Number of samples dropped as duplicates within a scrape",
            ),
            ahead: counter(
                "prometheus_target_scrapes_sample_out_of_bounds",
                "Number of samples dropped because their timestamp was too far in the future",
            ),
            old_exemplars: counter(
                "prometheus_target_scrapes_exemplar_out_of_order",
                "Number of exemplars dropped because they were older than the previous one",
            ),
        }
    }

    /// Sets the number of targets.
    pub(super) fn targets(&self, targets: i64) {
        for gauge in &self.targets {
            gauge.set(targets);
        }
    }

    /// Records that the target limit was exceeded.
    pub(super) fn exceed_targets(&self) {
        self.target_limit.inc();
    }

    /// Records the outcome of a scrape.
    pub(super) fn count(&self, counts: &ScrapeCounts, failure: Option<&ScrapeError>) {
        self.duplicate.inc_by(counts.duplicate);
        self.ahead.inc_by(counts.ahead);
        self.old_exemplars.inc_by(counts.old_exemplars);
        let exceeded = failure.and_then(|failure| failure.exceeded);
        let counter = exceeded.map(|exceeded| match exceeded {
            ExceededLimit::Body => &self.body_limit,
            ExceededLimit::Samples => &self.sample_limit,
            ExceededLimit::Labels => &self.label_limits,
            ExceededLimit::Buckets => &self.bucket_limit,
        });
        if let Some(counter) = counter {
            counter.inc();
        }
    }
}
