//! Places in texts, and what they are recognised by.

use xxhash_rust::xxh3::xxh3_64;

/// First bytes of a file by which it is known.
pub(crate) const HEAD_BYTES: usize = 1024;

/// Bytes before a place by which it is known: files may begin with the same long header.
pub(crate) const TAIL_BYTES: usize = 256;

/// The bits of a sum that are over the last bytes.
const TAIL_SUM: u64 = 0xffff_ffff;

/// How far a file was read, and which file that is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// [`crate::Stat::id`].
    pub file: u64,
    /// Bytes that were read; of an archive unpacked ones.
    pub offset: u64,
    /// A sum over the first bytes of the file and the last ones before the place; 0 if it is not known.
    pub text: u64,
    /// When the file was written to last, as far as that was seen: nanoseconds since 1970.
    pub time: u64,
    /// The line before the place: how long it is, and a sum over the last bytes before it; 0 if it is not known.
    pub line: u64,
}

impl Place {
    /// Whether so little is before it that another text may begin like it: many have a header.
    pub(crate) fn is_weak(&self) -> bool {
        self.offset <= HEAD_BYTES as u64
    }

    /// The place before the last line, if the text up to there is long enough to be known by that.
    pub(crate) fn before_line(&self) -> Option<Self> {
        let place = Self {
            offset: self.offset.checked_sub(self.line >> 32)?,
            text: self.text & !TAIL_SUM | self.line & TAIL_SUM,
            line: 0,
            ..*self
        };
        (self.line != 0 && !place.is_weak()).then_some(place)
    }

    /// What is the same for all places of a text. A short one is known as a whole, by its length.
    pub(crate) fn text_key(&self) -> u64 {
        match self.is_weak() {
            true => self.offset,
            false => self.text & !TAIL_SUM,
        }
    }
}

/// How many bytes at the beginning and before an offset are looked at.
pub(crate) fn lengths(offset: u64) -> (usize, usize) {
    let up_to = |most: usize| usize::try_from(offset).map_or(most, |offset| offset.min(most));
    (up_to(HEAD_BYTES), up_to(TAIL_BYTES))
}

/// The sum over the first bytes of a file.
pub(crate) fn head_sum(head: &[u8]) -> u64 {
    xxh3_64(head) << 32
}

/// The sum over both. It is never 0.
pub(crate) fn sum(head_sum: u64, tail: &[u8]) -> u64 {
    (head_sum | (xxh3_64(tail) & TAIL_SUM)).max(1)
}

/// What the place at an end says of the line that has begun at another one, with that sum.
pub(crate) fn line_between(start: u64, sum: u64, end: u64) -> u64 {
    match u32::try_from(end - start) {
        Ok(length) => u64::from(length) << 32 | sum & TAIL_SUM,
        Err(_) => 0,
    }
}
