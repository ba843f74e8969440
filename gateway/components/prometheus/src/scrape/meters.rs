//! What a component counts of its scrapes, under Prometheus's names.

use common::meters;
use engine::graph::ComponentContext;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};

use super::{
    collect::Counts,
    limits::{Exceeded, Failure},
};

/// The counters of a component.
#[derive(Debug)]
pub(super) struct Meters {
    /// Alloy's name for it, and Prometheus's.
    targets: [Gauge; 2],
    pub(super) forwarded: Counter,
    /// What nobody took in time.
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

impl Meters {
    pub(super) fn new(ctx: &ComponentContext) -> Self {
        let counter = |name, help| meters::counter(ctx, name, help);
        let gauge = |name| meters::gauge(ctx, name, "Targets that this component asks");
        Self {
            targets: [
                gauge("prometheus_scrape_targets_gauge"),
                gauge("prometheus_target_scrape_pool_targets"),
            ],
            forwarded: meters::forwarded(ctx),
            lost: counter(
                "corten_scrape_dropped_samples",
                "Samples that no component accepted before the next scrape was due",
            ),
            body_limit: counter(
                "prometheus_target_scrapes_exceeded_body_size_limit",
                "Scrapes whose answer was too large",
            ),
            sample_limit: counter(
                "prometheus_target_scrapes_exceeded_sample_limit",
                "Scrapes with too many samples",
            ),
            label_limits: counter(
                "prometheus_target_scrape_pool_exceeded_label_limits",
                "Scrapes with too many or too long labels",
            ),
            bucket_limit: counter(
                "prometheus_target_scrapes_exceeded_native_histogram_bucket_limit",
                "Scrapes with a native histogram of too many buckets",
            ),
            target_limit: counter(
                "prometheus_target_scrape_pool_exceeded_target_limit",
                "How often there were more targets than allowed",
            ),
            duplicate: counter(
                "prometheus_target_scrapes_sample_duplicate_timestamp",
                "Samples that were there twice in one answer",
            ),
            ahead: counter(
                "prometheus_target_scrapes_sample_out_of_bounds",
                "Samples whose time was too far ahead",
            ),
            old_exemplars: counter(
                "prometheus_target_scrapes_exemplar_out_of_order",
                "Exemplars older than the last of their series",
            ),
        }
    }

    /// So many targets are asked from now on.
    pub(super) fn targets(&self, targets: i64) {
        for gauge in &self.targets {
            gauge.set(targets);
        }
    }

    /// There were too many targets.
    pub(super) fn exceed_targets(&self) {
        self.target_limit.inc();
    }

    /// Counts what came of a scrape.
    pub(super) fn count(&self, counts: &Counts, failure: Option<&Failure>) {
        self.duplicate.inc_by(counts.duplicate);
        self.ahead.inc_by(counts.ahead);
        self.old_exemplars.inc_by(counts.old_exemplars);
        let exceeded = failure.and_then(|failure| failure.exceeded);
        let counter = exceeded.map(|exceeded| match exceeded {
            Exceeded::Body => &self.body_limit,
            Exceeded::Samples => &self.sample_limit,
            Exceeded::Labels => &self.label_limits,
            Exceeded::Buckets => &self.bucket_limit,
        });
        if let Some(counter) = counter {
            counter.inc();
        }
    }
}
