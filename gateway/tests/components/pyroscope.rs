//! Sends profiles through the `corten` binary to a mock Pyroscope.

#[cfg(feature = "ebpf")]
mod ebpf;
mod otlp;
mod push;
mod scrape;
