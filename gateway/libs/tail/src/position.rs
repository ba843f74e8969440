//! Read positions and the fingerprints that identify their files.

use xxhash_rust::xxh3::xxh3_64;

/// Number of leading bytes in a fingerprint.
pub(crate) const HEAD_BYTES: usize = 1024;

/// Number of bytes before the position in a fingerprint, because files can share a long header.
pub(crate) const TAIL_BYTES: usize = 256;

/// The bits of a fingerprint that hash the bytes before the position.
const TAIL_SUM: u64 = 0xffff_ffff;

/// How far a file was read, and which file it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadPosition {
    /// [`crate::FileStat::id`].
    pub file: u64,
    /// Number of bytes read, after decompression.
    pub offset: u64,
    /// A hash of the file's first bytes and of the bytes before the position. 0 if unknown.
    pub text: u64,
    /// The last seen modification time in Unix nanoseconds.
    pub time: u64,
    /// The length of the preceding line and a hash of the bytes before it. 0 if unknown.
    pub line: u64,
}

impl ReadPosition {
    /// Whether so little precedes the position that another file with the same header could match.
    pub(crate) fn is_weak(&self) -> bool {
        self.offset <= HEAD_BYTES as u64
    }

    /// Returns the position before the last line, if enough precedes it to identify the file.
    pub(crate) fn before_line(&self) -> Option<Self> {
        let position = Self {
            offset: self.offset.checked_sub(self.line >> 32)?,
            text: self.text & !TAIL_SUM | self.line & TAIL_SUM,
            line: 0,
            ..*self
        };
        (self.line != 0 && !position.is_weak()).then_some(position)
    }

    /// Returns a key shared by all positions in the same contents. Short contents are keyed by
    /// their length.
    pub(crate) fn text_key(&self) -> u64 {
        if self.is_weak() {
            self.offset
        } else {
            self.text & !TAIL_SUM
        }
    }
}

/// Returns the number of leading and trailing bytes hashed for a position at `offset`.
pub(crate) fn hashed_lengths(offset: u64) -> (usize, usize) {
    let up_to = |most: usize| usize::try_from(offset).map_or(most, |offset| offset.min(most));
    (up_to(HEAD_BYTES), up_to(TAIL_BYTES))
}

/// Hashes the first bytes of a file.
pub(crate) fn head_sum(head: &[u8]) -> u64 {
    xxh3_64(head) << 32
}

/// Combines both hashes into a fingerprint, which is never 0.
pub(crate) fn combine_sums(head_sum: u64, tail: &[u8]) -> u64 {
    (head_sum | (xxh3_64(tail) & TAIL_SUM)).max(1)
}

/// Encodes the `line` field for a line from `start` to `end`, where `sum` is the fingerprint at
/// `start`.
pub(crate) fn line_between(start: u64, sum: u64, end: u64) -> u64 {
    match u32::try_from(end - start) {
        Ok(length) => u64::from(length) << 32 | sum & TAIL_SUM,
        Err(_) => 0,
    }
}
