//! Addition and subtraction of data point values.

use super::point::{START, copy_without};
use crate::field::{self, Fields, Value, varints, write_bytes, write_fixed64, write_varint};
use crate::metric::{DataPoint, MetricKind};
use crate::varint;

/// Maximum buckets per side after adding exponential histograms.
const BUCKETS_MAX: i64 = 160;

/// Why two cumulative values cannot be subtracted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Discontinuity {
    /// The counter was reset.
    Reset,
    /// The bucket layouts differ.
    Buckets,
}

/// The value of a sum, histogram or summary data point.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum PointValue {
    Int(i64),
    Double(f64),
    Histogram(Box<HistogramValue>),
    Exponential(Box<ExponentialValue>),
    Summary { count: u64, sum: f64 },
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct HistogramValue {
    count: u64,
    values: HistogramStats,
    /// The bounds as float bits.
    bounds: Vec<u64>,
    buckets: Vec<u64>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct ExponentialValue {
    count: u64,
    values: HistogramStats,
    scale: i32,
    zeros: u64,
    zero_threshold: f64,
    positive: BucketCounts,
    negative: BucketCounts,
}

/// The optional sum, minimum and maximum of a histogram.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct HistogramStats {
    sum: Option<f64>,
    min: Option<f64>,
    max: Option<f64>,
}

/// Bucket counts starting at `offset`, without leading or trailing zeros.
#[derive(Clone, Debug, Default, PartialEq)]
struct BucketCounts {
    offset: i32,
    counts: Vec<u64>,
}

impl PointValue {
    /// The memory of a histogram. An exponential histogram gains buckets over time, so it counts as
    /// having at least the usual maximum.
    pub(super) fn heap_bytes(&self) -> usize {
        let buckets = match self {
            Self::Histogram(value) => value.bounds.len() + value.buckets.len(),
            Self::Exponential(value) => (value.positive.counts.len() + value.negative.counts.len())
                .max(BUCKETS_MAX as usize),
            Self::Int(_) | Self::Double(_) | Self::Summary { .. } => return 0,
        };
        size_of::<ExponentialValue>() + buckets * size_of::<u64>()
    }

    /// Returns `None` for a gauge or a point without a value.
    pub(super) fn read(point: DataPoint<'_>) -> Option<Self> {
        Self::read_message(point.kind(), point.bytes())
    }

    /// Decodes the result of [`PointValue::encode`].
    pub(super) fn decode(encoded: &[u8]) -> Option<Self> {
        let field = Fields::new(encoded).next()?;
        Self::read_message(MetricKind::from_field(field.number)?, field.value.bytes()?)
    }

    fn read_message(kind: MetricKind, message: &[u8]) -> Option<Self> {
        match kind {
            MetricKind::Sum => {
                let values =
                    Fields::new(message).filter_map(|field| match (field.number, field.value) {
                        (4, Value::Fixed64(bits)) => Some(Self::Double(f64::from_bits(bits))),
                        (6, Value::Fixed64(bits)) => Some(Self::Int(bits as i64)),
                        _ => None,
                    });
                values.last()
            }
            MetricKind::Histogram => Some(Self::Histogram(Box::new(HistogramValue::read(message)))),
            MetricKind::ExponentialHistogram => {
                Some(Self::Exponential(Box::new(ExponentialValue {
                    count: field::fixed64(message, 4),
                    values: HistogramStats::read(message, [5, 12, 13]),
                    scale: decode_zigzag(field::varint(message, 6)),
                    zeros: field::fixed64(message, 7),
                    zero_threshold: f64::from_bits(field::fixed64(message, 14)),
                    positive: BucketCounts::read(message, 8),
                    negative: BucketCounts::read(message, 9),
                })))
            }
            MetricKind::Summary => Some(Self::Summary {
                count: field::fixed64(message, 4),
                sum: f64::from_bits(field::fixed64(message, 5)),
            }),
            MetricKind::Gauge => None,
        }
    }

    /// Encodes `point` with this value and start time.
    pub(super) fn write(&self, point: DataPoint<'_>, start: u64) -> Vec<u8> {
        let message = point.bytes();
        let mut out = match self {
            Self::Int(_) | Self::Double(_) => copy_without(message, &[START, 4, 6]),
            Self::Summary { .. } => copy_without(message, &[START, 4, 5]),
            Self::Histogram(_) => copy_without(message, &[START, 4, 5, 6, 11, 12]),
            Self::Exponential(_) => copy_without(message, &[START, 4, 5, 6, 7, 8, 9, 12, 13, 14]),
        };
        write_fixed64(&mut out, START, start);
        self.append_fields(out)
    }

    /// Encodes the value alone: a data point, in the field that a metric has for its type.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut point = self.append_fields(Vec::new());
        let number = match self {
            Self::Int(_) | Self::Double(_) => 7,
            Self::Histogram(histogram) => {
                write_packed_fixed64s(&mut point, 7, &histogram.bounds);
                9
            }
            Self::Exponential(_) => 10,
            Self::Summary { .. } => 11,
        };

        let mut encoded = Vec::new();
        write_bytes(&mut encoded, number, &point);
        encoded
    }

    fn append_fields(&self, mut out: Vec<u8>) -> Vec<u8> {
        match self {
            Self::Int(value) => write_fixed64(&mut out, 6, *value as u64),
            Self::Double(value) => write_fixed64(&mut out, 4, value.to_bits()),
            Self::Summary { count, sum } => {
                write_fixed64(&mut out, 4, *count);
                write_fixed64(&mut out, 5, sum.to_bits());
            }
            Self::Histogram(found) => {
                write_fixed64(&mut out, 4, found.count);
                found.values.write(&mut out, [5, 11, 12]);
                write_packed_fixed64s(&mut out, 6, &found.buckets);
            }
            Self::Exponential(found) => {
                write_fixed64(&mut out, 4, found.count);
                found.values.write(&mut out, [5, 12, 13]);
                write_varint(&mut out, 6, encode_zigzag(found.scale));
                write_fixed64(&mut out, 7, found.zeros);
                write_bytes(&mut out, 8, &found.positive.encode());
                write_bytes(&mut out, 9, &found.negative.encode());
                write_fixed64(&mut out, 14, found.zero_threshold.to_bits());
            }
        }
        out
    }

    /// Subtracts an earlier cumulative value.
    pub(super) fn since(&self, earlier: &Self) -> Result<Self, Discontinuity> {
        match (self, earlier) {
            (Self::Int(new), Self::Int(old)) if new >= old => Ok(Self::Int(new.wrapping_sub(*old))),
            (Self::Double(new), Self::Double(old)) if new >= old => Ok(Self::Double(new - old)),
            (Self::Histogram(new), Self::Histogram(old)) => {
                new.since(old).map(Box::new).map(Self::Histogram)
            }
            (Self::Exponential(new), Self::Exponential(old)) => new
                .since(old)
                .map(Box::new)
                .map(Self::Exponential)
                .ok_or(Discontinuity::Reset),
            (
                Self::Summary { count, sum },
                Self::Summary {
                    count: old,
                    sum: old_sum,
                },
            ) if count >= old => Ok(Self::Summary {
                count: count - old,
                sum: sum - old_sum,
            }),
            _ => Err(Discontinuity::Reset),
        }
    }

    /// Subtracts a delta that was not delivered.
    pub(super) fn without(&mut self, part: &Self) {
        match (&mut *self, part) {
            // A rounding error must not make the next value look like a reset.
            (Self::Double(all), Self::Double(part)) => *all = (*all - part).max(0.0),
            (Self::Exponential(all), Self::Exponential(part)) => {
                // An earlier delta can have finer buckets.
                if let Some(left) = all.less(&part.rescaled(all.scale, all.zero_threshold)) {
                    **all = left;
                }
            }
            (all, part) => {
                if let Ok(left) = all.since(part) {
                    *all = left;
                }
            }
        }
    }

    /// Adds two values. Returns `None` if their types or buckets are incompatible.
    pub(super) fn with(&self, more: &Self) -> Option<Self> {
        let mut sum = self.clone();
        sum.add_in_place(more).then_some(sum)
    }

    /// Returns false, and changes nothing, if the types or buckets are incompatible.
    #[inline]
    pub(super) fn add_in_place(&mut self, more: &Self) -> bool {
        match (&mut *self, more) {
            (Self::Int(all), Self::Int(more)) => *all = all.saturating_add(*more),
            (Self::Int(all), Self::Double(more)) => *self = Self::Double(*all as f64 + more),
            (Self::Double(all), Self::Int(more)) => *all += *more as f64,
            (Self::Double(all), Self::Double(more)) => *all += more,
            (Self::Histogram(all), Self::Histogram(more)) if all.has_buckets_of(more) => {
                all.add_counts(more)
            }
            (Self::Exponential(all), Self::Exponential(more)) => **all = all.with(more),
            _ => return false,
        }
        true
    }

    /// The value of a sum, or the sum of a histogram.
    #[inline]
    pub(super) fn sum(&self) -> Option<f64> {
        match self {
            Self::Int(value) => Some(*value as f64),
            Self::Double(sum) | Self::Summary { sum, .. } => Some(*sum),
            Self::Histogram(value) => value.values.sum,
            Self::Exponential(value) => value.values.sum,
        }
    }

    /// Reverses the last addition, or returns false. It needs the previous [`PointValue::sum`],
    /// because a total that a rounding error has lowered looks like a counter reset.
    pub(super) fn undo_addition(&mut self, added: &Self, sum: Option<f64>) -> bool {
        match (self, added) {
            (Self::Int(all), Self::Int(added)) => *all = all.saturating_sub(*added),
            (Self::Double(all), _) => *all = sum.unwrap_or_default(),
            (Self::Histogram(all), Self::Histogram(added)) => {
                let Ok(left) = all.since(added) else {
                    return false;
                };
                let values = HistogramStats { sum, ..all.values };
                **all = HistogramValue { values, ..left };
            }
            (Self::Exponential(all), Self::Exponential(added)) => {
                let Some(left) = all.since(added) else {
                    return false;
                };
                let values = HistogramStats { sum, ..all.values };
                **all = ExponentialValue { values, ..left };
            }
            _ => return false,
        }
        true
    }

    /// Keeps the sum of `previous` if this histogram has none, as the base of the next delta.
    pub(super) fn inherit_sum(&mut self, previous: &Self) {
        let (stats, previous) = match (self, previous) {
            (Self::Histogram(new), Self::Histogram(old)) => (&mut new.values, old.values),
            (Self::Exponential(new), Self::Exponential(old)) => (&mut new.values, old.values),
            _ => return,
        };
        stats.sum = stats.sum.or(previous.sum);
    }

    /// Sets a delta's sum to zero if it cannot be computed from `baseline`, as the Collector does.
    /// It would otherwise be the whole cumulative sum, or NaN.
    pub(super) fn clear_unknown_sum(&mut self, baseline: &Self) {
        let (delta, baseline) = match (self, baseline) {
            (Self::Histogram(new), Self::Histogram(old)) => (&mut new.values, old.values),
            (Self::Exponential(new), Self::Exponential(old)) => (&mut new.values, old.values),
            _ => return,
        };
        if delta
            .sum
            .is_some_and(|sum| sum.is_nan() || baseline.sum.is_none())
        {
            delta.sum = Some(0.0);
        }
    }

    /// Whether the value is NaN.
    pub(super) fn is_nan(&self) -> bool {
        matches!(self, Self::Double(value) if value.is_nan())
    }
}

impl HistogramStats {
    /// Reads the sum, minimum and maximum from the given fields.
    fn read(message: &[u8], numbers: [u32; 3]) -> Self {
        let mut values = [None; 3];
        for field in Fields::new(message) {
            if let Value::Fixed64(bits) = field.value
                && let Some(index) = numbers.iter().position(|number| *number == field.number)
            {
                values[index] = decode_statistic(bits);
            }
        }

        let [sum, min, max] = values;
        Self { sum, min, max }
    }

    fn write(self, out: &mut Vec<u8>, numbers: [u32; 3]) {
        for (number, value) in numbers.into_iter().zip([self.sum, self.min, self.max]) {
            if let Some(value) = value {
                write_fixed64(out, number, value.to_bits());
            }
        }
    }

    /// Subtracts `old`. The minimum and maximum of the difference are unknown.
    fn since(self, old: Self) -> Self {
        Self {
            sum: self.sum.map(|sum| sum - old.sum.unwrap_or_default()),
            min: None,
            max: None,
        }
    }

    fn with(self, more: Self) -> Self {
        let both = |one: Option<f64>, other: Option<f64>, join: fn(f64, f64) -> f64| {
            one.zip(other).map(|(one, other)| join(one, other))
        };
        Self {
            sum: both(self.sum, more.sum, |one, other| one + other),
            min: both(self.min, more.min, f64::min),
            max: both(self.max, more.max, f64::max),
        }
    }
}

impl HistogramValue {
    fn read(message: &[u8]) -> Self {
        let mut histogram = Self::default();
        for field in Fields::new(message) {
            match (field.number, field.value) {
                (4, Value::Fixed64(count)) => histogram.count = count,
                (5, Value::Fixed64(bits)) => histogram.values.sum = decode_statistic(bits),
                (6, value) => append_fixed64s(&mut histogram.buckets, value),
                (7, value) => append_fixed64s(&mut histogram.bounds, value),
                (11, Value::Fixed64(bits)) => histogram.values.min = decode_statistic(bits),
                (12, Value::Fixed64(bits)) => histogram.values.max = decode_statistic(bits),
                _ => {}
            }
        }
        histogram
    }

    fn since(&self, old: &Self) -> Result<Self, Discontinuity> {
        if !self.has_buckets_of(old) {
            return Err(Discontinuity::Buckets);
        }
        let buckets = self.buckets.iter().zip(&old.buckets);
        let buckets = buckets.map(|(new, old)| new.checked_sub(*old));
        Ok(Self {
            count: self
                .count
                .checked_sub(old.count)
                .ok_or(Discontinuity::Reset)?,
            values: self.values.since(old.values),
            bounds: self.bounds.clone(),
            buckets: buckets.collect::<Option<_>>().ok_or(Discontinuity::Reset)?,
        })
    }

    /// Adds a histogram with the same buckets.
    fn add_counts(&mut self, more: &Self) {
        self.count = self.count.saturating_add(more.count);
        self.values = self.values.with(more.values);
        for (all, more) in self.buckets.iter_mut().zip(&more.buckets) {
            *all = all.saturating_add(*more);
        }
    }

    fn has_buckets_of(&self, other: &Self) -> bool {
        self.bounds == other.bounds && self.buckets.len() == other.buckets.len()
    }
}

impl ExponentialValue {
    /// Returns `None` on a reset. Without one, the scale can only fall and the zero threshold only
    /// rise.
    fn since(&self, old: &Self) -> Option<Self> {
        if self.scale > old.scale || self.zero_threshold < old.zero_threshold {
            return None;
        }
        self.less(&old.rescaled(self.scale, self.zero_threshold))
    }

    /// Subtracts a histogram with the same layout.
    fn less(&self, others: &Self) -> Option<Self> {
        Some(Self {
            count: self.count.checked_sub(others.count)?,
            values: self.values.since(others.values),
            zeros: self.zeros.checked_sub(others.zeros)?,
            positive: self.positive.less(&others.positive)?,
            negative: self.negative.less(&others.negative)?,
            ..*self
        })
    }

    /// Adds two histograms at the highest scale that fits.
    fn with(&self, more: &Self) -> Self {
        let zero_threshold = self.zero_threshold.max(more.zero_threshold);
        let scale = self.scale.min(more.scale);
        let [mut all, mut more] = [self, more].map(|one| one.rescaled(scale, zero_threshold));
        while all.positive.width_with(&more.positive) > BUCKETS_MAX
            || all.negative.width_with(&more.negative) > BUCKETS_MAX
        {
            all.scale = all.scale.saturating_sub(1);
            for one in [&mut all, &mut more] {
                one.positive.merge(1);
                one.negative.merge(1);
            }
        }
        Self {
            count: all.count.saturating_add(more.count),
            values: all.values.with(more.values),
            zeros: all.zeros.saturating_add(more.zeros),
            positive: all.positive.with(&more.positive),
            negative: all.negative.with(&more.negative),
            ..all
        }
    }

    /// Converts to an equal or lower scale and an equal or higher zero threshold.
    fn rescaled(&self, scale: i32, zero_threshold: f64) -> Self {
        let mut new = self.clone();
        if zero_threshold > self.zero_threshold {
            // The bucket that contains the threshold also moves to the zero bucket.
            let last = zero_threshold.log2() * f64::from(self.scale).exp2();
            let last = (last.ceil() as i64).saturating_sub(1);
            for side in [&mut new.positive, &mut new.negative] {
                new.zeros = new.zeros.saturating_add(side.cut(last));
            }
        }
        let lost = self.scale.saturating_sub(scale).clamp(0, 31);
        new.positive.merge(lost);
        new.negative.merge(lost);
        Self {
            scale,
            zero_threshold,
            ..new
        }
    }
}

impl BucketCounts {
    fn read(message: &[u8], number: u32) -> Self {
        let message = field::bytes(message, number).unwrap_or_default();
        let buckets = Self {
            offset: decode_zigzag(field::varint(message, 1)),
            counts: varints(message, 2).collect(),
        };
        buckets.trimmed()
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        write_varint(&mut out, 1, encode_zigzag(self.offset));
        let mut counts = Vec::new();
        self.counts
            .iter()
            .for_each(|count| varint::write(&mut counts, *count));
        write_bytes(&mut out, 2, &counts);
        out
    }

    fn trimmed(mut self) -> Self {
        let zeros = self.counts.iter().take_while(|count| **count == 0).count();
        self.counts.drain(..zeros);
        self.offset = if self.counts.is_empty() {
            0
        } else {
            self.offset.saturating_add(zeros as i32)
        };
        while self.counts.last() == Some(&0) {
            self.counts.pop();
        }
        self
    }

    /// The half-open index range.
    fn ends(&self) -> (i64, i64) {
        let first = i64::from(self.offset);
        (first, first + self.counts.len() as i64)
    }

    fn at(&self, index: i64) -> u64 {
        let position = usize::try_from(index - i64::from(self.offset));
        let count = position.ok().and_then(|position| self.counts.get(position));
        count.copied().unwrap_or_default()
    }

    /// Iterates over indexes and counts.
    fn iter(&self) -> impl Iterator<Item = (i64, u64)> {
        (i64::from(self.offset)..).zip(self.counts.iter().copied())
    }

    fn less(&self, others: &Self) -> Option<Self> {
        if others.iter().any(|(index, count)| count > self.at(index)) {
            return None;
        }
        let counts = self.iter().map(|(index, count)| count - others.at(index));
        let left = Self {
            offset: self.offset,
            counts: counts.collect(),
        };
        Some(left.trimmed())
    }

    /// The index range that covers both.
    fn ends_with(&self, more: &Self) -> (i64, i64) {
        match (self.counts.is_empty(), more.counts.is_empty()) {
            (true, _) => more.ends(),
            (_, true) => self.ends(),
            _ => {
                let ((first, last), (others_first, others_last)) = (self.ends(), more.ends());
                (first.min(others_first), last.max(others_last))
            }
        }
    }

    fn width_with(&self, more: &Self) -> i64 {
        let (first, last) = self.ends_with(more);
        last - first
    }

    fn with(&self, more: &Self) -> Self {
        let (first, last) = self.ends_with(more);
        let counts = (first..last).map(|index| self.at(index).saturating_add(more.at(index)));
        Self {
            offset: first as i32,
            counts: counts.collect(),
        }
    }

    /// Removes the buckets up to index `last` and returns their total count.
    fn cut(&mut self, last: i64) -> u64 {
        let cut = self.iter().take_while(|(index, _)| *index <= last).count();
        let sum = self.counts.drain(..cut).fold(0, u64::saturating_add);
        self.offset = self.offset.saturating_add(cut as i32);
        *self = std::mem::take(self).trimmed();
        sum
    }

    /// Halves the resolution `times` times.
    fn merge(&mut self, times: i32) {
        if times == 0 {
            return;
        }

        let offset = self.offset >> times;
        let mut counts: Vec<u64> = Vec::new();
        for (index, count) in self.iter() {
            let position = ((index >> times) - i64::from(offset)) as usize;
            counts.resize(counts.len().max(position + 1), 0);
            counts[position] = counts[position].saturating_add(count);
        }
        *self = Self { offset, counts };
    }
}

/// Appends the numbers of a repeated `fixed64` or `double`, packed or not.
fn append_fixed64s(numbers: &mut Vec<u64>, value: Value<'_>) {
    match value {
        Value::Fixed64(number) => numbers.push(number),
        Value::Bytes(packed) => {
            let (encoded, _) = packed.as_chunks::<8>();
            numbers.extend(encoded.iter().map(|bytes| u64::from_le_bytes(*bytes)));
        }
        _ => {}
    }
}

fn write_packed_fixed64s(out: &mut Vec<u8>, field: u32, numbers: &[u64]) {
    field::write_nested(out, field, |out| {
        for number in numbers {
            out.extend_from_slice(&number.to_le_bytes());
        }
    });
}

/// NaN is treated as absent.
fn decode_statistic(bits: u64) -> Option<f64> {
    Some(f64::from_bits(bits)).filter(|value| !value.is_nan())
}

/// Decodes a `sint32`.
fn decode_zigzag(value: u64) -> i32 {
    let value = value as u32;
    (value >> 1) as i32 ^ -((value & 1) as i32)
}

/// Encodes a `sint32`.
fn encode_zigzag(value: i32) -> u64 {
    u64::from(((value << 1) ^ (value >> 31)) as u32)
}
