//! Converts OTLP histograms to native histograms in remote write encoding, without timestamps.

use crate::field;
use crate::prometheus::histogram::{
    CUSTOM, check_histogram, fixed64s, unzigzag32, varints, write_bytes, write_double, write_varint,
};
use crate::prometheus::spans::{NEGATIVE, POSITIVE, SpanBuffers, zigzag};

/// Highest Prometheus schema. Finer OTLP scales are downscaled.
const SCHEMA_MAX: i32 = 8;

/// Lowest Prometheus schema.
const SCHEMA_MIN: i32 = -4;

/// Zero threshold used if the data point has none.
const ZERO_THRESHOLD: f64 = 1e-128;

/// Converts an encoded `ExponentialHistogramDataPoint` to a remote write histogram. Returns `None`
/// if the scale is too low or the counts are inconsistent.
pub fn native_histogram(point: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    BucketBuffers::default()
        .exponential(point, &mut out)
        .then_some(out)
}

/// Reusable buffers for one histogram.
#[derive(Clone, Debug, Default)]
pub(super) struct BucketBuffers {
    positive: SpanBuffers,
    negative: SpanBuffers,
    packed: Vec<u8>,
}

impl BucketBuffers {
    /// Converts an encoded `ExponentialHistogramDataPoint`. Returns false, leaving `out` unusable,
    /// if the scale is too low or the counts are inconsistent.
    pub(super) fn exponential(&mut self, point: &[u8], out: &mut Vec<u8>) -> bool {
        let scale = i64::from(unzigzag32(field::varint(point, 6)));
        if scale < i64::from(SCHEMA_MIN) {
            return false;
        }

        let coarser = (scale - i64::from(SCHEMA_MAX)).clamp(0, 63) as u32;
        for (number, side) in [(8, &mut self.positive), (9, &mut self.negative)] {
            side.clear();
            let buckets = field::bytes(point, number).unwrap_or_default();
            merge_buckets(side, buckets, coarser);
        }

        let threshold = f64::from_bits(field::fixed64(point, 14));
        write_varint(out, 1, field::fixed64(point, 4));
        write_double(out, 3, f64::from_bits(field::fixed64(point, 5)));
        write_varint(out, 4, zigzag(scale.min(i64::from(SCHEMA_MAX))));
        let threshold = if threshold > 0.0 {
            threshold
        } else {
            ZERO_THRESHOLD
        };
        write_double(out, 5, threshold);
        write_varint(out, 6, field::fixed64(point, 7));
        self.negative.write(out, &mut self.packed, NEGATIVE, false);
        self.positive.write(out, &mut self.packed, POSITIVE, false);
        check_histogram(out).is_ok()
    }

    /// Converts an encoded `HistogramDataPoint` to custom buckets. Returns false if the counts do
    /// not match the bounds.
    pub(super) fn custom(&mut self, point: &[u8], out: &mut Vec<u8>) -> bool {
        let side = &mut self.positive;
        side.clear();
        self.packed.clear();
        let mut bounds = 0usize;
        for bits in fixed64s(point, 7) {
            self.packed.extend_from_slice(&bits.to_le_bytes());
            bounds += 1;
        }

        let mut counts = 0usize;
        for (index, count) in fixed64s(point, 6).enumerate() {
            counts += 1;
            if count > 0 {
                side.add(index as i64, count);
            }
        }
        if counts != bounds + 1 {
            return false;
        }

        let custom_values = std::mem::take(&mut self.packed);
        write_varint(out, 1, field::fixed64(point, 4));
        write_double(out, 3, f64::from_bits(field::fixed64(point, 5)));
        write_varint(out, 4, zigzag(i64::from(CUSTOM)));
        side.write(out, &mut self.packed, POSITIVE, false);
        if !custom_values.is_empty() {
            write_bytes(out, 16, &custom_values);
        }
        self.packed = custom_values;
        check_histogram(out).is_ok()
    }
}

/// Adds the buckets of one side, merging `2^coarser` into one. OTLP indexes a bucket by its lower
/// bound, Prometheus by its upper bound.
fn merge_buckets(side: &mut SpanBuffers, buckets: &[u8], coarser: u32) {
    let offset = i64::from(unzigzag32(field::varint(buckets, 1)));
    let mut index = 0;
    let mut sum = 0u64;
    for (position, count) in varints(buckets, 2).enumerate() {
        let at = ((offset + position as i64) >> coarser) + 1;
        if at != index && sum > 0 {
            side.add(index, sum);
            sum = 0;
        }
        index = at;
        sum = sum.wrapping_add(count);
    }
    if sum > 0 {
        side.add(index, sum);
    }
}
