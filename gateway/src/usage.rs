//! Estimates how much data each service, metric, label and tenant contributes to the destinations.
//!
//! Each round samples a few batches per destination and scales them to the destination's total, so
//! the overhead is small and independent of throughput.

mod aggregation;
mod breakdown;
mod distinct;
mod rule;
mod window;

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{sync::broadcast::error::RecvError, time::timeout};

pub use aggregation::{AggregationProposal, FamilySavings, LabelSavings};
pub use breakdown::{DataModel, UsageDimension, UsageKey};
pub use distinct::DistinctCount;
pub use rule::{SuggestedRule, rule};
pub use window::{GroupTotals, UsageTotals};

use self::window::UsageWindow;
use crate::{
    batch::{Signal, offload},
    graph::{ComponentPort, Tap},
};

/// Length of a sampling round.
pub const ROUND: Duration = Duration::from_secs(15);

/// Minimum and maximum number of batches sampled per destination and round. Above the minimum,
/// sampling stops at `BYTES`.
const BATCHES_MIN: usize = 4;
const BATCHES_MAX: usize = 200;
const BYTES: f64 = 1_048_576.0;

/// The number of metrics in a sample whose possible savings are kept. Each takes several kilobytes.
const SAVINGS_MAX: usize = 60;

/// Items by signal, in the order of [`Signal::ALL`].
type Items = [u64; Signal::ALL.len()];

/// Usage over the last hour.
#[derive(Debug, Default)]
pub struct UsageTracker {
    hour: Mutex<UsageWindow>,
    /// Each destination's item counters when it was last sampled.
    reckoned: Mutex<HashMap<Arc<str>, Items>>,
}

/// The sampled batches of one destination.
#[derive(Debug, Default)]
pub struct UsageSample {
    items: Items,
    sums: HashMap<UsageKey, GroupTotals>,
}

impl UsageSample {
    /// Samples the next batches that a destination receives, for at most one round.
    pub async fn collect_from(port: &ComponentPort) -> Self {
        let mut sample = Self::default();
        let mut tap = port.tap();
        // A timeout only means that the destination received few batches.
        let _ = timeout(ROUND, sample.fill(&mut tap)).await;
        sample.retain_largest_savings();
        sample
    }

    fn retain_largest_savings(&mut self) {
        let mut ranked: Vec<_> = self
            .sums
            .values_mut()
            .map(|sum| (sum.savings.retain_worthwhile(), sum))
            .collect();
        ranked.sort_by_key(|(saving, _)| std::cmp::Reverse(*saving));
        for (_, sum) in ranked.into_iter().skip(SAVINGS_MAX) {
            sum.savings = LabelSavings::default();
        }
    }

    async fn fill(&mut self, tap: &mut Tap) {
        let mut seen = 0;
        let mut bytes = 0.0;
        while seen < BATCHES_MIN || (seen < BATCHES_MAX && bytes < BYTES) {
            match tap.recv().await {
                Ok(batch) if batch.context.own => {}
                Ok(batch) => {
                    seen += 1;
                    self.items[batch.signal() as usize] += batch.items();
                    let batch_bytes = batch.payload.uncompressed_bytes() as usize;
                    let measured = offload(batch_bytes, move || breakdown::measure_batch(&batch));
                    for (key, sum) in measured.await.unwrap_or_default() {
                        // The tenant entry covers the whole batch.
                        if key.kind == UsageDimension::Tenant {
                            bytes += sum.bytes;
                        }
                        self.sums.entry(key).or_default().add(&sum, 1.0);
                    }
                }
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            }
        }
    }
}

impl UsageTracker {
    /// Scales a sample to everything that its destination received since the previous sample. Items
    /// of a signal that is missing from the sample carry over to the next round.
    pub fn reckon(&self, destination: &Arc<str>, received: Items, sample: &UsageSample) {
        let mut reckoned = self.reckoned.lock();
        let before = reckoned.entry(destination.clone()).or_default();
        let mut weights = [0.0; Signal::ALL.len()];
        for (signal, weight) in weights.iter_mut().enumerate() {
            // The counter resets when a component is replaced by one with the same ID.
            let grown = received[signal].saturating_sub(before[signal]);
            if sample.items[signal] > 0 || received[signal] < before[signal] {
                *weight = grown as f64 / sample.items[signal].max(1) as f64;
                before[signal] = received[signal];
            }
        }
        drop(reckoned);
        let mut hour = self.hour.lock();
        hour.rotate();
        for (key, sum) in &sample.sums {
            let weight = weights[key.signal as usize];
            if weight > 0.0 {
                hour.add(key, sum, weight);
            }
        }
    }

    /// Drops the state of destinations that no longer exist.
    pub fn retain(&self, exists: impl Fn(&str) -> bool) {
        let mut reckoned = self.reckoned.lock();
        reckoned.retain(|id, _| exists(id));
    }

    /// Returns the totals for the last hour.
    pub fn totals(&self) -> UsageTotals {
        self.totals_within(Duration::MAX)
    }

    /// Returns the totals for the last `range`, rounded up to whole buckets.
    pub fn totals_within(&self, range: Duration) -> UsageTotals {
        let mut hour = self.hour.lock();
        hour.rotate();
        hour.totals(range)
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::broadcast;

    use super::*;
    use crate::batch::{Batch, BatchContext, Labels, LokiEntry, LokiPayload, LokiStream, Payload};

    #[tokio::test]
    async fn sample_size_depends_on_batch_size() {
        for (length, expected) in [(10, BATCHES_MAX as u64), (10 << 20, BATCHES_MIN as u64)] {
            let stream = LokiStream {
                labels: Labels::default(),
                entries: vec![LokiEntry {
                    line: "x".repeat(length),
                    ..LokiEntry::default()
                }],
            };
            let batch = Batch {
                context: BatchContext::default(),
                payload: Payload::Loki(LokiPayload::new(vec![stream])),
            };
            let (received, mut tap) = broadcast::channel(1024);
            for _ in 0..1000 {
                assert!(received.send(batch.clone()).is_ok());
            }
            let mut sample = UsageSample::default();
            sample.fill(&mut tap).await;
            assert_eq!(sample.items[Signal::Logs as usize], expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn sample_is_scaled_to_destination_total() {
        let usage = UsageTracker::default();
        let destination = Arc::from("loki.write.a");
        let logs = Signal::Logs as usize;
        let key = |name: &str| UsageKey {
            signal: Signal::Logs,
            form: DataModel::Loki,
            kind: UsageDimension::Service("app"),
            name: name.into(),
        };

        let mut received = Items::default();
        received[logs] = 900;
        usage.reckon(&destination, received, &UsageSample::default());

        received[logs] = 1000;
        let mut sample = UsageSample::default();
        sample.items[logs] = 10;
        for (name, items) in [("shop", 9), ("bank", 1)] {
            sample
                .sums
                .insert(key(name), GroupTotals::new(items, items * 100));
        }
        usage.reckon(&destination, received, &sample);

        let totals = usage.totals();
        let items = |name| totals.sums[&key(name)].items;
        assert_eq!((items("shop"), items("bank")), (900.0, 100.0));
        assert_eq!(totals.sums[&key("bank")].bytes, 10_000.0);

        tokio::time::advance(Duration::from_secs(2 * 3600)).await;
        assert!(
            usage.totals().sums.is_empty(),
            "usage expires after an hour"
        );
    }
}
