//! Splits streamed input into numbered lines.

use std::ops::Range;

use memchr::{memchr, memchr_iter, memchr3};

use super::error::{LineError, ParseError, Place as At, Problem};

/// Buffered input, from the first byte still needed.
#[derive(Debug)]
pub(super) struct LineBuffer {
    buffer: Vec<u8>,
    /// Start of the next line.
    at: usize,
    /// Offset at which the search for the line end resumes.
    looked: usize,
    /// Set for a line with quoted newlines: whether the search is inside quotes.
    quotes: Option<bool>,
    /// Number of the line at `at`, starting at 1.
    number: u64,
    line_bytes: usize,
    finished: bool,
}

/// A line in the buffer.
#[derive(Clone, Debug)]
pub(super) struct LineRange {
    range: Range<usize>,
    /// Start of the following line.
    next: usize,
    /// Whether the line contains quoted newlines.
    pub(super) extended: bool,
}

impl LineBuffer {
    pub(super) fn new(line_bytes: usize) -> Self {
        Self {
            buffer: Vec::new(),
            at: 0,
            looked: 0,
            quotes: None,
            number: 1,
            line_bytes,
            finished: false,
        }
    }

    pub(super) fn feed(&mut self, chunk: &[u8]) {
        if self.at > 0 {
            self.buffer.drain(..self.at);
            self.looked -= self.at;
            self.at = 0;
        }
        self.buffer.extend_from_slice(chunk);
    }

    pub(super) fn finish(&mut self) {
        self.finished = true;
    }

    /// Whether the input has ended.
    pub(super) fn is_finished(&self) -> bool {
        self.finished
    }

    /// Returns the next complete line, repeatedly until it is consumed.
    #[inline]
    pub(super) fn next_line(&mut self) -> Result<Option<LineRange>, ParseError> {
        let extended = self.quotes.is_some();
        let end = match self.quotes {
            None => memchr(b'\n', &self.buffer[self.looked..]).map(|len| self.looked + len),
            Some(quoted) => self.end_outside_quotes(quoted),
        };
        let span = match end {
            Some(end) => LineRange {
                range: self.at..end,
                next: end + 1,
                extended,
            },
            None if self.finished && self.at < self.buffer.len() => LineRange {
                range: self.at..self.buffer.len(),
                next: self.buffer.len(),
                // No input is left to extend it with.
                extended: true,
            },
            None => {
                if !extended {
                    self.looked = self.buffer.len();
                }
                self.check_length(self.buffer.len() - self.at)?;
                return Ok(None);
            }
        };
        self.check_length(span.range.len())?;
        Ok(Some(span))
    }

    /// The bytes of a line without its newline.
    #[inline]
    pub(super) fn bytes(&self, span: &LineRange) -> &[u8] {
        &self.buffer[span.range.clone()]
    }

    /// Advances past a line. Its bytes stay valid until the next `feed`.
    #[inline]
    pub(super) fn consume(&mut self, span: &LineRange) {
        self.number += 1;
        if span.extended {
            self.number += memchr_iter(b'\n', &self.buffer[span.range.clone()]).count() as u64;
        }
        self.at = span.next;
        self.looked = span.next;
        self.quotes = None;
    }

    /// Continues the line because its newline is inside the string that starts at `quote`. The
    /// search is linear regardless of chunking.
    pub(super) fn extend(&mut self, span: &LineRange, quote: usize) {
        self.looked = span.range.start + quote + 1;
        self.quotes = Some(true);
    }

    fn end_outside_quotes(&mut self, mut quoted: bool) -> Option<usize> {
        let mut at = self.looked;
        let end = loop {
            let rest = self.buffer.get(at..).unwrap_or_default();
            let Some(found) = memchr3(b'"', b'\\', b'\n', rest).map(|len| at + len) else {
                self.looked = self.buffer.len();
                break None;
            };
            at = match self.buffer[found] {
                b'\n' if !quoted => break Some(found),
                // The escaped byte has not arrived yet.
                b'\\' if quoted && found + 1 == self.buffer.len() => {
                    self.looked = found;
                    break None;
                }
                b'\\' if quoted => found + 2,
                b'"' => {
                    quoted = !quoted;
                    found + 1
                }
                _ => found + 1,
            };
        };
        self.quotes = Some(quoted);
        end
    }

    fn check_length(&self, length: usize) -> Result<(), ParseError> {
        if length <= self.line_bytes {
            return Ok(());
        }
        let position = At::Line {
            line: self.number,
            column: 1,
        };
        let rest = &self.buffer[self.at..];
        Err(ParseError::new(
            Problem::Length(self.line_bytes),
            position,
            rest,
        ))
    }

    /// Builds the error for a position in a line.
    #[cold]
    pub(super) fn error(&self, fault: LineError, span: &LineRange) -> ParseError {
        let line = self.bytes(span);
        let before = line.get(..fault.at).unwrap_or(line);
        let feeds = memchr_iter(b'\n', before);
        let last = feeds.clone().next_back().map_or(0, |feed| feed + 1);
        let position = At::Line {
            line: self.number + feeds.count() as u64,
            column: (fault.at - last) as u64 + 1,
        };
        ParseError::new(
            fault.problem,
            position,
            line.get(fault.at..).unwrap_or_default(),
        )
    }

    /// Builds the error for truncated input.
    #[cold]
    pub(super) fn unfinished(&self) -> ParseError {
        let position = At::Line {
            line: self.number,
            column: 1,
        };
        ParseError::new(Problem::Unfinished, position, &[])
    }
}
