//! Load generators, mock backends, fault injection and an oracle that accounts for every item.
//!
//! This crate does not depend on the gateway's code. The system under test is any command that
//! speaks OTLP. It is judged by what was sent, acknowledged and delivered:
//!
//! ```text
//! generate -> load -> client ==OTLP==> system under test ==OTLP==> backend
//!                        |                   |                        |
//!               numbers acknowledged     process, usage        numbers that came
//!                        '----------------> oracle <------------------'
//!                                             |
//!                                          verdict
//! ```
//!
//! The OTLP parsers here are deliberately independent of the gateway's: see [`DeliveredItems`].

pub mod action;
pub mod backend;
pub mod bench;
mod bitmap;
pub mod client;
mod cluster;
pub mod cluster_outage;
mod compress;
mod counters;
mod delivery;
pub mod demo;
mod error;
pub mod faults;
pub mod fetch;
pub mod generate;
mod histogram;
mod item_kind;
pub mod ledger;
pub mod load;
mod number;
pub mod oracle;
pub mod pipelines;
pub mod ports;
mod power;
pub mod process;
mod protocols;
pub mod report;
mod rpc;
pub mod scenario;
pub mod scrape;
mod signal;
mod sink;
mod skim;
pub mod sut;
pub mod system;
pub mod tenants;
pub mod test_bed;
pub mod throughput;
pub mod traffic;
pub mod units;
mod usage;
mod verdict;
mod wire;

pub use compress::{BODY_BYTES_MAX, BodyEncoding};
pub use delivery::{CheckLevel, DeliveredItems, SequenceRun};
pub use error::Error;
pub use histogram::LatencyHistogram;
pub use item_kind::ItemKind;
pub use number::ItemNumber;
pub use oracle::DeliveryOracle;
pub use power::{PowerPhase, PowerState};
pub use signal::Signal;
pub use usage::{HandleCounts, ResourceUsage};
pub use verdict::{ACKED_MIN, DeliveryVerdict};
pub use wire::DecodeError;
