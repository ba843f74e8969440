//! What the log remembers about itself beside the records: its format, its queues and streams, and
//! how far each has come. Written in the same batch as the records they speak of.
//!
//! A note that cannot be read is an error in opening, never a guess.

use crate::counts::Counts;
use crate::fields::{Reader, Writer};
use crate::ledger::Ledger;
use crate::window::AckedRange;

/// The format of everything on disk. Raised when an older program could misread what a newer one
/// wrote.
pub(crate) const FORMAT: u32 = 2;

/// The first byte of the notes with the keys of requests, of which there may be a great many.
pub(crate) const KEYS: u8 = b'k';

/// The key of a note.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    /// `u32`: the format version.
    Format,
    /// [`Clock`].
    Clock,
    /// `u64`: the first frame of the segments that RocksDB does not have.
    Checkpoint,
    /// The name of a queue.
    Queue(u32),
    /// [`Progress`] of a queue.
    Progress(u32),
    /// The queues of a stream.
    Stream(u32),
    /// [`Head`] of a stream.
    Head(u32),
    /// The count and the name of a tally.
    Tally(u32),
    /// The keys of the requests of a group, by its first sequence. See the `once` module.
    Keys(u64),
}

impl Key {
    pub(crate) fn bytes(self) -> Vec<u8> {
        let (kind, number) = match self {
            Self::Format => (b'f', 0),
            Self::Clock => (b'c', 0),
            Self::Checkpoint => (b'w', 0),
            Self::Queue(id) => (b'q', id),
            Self::Progress(id) => (b'p', id),
            Self::Stream(id) => (b's', id),
            Self::Head(id) => (b'h', id),
            Self::Tally(id) => (b't', id),
            Self::Keys(sequence) => {
                let mut bytes = vec![KEYS];
                bytes.extend_from_slice(&sequence.to_be_bytes());
                return bytes;
            }
        };
        let mut bytes = vec![kind];
        bytes.extend_from_slice(&number.to_be_bytes());
        bytes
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
            b't' => Self::Tally(number),
            _ => return None,
        })
    }
}

/// The next numbers to give out; none is ever given out twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Clock {
    pub(crate) sequence: u64,
    pub(crate) queue: u32,
    pub(crate) stream: u32,
}

impl Clock {
    /// The later of each.
    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            sequence: self.sequence.max(other.sequence),
            queue: self.queue.max(other.queue),
            stream: self.stream.max(other.stream),
        }
    }
}

impl Default for Clock {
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
pub(crate) struct Head {
    /// The last sequence in the stream, 0 when it never had one.
    pub(crate) sequence: u64,
    /// All records the stream ever had.
    pub(crate) total: Counts,
}

/// How far a queue has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// Everything below is settled.
    pub(crate) cursor: u64,
    /// Everything below had been handed out; from the cursor up to here a restart repeats.
    pub(crate) handed: u64,
    /// Accepted in all; delivered and dropped below the cursor.
    pub(crate) ledger: Ledger,
    /// For each stream, what lies below the cursor.
    pub(crate) below: Vec<(u32, Counts)>,
    /// Records acknowledged above the cursor; written only at a clean shutdown. The field is last
    /// and optional, so versions that do not know it ignore it and redeliver those records.
    pub(crate) acked: Vec<AckedRange>,
}

impl Clock {
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut writer = Writer::default();
        writer.u64(self.sequence).u32(self.queue).u32(self.stream);
        writer.0
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader(bytes);
        Some(Self {
            sequence: reader.u64()?,
            queue: reader.u32()?,
            stream: reader.u32()?,
        })
    }
}

impl Head {
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut writer = Writer::default();
        writer.u64(self.sequence).counts(self.total);
        writer.0
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader(bytes);
        Some(Self {
            sequence: reader.u64()?,
            total: reader.counts()?,
        })
    }
}

impl Progress {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::default();
        writer.u64(self.cursor).u64(self.handed);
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
        let mut reader = Reader(bytes);
        let mut progress = Self {
            cursor: reader.u64()?,
            handed: reader.u64()?,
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
            let (first, last) = (reader.u64()?, reader.u64()?);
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

pub(crate) fn encode_tally(name: &str, count: u64) -> Vec<u8> {
    let mut writer = Writer::default();
    writer.u64(count).bytes(name.as_bytes());
    writer.0
}

pub(crate) fn decode_tally(bytes: &[u8]) -> Option<(String, u64)> {
    let mut reader = Reader(bytes);
    let count = reader.u64()?;
    Some((reader.text()?.to_owned(), count))
}

pub(crate) fn encode_members(members: &[u32]) -> Vec<u8> {
    let mut writer = Writer::default();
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
    fn notes_come_back_as_they_were_written() {
        let mut ledger = Ledger {
            accepted: 9,
            delivered: 4,
            ..Ledger::default()
        };
        ledger.drop_items("expired", 2);
        ledger.drop_items("refused", 1);
        let counts = Counts {
            records: 1,
            items: 2,
            bytes: 3,
        };
        let progress = Progress {
            cursor: 7,
            handed: 8,
            ledger,
            below: vec![(1, counts)],
            acked: Vec::new(),
        };
        let bytes = progress.encode();
        assert_eq!(Progress::decode(&bytes), Some(progress));
        for length in 0..bytes.len() {
            assert_eq!(Progress::decode(&bytes[..length]), None, "cut at {length}");
        }

        let clock = Clock {
            sequence: 1 << 40,
            queue: 2,
            stream: 3,
        };
        assert_eq!(Clock::decode(&clock.encode()), Some(clock));
        let head = Head {
            sequence: 5,
            total: counts,
        };
        assert_eq!(Head::decode(&head.encode()), Some(head));
        assert_eq!(decode_members(&encode_members(&[1, 9])), Some(vec![1, 9]));
        assert_eq!(decode_members(&[1, 2, 3]), None);
    }

    #[test]
    fn keys_come_back_and_unknown_ones_do_not() {
        for key in [
            Key::Format,
            Key::Clock,
            Key::Queue(1),
            Key::Progress(2),
            Key::Stream(3),
            Key::Head(4),
            Key::Tally(5),
            Key::Keys(1 << 40),
        ] {
            assert_eq!(Key::parse(&key.bytes()), Some(key));
        }
        assert_eq!(Key::parse(b"z\0\0\0\0"), None);
        assert_eq!(Key::parse(b""), None);
    }
}
