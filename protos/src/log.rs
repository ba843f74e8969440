//! Zero-copy view of a log record.

use crate::attribute::{AttributeValue, Attributes};
use crate::field::{self, Fields};

/// A view of an encoded `LogRecord`. Each accessor is one pass over its fields.
#[derive(Clone, Copy, Debug)]
pub struct LogRecord<'a>(&'a [u8]);

impl<'a> LogRecord<'a> {
    /// Reads an encoded log record.
    pub fn new(message: &'a [u8]) -> Self {
        Self(message)
    }

    /// The encoded log record.
    pub fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// Event time in Unix nanoseconds, or 0 if unknown.
    pub fn time_unix_nano(self) -> u64 {
        field::fixed64(self.0, 1)
    }

    /// Observed time in Unix nanoseconds, or 0 if unknown.
    pub fn observed_time_unix_nano(self) -> u64 {
        field::fixed64(self.0, 11)
    }

    /// `SeverityNumber`: 1 to 24, 0 when unspecified.
    pub fn severity_number(self) -> i32 {
        field::varint(self.0, 2) as i32
    }

    /// The severity as named by the source.
    pub fn severity_text(self) -> &'a str {
        field::text(self.0, 3)
    }

    /// The body.
    pub fn body(self) -> AttributeValue<'a> {
        field::bytes(self.0, 5).map_or(AttributeValue::Empty, AttributeValue::new)
    }

    /// The attributes.
    pub fn attributes(self) -> Attributes<'a> {
        Attributes::new(self.0, 6)
    }

    /// Number of attributes that the source dropped.
    pub fn dropped_attributes_count(self) -> u32 {
        field::varint(self.0, 7) as u32
    }

    /// The trace flags.
    pub fn flags(self) -> u32 {
        field::fixed32(self.0, 8)
    }

    /// The trace ID, or empty.
    pub fn trace_id(self) -> &'a [u8] {
        field::bytes(self.0, 9).unwrap_or_default()
    }

    /// The span ID, or empty.
    pub fn span_id(self) -> &'a [u8] {
        field::bytes(self.0, 10).unwrap_or_default()
    }

    /// The event name, or empty.
    pub fn event_name(self) -> &'a str {
        field::text(self.0, 12)
    }

    /// The raw fields.
    pub fn fields(self) -> Fields<'a> {
        Fields::new(self.0)
    }
}
