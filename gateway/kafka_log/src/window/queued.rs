//! The undelivered copies in one local queue.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

/// A queue that has finished no copy for this long is stalled.
const STALL_AGE: Duration = Duration::from_secs(10);

/// How long the newest sample time of an empty queue is kept.
const IDLE_AGE: Duration = Duration::from_secs(5 * 60);

pub(super) struct QueuedMessages {
    pub(super) queue: Option<wal::Queue>,
    pub(super) messages: VecDeque<QueuedMessage>,
    pub(super) bytes: u64,
    /// The copies before this position have a `position`.
    pub(super) located_end: wal::Position,
    newest_sample: i64,
    progressed_at: Instant,
}

pub(super) struct QueuedMessage {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) tag: u64,
    pub(super) bytes: u64,
    pub(super) items: u64,
    /// The newest sample time that the backend has once it has this message.
    pub(super) sampled: i64,
    /// See [`Envelope::partitions`](crate::envelope::Envelope::partitions).
    pub(super) partition_count: u32,
    pub(super) read_at: Instant,
    /// The record precedes this position in its queue. It is `None` until the record is in the WAL.
    pub(super) end: Option<wal::Position>,
    /// The exact position, which is looked up only if records finish out of order.
    pub(super) position: Option<wal::Position>,
}

impl Default for QueuedMessages {
    fn default() -> Self {
        Self {
            queue: None,
            messages: VecDeque::new(),
            bytes: 0,
            located_end: wal::Position::default(),
            newest_sample: 0,
            progressed_at: Instant::now(),
        }
    }
}

impl QueuedMessages {
    pub(super) fn is_stalled(&self) -> bool {
        !self.messages.is_empty() && self.progressed_at.elapsed() >= STALL_AGE
    }

    pub(super) fn is_unused(&self) -> bool {
        self.messages.is_empty() && self.progressed_at.elapsed() >= IDLE_AGE
    }

    pub(super) fn push(&mut self, mut message: QueuedMessage) {
        if self.messages.is_empty() {
            self.progressed_at = message.read_at;
        }
        self.newest_sample = self.newest_sample.max(message.sampled);
        message.sampled = self.newest_sample;
        self.bytes += message.bytes;
        self.messages.push_back(message);
    }

    /// Forgets the messages that the queue's cursor has passed.
    pub(super) fn remove_passed(&mut self) {
        if self.messages.is_empty() {
            return;
        }

        let pending = self.queue.as_ref().map(wal::Queue::first_pending);
        let passed = self
            .messages
            .partition_point(|message| message.end.is_some() && message.end <= pending);
        for message in self.messages.drain(..passed) {
            self.bytes -= message.bytes;
        }
        if passed > 0 {
            self.progressed_at = Instant::now();
        }
    }

    pub(super) fn retain(&mut self, keep: impl FnMut(&mut QueuedMessage) -> bool) {
        let count = self.messages.len();
        self.messages.retain_mut(keep);
        if self.messages.len() < count {
            self.bytes = self.messages.iter().map(|message| message.bytes).sum();
            self.progressed_at = Instant::now();
        }
    }

    /// Forgets the sample times of copies that were removed without being sent.
    pub(super) fn reset_newest_sample(&mut self) {
        self.newest_sample = self.messages.back().map_or(0, |message| message.sampled);
    }
}
