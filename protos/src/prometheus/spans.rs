//! Builds the spans and counts of one side of a native histogram.

use super::histogram::{unzigzag32, unzigzag64, varints, write_bytes, write_varint};
use crate::{field, varint};

/// Longest gap that is filled with empty buckets instead of starting a new span.
const EMPTY_BUCKETS_MAX: i64 = 2;

/// Field numbers of one side: spans, integer deltas and float counts.
pub(super) type Numbers = (u32, u32, u32);

/// Field numbers of the negative and positive sides.
pub(super) const NEGATIVE: Numbers = (8, 9, 10);
pub(super) const POSITIVE: Numbers = (11, 12, 13);

/// Reusable buffers for one side.
#[derive(Clone, Debug, Default)]
pub(super) struct SpanBuffers {
    /// Offset and length of each span.
    spans: Vec<(i64, u64)>,
    /// Integer counts or float bits. Zero is the same in both.
    counts: Vec<u64>,
    /// Index after the last bucket.
    next: i64,
}

impl SpanBuffers {
    pub(super) fn clear(&mut self) {
        self.spans.clear();
        self.counts.clear();
        self.next = 0;
    }

    /// Appends a non-empty bucket. Indexes must be increasing.
    pub(super) fn add(&mut self, index: i64, count: u64) {
        let gap = index - self.next;
        match self.spans.last_mut() {
            Some((_, length)) if gap <= EMPTY_BUCKETS_MAX => {
                *length += gap as u64 + 1;
                for _ in 0..gap {
                    self.counts.push(0);
                }
            }
            // The first offset is absolute; later ones are relative to the previous span's end.
            _ => self.spans.push((gap, 1)),
        }
        self.counts.push(count);
        self.next = index + 1;
    }

    /// Appends the side to an encoded histogram.
    pub(super) fn write(
        &self,
        out: &mut Vec<u8>,
        packed: &mut Vec<u8>,
        (spans, deltas, counts): Numbers,
        is_float: bool,
    ) {
        for (offset, length) in &self.spans {
            packed.clear();
            write_varint(packed, 1, zigzag(*offset));
            write_varint(packed, 2, *length);
            write_bytes(out, spans, packed);
        }
        if self.counts.is_empty() {
            return;
        }

        packed.clear();
        if is_float {
            packed.extend(self.counts.iter().flat_map(|bits| bits.to_le_bytes()));
            return write_bytes(out, counts, packed);
        }

        let mut last = 0;
        for count in &self.counts {
            varint::write(packed, zigzag(count.wrapping_sub(last) as i64));
            last = *count;
        }
        write_bytes(out, deltas, packed);
    }
}

/// Iterates over the bucket indexes and counts of one side, in the form that [`SpanBuffers::add`] expects.
pub(super) fn buckets(
    histogram: &[u8],
    (spans, deltas, counts): Numbers,
    is_float: bool,
) -> impl Iterator<Item = (i64, u64)> + '_ {
    let mut next = 0;
    let indexes = field::all(histogram, spans).flat_map(move |span| {
        let start = next + i64::from(unzigzag32(field::varint(span, 1)));
        next = start + (field::varint(span, 2) & u64::from(u32::MAX)) as i64;
        start..next
    });
    let mut sum = 0i64;
    let integers = varints(histogram, if is_float { 0 } else { deltas }).map(move |delta| {
        sum = sum.wrapping_add(unzigzag64(delta));
        sum as u64
    });
    let floats = super::histogram::fixed64s(histogram, if is_float { counts } else { 0 });
    indexes.zip(integers.chain(floats))
}

pub(super) fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}
