//! Corten: a telemetry gateway.
//!
//! ```text
//! main -> cli -> commands::run: load -> build -> run -> drain
//!                                `-> graph (engine) -> registry -> components -> net, delivery
//! ```

pub use engine::{
    batch, cluster, delivery, discovery, graph, ingest, ledger, net, relabel, services, telemetry,
    tenancy, trace_tracker,
};

pub mod admin;
pub mod alloy;
pub mod app;
mod batch_items;
pub mod cli;
pub mod commands;
mod error;
mod label_sets;
pub mod lsp;
mod query_check;
pub mod reference;
pub mod registry;
mod selector;
mod source_map;
mod test_mode;
pub mod usage;
