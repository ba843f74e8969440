//! Distinct, increasing times for log records. Loki stores only one of the lines that have the same
//! stream, time and text.

use std::{
    ops::Range,
    sync::atomic::{AtomicU64, Ordering},
};

/// The times follow a clock that is set back by more than this. Otherwise, a clock that was once far
/// ahead would date all records in the future until a restart.
const STEP_BACK_NANOSECONDS_MAX: u64 = 10_000_000_000;

/// Assigns each Unix nanosecond at most once, to any number of threads.
#[derive(Debug)]
pub(super) struct UniqueTimestamps {
    /// The time after the last one that was assigned.
    next: AtomicU64,
}

impl UniqueTimestamps {
    pub(super) const fn new() -> Self {
        Self {
            next: AtomicU64::new(0),
        }
    }

    /// Returns `count` consecutive times, from `now` unless that is already assigned.
    pub(super) fn assign(&self, now: u64, count: u64) -> Range<u64> {
        let first = |next: u64| match next.checked_sub(now) {
            Some(..=STEP_BACK_NANOSECONDS_MAX) => next,
            _ => now,
        };
        let advance = |next| Some(first(next).saturating_add(count));
        let (Ok(next) | Err(next)) =
            self.next
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, advance);
        first(next)..first(next).saturating_add(count)
    }

    /// Starts again from the next clock reading.
    pub(super) fn reset(&self) {
        self.next.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_increase_unless_the_clock_is_set_far_back() {
        let times = UniqueTimestamps::new();
        assert_eq!(times.assign(100, 3), 100..103);
        assert_eq!(times.assign(100, 1), 103..104);
        assert_eq!(times.assign(50, 1), 104..105);

        let ahead = 2 * STEP_BACK_NANOSECONDS_MAX;
        assert_eq!(times.assign(ahead, 1), ahead..ahead + 1);
        assert_eq!(times.assign(200, 1), 200..201);
    }

    #[test]
    fn threads_with_the_same_clock_reading_get_distinct_times() {
        let times = UniqueTimestamps::new();
        let assign = || {
            (0..1000)
                .flat_map(|_| times.assign(7, 2))
                .collect::<Vec<_>>()
        };
        let mut assigned = std::thread::scope(|scope| {
            let other = scope.spawn(assign);
            [assign(), other.join().unwrap()].concat()
        });
        assigned.sort_unstable();
        assert!(assigned.into_iter().eq(7..4007));
    }
}
