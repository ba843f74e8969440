//! Expendable queues use the free part of a pool's share, and give it up when other records need it.
//!
//! They are not members of the pool, so they do not count towards the limits of its queues.

use crate::index::WalIndex;
use crate::index::pool::Pool;
use crate::index::state::QueueState;

impl WalIndex {
    /// The expendable queues of one pool, or of all.
    fn expendable_queues(&self, pool: Option<&Pool>) -> impl Iterator<Item = (&u32, &QueueState)> {
        let queues = self
            .expendable
            .iter()
            .filter_map(|id| Some((id, self.queue(*id)?)));
        queues.filter(move |(_, queue)| pool.is_none() || pool == queue.expendable_in.as_ref())
    }

    /// The bytes that the expendable queues of one pool, or of all, hold.
    pub(crate) fn expendable_bytes(&self, pool: Option<&Pool>) -> u64 {
        let queues = self.expendable_queues(pool);
        queues.map(|(_, queue)| self.held_bytes(queue)).sum()
    }

    /// The expendable queue that holds the most for its weight, and its bytes. A queue with a reader
    /// is skipped, because dropping records behind dispatched ones frees no space.
    pub(crate) fn largest_expendable(&self, pool: Option<&Pool>) -> Option<(u32, u64)> {
        let queues = self.expendable_queues(pool);
        let idle = queues.filter(|(_, queue)| !queue.has_reader);
        let (id, queue) =
            idle.max_by_key(|(_, queue)| self.held_bytes(queue).div_ceil(queue.weight.into()))?;
        Some((*id, self.held_bytes(queue))).filter(|(_, bytes)| *bytes > 0)
    }
}
