//! A lock-free latency histogram of 7 kB with a relative error below 2%.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// Buckets per power of two, which bounds the error at 1/64.
const STEPS: u64 = 32;

/// Powers of two of microseconds. The last bucket is above one hour.
const POWERS: u64 = 28;

/// A histogram of durations that threads can update concurrently.
pub struct LatencyHistogram {
    buckets: Vec<AtomicU64>,
}

impl Default for LatencyHistogram {
    fn default() -> Self {
        Self {
            buckets: (0..STEPS * POWERS).map(|_| AtomicU64::new(0)).collect(),
        }
    }
}

impl LatencyHistogram {
    /// Records a duration.
    pub fn record(&self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.buckets[bucket_index(micros)].fetch_add(1, Relaxed);
    }

    /// Returns the number of recorded durations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.load(Relaxed)).sum()
    }

    /// Returns the quantile `share` (0 to 1), or zero if the histogram is empty.
    pub fn quantile(&self, share: f64) -> Duration {
        let rank = ((self.count() as f64 * share).ceil() as u64).max(1);
        let mut below = 0;
        for (index, bucket) in self.buckets.iter().enumerate() {
            below += bucket.load(Relaxed);
            if below >= rank {
                return Duration::from_micros(bucket_midpoint(index as u64));
            }
        }
        Duration::ZERO
    }
}

/// Buckets are one microsecond wide below `2 * STEPS` and grow with the value above that.
fn bucket_index(micros: u64) -> usize {
    let power = (micros / STEPS).checked_ilog2().map_or(0, u64::from);
    let index = power * STEPS + (micros >> power);
    index.min(STEPS * POWERS - 1) as usize
}

fn bucket_midpoint(index: u64) -> u64 {
    let power = (index / STEPS).saturating_sub(1);
    let low = (index - power * STEPS) << power;
    low + (1 << power) / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_within_two_percent() {
        for scale in [1, 10, 1000, 100_000] {
            let histogram = LatencyHistogram::default();
            for step in 1..=1000 {
                histogram.record(Duration::from_micros(step * scale));
            }
            for share in [0.001, 0.5, 0.99, 0.999, 1.0] {
                let exact = share * 1000.0 * scale as f64;
                let found = histogram.quantile(share).as_micros() as f64;
                let error = (found - exact).abs() / exact;
                assert!(error < 0.02, "{share} of {scale}: {found} for {exact}");
            }
        }
    }

    #[test]
    fn extremes_are_counted() {
        let histogram = LatencyHistogram::default();
        assert_eq!(histogram.quantile(0.5), Duration::ZERO);
        histogram.record(Duration::ZERO);
        histogram.record(Duration::MAX);
        assert_eq!(histogram.count(), 2);
        assert!(histogram.quantile(1.0) > Duration::from_secs(3600));
    }
}
