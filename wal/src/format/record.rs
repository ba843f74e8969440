//! Records and their on-disk encoding.
//!
//! The header has two checksums. The caller computes the body's on its own thread. The writer
//! computes the header's, because only the writer knows the record's key. That checksum covers the
//! key, so a record at the wrong position is detected. The header also holds the stream's totals up
//! to this record, so a queue's size is a subtraction and missing records can be counted.

use std::borrow::Cow;
use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;

use crate::clock::RecordTime;
use crate::index::counts::Counts;

/// The version of the layout below; the first byte of every record.
const VERSION: u8 = 1;

/// Bytes before the attributes: version (1) and zeros (3), header checksum (4), body checksum (4),
/// attributes length (4), payload length (8), items (8), accepted (8), previous sequence (8), and
/// the stream's total records, items and bytes (24), all little endian.
pub(crate) const HEADER: usize = 72;

/// The size from which a payload is shared instead of copied.
pub(crate) const LARGE: usize = 64 << 10;

/// The unit that a caller appends and reads back unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The bytes to deliver. The WAL does not interpret them.
    pub payload: Bytes,
    /// The caller's description of the payload. The WAL does not interpret it.
    pub attributes: Bytes,
    /// The number of items in the payload, which is the unit of the ledger.
    pub items: u64,
    /// When the payload was accepted, stored with millisecond precision.
    pub accepted_at: SystemTime,
}

/// A record's position. It is encoded big endian, so that byte order equals sequence order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RecordKey {
    pub(crate) stream: u32,
    pub(crate) sequence: u64,
}

impl RecordKey {
    pub(crate) fn new(stream: u32, sequence: u64) -> Self {
        Self { stream, sequence }
    }

    pub(crate) fn to_bytes(self) -> [u8; 12] {
        let mut key = [0; 12];
        key[..4].copy_from_slice(&self.stream.to_be_bytes());
        key[4..].copy_from_slice(&self.sequence.to_be_bytes());
        key
    }

    pub(crate) fn from_bytes(key: &[u8]) -> Option<Self> {
        let (stream, sequence) = key.split_first_chunk::<4>()?;
        Some(Self {
            stream: u32::from_be_bytes(*stream),
            sequence: u64::from_be_bytes(sequence.try_into().ok()?),
        })
    }
}

/// An encoded record that has no position yet.
#[derive(Debug)]
pub(crate) struct UnsequencedRecord {
    value: Vec<u8>,
    shared: Bytes,
    attributes: usize,
    items: u64,
    accepted_ms: u64,
}

/// A record with a position, either sealed by the writer or read from disk.
#[derive(Clone, Debug)]
pub(crate) struct StoredRecord {
    pub(crate) key: RecordKey,
    /// The header, the attributes, and the payload unless it is shared.
    value: Bytes,
    /// The payload if it is shared with the caller, and otherwise empty.
    shared: Bytes,
    pub(crate) attributes: usize,
    pub(crate) accepted_ms: u64,
    /// The size of this record.
    pub(crate) counts: Counts,
    /// The sequence of the stream's previous record, or 0 for its first.
    pub(crate) previous: u64,
    /// The stream's totals up to and including this record.
    pub(crate) total: Counts,
}

/// The reason a stored value is not a valid record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DecodeError {
    Short,
    Version(u8),
    Header,
    Body,
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Short => f.write_str("a record's length does not match its header"),
            Self::Version(found) => write!(f, "a record has version {found}, expected {VERSION}"),
            Self::Header => f.write_str("a record's header checksum does not match"),
            Self::Body => f.write_str("a record's body checksum does not match"),
        }
    }
}

impl UnsequencedRecord {
    /// Encodes a copy of a record.
    pub(crate) fn new(record: &Record) -> Self {
        Self::encode(record, &record.payload, Bytes::new())
    }

    /// Like [`UnsequencedRecord::new`], but does not copy a large payload.
    pub(crate) fn sharing(record: &Record) -> Self {
        if record.payload.len() >= LARGE {
            Self::encode(record, &[], record.payload.clone())
        } else {
            Self::new(record)
        }
    }

    fn encode(record: &Record, copied: &[u8], shared: Bytes) -> Self {
        let attributes_length = record.attributes.len();
        let payload_length = record.payload.len();
        let accepted_ms = to_millis(record.accepted_at);

        let mut value = Vec::with_capacity(HEADER + attributes_length + copied.len());
        value.extend_from_slice(&[VERSION, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        value.extend_from_slice(&(attributes_length as u32).to_le_bytes());
        value.extend_from_slice(&(payload_length as u64).to_le_bytes());
        value.extend_from_slice(&record.items.to_le_bytes());
        value.extend_from_slice(&accepted_ms.to_le_bytes());
        value.resize(HEADER, 0);
        value.extend_from_slice(&record.attributes);
        value.extend_from_slice(copied);

        let body_checksum = crc32c::crc32c_append(crc32c::crc32c(&value[HEADER..]), &shared);
        value[8..12].copy_from_slice(&body_checksum.to_le_bytes());

        Self {
            value,
            shared,
            attributes: attributes_length,
            items: record.items,
            accepted_ms,
        }
    }

    pub(crate) fn counts(&self) -> Counts {
        Counts {
            records: 1,
            items: self.items,
            bytes: (self.value.len() + self.shared.len()) as u64,
        }
    }

    /// Assigns the record's position after `previous`, in a stream whose totals were `before`.
    pub(crate) fn seal(mut self, key: RecordKey, previous: u64, before: Counts) -> StoredRecord {
        let counts = self.counts();
        let total = before + counts;
        for (offset, number) in [
            (40, previous),
            (48, total.records),
            (56, total.items),
            (64, total.bytes),
        ] {
            self.value[offset..offset + 8].copy_from_slice(&number.to_le_bytes());
        }

        let checksum = header_checksum(key, &self.value);
        self.value[4..8].copy_from_slice(&checksum.to_le_bytes());

        StoredRecord {
            key,
            value: Bytes::from(self.value),
            shared: self.shared,
            attributes: self.attributes,
            accepted_ms: self.accepted_ms,
            counts,
            previous,
            total,
        }
    }
}

impl StoredRecord {
    pub(crate) fn accepted(&self) -> RecordTime {
        RecordTime {
            sequence: self.key.sequence,
            wall_ms: self.accepted_ms,
        }
    }

    /// Validates and decodes the value stored at `key`.
    pub(crate) fn open(key: RecordKey, value: Bytes) -> Result<Self, DecodeError> {
        if value.len() < HEADER {
            return Err(DecodeError::Short);
        }
        if value[0] != VERSION {
            return Err(DecodeError::Version(value[0]));
        }
        if read_integer::<4>(&value, 4) != u64::from(header_checksum(key, &value)) {
            return Err(DecodeError::Header);
        }

        let attributes = read_integer::<4>(&value, 12);
        let body_length = attributes.saturating_add(read_integer::<8>(&value, 16));
        if body_length != (value.len() - HEADER) as u64 {
            return Err(DecodeError::Short);
        }
        if read_integer::<4>(&value, 8) != u64::from(crc32c::crc32c(&value[HEADER..])) {
            return Err(DecodeError::Body);
        }

        let items = read_integer::<8>(&value, 24);
        Ok(Self {
            key,
            attributes: attributes as usize,
            accepted_ms: read_integer::<8>(&value, 32),
            counts: Counts {
                records: 1,
                items,
                bytes: value.len() as u64,
            },
            previous: read_integer::<8>(&value, 40),
            total: Counts {
                records: read_integer::<8>(&value, 48),
                items: read_integer::<8>(&value, 56),
                bytes: read_integer::<8>(&value, 64),
            },
            value,
            shared: Bytes::new(),
        })
    }

    /// The header checksum, which also covers the key and the body checksum.
    pub(crate) fn checksum(&self) -> u32 {
        read_integer::<4>(&self.value, 4) as u32
    }

    /// The encoded length.
    pub(crate) fn bytes(&self) -> usize {
        self.value.len() + self.shared.len()
    }

    /// The encoding in two slices, of which the first is small.
    pub(crate) fn pieces(&self) -> (&[u8], &[u8]) {
        if self.shared.is_empty() {
            (&[], &self.value)
        } else {
            (&self.value, &self.shared)
        }
    }

    /// The encoding as one slice.
    pub(crate) fn joined(&self) -> Cow<'_, [u8]> {
        match self.pieces() {
            ([], whole) => whole.into(),
            (front, payload) => [front, payload].concat().into(),
        }
    }

    /// The stream's totals before this record.
    pub(crate) fn before(&self) -> Counts {
        self.total - self.counts
    }

    pub(crate) fn record(&self) -> Record {
        let payload_start = HEADER + self.attributes;
        Record {
            payload: if self.shared.is_empty() {
                self.value.slice(payload_start..)
            } else {
                self.shared.clone()
            },
            attributes: self.value.slice(HEADER..payload_start),
            items: self.counts.items,
            accepted_at: from_millis(self.accepted_ms),
        }
    }
}

pub(crate) fn to_millis(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_millis() as u64)
}

pub(crate) fn from_millis(millis: u64) -> SystemTime {
    UNIX_EPOCH
        .checked_add(Duration::from_millis(millis))
        .unwrap_or(UNIX_EPOCH)
}

/// Covers the key and the whole header except this checksum.
fn header_checksum(key: RecordKey, value: &[u8]) -> u32 {
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&key.to_bytes()), &value[..4]);
    crc32c::crc32c_append(checksum, &value[8..HEADER])
}

/// Reads `N` little-endian bytes at `offset`, which must be within `value`.
fn read_integer<const N: usize>(value: &[u8], offset: usize) -> u64 {
    let mut wide = [0; 8];
    wide[..N].copy_from_slice(&value[offset..offset + N]);
    u64::from_le_bytes(wide)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACE: RecordKey = RecordKey {
        stream: 3,
        sequence: 9,
    };

    fn sealed() -> (Record, StoredRecord) {
        let record = Record {
            payload: Bytes::from_static(b"payload"),
            attributes: Bytes::from_static(b"tenant"),
            items: 5,
            accepted_at: from_millis(1_790_000_000_123),
        };
        let before = Counts {
            records: 2,
            items: 20,
            bytes: 200,
        };
        (
            record.clone(),
            UnsequencedRecord::new(&record).seal(PLACE, 7, before),
        )
    }

    #[test]
    fn record_round_trips() {
        let (record, sealed) = sealed();
        let opened = StoredRecord::open(PLACE, sealed.value).unwrap();
        assert_eq!(opened.record(), record);
        assert_eq!(opened.previous, 7);
        assert_eq!(
            opened.before(),
            Counts {
                records: 2,
                items: 20,
                bytes: 200
            }
        );
        assert_eq!(opened.counts.bytes, (HEADER + 13) as u64);
        assert_eq!(RecordKey::from_bytes(&PLACE.to_bytes()), Some(PLACE));
        assert_eq!(RecordKey::from_bytes(b"short"), None);
    }

    #[test]
    fn large_payload_is_shared_and_encodes_identically() {
        for (length, is_shared) in [(LARGE - 1, false), (LARGE, true)] {
            let record = Record {
                payload: vec![7; length].into(),
                ..sealed().0
            };
            let seal = |draft: UnsequencedRecord| draft.seal(PLACE, 7, Counts::default());
            let copy = seal(UnsequencedRecord::new(&record));
            let shared = seal(UnsequencedRecord::sharing(&record));
            assert!(shared.joined() == copy.joined() && shared.record() == record);
            assert_eq!((shared.counts, shared.bytes()), (copy.counts, copy.bytes()));
            let payload = shared.record().payload;
            assert_eq!(payload.as_ptr() == record.payload.as_ptr(), is_shared);
        }
    }

    #[test]
    fn every_bit_flip_and_truncation_is_detected() {
        let (_, sealed) = sealed();
        for bit in 0..sealed.value.len() * 8 {
            let mut value = sealed.value.to_vec();
            value[bit / 8] ^= 1 << (bit % 8);
            assert!(
                StoredRecord::open(PLACE, value.into()).is_err(),
                "bit {bit}"
            );
        }
        for length in 0..sealed.value.len() {
            assert!(
                StoredRecord::open(PLACE, sealed.value.slice(..length)).is_err(),
                "truncated at {length}"
            );
        }
    }

    #[test]
    fn record_under_the_wrong_key_is_detected() {
        let (_, sealed) = sealed();
        let elsewhere = RecordKey {
            stream: 3,
            sequence: 10,
        };
        assert_eq!(
            StoredRecord::open(elsewhere, sealed.value).unwrap_err(),
            DecodeError::Header
        );
    }
}
