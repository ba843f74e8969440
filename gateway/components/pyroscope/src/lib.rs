//! Pyroscope components, which collect, process and send profiles.

#[cfg(feature = "ebpf")]
pub mod ebpf;
pub mod enrich;
pub mod java;
mod labels;
mod pprof;
pub mod receive_http;
mod receiver;
pub mod relabel;
pub mod scrape;
mod service;
pub mod table;
pub mod write;

pub use receiver::{ProfilesReceiver, ReceiverExports, fanout};

use std::fmt::Write;

use engine::batch::{ProfileContent, PyroscopePayload};

/// Describes profiles for live debugging.
pub fn describe(pyroscope: &PyroscopePayload) -> String {
    let mut text = String::new();
    for profile in pyroscope.profiles() {
        let bytes = profile.content.bytes().len();
        let form = match &profile.content {
            ProfileContent::Pprof { .. } => "pprof",
            ProfileContent::Ingest { query, .. } => query,
        };
        // Writing to a `String` cannot fail.
        let _ = writeln!(
            text,
            "labels: {}, format: {form}, {bytes} bytes",
            profile.labels
        );
    }
    text
}
