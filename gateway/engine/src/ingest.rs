//! Ingest: routes a source's batches to the nodes that own them, and commits them to the WAL.
//!
//! ```text
//! source -> ShardRouter -> Intake -> ports -> QueueSender or InputBacklog -> staged records
//!                            `-- commit: one fsynced group -----------------------'
//! ```

mod component_lifetime;
mod dedup;
mod intake;
mod minority;
mod router;
mod routing_counters;
mod split_context;

pub(crate) use component_lifetime::{PROGRESS_PREFIX, WAITING_INPUT_PREFIX, remove_journal};
pub use dedup::DEFAULT_DEDUPLICATION_WINDOW;
pub use intake::{AcceptedBatch, Intake, in_own_buffer};
pub use router::{RouterRegistration, ShardFormat, ShardRouter};
pub use routing_counters::RoutingCounters;
pub use split_context::SplitContext;
