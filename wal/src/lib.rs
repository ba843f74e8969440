//! A durable log with a cursor for each consumer.
//!
//! Records are opaque bytes with a number of items. A commit appends any number of records, each to
//! any set of queues; it is atomic, and answered when it is synced to disk. Commits of all callers
//! are gathered into groups that share one sync. A queue hands its records out in order through a
//! [`Reader`], each is settled in any order, and the queue's account of items balances at every
//! moment and across restarts.
//!
//! ```text
//!   commit ──┐                          ┌── tail ───────────────────── reader ── settle
//!   commit ──┼── group ── write, sync ──┤
//!   commit ──┘            (a segment)   └── buffer ── checkpoint ── RocksDB
//!                                              └──────────┬────────────┘
//!                                                         └─ reader ── settle      (one that is behind)
//! ```
//!
//! The surprising decision: a record is stored once, in the *stream* of the set of queues it goes
//! to, and there are no references for each destination. See the `book` module.
//!
//! The crate knows nothing of telemetry, and needs no particular async runtime.

mod error;
mod format;
mod index;
mod log;
pub mod offline;
mod options;
mod recovery;
mod store;
#[cfg(test)]
mod tests;

pub use error::{CommitError, Error, OpenError};
pub use format::record::Record;
pub use index::counters::Tally;
pub use index::counts::Counts;
pub use index::dedup::{Committed, RequestKey};
pub use index::fair_share::Pool;
pub use index::ledger::{Outcome, REASON_BYTES_MAX, REASONS_MAX};
pub use log::metrics::Latency;
pub use log::queue::{Position, Queue, QueueSet};
pub use log::reader::{Entry, Reader};
pub use log::stats::{LogStats, QueueStats};
pub use log::{Append, Log, NAME_BYTES_MAX, SHARED_BYTES_MIN};
pub use options::{
    COMMIT_BYTES_MAX, Options, PROGRESS_DELAY, Policy, QueueLimits, READ_CHUNK_BYTES,
    READ_CHUNK_BYTES_MIN,
};
pub use recovery::Recovery;
pub use recovery::corruption::Damage;
