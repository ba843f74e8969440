//! Decides which requests of a throttled tenant are read in order to count their items.
//!
//! A client that backs off is counted exactly. A flood is mostly refused unread, and each such
//! request counts as large as the last one that was read.

use std::time::Duration;

use tokio::time::Instant;

use super::rate::RequestCost;
use crate::batch::Signal;

/// The rate at which refused data is read, and how far reading may run ahead of that rate.
const BYTES_PER_SECOND: f64 = 524_288.0;
const BURST: Duration = Duration::from_secs(8);

/// Accounts for the fixed cost of reading a request.
const REQUEST_BYTES_MIN: u64 = 16 << 10;

#[derive(Debug)]
pub(super) struct RefusalSampler {
    /// When the requests read so far are paid for.
    paid_until: Instant,
    last_bytes: u64,
    last_items: [u64; Signal::ALL.len()],
}

impl RefusalSampler {
    pub(super) fn new() -> Self {
        Self {
            paid_until: Instant::now(),
            last_bytes: 0,
            last_items: [1; Signal::ALL.len()],
        }
    }

    /// Records the size of a request that was read.
    pub(super) fn record_request(&mut self, cost: RequestCost) {
        self.last_bytes = cost.bytes;
        self.last_items[cost.signal as usize] = cost.items.max(1);
    }

    /// Returns whether the next request is to be read.
    pub(super) fn sample_request(&mut self) -> bool {
        let now = Instant::now();
        if self.paid_until >= now + BURST {
            return false;
        }

        let seconds = self.last_bytes.max(REQUEST_BYTES_MIN) as f64 / BYTES_PER_SECOND;
        self.paid_until = self.paid_until.max(now) + Duration::from_secs_f64(seconds);
        true
    }

    pub(super) fn estimate_items(&self, signal: Signal) -> u64 {
        self.last_items[signal as usize]
    }
}
