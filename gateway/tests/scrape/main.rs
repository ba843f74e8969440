//! Scrapes targets on loopback and checks the forwarded samples.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod conversions;
mod exporters;
mod graph;
mod memory;
mod operator;
mod servers;
mod stories;
