//! Tests of the components, against clients and mock backends on loopback.

#![cfg(test)]

mod combined_flushes;
mod connectors;
mod discovery;
mod exporters;
mod loki;
mod pyroscope;
mod receiver;
mod remote_write;
mod scrape;
mod target_changes;
