//! Schedules the fsyncs of bookkeeping files. No acknowledged data depends on these files, and under
//! light load they would cause more disk writes than the data.

use std::time::Duration;

use tokio::time::Instant;

/// The number of WAL writes next to which one more fsync is negligible.
const WRITES_PER_SYNC: u64 = 256;

/// Makes a sync due after many writes, or after an interval with at least one.
pub(crate) struct SyncSchedule {
    interval: Duration,
    synced_at: Instant,
    synced_writes: u64,
}

impl SyncSchedule {
    pub(crate) fn new(interval: Duration, now: Instant) -> Self {
        Self {
            interval,
            synced_at: now,
            synced_writes: 0,
        }
    }

    /// Whether to sync now. `writes` is a running total.
    pub(crate) fn is_due(&self, writes: u64, now: Instant) -> bool {
        let unsynced = writes - self.synced_writes;
        unsynced >= WRITES_PER_SYNC || unsynced > 0 && now >= self.synced_at + self.interval
    }

    pub(crate) fn record_sync(&mut self, writes: u64, now: Instant) {
        self.synced_writes = writes;
        self.synced_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds of half a minute in which a sync is due.
    fn sync_times(total_writes: impl Fn(u64) -> u64) -> Vec<u64> {
        let start = Instant::now();
        let mut schedule = SyncSchedule::new(Duration::from_secs(9), start);
        let mut times = Vec::new();
        for second in 1..=30 {
            let now = start + Duration::from_secs(second);
            if schedule.is_due(total_writes(second), now) {
                schedule.record_sync(total_writes(second), now);
                times.push(second);
            }
        }
        times
    }

    #[test]
    fn light_load_is_synced_once_per_interval() {
        assert_eq!(sync_times(|second| second * 10), [9, 18, 27]);
    }

    #[test]
    fn last_write_is_synced_and_an_idle_wal_is_not() {
        assert_eq!(sync_times(|second| second.min(10)), [9, 18]);
        assert!(sync_times(|_| 0).is_empty());
    }

    #[test]
    fn heavy_load_is_synced_in_every_round() {
        assert_eq!(sync_times(|second| second * 1000).len(), 30);
    }
}
