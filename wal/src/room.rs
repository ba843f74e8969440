//! Making room: what the writer drops, where the operator says so, to admit a commit or because it
//! has grown too old.
//!
//! Only records that nobody was handed are dropped. One that a sender holds may be delivered this
//! very moment, and would be counted twice.

use std::time::Duration;

use tokio::time::Instant;

use crate::book::Book;
use crate::counts::Counts;
use crate::error::CommitError;
use crate::fair_share::Pool;
use crate::fetch;
use crate::group::{Group, Refusal, Submission};
use crate::ledger::Outcome;
use crate::options::{Policy, QueueLimits};
use crate::record::{Stored, to_millis};
use crate::state::QueueState;
use crate::writer::Writer;

/// The least that is dropped at once, so that an overfull queue is not read back for every commit ...
const DROP_BYTES: u64 = 1 << 20;

/// ... but no more than this part of a budget: a small one is not emptied for one record.
const DROP_PART: u64 = 8;

/// The reasons under which the oldest records are dropped to make room in a queue, by the limit that
/// it had reached.
const BUDGET_BYTES: &str = "budget_bytes";
const BUDGET_RECORDS: &str = "budget_records";
const BUDGET_ITEMS: &str = "budget_items";

/// The reason under which the oldest records are dropped to make room in the log.
const BUDGET_LOG: &str = "budget_log";

/// The reason under which records are dropped that are older than their queue allows.
const BUDGET_AGE: &str = "budget_age";

/// The reason under which records of an orphaned queue are dropped.
const ORPHANED: &str = "orphaned";

/// How often the eviction of orphaned queues is logged.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

/// How much room is to be made, and why.
#[derive(Clone, Copy)]
struct Room {
    wanted: Counts,
    reason: &'static str,
}

impl Room {
    /// A queue is over its limits by so much.
    fn of_queue(over: Counts, limits: QueueLimits) -> Self {
        let at_once = |over: u64, limit: Option<u64>, most: u64| match over {
            0 => 0,
            over => over.max(limit.map_or(0, |limit| (limit / DROP_PART).min(most))),
        };
        let reason = match (over.bytes, over.records) {
            (0, 0) => BUDGET_ITEMS,
            (0, _) => BUDGET_RECORDS,
            _ => BUDGET_BYTES,
        };
        let wanted = Counts {
            bytes: at_once(over.bytes, limits.bytes, DROP_BYTES),
            records: at_once(over.records, limits.records, u64::MAX),
            items: at_once(over.items, limits.items, u64::MAX),
        };
        Self { wanted, reason }
    }

    /// The log is over its budget by so many bytes.
    fn of_log(over: u64) -> Self {
        let wanted = Counts {
            bytes: over.max(DROP_BYTES),
            ..Counts::default()
        };
        Self {
            wanted,
            reason: BUDGET_LOG,
        }
    }
}

impl Book {
    /// The queues to drop from, in order, to make space in a queue. None unless its policy allows it.
    fn victims(&self, id: u32) -> Vec<u32> {
        let queue = self.queues.get(&id);
        match queue.filter(|queue| queue.limits.policy == Policy::DropOldest) {
            None => Vec::new(),
            Some(QueueState {
                pool: Some(pool @ Pool::Destination(_)),
                ..
            }) => self.largest_first(pool),
            Some(_) => self.oldest_first(id),
        }
    }
}

impl Writer {
    /// Admits a commit, after dropping what has to go to make room for it.
    pub(crate) fn admit(
        &mut self,
        group: &mut Group,
        submission: &Submission,
    ) -> Result<(), CommitError> {
        let now_ms = to_millis(std::time::SystemTime::now());
        let (bytes, mut compensated) = (submission.bytes(), Vec::new());
        loop {
            let refusal = match self
                .shared
                .book()
                .admit(group, submission, &compensated, now_ms)
            {
                Ok(()) => return Ok(()),
                Err(refusal) => refusal,
            };
            match refusal {
                Refusal::Final(error) => return Err(error),
                Refusal::Removed { id } => return Err(submission.removed(id)),
                Refusal::Queue { id, over } => self.evict_for_limits(id, over)?,
                Refusal::Log { over } => self.evict_for_budget(over)?,
                // The file system reports freed space late, so the commit replaces the dropped
                // records instead of being checked again, which would drop far too much.
                Refusal::Share { id } => {
                    self.evict_for_share(id, bytes)?;
                    compensated.push(id);
                }
            }
            group.measure(&self.shared.book());
        }
    }

    /// Makes space in a queue that is over its configured limits, if its policy allows that.
    fn evict_for_limits(&self, id: u32, over: Counts) -> Result<(), CommitError> {
        let book = self.shared.book();
        let Some(queue) = book.queues.get(&id) else {
            return Ok(());
        };
        let (name, room) = (queue.name.to_string(), Room::of_queue(over, queue.limits));
        let victims = book.victims(id);
        drop(book);
        if victims.into_iter().any(|id| self.drop_oldest(id, room)) {
            Ok(())
        } else {
            Err(CommitError::QueueFull { queue: name })
        }
    }

    /// Makes space in a WAL that is over its budget.
    fn evict_for_budget(&mut self, over: u64) -> Result<(), CommitError> {
        if self.evict_orphan(over) {
            return Ok(());
        }
        let may_drop = self.shared.options.policy == Policy::DropOldest;
        let slowest = may_drop.then(|| self.shared.book().slowest_queue());
        match slowest.flatten() {
            Some(id) if self.drop_oldest(id, Room::of_log(over)) => Ok(()),
            _ => Err(CommitError::LogFull),
        }
    }

    /// Drops at least `bytes` for a queue whose share is used up: from an orphaned queue, or from
    /// the queue's own destination if its policy allows that.
    fn evict_for_share(&mut self, id: u32, bytes: u64) -> Result<(), CommitError> {
        if self.evict_orphan(bytes) {
            return Ok(());
        }
        let book = self.shared.book();
        let held = book
            .queues
            .get(&id)
            .map_or(0, |queue| book.owed(queue).bytes);
        let victims = book.victims(id);
        drop(book);
        let mut room = Room::of_log(bytes);
        room.wanted.bytes = bytes.max(DROP_BYTES.min(held / DROP_PART));
        if victims.into_iter().any(|id| self.drop_oldest(id, room)) {
            Ok(())
        } else {
            Err(CommitError::LogFull)
        }
    }

    /// Drops the oldest records of an orphaned queue. Returns whether that freed `bytes`.
    pub(crate) fn evict_orphan(&mut self, bytes: u64) -> bool {
        let mut freed = 0;
        while freed < bytes.max(1) {
            let book = self.shared.book();
            let Some(id) = book.evictable_orphan() else {
                return false;
            };
            let (name, before) = (book.queues[&id].name.clone(), book.live_bytes());
            drop(book);
            let room = Room {
                reason: ORPHANED,
                ..Room::of_log(bytes)
            };
            if !self.drop_oldest(id, room) {
                return false;
            }
            self.shared.nudge();
            freed += before.saturating_sub(self.shared.book().live_bytes());
            if self
                .eviction_logged
                .is_none_or(|last| last.elapsed() >= WARN_INTERVAL)
            {
                self.eviction_logged = Some(Instant::now());
                tracing::warn!(
                    queue = &*name,
                    "the WAL is out of space; dropping the oldest data of a queue whose component \
                     is not in the configuration (reason=orphaned)"
                );
            }
            // Another orphan or a request in flight still holds these records. The next commit
            // goes on, so that one admission does not read a whole backlog.
            if freed == 0 {
                return false;
            }
        }
        true
    }

    /// Drops what a queue has that is older than that and was not handed out.
    pub(crate) fn expire(&self, id: u32, before_ms: u64) {
        self.drop_while(id, BUDGET_AGE, |stored| stored.accepted_ms < before_ms);
        self.shared.nudge();
    }

    /// Drops the oldest records of a queue that were not handed out, to make room; false when there
    /// was none.
    fn drop_oldest(&self, id: u32, room: Room) -> bool {
        let mut dropped = Counts::default();
        self.drop_while(id, room.reason, |stored| {
            let more = dropped.bytes < room.wanted.bytes
                || dropped.records < room.wanted.records
                || dropped.items < room.wanted.items;
            if more {
                dropped += stored.counts;
            }
            more
        });
        dropped.records > 0
    }

    /// Drops the records of a queue that were not handed out, oldest first, as long as `more` says.
    fn drop_while(&self, id: u32, reason: &str, mut more: impl FnMut(&Stored) -> bool) {
        let outcome = Outcome::Dropped { reason };
        loop {
            let mut book = self.shared.book();
            if book.queues.get(&id).is_none_or(QueueState::is_caught_up) {
                while let Some(front) = book.tail_front(id) {
                    if !more(front) {
                        break;
                    }
                    if let Some(out) = book.pop_tail(id) {
                        book.settle(id, out.sequence, outcome);
                    }
                }
                return;
            }
            let Some(reading) = book.reading(id, 0, 0) else {
                return;
            };
            drop(book);
            let Ok(chunk) = fetch::read(&self.shared, &reading) else {
                return;
            };
            let mut book = self.shared.book();
            // A reader that went away meanwhile has put back what lies before: that comes first.
            let is_behind = |queue: &QueueState| queue.next < reading.from;
            if book.queues.get(&id).is_none_or(is_behind) {
                continue;
            }
            for stored in &chunk.records {
                let wanted = book
                    .queues
                    .get(&id)
                    .is_some_and(|queue| queue.is_wanted(stored.place.sequence));
                if wanted && !more(stored) {
                    return;
                }
                // One that is settled already is passed here, too, or it would be missed behind it.
                if let Some(out) = book.hand_out(id, stored) {
                    book.settle(id, out.sequence, outcome);
                }
            }
            book.scanned(id, chunk.end);
        }
    }
}
