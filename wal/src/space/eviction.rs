//! Drops records to admit a commit or because they have expired, where the configuration allows it.
//!
//! Only records that have not been dispatched are dropped. A dispatched record may be in the middle
//! of delivery and would be counted twice.

use std::time::Duration;

use tokio::time::Instant;

use crate::error::CommitError;
use crate::format::record::StoredRecord;
use crate::index::WalIndex;
use crate::index::counts::Counts;
use crate::index::ledger::Outcome;
use crate::index::state::QueueState;
use crate::log::fetch;
use crate::log::group::{CommitGroup, CommitSubmission};
use crate::log::writer::WalWriter;
use crate::options::{Policy, QueueLimits};
use crate::space::expendable::EvictionScope;
use crate::space::fair_share::is_short_of_space;
use crate::space::forecast::SpaceLimit;
use crate::space::pool::Pool;

/// Minimum bytes dropped at once, so that a full queue is not read for every commit.
const DROP_BYTES: u64 = 1 << 20;

/// The same where the excess is saved for later commits.
const DROP_BYTES_MIN: u64 = 16 << 10;

/// At most one part in this many of a budget is dropped at once, so that one record does not empty
/// a small queue.
const DROP_PART: u64 = 8;

/// The drop reasons for a queue's limits.
const BUDGET_BYTES: &str = "budget_bytes";
const BUDGET_RECORDS: &str = "budget_records";
const BUDGET_ITEMS: &str = "budget_items";

/// The drop reason for the WAL's budget.
const BUDGET_LOG: &str = "budget_log";

/// The drop reason for a queue's age limit.
const BUDGET_AGE: &str = "budget_age";

/// The drop reason for an orphaned queue.
const ORPHANED: &str = "orphaned";

/// How often the eviction of orphaned queues is logged.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

/// The amount to drop and the reason.
#[derive(Clone, Copy)]
struct EvictionPlan {
    amount: Counts,
    reason: &'static str,
}

impl EvictionPlan {
    /// For a queue that exceeds its limits by `excess`.
    fn for_queue(excess: Counts, limits: QueueLimits) -> Self {
        let batch_size = |excess: u64, limit: Option<u64>, maximum: u64| match excess {
            0 => 0,
            excess => excess.max(limit.map_or(0, |limit| (limit / DROP_PART).min(maximum))),
        };

        let reason = match (excess.bytes, excess.records) {
            (0, 0) => BUDGET_ITEMS,
            (0, _) => BUDGET_RECORDS,
            _ => BUDGET_BYTES,
        };
        let amount = Counts {
            bytes: batch_size(excess.bytes, limits.bytes, DROP_BYTES),
            records: batch_size(excess.records, limits.records, u64::MAX),
            items: batch_size(excess.items, limits.items, u64::MAX),
        };
        Self { amount, reason }
    }

    /// For a WAL that exceeds its budget by `excess` bytes.
    fn for_wal(excess: u64) -> Self {
        let amount = Counts {
            bytes: excess.max(DROP_BYTES),
            ..Counts::default()
        };
        Self {
            amount,
            reason: BUDGET_LOG,
        }
    }
}

impl WalIndex {
    /// The queues to drop from, in order, to make space in a queue. None unless its policy allows it.
    fn eviction_candidates(&self, id: u32) -> Vec<u32> {
        let queue = self.queue(id);
        match queue.filter(|queue| queue.limits().policy == Policy::DropOldest) {
            None => Vec::new(),
            Some(QueueState {
                pool: Some(pool @ Pool::Destination(_)),
                ..
            }) => self.largest_first(pool),
            Some(_) => self.oldest_first(id),
        }
    }
}

impl WalWriter {
    /// Makes space in a queue that is over its configured limits, if its policy allows that.
    pub(super) fn evict_for_limits(
        &self,
        id: u32,
        excess: Counts,
        may_evict: bool,
    ) -> Result<(), CommitError> {
        let index = self.shared.index();
        let Some(queue) = index.queue(id) else {
            return Ok(());
        };
        let name = queue.name.to_string();
        let plan = EvictionPlan::for_queue(excess, queue.limits());
        let victims = index.eviction_candidates(id);
        drop(index);

        if may_evict && victims.into_iter().any(|id| self.drop_oldest(id, plan)) {
            Ok(())
        } else {
            Err(CommitError::QueueFull { queue: name })
        }
    }

    /// Makes space in a WAL that is over its budget.
    pub(super) fn evict_for_budget(
        &mut self,
        excess: u64,
        group: &mut CommitGroup,
        can_retry: bool,
    ) -> Result<(), CommitError> {
        let capacity = group.free_bytes().saturating_add(group.live_bytes_max());
        let index = self.shared.index();
        let scope = index.scope_of_all_pools(can_retry, capacity, group);
        drop(index);
        if self.evict_expendable(&scope, excess) || !can_retry && self.evict_orphan(excess) {
            return Ok(());
        }

        let may_drop = self.shared.options.policy == Policy::DropOldest;
        let slowest = may_drop.then(|| self.shared.index().slowest_queue());
        match slowest.flatten() {
            Some(id) if self.drop_oldest(id, EvictionPlan::for_wal(excess)) => Ok(()),
            _ => Err(CommitError::LogFull),
        }
    }

    /// Makes some space on a full disk for the next commits.
    pub(crate) fn evict_for_disk(&mut self, can_retry: bool) {
        let index = self.shared.index();
        let mut group = CommitGroup::default();
        let scope = index.scope_of_all_pools(can_retry, index.live_bytes(), &mut group);
        drop(index);
        if !self.evict_expendable(&scope, 1) && !can_retry {
            self.evict_orphan(0);
        }
    }

    /// Drops at least `bytes` for a queue whose share is used up: from an expendable queue, from an
    /// orphaned queue if the WAL is short of space and the commit cannot be retried, or from the
    /// queue's own destination if its policy allows that.
    pub(super) fn evict_for_share(
        &mut self,
        id: u32,
        bytes: u64,
        group: &mut CommitGroup,
        submission: &CommitSubmission,
    ) -> Result<(), CommitError> {
        let index = self.shared.index();
        if index.queue(id).is_none() {
            return Ok(());
        }
        let can_retry = submission.can_retry();
        let free = group.free_bytes();
        let scope = index.eviction_scope(id, bytes, can_retry, free, group);
        let evicts_orphans =
            !can_retry && is_short_of_space(bytes, index.orphaned_bytes(), free, group);
        drop(index);

        if self.evict_expendable(&scope, bytes) || evicts_orphans && self.evict_orphan(bytes) {
            return Ok(());
        }

        let index = self.shared.index();
        let held_bytes = index
            .queues
            .get(&id)
            .map_or(0, |queue| index.pending(queue).bytes);
        let victims = index.eviction_candidates(id);
        drop(index);

        let mut plan = EvictionPlan::for_wal(bytes);
        plan.amount.bytes = bytes.max(DROP_BYTES.min(held_bytes / DROP_PART));
        let has_evicted =
            submission.may_evict() && victims.into_iter().any(|id| self.drop_oldest(id, plan));
        self.shared.index().mark_full(id, SpaceLimit::Share);
        if has_evicted {
            Ok(())
        } else {
            Err(CommitError::LogFull)
        }
    }

    /// Drops the oldest records of the largest expendable queues in a scope. Returns whether that
    /// freed `bytes`.
    fn evict_expendable(&self, scope: &EvictionScope, bytes: u64) -> bool {
        self.drop_expendable(scope, bytes, DROP_BYTES) >= bytes
    }

    /// Like [`Self::evict_expendable`], in steps of about `step_bytes`. Returns the freed bytes.
    pub(crate) fn drop_expendable(
        &self,
        scope: &EvictionScope,
        bytes: u64,
        step_bytes: u64,
    ) -> u64 {
        let step_bytes = step_bytes.clamp(DROP_BYTES_MIN, DROP_BYTES);
        let mut freed = 0;
        while freed < bytes {
            let index = self.shared.index();
            let Some((id, bytes_max)) = index.next_evictable(scope) else {
                break;
            };
            let evictable_bytes = index.evictable_bytes(scope);
            let bytes_before = index.expendable_bytes(None);
            drop(index);

            // Dropping records is pointless if the commit is refused all the same.
            if freed + evictable_bytes < bytes {
                break;
            }

            let mut plan = EvictionPlan::for_wal(bytes);
            plan.amount.bytes = (bytes_max / DROP_PART).clamp(1, step_bytes);
            if !self.drop_oldest(id, plan) {
                break;
            }
            self.shared.schedule_progress_write();
            freed += bytes_before.saturating_sub(self.shared.index().expendable_bytes(None));
        }
        freed
    }

    /// Drops about `bytes` to make space in a queue, if its policy allows that. Returns the dropped
    /// bytes.
    pub(crate) fn drop_oldest_for(&self, id: u32, bytes: u64) -> u64 {
        let victims = self.shared.index().eviction_candidates(id);
        let mut dropped = 0;
        for victim in victims {
            let mut plan = EvictionPlan::for_wal(bytes);
            plan.amount.bytes = (bytes - dropped).max(DROP_BYTES_MIN);
            dropped += self.drop_planned(victim, plan).bytes;
            if dropped >= bytes {
                break;
            }
        }
        dropped
    }

    /// Drops the oldest records of an orphaned queue. Returns whether that freed `bytes`.
    fn evict_orphan(&mut self, bytes: u64) -> bool {
        let mut freed = 0;
        while freed < bytes.max(1) {
            let index = self.shared.index();
            let Some(id) = index.evictable_orphan() else {
                return false;
            };
            let name = index.queues[&id].name.clone();
            let bytes_before = index.live_bytes();
            drop(index);

            let plan = EvictionPlan {
                reason: ORPHANED,
                ..EvictionPlan::for_wal(bytes)
            };
            if !self.drop_oldest(id, plan) {
                return false;
            }
            self.shared.schedule_progress_write();
            freed += bytes_before.saturating_sub(self.shared.index().live_bytes());

            if self
                .eviction_logged
                .is_none_or(|last| last.elapsed() >= WARN_INTERVAL)
            {
                self.eviction_logged = Some(Instant::now());
                tracing::warn!(
                    queue = &*name,
                    "the WAL is out of space for a source that cannot wait; dropping the oldest data \
                     of a queue that has no consumer (reason=orphaned)"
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

    /// Drops a queue's undispatched records that were accepted before the steady time `before_ms`.
    pub(crate) fn expire(&self, id: u32, before_ms: u64) {
        self.drop_while(id, BUDGET_AGE, |stored| {
            self.shared.clock.steady_ms(stored.accepted()) < before_ms
        });
        self.shared.schedule_progress_write();
    }

    /// Drops a queue's oldest undispatched records. Returns false if there were none.
    fn drop_oldest(&self, id: u32, plan: EvictionPlan) -> bool {
        self.drop_planned(id, plan).records > 0
    }

    fn drop_planned(&self, id: u32, plan: EvictionPlan) -> Counts {
        let mut dropped = Counts::default();
        self.drop_while(id, plan.reason, |stored| {
            let should_drop = dropped.bytes < plan.amount.bytes
                || dropped.records < plan.amount.records
                || dropped.items < plan.amount.items;
            if should_drop {
                dropped += stored.counts;
            }
            should_drop
        });
        dropped
    }

    /// Drops a queue's undispatched records, oldest first, while `should_drop` returns true.
    pub(super) fn drop_while(
        &self,
        id: u32,
        reason: &str,
        mut should_drop: impl FnMut(&StoredRecord) -> bool,
    ) {
        let outcome = Outcome::Dropped { reason };
        loop {
            let mut index = self.shared.index();
            if index.queue(id).is_none_or(QueueState::is_caught_up) {
                while let Some(front) = index.tail_front(id) {
                    if !should_drop(front) {
                        break;
                    }
                    if let Some(dispatched) = index.pop_tail(id) {
                        index.ack(id, dispatched.sequence, outcome);
                    }
                }
                return;
            }

            let Some(range) = index.plan_read(id, 0, 0) else {
                return;
            };
            drop(index);
            let Ok(chunk) = fetch::read(&self.shared, &range) else {
                return;
            };

            let mut index = self.shared.index();
            // A reader that was dropped meanwhile has rewound the queue, so start again from there.
            let is_behind = |queue: &QueueState| queue.next < range.from;
            if index.queue(id).is_none_or(is_behind) {
                continue;
            }

            for stored in &chunk.records {
                let is_pending = index
                    .queues
                    .get(&id)
                    .is_some_and(|queue| queue.is_wanted(stored.key.sequence));
                if is_pending && !should_drop(stored) {
                    // Otherwise every check for expired records would read this chunk again.
                    if let Some(queue) = index.queues.get_mut(&id) {
                        queue.unread_since = Some(stored.accepted());
                    }
                    return;
                }
                // Also advance past acknowledged records, or they would later be counted as
                // missing.
                if let Some(dispatched) = index.dispatch(id, stored) {
                    index.ack(id, dispatched.sequence, outcome);
                }
            }
            index.finish_scan(id, chunk.end);
        }
    }
}
