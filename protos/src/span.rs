//! Zero-copy view of a span.

use crate::attribute::Attributes;
use crate::field::{self, Fields, Value};

/// A view of an encoded `Span`. Each accessor is one pass over its fields.
#[derive(Clone, Copy, Debug)]
pub struct Span<'a>(&'a [u8]);

impl<'a> Span<'a> {
    /// Reads an encoded span.
    pub fn new(message: &'a [u8]) -> Self {
        Self(message)
    }

    /// The encoded span.
    pub fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// Reads the commonly used fields in one pass.
    pub fn head(self) -> SpanHead<'a> {
        let mut head = SpanHead::default();
        for field in self.fields() {
            match (field.number, field.value) {
                (2, Value::Bytes(id)) => head.span_id = id,
                (3, Value::Bytes(text)) => head.trace_state = field::utf8(text),
                (5, Value::Bytes(text)) => head.name = field::utf8(text),
                (6, Value::Varint(number)) => head.kind = number as i32,
                (7, Value::Fixed64(time)) => head.start_time_unix_nano = time,
                (8, Value::Fixed64(time)) => head.end_time_unix_nano = time,
                (15, Value::Bytes(status)) => head.status_code = field::varint(status, 3) as i32,
                _ => {}
            }
        }
        head
    }

    /// The trace ID: 16 bytes if valid, empty if absent.
    pub fn trace_id(self) -> &'a [u8] {
        field::bytes(self.0, 1).unwrap_or_default()
    }

    /// The span ID: 8 bytes if valid.
    pub fn span_id(self) -> &'a [u8] {
        field::bytes(self.0, 2).unwrap_or_default()
    }

    /// The parent span ID, empty for a root span.
    pub fn parent_span_id(self) -> &'a [u8] {
        field::bytes(self.0, 4).unwrap_or_default()
    }

    /// The W3C trace state.
    pub fn trace_state(self) -> &'a str {
        field::text(self.0, 3)
    }

    /// The name of the operation.
    pub fn name(self) -> &'a str {
        field::text(self.0, 5)
    }

    /// `SpanKind` as its number.
    pub fn kind(self) -> i32 {
        field::varint(self.0, 6) as i32
    }

    /// Start time in Unix nanoseconds.
    pub fn start_time_unix_nano(self) -> u64 {
        field::fixed64(self.0, 7)
    }

    /// End time in Unix nanoseconds.
    pub fn end_time_unix_nano(self) -> u64 {
        field::fixed64(self.0, 8)
    }

    /// Its attributes.
    pub fn attributes(self) -> Attributes<'a> {
        Attributes::new(self.0, 9)
    }

    /// Its encoded events.
    pub fn events(self) -> impl Iterator<Item = &'a [u8]> + Clone {
        field::all(self.0, 11)
    }

    /// Its encoded links.
    pub fn links(self) -> impl Iterator<Item = &'a [u8]> + Clone {
        field::all(self.0, 13)
    }

    /// `StatusCode` as its number: 0 unset, 1 ok, 2 error.
    pub fn status_code(self) -> i32 {
        field::bytes(self.0, 15).map_or(0, |status| field::varint(status, 3) as i32)
    }

    /// The status message.
    pub fn status_message(self) -> &'a str {
        field::bytes(self.0, 15).map_or("", |status| field::text(status, 2))
    }

    /// The trace flags, and whether the parent is remote.
    pub fn flags(self) -> u32 {
        field::fixed32(self.0, 16)
    }

    /// The raw fields.
    pub fn fields(self) -> Fields<'a> {
        Fields::new(self.0)
    }
}

/// The commonly used fields of a span.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpanHead<'a> {
    /// The span ID: 8 bytes if valid.
    pub span_id: &'a [u8],
    /// The W3C trace state.
    pub trace_state: &'a str,
    /// The name of the operation.
    pub name: &'a str,
    /// `SpanKind` as its number.
    pub kind: i32,
    /// Start time in Unix nanoseconds.
    pub start_time_unix_nano: u64,
    /// End time in Unix nanoseconds.
    pub end_time_unix_nano: u64,
    /// `StatusCode` as its number: 0 unset, 1 ok, 2 error.
    pub status_code: i32,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::otlp::{
        Message,
        trace::v1::{Span as Decoded, Status},
    };

    #[test]
    fn head_matches_accessors() {
        let mut encoded = Decoded {
            trace_id: vec![1; 16],
            span_id: vec![1; 8],
            trace_state: "a=b".to_owned(),
            name: "first".to_owned(),
            kind: 2,
            start_time_unix_nano: 3,
            end_time_unix_nano: 4,
            status: Some(Status {
                code: 2,
                ..Status::default()
            }),
            ..Decoded::default()
        }
        .encode_to_vec();
        // The last value of a duplicate field wins.
        let last = Decoded {
            trace_id: vec![2; 16],
            name: "last".to_owned(),
            ..Decoded::default()
        };
        encoded.extend(last.encode_to_vec());

        let span = Span::new(&encoded);
        let expected = SpanHead {
            span_id: span.span_id(),
            trace_state: span.trace_state(),
            name: span.name(),
            kind: span.kind(),
            start_time_unix_nano: span.start_time_unix_nano(),
            end_time_unix_nano: span.end_time_unix_nano(),
            status_code: span.status_code(),
        };
        assert_eq!(span.head(), expected);
        assert_eq!((expected.name, expected.status_code), ("last", 2));
    }
}
