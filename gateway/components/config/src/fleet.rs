//! Serves configurations to edges, and lists the edges.
//!
//! No state is replicated. Each node responds from its own configuration and records the polls that
//! it receives. A query merges the records of all nodes.

mod connect;
mod edge_status;
mod groups;
mod inventory;
mod listing;
pub mod server;
mod service;

pub use edge_status::EdgeStatus;
pub use groups::{check_syntax, served_revision};
pub use listing::{FleetListing, FleetState, RevisionCount};
