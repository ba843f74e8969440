//! Sends profiles through the `corten` binary to a mock Pyroscope.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

#[cfg(feature = "ebpf")]
mod ebpf;
#[path = "../loki/gateway.rs"]
mod gateway;
mod profile;
mod push;
mod scrape;
mod stand_in;
#[path = "../loki/store.rs"]
mod store;
