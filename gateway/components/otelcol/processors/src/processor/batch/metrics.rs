//! Counts the batches that the processor's settings make of its input.
//!
//! Each exporter merges requests on its own, so counting there would repeat a batch for every
//! exporter, and would stop during an outage.

use std::{collections::HashMap, time::Duration};

use engine::{
    batch::{MergeSettings, RequestMetadata, Signal},
    graph::ComponentContext,
};
use parking_lot::Mutex;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge, histogram::Histogram};
use support::component_metrics::{ComponentLabels, counter, gauge};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

/// The Collector's bucket boundaries.
const SIZE_BUCKETS: [u32; 22] = [
    10, 25, 50, 75, 100, 250, 500, 750, 1000, 2000, 3000, 4000, 5000, 6000, 7000, 8000, 9000,
    10_000, 20_000, 30_000, 50_000, 100_000,
];

#[derive(Debug)]
pub(super) struct BatchMetrics {
    settings: MergeSettings,
    open_batches: Mutex<HashMap<(Signal, RequestMetadata), OpenBatch>>,
    batch_opened: Notify,
    sizes: Histogram,
    size_triggers: Counter,
    timeout_triggers: Counter,
    cardinality: Gauge,
}

#[derive(Debug)]
struct OpenBatch {
    items: u64,
    opened_at: Instant,
}

impl BatchMetrics {
    pub(super) fn new(settings: MergeSettings, ctx: &ComponentContext) -> Self {
        let family = ctx.services().metrics().histograms::<ComponentLabels>(
            "corten_batch_size_items",
            "Number of items in the batches of a batch processor",
            || Histogram::new(SIZE_BUCKETS.into_iter().map(f64::from)),
        );
        let sizes = family.get_or_create(&ComponentLabels::new(ctx)).clone();

        Self {
            settings,
            open_batches: Mutex::default(),
            batch_opened: Notify::new(),
            sizes,
            size_triggers: counter(
                ctx,
                "corten_batch_size_triggers",
                "Number of batches that reached send_batch_size",
            ),
            timeout_triggers: counter(
                ctx,
                "corten_batch_timeout_triggers",
                "Number of batches that reached their timeout",
            ),
            cardinality: gauge(
                ctx,
                "corten_batch_metadata_combinations",
                "Number of distinct value combinations of metadata_keys",
            ),
        }
    }

    pub(super) fn set_cardinality(&self, combinations: usize) {
        self.cardinality
            .set(i64::try_from(combinations).unwrap_or(i64::MAX));
    }

    pub(super) fn add_items(&self, signal: Signal, metadata: RequestMetadata, items: u64) {
        let settings = self.settings;
        let threshold = if settings.wait_milliseconds == 0 {
            1
        } else {
            settings.items.max(1)
        };
        let key = (signal, metadata);
        let now = Instant::now();

        let mut open_batches = self.open_batches.lock();
        let was_idle = open_batches.is_empty();
        let mut batch = open_batches.remove(&key).unwrap_or(OpenBatch {
            items: 0,
            opened_at: now,
        });
        batch.items += items;

        while batch.items >= threshold {
            let size = match settings.items_max {
                0 => batch.items,
                maximum => batch.items.min(maximum),
            };
            self.sizes.observe(size as f64);
            self.size_triggers.inc();
            batch.items -= size;
            batch.opened_at = now;
        }

        if batch.items > 0 {
            open_batches.insert(key, batch);
            if was_idle {
                self.batch_opened.notify_one();
            }
        }
    }

    /// Never returns.
    pub(super) async fn count_timeouts(&self) {
        loop {
            match self.close_expired_batches() {
                Some(delay) => sleep(delay).await,
                None => self.batch_opened.notified().await,
            }
        }
    }

    /// Returns the time until the next batch expires.
    fn close_expired_batches(&self) -> Option<Duration> {
        let timeout = Duration::from_millis(self.settings.wait_milliseconds);
        let mut open_batches = self.open_batches.lock();
        for (_, batch) in open_batches.extract_if(|_, batch| batch.opened_at.elapsed() >= timeout) {
            self.sizes.observe(batch.items as f64);
            self.timeout_triggers.inc();
        }

        let oldest = open_batches.values().map(|batch| batch.opened_at).min()?;
        Some(timeout.saturating_sub(oldest.elapsed()))
    }
}
