//! Lines of a stream that were read and not taken yet, of a source that notes how far it has read.

use engine::batch::{Entry, Labels, Loki, Stream};

use super::{
    outlet::{Attached, Outlet},
    positions::Position,
};

/// Lines that are handed on together.
const BATCH_LINES: usize = 2000;

/// Bytes of lines that are handed on together, at about.
const BATCH_BYTES: usize = 1 << 20;

/// A line, and how far its source was read with it.
#[derive(Debug)]
pub(super) struct Line<const N: usize> {
    pub(super) entry: Entry,
    /// The position behind the line.
    pub(super) end: [u64; N],
}

/// The lines of one stream, and how far it was taken.
pub(super) struct Pending<const N: usize> {
    outlet: Outlet,
    labels: Labels,
    position: Position<N>,
    lines: Vec<Line<N>>,
    bytes: usize,
}

impl<const N: usize> Pending<N> {
    /// Nothing yet, from a position on.
    pub(super) fn new(outlet: Outlet, labels: Labels, position: Position<N>) -> Self {
        Self {
            outlet,
            labels,
            position,
            lines: Vec::new(),
            bytes: 0,
        }
    }

    /// How far lines were taken.
    pub(super) fn position(&self) -> &Position<N> {
        &self.position
    }

    /// Whether there are none that were not taken.
    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Adds a line.
    pub(super) fn add(&mut self, line: Line<N>) {
        self.bytes += line.entry.line.len();
        self.lines.push(line);
    }

    /// Forgets what was not taken: it is read again.
    pub(super) fn clear(&mut self) {
        self.lines.clear();
        self.bytes = 0;
    }

    /// Hands lines on where there are enough of them. How many were taken.
    pub(super) async fn forward_full(&mut self) -> usize {
        match self.lines.len() >= BATCH_LINES || self.bytes >= BATCH_BYTES {
            true => self.offer().await,
            false => 0,
        }
    }

    /// Hands on what there is, where nothing more comes at the moment, and notes how far that is in the very commit
    /// with which it is on disk. How many lines were taken. They are still here if this is broken off.
    pub(super) async fn offer(&mut self) -> usize {
        let Some(last) = self.lines.last() else {
            return 0;
        };
        let attached = Attached {
            notes: self.position.to(last.end),
            ..Attached::default()
        };
        let entries = self.lines.iter().map(|line| line.entry.clone());
        let stream = Stream {
            labels: self.labels.clone(),
            entries: entries.collect(),
        };
        let loki = Loki::new(vec![stream]);
        self.outlet.forward(loki, attached).await;
        let taken = self.lines.len();
        self.clear();
        taken
    }
}
