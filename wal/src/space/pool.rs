//! The groups of queues that share the WAL's space.

use std::sync::Arc;

/// The group of queues with which a queue competes for space; see [`crate::Queue::join_pool`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Pool {
    /// The queues of one destination.
    Destination(Arc<str>),
    /// All queues whose readers commit the data to other queues of the same WAL.
    Staging,
}
