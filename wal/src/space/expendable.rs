//! Expendable queues use the free part of a pool's share, and give it up when other records need it.
//!
//! They are not members of the pool, so they do not count towards the limits of its queues. Up to
//! half of the share, those without a cap give way only to records that cannot be retried.

use std::collections::HashMap;

use crate::index::WalIndex;
use crate::index::state::QueueState;
use crate::log::group::CommitGroup;
use crate::space::fair_share::is_short_of_space;
use crate::space::pool::Pool;

/// The expendable records that a commit may evict.
#[derive(Clone, Debug, Default)]
pub(crate) struct EvictionScope {
    /// The pool whose queues are evicted, or `None` for all.
    pool: Option<Pool>,
    /// The bytes that stay in each pool's queues without a cap.
    protected_bytes: u64,
    /// The pool in which a new record may also replace protected ones.
    rotating: Option<Pool>,
}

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

    /// The bytes that the capped queues of one pool, or of all, hold.
    pub(crate) fn capped_bytes(&self, pool: Option<&Pool>) -> u64 {
        let queues = self.expendable_queues(pool);
        let capped = queues.filter(|(_, queue)| queue.is_capped);
        capped.map(|(_, queue)| self.held_bytes(queue)).sum()
    }

    /// What a new record of an expendable queue can replace in its pool.
    pub(crate) fn replaceable_bytes(&self, queue: &QueueState) -> u64 {
        let pool = queue.expendable_in.as_ref();
        if queue.is_capped {
            self.capped_bytes(pool)
        } else {
            self.expendable_bytes(pool)
        }
    }

    /// The expendable records of all pools, without the protected ones if the commit can be retried.
    pub(crate) fn scope_of_all_pools(
        &self,
        can_retry: bool,
        capacity: u64,
        group: &mut CommitGroup,
    ) -> EvictionScope {
        let mut scope = EvictionScope::default();
        if can_retry && !self.expendable.is_empty() {
            // The current share would shrink while other pools grow into the evicted space.
            scope.protected_bytes = self.usage(group).largest_share(capacity) / 2;
        }
        scope
    }

    /// What a commit of `bytes` to a queue may evict while `free` bytes are free.
    pub(crate) fn eviction_scope(
        &self,
        id: u32,
        bytes: u64,
        can_retry: bool,
        free: u64,
        group: &mut CommitGroup,
    ) -> EvictionScope {
        let capacity = free.saturating_add(group.live_bytes_max());
        let mut scope = self.scope_of_all_pools(can_retry, capacity, group);
        let queue = self.queue(id);
        if !is_short_of_space(bytes, self.expendable_bytes(None), free, group) {
            scope.pool = queue.and_then(QueueState::share_pool).cloned();
        }
        let uncapped = queue.filter(|queue| !queue.is_capped);
        scope.rotating = uncapped.and_then(|queue| queue.expendable_in.clone());
        scope
    }

    /// For each pool in the scope, the bytes without a cap that are not protected.
    fn unprotected_bytes(&self, scope: &EvictionScope) -> HashMap<&Pool, u64> {
        let mut pools: HashMap<&Pool, u64> = HashMap::new();
        for (_, queue) in self.expendable_queues(scope.pool.as_ref()) {
            if let Some(pool) = queue.expendable_in.as_ref().filter(|_| !queue.is_capped) {
                *pools.entry(pool).or_default() += self.held_bytes(queue);
            }
        }
        for (pool, bytes) in &mut pools {
            if scope.rotating.as_ref() != Some(*pool) {
                *bytes = bytes.saturating_sub(scope.protected_bytes);
            }
        }
        pools
    }

    /// The bytes that evictions within the scope can free.
    pub(crate) fn evictable_bytes(&self, scope: &EvictionScope) -> u64 {
        let uncapped: u64 = self.unprotected_bytes(scope).into_values().sum();
        uncapped + self.capped_bytes(scope.pool.as_ref())
    }

    /// The queue to evict from next, and the most bytes that it may drop. Capped queues are first,
    /// and then the one that holds the most for its weight. A queue with a reader is skipped, because
    /// dropping records behind dispatched ones frees no space.
    pub(crate) fn next_evictable(&self, scope: &EvictionScope) -> Option<(u32, u64)> {
        let unprotected = self.unprotected_bytes(scope);
        let queues = self.expendable_queues(scope.pool.as_ref());
        let candidates = queues.filter_map(|(id, queue)| {
            let held = self.held_bytes(queue);
            let bytes = if queue.is_capped {
                held
            } else {
                held.min(*unprotected.get(queue.expendable_in.as_ref()?)?)
            };
            let rank = (queue.is_capped, held.div_ceil(queue.weight.into()));
            (bytes > 0 && !queue.has_reader).then_some((rank, *id, bytes))
        });
        candidates.max().map(|(_, id, bytes)| (id, bytes))
    }
}
