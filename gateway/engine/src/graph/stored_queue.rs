//! Access to the queue of a component without an instance of it.

use wal::offline::FindRemainder;

use crate::batch::QueueKey;

/// Reads the stored progress of a component in one of its queues, without changing it. Blocks.
pub type ReadProgress = fn(&StoredQueue<'_>) -> Result<FindRemainder, wal::Error>;

/// An input queue of a component that is not running.
#[derive(Debug)]
pub struct StoredQueue<'a> {
    /// The WAL that has it.
    pub wal: &'a wal::Wal,
    /// The ID of the component.
    pub component: &'a str,
    /// The signal and the tenant.
    pub key: QueueKey,
    /// The records.
    pub queue: wal::Queue,
}
