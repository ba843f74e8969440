//! The runtime that components are built on.
//!
//! ```text
//! batch, discovery, relabel, states, telemetry <- net, trace_tracker <- cluster, ledger, storage <- tenancy <- services <- graph <- delivery <- ingest <- stateful
//! ```

pub mod batch;
pub mod cluster;
pub mod delivery;
pub mod discovery;
mod error;
pub mod graph;
pub mod ingest;
pub mod ledger;
pub mod net;
mod panic;
pub mod relabel;
pub mod services;
pub mod stateful;
mod states;
mod storage;
pub mod task;
pub mod telemetry;
pub mod tenancy;
pub mod text;
pub mod trace_tracker;

/// Makes an async function return a boxed future. Use it on functions that other crates call:
/// otherwise each crate that awaits the function compiles it again, with everything it awaits.
pub use async_recursion::async_recursion as boxed;
