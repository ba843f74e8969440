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
    pub(crate) what: &'static str,
    /// Whether intact batches follow it.
    pub(crate) inside: bool,
}

/// The result of reading a log file.
#[derive(Debug, Default)]
pub(crate) struct LogFileContents {
    pub(crate) flaws: Vec<LogFileError>,
    /// The number of intact batches.
    pub(crate) batches: u64,
}

/// Reassembles batches from fragments.
#[derive(Default)]
struct BatchAssembler {
    /// The offset and bytes of the incomplete batch.
    partial: Option<(u64, Vec<u8>)>,
    found: LogFileContents,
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
    let mut begin = 0;
    loop {
        block.clear();
        let length = file.by_ref().take(BLOCK as u64).read_to_end(&mut block)?;
        let mut at = 0;
        while at < block.len() {
            let place = begin + at as u64;
            match fragment(&block[at..], number) {
                ParsedFragment::Good { part, body, length } => {
                    assembler.add_fragment(place, part, body, &mut visit);
                    at += length;
                }
                ParsedFragment::Empty => break,
                ParsedFragment::Old => return Ok(assembler.finish()),
                ParsedFragment::Bad(what) => {
                    assembler.flaw(place, what);
                    break;
                }
            }
        }
        if length < BLOCK {
            return Ok(assembler.finish());
        }
        begin += BLOCK as u64;
    }
}

/// Whether a fragment type belongs to recycled files.
fn is_of_a_file_used_again(kind: u8) -> bool {
    matches!(kind, 5..=8 | 11 | 131)
}

/// Finds the fragments on which RocksDB 11.8 loops forever: those with a recycled type in a file
/// whose first intact fragment has none. A single flipped bit can cause this.
pub(crate) fn mines(path: &Path) -> io::Result<Vec<u64>> {
    let mut file = File::open(path)?;
    let mut block = Vec::with_capacity(BLOCK);
    let (mut mines, mut used_again, mut begin) = (Vec::new(), None, 0);
    loop {
        block.clear();
        let length = file.by_ref().take(BLOCK as u64).read_to_end(&mut block)?;
        let mut at = 0;
        while at + HEADER <= block.len() {
            let again = is_of_a_file_used_again(block[at + 6]);
            if again && used_again == Some(false) {
                mines.push(begin + at as u64);
                break;
            }
            match fragment(&block[at..], None) {
                ParsedFragment::Good { length, .. } => {
                    used_again.get_or_insert(again);
                    at += length;
                }
                _ => break,
            }
        }
        if length < BLOCK {
            return Ok(mines);
        }
        begin += BLOCK as u64;
    }
}

/// Gives these fragments an invalid type, so that RocksDB reports them as corrupt.
pub(crate) fn defuse(path: &Path, mines: &[u64]) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    for mine in mines {
        file.write_all_at(&[NO_TYPE], mine + 6)?;
    }
    file.sync_data()
}

fn fragment(bytes: &[u8], number: Option<u32>) -> ParsedFragment<'_> {
    if bytes.len() < HEADER {
        // A block remainder that is too short for a header is zero-filled.
        return if bytes.iter().all(|byte| *byte == 0) {
            ParsedFragment::Empty
        } else {
            ParsedFragment::Bad("a fragment is truncated")
        };
    }
    let kind = bytes[6];
    let body = usize::from(u16::from_le_bytes([bytes[4], bytes[5]]));
    if kind == 0 && body == 0 {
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
    let header = if with_number {
        HEADER_WITH_NUMBER
    } else {
        HEADER
    };
    if header + body > bytes.len() {
        return ParsedFragment::Bad("a fragment is truncated");
    }
    let sum = u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]);
    if sum != masked(crc32c::crc32c(&bytes[6..header + body])) {
        return ParsedFragment::Bad("a checksum does not match");
    }
    if with_number {
        let found = u32::from_le_bytes([bytes[7], bytes[8], bytes[9], bytes[10]]);
        if number.is_some_and(|number| number != found) {
            return ParsedFragment::Old;
        }
    }
    ParsedFragment::Good {
        part,
        body: &bytes[header..header + body],
        length: header + body,
    }
}

/// RocksDB masks stored checksums, so that data containing checksums still checksums well.
fn masked(sum: u32) -> u32 {
    sum.rotate_right(15).wrapping_add(0xa282_ead8)
}

impl BatchAssembler {
    fn add_fragment(
        &mut self,
        at: u64,
        part: FragmentType,
        body: &[u8],
        visit: &mut impl FnMut(u64, &[u8]),
    ) {
        let begins = matches!(part, FragmentType::Whole | FragmentType::First);
        if begins && let Some((begun, _)) = self.partial.take() {
            self.flaw(begun, "a batch has no end");
        }
        match part {
            FragmentType::Other => {}
            FragmentType::Whole => self.complete(at, body, visit),
            FragmentType::First => self.partial = Some((at, body.to_vec())),
            FragmentType::Middle | FragmentType::Last => {
                let Some((begun, mut batch)) = self.partial.take() else {
                    // The batch started in an unreadable part.
                    return;
                };
                batch.extend_from_slice(body);
                if batch.len() > BATCH_BYTES_MAX {
                    self.flaw(begun, "a batch exceeds the maximum size");
                } else if part == FragmentType::Last {
                    self.complete(begun, &batch, visit);
                } else {
                    self.partial = Some((begun, batch));
                }
            }
        }
    }

    fn complete(&mut self, at: u64, batch: &[u8], visit: &mut impl FnMut(u64, &[u8])) {
        self.found.batches += 1;
        for flaw in &mut self.found.flaws {
            flaw.inside = true;
        }
        visit(at, batch);
    }

    fn flaw(&mut self, offset: u64, what: &'static str) {
        self.partial = None;
        // Report a contiguous corruption once, however many blocks it spans.
        let goes_on = self.found.flaws.last().is_some_and(|last| !last.inside);
        if !goes_on {
            self.found.flaws.push(LogFileError {
                offset,
                what,
                inside: false,
            });
        }
    }

    fn finish(mut self) -> LogFileContents {
        if let Some((begun, _)) = self.partial.take() {
            self.flaw(begun, "a batch has no end");
        }
        self.found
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
pub(crate) fn puts(batch: &[u8]) -> Option<Vec<PutOperation<'_>>> {
    // Skip RocksDB's sequence number (8) and the operation count (4).
    let mut rest = batch.get(12..)?;
    let mut puts = Vec::new();
    while let Some((kind, after)) = rest.split_first() {
        rest = after;
        let family = match kind {
            0x4..=0x6 | 0x8 | 0xe => varint(&mut rest)?,
            _ => 0,
        };
        match kind {
            0x1 | 0x5 => {
                let (key, value) = (slice(&mut rest)?, slice(&mut rest)?);
                puts.push(PutOperation { family, key, value });
            }
            0x2 | 0x6 | 0xe | 0xf => {
                slice(&mut rest)?;
                slice(&mut rest)?;
            }
            0x0 | 0x3 | 0x4 | 0x7 | 0x8 => drop(slice(&mut rest)?),
            0xd => {}
            _ => return None,
        }
    }
    Some(puts)
}

/// The log-only data at the start of a batch, if it has any.
pub(crate) fn leading_log_data(batch: &[u8]) -> Option<&[u8]> {
    slice(&mut batch.get(12..)?.strip_prefix(&[0x3])?)
}

fn varint(rest: &mut &[u8]) -> Option<u32> {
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

fn slice<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = varint(rest)? as usize;
    let (slice, after) = rest.split_at_checked(length)?;
    *rest = after;
    Some(slice)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes a fragment as RocksDB does.
    fn written(kind: u8, number: Option<u32>, body: &[u8]) -> Vec<u8> {
        let mut covered = vec![kind];
        covered.extend(number.into_iter().flat_map(u32::to_le_bytes));
        covered.extend_from_slice(body);
        let mut fragment = masked(crc32c::crc32c(&covered)).to_le_bytes().to_vec();
        fragment.extend_from_slice(&(body.len() as u16).to_le_bytes());
        fragment.extend_from_slice(&covered);
        fragment
    }

    fn found(bytes: &[u8]) -> (Vec<(u64, Vec<u8>)>, Vec<LogFileError>) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("000007.log");
        std::fs::write(&path, bytes).unwrap();
        let mut batches = Vec::new();
        let found = read(&path, |at, batch| batches.push((at, batch.to_vec()))).unwrap();
        assert_eq!(found.batches, batches.len() as u64);
        (batches, found.flaws)
    }

    #[test]
    fn reassembles_batches_from_fragments() {
        let mut bytes = written(1, None, b"whole");
        let first = bytes.len() as u64;
        let long = vec![5; BLOCK - bytes.len() - HEADER];
        bytes.extend(written(2, None, &long));
        bytes.extend(written(3, None, b"middle"));
        bytes.extend(written(4, None, b"last"));
        let (batches, flaws) = found(&bytes);
        assert_eq!(flaws, []);
        assert_eq!(batches[0], (0, b"whole".to_vec()));
        assert_eq!(
            batches[1],
            (first, [&long[..], b"middle", b"last"].concat())
        );
        bytes.resize(3 * BLOCK, 0);
        assert_eq!(found(&bytes), (batches, vec![]), "zeros are reserved space");
    }

    #[test]
    fn reading_resumes_after_corruption() {
        let mut bytes = Vec::new();
        for number in 0..4u8 {
            bytes.extend(written(1, None, &vec![number; BLOCK - HEADER]));
        }
        bytes[BLOCK + 100] ^= 1;
        let (batches, flaws) = found(&bytes);
        let places: Vec<u64> = batches.iter().map(|(at, _)| at / BLOCK as u64).collect();
        assert_eq!(places, [0, 2, 3]);
        let flaw = LogFileError {
            offset: BLOCK as u64,
            what: "a checksum does not match",
            inside: true,
        };
        assert_eq!(flaws, [flaw]);
        let (_, flaws) = found(&bytes[..bytes.len() - 1]);
        assert_eq!(flaws.len(), 2);
        assert!(!flaws[1].inside, "the torn end");
    }

    #[test]
    fn recycled_file_ends_at_stale_content() {
        let mut bytes = written(5, Some(7), b"new");
        bytes.extend(written(5, Some(3), b"old"));
        bytes.extend(written(5, Some(7), b"not reached"));
        let (batches, flaws) = found(&bytes);
        assert_eq!(batches, [(0, b"new".to_vec())]);
        assert_eq!(flaws, []);
    }

    #[test]
    fn fragments_that_hang_rocksdb_are_found_and_invalidated() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("000007.log");
        let mut bytes = written(1, None, b"first");
        let second = bytes.len() as u64;
        bytes.extend(written(1, None, b"second"));
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(mines(&path).unwrap(), [], "the file is intact");
        for kind in [5, 6, 7, 8, 11, 131] {
            bytes[second as usize + 6] = kind;
            std::fs::write(&path, &bytes).unwrap();
            assert_eq!(mines(&path).unwrap(), [second], "type {kind}");
            defuse(&path, &[second]).unwrap();
            assert_eq!(mines(&path).unwrap(), []);
            assert_eq!(read(&path, |_, _| {}).unwrap().flaws.len(), 1);
        }
        let again = [written(5, Some(7), b"a"), written(5, Some(7), b"b")].concat();
        std::fs::write(&path, again).unwrap();
        assert_eq!(
            mines(&path).unwrap(),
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
            found(&bytes);
            puts(&bytes);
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
        assert_eq!(puts(&batch).unwrap(), expected);
        assert_eq!(puts(&batch[..batch.len() - 1]), None);
        assert_eq!(puts(&[0; 5]), None);
    }
}
