//! Histograms with explicit or exponential buckets.

mod exponential;

use exponential::ExponentialBuckets;
pub use exponential::{SCALE_MAX, finest_index};
use protos::otlp::metrics::v1::{
    AggregationTemporality, ExponentialHistogram, ExponentialHistogramDataPoint,
    HistogramDataPoint, exponential_histogram_data_point, metric::Data,
};

use crate::series::{FlushInterval, SeriesState};

/// The bucket layout of a histogram.
#[derive(Clone, Debug, PartialEq)]
pub enum BucketLayout {
    /// Explicit upper bounds, in ascending order.
    Explicit(Vec<f64>),
    /// Exponential buckets, at the highest resolution that fits this many buckets.
    Exponential(usize),
}

#[derive(Debug)]
pub(crate) struct Histogram {
    count: u64,
    sum: f64,
    counts: BucketCounts,
}

#[derive(Debug)]
enum BucketCounts {
    Explicit(Vec<u64>),
    Exponential(ExponentialBuckets),
}

impl Histogram {
    pub(crate) fn new(buckets: &BucketLayout) -> Self {
        let counts = match buckets {
            BucketLayout::Explicit(bounds) => BucketCounts::Explicit(vec![0; bounds.len() + 1]),
            BucketLayout::Exponential(max) => {
                BucketCounts::Exponential(ExponentialBuckets::new(*max))
            }
        };
        Self {
            count: 0,
            sum: 0.0,
            counts,
        }
    }

    /// Number of observations.
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// Records `times` observations of a non-negative value.
    pub(crate) fn observe(&mut self, buckets: &BucketLayout, value: f64, times: u64) {
        self.count += times;
        self.sum += value * times as f64;
        match (&mut self.counts, buckets) {
            (BucketCounts::Explicit(counts), BucketLayout::Explicit(bounds)) => {
                counts[bounds.partition_point(|bound| *bound < value)] += times;
            }
            (BucketCounts::Exponential(counts), _) => counts.observe(value, times),
            // Unreachable: the histogram was created with the same buckets.
            (BucketCounts::Explicit(_), BucketLayout::Exponential(_)) => {}
        }
    }
}

/// Builds the OTLP data of a histogram metric.
pub(crate) fn build_data<'a>(
    buckets: &BucketLayout,
    temporality: AggregationTemporality,
    series: impl Iterator<Item = &'a mut SeriesState<Histogram>>,
    interval: FlushInterval,
) -> Data {
    let aggregation_temporality = temporality.into();
    match buckets {
        BucketLayout::Explicit(bounds) => {
            let data_points = build_points(
                series,
                buckets,
                temporality,
                interval,
                |series, interval| build_explicit_point(series, bounds, interval),
            );
            Data::Histogram(protos::otlp::metrics::v1::Histogram {
                data_points,
                aggregation_temporality,
            })
        }
        BucketLayout::Exponential(_) => {
            let data_points = build_points(
                series,
                buckets,
                temporality,
                interval,
                build_exponential_point,
            );
            Data::ExponentialHistogram(ExponentialHistogram {
                data_points,
                aggregation_temporality,
            })
        }
    }
}

/// Builds the data points, including the initial zeros of an instance's cumulative series.
fn build_points<'a, P>(
    all: impl Iterator<Item = &'a mut SeriesState<Histogram>>,
    buckets: &BucketLayout,
    temporality: AggregationTemporality,
    interval: FlushInterval,
    point: impl Fn(&mut SeriesState<Histogram>, FlushInterval) -> P,
) -> Vec<P> {
    let mut points = Vec::new();
    for series in all {
        if temporality == AggregationTemporality::Cumulative
            && let Some(now) = series.take_zero_time(interval)
            && series.is_per_instance()
        {
            let attributes = series.attributes.clone();
            let mut zero = SeriesState::new(attributes, now, Histogram::new(buckets));
            points.push(point(&mut zero, FlushInterval { now, ..interval }));
        }
        points.push(point(series, interval));
    }
    points
}

fn build_explicit_point(
    series: &mut SeriesState<Histogram>,
    bounds: &[f64],
    interval: FlushInterval,
) -> HistogramDataPoint {
    let bucket_counts = match &series.value.counts {
        BucketCounts::Explicit(counts) => counts.clone(),
        BucketCounts::Exponential(_) => Vec::new(),
    };
    HistogramDataPoint {
        attributes: series.attributes.to_vec(),
        start_time_unix_nano: interval.start(series.start),
        time_unix_nano: interval.now,
        count: series.value.count,
        sum: Some(series.value.sum),
        bucket_counts,
        explicit_bounds: bounds.to_vec(),
        exemplars: series.exemplars(interval.now),
        ..HistogramDataPoint::default()
    }
}

fn build_exponential_point(
    series: &mut SeriesState<Histogram>,
    interval: FlushInterval,
) -> ExponentialHistogramDataPoint {
    let point = ExponentialHistogramDataPoint {
        attributes: series.attributes.to_vec(),
        start_time_unix_nano: interval.start(series.start),
        time_unix_nano: interval.now,
        count: series.value.count,
        sum: Some(series.value.sum),
        exemplars: series.exemplars(interval.now),
        ..ExponentialHistogramDataPoint::default()
    };
    let BucketCounts::Exponential(counts) = &series.value.counts else {
        return point;
    };
    let (offset, bucket_counts) = counts.buckets();
    ExponentialHistogramDataPoint {
        scale: counts.scale(),
        zero_count: counts.zeros(),
        positive: Some(exponential_histogram_data_point::Buckets {
            offset,
            bucket_counts,
        }),
        min: counts.range().map(|(min, _)| min),
        max: counts.range().map(|(_, max)| max),
        ..point
    }
}
