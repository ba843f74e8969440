//! Keeps a reader that catches up on a file close to its exporters.
//!
//! Reading is faster than compressing and sending. The difference would fill the WAL's buffers and
//! then be written to disk a second time. A slow backend must not hold up the others, though, so
//! the reader waits only for exporters that are nearly as fast as it is.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// How far the WAL may grow before the reader waits. It is enough for a full export request.
const AHEAD_BYTES: u64 = 2 << 20;

/// The reader may wait this many times as long as it works.
const WAIT_RATIO: u32 = 3;

/// The most waiting time that can be saved up.
const ALLOWANCE_MAX: Duration = Duration::from_millis(150);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Paces one pass to the end of a file.
pub(super) struct ReadPacer {
    /// Set after the first batch, so that an earlier backlog does not count.
    pending_bytes_max: Option<u64>,
    /// The remaining waiting time. Once it is used up, the rest of the pass is not paced.
    allowance: Duration,
    resumed_at: Instant,
}

impl ReadPacer {
    pub(super) fn new() -> Self {
        Self {
            pending_bytes_max: None,
            allowance: ALLOWANCE_MAX,
            resumed_at: Instant::now(),
        }
    }

    /// Waits after a full batch, while the WAL's pending bytes are too high.
    pub(super) async fn wait_for_exporters(&mut self, pending_bytes: impl Fn() -> u64) {
        if self.allowance.is_zero() {
            return;
        }

        let earned = self.resumed_at.elapsed() * WAIT_RATIO;
        self.allowance = (self.allowance + earned).min(ALLOWANCE_MAX);
        let limit = *self
            .pending_bytes_max
            .get_or_insert_with(|| pending_bytes() + AHEAD_BYTES);

        while !self.allowance.is_zero() && pending_bytes() > limit {
            sleep(POLL_INTERVAL).await;
            self.allowance = self.allowance.saturating_sub(POLL_INTERVAL);
        }
        self.resumed_at = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BATCHES: u32 = 100;
    const READ_TIME: Duration = Duration::from_millis(5);

    /// Reads batches of 1 MiB beside an older backlog. Returns the most batches that were pending,
    /// and the time spent waiting.
    async fn read_file(export_time: Duration) -> (u64, Duration) {
        let start = Instant::now();
        let mut pacer = ReadPacer::new();
        let mut peak = 0;

        for read in 1..=u64::from(BATCHES) {
            sleep(READ_TIME).await;
            let exported = || start.elapsed().div_duration_f64(export_time) as u64;
            let pending = || read.saturating_sub(exported());
            peak = peak.max(pending());
            pacer.wait_for_exporters(|| (500 + pending()) << 20).await;
        }
        (peak, start.elapsed() - READ_TIME * BATCHES)
    }

    #[tokio::test(start_paused = true)]
    async fn reader_stays_close_to_a_fast_exporter() {
        assert_eq!(read_file(READ_TIME * 3).await.0, 4);
        assert_eq!(read_file(READ_TIME).await.1, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_exporter_delays_the_reader_only_briefly() {
        for export_time in [READ_TIME * 20, Duration::from_secs(3600)] {
            let (_, waited) = read_file(export_time).await;
            assert!(waited < 2 * ALLOWANCE_MAX, "{waited:?}");
        }
    }
}
