//! Bounds the memory of all connections of one listener.
//!
//! Senders cannot be told to retry, so a connection that lacks memory stops reading.

use engine::batch::{MemoryBudget, MemoryReservation};
use tokio::sync::{Semaphore, SemaphorePermit};

/// The size up to which an incomplete message is not charged, so that ordinary lines never wait.
const FREE_BYTES: usize = 8 << 10;

/// The memory that the connections of a listener share.
pub(super) struct ListenerMemory {
    process: MemoryBudget,
    /// The part of the process's budget that incomplete messages may use.
    incomplete: MemoryBudget,
    /// Lets one message exceed `incomplete`, because none could be completed once it is used up.
    overdraft: Semaphore,
    /// One permit for each byte of messages that are parsed but not durable.
    parsed: Semaphore,
    parsed_max: u32,
}

/// The memory of one connection's incomplete message.
pub(super) struct IncompleteMessage<'a> {
    shared: &'a ListenerMemory,
    in_listener: MemoryReservation,
    in_process: MemoryReservation,
    overdraft: Option<SemaphorePermit<'a>>,
}

impl ListenerMemory {
    pub(super) fn new(process: &MemoryBudget) -> Self {
        let parsed_max = u32::try_from(process.plan().parsed_messages).unwrap_or(u32::MAX);
        Self {
            process: process.clone(),
            incomplete: MemoryBudget::new(process.plan().incomplete_messages),
            overdraft: Semaphore::new(1),
            parsed: Semaphore::new(parsed_max as usize),
            parsed_max,
        }
    }

    pub(super) fn empty_message(&self) -> IncompleteMessage<'_> {
        IncompleteMessage {
            shared: self,
            in_listener: self.incomplete.empty_reservation(None),
            in_process: self.process.empty_reservation(None),
            overdraft: None,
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

impl IncompleteMessage<'_> {
    /// Waits until `bytes` are reserved.
    pub(super) async fn grow_to(&mut self, bytes: usize) {
        let shared = self.shared;
        let bytes = bytes.saturating_sub(FREE_BYTES) as u64;
        if self.overdraft.is_none() {
            tokio::select! {
                biased;
                () = self.in_listener.grow_to(bytes) => {}
                permit = shared.overdraft.acquire() => self.overdraft = permit.ok(),
            }
        }
        self.in_process.grow_to(bytes).await;
    }

    /// Releases all but `bytes`.
    pub(super) fn shrink_to(&mut self, bytes: usize) {
        let bytes = bytes.saturating_sub(FREE_BYTES) as u64;
        if bytes < self.in_process.bytes() {
            self.overdraft = None;
        }
        self.in_listener.shrink_to(bytes);
        self.in_process.shrink_to(bytes);
    }

    pub(super) fn is_charged(&self) -> bool {
        self.in_process.bytes() > 0
    }
}
