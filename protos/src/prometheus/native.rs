//! Reduces the resolution of native histograms and builds them from classic ones.

use super::histogram::{
    CUSTOM, check_histogram, unzigzag32, write_bytes, write_double, write_varint,
};
use super::spans::{NEGATIVE, POSITIVE, SpanBuffers, buckets, zigzag};
use crate::field::{self, Fields};

/// The lowest schema.
const SCHEMA_MIN: i32 = -4;

/// The schema of an encoded histogram: -4 to 8, or -53 for custom buckets.
pub fn schema_of(histogram: &[u8]) -> i32 {
    unzigzag32(field::varint(histogram, 4))
}

/// Number of encoded buckets in a histogram.
pub fn count_buckets(histogram: &[u8]) -> usize {
    let is_float = is_float(histogram);
    [NEGATIVE, POSITIVE]
        .map(|numbers| buckets(histogram, numbers, is_float).count())
        .iter()
        .sum()
}

/// Reduces a histogram to a lower `schema`. Returns `None` if it has custom buckets, or if `schema`
/// is invalid or not lower.
pub fn coarser(histogram: &[u8], schema: i32) -> Option<Vec<u8>> {
    let before = schema_of(histogram);
    if before == CUSTOM || before <= schema || schema < SCHEMA_MIN {
        return None;
    }

    let is_float = is_float(histogram);
    let mut out = Vec::with_capacity(histogram.len());
    for found in Fields::new(histogram).filter(|found| !matches!(found.number, 4 | 8..=13)) {
        out.extend_from_slice(found.raw);
    }
    write_varint(&mut out, 4, zigzag(i64::from(schema)));

    let mut side = SpanBuffers::default();
    let mut packed = Vec::new();
    for numbers in [NEGATIVE, POSITIVE] {
        side.clear();
        let mut index = 0;
        let mut sum = 0u64;
        for (fine, count) in buckets(histogram, numbers, is_float) {
            // A coarse bucket shares its upper bound with the last fine bucket in it.
            let at = ((fine - 1) >> (before - schema)) + 1;
            if at != index {
                flush_bucket(&mut side, index, &mut sum);
            }
            index = at;
            sum = if is_float {
                (f64::from_bits(sum) + f64::from_bits(count)).to_bits()
            } else {
                sum.wrapping_add(count)
            };
        }
        flush_bucket(&mut side, index, &mut sum);
        side.write(&mut out, &mut packed, numbers, is_float);
    }
    Some(out)
}

fn flush_bucket(side: &mut SpanBuffers, index: i64, sum: &mut u64) {
    if *sum != 0 {
        side.add(index, std::mem::take(sum));
    }
}

fn is_float(histogram: &[u8]) -> bool {
    Fields::new(histogram).any(|found| found.number == 2)
}

/// Returns an empty histogram with the same layout, for a zero sample at the start timestamp.
pub fn without_observations(histogram: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    write_varint(&mut out, 1, 0);
    write_double(&mut out, 3, 0.0);
    for found in Fields::new(histogram).filter(|found| matches!(found.number, 4 | 5 | 16)) {
        out.extend_from_slice(found.raw);
    }
    write_varint(&mut out, 6, 0);
    out
}

/// Appends a classic histogram as a native one with custom buckets. `upto` holds sorted upper
/// bounds with cumulative counts, and `count` defaults to the last of them.
///
/// Returns false, leaving `out` unusable, if the counts are inconsistent.
pub fn from_classic(upto: &[(f64, f64)], count: Option<f64>, sum: f64, out: &mut Vec<u8>) -> bool {
    let count = count
        .or(upto.last().map(|(_, count)| *count))
        .unwrap_or_default();
    let finite = || upto.iter().take_while(|(bound, _)| *bound < f64::INFINITY);
    let last = upto.last().filter(|(bound, _)| *bound == f64::INFINITY);
    if last.is_some_and(|(_, last)| *last != count) {
        return false;
    }

    let all = || finite().map(|(_, count)| *count).chain([count]);
    let is_whole = |number: f64| number >= 0.0 && number.fract() == 0.0 && number < 2f64.powi(63);
    let is_float = !all().all(is_whole);
    let mut side = SpanBuffers::default();
    let mut before = 0.0;
    for (index, upto) in all().enumerate() {
        let inside = upto - before;
        if inside.is_nan() || inside < 0.0 {
            return false;
        }
        before = upto;
        match (inside > 0.0, is_float) {
            (false, _) => {}
            (true, true) => side.add(index as i64, inside.to_bits()),
            (true, false) => side.add(index as i64, inside as u64),
        }
    }

    if is_float {
        write_double(out, 2, count)
    } else {
        write_varint(out, 1, count as u64)
    }
    write_double(out, 3, sum);
    write_varint(out, 4, zigzag(i64::from(CUSTOM)));
    side.write(out, &mut Vec::new(), POSITIVE, is_float);
    let bounds: Vec<u8> = finite()
        .flat_map(|(bound, _)| bound.to_bits().to_le_bytes())
        .collect();
    if !bounds.is_empty() {
        write_bytes(out, 16, &bounds);
    }
    check_histogram(out).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::otlp::Message;
    use crate::prometheus::messages::{BucketSpan, Count, Histogram};

    fn span(offset: i32, length: u32) -> BucketSpan {
        BucketSpan { offset, length }
    }

    /// Vectors from Prometheus's test of `reduceResolution`.
    #[test]
    fn integer_buckets_are_merged() {
        let fine = Histogram {
            count: Some(Count::Int(39)),
            schema: 0,
            positive_spans: vec![span(0, 4), span(0, 0), span(3, 2)],
            positive_deltas: vec![1, 2, -2, 1, -1, 0],
            negative_spans: vec![span(1, 1)],
            negative_deltas: vec![3],
            ..Histogram::default()
        }
        .encode_to_vec();
        assert_eq!(count_buckets(&fine), 7);
        let coarse = Histogram::decode(&coarser(&fine, -1).unwrap()[..]).unwrap();
        assert_eq!(coarse.schema, -1);
        // Buckets 0 | 1 2 | 3 .. 7 8 hold 1, 3 + 1, 2 and 1 + 1.
        assert_eq!(coarse.positive_spans, [span(0, 5)]);
        assert_eq!(coarse.positive_deltas, [1, 3, -2, -2, 2]);
        assert_eq!(
            (coarse.negative_spans, coarse.negative_deltas),
            (vec![span(1, 1)], vec![3])
        );
        assert_eq!(coarser(&fine, 0), None);
        assert_eq!(coarser(&fine, -5), None);
    }

    #[test]
    fn float_buckets_are_merged() {
        let fine = Histogram {
            count: Some(Count::Float(1.75)),
            schema: 8,
            positive_spans: vec![span(1, 2)],
            positive_counts: vec![0.5, 1.25],
            ..Histogram::default()
        }
        .encode_to_vec();
        let coarse = Histogram::decode(&coarser(&fine, 7).unwrap()[..]).unwrap();
        assert_eq!(coarse.positive_counts, [1.75]);
        assert_eq!(coarse.positive_spans, [span(1, 1)]);
    }

    #[test]
    fn classic_histograms_become_native() {
        let convert = |upto: &[(f64, f64)], count| {
            let mut out = Vec::new();
            from_classic(upto, count, 4.0, &mut out).then(|| Histogram::decode(&out[..]).unwrap())
        };
        let infinite = f64::INFINITY;
        let whole = convert(&[(1.0, 0.0), (2.0, 3.0), (infinite, 5.0)], Some(5.0)).unwrap();
        assert_eq!(whole.count, Some(Count::Int(5)));
        assert_eq!((whole.sum, whole.schema), (4.0, CUSTOM));
        assert_eq!(whole.custom_values, [1.0, 2.0]);
        assert_eq!(whole.positive_spans, [span(1, 2)]);
        assert_eq!(whole.positive_deltas, [3, -1]);
        // The `+Inf` bucket and the count are each optional.
        let short = convert(&[(1.0, 0.0), (2.0, 3.0)], Some(5.0)).unwrap();
        assert_eq!(short, whole);
        let counted = convert(&[(1.0, 0.0), (2.0, 3.0), (infinite, 5.0)], None).unwrap();
        assert_eq!(counted, whole);
        let float = convert(&[(1.0, 0.5), (infinite, 2.0)], Some(2.0)).unwrap();
        assert_eq!(float.count, Some(Count::Float(2.0)));
        assert_eq!(float.positive_counts, [0.5, 1.5]);
        assert_eq!(convert(&[(1.0, 2.0), (2.0, 1.0)], Some(3.0)), None);
        assert_eq!(convert(&[(infinite, 2.0)], Some(3.0)), None);
        assert_eq!(convert(&[(1.0, f64::NAN)], Some(3.0)), None);
        assert_eq!(convert(&[], Some(3.0)).unwrap().positive_deltas, [3]);
    }
}
