//! Delays a group so that more commits can join it.
//!
//! An fsync costs as much CPU time as dozens of small requests, so a group waits in two cases:
//!
//! - for the callers of the previous group to commit again, if there were several;
//! - for any other commits, if all of its own are [deferrable](Urgency::Deferrable).
//!
//! The writer sleeps meanwhile and only the last caller wakes it, because a wakeup per caller would
//! cost more than the commits.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::time::Instant;

/// A group of this size does not wait, because writing it costs more than the fsync.
const ENOUGH_BYTES: usize = 1 << 20;

/// One in this many groups waits for more callers than the previous one had. Callers that are
/// slower than the disk would otherwise never meet in one group.
const PROBE_INTERVAL: u64 = 16;

/// A larger group gains too little from more callers.
const ENOUGH_CALLERS: u64 = 8;

/// A commit of this size is never deferred, because the fsync is a small part of its cost.
const DEFERRABLE_BYTES_MAX: usize = 64 << 10;

/// How long after its arrival a deferrable commit is written at the latest.
const DEFERRAL_MAX: Duration = Duration::from_millis(5);

/// Whether a commit may wait to share an fsync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Urgency {
    /// The caller may have more data that waits for the result.
    #[default]
    Immediate,
    /// The commit may wait for up to 5 ms, if it is small.
    Deferrable {
        /// The start of that time.
        arrived: Instant,
    },
}

impl Urgency {
    /// The urgency of a commit of this size.
    pub(crate) fn for_size(self, bytes: usize) -> Self {
        if bytes < DEFERRABLE_BYTES_MAX {
            self
        } else {
            Self::Immediate
        }
    }

    /// How far a commit advances the [`CommitCounter`]. One immediate commit ends a deferral.
    fn weight(self) -> u64 {
        match self {
            Self::Immediate => ENOUGH_CALLERS,
            Self::Deferrable { .. } => 1,
        }
    }
}

/// Sums the weights of submitted commits.
#[derive(Default)]
pub(crate) struct CommitCounter {
    weight: AtomicU64,
    /// The weight at which to wake the writer.
    awaited: AtomicU64,
    /// The number of groups that had several callers.
    shared_groups: AtomicU64,
    lock: Mutex<()>,
    reached: Condvar,
}

/// The total weight that a group waits for, and its deadline.
pub(crate) struct LingerDeadline {
    weight: u64,
    until: Instant,
}

impl LingerDeadline {
    /// The wait of a group whose commits are all deferrable. `weight` is the counter's value before
    /// the inbox was emptied, so that no immediate commit goes unnoticed.
    pub(crate) fn of_deferral(weight: u64, group: impl Iterator<Item = Urgency>) -> Option<Self> {
        // A caller's clock can be ahead of the writer's if a test has paused it.
        let mut earliest = Instant::now();
        let mut missing = ENOUGH_CALLERS;
        for urgency in group {
            let Urgency::Deferrable { arrived } = urgency else {
                return None;
            };
            earliest = earliest.min(arrived);
            missing = missing.checked_sub(1)?;
        }
        Some(Self {
            weight: weight + missing,
            until: earliest + DEFERRAL_MAX,
        })
    }
}

impl CommitCounter {
    /// Records a commit in the writer's inbox.
    pub(crate) fn add(&self, urgency: Urgency) {
        let before = self.weight.fetch_add(urgency.weight(), Ordering::SeqCst);
        let added = before + 1..=before + urgency.weight();
        if added.contains(&self.awaited.load(Ordering::SeqCst)) {
            // The writer holds the lock from checking the weight until it sleeps.
            drop(self.lock.lock());
            self.reached.notify_one();
        }
    }

    pub(crate) fn weight(&self) -> u64 {
        self.weight.load(Ordering::SeqCst)
    }

    /// Expects the `callers` of immediate commits to commit again. A single caller is not awaited,
    /// because it may be the only one.
    pub(crate) fn expect(&self, callers: u64, max_wait: Duration) -> Option<LingerDeadline> {
        if callers <= 1 {
            return None;
        }

        let groups = self.shared_groups.fetch_add(1, Ordering::Relaxed) + 1;
        let callers = if groups.is_multiple_of(PROBE_INTERVAL) {
            callers.max(ENOUGH_CALLERS)
        } else {
            callers
        };
        Some(LingerDeadline {
            weight: self.weight() + callers * Urgency::Immediate.weight(),
            until: Instant::now() + max_wait,
        })
    }

    /// Sleeps until the expected commits arrive or the deadline passes, unless the group's `bytes`
    /// are enough.
    pub(crate) fn wait(&self, linger: &LingerDeadline, bytes: usize) {
        let remaining = linger.until.saturating_duration_since(Instant::now());
        if remaining.is_zero() || bytes >= ENOUGH_BYTES {
            return;
        }

        let mut guard = self.lock.lock();
        self.awaited.store(linger.weight, Ordering::SeqCst);
        let are_missing = |(): &mut ()| self.weight() < linger.weight;
        self.reached
            .wait_while_for(&mut guard, are_missing, remaining);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Long enough that a test which waits for it hangs.
    const VERY_LONG: Duration = Duration::from_secs(3600);

    #[test]
    fn the_last_caller_ends_the_wait() {
        let arrivals = CommitCounter::default();
        for round in 1..=500 {
            let linger = arrivals.expect(8, VERY_LONG).unwrap();
            std::thread::scope(|scope| {
                scope.spawn(|| (0..8).for_each(|_| arrivals.add(Urgency::Immediate)));
                arrivals.wait(&linger, 0);
                assert_eq!(arrivals.weight(), 8 * ENOUGH_CALLERS * round);
            });
        }
    }

    #[test]
    fn small_groups_sometimes_wait_for_new_callers() {
        let arrivals = CommitCounter::default();
        let expected = [2; 17].map(|callers| arrivals.expect(callers, VERY_LONG).unwrap());
        let expected = expected.map(|linger| linger.weight / Urgency::Immediate.weight());
        assert_eq!(expected[..15], [2; 15]);
        assert_eq!(expected[15..], [8, 2]);
    }

    #[test]
    fn wait_ends_at_the_deadline() {
        let arrivals = CommitCounter::default();
        let linger = arrivals.expect(2, Duration::from_millis(5)).unwrap();
        arrivals.add(Urgency::Immediate);
        arrivals.wait(&linger, 0);
        assert!(Instant::now() >= linger.until);
    }

    fn deferrable() -> Urgency {
        let arrived = Instant::now();
        Urgency::Deferrable { arrived }
    }

    #[test]
    fn deferral_ends_with_an_immediate_commit_or_a_full_group() {
        let arrivals = CommitCounter::default();
        for joining in [vec![Urgency::Immediate], vec![deferrable(); 7]] {
            for _ in 0..200 {
                let group = [deferrable()].into_iter();
                let mut linger = LingerDeadline::of_deferral(arrivals.weight(), group).unwrap();
                linger.until += VERY_LONG;
                let added: u64 = joining.iter().map(|urgency| urgency.weight()).sum();
                let total = arrivals.weight() + added;
                std::thread::scope(|scope| {
                    scope.spawn(|| joining.iter().for_each(|urgency| arrivals.add(*urgency)));
                    arrivals.wait(&linger, 0);
                    assert_eq!(arrivals.weight(), total);
                });
            }
        }
    }

    #[test]
    fn deferral_counts_from_the_earliest_arrival() {
        let arrived = Instant::now();
        let ahead = Urgency::Deferrable {
            arrived: arrived + VERY_LONG,
        };
        let group = [ahead, Urgency::Deferrable { arrived }];
        let linger = LingerDeadline::of_deferral(0, group.into_iter()).unwrap();
        assert_eq!(linger.until, arrived + Duration::from_millis(5));

        let linger = LingerDeadline::of_deferral(0, [ahead].into_iter()).unwrap();
        assert!(linger.until <= Instant::now() + DEFERRAL_MAX);
    }

    #[test]
    fn group_with_an_immediate_or_large_commit_is_not_deferred() {
        let is_deferred =
            |other| LingerDeadline::of_deferral(0, [deferrable(), other].into_iter()).is_some();
        assert!(is_deferred(deferrable().for_size((64 << 10) - 1)));
        assert!(!is_deferred(deferrable().for_size(64 << 10)));
        assert!(!is_deferred(Urgency::Immediate));
    }

    #[test]
    fn one_caller_and_large_groups_do_not_wait() {
        let arrivals = CommitCounter::default();
        assert!(arrivals.expect(1, VERY_LONG).is_none());
        arrivals.wait(&arrivals.expect(2, VERY_LONG).unwrap(), ENOUGH_BYTES);
    }
}
