//! Service discovery in a graph: targets reach other components, and are kept while the source
//! fails.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod client;
mod docker;
mod graph;
mod kubernetes;
mod providers;
mod sources;
mod stories;
