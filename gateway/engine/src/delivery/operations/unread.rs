//! Extends an operation to the part of a queue that is only in the shared log.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{QueueAdmin, QueueContents, QueueOperation, QueueOperationError};
use crate::batch::QueueLocation;

/// How long and how often an operation waits for the log to copy more records.
const COPY_TIMEOUT: Duration = Duration::from_secs(60);
const COPY_POLL: Duration = Duration::from_millis(20);

impl QueueAdmin {
    /// Consumes a queue, and then the backlog that the log copies to it.
    pub(super) async fn consume_with_unread(
        &self,
        queue: &wal::Queue,
        operation: &QueueOperation,
        target: Option<&wal::Queue>,
        done: &mut QueueContents,
        records_max: u64,
    ) -> Result<(), QueueOperationError> {
        let shared_log = self.services.shared_log().get();
        let Some(fence) = shared_log.and_then(|shared_log| shared_log.fence(queue.name())) else {
            return self
                .consume(queue, operation, target, done, records_max)
                .await;
        };

        let mut progressed_at = Instant::now();
        loop {
            let is_last_round = fence.is_reached();
            let records_before = done.stats.records;
            done.end = queue.end();
            self.consume(queue, operation, target, done, records_max)
                .await?;

            let records = done.stats.records;
            if is_last_round || records >= records_max {
                return Ok(());
            }
            if records > records_before {
                progressed_at = Instant::now();
            } else if progressed_at.elapsed() >= COPY_TIMEOUT {
                return Err(QueueOperationError::UnreadBacklog(done.stats.items));
            }
            sleep(COPY_POLL).await;
        }
    }

    /// Fills `head` up to `limit` records with unread ones of average size.
    pub(super) fn estimate_unread_head(&self, head: &mut QueueContents, limit: u64) {
        let queue = head.key.queue_name(&head.destination, QueueLocation::First);
        if head.locations.contains(&QueueLocation::First)
            && let Some(unread) = self.services.shared_log().unread(&queue)
            && unread.records > 0
        {
            let records = unread.records.min(limit - head.stats.records);
            head.planned.set_unread(&queue, records);
            head.stats.records += records;
            head.stats.items += unread.items.saturating_mul(records) / unread.records;
            head.stats.bytes += unread.bytes / unread.records * records;
        }
    }
}
