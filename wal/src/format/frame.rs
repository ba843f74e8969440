//! A frame: one batch of changes as stored in a segment.
//!
//! ```text
//!   header | index: metadata, trims, record offsets, their digest | records | zero padding to a block
//! ```
//!
//! Every frame starts a new block, so acknowledged data is never rewritten. One checksum covers the
//! header and the index. Each record has its own, so corruption in one does not affect the others.
//! A large record has the same offset in its block as in its memory page, so direct I/O can write
//! it without a copy, at an average cost of half a block.

use std::io::IoSlice;
use std::ops::Range;

use crate::format::fields::{FieldReader, FieldWriter};
use crate::format::metadata::MetadataKey;
use crate::format::record::{LARGE, RecordKey, StoredRecord};

/// The alignment of direct I/O, which is a multiple of every common sector size.
pub(crate) const BLOCK: usize = 4096;

/// Bytes before the index: the segment's salt (8), a checksum over all that follows up to the end of the index (4), the
/// lengths of index (4) and frame (8), and a [`FrameHeader`] (32).
const HEADER: usize = 56;

/// The offset at which the checksummed bytes start.
const COVERED: usize = 12;

/// Bytes in the index for each record: stream (4), sequence (8), offset in the frame (8) and length (4).
const ENTRY: usize = 24;

/// A batch that is applied atomically.
#[derive(Debug, Default)]
pub(crate) struct AtomicWriteBatch {
    pub(crate) records: Vec<StoredRecord>,
    pub(crate) metadata: Vec<(MetadataKey, Vec<u8>)>,
    pub(crate) deleted_keys: Vec<MetadataKey>,
    /// Streams, and the sequences `from..to` to delete in each.
    pub(crate) trims: Vec<(u32, u64, u64)>,
    /// Deletes the deduplication keys of groups below this sequence.
    pub(crate) keys_below: Option<u64>,
}

/// The position of a frame in the sequence of frames.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    /// One more than the previous frame's number.
    pub(crate) number: u64,
    /// The last frame that had been fsynced when this one was written.
    pub(crate) synced: u64,
    /// The sequence numbers of its group; empty if it has no records.
    pub(crate) sequences: Range<u64>,
}

/// The layout of a frame that is about to be written.
pub(crate) struct FrameLayout<'a> {
    changes: &'a AtomicWriteBatch,
    index: Vec<u8>,
    offsets: Vec<usize>,
    length: usize,
}

/// A decoded frame, without its records.
#[derive(Debug)]
pub(crate) struct DecodedFrame {
    pub(crate) header: FrameHeader,
    pub(crate) length: u64,
    pub(crate) changes: AtomicWriteBatch,
    /// The offset in the frame and the length of each record.
    pub(crate) records: Vec<(RecordKey, u64, usize)>,
    /// The [`digest`] of the records, if the frame has one.
    pub(crate) digest: Option<u32>,
}

/// Ties records to their frame. If only the index reached the disk, it may be followed by intact
/// records with the same sequence numbers, from a frame that an earlier crash tore.
pub(crate) fn digest(records: &[StoredRecord]) -> u32 {
    let checksums = records.iter().map(StoredRecord::checksum);
    checksums.fold(0, u32::wrapping_add)
}

impl<'a> FrameLayout<'a> {
    pub(crate) fn new(changes: &'a AtomicWriteBatch) -> Self {
        let mut index = FieldWriter(Vec::with_capacity(512 + ENTRY * changes.records.len()));
        index.u32(changes.metadata.len() as u32);
        for (key, value) in &changes.metadata {
            index.bytes(&key.bytes()).bytes(value);
        }
        index.u32(changes.deleted_keys.len() as u32);
        for key in &changes.deleted_keys {
            index.bytes(&key.bytes());
        }
        index.u32(changes.trims.len() as u32);
        for (stream, from, to) in &changes.trims {
            index.u32(*stream).u64(*from).u64(*to);
        }
        index.u64(changes.keys_below.unwrap_or(0));

        index.u32(changes.records.len() as u32);
        let mut end = HEADER + index.0.len() + ENTRY * changes.records.len() + size_of::<u32>();
        let mut offsets = Vec::with_capacity(changes.records.len());
        for stored in &changes.records {
            let (front, rest) = stored.pieces();
            if rest.len() >= LARGE {
                end += rest.as_ptr().addr().wrapping_sub(end + front.len()) % BLOCK;
            }
            index.u32(stored.key.stream).u64(stored.key.sequence);
            index.u64(end as u64).u32(stored.bytes() as u32);
            offsets.push(end);
            end += stored.bytes();
        }

        index.u32(digest(&changes.records));
        Self {
            changes,
            index: index.0,
            offsets,
            length: end.next_multiple_of(BLOCK),
        }
    }

    /// The length of the frame in bytes.
    pub(crate) fn length(&self) -> u64 {
        self.length as u64
    }

    /// The frame as page-aligned slices of whole blocks. Parts that must be copied go into
    /// `staging`.
    pub(crate) fn slices<'s>(
        &'s self,
        salt: u64,
        header: &FrameHeader,
        staging: &'s mut Vec<u8>,
    ) -> Vec<IoSlice<'s>> {
        let values = self.changes.records.iter().map(StoredRecord::pieces);
        let borrowed_bytes: usize = values
            .clone()
            .map(|(_, rest)| split_at_blocks(rest).1.len())
            .sum();
        staging.clear();
        // Reserve once, because a reallocation would change the alignment.
        staging.reserve(BLOCK + self.length - borrowed_bytes);
        let start = bytes_to_block_boundary(staging);
        staging.resize(start, 0);

        let mut fields = FieldWriter(Vec::with_capacity(HEADER));
        fields.u32(self.index.len() as u32).u64(self.length());
        fields.u64(header.number).u64(header.synced);
        fields.u64(header.sequences.start).u64(header.sequences.end);
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&fields.0), &self.index);
        for part in [
            &salt.to_le_bytes()[..],
            &checksum.to_le_bytes(),
            &fields.0,
            &self.index,
        ] {
            staging.extend_from_slice(part);
        }

        // The slices that are written in place, each with its offset in `staging`.
        let mut borrowed_blocks = Vec::new();
        let mut omitted_bytes = 0;
        for ((front, rest), offset) in values.zip(&self.offsets) {
            let (head, blocks, tail) = split_at_blocks(rest);
            staging.resize(start + offset - omitted_bytes, 0);
            staging.extend_from_slice(front);
            staging.extend_from_slice(head);
            if !blocks.is_empty() {
                borrowed_blocks.push((staging.len(), blocks));
                omitted_bytes += blocks.len();
                staging.extend_from_slice(tail);
            }
        }
        staging.resize(start + self.length - omitted_bytes, 0);

        let mut slices = Vec::with_capacity(2 * borrowed_blocks.len() + 1);
        let mut from = start;
        for (to, blocks) in borrowed_blocks
            .into_iter()
            .chain([(staging.len(), &[][..])])
        {
            let pieces = [&staging[from..to], blocks].into_iter();
            slices.extend(pieces.filter(|piece| !piece.is_empty()).map(IoSlice::new));
            from = to;
        }
        slices
    }
}

/// The number of bytes from the start of `bytes` to the next page boundary.
fn bytes_to_block_boundary(bytes: &[u8]) -> usize {
    bytes.as_ptr().addr().wrapping_neg() % BLOCK
}

/// Splits a record into a head to copy, aligned blocks to write in place, and a tail to copy.
fn split_at_blocks(value: &[u8]) -> (&[u8], &[u8], &[u8]) {
    if value.len() < LARGE {
        return (value, &[], &[]);
    }
    let (head, rest) = value.split_at(bytes_to_block_boundary(value));
    let (blocks, tail) = rest.split_at(rest.len() / BLOCK * BLOCK);
    (head, blocks, tail)
}

impl DecodedFrame {
    /// The length of header and index, if `block` starts a frame of the segment with this salt.
    pub(crate) fn index_end(block: &[u8], salt: u64) -> Option<usize> {
        let mut fields = FieldReader(block);
        (fields.u64()? == salt).then_some(())?;
        fields.u32()?;
        Some(HEADER + fields.u32()? as usize)
    }

    /// Decodes the header and the index. Returns `None` if they are corrupt.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = FieldReader(bytes);
        fields.u64()?;
        (fields.u32()? == crc32c::crc32c(&bytes[COVERED..])).then_some(())?;
        fields.u32()?;
        let length = fields.u64().filter(|length| *length > 0)?;
        let header = FrameHeader {
            number: fields.u64()?,
            synced: fields.u64()?,
            sequences: fields.u64()?..fields.u64()?,
        };

        let mut changes = AtomicWriteBatch::default();
        for _ in 0..fields.u32()? {
            let key = MetadataKey::parse(fields.bytes()?);
            let value = fields.bytes()?;
            changes
                .metadata
                .extend(key.map(|key| (key, value.to_vec())));
        }
        for _ in 0..fields.u32()? {
            changes
                .deleted_keys
                .extend(MetadataKey::parse(fields.bytes()?));
        }
        for _ in 0..fields.u32()? {
            let trim = (fields.u32()?, fields.u64()?, fields.u64()?);
            changes.trims.push(trim);
        }
        changes.keys_below = Some(fields.u64()?).filter(|below| *below > 0);

        let mut records = Vec::new();
        for _ in 0..fields.u32()? {
            let record_key = RecordKey::new(fields.u32()?, fields.u64()?);
            records.push((record_key, fields.u64()?, fields.u32()? as usize));
        }

        Some(Self {
            header,
            length,
            changes,
            records,
            digest: fields.u32(),
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::format::record::{Record, UnsequencedRecord};
    use crate::index::counts::Counts;

    const SALT: u64 = 0x0123_4567_89ab_cdef;

    const ITS_HEADER: FrameHeader = FrameHeader {
        number: 7,
        synced: 5,
        sequences: 20..23,
    };

    /// Builds records of these lengths and offsets in their allocations. Every second one shares
    /// its payload.
    fn changes(records: &[(usize, usize)]) -> AtomicWriteBatch {
        let stored = |(sequence, (length, shift)): (u64, &(usize, usize))| {
            let bytes = (0..length + shift).map(|at| (at as u64 * 31 + sequence) as u8);
            let record = Record {
                payload: bytes.collect::<Bytes>().slice(shift..),
                attributes: Bytes::from_static(b"tenant"),
                items: 1,
                accepted_at: std::time::UNIX_EPOCH,
            };
            let draft = [UnsequencedRecord::sharing, UnsequencedRecord::new][sequence as usize % 2](
                &record,
            );
            draft.seal(RecordKey::new(3, sequence), 0, Counts::default())
        };
        AtomicWriteBatch {
            records: (20..).zip(records).map(stored).collect(),
            metadata: vec![
                (MetadataKey::Queue(1), b"name".to_vec()),
                (MetadataKey::Keys(9), vec![]),
            ],
            deleted_keys: vec![MetadataKey::Head(2)],
            trims: vec![(3, 4, u64::MAX)],
            keys_below: Some(8),
        }
    }

    fn written(changes: &AtomicWriteBatch) -> Vec<u8> {
        let layout = FrameLayout::new(changes);
        let mut staging = Vec::new();
        let mut bytes = Vec::new();
        for slice in layout.slices(SALT, &ITS_HEADER, &mut staging) {
            assert_eq!(
                (bytes_to_block_boundary(&slice), slice.len() % BLOCK),
                (0, 0)
            );
            bytes.extend_from_slice(&slice);
        }
        assert_eq!(bytes.len() as u64, layout.length());
        bytes
    }

    fn found(bytes: &[u8]) -> Option<DecodedFrame> {
        DecodedFrame::decode(bytes.get(..DecodedFrame::index_end(bytes, SALT)?)?)
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 64,
            rng_seed: RngSeed::Fixed(19),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn frame_is_aligned_and_round_trips(records in prop::collection::vec((
            prop_oneof![1..9000_usize, Just(LARGE), LARGE..3 * LARGE],
            prop_oneof![Just(0), 0..BLOCK],
        ), 0..8)) {
            let changes = changes(&records);
            let bytes = written(&changes);
            let frame = found(&bytes).unwrap();
            assert_eq!((frame.header, frame.length), (ITS_HEADER, bytes.len() as u64));
            assert_eq!(frame.changes.metadata, changes.metadata);
            assert_eq!(frame.changes.deleted_keys, changes.deleted_keys);
            assert_eq!(frame.changes.trims, changes.trims);
            assert_eq!(frame.changes.keys_below, changes.keys_below);
            assert_eq!(frame.records.len(), records.len());
            for ((record_key, at, length), stored) in frame.records.iter().zip(&changes.records) {
                assert_eq!(*record_key, stored.key);
                assert!(bytes[*at as usize..][..*length] == *stored.joined());
            }
        }
    }

    #[test]
    fn large_record_is_not_copied() {
        let changes = changes(&[(1 << 20, 100)]);
        let mut staging = Vec::new();
        FrameLayout::new(&changes).slices(SALT, &ITS_HEADER, &mut staging);
        assert!(staging.len() < 4 * BLOCK, "{}", staging.len());
    }

    #[test]
    fn every_flipped_bit_before_the_records_is_detected() {
        let mut bytes = written(&changes(&[(100, 0)]));
        for bit in 0..DecodedFrame::index_end(&bytes, SALT).unwrap() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(found(&bytes).is_none(), "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }
}
