//! Sends profiles through the `corten` binary to a mock Pyroscope.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

#[cfg(feature = "ebpf")]
mod ebpf;
mod otlp;
mod push;
mod scrape;
