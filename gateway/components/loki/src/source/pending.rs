//! Batches the entries of a source that tracks its position.

use engine::batch::{Labels, LokiEntry, LokiPayload, LokiStream};
use support::batch_memory::BatchMemory;

use super::{
    positions::TargetPosition,
    source_output::{AttachedState, PipelineRefused, SourceOutput},
};

/// Maximum number of entries per batch.
pub(super) const BATCH_LINES: usize = 2000;

/// Approximate maximum batch size.
pub(super) const BATCH_BYTES: usize = 1 << 20;

/// An entry and its source position.
#[derive(Debug)]
pub(super) struct PendingLine<const N: usize> {
    pub(super) entry: LokiEntry,
    /// The position after the line.
    pub(super) end: [u64; N],
}

/// The buffered entries of one stream, and its committed position.
pub(super) struct PendingEntries<const N: usize> {
    output: SourceOutput,
    labels: Labels,
    position: TargetPosition<N>,
    lines: Vec<PendingLine<N>>,
    bytes: usize,
    memory: BatchMemory,
}

impl<const N: usize> PendingEntries<N> {
    pub(super) fn new(output: SourceOutput, labels: Labels, position: TargetPosition<N>) -> Self {
        Self {
            memory: output.batch_memory(),
            output,
            labels,
            position,
            lines: Vec::new(),
            bytes: 0,
        }
    }

    /// The committed position.
    pub(super) fn position(&self) -> &TargetPosition<N> {
        &self.position
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// The size of the buffered lines, including their newlines.
    pub(super) fn bytes(&self) -> u64 {
        (self.bytes + self.lines.len()) as u64
    }

    pub(super) fn add(&mut self, line: PendingLine<N>) {
        self.bytes += line.entry.line.len();
        self.lines.push(line);
    }

    /// Discards the buffered entries, which will be read again.
    pub(super) fn clear(&mut self) {
        self.lines = Vec::new();
        self.bytes = 0;
        self.memory.release();
    }

    /// Forwards the batch if it is full. Returns the number of entries forwarded.
    pub(super) async fn forward_full(&mut self) -> usize {
        if self.lines.len() >= BATCH_LINES
            || self.bytes >= BATCH_BYTES
            || !self
                .memory
                .admits(self.bytes + size_of_val(&self.lines[..]))
        {
            self.flush().await
        } else {
            0
        }
    }

    /// Forwards the buffered entries and commits their position atomically with them. Returns their
    /// number. If cancelled, the entries stay buffered.
    pub(super) async fn flush(&mut self) -> usize {
        let Some(last) = self.lines.last() else {
            return 0;
        };
        let attached = AttachedState {
            notes: self.position.to(last.end),
            ..AttachedState::default()
        };
        let entries = self.lines.iter().map(|line| line.entry.clone());
        let stream = LokiStream {
            labels: self.labels.clone(),
            entries: entries.collect(),
        };
        let loki = LokiPayload::new(vec![stream]);
        let forwarded = self.output.forward(loki, attached).await;
        forwarded.unwrap_or_else(PipelineRefused::skip);
        let taken = self.lines.len();
        self.clear();
        taken
    }
}
