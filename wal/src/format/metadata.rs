//! The WAL's metadata: its format, its queues and streams, and their positions. It is written in
//! the same batch as the records that it describes.
//!
//! Unreadable metadata is an error when the WAL is opened; it is never guessed.

use crate::format::fields::{FieldReader, FieldWriter};
use crate::index::counts::Counts;
use crate::index::ledger::QueueLedger;
use crate::index::window::AckedRange;

/// The on-disk format version. Increment it when an older release could misread what a newer one
/// wrote.
pub(crate) const FORMAT: u32 = 2;

/// The newest format that this release reads. It has the same layout, and a WAL has it only while
/// [its contents need it](crate::Wal::require_newest_format).
pub(crate) const NEWEST_FORMAT: u32 = 3;

/// The key prefix of request key entries, which can be very numerous.
pub(crate) const KEYS: u8 = b'k';

/// The key of a metadata entry. Each variant documents its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum MetadataKey {
    /// `u32`: the format version.
    Format,
    /// [`IdAllocator`].
    Clock,
    /// `u64`: the first frame in the segments that RocksDB does not have.
    Checkpoint,
    /// The name of a queue.
    Queue(u32),
    /// [`QueueProgress`] of a queue.
    Progress(u32),
    /// The queues of a stream.
    Stream(u32),
    /// [`StreamHead`] of a stream.
    Head(u32),
    /// The value and name of a persistent counter.
    Counter(u32),
    /// The request keys of a group, by its first sequence. See the `dedup` module.
    Keys(u64),
}

impl MetadataKey {
    pub(crate) fn bytes(self) -> Vec<u8> {
        let (kind, number) = match self {
            Self::Format => (b'f', 0),
            Self::Clock => (b'c', 0),
            Self::Checkpoint => (b'w', 0),
            Self::Queue(id) => (b'q', id),
            Self::Progress(id) => (b'p', id),
            Self::Stream(id) => (b's', id),
            Self::Head(id) => (b'h', id),
            Self::Counter(id) => (b't', id),
            Self::Keys(sequence) => {
                let mut bytes = vec![KEYS];
                bytes.extend_from_slice(&sequence.to_be_bytes());
                return bytes;
            }
        };

        std::iter::once(kind).chain(number.to_be_bytes()).collect()
    }

    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let (kind, number) = bytes.split_first()?;
        if *kind == KEYS {
            return Some(Self::Keys(u64::from_be_bytes(number.try_into().ok()?)));
        }
        let number = u32::from_be_bytes(number.try_into().ok()?);
        Some(match kind {
            b'f' => Self::Format,
            b'c' => Self::Clock,
            b'w' => Self::Checkpoint,
            b'q' => Self::Queue(number),
            b'p' => Self::Progress(number),
            b's' => Self::Stream(number),
            b'h' => Self::Head(number),
            b't' => Self::Counter(number),
            _ => return None,
        })
    }
}

/// The next sequence number and IDs to assign. None is ever reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IdAllocator {
    pub(crate) sequence: u64,
    pub(crate) queue: u32,
    pub(crate) stream: u32,
}

impl IdAllocator {
    /// The field-wise maximum.
    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            sequence: self.sequence.max(other.sequence),
            queue: self.queue.max(other.queue),
            stream: self.stream.max(other.stream),
        }
    }
}

impl Default for IdAllocator {
    fn default() -> Self {
        Self {
            sequence: 1,
            queue: 1,
            stream: 1,
        }
    }
}

/// The end of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StreamHead {
    /// The last sequence in the stream, or 0 if it never had a record.
    pub(crate) sequence: u64,
    /// The totals of all records ever appended to the stream.
    pub(crate) total: Counts,
}

/// The persisted position of a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueProgress {
    /// All records below this are acknowledged.
    pub(crate) cursor: u64,
    /// All records below this were dispatched. Those from the cursor up to here are redelivered
    /// after a restart.
    pub(crate) dispatched: u64,
    /// All accepted items, and the delivered and dropped items below the cursor.
    pub(crate) ledger: QueueLedger,
    /// The totals below the cursor, per stream.
    pub(crate) below: Vec<(u32, Counts)>,
    /// Records acknowledged above the cursor; written at shutdown or on request. The field is last
    /// and optional, so versions that do not know it ignore it and redeliver those records.
    pub(crate) acked: Vec<AckedRange>,
}

impl IdAllocator {
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut writer = FieldWriter::default();
        writer.u64(self.sequence).u32(self.queue).u32(self.stream);
        writer.0
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = FieldReader(bytes);
        Some(Self {
            sequence: reader.u64()?,
            queue: reader.u32()?,
            stream: reader.u32()?,
        })
    }
}

impl StreamHead {
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut writer = FieldWriter(Vec::with_capacity(size_of::<Self>()));
        writer.u64(self.sequence).counts(self.total);
        writer.0
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = FieldReader(bytes);
        Some(Self {
            sequence: reader.u64()?,
            total: reader.counts()?,
        })
    }
}

impl QueueProgress {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut writer = FieldWriter(Vec::with_capacity(size_of::<Self>()));
        writer.u64(self.cursor).u64(self.dispatched);
        writer.u64(self.ledger.accepted).u64(self.ledger.delivered);
        writer.u32(self.ledger.dropped.len() as u32);
        for (reason, items) in &self.ledger.dropped {
            writer.bytes(reason.as_bytes()).u64(*items);
        }

        writer.u32(self.below.len() as u32);
        for (stream, counts) in &self.below {
            writer.u32(*stream).counts(*counts);
        }

        for range in &self.acked {
            writer.u64(range.first).u64(range.last);
            writer.u32(range.dropped.len() as u32);
            for (reason, items) in &range.dropped {
                writer.bytes(reason.as_bytes()).u64(*items);
            }
        }
        writer.0
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = FieldReader(bytes);
        let mut progress = Self {
            cursor: reader.u64()?,
            dispatched: reader.u64()?,
            ..Self::default()
        };
        progress.ledger.accepted = reader.u64()?;
        progress.ledger.delivered = reader.u64()?;
        for _ in 0..reader.u32()? {
            let reason = reader.text()?.into();
            progress.ledger.dropped.insert(reason, reader.u64()?);
        }

        for _ in 0..reader.u32()? {
            progress.below.push((reader.u32()?, reader.counts()?));
        }

        while !reader.0.is_empty() {
            let first = reader.u64()?;
            let last = reader.u64()?;
            let mut dropped = Vec::new();
            for _ in 0..reader.u32()? {
                dropped.push((reader.text()?.into(), reader.u64()?));
            }
            progress.acked.push(AckedRange {
                first,
                last,
                dropped,
            });
        }
        Some(progress)
    }
}

pub(crate) fn encode_counter(name: &str, count: u64) -> Vec<u8> {
    let mut writer = FieldWriter::default();
    writer.u64(count).bytes(name.as_bytes());
    writer.0
}

pub(crate) fn decode_counter(bytes: &[u8]) -> Option<(String, u64)> {
    let mut reader = FieldReader(bytes);
    let count = reader.u64()?;
    Some((reader.text()?.to_owned(), count))
}

pub(crate) fn encode_members(members: &[u32]) -> Vec<u8> {
    let mut writer = FieldWriter::default();
    for member in members {
        writer.u32(*member);
    }
    writer.0
}

pub(crate) fn decode_members(bytes: &[u8]) -> Option<Vec<u32>> {
    let (members, rest) = bytes.as_chunks::<4>();
    rest.is_empty().then(|| {
        members
            .iter()
            .map(|member| u32::from_le_bytes(*member))
            .collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_round_trips() {
        let mut ledger = QueueLedger {
            accepted: 9,
            delivered: 4,
            ..QueueLedger::default()
        };
        ledger.drop_items("expired", 2);
        ledger.drop_items("refused", 1);
        let counts = Counts {
            records: 1,
            items: 2,
            bytes: 3,
        };
        let progress = QueueProgress {
            cursor: 7,
            dispatched: 8,
            ledger,
            below: vec![(1, counts)],
            acked: Vec::new(),
        };
        let bytes = progress.encode();
        assert_eq!(QueueProgress::decode(&bytes), Some(progress));
        for length in 0..bytes.len() {
            assert_eq!(
                QueueProgress::decode(&bytes[..length]),
                None,
                "truncated at {length}"
            );
        }

        let next_ids = IdAllocator {
            sequence: 1 << 40,
            queue: 2,
            stream: 3,
        };
        assert_eq!(IdAllocator::decode(&next_ids.encode()), Some(next_ids));
        let head = StreamHead {
            sequence: 5,
            total: counts,
        };
        assert_eq!(StreamHead::decode(&head.encode()), Some(head));
        assert_eq!(decode_members(&encode_members(&[1, 9])), Some(vec![1, 9]));
        assert_eq!(decode_members(&[1, 2, 3]), None);
    }

    #[test]
    fn keys_round_trip_and_unknown_keys_are_rejected() {
        for key in [
            MetadataKey::Format,
            MetadataKey::Clock,
            MetadataKey::Queue(1),
            MetadataKey::Progress(2),
            MetadataKey::Stream(3),
            MetadataKey::Head(4),
            MetadataKey::Counter(5),
            MetadataKey::Keys(1 << 40),
        ] {
            assert_eq!(MetadataKey::parse(&key.bytes()), Some(key));
        }
        assert_eq!(MetadataKey::parse(b"z\0\0\0\0"), None);
        assert_eq!(MetadataKey::parse(b""), None);
    }
}
