//! The WAL's metrics: groups, bytes, fsync latency and health.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::index::dedup::Deduplicator;
use crate::recovery::corruption::Corruption;

/// The number of latency buckets: powers of two from 1 µs, so the last starts at 8 s.
const BUCKETS: usize = 24;

/// Maximum corruptions retained in detail. More would not help the operator, and all are counted.
pub(crate) const MAX_CORRUPTIONS_KEPT: usize = 32;

/// A latency histogram with buckets in powers of two of a microsecond.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Latency {
    /// The number of durations below 2^n µs and at or above the previous bound.
    pub buckets: [u64; BUCKETS],
    /// The number of durations.
    pub count: u64,
    /// Their sum.
    pub sum: Duration,
}

impl Latency {
    /// The upper bound of bucket `index`.
    pub fn bound(index: usize) -> Duration {
        Duration::from_micros(1 << index.min(BUCKETS - 1))
    }

    /// The smallest bound below which at least the fraction `quantile` of the durations lie, or
    /// zero if there are none.
    pub fn quantile(&self, quantile: f64) -> Duration {
        let rank = (self.count as f64 * quantile.clamp(0.0, 1.0)).ceil() as u64;
        let mut cumulative = 0;
        for (index, count) in self.buckets.iter().enumerate() {
            cumulative += count;
            if cumulative >= rank && cumulative > 0 {
                return Self::bound(index);
            }
        }
        Duration::ZERO
    }
}

#[derive(Debug, Default)]
pub(crate) struct WalMetrics {
    pub(crate) groups: AtomicU64,
    pub(crate) commits: AtomicU64,
    pub(crate) records: AtomicU64,
    pub(crate) bytes: AtomicU64,
    pub(crate) bulk_bytes: AtomicU64,
    pub(crate) reopened: AtomicU64,
    pub(crate) damaged: AtomicU64,
    pub(crate) disk_reads: AtomicU64,
    pub(crate) duplicates: AtomicU64,
    pub(crate) request_keys: AtomicU64,
    pub(crate) request_bytes: AtomicU64,
    corruptions: Mutex<Vec<Corruption>>,
    sync: Mutex<Latency>,
    health: Mutex<Option<String>>,
}

impl WalMetrics {
    pub(crate) fn add(counter: &AtomicU64, amount: u64) {
        counter.fetch_add(amount, Ordering::Relaxed);
    }

    pub(crate) fn observe_sync(&self, duration: Duration) {
        let micros = duration.as_micros().min(u128::from(u64::MAX)) as u64;
        let bucket = (u64::BITS - micros.leading_zeros()) as usize;

        let mut sync = self.sync.lock();
        sync.buckets[bucket.min(BUCKETS - 1)] += 1;
        sync.count += 1;
        sync.sum += duration;
    }

    /// Records the size of the deduplication window.
    pub(crate) fn observe_deduplicator(&self, deduplicator: &Deduplicator) {
        self.request_keys
            .store(deduplicator.len() as u64, Ordering::Relaxed);
        self.request_bytes
            .store(deduplicator.memory() as u64, Ordering::Relaxed);
    }

    /// Records corruption, and logs it unless it is already known.
    pub(crate) fn report_corruption(&self, corruption: Corruption) {
        let message = corruption.to_string();
        if self.record_corruption(corruption) {
            tracing::error!(damage = message, "detected WAL corruption");
        }
    }

    /// Counts and retains corruption. Returns false if this location is already known.
    pub(crate) fn record_corruption(&self, corruption: Corruption) -> bool {
        let mut recorded = self.corruptions.lock();
        let is_duplicate = |known: &Corruption| {
            let is_same_location =
                (&known.file, known.offset) == (&corruption.file, corruption.offset);
            *known == corruption || (corruption.offset.is_some() && is_same_location)
        };
        if recorded.iter().any(is_duplicate) {
            return false;
        }

        Self::add(&self.damaged, 1);
        if recorded.len() < MAX_CORRUPTIONS_KEPT {
            recorded.push(corruption);
        }
        true
    }

    /// The first corruptions found.
    pub(crate) fn corruptions(&self) -> Vec<Corruption> {
        self.corruptions.lock().clone()
    }

    pub(crate) fn latency(&self) -> Latency {
        self.sync.lock().clone()
    }

    /// Sets or clears the current problem, and logs a change.
    pub(crate) fn set_health(&self, health: Option<String>) {
        let mut slot = self.health.lock();
        if *slot == health {
            return;
        }

        match &health {
            Some(problem) => {
                tracing::error!(problem = %problem, "WAL writes are failing; refusing new data")
            }
            None => tracing::info!("WAL writes have recovered; accepting new data"),
        }
        *slot = health;
    }

    pub(crate) fn health(&self) -> Option<String> {
        self.health.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_is_below_its_bucket_bound() {
        let metrics = WalMetrics::default();
        for micros in [0, 1, 3, 500, 500, 500, 500, 500, 500, 100_000] {
            metrics.observe_sync(Duration::from_micros(micros));
        }
        let latency = metrics.latency();
        assert_eq!(latency.count, 10);
        assert_eq!(latency.quantile(0.0), Duration::from_micros(1));
        assert_eq!(latency.quantile(0.5), Duration::from_micros(512));
        assert_eq!(latency.quantile(1.0), Duration::from_micros(131_072));
        assert_eq!(Latency::default().quantile(0.5), Duration::ZERO);
    }
}
