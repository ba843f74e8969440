//! The runtime of components that queue their input, and decide about it later.

mod backlog;
mod outbox;
mod transfer;

pub use backlog::InputBacklog;
pub use outbox::{CALL_INTERVAL, Outbox, Shard};
pub use transfer::{ExportRequest, SpanTransfer};
