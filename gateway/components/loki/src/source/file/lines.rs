//! Converts the lines of a file to a log stream.

use std::sync::Arc;

use engine::batch::{Labels, LokiEntry, LokiPayload, LokiStream};
use support::{
    batch_memory::BatchMemory,
    charset::Charset,
    clock,
    files::{Flush, LineBatch, LineBuffer, numbers},
    rate_limited_log::RateLimitedLog,
    source_output::Drops,
};
use tail::{ReadPosition, TailedLine};

use super::{
    super::pending::{BATCH_BYTES, BATCH_LINES},
    metrics::FileMetrics,
};

/// Lines that have been read but not yet forwarded.
pub(super) struct FileLines {
    labels: Labels,
    entries: Vec<LokiEntry>,
    bytes: usize,
    /// The position after the last entry.
    end: Option<ReadPosition>,
    memory: BatchMemory,
    charset: Charset,
    metrics: FileMetrics,
    limits: Arc<RateLimitedLog>,
}

impl FileLines {
    pub(super) fn new(
        labels: Labels,
        memory: BatchMemory,
        charset: Charset,
        metrics: FileMetrics,
        limits: Arc<RateLimitedLog>,
    ) -> Self {
        Self {
            labels,
            entries: Vec::new(),
            bytes: 0,
            end: None,
            memory,
            charset,
            metrics,
            limits,
        }
    }
}

impl LineBuffer for FileLines {
    fn add(&mut self, lines: Vec<TailedLine>) {
        let times = clock::log_times(lines.len());
        self.entries.extend(times.zip(lines).map(|(time, line)| {
            if line.is_partial {
                self.limits.line_split(tail::LINE_BYTES_MAX, None);
            }
            self.end = Some(line.end);
            self.bytes += line.text.len();
            LokiEntry {
                timestamp_nanoseconds: time.cast_signed(),
                line: self.charset.text(line.text),
                metadata: Vec::new(),
            }
        }));
    }

    fn is_full(&mut self) -> bool {
        let overhead = self.entries.len() * (size_of::<LokiEntry>() + size_of::<ReadPosition>());
        self.entries.len() >= BATCH_LINES
            || self.bytes >= BATCH_BYTES
            || !self.memory.admits(self.bytes + overhead)
    }

    fn take_batch(&mut self, _: Flush) -> Option<LineBatch> {
        let end = numbers(&self.end.take()?);
        self.bytes = 0;
        let stream = LokiStream {
            labels: self.labels.clone(),
            entries: std::mem::take(&mut self.entries),
        };
        Some(LineBatch {
            lines: stream.entries.len(),
            payloads: vec![LokiPayload::new(vec![stream]).into()],
            end,
            drops: Drops::new(),
        })
    }

    fn committed(&mut self, batch: &LineBatch) {
        let [_, _, offset, ..] = batch.end;
        self.metrics.read_lines.inc_by(batch.lines as u64);
        self.metrics.read_bytes.set(to_gauge_value(offset));
        self.memory.release();
    }

    fn grown(&mut self, bytes: u64) {
        self.metrics.file_bytes.set(to_gauge_value(bytes));
    }
}

fn to_gauge_value(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
