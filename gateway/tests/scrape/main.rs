//! Scrapes targets on loopback and checks the forwarded samples.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

#[path = "../discovery/api.rs"]
#[allow(dead_code, reason = "the discovery tests use the rest")]
mod api;
mod conversions;
mod exporters;
mod graph;
mod operator;
mod servers;
mod stories;
