//! A write-ahead log (WAL) with one cursor per consumer.
//!
//! Records are opaque bytes with an item count. A commit appends any number of records, each to any
//! set of queues. It is atomic, and completes once it is fsynced. Concurrent commits form groups
//! that share one fsync. A queue dispatches its records in order through a [`Reader`], and they can
//! be acknowledged in any order. The queue's ledger balances at all times, including across
//! restarts.
//!
//! ```text
//!   commit ──┐                          ┌── tail ───────────────────── reader ── ack
//!   commit ──┼── group ── write, sync ──┤
//!   commit ──┘            (a segment)   └── buffer ── checkpoint ── RocksDB
//!                                              └──────────┬────────────┘
//!                                                         └─ reader ── ack      (with a backlog)
//! ```
//!
//! A record is stored once, in the *stream* of the set of queues that it goes to, with no
//! per-destination references. See the `index` module. The `space` module states when a commit is
//! admitted.
//!
//! The crate is independent of telemetry formats.

mod atomic_file;
mod clock;
mod error;
mod format;
mod index;
mod lockstep;
mod log;
pub mod offline;
mod options;
mod park_hook;
mod recovery;
mod space;
mod store;
#[cfg(test)]
mod tests;

pub use atomic_file::replace_file;
pub use clock::ClockReading;
pub use error::{CommitError, Error, OpenError};
pub use format::record::Record;
pub use index::counts::Counts;
pub use index::dedup::{Committed, RequestKey};
pub use index::ledger::{Outcome, REASON_BYTES_MAX, REASONS_MAX};
pub use lockstep::{enable_lockstep, spawn_blocking};
pub use log::counter::PersistentCounter;
pub use log::linger::Urgency;
pub use log::metrics::Latency;
pub use log::queue::{Position, Queue, QueueSet};
pub use log::reader::{Entry, Reader};
pub use log::stats::{QueueStats, WalStats};
pub use log::{Append, CommitOptions, NAME_BYTES_MAX, SHARED_BYTES_MIN, Wal};
pub use options::{
    COMMIT_BYTES_MAX, Options, PROGRESS_DELAY, Policy, QueueLimits, READ_CHUNK_BYTES,
    READ_CHUNK_BYTES_MIN,
};
pub use park_hook::on_thread_park;
pub use recovery::Recovery;
pub use recovery::corruption::Corruption;
pub use space::forecast::SpaceForecast;
pub use space::pool::Pool;
pub use space::shared_disk::{FreeSpace, GUARANTEED_BYTES, SharedDiskLimits};
