//! Exponential histogram buckets, whose bounds are powers of `2^(2^-scale)`. The scale adapts to
//! the range of values.

use std::collections::VecDeque;

/// The highest scale, at which adjacent bounds differ by less than one part per million.
pub const SCALE_MAX: i32 = 20;

const MANTISSA_BITS: u32 = 52;
const EXPONENT_BIAS: i32 = 1023;

/// Bucket counts of non-negative values.
#[derive(Debug)]
pub(super) struct ExponentialBuckets {
    buckets_max: usize,
    scale: i32,
    zeros: u64,
    /// The index of the first bucket.
    offset: i32,
    counts: VecDeque<u64>,
    range: Option<(f64, f64)>,
}

impl ExponentialBuckets {
    pub(super) fn new(buckets_max: usize) -> Self {
        Self {
            // No scale fits values on both sides of 1 into a single bucket.
            buckets_max: buckets_max.max(2),
            scale: SCALE_MAX,
            zeros: 0,
            offset: 0,
            counts: VecDeque::new(),
            range: None,
        }
    }

    pub(super) fn observe(&mut self, value: f64, times: u64) {
        let (min, max) = self.range.unwrap_or((value, value));
        self.range = Some((min.min(value), max.max(value)));
        if value <= 0.0 {
            self.zeros += times;
            return;
        }
        let finest = finest_index(value);
        let mut index = finest >> (SCALE_MAX - self.scale);
        if self.counts.is_empty() {
            self.offset = index;
        }
        while self.length_with(index) > self.buckets_max as i64 {
            self.coarsen();
            index = finest >> (SCALE_MAX - self.scale);
        }
        while index < self.offset {
            self.counts.push_front(0);
            self.offset -= 1;
        }
        let at = (index - self.offset) as usize;
        if at >= self.counts.len() {
            self.counts.resize(at + 1, 0);
        }
        self.counts[at] += times;
    }

    /// Number of buckets needed to include `index`.
    fn length_with(&self, index: i32) -> i64 {
        let first = i64::from(self.offset);
        let end = i64::from(self.offset) + self.counts.len() as i64;
        let index = i64::from(index);
        end.max(index + 1) - first.min(index)
    }

    /// Halves the resolution by merging adjacent buckets.
    fn coarsen(&mut self) {
        let mut merged = VecDeque::with_capacity(self.counts.len() / 2 + 1);
        for (index, count) in (self.offset..).zip(&self.counts) {
            match merged.back_mut() {
                Some(last) if index & 1 == 1 => *last += count,
                _ => merged.push_back(*count),
            }
        }
        self.counts = merged;
        self.offset >>= 1;
        self.scale -= 1;
    }

    pub(super) fn scale(&self) -> i32 {
        self.scale
    }

    pub(super) fn zeros(&self) -> u64 {
        self.zeros
    }

    /// The index of the first bucket, and the counts.
    pub(super) fn buckets(&self) -> (i32, Vec<u64>) {
        (self.offset, self.counts.iter().copied().collect())
    }

    /// The minimum and maximum.
    pub(super) fn range(&self) -> Option<(f64, f64)> {
        self.range
    }
}

/// Returns the bucket index at the highest scale. Buckets include their upper bound, so a power of
/// two is the last value of its bucket at every scale. It is handled separately because the
/// logarithm is inexact.
pub fn finest_index(value: f64) -> i32 {
    let bits = value.to_bits();
    let exponent = (bits >> MANTISSA_BITS) as i32 - EXPONENT_BIAS;
    let first = exponent << SCALE_MAX;
    if bits & ((1 << MANTISSA_BITS) - 1) == 0 {
        return first - 1;
    }
    let index = (value.log2() * f64::from(1 << SCALE_MAX)).ceil() as i32 - 1;
    index.clamp(first, first + (1 << SCALE_MAX) - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_fall_within_bucket_bounds() {
        let mut histogram = ExponentialBuckets::new(4);
        for value in [1.0, 2.0, 4.0, 3.0, 0.0] {
            histogram.observe(value, 1);
        }
        // (0.5, 1], (1, 2], (2, 4].
        assert_eq!(histogram.scale(), 0);
        assert_eq!(histogram.buckets(), (-1, vec![1, 1, 2]));
        assert_eq!(histogram.zeros(), 1);
        assert_eq!(histogram.range(), Some((0.0, 4.0)));
        histogram.observe(1000.0, 2);
        // (1/16, 1], (1, 16], (16, 256], (256, 4096].
        assert_eq!(histogram.scale(), -2);
        assert_eq!(histogram.buckets(), (-1, vec![1, 3, 0, 2]));
    }

    #[test]
    fn bucket_count_stays_within_limit() {
        for buckets_max in [2, 3, 160] {
            let mut histogram = ExponentialBuckets::new(buckets_max);
            let mut value = 1e-6;
            for _ in 0..1000 {
                histogram.observe(value, 1);
                value *= 1.04;
            }
            let (offset, counts) = histogram.buckets();
            assert!(counts.len() <= buckets_max);
            assert_eq!(counts.iter().sum::<u64>(), 1000);
            let bound = |index: i32| (f64::from(index) * 2f64.powi(-histogram.scale())).exp2();
            let (min, max) = histogram.range().unwrap();
            assert!(bound(offset) < min && min <= bound(offset + 1) * 1.000001);
            let end = offset + counts.len() as i32;
            assert!(bound(end - 1) < max * 1.000001 && max <= bound(end) * 1.000001);
        }
    }
}
