//! The runtime of components that queue their input, and decide about it later.
//!
//! ```text
//! source -> InputBacklog -> worker -> StatefulProcessor -> OutputPath -> next components
//!                ^                      |           `-- Journal, in the same commit
//!                `-- other nodes <- Outbox, state transfer
//! ```
//!
//! A record is acknowledged only after the outputs that include it are durable.

mod backlog;
mod journal;
mod outbox;
mod output;
mod processor;
mod remainder;
mod runtime;
mod transfer;
mod waiting_input;
mod worker;

pub use backlog::InputBacklog;
pub use journal::{Journal, JournalReader};
pub use outbox::{CALL_INTERVAL, Outbox, Shard};
pub use output::{Checkpoint, Output, OutputPath, output_unit};
pub use processor::{FlushCause, Flushed, QueuedRecord, StatefulProcessor, Step};
pub use remainder::{read_progress_counter, read_remainders};
pub use runtime::{StatefulRuntime, TenantStates};
pub use transfer::{ExportRequest, MovableProcessor, SpanTransfer};
