//! Admits commits within the [`crate::SharedDiskLimits`].
//!
//! The WAL can be far above these limits, after an upgrade or when another process fills the disk.
//! The excess is never deleted. A commit is admitted if one of these holds for each of its queues:
//!
//! 1. It fits the queue's fair share of the space within the limits. A queue of
//!    [`Pool::Staging`] has at least its share of the guaranteed bytes, whatever other pools hold.
//! 2. The queue holds little, and its pool's allowance for such queues has space.
//! 3. The queue's backlog has shrunk by twice the commit's size.
//! 4. The commit replaces as many bytes of expendable records, or of the oldest records of a
//!    destination with [`Policy::DropOldest`].

use crate::error::CommitError;
use crate::index::WalIndex;
use crate::log::group::{CommitGroup, CommitSubmission};
use crate::log::queue::{AdmissionMode, Queue};
use crate::log::writer::WalWriter;
use crate::options::Policy;
use crate::space::forecast::SpaceLimit;
use crate::space::pool::Pool;
use crate::space::shared_disk::SharedDiskSpace;

/// The allowances of all pools add up to the guaranteed bytes divided by this.
const ALLOWANCE_DIVISOR: u64 = 4;

/// Bytes that were evicted beyond the size of their commit, because only whole records can be
/// dropped. Later commits use them up before they evict more.
#[derive(Default)]
pub(crate) struct EvictionSurplus {
    expendable_bytes: u64,
    oldest_bytes: u64,
}

/// How a commit that exceeds the limits avoids growing the WAL.
#[derive(Default)]
struct Replacement {
    /// The queues that use their drain credit.
    draining: Vec<u32>,
    uses_expendable: bool,
    uses_oldest: bool,
}

impl WalWriter {
    /// Checks a commit that the budget and the disk's reserve have space for.
    pub(crate) fn admit_on_shared_disk(
        &mut self,
        group: &mut CommitGroup,
        submission: &CommitSubmission,
    ) -> Result<(), CommitError> {
        let Some(space) = group.shared_disk else {
            return Ok(());
        };

        let bytes = submission.bytes();
        let mut replacement = Replacement::default();
        for queue in submission.queues() {
            let mut index = self.shared.index();
            if index.fits_shared_disk(queue, bytes, space, group) {
                continue;
            }
            if index.update_drain_credit(queue.id, bytes, group) >= bytes {
                replacement.draining.push(queue.id);
                continue;
            }
            drop(index);

            if self.replace_expendable(queue.id, submission, space, group) {
                replacement.uses_expendable = true;
                continue;
            }
            let has_evicted = submission.may_evict() && self.replace_oldest(queue.id, bytes, group);
            self.shared.index().mark_full(queue.id, SpaceLimit::Share);
            if !has_evicted {
                return Err(CommitError::LogFull);
            }
            replacement.uses_oldest = true;
        }

        // Only now, so that the retries of a refused commit evict nothing more.
        let surplus = &mut self.eviction_surplus;
        if replacement.uses_expendable {
            surplus.expendable_bytes -= bytes;
        } else if replacement.uses_oldest {
            surplus.oldest_bytes -= bytes;
        }
        replacement.draining.sort_unstable();
        replacement.draining.dedup();
        for id in replacement.draining {
            if let Some(queue) = self.shared.index().queues.get_mut(&id) {
                queue.drain_credit.spend(bytes);
            }
        }
        Ok(())
    }

    /// Evicts expendable records until their surplus covers the commit, and returns whether it does.
    fn replace_expendable(
        &mut self,
        id: u32,
        submission: &CommitSubmission,
        space: SharedDiskSpace,
        group: &mut CommitGroup,
    ) -> bool {
        let bytes = submission.bytes();
        let missing = bytes.saturating_sub(self.eviction_surplus.expendable_bytes);
        if missing == 0 {
            return true;
        }

        let index = self.shared.index();
        let free = group.free_bytes_within(space);
        let scope = index.eviction_scope(id, bytes, submission.can_retry(), free, group);
        drop(index);

        let freed = self.drop_expendable(&scope, missing, missing);
        if freed > 0 {
            self.eviction_surplus.expendable_bytes += freed;
            group.measure(&self.shared.index());
        }
        freed >= missing
    }

    /// The same for the oldest records of a queue's destination, if its policy allows that.
    fn replace_oldest(&mut self, id: u32, bytes: u64, group: &mut CommitGroup) -> bool {
        let policy = self.shared.index().queue(id).map(|it| it.limits().policy);
        if policy != Some(Policy::DropOldest) {
            return false;
        }

        let missing = bytes.saturating_sub(self.eviction_surplus.oldest_bytes);
        if missing == 0 {
            return true;
        }
        let freed = self.drop_oldest_for(id, missing);
        if freed > 0 {
            self.eviction_surplus.oldest_bytes += freed;
            group.measure(&self.shared.index());
        }
        freed >= missing
    }
}

impl WalIndex {
    fn fits_shared_disk(
        &self,
        queue: &Queue,
        bytes: u64,
        space: SharedDiskSpace,
        group: &mut CommitGroup,
    ) -> bool {
        let free = group.free_bytes_within(space);
        queue.admission == AdmissionMode::Unlimited
            || free >= group.free_bytes()
            || self.fits_share(queue.id, bytes, queue.admission.is_transfer(), free, group)
            || self.fits_staging_guarantee(queue.id, bytes, space, group)
            || self.fits_allowance(queue.id, bytes, space, group)
    }

    /// Whether a staging queue's share of the guaranteed bytes would have space if the destinations
    /// were empty. Unlike a healthy destination, a healthy stateful component holds a lot of data.
    fn fits_staging_guarantee(
        &self,
        id: u32,
        bytes: u64,
        space: SharedDiskSpace,
        group: &mut CommitGroup,
    ) -> bool {
        if self.queue(id).and_then(|queue| queue.pool.as_ref()) != Some(&Pool::Staging) {
            return false;
        }
        let staged = self.usage(group).get(&Pool::Staging).held_bytes;
        let free = space.guaranteed_bytes().saturating_sub(staged);
        self.fits_share(id, bytes, false, free, group)
    }

    /// Whether a pool's queues that hold little have space for `bytes` more. This ignores all
    /// backlogs, so that a healthy destination or tenant keeps flowing.
    fn fits_allowance(
        &self,
        id: u32,
        bytes: u64,
        space: SharedDiskSpace,
        group: &mut CommitGroup,
    ) -> bool {
        let Some(queue) = self.queue(id) else {
            return true;
        };
        // One more for the staging pool.
        let pools = self.usage(group).destinations() + 1;
        let allowance = space.guaranteed_bytes() / ALLOWANCE_DIVISOR / pools;

        if let Some(pool) = &queue.expendable_in {
            let expendable = self.expendable_bytes(Some(pool));
            // Fewer bytes than the commit has cannot be replaced by it.
            return self.replaceable_bytes(queue) < bytes || expendable + bytes <= allowance;
        }
        if self.held_with_sibling(id, queue, group) + bytes > allowance {
            return false;
        }

        let members = self.queues.iter().filter(|(_, it)| it.pool == queue.pool);
        let held = members.map(|(id, it)| self.held_bytes(it) + group.added_to(*id).bytes);
        held.filter(|held| *held <= allowance).sum::<u64>() + bytes <= allowance
    }

    /// Returns the bytes that a queue may add because its backlog has shrunk.
    fn update_drain_credit(&mut self, id: u32, bytes: u64, group: &CommitGroup) -> u64 {
        let Some(queue) = self.queue(id).filter(|it| it.expendable_in.is_none()) else {
            return 0;
        };
        let held = self.held_with_sibling(id, queue, group);
        let sibling = self.stream_sibling(queue);
        let delivered = queue.delivered_bytes + sibling.map_or(0, |(_, it)| it.delivered_bytes);
        let queue = self.queues.get_mut(&id);
        queue.map_or(0, |it| it.drain_credit.update(held, delivered, bytes))
    }
}
