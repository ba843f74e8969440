//! Tracks how far each queue has read one partition.
//!
//! Tenants share partitions, so the reader must not wait for one tenant's queue. It *defers* that
//! queue instead: it skips the queue's messages, and a second consumer reads them later. Each queue
//! receives its messages once and in order, whichever consumer reads them.
//!
//! The committed offset is that of the slowest queue. The commit's metadata holds the progress of
//! the others, so losing the metadata only causes duplicates.

use std::collections::{HashMap, HashSet};

use engine::batch::QueueKey;
use kafka::consumer::OffsetCommit;
use xxhash_rust::xxh64::xxh64;

/// The first word of the metadata. It is followed by the head, and by `QUEUE:OFFSET` for each queue
/// that is behind the head. Numbers are hexadecimal.
const METADATA_VERSION: &str = "corten1";

/// This many queues always fit the brokers' default `offset.metadata.max.bytes` of 4096.
const METADATA_QUEUES_MAX: usize = 118;

/// Identifies a signal and tenant on all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct QueueHash(pub(crate) u64);

impl QueueHash {
    pub(crate) fn from_key(key: &QueueKey) -> Self {
        let seed = xxh64(key.signal.as_str().as_bytes(), 0);
        Self(xxh64(key.tenant.as_str().as_bytes(), seed))
    }
}

/// The consumer that fetched a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadPass {
    /// The group member, which reads each message first.
    Head,
    /// The second consumer, which fetched from this offset.
    CatchUp(i64),
}

/// What to do with a fetched message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessageSelection {
    Copy,
    /// It is the next message of its queue, and must be read again.
    Defer,
    /// It is not the next message of its queue.
    Skip,
}

/// The read positions in one partition.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PartitionCursor {
    /// The next offset of all queues that are not deferred.
    pub(crate) head: i64,
    /// The next offset of each deferred queue.
    pub(crate) deferred: HashMap<QueueHash, i64>,
    /// The queues that were deferred again in the current batch.
    stopped: HashSet<QueueHash>,
}

impl PartitionCursor {
    /// Continues from a commit. Metadata that does not belong to its offset is ignored.
    pub(crate) fn restore(commit: &OffsetCommit) -> Self {
        Self::parse(&commit.metadata)
            .filter(|cursor| cursor.deferred.values().min() == Some(&commit.offset))
            .unwrap_or_else(|| Self {
                head: commit.offset,
                ..Self::default()
            })
    }

    fn parse(metadata: &str) -> Option<Self> {
        let mut words = metadata.split(' ');
        words.next().filter(|word| *word == METADATA_VERSION)?;
        let head = i64::from_str_radix(words.next()?, 16).ok()?;
        let mut deferred = HashMap::new();
        for word in words {
            let (queue, offset) = word.split_once(':')?;
            let queue = QueueHash(u64::from_str_radix(queue, 16).ok()?);
            deferred.insert(queue, i64::from_str_radix(offset, 16).ok()?);
        }
        Some(Self {
            head,
            deferred,
            ..Self::default()
        })
    }

    /// Returns the commit, given the messages that were selected and are not delivered yet.
    pub(crate) fn commit(&self, pending: impl Iterator<Item = (QueueHash, i64)>) -> OffsetCommit {
        let mut first = self.deferred.clone();
        for (queue, offset) in pending {
            let lowest = first.entry(queue).or_insert(offset);
            *lowest = offset.min(*lowest);
        }
        let mut behind: Vec<_> = first.into_iter().map(|(queue, at)| (at, queue)).collect();
        behind.retain(|(offset, _)| *offset < self.head);
        behind.sort_unstable();
        // Queues that do not fit must be read from the head, so it moves back to the first of them.
        let head = behind.get(METADATA_QUEUES_MAX).map_or(self.head, |at| at.0);
        let mut metadata = format!("{METADATA_VERSION} {head:x}");
        for (offset, QueueHash(queue)) in behind.iter().take_while(|at| at.0 < head) {
            metadata.push_str(&format!(" {queue:x}:{offset:x}"));
        }
        let offset = behind.first().map_or(head, |at| at.0);
        OffsetCommit { offset, metadata }
    }

    /// Selects a message if it is the next of its queue and `may_copy` is set.
    pub(crate) fn select(
        &mut self,
        pass: ReadPass,
        queue: QueueHash,
        offset: i64,
        may_copy: bool,
    ) -> MessageSelection {
        // Offsets only go back if the topic was truncated or recreated.
        if matches!(pass, ReadPass::Head) && offset < self.head {
            self.head = offset;
            self.deferred.retain(|_, next| *next < offset);
        }

        let next = self.deferred.get(&queue);
        let is_next = match pass {
            ReadPass::Head => next.is_none(),
            ReadPass::CatchUp(from) => {
                offset < self.head
                    && !self.stopped.contains(&queue)
                    && next.is_some_and(|next| (from..=offset).contains(next))
            }
        };
        if !is_next {
            return MessageSelection::Skip;
        }
        if may_copy {
            return MessageSelection::Copy;
        }

        self.deferred.insert(queue, offset);
        self.stopped.insert(queue);
        MessageSelection::Defer
    }

    /// Moves past a batch that ends before the offset `end`.
    pub(crate) fn advance(&mut self, pass: ReadPass, end: i64) {
        match pass {
            ReadPass::Head => self.head = end,
            ReadPass::CatchUp(from) => {
                for (queue, next) in &mut self.deferred {
                    if (from..end).contains(&*next) && !self.stopped.contains(queue) {
                        *next = end;
                    }
                }
            }
        }
        self.stopped.clear();
        self.deferred.retain(|_, next| *next < self.head);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads the offsets `from..end` of a partition in which three queues alternate.
    fn read_offsets(
        cursor: &mut PartitionCursor,
        pass: ReadPass,
        from: i64,
        end: i64,
        full: u64,
    ) -> Vec<i64> {
        let mut selected: Vec<i64> = (from..end).collect();
        selected.retain(|offset| {
            let queue = QueueHash(*offset as u64 % 3);
            let may_copy = (full >> (offset % 6)) & 1 == 0;
            cursor.select(pass, queue, *offset, may_copy) == MessageSelection::Copy
        });
        cursor.advance(pass, end);
        selected
    }

    #[test]
    fn each_queue_gets_its_messages_once_and_in_order() {
        for seed in 0..200 {
            let mut cursor = PartitionCursor::default();
            let mut copied = Vec::<i64>::new();
            for step in 0..200_u8 {
                let [action, full, length, back, ..] = xxh64(&[step], seed).to_le_bytes();
                let earlier = (cursor.head - i64::from(back % 40)).max(0);
                let slowest = cursor.deferred.values().min().copied().unwrap_or(earlier);
                let (pass, from) = match action % 4 {
                    0 => (ReadPass::Head, cursor.head),
                    1 => (ReadPass::CatchUp(earlier), earlier),
                    _ => (ReadPass::CatchUp(slowest), slowest),
                };
                let end = from + 1 + i64::from(length % 9);
                copied.extend(read_offsets(&mut cursor, pass, from, end, full.into()));
                assert_eq!(
                    PartitionCursor::restore(&cursor.commit(std::iter::empty())),
                    cursor
                );
            }
            let head = cursor.head;
            copied.extend(read_offsets(&mut cursor, ReadPass::CatchUp(0), 0, head, 0));
            assert!(cursor.deferred.is_empty());
            for queue in 0..3 {
                let own = copied.iter().copied().filter(|offset| offset % 3 == queue);
                assert!(own.eq((queue..head).step_by(3)), "seed {seed}");
            }
        }
    }

    #[test]
    fn metadata_is_bounded_and_skips_no_pending_message() {
        let cursor = PartitionCursor {
            head: i64::MAX,
            ..PartitionCursor::default()
        };
        let pending = (1..500_i64).map(|n| (QueueHash(u64::MAX - n as u64), i64::MAX - n));
        let commit = cursor.commit(pending.clone());
        assert!(commit.metadata.len() <= 4096);
        let restored = PartitionCursor::restore(&commit);
        assert_eq!(restored.deferred.len(), METADATA_QUEUES_MAX);
        for (queue, offset) in pending {
            assert!(*restored.deferred.get(&queue).unwrap_or(&restored.head) <= offset);
        }
    }

    #[test]
    fn unrelated_metadata_is_ignored() {
        for (metadata, head) in [
            ("corten1 10 a:5", 16),
            ("corten1 10 a:6", 5),
            ("corten2 10 a:5", 5),
            ("", 5),
        ] {
            let commit = OffsetCommit {
                offset: 5,
                metadata: metadata.to_owned(),
            };
            assert_eq!(PartitionCursor::restore(&commit).head, head, "{metadata}");
        }
    }

    #[test]
    fn recreated_topic_is_read_from_its_start() {
        let mut cursor = PartitionCursor::default();
        assert_eq!(
            read_offsets(&mut cursor, ReadPass::Head, 30, 33, 1),
            [31, 32]
        );
        assert_eq!(
            read_offsets(&mut cursor, ReadPass::Head, 0, 3, 0),
            [0, 1, 2]
        );
        let pending = [(QueueHash(1), 31), (QueueHash(1), 1)];
        assert_eq!(cursor.commit(pending.into_iter()).offset, 1);
    }
}
