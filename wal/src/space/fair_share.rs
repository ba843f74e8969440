//! Fair shares of the WAL's space between destinations, and between the queues of a destination.
//!
//! The shares are dynamic thresholds, as in the shared buffers of network switches: a pool may grow
//! until it holds a fixed multiple of the space that is still free. No pool can use up the WAL, and
//! nothing has to be configured or recomputed when the disk or the set of queues changes.
//!
//! | Pools | Most that one pool can hold |
//! |---|---|
//! | 1 | everything |
//! | 2 | 3/4 |
//! | 3 | 2/3 |
//! | many | 1/2 |
//!
//! The same rule divides a pool between its queues, except that a single queue stops at 15/16.

use std::collections::HashMap;
use std::sync::Weak;

use crate::index::WalIndex;
use crate::index::counts::Counts;
use crate::index::state::QueueState;
use crate::log::group::CommitGroup;
use crate::options::Policy;
use crate::space::pool::Pool;

/// The fraction of a pool that its only queue leaves free for tenants that have not sent yet. The
/// only pool leaves as much of the WAL for a destination that replaces it.
const QUEUE_HEADROOM_MIN: f64 = 1.0 / 16.0;

/// Staged data leaves the WAL only through another commit, so it never takes more than half.
const STAGING_HEADROOM: f64 = 0.5;

/// Queues with little data divide this fraction of the free space, whatever their pools hold.
const SMALL_QUEUES_DIVISOR: u64 = 8;

/// The WAL is nearly full when no more than this fraction of it is free.
const NEARLY_FULL_DIVISOR: u64 = 8;

/// Space used by the queues of one pool.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PoolUsage {
    queues: u64,
    /// Bytes above the cursors, including acknowledged records that cannot be deleted yet.
    pub(super) held_bytes: u64,
    pub(crate) pending: Counts,
}

/// Space used by every pool. Measuring visits every queue, so it is done at most once per group,
/// and only when space is short.
#[derive(Debug, Default)]
pub(crate) struct UsageByPool {
    pools: HashMap<Pool, PoolUsage>,
    destinations: u64,
    busy_queues: u64,
}

impl UsageByPool {
    fn measure(index: &WalIndex, group: &CommitGroup) -> Self {
        let mut usage = Self::default();
        for (id, queue) in &index.queues {
            let Some(pool) = &queue.pool else { continue };
            let added = group.added_to(*id);
            let held_bytes = index.held_bytes(queue) + added.bytes;
            let pool_usage = usage.pools.entry(pool.clone()).or_default();
            pool_usage.queues += 1;
            pool_usage.held_bytes += held_bytes;
            pool_usage.pending += index.pending(queue) + added;
            usage.busy_queues += u64::from(held_bytes > 0);
        }

        for pool in index.reserved_shares.iter().filter_map(Weak::upgrade) {
            usage.pools.entry(Pool::clone(&pool)).or_default();
        }
        let destinations = usage.pools.keys().filter(|pool| **pool != Pool::Staging);
        usage.destinations = destinations.count() as u64;
        usage
    }

    pub(crate) fn get(&self, pool: &Pool) -> PoolUsage {
        self.pools.get(pool).copied().unwrap_or_default()
    }

    pub(crate) fn destinations(&self) -> u64 {
        self.destinations
    }

    /// The most that one destination can hold of `capacity`.
    pub(crate) fn largest_share(&self, capacity: u64) -> u64 {
        allowed_bytes(capacity, 0, headroom(self.destinations))
    }

    fn headroom_of(&self, pool: &Pool) -> f64 {
        match pool {
            Pool::Destination(_) => headroom(self.destinations),
            Pool::Staging => STAGING_HEADROOM,
        }
    }

    /// The seconds until [`WalIndex::fits_share`] fails for a queue that holds `held` bytes.
    /// `rates` has the growth per second of the free space, of the pool and of the queue.
    pub(super) fn seconds_until_share(
        &self,
        queue: &QueueState,
        pool: &Pool,
        free: u64,
        held: u64,
        rates: [f64; 3],
    ) -> f64 {
        let usage = self.get(pool);
        let allowed = |free: f64, held: f64, headroom: f64| free - (free + held) * headroom;
        let margins = |[free, pool_held, held]: [f64; 3]| {
            let pool_free = allowed(free, pool_held, self.headroom_of(pool));
            [
                allowed(pool_free, held, queue_headroom(usage, queue)),
                allowed(free, pool_held, QUEUE_HEADROOM_MIN),
                free / (SMALL_QUEUES_DIVISOR * (self.busy_queues + 1)) as f64 - held,
            ]
        };

        // The margins are linear, so the same function gives their rates.
        let now = margins([free, usage.held_bytes, held].map(|bytes| bytes as f64));
        let change = margins(rates);
        let until = |margin: usize| now[margin].max(0.0) / -change[margin];
        until(0).min(until(1)).max(until(2))
    }

    pub(crate) fn add(&mut self, pool: &Pool, counts: Counts) {
        if let Some(usage) = self.pools.get_mut(pool) {
            usage.held_bytes += counts.bytes;
            usage.pending += counts;
        }
    }
}

/// The fraction of the space that one of `competitors` must leave to the others. Half of the space
/// is divided equally, and the other half goes to the first that needs it.
fn headroom(competitors: u64) -> f64 {
    competitors.saturating_sub(1) as f64 / (2 * competitors.max(1)) as f64
}

/// The headroom that lets a queue hold `weight` times as much at the same free space.
fn weight_headroom(headroom: f64, weight: u32) -> f64 {
    headroom / (headroom + f64::from(weight) * (1.0 - headroom))
}

/// The fraction of its pool's space that a queue must leave to the other queues.
fn queue_headroom(pool: PoolUsage, queue: &QueueState) -> f64 {
    weight_headroom(headroom(pool.queues), queue.weight).max(QUEUE_HEADROOM_MIN)
}

/// The bytes that a holder of `held` bytes may add while `free` bytes are free.
fn allowed_bytes(free: u64, held: u64, headroom: f64) -> u64 {
    let reserved = (free as f64 + held as f64) * headroom;
    free.saturating_sub(reserved as u64)
}

/// Whether a commit of `bytes` justifies evicting queues of other pools that hold `evictable` bytes:
/// the WAL is nearly full, or they hold more than is free. A share can be used up while most of the
/// WAL is free.
pub(crate) fn is_short_of_space(
    bytes: u64,
    evictable: u64,
    free: u64,
    group: &CommitGroup,
) -> bool {
    let capacity = free.saturating_add(group.live_bytes_max());
    free.saturating_sub(bytes) <= evictable.max(capacity / NEARLY_FULL_DIVISOR)
}

impl QueueState {
    /// The pool whose share the queue uses, as a member or as an expendable queue.
    pub(crate) fn share_pool(&self) -> Option<&Pool> {
        self.pool.as_ref().or(self.expendable_in.as_ref())
    }
}

impl WalIndex {
    /// The usage of all pools, including the commits already admitted to `group`.
    pub(crate) fn usage<'g>(&self, group: &'g mut CommitGroup) -> &'g UsageByPool {
        let usage = group.usage.take();
        let usage = usage.unwrap_or_else(|| UsageByPool::measure(self, group));
        group.usage.insert(usage)
    }

    /// Whether a queue's share has space for `bytes` more while `free` bytes are free. A queue
    /// outside any pool has no share to exceed.
    pub(crate) fn fits_share(
        &self,
        id: u32,
        bytes: u64,
        is_transfer: bool,
        free: u64,
        group: &mut CommitGroup,
    ) -> bool {
        let Some(queue) = self.queue(id) else {
            return true;
        };
        let Some(pool) = queue.share_pool() else {
            return true;
        };

        // With the largest headroom at both levels, the allowance is (free - 3 * held) / 4.
        if group.live_bytes_max().saturating_add(bytes) <= free / 4 {
            return true;
        }
        if queue.expendable_in.is_some() {
            return self.fits_free_share(queue, pool, bytes, free, group);
        }

        let held = self.held_with_sibling(id, queue, group);
        // A transfer frees its source, so refusing all of them would deadlock a full WAL.
        if is_transfer && (held == 0 || *pool == Pool::Staging && held + bytes <= free) {
            return true;
        }

        let usage = self.usage(group);
        let pool_usage = usage.get(pool);
        // An idle pool admits one commit of any size, so a shortage is never permanent.
        if pool_usage.held_bytes == 0 {
            return true;
        }
        if held + bytes <= free / SMALL_QUEUES_DIVISOR / (usage.busy_queues + 1) {
            return true;
        }

        let pool_free = allowed_bytes(free, pool_usage.held_bytes, usage.headroom_of(pool));
        bytes <= allowed_bytes(pool_free, held, queue_headroom(pool_usage, queue))
            && bytes <= allowed_bytes(free, pool_usage.held_bytes, QUEUE_HEADROOM_MIN)
    }

    /// Whether a pool's share has space for `bytes` more in one of its expendable queues.
    fn fits_free_share(
        &self,
        queue: &QueueState,
        pool: &Pool,
        bytes: u64,
        free: u64,
        group: &mut CommitGroup,
    ) -> bool {
        let expendable = self.expendable_bytes(Some(pool));
        let usage = self.usage(group);
        let headroom = usage.headroom_of(pool).max(QUEUE_HEADROOM_MIN);
        let held = usage.get(pool).held_bytes + expendable;
        let share = allowed_bytes(free.saturating_add(held), 0, headroom);

        // The first records, and the protected ones, replace those of a member that has used up the
        // share.
        let is_protected = !queue.is_capped && expendable + bytes <= share / 2;
        if is_protected || self.replaceable_bytes(queue) < bytes {
            return bytes <= free;
        }
        bytes <= allowed_bytes(free, held, headroom)
    }

    /// See [`crate::Wal::has_spare_space`].
    pub(crate) fn has_spare_space(&self, target: &Pool, bytes: u64, live: u64, free: u64) -> bool {
        let margin = free.saturating_add(live) / NEARLY_FULL_DIVISOR;
        if live.saturating_add(bytes) <= margin {
            return true;
        }

        let free = free.saturating_sub(bytes).saturating_sub(margin);
        let mut usage = UsageByPool::measure(self, &CommitGroup::default());
        let target_usage = usage.pools.entry(target.clone()).or_default();
        target_usage.queues += 1;
        target_usage.held_bytes += bytes;

        let would_evict = |queue: &QueueState| {
            let evicts = queue.limits().policy == Policy::DropOldest;
            queue.pool.as_ref().filter(|_| evicts).is_some_and(|pool| {
                let pool_usage = usage.get(pool);
                let pool_free = allowed_bytes(free, pool_usage.held_bytes, usage.headroom_of(pool));
                let sibling = self.stream_sibling(queue);
                let held = self.held_bytes(queue)
                    + sibling.map_or(0, |(_, sibling_queue)| self.held_bytes(sibling_queue));
                allowed_bytes(pool_free, held, headroom(pool_usage.queues)) == 0
            })
        };
        free > 0 && !self.queues.values().any(|queue| would_evict(queue))
    }

    /// The queues of a pool that have pending records, largest first.
    pub(crate) fn largest_first(&self, pool: &Pool) -> Vec<u32> {
        let members = self.queues.iter();
        let members = members.filter(|(_, queue)| queue.pool.as_ref() == Some(pool));
        let sizes = members.map(|(id, queue)| (self.pending(queue).bytes, *id));
        let mut sizes: Vec<_> = sizes.filter(|(bytes, _)| *bytes > 0).collect();
        sizes.sort_unstable_by(|a, b| b.cmp(a));
        let ids = sizes.into_iter();
        ids.flat_map(|(_, id)| self.oldest_first(id)).collect()
    }

    /// The bytes that orphaned queues hold. Records that several of them share count once.
    pub(crate) fn orphaned_bytes(&self) -> u64 {
        let orphans = self.backlogs().filter(|(_, queue)| queue.is_orphaned);
        let mut streams: HashMap<u32, u64> = HashMap::new();
        for (id, cursor) in orphans.flat_map(|(_, queue)| queue.cursors.iter()) {
            let total = self.streams.get(id).map_or(0, |it| it.head.total.bytes);
            let held = streams.entry(*id).or_default();
            *held = total.saturating_sub(cursor.below.bytes).max(*held);
        }
        streams.into_values().sum()
    }

    /// The budget, or up to an eighth more if orphaned queues fill most of it. They never drain, so the other queues
    /// would otherwise have too little space to keep flowing.
    pub(crate) fn budget_with_orphans(&self, budget: u64, live: u64) -> u64 {
        let margin = budget / NEARLY_FULL_DIVISOR;
        if live.saturating_add(margin) <= budget {
            return budget;
        }
        budget.max(self.orphaned_bytes().min(budget).saturating_add(margin))
    }

    /// An orphaned queue whose oldest records no other queue needs, so that dropping them frees space.
    pub(crate) fn evictable_orphan(&self) -> Option<u32> {
        let holds_space = |queue: &QueueState| {
            queue.cursors.iter().any(|(stream, cursor)| {
                let Some(state) = self.streams.get(stream) else {
                    return false;
                };
                let members = state.members.iter().filter_map(|id| self.queues.get(id));
                let in_use = members.filter(|member| !member.is_orphaned);
                let needed = in_use.filter_map(|member| member.cursors.get(stream));
                let needed_from = needed.map(|cursor| cursor.below.bytes).min();
                cursor.below.bytes < needed_from.unwrap_or(state.head.total.bytes)
            })
        };

        let orphans = self.queues.iter().filter(|(_, queue)| queue.is_orphaned);
        let orphans = orphans.filter(|(_, queue)| holds_space(queue));
        let oldest = orphans.min_by_key(|(_, queue)| queue.cursor());
        oldest.map(|(id, _)| *id)
    }

    /// Bytes above the cursors of a queue and its sibling, including those in `group`.
    pub(crate) fn held_with_sibling(
        &self,
        id: u32,
        queue: &QueueState,
        group: &CommitGroup,
    ) -> u64 {
        let held_by = |(id, queue)| self.held_bytes(queue) + group.added_to(id).bytes;
        held_by((id, queue)) + self.stream_sibling(queue).map_or(0, held_by)
    }

    /// Bytes above a queue's cursor.
    pub(crate) fn held_bytes(&self, queue: &QueueState) -> u64 {
        let streams = queue.cursors.iter();
        let held = streams.filter_map(|(id, cursor)| {
            let total = self.streams.get(id)?.head.total.bytes;
            Some(total.saturating_sub(cursor.below.bytes))
        });
        held.sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_competitor_leaves_the_others_their_guaranteed_part() {
        for (competitors, most) in [(1, 1200), (2, 900), (3, 800), (600, 601)] {
            let allowed = allowed_bytes(1200, 0, headroom(competitors));
            assert!(allowed.abs_diff(most) <= 1, "{competitors}: {allowed}");
            let rest = allowed_bytes(1200 - most, most, headroom(competitors));
            assert!(rest <= 1, "{competitors}: {rest}");
        }
    }
}
