//! Checks a commit against the limits of its queues and of the WAL, in the order of the
//! [table](super).

use std::collections::BTreeMap;

use crate::clock::AgeClock;
use crate::error::CommitError;
use crate::index::WalIndex;
use crate::index::counts::Counts;
use crate::log::group::{CommitGroup, CommitSubmission};
use crate::log::queue::{AdmissionMode, Queue};
use crate::log::writer::WalWriter;
use crate::options::{Policy, QueueLimits};
use crate::space::forecast::SpaceLimit;
use crate::space::pool::Pool;

/// Why a commit does not fit.
#[derive(Debug, PartialEq, Eq)]
enum CommitRefusal {
    /// Eviction cannot help.
    Final(CommitError),
    /// The queue was removed.
    Removed { id: u32 },
    /// A queue would exceed its limits by this much.
    Queue { id: u32, over: Counts },
    /// The WAL would exceed its budget by this many bytes.
    Log { over: u64 },
    /// A queue's fair share has no space for the commit.
    Share { id: u32 },
}

impl WalWriter {
    /// Admits a commit, dropping other records first if necessary and allowed.
    pub(crate) fn admit(
        &mut self,
        group: &mut CommitGroup,
        submission: &CommitSubmission,
    ) -> Result<(), CommitError> {
        let bytes = submission.bytes();
        let mut compensated = Vec::new();
        loop {
            let refusal =
                match self
                    .shared
                    .index()
                    .admit(group, submission, &compensated, &self.shared.clock)
                {
                    Ok(()) => break,
                    Err(refusal) => refusal,
                };

            match refusal {
                CommitRefusal::Final(error) => return Err(error),
                CommitRefusal::Removed { id } => return Err(submission.removed(id)),
                CommitRefusal::Queue { id, over: excess } => {
                    let evicted = self.evict_for_limits(id, excess, submission.may_evict());
                    self.shared.index().mark_full(id, SpaceLimit::Queue);
                    evicted?;
                }
                CommitRefusal::Log { over: excess } => {
                    self.evict_for_budget(excess, group, submission.can_retry())?;
                }
                // The file system reports freed space late, so the commit replaces the dropped
                // records instead of being checked again, which would drop far too much.
                CommitRefusal::Share { id } => {
                    self.evict_for_share(id, bytes, group, submission)?;
                    compensated.push(id);
                }
            }
            group.measure(&self.shared.index());
        }

        // A commit that has replaced older records does not grow the WAL.
        if !compensated.is_empty() {
            return Ok(());
        }
        self.admit_on_shared_disk(group, submission)
    }
}

impl WalIndex {
    /// Checks whether a commit fits in addition to the group. The shares of the queues in
    /// `compensated` are not checked, because older records were dropped in exchange.
    fn admit(
        &self,
        group: &mut CommitGroup,
        submission: &CommitSubmission,
        compensated: &[u32],
        clock: &AgeClock,
    ) -> Result<(), CommitRefusal> {
        let appends = &submission.appends;
        let bytes = submission.bytes();
        let mut requested: BTreeMap<u32, Counts> = BTreeMap::new();
        // A share is always within the budget, so the budget only applies to queues without one.
        let mut needs_budget = false;
        for (queues, record) in appends {
            for &Queue { id, admission, .. } in queues.queues() {
                let queue = self.queue(id).ok_or(CommitRefusal::Removed { id })?;
                needs_budget |= queue.share_pool().is_none();
                match (admission, appends.len()) {
                    (AdmissionMode::Unlimited, _) => {}
                    // Most commits have one append, and need no totals.
                    (_, 1) => self.admit_queue(id, record.counts(), group, clock)?,
                    _ => *requested.entry(id).or_default() += record.counts(),
                }
            }
        }

        for (id, requested) in requested {
            self.admit_queue(id, requested, group, clock)?;
        }

        let free = group.free_bytes();
        for &Queue { id, admission, .. } in submission.queues() {
            let is_exempt = admission == AdmissionMode::Unlimited || compensated.contains(&id);
            let is_transfer = admission.is_transfer();
            // Before any eviction, which would only add to the garbage.
            if !is_exempt && !is_transfer && self.waits_for_maintenance(id, group) {
                return Err(CommitRefusal::Final(CommitError::CompactionBehind));
            }
            if !is_exempt && !self.fits_share(id, bytes, is_transfer, free, group) {
                return Err(CommitRefusal::Share { id });
            }
        }

        let Some(budget) = group.budget_bytes.filter(|_| needs_budget) else {
            return Ok(());
        };
        if bytes > budget {
            return Err(CommitRefusal::Final(CommitError::TooLarge {
                limit: budget,
            }));
        }
        match (group.live_bytes_max() + bytes).saturating_sub(budget) {
            0 => Ok(()),
            excess => Err(CommitRefusal::Log { over: excess }),
        }
    }

    /// Whether maintenance is behind, and the queue would add to a large backlog in its pool.
    fn waits_for_maintenance(&self, id: u32, group: &mut CommitGroup) -> bool {
        let (Some(limit), Some(queue)) = (group.backlog_bytes_max, self.queue(id)) else {
            return false;
        };
        match (&queue.pool, &queue.expendable_in) {
            (Some(pool), _) => self.usage(group).get(pool).pending.bytes > limit,
            (None, Some(pool)) => self.expendable_bytes(Some(pool)) > limit,
            (None, None) => false,
        }
    }

    /// Checks the limits that were configured for a queue.
    fn admit_queue(
        &self,
        id: u32,
        requested: Counts,
        group: &mut CommitGroup,
        clock: &AgeClock,
    ) -> Result<(), CommitRefusal> {
        let Some(queue) = self.queue(id) else {
            return Err(CommitRefusal::Removed { id });
        };
        let limits = queue.limits();
        if limits == QueueLimits::default() {
            return Ok(());
        }

        let sibling = self.stream_sibling(queue);
        let pending = match &queue.pool {
            Some(pool @ Pool::Destination(_)) if limits.policy == Policy::DropOldest => {
                self.usage(group).get(pool).pending
            }
            _ => {
                let pending_in = |(id, queue)| self.pending(queue) + group.added_to(id);
                pending_in((id, queue)) + sibling.map(pending_in).unwrap_or_default()
            }
        };

        let mut excess = Counts::default();
        for (limit, requested, pending, excess) in [
            (
                limits.bytes,
                requested.bytes,
                pending.bytes,
                &mut excess.bytes,
            ),
            (
                limits.records,
                requested.records,
                pending.records,
                &mut excess.records,
            ),
            (
                limits.items,
                requested.items,
                pending.items,
                &mut excess.items,
            ),
        ] {
            let Some(limit) = limit else { continue };
            *excess = match requested {
                requested if requested <= limit => (pending + requested).saturating_sub(limit),
                // Waiting for an empty queue instead would starve it behind smaller commits.
                _ if queue.pool.is_some() => (pending + 1).saturating_sub(limit.max(1)),
                _ => return Err(CommitRefusal::Final(CommitError::TooLarge { limit })),
            };
        }
        if excess != Counts::default() {
            return Err(CommitRefusal::Queue { id, over: excess });
        }

        let too_old = limits.age.is_some_and(|age| {
            let oldest = [Some(queue), sibling.map(|(_, state)| state)].into_iter();
            let oldest = oldest.flatten().filter_map(|queue| self.oldest(queue));
            limits.policy == Policy::Refuse && oldest.map(|time| clock.age(time)).max() > Some(age)
        });
        if too_old {
            let queue = queue.name.to_string();
            return Err(CommitRefusal::Final(CommitError::QueueFull { queue }));
        }
        Ok(())
    }
}
