//! Converts the lines of a file to a log stream.

use engine::batch::LokiEntry;
use support::{
    charset::Charset,
    files::{LineForwarder, numbers},
};
use tail::TailedLine;

use super::{
    super::{
        UniqueTimestamps,
        pending::{self, PendingEntries},
        positions::TargetPosition,
    },
    metrics::FileMetrics,
};

/// Lines that have been read but not yet forwarded.
pub(super) struct FileLines {
    pending: PendingEntries<5>,
    charset: Charset,
    times: UniqueTimestamps,
    metrics: FileMetrics,
}

impl FileLines {
    pub(super) fn new(pending: PendingEntries<5>, charset: Charset, metrics: FileMetrics) -> Self {
        Self {
            pending,
            charset,
            times: UniqueTimestamps::default(),
            metrics,
        }
    }

    fn count(&self, taken: usize) {
        if let Some([_, _, offset, ..]) = self.pending.position().get().filter(|_| taken > 0) {
            self.metrics.read_lines.inc_by(taken as u64);
            self.metrics.read_bytes.set(to_gauge_value(offset));
        }
    }
}

impl LineForwarder for FileLines {
    fn position(&self) -> &TargetPosition<5> {
        self.pending.position()
    }

    fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    fn add(&mut self, lines: Vec<TailedLine>) {
        self.times.catch_up();
        for line in lines {
            let entry = LokiEntry {
                timestamp_nanoseconds: self.times.next(),
                line: self.charset.text(line.text),
                metadata: Vec::new(),
            };
            let end = numbers(&line.end);
            self.pending.add(pending::PendingLine { entry, end });
        }
    }

    async fn forward_full(&mut self) -> bool {
        let taken = self.pending.forward_full().await;
        self.count(taken);
        taken > 0
    }

    async fn forward(&mut self, _is_over: bool) {
        let taken = self.pending.flush().await;
        self.count(taken);
    }

    fn grown(&mut self, bytes: u64) {
        self.metrics.file_bytes.set(to_gauge_value(bytes));
    }
}

fn to_gauge_value(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
