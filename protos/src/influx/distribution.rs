//! Assembles histograms and summaries from the numbers that Telegraf splits them into.

use opentelemetry_proto::tonic::metrics::v1::{
    HistogramDataPoint, SummaryDataPoint, summary_data_point::ValueAtQuantile,
};
use prost::Message;

use super::series::SeriesContext;
use crate::{
    MetricKind,
    translate::{FormatError, RequestBuilder},
};

/// A histogram or summary, which may be assembled from several lines.
#[derive(Debug)]
pub(super) struct Distribution {
    name: String,
    context: SeriesContext<Vec<u8>>,
    pub(super) count: Option<f64>,
    pub(super) sum: Option<f64>,
    /// Upper bounds with cumulative counts.
    pub(super) buckets: Vec<(f64, f64)>,
    pub(super) quantiles: Vec<(f64, f64)>,
}

impl Distribution {
    pub(super) fn new(name: &str, context: &SeriesContext<&[u8]>) -> Self {
        Self {
            name: name.to_owned(),
            context: context.detach(),
            count: None,
            sum: None,
            buckets: Vec::new(),
            quantiles: Vec::new(),
        }
    }

    /// Adds it to a request, as a summary if it has quantiles.
    pub(super) fn push_to(mut self, items: &mut RequestBuilder) -> Result<(), FormatError> {
        let (kind, fields) = if self.quantiles.is_empty() {
            (MetricKind::Histogram, self.take_histogram().encode_to_vec())
        } else {
            (MetricKind::Summary, self.summary().encode_to_vec())
        };
        self.context
            .push_metric(items, &[self.name.as_str()], kind, |point| {
                point.extend_from_slice(&fields)
            })
    }

    fn summary(&self) -> SummaryDataPoint {
        let quantiles = self.quantiles.iter();
        let quantile_values = quantiles.map(|(quantile, value)| ValueAtQuantile {
            quantile: *quantile,
            value: *value,
        });
        SummaryDataPoint {
            time_unix_nano: self.context.time,
            count: self.count.unwrap_or_default() as u64,
            sum: self.sum.unwrap_or_default(),
            quantile_values: quantile_values.collect(),
            ..SummaryDataPoint::default()
        }
    }

    fn take_histogram(&mut self) -> HistogramDataPoint {
        let mut buckets = std::mem::take(&mut self.buckets);
        buckets.sort_by(|one, other| one.0.total_cmp(&other.0));
        let infinite = buckets.pop_if(|(bound, _)| bound.is_infinite());
        let highest = buckets.last().map_or(0.0, |(_, count)| *count);
        let count = self
            .count
            .or(infinite.map(|(_, count)| count))
            .unwrap_or(highest);

        let mut below = 0;
        let mut bucket_counts = Vec::with_capacity(buckets.len() + 1);
        let all = buckets.iter().map(|(_, count)| *count).chain([count]);
        for count in all {
            bucket_counts.push((count as u64).saturating_sub(below));
            below = below.max(count as u64);
        }

        HistogramDataPoint {
            time_unix_nano: self.context.time,
            count: below,
            sum: self.sum,
            bucket_counts,
            explicit_bounds: buckets.iter().map(|(bound, _)| *bound).collect(),
            ..HistogramDataPoint::default()
        }
    }
}

/// Whether numeric field names are the quantiles of a summary rather than the bucket bounds of a histogram.
///
/// Only the names decide, so the type of a series does not change with its values. Quantiles are between 0 and 1, and a
/// summary that reports the maximum (1) also reports the minimum (0).
pub(super) fn are_quantiles(fields: &[(f64, f64)]) -> bool {
    let has = |wanted: f64| fields.iter().any(|(name, _)| *name == wanted);
    fields.iter().all(|(name, _)| (0.0..=1.0).contains(name)) && (has(0.0) || !has(1.0))
}
