//! Converts Datadog sketches to exponential histograms.
//!
//! Datadog's bucket bounds grow by 1/64, while OpenTelemetry's double every 2^scale buckets. Each
//! bucket's count is distributed among the buckets it overlaps.

use std::{collections::BTreeMap, f64::consts::LN_2};

use opentelemetry_proto::tonic::metrics::v1::{
    ExponentialHistogramDataPoint, exponential_histogram_data_point::Buckets,
};

use super::tree::ValueTree;
use crate::translate::{ElementCounter, FormatError};

/// Ratio of a Datadog bucket's upper bound to its lower bound.
const GROWTH: f64 = 1.0 + 1.0 / 64.0;

/// Index of the Datadog bucket that starts at 1.
const ONE: i32 = 1338;

/// Output scale, whose buckets are slightly wider than Datadog's.
const SCALE: i32 = 5;

/// Buckets beyond this index are outside the range of a float.
const BUCKET_MAX: u64 = i16::MAX as u64;

/// Converts a sketch. Returns `None` if it is invalid.
pub(super) fn to_point(
    sketch: &ValueTree<'_>,
    elements: &mut ElementCounter,
) -> Result<Option<ExponentialHistogramDataPoint>, FormatError> {
    let mut negative = BTreeMap::new();
    let mut positive = BTreeMap::new();
    let mut zeros = 0;
    let counts = sketch.get("n").elements().iter();
    let counts = counts.map(|count| count.uint().min(u32::MAX.into()));
    for (bucket, count) in sketch.get("k").elements().iter().zip(counts) {
        match bucket.int() {
            0 => zeros += count,
            bucket if bucket.unsigned_abs() >= BUCKET_MAX => return Ok(None),
            bucket if bucket < 0 => distribute_count(-bucket as i32, count, &mut negative),
            bucket => distribute_count(bucket as i32, count, &mut positive),
        }
    }

    for counts in [&negative, &positive] {
        // The output is dense, so gaps between buckets use memory too.
        elements.take(bucket_span(counts))?;
    }

    let number = |name: &str| sketch.get(name).double().unwrap_or_default();
    Ok(Some(ExponentialHistogramDataPoint {
        count: sketch.get("cnt").uint(),
        sum: Some(number("sum")),
        min: Some(number("min")),
        max: Some(number("max")),
        scale: SCALE,
        zero_count: zeros,
        zero_threshold: datadog_lower_bound(1),
        positive: to_buckets(&positive),
        negative: to_buckets(&negative),
        ..ExponentialHistogramDataPoint::default()
    }))
}

/// Lower bound of a Datadog bucket.
fn datadog_lower_bound(bucket: i32) -> f64 {
    (f64::from(bucket - ONE) * GROWTH.ln()).exp()
}

/// Lower bound of an output bucket.
fn output_lower_bound(bucket: i32) -> f64 {
    (f64::from(bucket) * LN_2 / f64::from(1 << SCALE)).exp()
}

fn output_bucket(value: f64) -> i32 {
    (value.ln() / LN_2 * f64::from(1 << SCALE)).floor() as i32
}

/// Distributes a bucket's count among the buckets it overlaps. The rounding remainder goes to the
/// largest overlap.
fn distribute_count(bucket: i32, count: u64, buckets: &mut BTreeMap<i32, u64>) {
    let from = datadog_lower_bound(bucket);
    let to = datadog_lower_bound(bucket + 1);
    let mut left = count;
    let mut largest = (0.0, output_bucket(from));
    for index in output_bucket(from)..=output_bucket(to) {
        let overlap = output_lower_bound(index + 1).min(to) - output_lower_bound(index).max(from);
        let part = overlap / (to - from);
        if part <= 0.0 {
            continue;
        }
        if part > largest.0 {
            largest = (part, index);
        }
        let whole = ((part * count as f64) as u64).min(left);
        left -= whole;
        *buckets.entry(index).or_default() += whole;
    }
    *buckets.entry(largest.1).or_default() += left;
}

/// Number of buckets from the first to the last.
fn bucket_span(counts: &BTreeMap<i32, u64>) -> u64 {
    let ends = counts.first_key_value().zip(counts.last_key_value());
    ends.map_or(0, |((first, _), (last, _))| {
        u64::from(last.abs_diff(*first)) + 1
    })
}

fn to_buckets(counts: &BTreeMap<i32, u64>) -> Option<Buckets> {
    let first = *counts.first_key_value()?.0;
    let last = *counts.last_key_value()?.0;
    let counted = |bucket| counts.get(&bucket).copied().unwrap_or_default();
    Some(Buckets {
        offset: first,
        bucket_counts: (first..=last).map(counted).collect(),
    })
}
