//! Delays a group so that more commits can join it.
//!
//! An fsync costs as much CPU time as dozens of small requests, so it pays to wait for the callers
//! of the previous group to commit again. The writer sleeps meanwhile and only the last caller
//! wakes it, because a wakeup per caller would cost more than the commits.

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
const PROBE_CALLERS: usize = 8;

/// Counts submitted commits.
#[derive(Default)]
pub(crate) struct CommitCounter {
    count: AtomicU64,
    /// The count at which to wake the writer.
    awaited: AtomicU64,
    /// The number of groups that had several callers.
    shared_groups: AtomicU64,
    lock: Mutex<()>,
    reached: Condvar,
}

/// The commit count that the next group waits for, and its deadline.
pub(crate) struct LingerDeadline {
    count: u64,
    until: Instant,
}

impl CommitCounter {
    /// Records a commit in the writer's inbox.
    pub(crate) fn add(&self) {
        let count = self.count.fetch_add(1, Ordering::SeqCst) + 1;
        if count == self.awaited.load(Ordering::SeqCst) {
            // The writer holds the lock from checking the count until it sleeps.
            drop(self.lock.lock());
            self.reached.notify_one();
        }
    }

    /// Expects `callers` to commit again. A single caller is not awaited, because it may be the
    /// only one.
    pub(crate) fn expect(&self, callers: usize, max_wait: Duration) -> Option<LingerDeadline> {
        if callers <= 1 {
            return None;
        }

        let groups = self.shared_groups.fetch_add(1, Ordering::Relaxed) + 1;
        let callers = if groups.is_multiple_of(PROBE_INTERVAL) {
            callers.max(PROBE_CALLERS)
        } else {
            callers
        };
        Some(LingerDeadline {
            count: self.count.load(Ordering::SeqCst) + callers as u64,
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
        self.awaited.store(linger.count, Ordering::SeqCst);
        let are_missing = |(): &mut ()| self.count.load(Ordering::SeqCst) < linger.count;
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
                scope.spawn(|| (0..8).for_each(|_| arrivals.add()));
                arrivals.wait(&linger, 0);
                assert_eq!(arrivals.count.load(Ordering::SeqCst), 8 * round);
            });
        }
    }

    #[test]
    fn small_groups_sometimes_wait_for_new_callers() {
        let arrivals = CommitCounter::default();
        let expected = [2; 17].map(|callers| arrivals.expect(callers, VERY_LONG).unwrap().count);
        assert_eq!(expected[..15], [2; 15]);
        assert_eq!(expected[15..], [8, 2]);
    }

    #[test]
    fn wait_ends_at_the_deadline() {
        let arrivals = CommitCounter::default();
        let linger = arrivals.expect(2, Duration::from_millis(5)).unwrap();
        arrivals.add();
        arrivals.wait(&linger, 0);
        assert!(Instant::now() >= linger.until);
    }

    #[test]
    fn one_caller_and_large_groups_do_not_wait() {
        let arrivals = CommitCounter::default();
        assert!(arrivals.expect(1, VERY_LONG).is_none());
        arrivals.wait(&arrivals.expect(2, VERY_LONG).unwrap(), ENOUGH_BYTES);
    }
}
