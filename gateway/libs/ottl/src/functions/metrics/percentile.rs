//! `extract_percentile_metric`: a percentile of each histogram as a gauge.

use protos::otlp::metrics::v1::exponential_histogram_data_point::Buckets;
use protos::otlp::metrics::v1::number_data_point::Value as Number;
use protos::otlp::metrics::v1::{
    ExponentialHistogramDataPoint, Gauge, HistogramDataPoint, NumberDataPoint, metric::Data,
};

use super::add_metric;
use super::convert::derive_metric;
use crate::context::EvalContext;
use crate::error::CheckError;
use crate::functions::editors::inputs;
use crate::functions::{
    CompiledArgument, OttlFunction, ParameterKind, editor, literal_argument, optional, required,
};
use crate::{EvalError, Value, coerce};

pub(super) const TABLE: &[OttlFunction] = &[editor(
    "extract_percentile_metric",
    &[
        required("percentile", ParameterKind::WrittenDouble),
        optional("suffix", ParameterKind::WrittenText),
    ],
    extract_percentile,
)
.checked(|arguments, _| {
    let percentile = literal_argument(arguments, 0).map(coerce::double_like);
    match percentile {
        Some(Ok(Some(number))) if number > 0.0 && number < 100.0 => Ok(()),
        _ => Err(CheckError::invalid(
            "percentile must be greater than 0 and less than 100",
        )),
    }
})];

fn extract_percentile(
    arguments: &[CompiledArgument],
    context: &mut EvalContext<'_>,
) -> Result<(), EvalError> {
    let metric = context.metric()?;
    let inputs = inputs(arguments, context);
    let percentile = inputs.double_like(0)?.unwrap_or_default();

    macro_rules! gauge {
        ($data:expr, $find:expr) => {{
            let mut points = Vec::new();
            for point in &$data.data_points {
                if let Some(value) = $find(point, percentile)? {
                    points.push(NumberDataPoint {
                        attributes: point.attributes.clone(),
                        start_time_unix_nano: point.start_time_unix_nano,
                        time_unix_nano: point.time_unix_nano,
                        value: Some(Number::AsDouble(value)),
                        ..NumberDataPoint::default()
                    });
                }
            }
            points
        }};
    }

    let data_points = match &metric.data {
        Some(Data::Histogram(data)) => gauge!(data, of_histogram),
        Some(Data::ExponentialHistogram(data)) => gauge!(data, of_exponential),
        _ => return Ok(()),
    };
    if data_points.is_empty() {
        return Ok(());
    }

    let suffix = match inputs.any(1)? {
        Value::Text(suffix) if !suffix.is_empty() => suffix.into_owned(),
        _ => format!("_p{percentile}"),
    };
    let mut extracted = derive_metric(&metric, &suffix, Data::Gauge(Gauge { data_points }));
    extracted.description = match &*metric.description {
        "" => format!("p{percentile}"),
        text => format!("{text} (p{percentile})"),
    };
    add_metric(context, &extracted)
}

/// The rank of the percentile among all observations.
fn compute_rank(count: u64, percentile: f64) -> u64 {
    (count as f64 * (percentile / 100.0)).ceil() as u64
}

fn interpolate_linear(lower: f64, upper: f64, share: f64) -> f64 {
    lower + share * (upper - lower)
}

fn malformed_histogram(rank: u64, count: u64) -> EvalError {
    EvalError::new(format!(
        "calculating histogram percentile: malformed data: cumulative count doesn't reach target count corresponding to percentile. targetCount={rank}, total count={count}"
    ))
}

fn of_histogram(point: &HistogramDataPoint, percentile: f64) -> Result<Option<f64>, EvalError> {
    let counts = &point.bucket_counts;
    let bounds = &point.explicit_bounds;
    if point.count == 0 || counts.is_empty() {
        return Ok(None);
    }
    if counts.len() != bounds.len() + 1 {
        return Err(EvalError::new(format!(
            "calculating histogram percentile: malformed data: bucketCounts length ({}) != explicitBounds length ({}) + 1",
            counts.len(),
            bounds.len()
        )));
    }

    let rank = compute_rank(point.count, percentile);
    let mut before = 0;
    for (index, count) in counts.iter().enumerate() {
        if before + count < rank {
            before += count;
            continue;
        }
        let share = (rank - before) as f64 / *count as f64;
        let below = index.checked_sub(1).map(|index| bounds[index]);
        let (lower, upper) = match (below, bounds.get(index)) {
            (None, None) => match (point.min, point.max) {
                (Some(min), Some(max)) => (min, max),
                _ => return Ok(None),
            },
            (None, Some(upper)) => match point.min {
                Some(min) if min < *upper => (min, *upper),
                _ if *upper < 0.0 => return Ok(Some(*upper)),
                _ => (0.0, *upper),
            },
            (Some(lower), Some(upper)) => (lower, *upper),
            (Some(lower), None) => match point.max {
                Some(max) if max > lower => (lower, max),
                _ => return Ok(Some(lower)),
            },
        };
        return Ok(Some(interpolate_linear(lower, upper, share)));
    }
    Err(malformed_histogram(rank, before))
}

fn of_exponential(
    point: &ExponentialHistogramDataPoint,
    percentile: f64,
) -> Result<Option<f64>, EvalError> {
    let counts = |buckets: &Option<Buckets>| match buckets {
        Some(buckets) => (buckets.offset, buckets.bucket_counts.clone()),
        None => (0, Vec::new()),
    };
    let (negative_offset, negative) = counts(&point.negative);
    let (positive_offset, positive) = counts(&point.positive);
    let is_empty = negative.is_empty() && positive.is_empty() && point.zero_count == 0;
    if point.count == 0 || is_empty {
        return Ok(None);
    }

    let rank = compute_rank(point.count, percentile);
    let bound = |index: i64| {
        let exponent = 2f64.powi(-point.scale);
        (index as f64 * exponent).exp2()
    };
    // Interpolate exponentially within a bucket.
    let within = |index: i64, share: f64| {
        interpolate_linear(bound(index).log2(), bound(index + 1).log2(), share).exp2()
    };

    let mut before = 0;
    // Visit values in ascending order, starting with the most negative.
    for (index, count) in negative.iter().enumerate().rev() {
        if before + count >= rank {
            let share = (rank - before) as f64 / *count as f64;
            let index = i64::from(negative_offset) + index as i64;
            return Ok(Some(-within(index, 1.0 - share)));
        }
        before += count;
    }

    if before + point.zero_count >= rank {
        let share = (rank - before) as f64 / point.zero_count as f64;
        let (lower, upper) = match (negative.is_empty(), positive.is_empty()) {
            (true, false) => (0.0, point.zero_threshold),
            (false, true) => (-point.zero_threshold, 0.0),
            _ => (-point.zero_threshold, point.zero_threshold),
        };
        return Ok(Some(interpolate_linear(lower, upper, share)));
    }
    before += point.zero_count;

    for (index, count) in positive.iter().enumerate() {
        if before + count >= rank {
            let share = (rank - before) as f64 / *count as f64;
            let index = i64::from(positive_offset) + index as i64;
            return Ok(Some(within(index, share)));
        }
        before += count;
    }
    Err(malformed_histogram(rank, before))
}
