//! Adapts librdkafka, through the `rdkafka` crate, to async code.
//!
//! - [`consumer`] reads as a group member and commits offsets once the records are processed.
//! - [`producer`] writes records, and resumes a write that is retried.
//! - [`cluster`] queries topics, offsets and consumer groups.
//! - [`admin`] creates topics and reads their configuration.
//!
//! Nothing connects before its first use. Calls into librdkafka that can block run on detached
//! threads, so an unresponsive broker never delays a reload or shutdown for long.

pub mod admin;
pub mod cluster;
pub mod consumer;
mod context;
mod detached;
mod error;
mod partition;
pub mod producer;
pub mod sasl;
mod settings;
pub mod tls;
pub mod tunnel;

pub use cluster::ClusterClient;
pub use error::{BoxError, KafkaError};
pub use partition::{PartitionEnd, PartitionId};
pub use rdkafka::error::RDKafkaErrorCode as ErrorCode;
pub use settings::{ClusterSettings, IDLE_TIMEOUT};
