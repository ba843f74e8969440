//! A parser for RocksDB's log files, used to locate corruption and to salvage the data after it,
//! which RocksDB discards.
//!
//! A log file consists of 32 KiB blocks of fragments. A fragment has a checksum, a length, a type,
//! the file number (in recycled files only) and a body. A batch is either one whole fragment, or a
//! first, any number of middle and a last fragment. Fragments never cross blocks, so reading can
//! resume at the block after a corruption.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The block size.
const BLOCK: usize = 32 << 10;

/// The fragment header: checksum (4), length (2), type (1).
const HEADER: usize = 7;

/// The header in a recycled file, which adds the file number (4).
const HEADER_WITH_NUMBER: usize = 11;

/// An unused fragment type that RocksDB treats as corruption.
const NO_TYPE: u8 = 127;

/// Twice the largest commit. Larger batches are rejected, so that corruption cannot exhaust memory.
const BATCH_BYTES_MAX: usize = 2 * crate::options::COMMIT_BYTES_MAX;

/// An unreadable part of a log file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogFileError {
    pub(crate) offset: u64,
    pub(crate) description: &'static str,
    /// Whether intact batches follow it.
    pub(crate) precedes_valid_data: bool,
}

/// The result of reading a log file.
#[derive(Debug, Default)]
pub(crate) struct LogFileContents {
    pub(crate) errors: Vec<LogFileError>,
    /// The number of intact batches.
    pub(crate) batches: u64,
}

/// Reassembles batches from fragments.
#[derive(Default)]
struct BatchAssembler {
    /// The offset and bytes of the incomplete batch.
    partial: Option<(u64, Vec<u8>)>,
    contents: LogFileContents,
}

/// The position of a fragment in its batch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FragmentType {
    Whole,
    First,
    Middle,
    Last,
    /// Not part of a batch.
    Other,
}

/// The result of parsing at an offset in a block.
enum ParsedFragment<'a> {
    Good {
        part: FragmentType,
        body: &'a [u8],
        length: usize,
    },
    /// The rest of the block is empty.
    Empty,
    /// Stale content from the file's previous use.
    Old,
    Bad(&'static str),
}

/// Reads a whole log file and calls `visit` with the offset and bytes of each intact batch.
pub(crate) fn read(path: &Path, mut visit: impl FnMut(u64, &[u8])) -> io::Result<LogFileContents> {
    let number = path
        .file_stem()
        .and_then(|stem| stem.to_str()?.parse::<u64>().ok());
    let number = number.map(|number| number as u32);
    let mut file = File::open(path)?;
    let mut block = Vec::with_capacity(BLOCK);
    let mut assembler = BatchAssembler::default();
    let mut block_start = 0;

    loop {
        block.clear();
        let length = file.by_ref().take(BLOCK as u64).read_to_end(&mut block)?;
        let mut offset = 0;
        while offset < block.len() {
            let file_offset = block_start + offset as u64;
            match parse_fragment(&block[offset..], number) {
                ParsedFragment::Good { part, body, length } => {
                    assembler.add_fragment(file_offset, part, body, &mut visit);
                    offset += length;
                }
                ParsedFragment::Empty => break,
                ParsedFragment::Old => return Ok(assembler.finish()),
                ParsedFragment::Bad(description) => {
                    assembler.record_error(file_offset, description);
                    break;
                }
            }
        }

        if length < BLOCK {
            return Ok(assembler.finish());
        }
        block_start += BLOCK as u64;
    }
}

/// Whether a fragment type belongs to recycled files.
fn is_recycled_type(kind: u8) -> bool {
    matches!(kind, 5..=8 | 11 | 131)
}

/// Finds the fragments on which RocksDB 11.8 loops forever: those with a recycled type in a file
/// whose first intact fragment has none. A single flipped bit can cause this.
pub(crate) fn find_false_recycled_headers(path: &Path) -> io::Result<Vec<u64>> {
    let mut file = File::open(path)?;
    let mut block = Vec::with_capacity(BLOCK);
    let mut offsets = Vec::new();
    let mut file_is_recycled = None;
    let mut block_start = 0;

    loop {
        block.clear();
        let length = file.by_ref().take(BLOCK as u64).read_to_end(&mut block)?;
        let mut offset = 0;
        while offset + HEADER <= block.len() {
            let is_recycled = is_recycled_type(block[offset + 6]);
            if is_recycled && file_is_recycled == Some(false) {
                offsets.push(block_start + offset as u64);
                break;
            }
            match parse_fragment(&block[offset..], None) {
                ParsedFragment::Good { length, .. } => {
                    file_is_recycled.get_or_insert(is_recycled);
                    offset += length;
                }
                _ => break,
            }
        }

        if length < BLOCK {
            return Ok(offsets);
        }
        block_start += BLOCK as u64;
    }
}

/// Gives these fragments an invalid type, so that RocksDB reports them as corrupt.
pub(crate) fn invalidate_false_headers(path: &Path, offsets: &[u64]) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    for offset in offsets {
        file.write_all_at(&[NO_TYPE], offset + 6)?;
    }
    file.sync_data()
}

fn parse_fragment(bytes: &[u8], number: Option<u32>) -> ParsedFragment<'_> {
    if bytes.len() < HEADER {
        // A block remainder that is too short for a header is zero-filled.
        return if bytes.iter().all(|byte| *byte == 0) {
            ParsedFragment::Empty
        } else {
            ParsedFragment::Bad("a fragment is truncated")
        };
    }

    let kind = bytes[6];
    let body_length = usize::from(u16::from_le_bytes([bytes[4], bytes[5]]));
    if kind == 0 && body_length == 0 {
        return if bytes.iter().all(|byte| *byte == 0) {
            ParsedFragment::Empty
        } else {
            ParsedFragment::Bad("a fragment was overwritten")
        };
    }

    let (part, with_number) = match kind {
        1 => (FragmentType::Whole, false),
        2 => (FragmentType::First, false),
        3 => (FragmentType::Middle, false),
        4 => (FragmentType::Last, false),
        5 => (FragmentType::Whole, true),
        6 => (FragmentType::First, true),
        7 => (FragmentType::Middle, true),
        8 => (FragmentType::Last, true),
        11 | 131 => (FragmentType::Other, true),
        9 | 10 | 128.. => (FragmentType::Other, false),
        _ => return ParsedFragment::Bad("a fragment has an unknown type"),
    };

    let header_length = if with_number {
        HEADER_WITH_NUMBER
    } else {
        HEADER
    };
    if header_length + body_length > bytes.len() {
        return ParsedFragment::Bad("a fragment is truncated");
    }

    let checksum = u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]);
    if checksum != mask_checksum(crc32c::crc32c(&bytes[6..header_length + body_length])) {
        return ParsedFragment::Bad("a checksum does not match");
    }
    if with_number {
        let file_number = u32::from_le_bytes([bytes[7], bytes[8], bytes[9], bytes[10]]);
        if number.is_some_and(|number| number != file_number) {
            return ParsedFragment::Old;
        }
    }

    ParsedFragment::Good {
        part,
        body: &bytes[header_length..header_length + body_length],
        length: header_length + body_length,
    }
}

/// RocksDB masks stored checksums, so that data containing checksums still checksums well.
fn mask_checksum(checksum: u32) -> u32 {
    checksum.rotate_right(15).wrapping_add(0xa282_ead8)
}

impl BatchAssembler {
    fn add_fragment(
        &mut self,
        offset: u64,
        part: FragmentType,
        body: &[u8],
        visit: &mut impl FnMut(u64, &[u8]),
    ) {
        let begins = matches!(part, FragmentType::Whole | FragmentType::First);
        if begins && let Some((batch_start, _)) = self.partial.take() {
            self.record_error(batch_start, "a batch has no end");
        }

        match part {
            FragmentType::Other => {}
            FragmentType::Whole => self.complete(offset, body, visit),
            FragmentType::First => self.partial = Some((offset, body.to_vec())),
            FragmentType::Middle | FragmentType::Last => {
                let Some((batch_start, mut batch)) = self.partial.take() else {
                    // The batch started in an unreadable part.
                    return;
                };
                batch.extend_from_slice(body);
                if batch.len() > BATCH_BYTES_MAX {
                    self.record_error(batch_start, "a batch exceeds the maximum size");
                } else if part == FragmentType::Last {
                    self.complete(batch_start, &batch, visit);
                } else {
                    self.partial = Some((batch_start, batch));
                }
            }
        }
    }

    fn complete(&mut self, offset: u64, batch: &[u8], visit: &mut impl FnMut(u64, &[u8])) {
        self.contents.batches += 1;
        for error in &mut self.contents.errors {
            error.precedes_valid_data = true;
        }
        visit(offset, batch);
    }

    fn record_error(&mut self, offset: u64, description: &'static str) {
        self.partial = None;
        // Report a contiguous corruption once, however many blocks it spans.
        let continues_last_error = self
            .contents
            .errors
            .last()
            .is_some_and(|last| !last.precedes_valid_data);
        if !continues_last_error {
            self.contents.errors.push(LogFileError {
                offset,
                description,
                precedes_valid_data: false,
            });
        }
    }

    fn finish(mut self) -> LogFileContents {
        if let Some((batch_start, _)) = self.partial.take() {
            self.record_error(batch_start, "a batch has no end");
        }
        self.contents
    }
}

/// A put operation in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PutOperation<'a> {
    /// The column family ID; 0 holds the metadata.
    pub(crate) family: u32,
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
}

/// The put operations of a batch in order, or `None` if it is malformed.
pub(crate) fn parse_puts(batch: &[u8]) -> Option<Vec<PutOperation<'_>>> {
    // Skip RocksDB's sequence number (8) and the operation count (4).
    let mut rest = batch.get(12..)?;
    let mut operations = Vec::new();
    while let Some((kind, after)) = rest.split_first() {
        rest = after;
        let family = match kind {
            0x4..=0x6 | 0x8 | 0xe => read_varint(&mut rest)?,
            _ => 0,
        };
        match kind {
            0x1 | 0x5 => {
                let key = read_slice(&mut rest)?;
                let value = read_slice(&mut rest)?;
                operations.push(PutOperation { family, key, value });
            }
            0x2 | 0x6 | 0xe | 0xf => {
                read_slice(&mut rest)?;
                read_slice(&mut rest)?;
            }
            0x0 | 0x3 | 0x4 | 0x7 | 0x8 => drop(read_slice(&mut rest)?),
            0xd => {}
            _ => return None,
        }
    }
    Some(operations)
}

/// The log-only data at the start of a batch, if it has any.
pub(crate) fn leading_log_data(batch: &[u8]) -> Option<&[u8]> {
    read_slice(&mut batch.get(12..)?.strip_prefix(&[0x3])?)
}

fn read_varint(rest: &mut &[u8]) -> Option<u32> {
    let mut number: u32 = 0;
    for shift in [0, 7, 14, 21, 28] {
        let (byte, after) = rest.split_first()?;
        *rest = after;
        number |= u32::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

fn read_slice<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = read_varint(rest)? as usize;
    let (bytes, after) = rest.split_at_checked(length)?;
    *rest = after;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes a fragment as RocksDB does.
    fn encode_fragment(kind: u8, number: Option<u32>, body: &[u8]) -> Vec<u8> {
        let mut covered = vec![kind];
        covered.extend(number.into_iter().flat_map(u32::to_le_bytes));
        covered.extend_from_slice(body);
        let mut fragment = mask_checksum(crc32c::crc32c(&covered))
            .to_le_bytes()
            .to_vec();
        fragment.extend_from_slice(&(body.len() as u16).to_le_bytes());
        fragment.extend_from_slice(&covered);
        fragment
    }

    fn read_batches(bytes: &[u8]) -> (Vec<(u64, Vec<u8>)>, Vec<LogFileError>) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("000007.log");
        std::fs::write(&path, bytes).unwrap();
        let mut batches = Vec::new();
        let summary = read(&path, |offset, batch| {
            batches.push((offset, batch.to_vec()))
        })
        .unwrap();
        assert_eq!(summary.batches, batches.len() as u64);
        (batches, summary.errors)
    }

    #[test]
    fn reassembles_batches_from_fragments() {
        let mut bytes = encode_fragment(1, None, b"whole");
        let first = bytes.len() as u64;
        let long = vec![5; BLOCK - bytes.len() - HEADER];
        bytes.extend(encode_fragment(2, None, &long));
        bytes.extend(encode_fragment(3, None, b"middle"));
        bytes.extend(encode_fragment(4, None, b"last"));
        let (batches, errors) = read_batches(&bytes);
        assert_eq!(errors, []);
        assert_eq!(batches[0], (0, b"whole".to_vec()));
        assert_eq!(
            batches[1],
            (first, [&long[..], b"middle", b"last"].concat())
        );
        bytes.resize(3 * BLOCK, 0);
        assert_eq!(
            read_batches(&bytes),
            (batches, vec![]),
            "zeros are reserved space"
        );
    }

    #[test]
    fn reading_resumes_after_corruption() {
        let mut bytes = Vec::new();
        for number in 0..4u8 {
            bytes.extend(encode_fragment(1, None, &vec![number; BLOCK - HEADER]));
        }
        bytes[BLOCK + 100] ^= 1;
        let (batches, errors) = read_batches(&bytes);
        let positions: Vec<u64> = batches
            .iter()
            .map(|(offset, _)| offset / BLOCK as u64)
            .collect();
        assert_eq!(positions, [0, 2, 3]);
        let error = LogFileError {
            offset: BLOCK as u64,
            description: "a checksum does not match",
            precedes_valid_data: true,
        };
        assert_eq!(errors, [error]);
        let (_, errors) = read_batches(&bytes[..bytes.len() - 1]);
        assert_eq!(errors.len(), 2);
        assert!(!errors[1].precedes_valid_data, "the torn end");
    }

    #[test]
    fn recycled_file_ends_at_stale_content() {
        let mut bytes = encode_fragment(5, Some(7), b"new");
        bytes.extend(encode_fragment(5, Some(3), b"old"));
        bytes.extend(encode_fragment(5, Some(7), b"not reached"));
        let (batches, errors) = read_batches(&bytes);
        assert_eq!(batches, [(0, b"new".to_vec())]);
        assert_eq!(errors, []);
    }

    #[test]
    fn fragments_that_hang_rocksdb_are_found_and_invalidated() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("000007.log");
        let mut bytes = encode_fragment(1, None, b"first");
        let second = bytes.len() as u64;
        bytes.extend(encode_fragment(1, None, b"second"));
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(
            find_false_recycled_headers(&path).unwrap(),
            [],
            "the file is intact"
        );
        for kind in [5, 6, 7, 8, 11, 131] {
            bytes[second as usize + 6] = kind;
            std::fs::write(&path, &bytes).unwrap();
            assert_eq!(
                find_false_recycled_headers(&path).unwrap(),
                [second],
                "type {kind}"
            );
            invalidate_false_headers(&path, &[second]).unwrap();
            assert_eq!(find_false_recycled_headers(&path).unwrap(), []);
            assert_eq!(read(&path, |_, _| {}).unwrap().errors.len(), 1);
        }
        let is_recycled = [
            encode_fragment(5, Some(7), b"a"),
            encode_fragment(5, Some(7), b"b"),
        ]
        .concat();
        std::fs::write(&path, is_recycled).unwrap();
        assert_eq!(
            find_false_recycled_headers(&path).unwrap(),
            [],
            "all fragments have a recycled type"
        );
    }

    #[test]
    fn arbitrary_bytes_do_not_panic() {
        let mut seed = 7u64;
        for length in (0..3 * BLOCK).step_by(977) {
            let mut bytes = Vec::with_capacity(length);
            while bytes.len() < length {
                seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                bytes.push((seed >> 56) as u8 % 12);
            }
            read_batches(&bytes);
            parse_puts(&bytes);
        }
    }

    #[test]
    fn parses_puts_of_a_batch() {
        let mut batch = vec![0; 12];
        batch.extend([0x1, 1, b'k', 2, b'v', b'w']);
        batch.extend([0x5, 1, 1, b'r', 0]);
        batch.extend([0xe, 1, 1, b'a', 1, b'b', 0x0, 1, b'd']);
        let expected = [
            PutOperation {
                family: 0,
                key: b"k",
                value: b"vw",
            },
            PutOperation {
                family: 1,
                key: b"r",
                value: b"",
            },
        ];
        assert_eq!(parse_puts(&batch).unwrap(), expected);
        assert_eq!(parse_puts(&batch[..batch.len() - 1]), None);
        assert_eq!(parse_puts(&[0; 5]), None);
    }
}
