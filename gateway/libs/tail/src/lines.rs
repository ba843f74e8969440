//! Splits and decodes a byte stream into lines.

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use memchr::memchr;

use crate::{
    archive::FileFingerprint,
    position::{self, HEAD_BYTES, TAIL_BYTES},
};

/// The default length in bytes above which a line is split.
pub const LINE_BYTES_MAX: usize = 2 << 20;

/// The longest character in any encoding. Lines are never split inside a character.
const CHAR_BYTES_MAX: usize = 4;

/// Buffers bytes until they form complete lines.
pub(crate) struct LineSplitter {
    /// The encoding to use without a byte order mark.
    default_encoding: &'static Encoding,
    /// `None` until the first bytes arrive.
    encoding: Option<&'static Encoding>,
    /// The first bytes of the file. Cleared once their hash is known.
    head: Vec<u8>,
    head_sum: Option<u64>,
    /// Some bytes before the next line, followed by that line.
    buffer: Vec<u8>,
    /// The start of the next line in the buffer.
    start: usize,
    /// How far the buffer was scanned for a newline.
    scanned: usize,
    /// The start of the next line in the file.
    offset: u64,
    /// The end of the last line.
    last: ContentPosition,
    /// The length above which a line is split.
    bytes_max: usize,
    /// The offsets at which long lines were split, until they are taken.
    split_offsets: Vec<u64>,
}

/// The fields of a [`crate::ReadPosition`] that depend only on the contents: `offset`, `text` and `line`.
pub(crate) type ContentPosition = (u64, u64, u64);

/// A line and the position after it.
pub(crate) type SplitLine = (String, ContentPosition);

impl LineSplitter {
    /// Starts at the beginning of a file.
    pub(crate) fn new(default_encoding: &'static Encoding) -> Self {
        Self {
            default_encoding,
            encoding: None,
            head: Vec::new(),
            head_sum: None,
            buffer: Vec::new(),
            start: 0,
            scanned: 0,
            offset: 0,
            last: (0, 0, 0),
            bytes_max: LINE_BYTES_MAX,
            split_offsets: Vec::new(),
        }
    }

    /// Sets the length above which lines are split.
    pub(crate) fn cut_at(&mut self, bytes_max: usize) {
        // Round down to whole UTF-16 code units.
        self.bytes_max = bytes_max.max(CHAR_BYTES_MAX) & !1;
    }

    pub(crate) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Starts at `offset`.
    pub(crate) fn from(
        default_encoding: &'static Encoding,
        offset: u64,
        around: FileFingerprint,
    ) -> Self {
        let mut lines = Self::new(default_encoding);
        if offset == 0 {
            return lines;
        }
        lines.extend_head(&around.head);
        lines.find_encoding(true);
        lines.start = around.tail.len();
        lines.scanned = lines.start;
        lines.buffer = around.tail;
        lines.offset = offset;
        lines.last = (offset, lines.sum(lines.start, offset), around.line);
        lines
    }

    /// Returns the start of the next line.
    pub(crate) fn position(&self) -> ContentPosition {
        match self.last {
            (offset, ..) if offset == self.offset && offset > 0 => self.last,
            _ => (self.offset, self.sum(self.start, self.offset), 0),
        }
    }

    /// Returns the end of the data read so far.
    pub(crate) fn end(&self) -> ContentPosition {
        let end = self.offset + self.waiting() as u64;
        (end, self.sum(self.buffer.len(), end), 0)
    }

    /// Returns the last bytes read.
    pub(crate) fn tail(&self) -> &[u8] {
        &self.buffer[self.buffer.len().saturating_sub(TAIL_BYTES)..]
    }

    /// Returns the length of the incomplete line.
    pub(crate) fn waiting(&self) -> usize {
        self.buffer.len() - self.start
    }

    fn sum(&self, at: usize, offset: u64) -> u64 {
        let head = self.head_sum.unwrap_or_else(|| {
            let (length, _) = position::hashed_lengths(offset);
            position::head_sum(&self.head[..length.min(self.head.len())])
        });
        position::combine_sums(head, &self.buffer[at.saturating_sub(TAIL_BYTES)..at])
    }

    fn extend_head(&mut self, bytes: &[u8]) {
        if self.head_sum.is_none() {
            let missing = HEAD_BYTES - self.head.len();
            self.head
                .extend_from_slice(&bytes[..missing.min(bytes.len())]);
        }
    }

    /// Appends bytes to the buffer.
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.extend_head(bytes);
        if self.head_sum.is_none() && self.offset >= HEAD_BYTES as u64 {
            self.head_sum = Some(position::head_sum(&self.head));
            self.head = Vec::new();
        }
        let done = self.start.saturating_sub(TAIL_BYTES);
        self.buffer.drain(..done);
        self.start -= done;
        self.scanned -= done;
        self.buffer.extend_from_slice(bytes);
    }

    /// Releases unused buffer memory.
    pub(crate) fn shrink(&mut self) {
        self.push(&[]);
        self.buffer.shrink_to_fit();
    }

    /// Looks for a byte order mark, and returns whether the encoding is known.
    fn find_encoding(&mut self, is_all: bool) -> bool {
        if self.encoding.is_some() {
            return true;
        }
        let marks: [&[u8]; 3] = [b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"];
        let may_be_mark =
            |mark: &&[u8]| mark.len() > self.head.len() && mark.starts_with(&self.head);
        if !is_all && marks.iter().any(may_be_mark) {
            return false;
        }
        let (encoding, length) = encoding_of(self.default_encoding, &self.head);
        self.encoding = Some(encoding);
        if self.offset == 0 {
            self.skip(length.min(self.waiting()));
        }
        true
    }

    fn skip(&mut self, count: usize) {
        self.start += count;
        self.offset += count as u64;
        self.scanned = self.scanned.max(self.start);
    }

    /// Skips NUL bytes at the start of a line. A writer without `O_APPEND` leaves them after its
    /// file is truncated, sometimes gigabytes of them.
    fn skip_zeros(&mut self) {
        let unit = self.unit();
        let line = &self.buffer[self.start..];
        let zeros = line.iter().take_while(|byte| **byte == 0).count();
        self.skip(zeros - zeros % unit);
    }

    /// Skips a run of NUL bytes up to `end` without reading it.
    pub(crate) fn pass_zeros(&mut self, end: u64) {
        let end = end - end % self.unit() as u64;
        let is_known = self.offset >= HEAD_BYTES as u64 && self.waiting() == 0;
        if is_known && end > self.offset + TAIL_BYTES as u64 {
            self.offset = end;
            self.buffer = vec![0; TAIL_BYTES];
            self.start = TAIL_BYTES;
            self.scanned = TAIL_BYTES;
        }
    }

    /// Returns the next complete line.
    pub(crate) fn next(&mut self) -> Option<SplitLine> {
        if !self.find_encoding(false) {
            return None;
        }
        self.skip_zeros();
        let unit = self.unit();
        while let Some(at) = memchr(b'\n', &self.buffer[self.scanned..]).map(|at| self.scanned + at)
        {
            let end = match unit {
                1 => Some((at, at + 1)),
                _ => self.wide_end(at),
            };
            match end {
                Some((end, next)) if next <= self.buffer.len() => return Some(self.cut(end, next)),
                // The second byte of the newline has not arrived yet.
                Some(_) => return None,
                None => self.scanned = at + 1,
            }
        }
        self.scanned = self.buffer.len();
        (self.waiting() > self.bytes_max).then(|| {
            let end = self.boundary(self.start + self.bytes_max);
            let (text, position) = self.cut(end, end);
            self.split_offsets.push(position.0);
            (text, position)
        })
    }

    pub(crate) fn take_split_offsets(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.split_offsets)
    }

    /// Returns the incomplete last line, once no more data will arrive.
    pub(crate) fn rest(&mut self) -> Option<SplitLine> {
        self.find_encoding(true);
        self.skip_zeros();
        let end = self.buffer.len();
        (end > self.start).then(|| self.cut(end, end))
    }

    /// Returns the size of a code unit.
    fn unit(&self) -> usize {
        self.encoding.map_or(1, code_unit_bytes)
    }

    /// Returns the size of a code unit, detecting the encoding from `more` if necessary.
    pub(crate) fn unit_of(&self, more: &[u8]) -> usize {
        code_unit_bytes(
            self.encoding
                .unwrap_or_else(|| encoding_of(self.default_encoding, more).0),
        )
    }

    /// Returns the end of this line and the start of the next, if the byte at `at` is part of a
    /// UTF-16 newline.
    fn wide_end(&self, at: usize) -> Option<(usize, usize)> {
        let is_first = (at - self.start).is_multiple_of(2);
        if self.encoding == Some(UTF_16LE) {
            let other = self.buffer.get(at + 1);
            (is_first && other.is_none_or(|byte| *byte == 0)).then_some((at, at + 2))
        } else {
            (!is_first && self.buffer[at - 1] == 0).then_some((at - 1, at + 1))
        }
    }

    /// Returns the closest character boundary at or before `end`.
    fn boundary(&self, end: usize) -> usize {
        match self.encoding {
            Some(encoding) if encoding == UTF_8 => {
                let is_inside =
                    |at: &usize| self.buffer.get(*at).is_some_and(|byte| byte & 0xc0 == 0x80);
                let before = (end - 3..=end).rev().find(|at| !is_inside(at));
                before.unwrap_or(end)
            }
            _ if self.unit() == 2 => {
                // Keep a surrogate pair together.
                let high = end - 2 + usize::from(self.encoding == Some(UTF_16LE));
                end - if self.buffer[high] & 0xfc == 0xd8 {
                    2
                } else {
                    0
                }
            }
            _ => end,
        }
    }

    fn cut(&mut self, end: usize, next: usize) -> SplitLine {
        let bytes = &self.buffer[self.start..end];
        let encoding = self.encoding.unwrap_or(self.default_encoding);
        let line = if encoding == UTF_8 {
            decode_utf8(bytes)
        } else {
            encoding.decode_without_bom_handling(bytes).0.into_owned()
        };
        self.offset += (next - self.start) as u64;
        self.start = next;
        self.scanned = next;
        let (before, text, _) = self.last;
        let sum = self.sum(self.start, self.offset);
        let last = position::line_between(before, text, self.offset);
        self.last = (self.offset, sum, last);
        (line, self.last)
    }
}

fn code_unit_bytes(encoding: &Encoding) -> usize {
    if encoding == UTF_16LE || encoding == UTF_16BE {
        2
    } else {
        1
    }
}

/// Returns the encoding of a file that starts with `head`, and the length of its byte order mark.
pub(crate) fn encoding_of(
    default_encoding: &'static Encoding,
    head: &[u8],
) -> (&'static Encoding, usize) {
    Encoding::for_bom(head).unwrap_or((default_encoding, 0))
}

/// Decodes UTF-8 with replacement characters, so that an invalid byte does not lose the line.
fn decode_utf8(bytes: &[u8]) -> String {
    // Strict validation is much faster, and almost all lines are valid.
    match simdutf8::basic::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => String::from_utf8_lossy(bytes).into_owned(),
    }
}

/// Returns the end of the last complete line in `bytes`, which must start at a character boundary.
pub(crate) fn last_end(encoding: &'static Encoding, bytes: &[u8]) -> Option<usize> {
    let ends = |feed: [u8; 2]| {
        let (characters, _) = bytes.as_chunks::<2>();
        let last = characters.iter().rposition(|character| *character == feed);
        last.map(|at| 2 * at + 2)
    };
    if encoding == UTF_16LE {
        ends([b'\n', 0])
    } else if encoding == UTF_16BE {
        ends([0, b'\n'])
    } else {
        memchr::memrchr(b'\n', bytes).map(|at| at + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds `bytes` in chunks of `size` and returns the lines and the end of the last one.
    fn split_in_chunks(
        default_encoding: &'static Encoding,
        bytes: &[u8],
        size: usize,
    ) -> (Vec<String>, u64) {
        let mut lines = LineSplitter::new(default_encoding);
        let mut found = Vec::new();
        for piece in bytes.chunks(size) {
            lines.push(piece);
            found.extend(std::iter::from_fn(|| lines.next()));
        }
        found.extend(lines.rest());
        let end = found.last().map_or(0, |(_, (end, ..))| *end);
        (found.into_iter().map(|(line, _)| line).collect(), end)
    }

    #[test]
    fn lines_do_not_depend_on_chunk_size() {
        let text = "one\ntwo\r\n\nä\u{a0a}b\nrest";
        let expected = ["one", "two\r", "", "ä\u{a0a}b", "rest"];
        let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for (default_encoding, mark, text) in [
            (UTF_8, &b""[..], text.as_bytes()),
            (UTF_8, b"\xef\xbb\xbf", text.as_bytes()),
            (UTF_16LE, b"", &little),
            (UTF_8, b"\xff\xfe", &little),
            (UTF_16BE, b"", &big),
            (UTF_8, b"\xfe\xff", &big),
        ] {
            let bytes = [mark, text].concat();
            for size in 1..bytes.len() {
                let (lines, end) = split_in_chunks(default_encoding, &bytes, size);
                assert_eq!(
                    lines,
                    expected,
                    "{} in pieces of {size}",
                    default_encoding.name()
                );
                assert_eq!(end, bytes.len() as u64);
            }
        }
    }

    #[test]
    fn configured_encoding_applies_without_a_byte_order_mark() {
        assert_eq!(split_in_chunks(UTF_8, b"l\0o\0g\0\n", 99).0, ["l\0o\0g\0"]);
        // Also valid UTF-8 with a line break.
        assert_eq!(split_in_chunks(UTF_16LE, b"\nN\x0bN", 99).0, ["上下"]);
        let windows = Encoding::for_label(b"windows-1252").unwrap();
        assert_eq!(split_in_chunks(windows, b"gr\xfc\xdfe\n", 99).0, ["grüße"]);
        assert_eq!(split_in_chunks(UTF_8, b"a\xffb\n", 99).0, ["a\u{fffd}b"]);
        assert_eq!(split_in_chunks(UTF_8, b"\n", 99).0, [""]);
    }

    #[test]
    fn utf16_without_a_mark_resumes_at_a_position_of_its_raw_bytes() {
        let first = b"a\0\n\0";
        let around = FileFingerprint {
            head: first.to_vec(),
            tail: first.to_vec(),
            line: 0,
        };
        let mut lines = LineSplitter::new(UTF_16LE);
        lines.push(first);
        let (_, (offset, sum, _)) = lines.next().unwrap();
        assert_eq!(
            sum,
            position::combine_sums(position::head_sum(first), first)
        );

        let mut resumed = LineSplitter::from(UTF_16LE, offset, around);
        assert_eq!(resumed.position(), (4, sum, 0));
        resumed.push(b"b\0\n\0");
        assert_eq!(resumed.next().unwrap().0, "b");
    }

    #[test]
    fn skips_nul_bytes_before_a_line() {
        let mut bytes = vec![0; 100_000];
        bytes.extend(b"one\n\0\0two\n");
        assert_eq!(split_in_chunks(UTF_8, &bytes, 999).0, ["one", "two"]);
    }

    #[test]
    fn skips_holes_without_reading() {
        let mut lines = LineSplitter::new(UTF_8);
        lines.push(&[b"one\n".as_slice(), &[0; 2000]].concat());
        assert_eq!(lines.next().unwrap().0, "one");
        assert_eq!(lines.next(), None);
        lines.pass_zeros(1 << 40);
        lines.push(b"two\n");
        let (line, (end, sum, _)) = lines.next().unwrap();
        assert_eq!((line.as_str(), end), ("two", (1 << 40) + 4));
        let head = [b"one\n".as_slice(), &[0; HEAD_BYTES - 4]].concat();
        let tail = [&[0; TAIL_BYTES - 4], b"two\n".as_slice()].concat();
        assert_eq!(
            sum,
            position::combine_sums(position::head_sum(&head), &tail)
        );
    }

    #[test]
    fn splits_long_lines_at_character_boundaries() {
        let long = "a\u{1f600}".repeat(LINE_BYTES_MAX / 4);
        let wide: Vec<u8> = long.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (default_encoding, bytes) in [(UTF_8, long.as_bytes()), (UTF_16LE, &wide)] {
            let (lines, _) = split_in_chunks(default_encoding, bytes, 1 << 16);
            assert!(lines.len() > 1);
            assert_eq!(lines.concat(), long);
        }
    }
}
