//! A client of Kafka: groups that read topics, writing to them, and what a cluster tells of itself.
//!
//! ```text
//!  Cluster ── finds brokers, leaders, coordinators
//!     └── Line ── a connection to one broker, made anew when it breaks
//!           └── wire: TLS and SASL, then requests and answers, one after the other
//!
//!  consumer ── a member of a group: reads what it is given, and says how far when that is safe
//!  producer ── writes records, each to the partition that its key says
//! ```
//!
//! Messages are written and read by `kafka-protocol`, which is made from Kafka's own definitions. What is spoken is
//! agreed on with each broker, so that it works from Kafka 2.1 on, and with those that only look like Kafka.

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

pub use cluster::{Cluster, Settings};
pub use error::Error;
pub use kafka_protocol::{ResponseError, messages::ApiKey};

// What other crates await is compiled here, and not in each of them.
use async_recursion::async_recursion as boxed;
