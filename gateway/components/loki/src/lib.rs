//! The `loki.*` components.

pub mod echo;
pub mod enrich;
pub mod process;
pub mod relabel;
pub mod rules;
pub mod secretfilter;
pub mod source;
pub mod table;
pub mod write;

pub use support::loki_push::text;
pub use support::receivers::loki::{LogsReceiver, ReceiverExports, fanout};

use std::fmt::Write;

use engine::batch::LokiPayload;
use support::{labels, receivers::loki as receiver};

/// Maximum number of entries per batch shown in live debugging.
const DESCRIBED_LINES_MAX: usize = 1000;

/// Formats streams for live debugging.
pub fn describe(loki: &LokiPayload) -> String {
    let mut text = String::new();
    let lines = loki.streams().iter().flat_map(|stream| {
        let labels = stream.labels.to_string();
        stream
            .entries
            .iter()
            .map(move |entry| (labels.clone(), entry))
    });
    for (labels, entry) in lines.take(DESCRIBED_LINES_MAX) {
        // Writing to a `String` cannot fail.
        let _ = writeln!(
            text,
            "ts: {}, labels: {labels}, line: {:?}, structured_metadata: {}",
            receiver::time(entry.timestamp_nanoseconds),
            entry.line,
            receiver::metadata(&entry.metadata),
        );
    }
    let hidden = loki.entries().saturating_sub(DESCRIBED_LINES_MAX as u64);
    if hidden > 0 {
        let _ = writeln!(text, "and {hidden} more");
    }
    text
}
