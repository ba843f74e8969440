//! Keeps a moved backlog within the limits of its target.
//!
//! A move fills at most half of each limit. The other half is for live data, which would otherwise
//! be refused, be dropped, or evict the moved records.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use transport::backoff::{Backoff, Jitter};

use super::{FULL_TARGET_POLL, FULL_TARGET_TIMEOUT, QueueAdmin, QueueContents, QueueSelector};

/// A small queue empties quickly, so the first checks are frequent.
const FIRST_POLL: Duration = Duration::from_millis(5);

/// The records, items and bytes that one step of a move may still add to its target.
pub(super) struct StepAllowance([u64; 3]);

impl StepAllowance {
    pub(super) const UNLIMITED: Self = Self([u64::MAX; 3]);

    /// Deducts a record, and returns whether another may follow.
    pub(super) fn consume(&mut self, record: &wal::Record) -> bool {
        // An upper bound of the WAL's header.
        const OVERHEAD_BYTES: usize = 128;

        let bytes = record.payload.len() + record.attributes.len() + OVERHEAD_BYTES;
        self.deduct([1, record.items, bytes as u64]);
        self.has_space()
    }

    fn deduct(&mut self, amounts: [u64; 3]) {
        for (remaining, amount) in self.0.iter_mut().zip(amounts) {
            *remaining = remaining.saturating_sub(amount);
        }
    }

    fn has_space(&self) -> bool {
        !self.0.contains(&0)
    }
}

impl QueueAdmin {
    /// Waits until the queue `target` of `destination` is less than half full.
    pub(super) async fn wait_for_space(
        &self,
        destination: &str,
        target: &wal::Queue,
    ) -> Result<StepAllowance, wal::CommitError> {
        let deadline = Instant::now() + FULL_TARGET_TIMEOUT;
        let mut backoff = Backoff::new(FIRST_POLL, FULL_TARGET_POLL).with_jitter(Jitter::None);
        while Instant::now() < deadline {
            if let Some(allowance) = self
                .allowance(destination, target)
                .filter(StepAllowance::has_space)
            {
                return Ok(allowance);
            }
            sleep(backoff.next_delay()).await;
        }

        let queue = target.name().to_owned();
        Err(wal::CommitError::QueueFull { queue })
    }

    /// Returns `None` while a reload replaces the destination.
    fn allowance(&self, destination: &str, target: &wal::Queue) -> Option<StepAllowance> {
        let limits = self.services.queues().limits(destination)?.queue;
        let sizes = [limits.records, limits.items, limits.bytes];
        if sizes == [None; 3] {
            return Some(StepAllowance::UNLIMITED);
        }

        let (_, key) = crate::batch::QueueKey::parse(target.name())?;
        let is_shared = limits.policy == wal::Policy::DropOldest;
        let selector = QueueSelector {
            component: Some(destination.to_owned()),
            ..QueueSelector::default()
        };
        let mut queues = self.list(&selector);
        queues.retain(|queue| queue.destination == destination && (is_shared || queue.key == key));
        // An open queue has its size in the units of the WAL, which is larger behind a batch processor.
        let sizes = queues.iter().fold(sizes, |[records, items, bytes], queue| {
            let own = queue.stats.limits;
            [
                records.max(own.records),
                items.max(own.items),
                bytes.max(own.bytes),
            ]
        });

        let mut allowance =
            StepAllowance(sizes.map(|size| size.map_or(u64::MAX, |size| size.div_ceil(2))));
        for queue in queues {
            allowance.deduct([queue.stats.records, queue.stats.items, queue.stats.bytes]);
        }
        Some(allowance)
    }

    /// Whether `destination` would drop records for their age that their source keeps.
    pub(super) fn would_expire(&self, source: &QueueContents, destination: &str) -> bool {
        let age = source.stats.oldest.map_or(Duration::ZERO, |oldest| {
            self.services.wal().age_after_move(oldest)
        });
        let expires_at = |destination: &str| {
            let limits = self
                .services
                .queues()
                .limits(destination)
                .unwrap_or_default()
                .queue;
            limits.policy == wal::Policy::DropOldest && limits.age.is_some_and(|limit| age >= limit)
        };
        expires_at(destination) && !expires_at(&source.destination)
    }
}
