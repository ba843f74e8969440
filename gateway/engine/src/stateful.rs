//! The runtime of components that queue their input, and decide about it later.

mod backlog;
mod outbox;

pub use backlog::InputBacklog;
pub use outbox::{CALL_INTERVAL, Outbox, Shard};
