//! Amounts by the second of their arrival, and the rates that follow from them.

/// The length of a burst that passes, and the period over which rates are averaged.
pub(crate) const WINDOW_SECONDS: i64 = 5;

/// The longest interval between a sender's batches that is taken for steady traffic.
pub(crate) const INTERVAL_SECONDS_MAX: i64 = 60;

/// A longer lag is more likely a backlog, which says nothing about current traffic.
pub(crate) const LAG_SECONDS_MAX: i64 = 120;

/// Covers the longest interval, and the window before it.
pub(crate) type MinuteRing = SecondRing<{ (INTERVAL_SECONDS_MAX + WINDOW_SECONDS + 2) as usize }>;

/// Covers the current second, and the window before it.
pub(crate) type WindowRing = SecondRing<{ (WINDOW_SECONDS + 1) as usize }>;

/// Bytes by Unix second.
pub(crate) trait SecondAmounts {
    /// Returns 0 for a second that is unknown or forgotten.
    fn get(&self, second: i64) -> f64;

    /// The average over the window before `second`.
    fn rate_before(&self, second: i64) -> f64 {
        let window = second - WINDOW_SECONDS..second;
        window.map(|second| self.get(second)).sum::<f64>() / WINDOW_SECONDS as f64
    }

    /// The average up to `second`. That second may be incomplete, so it can only raise the result.
    fn rate_at(&self, second: i64) -> f64 {
        let gain = self.get(second) - self.get(second - WINDOW_SECONDS);
        self.rate_before(second) + gain.max(0.0) / WINDOW_SECONDS as f64
    }
}

/// One amount for each of the `N` seconds up to the newest one that was written.
#[derive(Debug)]
pub(crate) struct SecondRing<const N: usize> {
    newest: i64,
    amounts: [f64; N],
}

impl<const N: usize> Default for SecondRing<N> {
    fn default() -> Self {
        Self {
            newest: 0,
            amounts: [0.0; N],
        }
    }
}

impl<const N: usize> SecondRing<N> {
    fn index(second: i64) -> usize {
        second.rem_euclid(N as i64) as usize
    }

    fn contains(&self, second: i64) -> bool {
        (0..N as i64).contains(&(self.newest - second))
    }

    /// `amount` is negative for a refund. Has no effect on a second that is no longer covered.
    pub(crate) fn add(&mut self, second: i64, amount: f64) {
        for new in (self.newest + 1).max(second - N as i64)..=second {
            self.amounts[Self::index(new)] = 0.0;
        }
        self.newest = self.newest.max(second);
        if self.contains(second) {
            let sum = &mut self.amounts[Self::index(second)];
            *sum = (*sum + amount).max(0.0);
        }
    }
}

impl<const N: usize> SecondAmounts for SecondRing<N> {
    fn get(&self, second: i64) -> f64 {
        if self.contains(second) {
            self.amounts[Self::index(second)]
        } else {
            0.0
        }
    }
}

/// The highest recent value of a measurement.
#[derive(Debug, Default)]
pub(crate) struct HeldPeak {
    pub(crate) value: f64,
    /// The second of arrival after which any value replaces it.
    pub(crate) until: i64,
}

impl HeldPeak {
    /// Returns whether `value` is the new peak, which is then held for `hold_seconds`.
    pub(crate) fn record(&mut self, value: f64, now: i64, hold_seconds: i64) -> bool {
        /// Steady traffic varies a little, and must renew its peak before that expires.
        const RENEWAL: f64 = 0.9;

        let is_peak = value >= RENEWAL * self.value || now > self.until;
        if is_peak {
            self.value = value;
            self.until = now + hold_seconds;
        }
        is_peak
    }
}
