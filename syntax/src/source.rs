//! Source files and positions.
//!
//! Positions are byte offsets. Lines and columns are computed only for display, which keeps a span
//! at eight bytes per tree node.

use std::fmt;
use std::io::{self, Read};
use std::sync::{Arc, OnceLock};

use encoding_rs::UTF_8;

/// Maximum size of a source file in bytes. It fits the generated configuration of a large cluster,
/// and keeps offsets within 32 bits.
pub const FILE_BYTES_MAX: usize = 32 << 20;

/// The same for a module or a remote configuration, whose author may not operate the process.
pub const MODULE_BYTES_MAX: usize = 1 << 20;

/// A file name and its text. Clones share the text.
#[derive(Clone)]
pub struct SourceFile {
    inner: Arc<SourceFileInner>,
}

struct SourceFileInner {
    name: String,
    text: String,
    line_starts: OnceLock<Vec<u32>>,
    /// The offset of the first invalid UTF-8 byte, if any.
    invalid_at: Option<u32>,
}

/// A line and a column, both counted from 1. The column counts characters, not bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The line, from 1.
    pub line: u32,
    /// The column in characters, from 1.
    pub column: u32,
}

/// A byte range in a source file; `end` is exclusive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Span {
    /// The offset of the first byte.
    pub start: u32,
    /// The offset after the last byte.
    pub end: u32,
}

impl SourceFile {
    /// Reads a whole file.
    ///
    /// # Errors
    /// If it cannot be read, or has more than `bytes_max` bytes.
    pub fn read(name: &str, reader: impl Read, bytes_max: usize) -> io::Result<Self> {
        let mut bytes = Vec::new();
        reader.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
        if bytes.len() > bytes_max {
            let message = format!("the file is too large (limit: file size, {bytes_max} bytes)");
            return Err(io::Error::other(message));
        }
        Ok(Self::from_bytes(name, &bytes))
    }

    /// Creates a source file. The name is shown in messages.
    pub fn new(name: impl Into<String>, text: impl Into<String>) -> Self {
        Self::with_invalid(name.into(), text.into(), None)
    }

    /// Creates a source file from bytes. Invalid UTF-8 becomes replacement characters, and the
    /// lexer reports the first one. UTF-16 with a byte order mark is decoded, because Windows
    /// shells write it.
    pub fn from_bytes(name: impl Into<String>, bytes: &[u8]) -> Self {
        // A UTF-8 mark stays in the text, because cluster nodes compare a hash of it.
        if let (text, encoding, false) = UTF_8.decode(bytes)
            && encoding != UTF_8
        {
            return Self::new(name, text);
        }
        let invalid_at = std::str::from_utf8(bytes)
            .err()
            .map(|error| error.valid_up_to() as u32);
        let text = String::from_utf8_lossy(bytes).into_owned();
        Self::with_invalid(name.into(), text, invalid_at)
    }

    fn with_invalid(name: String, text: String, invalid_at: Option<u32>) -> Self {
        let line_starts = OnceLock::new();
        Self {
            inner: Arc::new(SourceFileInner {
                name,
                text,
                line_starts,
                invalid_at,
            }),
        }
    }

    /// Returns the offset of the first invalid UTF-8 byte, if any.
    pub(crate) fn invalid_at(&self) -> Option<u32> {
        self.inner.invalid_at
    }

    /// The name as it is shown in messages.
    pub fn name(&self) -> &str {
        &self.inner.name
    }

    /// The whole text.
    pub fn text(&self) -> &str {
        &self.inner.text
    }

    /// Returns the text of a span, or an empty string if the span is out of range.
    pub fn slice(&self, span: Span) -> &str {
        self.text()
            .get(span.start as usize..span.end as usize)
            .unwrap_or("")
    }

    /// The line of an offset, from 1.
    pub fn line_of(&self, offset: u32) -> u32 {
        self.line_starts().partition_point(|start| *start <= offset) as u32
    }

    /// The line and column of an offset.
    pub fn position(&self, offset: u32) -> Position {
        let line = self.line_of(offset);
        let start = self.line_starts()[line as usize - 1];
        let before = self
            .text()
            .as_bytes()
            .get(start as usize..offset as usize)
            .unwrap_or(&[]);
        let column = before
            .iter()
            .filter(|byte| !is_continuation(**byte))
            .count() as u32
            + 1;
        Position { line, column }
    }

    /// Returns the text of a one-based line without its line break, or an empty string if there is
    /// no such line.
    pub fn line_text(&self, line: u32) -> &str {
        let starts = self.line_starts();
        let Some(start) = (line as usize)
            .checked_sub(1)
            .and_then(|index| starts.get(index))
        else {
            return "";
        };
        let end = starts
            .get(line as usize)
            .map_or(self.text().len(), |next| *next as usize);
        let text = self.text().get(*start as usize..end).unwrap_or("");
        text.trim_end_matches(['\n', '\r'])
    }

    /// Returns the offset of a position, clamped to the text.
    pub fn offset(&self, position: Position) -> u32 {
        let starts = self.line_starts();
        let index = (position.line.max(1) as usize - 1).min(starts.len() - 1);
        let start = starts[index];
        let line = self.line_text(index as u32 + 1);
        let column = position.column.max(1) as usize - 1;
        let within = line
            .char_indices()
            .nth(column)
            .map_or(line.len(), |(at, _)| at);
        start + within as u32
    }

    /// Whether both values are clones of the same file, rather than merely equal.
    pub fn same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.inner, &other.inner)
    }

    fn line_starts(&self) -> &[u32] {
        self.inner.line_starts.get_or_init(|| {
            let newlines = self
                .text()
                .bytes()
                .enumerate()
                .filter(|(_, byte)| *byte == b'\n');
            std::iter::once(0)
                .chain(newlines.map(|(at, _)| at as u32 + 1))
                .collect()
        })
    }
}

fn is_continuation(byte: u8) -> bool {
    byte & 0xC0 == 0x80
}

impl fmt::Debug for SourceFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SourceFile({:?})", self.name())
    }
}

impl PartialEq for SourceFile {
    fn eq(&self, other: &Self) -> bool {
        self.same(other) || (self.name() == other.name() && self.text() == other.text())
    }
}

impl Span {
    /// Creates a span.
    pub const fn new(start: u32, end: u32) -> Self {
        Self { start, end }
    }

    /// Returns the smallest span that covers both.
    pub fn to(self, other: Self) -> Self {
        Self {
            start: self.start.min(other.start),
            end: self.end.max(other.end),
        }
    }

    /// Returns the offset of the last byte, or the start if the span is empty.
    pub fn last(self) -> u32 {
        self.end.saturating_sub(1).max(self.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_one_based_and_count_characters() {
        let file = SourceFile::new("a", "ab\nçd = 1\r\n\nx");
        let table = [
            (0, 1, 1),
            (2, 1, 3),
            (3, 2, 1),
            (5, 2, 2),
            (6, 2, 3),
            (13, 4, 1),
        ];
        for (offset, line, column) in table {
            assert_eq!(
                file.position(offset),
                Position { line, column },
                "offset {offset}"
            );
            assert_eq!(
                file.offset(Position { line, column }),
                offset,
                "{line}:{column}"
            );
        }
        assert_eq!(file.line_text(2), "çd = 1");
        assert_eq!(file.line_text(9), "");
    }

    #[test]
    fn utf16_is_detected_by_byte_order_mark() {
        let units = || "\u{feff}a = \"ü\"\r\n".encode_utf16();
        let little: Vec<u8> = units().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = units().flat_map(u16::to_be_bytes).collect();
        for bytes in [&little, &big] {
            assert_eq!(SourceFile::from_bytes("a", bytes).text(), "a = \"ü\"\r\n");
        }
        let odd = SourceFile::from_bytes("a", &little[..5]);
        assert_eq!(odd.invalid_at(), Some(0));
        let marked = "\u{feff}a = 1";
        assert_eq!(
            SourceFile::from_bytes("a", marked.as_bytes()).text(),
            marked
        );
    }
}
