//! Estimates from responses how many compressed bytes keep a link busy.

use std::time::Duration;

const WINDOW_MIN: f64 = 16_000.0;
const WINDOW_INITIAL: f64 = 64_000.0;

/// How long data may queue in the network, in seconds. It covers retransmissions, and it is also
/// how long a request of high priority waits behind others. Requests that fill the window can
/// double that.
const QUEUE_DELAY: f64 = 1.0;

/// The typical compression ratio of OTLP.
const RATIO_INITIAL: f64 = 8.0;

/// The measured properties of a link.
#[derive(Clone, Copy, Debug)]
pub(super) struct LinkEstimate {
    /// The compressed bytes that should be in flight.
    pub(super) window: f64,
    /// The window that the measured rate would allow, if there were enough data to confirm it.
    pub(super) capacity: f64,
    /// Uncompressed bytes per compressed byte.
    pub(super) ratio: f64,
    /// The lowest latency.
    pub(super) baseline: Option<Duration>,
}

impl Default for LinkEstimate {
    fn default() -> Self {
        Self {
            window: WINDOW_INITIAL,
            capacity: WINDOW_INITIAL,
            ratio: RATIO_INITIAL,
            baseline: None,
        }
    }
}

impl LinkEstimate {
    /// Records that requests of `delivered` bytes completed during one that took `latency`.
    pub(super) fn record_response(&mut self, delivered: u64, latency: Duration, was_full: bool) {
        let baseline = match self.baseline {
            Some(baseline) if self.window > WINDOW_MIN => baseline.min(latency),
            // If even the smallest window is slow, the receiver is slow and not the link.
            _ => latency,
        };
        self.baseline = Some(baseline);
        let seconds = latency.as_secs_f64();
        let target = baseline.as_secs_f64() + QUEUE_DELAY;
        let window = delivered as f64 * target / seconds.max(1e-6);
        self.capacity = self.capacity.max(window);
        if window > self.window {
            // A token bucket on the path lets a short burst pass at far more than its rate.
            self.window = window.min(self.window.max(4.0 * delivered as f64));
        } else if seconds > target && (was_full || seconds > 2.0 * target) {
            self.window = self.window.midpoint(window).max(WINDOW_MIN);
            self.capacity = self.window;
        }
    }

    /// Records the sizes of a request. Small ones compress badly, so they have less weight.
    pub(super) fn record_sizes(&mut self, plain: u64, compressed: u64) {
        let compressed = compressed.max(1) as f64;
        let weight = (compressed / self.window).min(0.5);
        self.ratio += weight * (plain as f64 / compressed - self.ratio);
    }

    pub(super) fn record_timeout(&mut self) {
        self.window = self.window.min(WINDOW_INITIAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_follows_the_rate_up_and_down() {
        let mut estimate = LinkEstimate::default();
        for rate in [12_500_000.0, 32_000.0, 250_000.0] {
            for _ in 0..20 {
                let latency = Duration::from_secs_f64((estimate.window / rate).max(0.2));
                estimate.record_response(estimate.window as u64, latency, true);
            }
            assert!(
                (1.1..1.3).contains(&(estimate.window / rate)),
                "{rate}: {estimate:?}"
            );
        }
    }
}
