//! Service discovery in a graph: targets reach other components, and are kept while the source
//! fails.

mod client;
mod docker;
mod graph;
mod kubernetes;
mod pending;
mod providers;
mod sources;
mod stories;
