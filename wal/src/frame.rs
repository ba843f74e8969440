//! A frame: one batch of changes as it stands in a segment.
//!
//! ```text
//!   header | index: notes, trims, where the records are, their digest | records | zeros up to the end of a block
//! ```
//!
//! A frame begins a block, so nothing that was acknowledged is ever written again. One checksum covers header and
//! index; records have their own, so that damage in one costs no other. A large record stands at the same place in
//! its block as it does in its page of memory, so that the disk can take it from where it is; that costs
//! half a block.

use std::io::IoSlice;
use std::ops::Range;

use crate::fields::{Reader, Writer};
use crate::notes::Key;
use crate::record::{LARGE, Place, Stored};
use crate::store::Changes;

/// What direct I/O is aligned to: a sector of any usual disk.
pub(crate) const BLOCK: usize = 4096;

/// Bytes before the index: the segment's salt (8), a checksum over all that follows up to the end of the index (4), the
/// lengths of index (4) and frame (8), and a [`Header`] (32).
const HEADER: usize = 56;

/// Where that which the checksum covers begins.
const COVERED: usize = 12;

/// Bytes in the index for each record: stream (4), sequence (8), offset in the frame (8) and length (4).
const ENTRY: usize = 24;

/// Where a frame stands among the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Header {
    /// One more than that of the frame before.
    pub(crate) number: u64,
    /// The last frame that was synced when this one was written.
    pub(crate) synced: u64,
    /// The sequences of its group, if it is of one.
    pub(crate) sequences: Range<u64>,
}

/// A frame that is about to be written.
pub(crate) struct Layout<'a> {
    changes: &'a Changes,
    index: Vec<u8>,
    offsets: Vec<usize>,
    length: usize,
}

/// A frame as it is found, without its records.
#[derive(Debug)]
pub(crate) struct Frame {
    pub(crate) header: Header,
    pub(crate) length: u64,
    pub(crate) changes: Changes,
    /// Where in the frame each record is, and its length.
    pub(crate) records: Vec<(Place, u64, usize)>,
    /// Their [`digest`], which a frame need not have.
    pub(crate) digest: Option<u32>,
}

/// Ties records to their frame. Behind an index of which alone the disk has heard there may stand whole records of a
/// frame that an earlier crash has torn, with the same sequences.
pub(crate) fn digest(records: &[Stored]) -> u32 {
    let sums = records.iter().map(Stored::checksum);
    sums.fold(0, u32::wrapping_add)
}

impl<'a> Layout<'a> {
    pub(crate) fn new(changes: &'a Changes) -> Self {
        let mut index = Writer(Vec::with_capacity(512 + ENTRY * changes.records.len()));
        index.u32(changes.notes.len() as u32);
        for (key, note) in &changes.notes {
            index.bytes(&key.bytes()).bytes(note);
        }
        index.u32(changes.forgotten.len() as u32);
        for key in &changes.forgotten {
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
            index.u32(stored.place.stream).u64(stored.place.sequence);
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

    /// Bytes of the frame.
    pub(crate) fn length(&self) -> u64 {
        self.length as u64
    }

    /// The frame in pieces, each of whole blocks that begin pages of memory. What is copied is in `staging`.
    pub(crate) fn slices<'s>(
        &'s self,
        salt: u64,
        header: &Header,
        staging: &'s mut Vec<u8>,
    ) -> Vec<IoSlice<'s>> {
        let values = self.changes.records.iter().map(Stored::pieces);
        let in_place: usize = values.clone().map(|(_, rest)| cut(rest).1.len()).sum();
        staging.clear();
        // All at once: it must not move while it is filled.
        staging.reserve(BLOCK + self.length - in_place);
        let start = to_block(staging);
        staging.resize(start, 0);

        let mut fields = Writer(Vec::with_capacity(HEADER));
        fields.u32(self.index.len() as u32).u64(self.length());
        fields.u64(header.number).u64(header.synced);
        fields.u64(header.sequences.start).u64(header.sequences.end);
        let sum = crc32c::crc32c_append(crc32c::crc32c(&fields.0), &self.index);
        for part in [
            &salt.to_le_bytes()[..],
            &sum.to_le_bytes(),
            &fields.0,
            &self.index,
        ] {
            staging.extend_from_slice(part);
        }
        // What is not copied, and before which byte of the copies it belongs.
        let (mut between, mut left_out) = (Vec::new(), 0);
        for ((front, rest), offset) in values.zip(&self.offsets) {
            let (head, blocks, tail) = cut(rest);
            staging.resize(start + offset - left_out, 0);
            staging.extend_from_slice(front);
            staging.extend_from_slice(head);
            if !blocks.is_empty() {
                between.push((staging.len(), blocks));
                left_out += blocks.len();
                staging.extend_from_slice(tail);
            }
        }
        staging.resize(start + self.length - left_out, 0);

        let (mut slices, mut from) = (Vec::with_capacity(2 * between.len() + 1), start);
        for (to, blocks) in between.into_iter().chain([(staging.len(), &[][..])]) {
            let pieces = [&staging[from..to], blocks].into_iter();
            slices.extend(pieces.filter(|piece| !piece.is_empty()).map(IoSlice::new));
            from = to;
        }
        slices
    }
}

/// Bytes from the beginning of these to the next page of memory.
fn to_block(bytes: &[u8]) -> usize {
    bytes.as_ptr().addr().wrapping_neg() % BLOCK
}

/// Of a record: what is copied, what is written from where it is, and what is copied behind that.
fn cut(value: &[u8]) -> (&[u8], &[u8], &[u8]) {
    if value.len() < LARGE {
        return (value, &[], &[]);
    }
    let (head, rest) = value.split_at(to_block(value));
    let (blocks, tail) = rest.split_at(rest.len() / BLOCK * BLOCK);
    (head, blocks, tail)
}

impl Frame {
    /// How many bytes header and index have, if a frame of the segment with this salt begins here.
    pub(crate) fn index_end(block: &[u8], salt: u64) -> Option<usize> {
        let mut fields = Reader(block);
        (fields.u64()? == salt).then_some(())?;
        fields.u32()?;
        Some(HEADER + fields.u32()? as usize)
    }

    /// Reads header and index; `None` when they are damaged.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = Reader(bytes);
        fields.u64()?;
        (fields.u32()? == crc32c::crc32c(&bytes[COVERED..])).then_some(())?;
        fields.u32()?;
        let length = fields.u64().filter(|length| *length > 0)?;
        let header = Header {
            number: fields.u64()?,
            synced: fields.u64()?,
            sequences: fields.u64()?..fields.u64()?,
        };
        let mut changes = Changes::default();
        for _ in 0..fields.u32()? {
            let (key, note) = (Key::parse(fields.bytes()?), fields.bytes()?);
            changes.notes.extend(key.map(|key| (key, note.to_vec())));
        }
        for _ in 0..fields.u32()? {
            changes.forgotten.extend(Key::parse(fields.bytes()?));
        }
        for _ in 0..fields.u32()? {
            let trim = (fields.u32()?, fields.u64()?, fields.u64()?);
            changes.trims.push(trim);
        }
        changes.keys_below = Some(fields.u64()?).filter(|below| *below > 0);
        let mut records = Vec::new();
        for _ in 0..fields.u32()? {
            let place = Place::new(fields.u32()?, fields.u64()?);
            records.push((place, fields.u64()?, fields.u32()? as usize));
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
    use crate::counts::Counts;
    use crate::record::{Draft, Record};

    const SALT: u64 = 0x0123_4567_89ab_cdef;

    const ITS_HEADER: Header = Header {
        number: 7,
        synced: 5,
        sequences: 20..23,
    };

    /// Records of these lengths, each so many bytes behind the beginning of its allocation; every other one is shared.
    fn changes(records: &[(usize, usize)]) -> Changes {
        let stored = |(sequence, (length, shift)): (u64, &(usize, usize))| {
            let bytes = (0..length + shift).map(|at| (at as u64 * 31 + sequence) as u8);
            let record = Record {
                payload: bytes.collect::<Bytes>().slice(shift..),
                attributes: Bytes::from_static(b"tenant"),
                items: 1,
                accepted_at: std::time::UNIX_EPOCH,
            };
            let draft = [Draft::sharing, Draft::new][sequence as usize % 2](&record);
            draft.seal(Place::new(3, sequence), 0, Counts::default())
        };
        Changes {
            records: (20..).zip(records).map(stored).collect(),
            notes: vec![(Key::Queue(1), b"name".to_vec()), (Key::Keys(9), vec![])],
            forgotten: vec![Key::Head(2)],
            trims: vec![(3, 4, u64::MAX)],
            keys_below: Some(8),
        }
    }

    fn written(changes: &Changes) -> Vec<u8> {
        let (layout, mut staging) = (Layout::new(changes), Vec::new());
        let mut bytes = Vec::new();
        for slice in layout.slices(SALT, &ITS_HEADER, &mut staging) {
            assert_eq!((to_block(&slice), slice.len() % BLOCK), (0, 0));
            bytes.extend_from_slice(&slice);
        }
        assert_eq!(bytes.len() as u64, layout.length());
        bytes
    }

    fn found(bytes: &[u8]) -> Option<Frame> {
        Frame::decode(bytes.get(..Frame::index_end(bytes, SALT)?)?)
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 64,
            rng_seed: RngSeed::Fixed(19),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn a_frame_is_aligned_and_comes_back_as_it_was(records in prop::collection::vec((
            prop_oneof![1..9000_usize, Just(LARGE), LARGE..3 * LARGE],
            prop_oneof![Just(0), 0..BLOCK],
        ), 0..8)) {
            let changes = changes(&records);
            let bytes = written(&changes);
            let frame = found(&bytes).unwrap();
            assert_eq!((frame.header, frame.length), (ITS_HEADER, bytes.len() as u64));
            assert_eq!(frame.changes.notes, changes.notes);
            assert_eq!(frame.changes.forgotten, changes.forgotten);
            assert_eq!(frame.changes.trims, changes.trims);
            assert_eq!(frame.changes.keys_below, changes.keys_below);
            assert_eq!(frame.records.len(), records.len());
            for ((place, at, length), stored) in frame.records.iter().zip(&changes.records) {
                assert_eq!(*place, stored.place);
                assert!(bytes[*at as usize..][..*length] == *stored.joined());
            }
        }
    }

    #[test]
    fn a_large_record_is_not_copied() {
        let changes = changes(&[(1 << 20, 100)]);
        let mut staging = Vec::new();
        Layout::new(&changes).slices(SALT, &ITS_HEADER, &mut staging);
        assert!(staging.len() < 4 * BLOCK, "{}", staging.len());
    }

    #[test]
    fn every_flipped_bit_before_the_records_is_noticed() {
        let mut bytes = written(&changes(&[(100, 0)]));
        for bit in 0..Frame::index_end(&bytes, SALT).unwrap() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(found(&bytes).is_none(), "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }
}
