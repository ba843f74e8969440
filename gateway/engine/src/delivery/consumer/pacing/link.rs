//! Limits the bytes in flight to what the link to the backend carries within the request timeout.
//!
//! Requests that time out waste the bandwidth they used, so a backlog sent too eagerly over a slow
//! link never arrives. The window is sized from the measured throughput, and halves on a timeout.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The smallest window, and the size below which requests are not split for failing.
pub(crate) const BYTES_MIN: u64 = 64 << 10;

/// The throughput in bytes per second that is assumed until the first response.
const INITIAL_RATE: f64 = 100_000.0;

/// The share of the time between the fastest response and the timeout that transfers may use.
const TARGET_SHARE: f64 = 1.0 / 3.0;

/// A failure after this share of the timeout is a timeout. A gRPC server may report the deadline
/// slightly before the client does.
const TIMEOUT_SHARE: f64 = 0.9;

/// A congestion window, in uncompressed bytes.
#[derive(Debug)]
pub(crate) struct LinkWindow {
    /// The request timeout in seconds; infinite if there is none.
    timeout: f64,
    state: Mutex<LinkState>,
}

#[derive(Debug)]
struct LinkState {
    bytes: u64,
    in_flight: u64,
    /// The latency of a small request, in seconds.
    baseline: f64,
    has_timed_out: bool,
}

/// One request in flight.
pub(crate) struct InFlightTransfer<'a> {
    link: &'a LinkWindow,
    bytes: u64,
    /// The bytes in flight when it started, including its own.
    load: u64,
    start: Instant,
}

impl LinkWindow {
    /// A window for requests with this timeout. Without a timeout it is unlimited.
    pub(crate) fn new(timeout: Option<Duration>) -> Self {
        let timeout = timeout.map_or(f64::INFINITY, |timeout| timeout.as_secs_f64());
        let state = LinkState {
            bytes: ((timeout * INITIAL_RATE) as u64).max(BYTES_MIN),
            in_flight: 0,
            baseline: f64::INFINITY,
            has_timed_out: false,
        };
        Self {
            timeout,
            state: Mutex::new(state),
        }
    }

    /// The bytes that may be in flight. A single request may exceed it.
    pub(crate) fn bytes(&self) -> u64 {
        self.state.lock().bytes
    }

    /// The size up to which records are merged, so that two requests can overlap.
    pub(super) fn merge_bytes(&self) -> u64 {
        (self.bytes() / 2).max(BYTES_MIN)
    }

    /// The size above which a single record is split. That costs recompression, so it is done only
    /// on a link that has timed out.
    pub(crate) fn split_bytes(&self) -> Option<u64> {
        let state = self.state.lock();
        state.has_timed_out.then_some(state.bytes)
    }

    pub(crate) fn start(&self, bytes: u64) -> InFlightTransfer<'_> {
        let mut state = self.state.lock();
        state.in_flight += bytes;
        InFlightTransfer {
            link: self,
            bytes,
            load: state.in_flight,
            start: Instant::now(),
        }
    }
}

impl InFlightTransfer<'_> {
    pub(crate) fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Resizes the window after the backend processed the request.
    pub(crate) fn completed(self) {
        let timeout = self.link.timeout;
        let seconds = self.elapsed().as_secs_f64();
        if timeout.is_infinite() {
            return;
        }
        let mut state = self.link.state.lock();
        // If even the smallest window is slow, the backend is slow and not the link.
        let is_minimal = state.bytes <= 2 * BYTES_MIN;
        if seconds < state.baseline || is_minimal {
            state.baseline = seconds;
        }
        let target = state.baseline + (timeout - state.baseline) * TARGET_SHARE;
        let estimate = (self.load as f64 * target / seconds.max(1e-6)) as u64;
        if seconds <= target {
            state.bytes = state.bytes.max(estimate);
        } else if self.load >= state.bytes / 2 {
            state.bytes = state.bytes.min(estimate).max(BYTES_MIN);
        }
    }

    /// Halves the window if the failure was a timeout, and returns whether it was.
    pub(crate) fn failed(self) -> bool {
        let timed_out = self.elapsed().as_secs_f64() >= self.link.timeout * TIMEOUT_SHARE;
        if timed_out {
            let mut state = self.link.state.lock();
            state.bytes = state.bytes.min(self.load / 2).max(BYTES_MIN);
            state.has_timed_out = true;
        }
        timed_out
    }
}

impl Drop for InFlightTransfer<'_> {
    fn drop(&mut self) {
        self.link.state.lock().in_flight -= self.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);

    /// Fills the window this many times over a link with this latency and rate in bytes per second.
    async fn saturate_link(link: &LinkWindow, rounds: u32, latency: f64, rate: f64) {
        for _ in 0..rounds {
            let bytes = link.bytes().min(20 << 20);
            let transfer = link.start(bytes);
            let duration = Duration::from_secs_f64(latency + bytes as f64 / rate);
            assert!(duration < TIMEOUT, "{bytes} bytes time out");
            tokio::time::sleep(duration).await;
            transfer.completed();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn window_follows_a_slow_link_without_timeouts() {
        let link = LinkWindow::new(Some(TIMEOUT));
        saturate_link(&link, 50, 0.05, 250_000.0).await;
        assert!((400_000..1_000_000).contains(&link.bytes()), "{link:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn window_opens_on_a_fast_link_even_if_the_backend_becomes_slow() {
        let link = LinkWindow::new(Some(TIMEOUT));
        saturate_link(&link, 1, 0.01, 1e9).await;
        assert!(link.bytes() > 20 << 20, "{link:?}");
        let link = LinkWindow::new(Some(TIMEOUT));
        link.state.lock().baseline = 0.01;
        saturate_link(&link, 40, 3.0, 1e9).await;
        assert!(link.bytes() > 20 << 20, "{link:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn first_timeout_halves_the_window() {
        let link = LinkWindow::new(Some(TIMEOUT));
        assert!(!link.start(400_000).failed());
        assert_eq!((link.bytes(), link.split_bytes()), (500_000, None));
        let transfer = link.start(400_000);
        tokio::time::sleep(TIMEOUT).await;
        assert!(transfer.failed());
        assert_eq!((link.bytes(), link.split_bytes()), (200_000, Some(200_000)));
    }
}
