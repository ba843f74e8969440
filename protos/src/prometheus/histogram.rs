//! Validates native histograms and converts them from the exposition encoding to remote write.
//!
//! Both encodings hold the same values under different field numbers, so conversion only rewrites
//! tags.

use crate::check::check_message;
use crate::field::{self, Fields, Value};
use crate::schema::MessageName;
use crate::{Budget, varint};

pub(super) use crate::field::{varints, write_bytes, write_varint};

/// The schema for custom buckets.
pub(super) const CUSTOM: i32 = -53;

/// Valid exponential schemas. Prometheus accepts up to 52 but downscales anything above 8.
const EXPONENTIAL: std::ops::RangeInclusive<i32> = -4..=8;

/// Maximum buckets per histogram: 16 times the client libraries' default of 160. Buckets are small
/// on the wire but expensive for a backend.
const BUCKETS_MAX: u64 = 2560;

/// Why a native histogram is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.as_str())]
#[non_exhaustive]
pub enum HistogramError {
    /// The message is malformed.
    Malformed,
    /// The schema is unknown.
    Schema,
    /// Spans overlap.
    Offset,
    /// Span lengths do not match the number of buckets.
    Spans,
    /// A bucket has a negative count.
    Negative,
    /// The buckets do not add up to the count.
    Count,
    /// Custom bounds are unsorted, not finite, or too few.
    Bounds,
    /// Custom and exponential bucket fields are mixed.
    Mixed,
    /// There are too many buckets.
    Buckets,
}

impl HistogramError {
    /// A short description.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Malformed => "malformed",
            Self::Schema => "unknown schema",
            Self::Offset => "spans overlap",
            Self::Spans => "span lengths do not match the number of buckets",
            Self::Negative => "a bucket has a negative count",
            Self::Count => "the buckets do not add up to the count",
            Self::Bounds => "the custom bounds are out of order, not finite or too few",
            Self::Mixed => "custom and exponential buckets are mixed",
            Self::Buckets => "too many buckets",
        }
    }
}

/// Whether an encoded `io.prometheus.client.Histogram` has a native part: a span, or a zero bucket.
pub(super) fn is_native(client: &[u8]) -> bool {
    field::bytes(client, 12).is_some()
        || field::bytes(client, 9).is_some()
        || f64::from_bits(field::fixed64(client, 6)) > 0.0
        || field::varint(client, 7) > 0
}

/// Appends the remote write form of an encoded `io.prometheus.client.Histogram`, without timestamps.
pub(super) fn translate(client: &[u8], is_gauge: bool, out: &mut Vec<u8>) {
    let double = |number| f64::from_bits(field::fixed64(client, number));
    let is_float = double(4) > 0.0 || double(8) > 0.0;
    if is_float {
        write_double(out, 2, double(4));
        write_double(out, 3, double(2));
        write_double(out, 7, double(8));
    } else {
        write_varint(out, 1, field::varint(client, 1));
        write_double(out, 3, double(2));
        write_varint(out, 6, field::varint(client, 7));
    }

    for found in Fields::new(client) {
        let number = match found.number {
            5 => 4,
            6 => 5,
            9 => 8,
            10 if !is_float => 9,
            11 if is_float => 10,
            12 => 11,
            13 if !is_float => 12,
            14 if is_float => 13,
            _ => continue,
        };
        match found.value {
            Value::Varint(value) => write_varint(out, number, value),
            Value::Fixed64(bits) => write_double(out, number, f64::from_bits(bits)),
            Value::Bytes(bytes) => write_bytes(out, number, bytes),
            Value::Fixed32(_) | Value::Group(_) => {}
        }
    }

    if is_gauge {
        write_varint(out, 14, 3);
    }
}

/// Validates a scraped histogram. Like Prometheus, it reduces a schema that is too fine to store.
pub(super) fn accept_scraped(encoded: &mut Vec<u8>) -> Result<(), HistogramError> {
    const RESERVED: std::ops::RangeInclusive<i32> = 9..=52;
    if !RESERVED.contains(&super::schema_of(encoded)) {
        return check_histogram(encoded);
    }

    // The buckets must be valid before they are merged. The last value of a field applies.
    let finest = *EXPONENTIAL.end();
    let mut with_valid_schema = encoded.clone();
    write_varint(
        &mut with_valid_schema,
        4,
        super::spans::zigzag(finest.into()),
    );
    check_histogram(&with_valid_schema)?;

    *encoded = super::coarser(encoded, finest).ok_or(HistogramError::Schema)?;
    Ok(())
}

pub(super) fn write_double(out: &mut Vec<u8>, number: u32, value: f64) {
    varint::write(out, u64::from(number) << 3 | 1);
    out.extend_from_slice(&value.to_bits().to_le_bytes());
}

/// Validates a histogram in remote write encoding with the rules of Prometheus's
/// `Histogram.Validate`.
///
/// # Errors
/// Returns the first violated rule.
pub fn check_histogram(encoded: &[u8]) -> Result<(), HistogramError> {
    check_message(MessageName::NativeHistogram, encoded, &Budget::UNLIMITED)
        .map_err(|_| HistogramError::Malformed)?;
    let schema = unzigzag32(field::varint(encoded, 4));
    let zero_threshold = f64::from_bits(field::fixed64(encoded, 5));
    let is_float = Fields::new(encoded).any(|field| field.number == 2);

    let mut bucket_sum = BucketSum::default();
    let positive = summarize_spans(encoded, 11)?;
    let negative = summarize_spans(encoded, 8)?;
    let bounds = doubles(encoded, 16);
    let count_fields = if is_float { (13, 10) } else { (12, 9) };
    let positive_buckets = bucket_sum.add(encoded, count_fields.0, is_float)?;
    let negative_buckets = bucket_sum.add(encoded, count_fields.1, is_float)?;
    if positive.length != positive_buckets || negative.length != negative_buckets {
        return Err(HistogramError::Spans);
    }
    if positive_buckets + negative_buckets > BUCKETS_MAX {
        return Err(HistogramError::Buckets);
    }

    let zero = if is_float {
        f64::from_bits(field::fixed64(encoded, 7))
    } else {
        field::varint(encoded, 6) as f64
    };
    if schema == CUSTOM {
        if negative.count > 0 || negative_buckets > 0 || zero != 0.0 || zero_threshold != 0.0 {
            return Err(HistogramError::Mixed);
        }
        check_bounds(bounds, &positive)?;
    } else if !EXPONENTIAL.contains(&schema) {
        return Err(HistogramError::Schema);
    } else if bounds.count() > 0 {
        return Err(HistogramError::Mixed);
    }
    bucket_sum.check(encoded, is_float, zero)
}

/// Summary of the spans of one side.
#[derive(Default)]
struct SpanSummary {
    count: u64,
    /// Number of buckets.
    length: u64,
    /// Number of buckets including gaps.
    reach: i64,
    first: i32,
}

fn summarize_spans(encoded: &[u8], number: u32) -> Result<SpanSummary, HistogramError> {
    let mut spans = SpanSummary::default();
    for span in field::all(encoded, number) {
        let offset = unzigzag32(field::varint(span, 1));
        let length = field::varint(span, 2) & u64::from(u32::MAX);
        match spans.count {
            0 => spans.first = offset,
            _ if offset < 0 => return Err(HistogramError::Offset),
            _ => {}
        }
        spans.count += 1;
        // Cannot overflow: the input size bounds the number of spans, and each adds less than 2^33.
        spans.length += length;
        spans.reach += i64::from(offset) + length as i64;
    }
    Ok(spans)
}

fn check_bounds(
    bounds: impl Iterator<Item = f64>,
    spans: &SpanSummary,
) -> Result<(), HistogramError> {
    let mut before = f64::NEG_INFINITY;
    let mut count = 0;
    for bound in bounds {
        if bound.is_nan() || (count > 0 && bound <= before) {
            return Err(HistogramError::Bounds);
        }
        before = bound;
        count += 1;
    }
    if before == f64::INFINITY || spans.first < 0 || count + 1 < spans.reach {
        return Err(HistogramError::Bounds);
    }
    Ok(())
}

/// Sum of the bucket counts.
#[derive(Default)]
struct BucketSum {
    integers: u64,
}

impl BucketSum {
    /// Adds the buckets in a field and returns their number.
    fn add(&mut self, encoded: &[u8], number: u32, is_float: bool) -> Result<u64, HistogramError> {
        let mut buckets = 0;
        if is_float {
            for count in doubles(encoded, number) {
                buckets += 1;
                if count < 0.0 {
                    return Err(HistogramError::Negative);
                }
            }
            return Ok(buckets);
        }
        let mut count = 0i64;
        for delta in varints(encoded, number) {
            buckets += 1;
            count = count
                .checked_add(unzigzag64(delta))
                .filter(|count| *count >= 0)
                .ok_or(HistogramError::Negative)?;
            let sum = self.integers.checked_add(count as u64);
            self.integers = sum.ok_or(HistogramError::Count)?;
        }
        Ok(buckets)
    }

    /// Integer counts must add up exactly; float counts are exempt because of rounding.
    fn check(&self, encoded: &[u8], is_float: bool, zero: f64) -> Result<(), HistogramError> {
        let count = field::varint(encoded, 1);
        if is_float {
            let count = f64::from_bits(field::fixed64(encoded, 2));
            return if count < 0.0 || zero < 0.0 {
                Err(HistogramError::Negative)
            } else {
                Ok(())
            };
        }
        let zero = field::varint(encoded, 6);
        let sum = self
            .integers
            .checked_add(zero)
            .ok_or(HistogramError::Count)?;
        // NaN observations are counted but fall in no bucket.
        let may_be_more = f64::from_bits(field::fixed64(encoded, 3)).is_nan();
        if sum == count || (may_be_more && sum < count) {
            Ok(())
        } else {
            Err(HistogramError::Count)
        }
    }
}

/// Decodes a `sint32`.
pub(super) fn unzigzag32(value: u64) -> i32 {
    let value = value as u32;
    (value >> 1) as i32 ^ -((value & 1) as i32)
}

/// Decodes a `sint64`.
pub(super) fn unzigzag64(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

/// The doubles of a repeated field, packed or not.
pub(super) fn doubles(message: &[u8], number: u32) -> impl Iterator<Item = f64> + '_ {
    fixed64s(message, number).map(f64::from_bits)
}

/// The `fixed64` values of a repeated field, packed or not.
pub(super) fn fixed64s(message: &[u8], number: u32) -> impl Iterator<Item = u64> + '_ {
    Fields::new(message)
        .filter(move |field| field.number == number)
        .flat_map(|field| {
            let (packed, single) = match field.value {
                Value::Bytes(packed) => (packed, None),
                Value::Fixed64(bits) => (&[][..], Some(bits)),
                _ => (&[][..], None),
            };
            let packed = packed
                .chunks_exact(8)
                .filter_map(|bits| bits.first_chunk())
                .map(|bits| u64::from_le_bytes(*bits));
            single.into_iter().chain(packed)
        })
}
