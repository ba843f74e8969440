//! Estimates the number of active series with HyperLogLog, which needs no memory per series.

use std::sync::atomic::{AtomicU8, Ordering};

use engine::tenancy::estimate_cardinality;
use parking_lot::Mutex;
use tokio::time::{Duration, Instant};

/// The hash bits that select one of 16,384 registers, for an error of 0.8%.
const BITS: u32 = 14;
const REGISTERS: usize = 1 << BITS;

/// A series stays active for one to two windows after its last sample. A window is longer than
/// common scrape intervals.
const WINDOW: Duration = Duration::from_secs(600);

/// Counts the series that had samples recently.
#[derive(Debug)]
pub(super) struct ActiveSeries {
    /// The current window and the previous one.
    windows: [CardinalitySketch; 2],
    since: Mutex<Instant>,
}

#[derive(Debug)]
struct CardinalitySketch(Box<[AtomicU8]>);

impl ActiveSeries {
    pub(super) fn new() -> Self {
        let sketch = || CardinalitySketch((0..REGISTERS).map(|_| AtomicU8::new(0)).collect());
        Self {
            windows: [sketch(), sketch()],
            since: Mutex::new(Instant::now()),
        }
    }

    /// Records a sample of the series with this label hash.
    pub(super) fn record(&self, hash: u64) {
        self.windows[0].record(hash);
    }

    /// The number of series with samples in the current or the previous window.
    pub(super) fn count(&self) -> u64 {
        let registers = self.windows[0].0.iter().zip(&self.windows[1].0);
        let highest = registers.map(|(now, before)| {
            let now = now.load(Ordering::Relaxed);
            let before = before.load(Ordering::Relaxed);
            now.max(before)
        });
        let count = estimate_cardinality(REGISTERS, highest);
        self.turn();
        count
    }

    /// Starts a new window if the current one has ended. Concurrent samples may go to either.
    fn turn(&self) {
        let mut since = self.since.lock();
        if since.elapsed() < WINDOW {
            return;
        }
        *since = Instant::now();
        for (now, before) in self.windows[0].0.iter().zip(&self.windows[1].0) {
            before.store(now.swap(0, Ordering::Relaxed), Ordering::Relaxed);
        }
    }
}

impl CardinalitySketch {
    fn record(&self, hash: u64) {
        let register = &self.0[(hash >> (u64::BITS - BITS)) as usize];
        // The sentinel bit limits the rank when the remaining bits are all zero.
        let rank = ((hash << BITS) | (1 << (BITS - 1))).leading_zeros() + 1;
        // Registers rarely grow, and a read does not take the cache line from other cores.
        if register.load(Ordering::Relaxed) < rank as u8 {
            register.fetch_max(rank as u8, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh64::xxh64;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn counts_series_while_they_have_samples() {
        let active = ActiveSeries::new();
        let note = |range: std::ops::Range<u64>| {
            for number in range {
                active.record(xxh64(&number.to_le_bytes(), 0));
            }
        };
        assert_eq!(active.count(), 0);
        for count in [1, 10, 1000, 30_000, 50_000, 200_000, 1_000_000] {
            for _ in 0..2 {
                note(0..count);
            }
            let found = active.count() as f64 / count as f64;
            assert!((0.97..1.03).contains(&found), "{count}: {found}");
        }
        tokio::time::advance(WINDOW).await;
        active.count();
        note(0..1000);
        assert!(active.count() > 900_000, "the previous window is included");
        tokio::time::advance(WINDOW).await;
        active.count();
        note(0..1000);
        let left = active.count();
        assert!((970..1030).contains(&left), "{left}");
    }
}
