//! Bounds the memory of all connections of one listener.
//!
//! Senders cannot be told to retry, so a connection that lacks memory stops reading.

use std::time::Duration;

use engine::batch::{MemoryBudget, MemoryReservation};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::sleep,
};

/// The size up to which an incomplete message is not charged, so that ordinary lines never wait.
const FREE_BYTES: usize = 8 << 10;

/// How often a connection checks whether memory has become free.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The memory that the connections of a listener share.
pub(super) struct ListenerMemory {
    process: MemoryBudget,
    /// The part of the process's budget that incomplete messages may use.
    incomplete: MemoryBudget,
    /// One permit for each byte of messages that are parsed but not durable.
    parsed: Semaphore,
    parsed_max: u32,
}

/// The memory of one connection's incomplete message, in the listener's and the process's budget.
pub(super) type IncompleteMessage = [MemoryReservation; 2];

impl ListenerMemory {
    pub(super) fn new(process: &MemoryBudget) -> Self {
        let parsed_max = u32::try_from(process.limit() / 4).unwrap_or(u32::MAX);
        Self {
            process: process.clone(),
            incomplete: MemoryBudget::new(process.limit() / 2),
            parsed: Semaphore::new(parsed_max as usize),
            parsed_max,
        }
    }

    pub(super) fn empty_message(&self) -> IncompleteMessage {
        [&self.incomplete, &self.process].map(|budget| budget.empty_reservation(None))
    }

    /// Waits until `message` covers `bytes`.
    pub(super) async fn resize(&self, message: &mut IncompleteMessage, bytes: usize) {
        let bytes = bytes.saturating_sub(FREE_BYTES) as u64;
        for reservation in message {
            reservation.shrink_to(bytes);
            while reservation.bytes() < bytes
                && reservation.grow(bytes - reservation.bytes()).is_err()
            {
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Whether incomplete messages use so much memory that stalled senders must release theirs.
    pub(super) fn is_scarce(&self) -> bool {
        self.incomplete.used() > self.incomplete.limit() / 2
    }

    /// Waits until a batch may be parsed into `bytes`. A batch above the limit runs alone.
    pub(super) async fn start_batch(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.parsed
            .acquire_many(bytes.min(self.parsed_max))
            .await
            .ok()
    }
}
