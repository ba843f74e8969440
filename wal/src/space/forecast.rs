//! Reports which queues are full, and when the others will have used up their share of the WAL.

use std::collections::HashMap;

use crate::index::WalIndex;
use crate::index::state::QueueState;
use crate::log::Wal;
use crate::log::group::CommitGroup;
use crate::options::{Policy, QueueLimits};
use crate::space::pool::Pool;

/// The remaining space of a queue.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SpaceForecast {
    /// Whether its [`QueueLimits`] refused its last commit, or dropped records for it.
    pub is_at_limit: bool,
    /// The seconds until it has used up its share. It is zero only while the share refuses commits
    /// or drops records, and infinite if the queue does not grow.
    pub seconds_until_share: f64,
}

/// The kind of limit that a commit exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SpaceLimit {
    Queue,
    Share,
}

/// The state of a queue when a commit did not fit. Sizes alone cannot show that a queue is full,
/// because that depends on the size of the commits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FullQueue {
    reached: SpaceLimit,
    pending_bytes: u64,
    limits: QueueLimits,
}

/// A queue and its sibling share one entry.
fn pair_id(id: u32, queue: &QueueState) -> u32 {
    queue.sibling.map_or(id, |sibling| sibling.min(id))
}

impl WalIndex {
    fn pending_with_sibling(&self, queue: &QueueState) -> u64 {
        let sibling = self.stream_sibling(queue);
        self.pending(queue).bytes + sibling.map_or(0, |(_, other)| self.pending(other).bytes)
    }

    /// Records that a commit did not fit a queue. Call it after any eviction for the commit.
    pub(crate) fn mark_full(&mut self, id: u32, reached: SpaceLimit) {
        let Some(queue) = self.queue(id) else { return };
        let full = FullQueue {
            reached,
            pending_bytes: self.pending_with_sibling(queue).max(1),
            limits: queue.limits(),
        };
        let key = pair_id(id, queue);
        self.full_queues.insert(key, full);
    }

    /// The limit that a queue has reached, unless it has shrunk since.
    fn reached_limit(&self, id: u32, queue: &QueueState) -> Option<SpaceLimit> {
        let full = self.full_queues.get(&pair_id(id, queue))?;
        let is_full =
            full.limits == queue.limits() && self.pending_with_sibling(queue) >= full.pending_bytes;
        is_full.then_some(full.reached)
    }

    /// Unmarks the queues that admitted a commit of `group`. A queue that drops its oldest records
    /// admits every commit, so it stays full until it shrinks.
    pub(crate) fn unmark_admitting(&mut self, group: &CommitGroup) {
        if self.full_queues.is_empty() {
            return;
        }
        for &id in group.added.keys() {
            if let Some(queue) = self.queue(id)
                && (queue.limits().policy != Policy::DropOldest
                    || self.reached_limit(id, queue).is_none())
            {
                let key = pair_id(id, queue);
                self.full_queues.remove(&key);
            }
        }
    }

    /// The number of growing queues that share a queue's newest records, which are stored once.
    fn growing_copies(&self, queue: &QueueState, growing: &HashMap<u32, f64>) -> usize {
        let streams = queue.cursors.keys().filter_map(|id| self.streams.get(id));
        let newest = streams.max_by_key(|stream| stream.head.sequence);
        let members = newest.into_iter().flat_map(|stream| &stream.members);
        let is_growing = |id: &&u32| {
            let member = self.queue(**id);
            member.is_some_and(|member| growing.contains_key(&pair_id(**id, member)))
        };
        members.filter(is_growing).count().max(1)
    }
}

impl Wal {
    /// Returns a forecast for each queue name, given the bytes per second by which that queue and
    /// its sibling grow. Unknown names only take space from the others.
    pub fn forecast(&self, growth: &[(String, f64)]) -> Vec<SpaceForecast> {
        let free = self.room().1;
        let mut index = self.shared().index();
        let WalIndex {
            full_queues,
            queues,
            ..
        } = &mut *index;
        full_queues.retain(|id, _| queues.contains_key(id));

        let find = |name: &str| {
            let id = index.queue_id(name)?;
            Some((id, index.queue(id)?))
        };
        let mut growing = HashMap::new();
        let mut pool_growth: HashMap<&Pool, f64> = HashMap::new();
        for (name, rate) in growth.iter().filter(|(_, rate)| *rate > 0.0) {
            if let Some((id, queue)) = find(name) {
                growing.insert(pair_id(id, queue), *rate);
                if let Some(pool) = &queue.pool {
                    *pool_growth.entry(pool).or_default() += rate;
                }
            }
        }
        let stored_growth = growth.iter().map(|(name, rate)| {
            rate / find(name).map_or(1, |(_, queue)| index.growing_copies(queue, &growing)) as f64
        });
        let wal_growth: f64 = stored_growth.sum();

        let mut group = CommitGroup::default();
        let mut forecast = |id: u32, queue: &QueueState, rate: f64| {
            let reached = index.reached_limit(id, queue);
            let seconds_until_share = match (free, &queue.pool) {
                _ if reached == Some(SpaceLimit::Share) => 0.0,
                (Some(0), _) if rate > 0.0 => 0.0,
                (Some(free), Some(pool)) if rate > 0.0 => {
                    let held = index.held_with_sibling(id, queue, &group);
                    let rates = [-wal_growth, pool_growth[pool], rate];
                    let usage = index.usage(&mut group);
                    let seconds = usage.seconds_until_share(queue, pool, free, held, rates);
                    seconds.max(f64::MIN_POSITIVE)
                }
                _ => f64::INFINITY,
            };
            SpaceForecast {
                is_at_limit: reached == Some(SpaceLimit::Queue),
                seconds_until_share,
            }
        };
        let unknown = SpaceForecast {
            is_at_limit: false,
            seconds_until_share: f64::INFINITY,
        };
        growth
            .iter()
            .map(|(name, rate)| {
                find(name).map_or(unknown, |(id, queue)| forecast(id, queue, *rate))
            })
            .collect()
    }
}
