//! The fields that sampling reads from every span. Each accessor of [`Span`] would scan it again.

use std::ops::Range;

use protos::{Span, Value};

pub(super) struct SpanFields<'a> {
    pub(super) span: Span<'a>,
    pub(super) trace_id: &'a [u8],
    pub(super) parent_id: &'a [u8],
    pub(super) trace_state: &'a str,
    name: &'a [u8],
    pub(super) times: Range<u64>,
}

impl<'a> SpanFields<'a> {
    pub(super) fn read(span: Span<'a>) -> Self {
        let mut fields = Self {
            span,
            trace_id: &[],
            parent_id: &[],
            trace_state: "",
            name: &[],
            times: 0..0,
        };
        for field in span.fields() {
            match (field.value, field.number) {
                (Value::Bytes(id), 1) => fields.trace_id = id,
                (Value::Bytes(text), 3) => {
                    fields.trace_state = str::from_utf8(text).unwrap_or_default()
                }
                (Value::Bytes(id), 4) => fields.parent_id = id,
                (Value::Bytes(name), 5) => fields.name = name,
                (Value::Fixed64(time), 7) => fields.times.start = time,
                (Value::Fixed64(time), 8) => fields.times.end = time,
                _ => {}
            }
        }
        fields
    }

    pub(super) fn name(&self) -> &'a str {
        str::from_utf8(self.name).unwrap_or_default()
    }
}
