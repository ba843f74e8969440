//! The fields that sampling reads from every span. Each accessor of [`Span`] would scan it again.

use std::ops::Range;

use engine::trace_tracker::{TraceId, trace_id};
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

/// Finds the trace IDs of spans that are reread from the WAL, usually without scanning them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TraceIdReader {
    /// Set once a span has overridden the ID in its first field, which protobuf allows.
    must_scan: bool,
}

impl TraceIdReader {
    /// Must be called for each span before [`Self::read_id`].
    pub(super) fn observe_span(&mut self, span: Span<'_>, id: TraceId) {
        self.must_scan |= read_leading_id(span).is_some_and(|leading| leading != id);
    }

    pub(super) fn read_id(self, span: Span<'_>) -> TraceId {
        match read_leading_id(span) {
            Some(id) if !self.must_scan => id,
            _ => trace_id(span),
        }
    }
}

fn read_leading_id(span: Span<'_>) -> Option<TraceId> {
    const TAG_AND_LENGTH: &[u8] = &[0x0a, 16];
    span.bytes()
        .strip_prefix(TAG_AND_LENGTH)?
        .first_chunk()
        .copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reread_ids_equal_scanned_ones() {
        // Pairs of a field number and a length.
        let layouts: [&[(u32, usize)]; 5] = [
            &[],
            &[(1, 16), (5, 3)],
            &[(5, 16), (1, 16)],
            &[(1, 8), (5, 16)],
            &[(1, 16), (1, 16)],
        ];
        for layout in layouts {
            let mut encoded = Vec::new();
            for (&(number, length), byte) in layout.iter().zip(1_u8..) {
                protos::write::bytes(&mut encoded, number, &[byte; 16][..length]);
            }

            let span = Span::new(&encoded);
            let mut reader = TraceIdReader::default();
            reader.observe_span(span, trace_id(span));
            assert_eq!(reader.read_id(span), trace_id(span), "{layout:?}");
        }
    }
}
