//! Splits a JSON document that may not fit in memory into the text of its values.

use std::io::{self, BufRead, Read};

use serde::{Deserialize, de::IgnoredAny};
use support::handler::RecordSink;

const BYTE_ORDER_MARK: [u8; 3] = [0xef, 0xbb, 0xbf];

/// The least by which the buffer of a value grows.
const GROWTH_BYTES_MIN: usize = 256;

/// A JSON document that is being read. All methods fail if it is invalid or cannot be read.
pub struct JsonStream<'a> {
    input: &'a mut dyn BufRead,
}

impl<'a> JsonStream<'a> {
    /// Starts after the byte order mark, if there is one.
    pub fn new(input: &'a mut dyn BufRead) -> io::Result<Self> {
        let mut stream = Self { input };
        if stream.skip(BYTE_ORDER_MARK[0])? {
            stream.expect(BYTE_ORDER_MARK[1])?;
            stream.expect(BYTE_ORDER_MARK[2])?;
        }
        Ok(stream)
    }

    /// Skips whitespace and returns the next byte, or `None` at the end.
    pub fn peek(&mut self) -> io::Result<Option<u8>> {
        loop {
            let next = self.input.fill_buf()?.first().copied();
            if !matches!(next, Some(b' ' | b'\t' | b'\n' | b'\r')) {
                return Ok(next);
            }
            self.input.consume(1);
        }
    }

    fn skip(&mut self, byte: u8) -> io::Result<bool> {
        let is_next = self.peek()? == Some(byte);
        self.input.consume(usize::from(is_next));
        Ok(is_next)
    }

    /// Consumes a delimiter.
    pub fn expect(&mut self, byte: u8) -> io::Result<()> {
        if self.skip(byte)? {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "invalid JSON: expected `{}`",
            byte.escape_ascii()
        )))
    }

    /// Calls `read` at each element of the array or object that has these delimiters.
    pub fn for_each(
        &mut self,
        [open, close]: [u8; 2],
        mut read: impl FnMut(&mut Self) -> io::Result<()>,
    ) -> io::Result<()> {
        self.expect(open)?;
        if self.skip(close)? {
            return Ok(());
        }
        loop {
            read(self)?;
            if self.skip(close)? {
                return Ok(());
            }
            self.expect(b',')?;
        }
    }

    /// Appends the next value to `text`, and reserves its memory in `sink`. Strings can contain
    /// invalid UTF-8.
    pub fn read_value(&mut self, text: &mut Vec<u8>, sink: &mut dyn RecordSink) -> io::Result<()> {
        let is_number = matches!(self.peek()?, Some(b'-' | b'0'..=b'9'));
        let mut reader = CopyingReader {
            input: &mut *self.input,
            text,
            sink,
        };
        if is_number {
            // The parser would also consume the delimiter after a number.
            let is_inside = |byte: &u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
            while reader.input.fill_buf()?.first().is_some_and(is_inside) {
                reader.read_exact(&mut [0])?;
            }
            return Ok(());
        }

        match IgnoredAny::deserialize(&mut serde_json::Deserializer::from_reader(reader)) {
            Ok(IgnoredAny) => Ok(()),
            Err(error) if error.is_io() => Err(error.into()),
            Err(error) => Err(io::Error::other(format!(
                "invalid JSON: {error} of a value"
            ))),
        }
    }
}

/// Appends all bytes that are read to `text`.
struct CopyingReader<'a> {
    input: &'a mut dyn BufRead,
    text: &'a mut Vec<u8>,
    sink: &'a mut dyn RecordSink,
}

impl Read for CopyingReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        if self.text.len() + count > self.text.capacity() {
            let growth = (self.text.len() + count).max(GROWTH_BYTES_MIN);
            self.sink.reserve(growth)?;
            self.text.reserve_exact(growth);
        }
        self.text.extend_from_slice(&buffer[..count]);
        Ok(count)
    }
}
