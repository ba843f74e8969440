//! Turns the values of a timer or histogram into a summary or a histogram.

use connectors::{SCALE_MAX, finest_index};
use decoders::statsd::receiver::StatsdType;
use engine::relabel::search;
use protos::otlp::metrics::v1::{
    AggregationTemporality, ExponentialHistogram, ExponentialHistogramDataPoint, Histogram,
    HistogramDataPoint, NumberDataPoint, Summary, SummaryDataPoint,
    exponential_histogram_data_point::Buckets, metric::Data, summary_data_point::ValueAtQuantile,
};
use regex::Regex;
use support::ArgumentError;

const DEFAULT_PERCENTILES: [f64; 6] = [0.0, 10.0, 50.0, 90.0, 95.0, 100.0];

/// Selects the metric type of timers or histograms.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct DistributionMapping {
    /// `"timer"` or `"timing"` for `ms` lines, and `"histogram"` or `"distribution"` for both `h` and `d` lines.
    #[attr]
    pub(super) statsd_type: StatsdType,
    /// `"gauge"`, `"summary"` or `"histogram"`.
    #[attr]
    pub(super) observer_type: ObserverType,
    /// Maximum number of buckets of an exponential histogram.
    #[attr(default = 160)]
    max_size: u32,
    /// The percentiles of a summary. Defaults to 0, 10, 50, 90, 95 and 100.
    #[attr(default)]
    percentiles: Vec<f64>,
    /// Gives some histograms explicit buckets. The first block that matches applies.
    #[block]
    explicit_buckets: Vec<ExplicitBuckets>,
}

/// The buckets of the histograms whose name matches a pattern.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct ExplicitBuckets {
    /// A regular expression that matches a part of the metric name.
    #[attr]
    matcher_pattern: String,
    /// The upper bounds, in ascending order.
    #[attr]
    buckets: Vec<f64>,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ObserverType {
    Gauge,
    Summary,
    Histogram,
}

impl DistributionMapping {
    fn check(&self) -> Result<(), ArgumentError> {
        if matches!(self.statsd_type, StatsdType::Counter | StatsdType::Gauge) {
            return Err(ArgumentError::new(
                "statsd_type",
                "must be timer, timing, histogram or distribution",
            ));
        }
        if !(2..=16384).contains(&self.max_size) {
            return Err(ArgumentError::new(
                "max_size",
                "must be between 2 and 16384",
            ));
        }

        if self
            .percentiles
            .iter()
            .any(|percentile| !(0.0..=100.0).contains(percentile))
        {
            return Err(ArgumentError::new(
                "percentiles",
                "must be between 0 and 100",
            ));
        }
        if self
            .explicit_buckets
            .iter()
            .any(|explicit| !explicit.buckets.is_sorted_by(|lower, upper| lower < upper))
        {
            return Err(ArgumentError::new(
                "explicit_buckets",
                "must have ascending buckets",
            ));
        }

        DistributionEncoder::new(self).map(drop)
    }
}

/// A value and the number of observations that it stands for.
pub(super) type WeightedValue = (f64, f64);

pub(super) struct DistributionEncoder {
    pub(super) mapping: DistributionMapping,
    patterns: Vec<Regex>,
}

impl DistributionEncoder {
    pub(super) fn new(mapping: &DistributionMapping) -> Result<Self, ArgumentError> {
        let patterns = mapping
            .explicit_buckets
            .iter()
            .map(|explicit| search(&explicit.matcher_pattern))
            .collect::<Result<_, _>>()
            .map_err(|error| ArgumentError::new("explicit_buckets", error))?;
        Ok(Self {
            mapping: mapping.clone(),
            patterns,
        })
    }

    /// `base` has the attributes and times of the point.
    pub(super) fn encode(
        &self,
        name: &str,
        mut values: Vec<WeightedValue>,
        base: NumberDataPoint,
    ) -> Data {
        values.sort_by(|left, right| left.0.total_cmp(&right.0));
        let mut point = HistogramDataPoint {
            attributes: base.attributes,
            start_time_unix_nano: base.start_time_unix_nano,
            time_unix_nano: base.time_unix_nano,
            count: sum_weights(&values) as u64,
            sum: Some(values.iter().map(|(value, weight)| value * weight).sum()),
            min: values.first().map(|(value, _)| *value),
            max: values.last().map(|(value, _)| *value),
            ..HistogramDataPoint::default()
        };
        if self.mapping.observer_type == ObserverType::Summary {
            return self.encode_summary(&values, point);
        }
        let Some(index) = self
            .patterns
            .iter()
            .position(|pattern| pattern.is_match(name))
        else {
            return self.encode_exponential(&values, point);
        };

        point
            .explicit_bounds
            .clone_from(&self.mapping.explicit_buckets[index].buckets);
        point.bucket_counts = vec![0; point.explicit_bounds.len() + 1];
        for (value, weight) in values {
            let count = &mut point.bucket_counts[point
                .explicit_bounds
                .partition_point(|bound| *bound < value)];
            *count = count.saturating_add(weight as u64);
        }
        Data::Histogram(Histogram {
            data_points: vec![point],
            aggregation_temporality: AggregationTemporality::Delta.into(),
        })
    }

    fn encode_summary(&self, values: &[WeightedValue], totals: HistogramDataPoint) -> Data {
        let percentiles = match self.mapping.percentiles.as_slice() {
            [] => &DEFAULT_PERCENTILES,
            configured => configured,
        };
        let total_weight = sum_weights(values);
        let quantiles = percentiles.iter().filter_map(|percentile| {
            let quantile = percentile / 100.0;
            let mut rank = 0.0;
            let (value, _) = *values.iter().find(|(_, weight)| {
                rank += weight;
                rank >= quantile * total_weight
            })?;
            Some(ValueAtQuantile { quantile, value })
        });

        Data::Summary(Summary {
            data_points: vec![SummaryDataPoint {
                attributes: totals.attributes,
                start_time_unix_nano: totals.start_time_unix_nano,
                time_unix_nano: totals.time_unix_nano,
                count: totals.count,
                sum: totals.sum.unwrap_or_default(),
                quantile_values: quantiles.collect(),
                flags: 0,
            }],
        })
    }

    fn encode_exponential(&self, values: &[WeightedValue], totals: HistogramDataPoint) -> Data {
        let (negative, rest) = values.split_at(values.partition_point(|(value, _)| *value < 0.0));
        let (zeros, positive) = rest.split_at(rest.partition_point(|(value, _)| *value <= 0.0));
        let mut shift = 0;
        while [negative, positive]
            .iter()
            .any(|side| find_bucket_range(side, shift).1 > self.mapping.max_size as usize)
        {
            shift += 1;
        }

        let point = ExponentialHistogramDataPoint {
            attributes: totals.attributes,
            start_time_unix_nano: totals.start_time_unix_nano,
            time_unix_nano: totals.time_unix_nano,
            count: totals.count,
            sum: totals.sum,
            min: totals.min,
            max: totals.max,
            scale: if zeros.len() == values.len() {
                0
            } else {
                SCALE_MAX - shift
            },
            zero_count: sum_weights(zeros) as u64,
            positive: Some(fill_buckets(positive, shift)),
            negative: Some(fill_buckets(negative, shift)),
            ..ExponentialHistogramDataPoint::default()
        };
        Data::ExponentialHistogram(ExponentialHistogram {
            data_points: vec![point],
            aggregation_temporality: AggregationTemporality::Delta.into(),
        })
    }
}

fn sum_weights(values: &[WeightedValue]) -> f64 {
    values.iter().map(|(_, weight)| weight).sum()
}

/// Returns the first index and the number of buckets for sorted values with the same sign.
fn find_bucket_range(values: &[WeightedValue], shift: i32) -> (i32, usize) {
    match [values.first(), values.last()].map(|end| Some(finest_index(end?.0.abs()) >> shift)) {
        [Some(first), Some(last)] => (first.min(last), first.abs_diff(last) as usize + 1),
        _ => (0, 0),
    }
}

fn fill_buckets(values: &[WeightedValue], shift: i32) -> Buckets {
    let (offset, length) = find_bucket_range(values, shift);
    let mut bucket_counts = vec![0_u64; length];
    for (value, weight) in values {
        let count =
            &mut bucket_counts[(finest_index(value.abs()) >> shift).abs_diff(offset) as usize];
        *count = count.saturating_add(*weight as u64);
    }
    Buckets {
        offset,
        bucket_counts,
    }
}
