//! Parses InfluxDB line protocol. Names without escapes are borrowed from the input.

use std::borrow::Cow;

use opentelemetry_proto::tonic::metrics::v1::number_data_point;

use crate::{
    lenient,
    translate::{ElementCounter, FormatError},
};

/// Why a line cannot be parsed.
pub(super) enum LineError {
    Line(&'static str),
    /// The request exceeds its budget.
    Budget(FormatError),
}

impl From<FormatError> for LineError {
    fn from(error: FormatError) -> Self {
        Self::Budget(error)
    }
}

/// The value of a field.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum FieldValue<'a> {
    Int(i64),
    Double(f64),
    Text(&'a str),
    Bool,
}

impl FieldValue<'_> {
    pub(super) fn number(self) -> Option<number_data_point::Value> {
        match self {
            Self::Int(number) => Some(number_data_point::Value::AsInt(number)),
            Self::Double(number) => Some(number_data_point::Value::AsDouble(number)),
            Self::Text(_) | Self::Bool => None,
        }
    }

    pub(super) fn double(self) -> Option<f64> {
        match self {
            Self::Int(number) => Some(number as f64),
            Self::Double(number) => Some(number),
            Self::Text(_) | Self::Bool => None,
        }
    }
}

/// A parsed line. One value serves all lines of a request, to reuse its buffers.
#[derive(Debug, Default)]
pub(super) struct InfluxLine<'a> {
    pub(super) measurement: Cow<'a, str>,
    pub(super) tags: Vec<(Cow<'a, str>, Cow<'a, str>)>,
    pub(super) fields: Vec<(Cow<'a, str>, FieldValue<'a>)>,
    pub(super) time: Option<u64>,
}

pub(super) struct LineReader<'a> {
    text: &'a str,
    line_start: usize,
    at: usize,
}

impl<'a> LineReader<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self {
            text,
            line_start: 0,
            at: 0,
        }
    }

    /// The number of the line that was read last, starting at 1.
    pub(super) fn line_number(&self) -> usize {
        self.text[..self.line_start].matches('\n').count() + 1
    }

    /// Skips the line that failed to parse.
    pub(super) fn skip_line(&mut self) {
        // Rewind, because an unclosed quote consumes the following lines.
        self.at = self.line_start;
        self.skip(|byte| byte != b'\n');
    }

    /// Skips blank lines and comments. Returns whether a line follows.
    pub(super) fn next_line(&mut self) -> bool {
        loop {
            self.skip(|byte| byte.is_ascii_whitespace() || byte == 0);
            match self.peek() {
                None => return false,
                Some(b'#') => self.skip(|byte| byte != b'\n'),
                Some(_) => return true,
            }
        }
    }

    /// Parses the next line into `line`.
    pub(super) fn read(
        &mut self,
        line: &mut InfluxLine<'a>,
        elements: &mut ElementCounter,
        unit: u64,
    ) -> Result<(), LineError> {
        let invalid = LineError::Line;
        self.line_start = self.at;
        line.tags.clear();
        line.fields.clear();
        line.time = None;

        line.measurement = self.name(ends_name);
        if line.measurement.is_empty() {
            return Err(invalid("the measurement has no name"));
        }

        while self.take(b',') {
            elements.count()?;
            let key = self.name(ends_key);
            if key.is_empty() || !self.take(b'=') {
                return Err(invalid("a tag is not a key=value pair"));
            }
            line.tags.push((key, self.name(ends_name)));
        }

        self.skip(|byte| byte == b' ');
        loop {
            elements.count()?;
            let key = self.name(ends_key);
            if key.is_empty() || !self.take(b'=') {
                return Err(invalid("a field is not a key=value pair"));
            }
            let value = self
                .value()
                .ok_or_else(|| invalid("a field has no value"))?;
            line.fields.push((key, value));
            if !self.take(b',') {
                break;
            }
        }

        self.skip(|byte| matches!(byte, b' ' | b'\r'));
        let time = self.until(|byte| matches!(byte, b'\n' | b'\r' | b' '));
        self.skip(|byte| matches!(byte, b' ' | b'\r'));
        if !time.is_empty() {
            let time = time
                .parse::<u64>()
                .ok()
                .map(|time| lenient::timestamp(time, unit));
            line.time = Some(time.ok_or_else(|| invalid("the timestamp is not a number"))?);
        }
        match self.peek() {
            None | Some(b'\n') => Ok(()),
            Some(_) => Err(invalid("unexpected data after the timestamp")),
        }
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn until(&mut self, is_end: impl Fn(u8) -> bool) -> &'a str {
        let rest = &self.text[self.at..];
        let end = rest.bytes().position(is_end).unwrap_or(rest.len());
        self.at += end;
        &rest[..end]
    }

    fn skip(&mut self, is_skipped: impl Fn(u8) -> bool) {
        self.until(|byte| !is_skipped(byte));
    }

    /// Reads a name up to an unescaped delimiter.
    fn name(&mut self, is_end: impl Fn(u8) -> bool) -> Cow<'a, str> {
        let start = self.at;
        let mut is_escaped = false;
        loop {
            self.until(|byte| matches!(byte, b'\\' | b'\n') || is_end(byte));
            if self.peek() != Some(b'\\') {
                break;
            }
            self.at += 1;
            if self.peek().is_some_and(ends_key) {
                self.at += 1;
                is_escaped = true;
            }
        }
        let name = &self.text[start..self.at];
        if is_escaped {
            name.replace("\\,", ",")
                .replace("\\=", "=")
                .replace("\\ ", " ")
                .into()
        } else {
            name.into()
        }
    }

    fn value(&mut self) -> Option<FieldValue<'a>> {
        if self.take(b'"') {
            let start = self.at;
            loop {
                self.until(|byte| matches!(byte, b'\\' | b'"'));
                match self.peek()? {
                    b'"' => break,
                    _ => self.at += 1,
                }
                // An escaped character never ends the string.
                self.at += self.text[self.at..].chars().next()?.len_utf8();
            }
            let text = &self.text[start..self.at];
            self.at += 1;
            return Some(FieldValue::Text(text));
        }

        let text = self.until(|byte| matches!(byte, b',' | b' ' | b'\n' | b'\r'));
        if let Some(digits) = text.strip_suffix('i') {
            return digits.parse().ok().map(FieldValue::Int);
        }
        if let Some(digits) = text.strip_suffix('u') {
            let number = digits.parse::<u64>().ok()?;
            let int = i64::try_from(number).map(FieldValue::Int);
            return Some(int.unwrap_or(FieldValue::Double(number as f64)));
        }
        match text {
            "t" | "T" | "true" | "True" | "TRUE" | "f" | "F" | "false" | "False" | "FALSE" => {
                Some(FieldValue::Bool)
            }
            _ => text.parse().ok().map(FieldValue::Double),
        }
    }
}

/// Whether a byte ends a measurement or the value of a tag.
fn ends_name(byte: u8) -> bool {
    matches!(byte, b',' | b' ')
}

/// Whether a byte ends the key of a tag or field.
fn ends_key(byte: u8) -> bool {
    ends_name(byte) || byte == b'='
}
