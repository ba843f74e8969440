//! Converts sparse native histogram buckets to dense OTLP buckets.

use super::write::{force_fixed64, write_fixed64};
use crate::field::{self, Fields};
use crate::prometheus::histogram::{doubles, write_bytes, write_varint};
use crate::prometheus::spans::{NEGATIVE, Numbers, POSITIVE, buckets, zigzag};
use crate::varint;

/// Maximum dense buckets per side. Span gaps are unbounded and could otherwise expand to gigabytes.
const BUCKETS_MAX: usize = 100_000;

/// Appends a native histogram as the fields of an `ExponentialHistogramDataPoint`.
pub(super) fn write_exponential(point: &mut Vec<u8>, histogram: &[u8]) {
    let is_float = is_float(histogram);
    let count = if is_float {
        f64::from_bits(field::fixed64(histogram, 2)) as u64
    } else {
        field::varint(histogram, 1)
    };
    let zero = if is_float {
        f64::from_bits(field::fixed64(histogram, 7)) as u64
    } else {
        field::varint(histogram, 6)
    };

    write_fixed64(point, 4, count);
    force_fixed64(point, 5, field::fixed64(histogram, 3));
    // Both formats encode it as `sint32`.
    write_varint(point, 6, field::varint(histogram, 4));
    write_fixed64(point, 7, zero);
    write_fixed64(point, 14, field::fixed64(histogram, 5));

    for (number, numbers) in [(8, POSITIVE), (9, NEGATIVE)] {
        let Some((offset, dense)) = to_dense(histogram, numbers, is_float) else {
            continue;
        };
        let mut side = Vec::with_capacity(dense.len() + 8);
        // Prometheus indexes a bucket by its upper bound, OTLP by its lower bound.
        write_varint(&mut side, 1, zigzag(offset - 1));
        let mut packed = Vec::with_capacity(dense.len());
        for count in dense {
            varint::write(&mut packed, count);
        }
        write_bytes(&mut side, 2, &packed);
        write_bytes(point, number, &side);
    }
}

/// Appends a custom-bucket histogram as the fields of a `HistogramDataPoint`.
pub(super) fn write_custom(point: &mut Vec<u8>, histogram: &[u8]) {
    let is_float = is_float(histogram);
    let count = if is_float {
        f64::from_bits(field::fixed64(histogram, 2)) as u64
    } else {
        field::varint(histogram, 1)
    };
    write_fixed64(point, 4, count);
    force_fixed64(point, 5, field::fixed64(histogram, 3));

    let bounds: Vec<u8> = doubles(histogram, 16)
        .flat_map(|bound| bound.to_bits().to_le_bytes())
        .collect();
    let mut dense = vec![0u64; bounds.len() / 8 + 1];
    if let Some((offset, to_dense)) = to_dense(histogram, POSITIVE, is_float) {
        let first = usize::try_from(offset).unwrap_or_default();
        for (index, count) in to_dense.into_iter().enumerate() {
            if let Some(bucket) = dense.get_mut(first + index) {
                *bucket = count;
            }
        }
    }

    let counts: Vec<u8> = dense.iter().flat_map(|count| count.to_le_bytes()).collect();
    write_bytes(point, 6, &counts);
    if !bounds.is_empty() {
        write_bytes(point, 7, &bounds);
    }
}

/// The most bytes that the buckets of a native histogram take in OTLP.
pub(super) fn encoded_size_max(histogram: &[u8]) -> usize {
    // An empty bucket takes one byte. Any other can grow from a one-byte delta to a full varint.
    const COUNT_BYTES_MAX: usize = 10;

    let is_float = is_float(histogram);
    let sides = [POSITIVE, NEGATIVE].map(|numbers| {
        let mut first = None;
        let mut width = 0;
        let mut count = 0;
        for (index, _) in buckets(histogram, numbers, is_float) {
            width = width.max(index - *first.get_or_insert(index));
            count += 1;
        }
        (width as usize).min(BUCKETS_MAX) + COUNT_BYTES_MAX * count
    });
    // Each custom bound also gets a count.
    sides.iter().sum::<usize>() + 2 * histogram.len()
}

fn is_float(histogram: &[u8]) -> bool {
    Fields::new(histogram).any(|found| found.number == 2)
}

/// Returns the first bucket index and the dense counts, or `None` if there are no buckets or too
/// many.
fn to_dense(histogram: &[u8], numbers: Numbers, is_float: bool) -> Option<(i64, Vec<u64>)> {
    let mut first = None;
    let mut dense = Vec::new();
    for (index, count) in buckets(histogram, numbers, is_float) {
        let position = usize::try_from(index - *first.get_or_insert(index)).ok()?;
        if position >= BUCKETS_MAX {
            return None;
        }
        dense.resize(position, 0);
        dense.push(if is_float {
            f64::from_bits(count) as u64
        } else {
            count
        });
    }
    Some((first?, dense))
}
