//! Exponential backoff between retries.
//!
//! backon calculates the growth. Its own jitter is not used, because that can double a delay beyond
//! the configured maximum.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};

/// How a delay is randomised, so that clients that failed together do not retry together.
#[derive(Clone, Copy, Debug)]
pub enum Jitter {
    /// No randomisation, for retries within the process.
    None,
    /// By up to half of the delay, but never below the initial delay or above the maximum.
    Bounded,
    /// By up to this fraction of the delay in either direction, like the Collector's
    /// `randomization_factor`.
    Fraction(f64),
}

/// A sequence of growing delays.
#[derive(Clone, Debug)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
    multiplier: f64,
    jitter: Jitter,
    failures: u32,
}

impl Backoff {
    /// Doubles from `initial` to `max`, with [`Jitter::Bounded`]. If they conflict, `max` applies.
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self {
            initial,
            max,
            multiplier: 2.0,
            jitter: Jitter::Bounded,
            failures: 0,
        }
    }

    /// Sets the factor by which the delay grows.
    #[must_use]
    pub const fn with_multiplier(self, multiplier: f64) -> Self {
        Self { multiplier, ..self }
    }

    /// Sets the jitter.
    #[must_use]
    pub const fn with_jitter(self, jitter: Jitter) -> Self {
        Self { jitter, ..self }
    }

    /// Counts a failure, and returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.delay_after(self.failures, rand::random())
    }

    /// Starts again from the initial delay.
    pub fn reset(&mut self) {
        self.failures = 0;
    }

    /// The delay after this many consecutive failures. `random`, from 0 to 1, selects the jitter, so
    /// that a simulation can supply a seeded value.
    pub fn delay_after(&self, failures: u32, random: f64) -> Duration {
        let base = self.base_delay(failures);
        let (shortest, longest) = match self.jitter {
            Jitter::None => return base,
            Jitter::Bounded => (
                (base / 2).max(self.initial).min(base),
                base.saturating_add(base / 2).min(self.max),
            ),
            Jitter::Fraction(fraction) => {
                let spread = take_fraction(base, fraction);
                (base - spread, base.saturating_add(spread))
            }
        };

        shortest + take_fraction(longest - shortest, random)
    }

    /// The delay after this many consecutive failures, before jitter.
    pub fn base_delay(&self, failures: u32) -> Duration {
        let delays = ExponentialBuilder::new()
            .with_min_delay(self.initial)
            .with_max_delay(self.max)
            .with_factor(self.multiplier as f32)
            .with_max_times(failures as usize)
            .build();

        let mut delay = self.initial;
        for next in delays.skip(1) {
            if next <= delay {
                break;
            }
            delay = next;
        }

        // backon calculates in `f32`. Timers round up, so its error would add a millisecond.
        let rounded = Duration::from_millis((delay.as_secs_f64() * 1000.0).round() as u64);
        rounded.max(self.initial).min(self.max)
    }
}

/// Unlike `Duration::mul_f64`, this never panics and never exceeds `whole`.
fn take_fraction(whole: Duration, fraction: f64) -> Duration {
    Duration::try_from_secs_f64(whole.as_secs_f64() * fraction.max(0.0))
        .map_or(whole, |part| part.min(whole))
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    fn backoff_in_millis(initial: u64, max: u64) -> Backoff {
        Backoff::new(Duration::from_millis(initial), Duration::from_millis(max))
    }

    #[test]
    fn delays_stay_in_their_ranges() {
        let bounded = backoff_in_millis(1000, 30_000);
        let exact = backoff_in_millis(200, 30_000).with_jitter(Jitter::None);
        let collector = backoff_in_millis(5000, 30_000)
            .with_multiplier(1.5)
            .with_jitter(Jitter::Fraction(0.5));

        for (backoff, failures, expected) in [
            (&bounded, 0, [1000, 1500]),
            (&bounded, 1, [1000, 1500]),
            (&bounded, 3, [2000, 6000]),
            (&bounded, u32::MAX, [15_000, 30_000]),
            (&exact, 1, [200, 200]),
            (&exact, 8, [25_600, 25_600]),
            (&exact, 9, [30_000, 30_000]),
            (&collector, 1, [2500, 7500]),
            (&collector, 2, [3750, 11_250]),
            (&collector, u32::MAX, [15_000, 45_000]),
            (&backoff_in_millis(1000, 1500), 2, [1000, 1500]),
            (&backoff_in_millis(1000, 10), 1, [10, 10]),
            (&backoff_in_millis(0, 1000), u32::MAX, [0, 0]),
        ] {
            let range = [0.0, 1.0].map(|random| backoff.delay_after(failures, random));
            assert_eq!(
                range,
                expected.map(Duration::from_millis),
                "{backoff:?}, {failures}"
            );
        }
    }

    #[test]
    fn unlimited_backoff_does_not_overflow() {
        for jitter in [Jitter::None, Jitter::Bounded, Jitter::Fraction(9.0)] {
            let backoff = Backoff::new(Duration::from_secs(1), Duration::MAX).with_jitter(jitter);
            assert!(backoff.delay_after(u32::MAX, 1.0) > Duration::from_secs(1 << 40));
        }
    }

    #[test]
    fn reset_restarts_the_sequence() {
        let mut backoff = backoff_in_millis(100, 300).with_jitter(Jitter::None);
        assert_eq!(
            [(); 3].map(|()| backoff.next_delay().as_millis()),
            [100, 200, 300]
        );

        backoff.reset();
        assert_eq!(backoff.next_delay().as_millis(), 100);
    }

    #[test]
    fn clients_do_not_retry_in_step() {
        let delays = [(); 10].map(|()| backoff_in_millis(1000, 30_000).next_delay());
        assert!(HashSet::from(delays).len() > 1);
    }
}
