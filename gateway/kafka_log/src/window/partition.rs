//! The state of one assigned partition.

use std::{collections::HashMap, ops::Range};

use kafka::consumer::OffsetCommit;

use super::LogMessage;
use crate::{
    assembly::ChunkAssembler,
    cursor::{MessageSelection, PartitionCursor, QueueHash, ReadPass},
    order::MessageTime,
};

#[derive(Default)]
pub(super) struct AssignedPartition {
    pub(super) cursor: PartitionCursor,
    pub(super) chunks: HashMap<QueueHash, ChunkAssembler>,
    /// The messages of each deferred queue.
    pub(super) unread: HashMap<QueueHash, UnreadMessages>,
    /// The offsets whose messages an earlier owner deferred, and that are not counted yet.
    uncounted: Range<i64>,
    /// The last message that the group member has read.
    pub(super) head_time: MessageTime,
    /// The latest progress whose parked items and dead letters are in Kafka.
    pub(super) checkpoint: OffsetCommit,
    /// The generation in which it was assigned.
    pub(super) generation: u64,
    /// Whether its parked records are in the local queues, so that newer data can wait behind them.
    pub(super) is_restored: bool,
    pub(super) is_closing: bool,
}

/// The amounts are negative if more was copied than has been counted so far.
#[derive(Default)]
pub(super) struct UnreadMessages {
    pub(super) records: i64,
    pub(super) items: i64,
    pub(super) bytes: i64,
    /// The next message, or the one before it.
    pub(super) front: MessageTime,
    /// It is unset until a message of the queue is read.
    pub(super) is_ordered: bool,
    /// The queue's offset when the partition was assigned.
    uncounted_from: Option<i64>,
}

impl UnreadMessages {
    fn count(&mut self, message: &LogMessage, sign: i64) {
        self.bytes += sign * message.payload.len() as i64;
        if message
            .envelope
            .chunk
            .is_none_or(|chunk| chunk.index + 1 == chunk.count)
        {
            self.records += sign;
            self.items += sign * message.envelope.items as i64;
        }
    }
}

impl AssignedPartition {
    pub(super) fn new(commit: &OffsetCommit, generation: u64) -> Self {
        let cursor = PartitionCursor::restore(commit);
        let unread = cursor.deferred.iter().map(|(queue, offset)| {
            let uncounted_from = Some(*offset);
            (
                *queue,
                UnreadMessages {
                    uncounted_from,
                    ..UnreadMessages::default()
                },
            )
        });
        Self {
            unread: unread.collect(),
            uncounted: commit.offset..cursor.head,
            checkpoint: cursor.commit(std::iter::empty()),
            cursor,
            generation,
            ..Self::default()
        }
    }

    /// Returns whether a message must be copied now, and accounts for it.
    pub(super) fn select(&mut self, pass: ReadPass, message: &LogMessage, may_copy: bool) -> bool {
        let selection = self
            .cursor
            .select(pass, message.queue, message.offset, may_copy);
        if matches!(pass, ReadPass::Head) {
            self.head_time = message.time;
        }

        let sign = match (pass, selection) {
            (ReadPass::Head, MessageSelection::Copy) => return true,
            (ReadPass::Head, _) => 1,
            (ReadPass::CatchUp(_), MessageSelection::Copy) => -1,
            (ReadPass::CatchUp(_), MessageSelection::Defer) => 0,
            (ReadPass::CatchUp(_), MessageSelection::Skip) => return false,
        };
        let unread = self.unread.entry(message.queue).or_default();
        unread.count(message, sign);
        if selection != MessageSelection::Skip {
            unread.front = message.time;
            unread.is_ordered = message.is_ordered;
        }
        selection == MessageSelection::Copy
    }

    /// Forgets the queues that are no longer deferred.
    pub(super) fn prune_unread(&mut self) {
        self.unread
            .retain(|queue, _| self.cursor.deferred.contains_key(queue));
    }

    /// The offset at which counting continues, unless it is complete.
    pub(super) fn first_uncounted(&self) -> Option<i64> {
        let first = self
            .unread
            .values()
            .filter_map(|unread| unread.uncounted_from)
            .min()?;
        Some(first.max(self.uncounted.start)).filter(|first| *first < self.uncounted.end)
    }

    /// Counts a batch that starts at [`Self::first_uncounted`] and ends before `end`.
    pub(super) fn count_inherited(&mut self, messages: &[LogMessage], end: i64) {
        for message in messages
            .iter()
            .filter(|message| self.uncounted.contains(&message.offset))
        {
            if let Some(unread) = self.unread.get_mut(&message.queue)
                && unread
                    .uncounted_from
                    .is_some_and(|from| from <= message.offset)
            {
                unread.count(message, 1);
            }
        }
        self.uncounted.start = end;
    }
}
