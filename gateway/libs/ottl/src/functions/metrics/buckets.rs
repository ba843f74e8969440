//! Converts and merges histogram buckets.

use protos::otlp::metrics::v1::{
    ExponentialHistogramDataPoint, Histogram, HistogramDataPoint, metric::Data,
};

use crate::context::{ContextFrame, EvalContext};
use crate::error::CheckError;
use crate::functions::editors::inputs;
use crate::functions::{
    CompiledArgument, OttlFunction, ParameterKind, editor, literal_argument, literal_text,
    optional, required,
};
use crate::record::EncodedRecord;
use crate::{EvalError, Value, coerce};

pub(super) const METRIC: &[OttlFunction] = &[editor(
    "convert_exponential_histogram_to_histogram",
    &[
        required("distribution_fn", ParameterKind::WrittenText),
        required("explicit_bounds", ParameterKind::WrittenDoubles),
    ],
    convert_to_explicit,
)
.checked(|arguments, _| {
    if matches!(arguments.get(1), Some(CompiledArgument::List(bounds)) if bounds.is_empty()) {
        return Err(CheckError::invalid("explicit bounds cannot be empty: []"));
    }
    match literal_text(arguments, 0) {
        Some("" | "upper" | "midpoint" | "random" | "uniform") | None => Ok(()),
        Some(name) => Err(CheckError::invalid(format!(
            "invalid conversion function: {name}, must be one of [upper, midpoint, random, uniform]"
        ))),
    }
})];

pub(super) const DATA_POINT: &[OttlFunction] = &[editor(
    "merge_histogram_buckets",
    &[
        required("target_value", ParameterKind::DoubleLike),
        optional("method", ParameterKind::WrittenText),
    ],
    merge_buckets,
)
.checked(|arguments, _| match literal_text(arguments, 1) {
    None | Some("remove_explicit_bound") => Ok(()),
    Some("limit_buckets") => match literal_argument(arguments, 0) {
        Some(value) => limit_of(value).map(drop).map_err(CheckError::Literal),
        None => Ok(()),
    },
    Some(method) => Err(CheckError::invalid(format!(
        "unsupported method {method:?}, expected \"remove_explicit_bound\" or \"limit_buckets\""
    ))),
})];

/// Converts an exponential histogram to one with explicit bounds.
fn convert_to_explicit(
    arguments: &[CompiledArgument],
    context: &mut EvalContext<'_>,
) -> Result<(), EvalError> {
    let mut metric = context.metric()?;
    let Some(Data::ExponentialHistogram(source)) = metric.data else {
        return Ok(());
    };

    let inputs = inputs(arguments, context);
    let spread = inputs.text(0)?.into_owned();
    let bounds = inputs.parts(1).iter().map(|bound| {
        let bound = coerce::double_like(&bound.get(inputs.scope)?)?;
        Ok(bound.unwrap_or_default())
    });
    let bounds: Vec<f64> = bounds.collect::<Result<_, EvalError>>()?;

    let points = source
        .data_points
        .into_iter()
        .map(|point| HistogramDataPoint {
            bucket_counts: distribute_counts(&point, &bounds, &spread),
            explicit_bounds: bounds.clone(),
            start_time_unix_nano: point.start_time_unix_nano,
            time_unix_nano: point.time_unix_nano,
            count: point.count,
            sum: point.sum,
            min: point.min,
            max: point.max,
            exemplars: point.exemplars,
            attributes: point.attributes,
            flags: 0,
        });

    metric.data = Some(Data::Histogram(Histogram {
        data_points: points.collect(),
        aggregation_temporality: source.aggregation_temporality,
    }));
    metric.metadata.clear();
    context.set_metric(&metric);
    Ok(())
}

/// Distributes the counts over buckets with these upper bounds and an overflow bucket.
fn distribute_counts(
    point: &ExponentialHistogramDataPoint,
    bounds: &[f64],
    spread: &str,
) -> Vec<u64> {
    let mut counts = vec![0; bounds.len() + 1];
    let bucket_of = |value: f64| {
        let found = bounds.iter().position(|bound| value <= *bound);
        found.unwrap_or(bounds.len())
    };
    counts[bucket_of(0.0)] += point.zero_count;

    let edge = |index: i32| (f64::from(index) * 2f64.powi(-point.scale)).exp2();

    for (buckets, sign) in [(&point.positive, 1.0), (&point.negative, -1.0)] {
        let Some(buckets) = buckets else {
            continue;
        };
        for (index, count) in (buckets.offset..).zip(&buckets.bucket_counts) {
            let mut edges = [index, index.saturating_add(1)].map(|index| sign * edge(index));
            edges.sort_by(f64::total_cmp);
            let [lower, upper] = edges;
            let first = bounds.iter().position(|bound| lower < *bound);
            let first = first.unwrap_or(bounds.len());
            let last = bucket_of(upper).max(first);
            match spread {
                "upper" => counts[last] += count,
                "midpoint" => counts[bucket_of(f64::midpoint(lower, upper))] += count,
                "uniform" => {
                    let buckets = (last - first + 1) as u64;
                    for (offset, slot) in (0..).zip(&mut counts[first..=last]) {
                        *slot += count / buckets + u64::from(offset < count % buckets);
                    }
                }
                _ => {
                    let mut left = *count;
                    for slot in &mut counts[first..last] {
                        let part = rand::random_range(0..=left);
                        *slot += part;
                        left -= part;
                    }
                    counts[last] += left;
                }
            }
        }
    }
    counts
}

/// Parses a bucket limit.
fn limit_of(value: &Value<'_>) -> Result<usize, EvalError> {
    let number = coerce::double_like(value)?.unwrap_or_default();
    if number >= 1.0 && number.fract() == 0.0 {
        Ok(number as usize)
    } else {
        Err(EvalError::new(format!(
            "target_value must be a positive integer when method is \"limit_buckets\", got {number}"
        )))
    }
}

/// Field numbers in a histogram data point.
const COUNTS: u32 = 6;
const BOUNDS: u32 = 7;

fn merge_buckets(
    arguments: &[CompiledArgument],
    context: &mut EvalContext<'_>,
) -> Result<(), EvalError> {
    if context.kind != Some(protos::MetricKind::Histogram) {
        return Ok(());
    }

    let inputs = inputs(arguments, context);
    let target = inputs.any(0)?;
    let limits = &*inputs.text_or(1, "")? == "limit_buckets";

    let point = context.frame(ContextFrame::Part);
    let read = |number| read_fixed64s(point, number);
    let mut counts = read(COUNTS);
    let mut bounds: Vec<f64> = read(BOUNDS).into_iter().map(f64::from_bits).collect();
    if bounds.len() + 1 != counts.len() || counts.len() == 1 {
        return Ok(());
    }

    if limits {
        let most = limit_of(&target)?;
        if counts.len() <= most || !bounds.is_sorted_by(|one, next| one < next) {
            return Ok(());
        }
        let step = counts.len().div_ceil(most);
        counts = counts
            .chunks(step)
            .map(|counts| counts.iter().sum())
            .collect();
        bounds = bounds.into_iter().skip(step - 1).step_by(step).collect();
        bounds.truncate(counts.len() - 1);
    } else {
        /// Tolerance when matching a bound.
        const NEAR: f64 = 1e-12;
        let target = coerce::double_like(&target)?;
        let target = target.ok_or_else(|| EvalError::new("target_value must not be nil"))?;
        let at = bounds
            .iter()
            .position(|bound| (bound - target).abs() < NEAR);
        let Some(at) = at else {
            return Ok(());
        };
        bounds.remove(at);
        let count = counts.remove(at);
        counts[at] += count;
    }

    let bounds = bounds.into_iter().map(f64::to_bits).collect::<Vec<u64>>();
    let point = context.frame_mut(ContextFrame::Part);
    set_packed(point, COUNTS, &counts);
    set_packed(point, BOUNDS, &bounds);
    Ok(())
}

/// Reads a repeated field, which may be packed, unpacked or a mixture.
fn read_fixed64s(point: &EncodedRecord<'_>, number: u32) -> Vec<u64> {
    let mut values = Vec::new();
    for field in point.fields().filter(|field| field.number == number) {
        match field.value {
            protos::Value::Fixed64(value) => values.push(value),
            protos::Value::Bytes(packed) => values.extend(
                packed
                    .as_chunks::<8>()
                    .0
                    .iter()
                    .copied()
                    .map(u64::from_le_bytes),
            ),
            _ => {}
        }
    }
    values
}

fn set_packed(point: &mut EncodedRecord<'_>, number: u32, values: &[u64]) {
    let packed: Vec<u8> = values
        .iter()
        .flat_map(|value| value.to_le_bytes())
        .collect();
    point.set_bytes(number, &packed);
}

#[cfg(test)]
mod tests {
    use protos::otlp::metrics::v1::exponential_histogram_data_point::Buckets;

    use super::*;

    #[test]
    fn conversion_preserves_all_counts() {
        let buckets = |bucket_counts: &[u64]| {
            let bucket_counts = bucket_counts.to_vec();
            let offset = 0;
            Some(Buckets {
                offset,
                bucket_counts,
            })
        };
        // Positive buckets end at 2, 4, 8 and 16; the negative one at -2.
        let point = ExponentialHistogramDataPoint {
            zero_count: 5,
            positive: buckets(&[1, 2, 3, 4]),
            negative: buckets(&[6]),
            ..ExponentialHistogramDataPoint::default()
        };
        for (spread, bounds, expected) in [
            ("upper", &[2.0, 5.0][..], &[12, 2, 7][..]),
            ("midpoint", &[2.0, 7.0], &[12, 5, 4]),
            ("uniform", &[2.0, 5.0], &[12, 4, 5]),
            ("upper", &[-3.0, 0.0, 100.0], &[0, 11, 10, 0]),
            ("upper", &[0.5], &[11, 10]),
        ] {
            assert_eq!(
                distribute_counts(&point, bounds, spread),
                expected,
                "{bounds:?}"
            );
        }
        let counts = distribute_counts(&point, &[2.0, 3.0, 5.0, 10.0], "random");
        assert_eq!((counts.len(), counts.iter().sum()), (5, 21));
    }
}
