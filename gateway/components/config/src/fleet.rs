//! Serves configurations to edges, and lists the edges.
//!
//! No state is replicated. Each node responds from its own configuration and records the polls that
//! it receives. A query merges the records of all nodes.

mod connect;
mod groups;
mod inventory;
mod listing;
pub mod server;
mod service;

pub use groups::check_syntax;
pub use listing::{EdgeStatus, FleetListing, FleetState};
