//! Arithmetic on native histograms.

use std::{collections::BTreeMap, mem};

use prost::Message;
use protos::prometheus::messages::{BucketSpan, Count, Histogram, ZeroCount};
use serde::{Deserialize, Serialize};

const CUSTOM_SCHEMA: i32 = -53;
const SCHEMA_MIN: i32 = -4;
const SCHEMA_MAX: i32 = 8;

/// The most buckets that another Corten accepts. A larger total loses resolution.
const BUCKETS_MAX: usize = 2560;

/// Counts up to this are exact as floats.
pub(crate) const INTEGER_MAX: f64 = (1u64 << f64::MANTISSA_DIGITS) as f64;

/// The counts of the buckets that are not empty, by index.
type Buckets = BTreeMap<i64, f64>;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct NativeHistogram {
    schema: i32,
    zero_threshold: f64,
    custom_bounds: Vec<f64>,
    count: f64,
    sum: f64,
    zero_count: f64,
    positive: Buckets,
    negative: Buckets,
    #[serde(skip)]
    has_reset_hint: bool,
}

impl NativeHistogram {
    pub(crate) fn decode(encoded: &[u8]) -> Option<Self> {
        let message = Histogram::decode(encoded).ok()?;
        let histogram = Self {
            schema: message.schema,
            zero_threshold: message.zero_threshold,
            count: match message.count {
                Some(Count::Int(count)) => count as f64,
                Some(Count::Float(count)) => count,
                None => 0.0,
            },
            sum: message.sum,
            zero_count: match message.zero_count {
                Some(ZeroCount::Int(count)) => count as f64,
                Some(ZeroCount::Float(count)) => count,
                None => 0.0,
            },
            positive: decode_buckets(
                &message.positive_spans,
                &message.positive_deltas,
                &message.positive_counts,
            ),
            negative: decode_buckets(
                &message.negative_spans,
                &message.negative_deltas,
                &message.negative_counts,
            ),
            custom_bounds: message.custom_values,
            has_reset_hint: message.reset_hint == 1,
        };
        let is_valid = matches!(histogram.schema, CUSTOM_SCHEMA | SCHEMA_MIN..=SCHEMA_MAX)
            && histogram.counts().all(|count| count >= 0.0)
            && histogram
                .counts()
                .chain([histogram.count, histogram.zero_threshold])
                .all(f64::is_finite);
        is_valid.then_some(histogram)
    }

    /// Encodes it for remote write, without a timestamp.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut message = Histogram {
            schema: self.schema,
            zero_threshold: self.zero_threshold,
            custom_values: self.custom_bounds.clone(),
            sum: self.sum,
            positive_spans: encode_spans(&self.positive),
            negative_spans: encode_spans(&self.negative),
            ..Histogram::default()
        };

        // Backends require the buckets of an integer histogram to add up to its count.
        let is_integer = self.count < INTEGER_MAX
            && self.counts().all(|count| count.fract() == 0.0)
            && self.counts().sum::<f64>() == self.count;
        if is_integer {
            message.count = Some(Count::Int(self.count as u64));
            message.zero_count = Some(ZeroCount::Int(self.zero_count as u64));
            message.positive_deltas = encode_deltas(&self.positive);
            message.negative_deltas = encode_deltas(&self.negative);
        } else {
            message.count = Some(Count::Float(self.count));
            message.zero_count = Some(ZeroCount::Float(self.zero_count));
            message.positive_counts = self.positive.values().copied().collect();
            message.negative_counts = self.negative.values().copied().collect();
        }
        message.encode_to_vec()
    }

    pub(crate) fn bucket_count(&self) -> usize {
        self.positive.len() + self.negative.len() + self.custom_bounds.len()
    }

    fn counts(&self) -> impl Iterator<Item = f64> {
        self.positive
            .values()
            .chain(self.negative.values())
            .copied()
            .chain([self.zero_count])
    }

    /// Whether both have exponential buckets, or both have custom ones.
    pub(crate) fn is_compatible(&self, other: &Self) -> bool {
        (self.schema == CUSTOM_SCHEMA) == (other.schema == CUSTOM_SCHEMA)
    }

    pub(crate) fn has_same_bounds(&self, other: &Self) -> bool {
        self.custom_bounds == other.custom_bounds
    }

    pub(crate) fn has_same_layout(&self, other: &Self) -> bool {
        self.schema == other.schema
            && self.zero_threshold == other.zero_threshold
            && self.has_same_bounds(other)
    }

    pub(crate) fn count(&self) -> f64 {
        self.count
    }

    /// An empty histogram with the same layout.
    pub(crate) fn emptied(&self) -> Self {
        Self {
            schema: self.schema,
            zero_threshold: self.zero_threshold,
            custom_bounds: self.custom_bounds.clone(),
            ..Self::default()
        }
    }

    /// The observations since `previous`. After a reset, that is all of them.
    pub(crate) fn increase_since(self, mut previous: Self) -> Self {
        // Only a new process can have a finer resolution or other bounds.
        let is_reset = self.has_reset_hint
            || self.count < previous.count
            || !self.is_compatible(&previous)
            || !self.has_same_bounds(&previous)
            || self.schema > previous.schema
            || self.zero_threshold < previous.zero_threshold;
        if is_reset {
            return self;
        }

        let mut increase = self.clone();
        increase.align(&mut previous);
        increase.add_scaled(&previous, -1.0);
        if increase.counts().any(|count| count < 0.0) {
            self
        } else {
            increase
        }
    }

    /// Adds a compatible histogram, at the finest layout that can represent both.
    pub(crate) fn add(&mut self, mut increase: Self) {
        if increase.count == 0.0 {
            return;
        }
        if self.count == 0.0 {
            *self = increase.emptied();
        }
        // One NaN observation would otherwise stay in the total indefinitely.
        if !increase.sum.is_finite() {
            increase.sum = 0.0;
        }

        self.align(&mut increase);
        self.add_scaled(&increase, 1.0);
        while self.bucket_count() > BUCKETS_MAX && self.schema > SCHEMA_MIN {
            self.reduce_schema(self.schema - 1);
        }
    }

    fn add_scaled(&mut self, other: &Self, factor: f64) {
        self.count += factor * other.count;
        self.sum += factor * other.sum;
        self.zero_count += factor * other.zero_count;
        for (own, added) in [
            (&mut self.positive, &other.positive),
            (&mut self.negative, &other.negative),
        ] {
            for (index, count) in added {
                *own.entry(*index).or_default() += factor * count;
            }
            own.retain(|_, count| *count != 0.0);
        }
    }

    /// Gives two compatible histograms the same layout.
    fn align(&mut self, other: &mut Self) {
        if !self.has_same_bounds(other) {
            self.retain_bounds(&other.custom_bounds);
            other.retain_bounds(&self.custom_bounds);
        }

        self.reduce_schema(other.schema);
        other.reduce_schema(self.schema);
        while self.zero_threshold != other.zero_threshold {
            self.widen_zero_bucket(other.zero_threshold);
            other.widen_zero_bucket(self.zero_threshold);
        }
    }

    fn retain_bounds(&mut self, shared: &[f64]) {
        let old_bounds = self.custom_bounds.clone();
        self.custom_bounds.retain(|bound| {
            shared.get(shared.partition_point(|other| other < bound)) == Some(bound)
        });
        merge_buckets(&mut self.positive, |index| {
            let upper = old_bounds.get(index as usize).unwrap_or(&f64::INFINITY);
            self.custom_bounds.partition_point(|bound| bound < upper) as i64
        });
    }

    fn reduce_schema(&mut self, schema: i32) {
        if schema < self.schema {
            let shift = mem::replace(&mut self.schema, schema) - schema;
            for buckets in [&mut self.positive, &mut self.negative] {
                merge_buckets(buckets, |index| ((index - 1) >> shift) + 1);
            }
        }
    }

    /// A threshold inside a populated bucket grows to that bucket's upper bound.
    fn widen_zero_bucket(&mut self, threshold: f64) {
        if threshold <= self.zero_threshold {
            return;
        }
        self.zero_threshold = threshold;

        let width = f64::from(-self.schema).exp2();
        let upper_bound = |index: i64| (index as f64 * width).exp2().min(f64::MAX);
        for buckets in [&mut self.positive, &mut self.negative] {
            while let Some(bucket) = buckets.first_entry()
                && upper_bound(bucket.key() - 1) < threshold
            {
                self.zero_threshold = self.zero_threshold.max(upper_bound(*bucket.key()));
                self.zero_count += bucket.remove();
            }
        }
    }
}

fn merge_buckets(buckets: &mut Buckets, new_index: impl Fn(i64) -> i64) {
    for (index, count) in mem::take(buckets) {
        *buckets.entry(new_index(index)).or_default() += count;
    }
}

fn decode_buckets(spans: &[BucketSpan], deltas: &[i64], floats: &[f64]) -> Buckets {
    let mut end = 0;
    let indices = spans.iter().flat_map(|span| {
        let start = end + i64::from(span.offset);
        end = start + i64::from(span.length);
        start..end
    });
    let integers = deltas.iter().scan(0i64, |count, delta| {
        *count = count.saturating_add(*delta);
        Some(*count as f64)
    });
    indices
        .zip(integers.chain(floats.iter().copied()))
        .filter(|(_, count)| *count != 0.0)
        .collect()
}

fn encode_spans(buckets: &Buckets) -> Vec<BucketSpan> {
    let mut spans: Vec<BucketSpan> = Vec::new();
    let mut end = 0;
    for &index in buckets.keys() {
        match spans.last_mut() {
            Some(span) if index == end => span.length += 1,
            _ => spans.push(BucketSpan {
                offset: (index - end) as i32,
                length: 1,
            }),
        }
        end = index + 1;
    }
    spans
}

fn encode_deltas(buckets: &Buckets) -> Vec<i64> {
    let mut previous = 0;
    buckets
        .values()
        .map(|count| *count as i64)
        .map(|count| count - mem::replace(&mut previous, count))
        .collect()
}
