//! A Kafka client: consumer groups, a producer and cluster metadata.
//!
//! - [`cluster`] finds brokers, partition leaders and group coordinators. It keeps one connection
//!   per broker and reopens it after a failure. Requests on a connection are sequential, after TLS
//!   and SASL.
//! - [`consumer`] reads its assigned partitions and commits offsets once the records are processed.
//! - [`producer`] writes records to the partitions that their keys select.
//!
//! Messages are encoded by `kafka-protocol`, which is generated from Kafka's definitions. Protocol
//! versions are negotiated with each broker, so Kafka 2.1 and later and compatible brokers are
//! supported.

pub mod balance;
pub mod cluster;
pub mod compression;
pub mod consumer;
pub mod dial;
mod error;
pub mod groups;
pub mod producer;
pub mod records;
pub mod sasl;
#[cfg(feature = "stand-in")]
pub mod stand_in;
mod wire;

pub use cluster::{ClusterClient, ClusterSettings};
pub use error::{BoxError, KafkaError};
pub use kafka_protocol::{ResponseError, messages::ApiKey};

// Boxing the public futures compiles them once here instead of in every calling crate.
use async_recursion::async_recursion as boxed;
