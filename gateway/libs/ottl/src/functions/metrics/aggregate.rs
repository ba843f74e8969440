//! Aggregates data points across attributes.

use hashbrown::HashMap;
use protos::otlp::Message;
use protos::otlp::common::v1::KeyValue;
use protos::otlp::common::v1::any_value::Value as Any;
use protos::otlp::metrics::v1::exponential_histogram_data_point::Buckets;
use protos::otlp::metrics::v1::number_data_point::Value as Number;
use protos::otlp::metrics::v1::{
    ExponentialHistogramDataPoint, HistogramDataPoint, Metric, NumberDataPoint, metric::Data,
};

use super::{DELTA, attributes_mut, text_attribute};
use crate::EvalError;
use crate::context::EvalContext;
use crate::error::CheckError;
use crate::functions::editors::inputs;
use crate::functions::{
    Check, CompiledArgument, OttlFunction, ParameterKind, editor, literal_text, optional, required,
};

const NAMES: [&str; 6] = ["sum", "mean", "min", "max", "median", "count"];

/// The number of buckets that a merged exponential histogram may always have, as in the SDKs.
const BUCKETS_MIN: usize = 160;

const CHECK: Check = |arguments, _| match literal_text(arguments, 0) {
    Some(name) if !NAMES.contains(&name) => Err(CheckError::invalid(format!(
        "invalid aggregation function: '{name}', valid options: {}",
        NAMES.join(", ")
    ))),
    _ => Ok(()),
};

pub(super) const TABLE: &[OttlFunction] = &[
    editor(
        "aggregate_on_attributes",
        &[
            required("aggregation_function", ParameterKind::WrittenText),
            optional("attributes", ParameterKind::WrittenTexts),
        ],
        |arguments, context| {
            let mut metric = context.metric()?;
            if matches!(metric.data, Some(Data::Summary(_))) {
                return Err(EvalError::new(
                    "aggregate_on_attributes does not support aggregating Summary metrics",
                ));
            }
            let inputs = inputs(arguments, context);
            if inputs.has(1) {
                let group_keys = inputs.strings(1)?;
                for list in attributes_mut(&mut metric) {
                    list.retain(|attribute| group_keys.iter().any(|key| *key == attribute.key));
                }
            }
            aggregate_metric(arguments, context, metric)
        },
    )
    .checked(CHECK),
    editor(
        "aggregate_on_attribute_value",
        &[
            required("aggregation_function", ParameterKind::WrittenText),
            required("attribute", ParameterKind::WrittenText),
            required("values", ParameterKind::WrittenTexts),
            required("new_value", ParameterKind::WrittenText),
        ],
        |arguments, context| {
            let mut metric = context.metric()?;
            let inputs = inputs(arguments, context);
            let key = inputs.text(1)?;
            let values = inputs.strings(2)?;
            let new = text_attribute(&key, Any::StringValue(inputs.text(3)?.into_owned()));
            let is_old = |attribute: &KeyValue| match attribute.value.as_ref().map(|v| &v.value) {
                Some(Some(Any::StringValue(text))) => {
                    attribute.key == *key && values.iter().any(|value| value == text)
                }
                _ => false,
            };
            for list in attributes_mut(&mut metric) {
                for attribute in list.iter_mut().filter(|attribute| is_old(attribute)) {
                    *attribute = new.clone();
                }
            }
            aggregate_metric(arguments, context, metric)
        },
    )
    .checked(CHECK),
];

fn aggregate_metric(
    arguments: &[CompiledArgument],
    context: &mut EvalContext<'_>,
    mut metric: Metric,
) -> Result<(), EvalError> {
    let function = inputs(arguments, context).text(0)?.into_owned();
    if !matches!(metric.data, Some(Data::Summary(_)) | None) {
        aggregate_points(&mut metric, &function);
        context.set_metric(&metric);
    }
    Ok(())
}

/// Merges the data points that have equal attributes and times, except in summaries. `function` is
/// `sum`, `mean`, `min`, `max`, `median` or `count`.
pub fn aggregate_points(metric: &mut Metric, function: &str) {
    match &mut metric.data {
        Some(Data::Gauge(data)) => {
            data.data_points =
                aggregate_numbers(std::mem::take(&mut data.data_points), false, function);
        }
        Some(Data::Sum(data)) => {
            let is_delta = data.aggregation_temporality == DELTA;
            data.data_points =
                aggregate_numbers(std::mem::take(&mut data.data_points), is_delta, function);
        }
        Some(Data::Histogram(data)) => {
            let is_delta = data.aggregation_temporality == DELTA;
            let points = std::mem::take(&mut data.data_points);

            let groups = group_points(points, |point| {
                let bounds = point.explicit_bounds.iter().map(|bound| bound.to_bits());
                let rest = [
                    u64::from(point.min.is_some()),
                    u64::from(point.max.is_some()),
                    point.flags.into(),
                    if is_delta {
                        point.start_time_unix_nano
                    } else {
                        0
                    },
                    point.time_unix_nano,
                ];
                (&point.attributes, bounds.chain(rest).collect())
            });

            data.data_points = groups
                .into_iter()
                .filter_map(merge_group(merge_histogram))
                .collect();
        }
        Some(Data::ExponentialHistogram(data)) => {
            let is_delta = data.aggregation_temporality == DELTA;
            let points = std::mem::take(&mut data.data_points);
            let groups = group_points(points, |point| {
                let rest = vec![
                    u64::from(point.min.is_some()),
                    u64::from(point.max.is_some()),
                    point.flags.into(),
                    if is_delta {
                        point.start_time_unix_nano
                    } else {
                        0
                    },
                    point.time_unix_nano,
                ];
                (&point.attributes, rest)
            });
            data.data_points = groups.into_iter().filter_map(merge_exponential).collect();
        }
        Some(Data::Summary(_)) | None => {}
    }
}

/// Groups data points by their attributes, in any order, and by the additional key that `key`
/// returns.
fn group_points<P>(points: Vec<P>, key: impl Fn(&P) -> (&Vec<KeyValue>, Vec<u64>)) -> Vec<Vec<P>> {
    const TYPICAL_ATTRIBUTE_BYTES: usize = 32;

    let mut indexes: HashMap<(Vec<u8>, Vec<u64>), usize> = HashMap::with_capacity(points.len());
    let mut groups: Vec<Vec<P>> = Vec::new();
    for point in points {
        let (attributes, rest) = key(&point);
        let mut sorted: Vec<&KeyValue> = attributes.iter().collect();
        sorted.sort_by(|one, other| one.key.cmp(&other.key));
        let mut encoded = Vec::with_capacity(TYPICAL_ATTRIBUTE_BYTES * sorted.len());
        for attribute in sorted {
            protos::write::nested(&mut encoded, 1, |out| attribute.encode_raw(out));
        }

        let at = *indexes.entry((encoded, rest)).or_insert(groups.len());
        match groups.get_mut(at) {
            Some(group) => group.push(point),
            None => groups.push(vec![point]),
        }
    }
    groups
}

/// Merges a group into one data point.
fn merge_group<P>(merge: impl Fn(&mut P, P)) -> impl Fn(Vec<P>) -> Option<P> {
    move |group| {
        group.into_iter().reduce(|mut first, next| {
            merge(&mut first, next);
            first
        })
    }
}

fn aggregate_numbers(
    points: Vec<NumberDataPoint>,
    is_delta: bool,
    function: &str,
) -> Vec<NumberDataPoint> {
    let groups = group_points(points, |point| {
        let start = if is_delta {
            point.start_time_unix_nano
        } else {
            0
        };
        (&point.attributes, vec![start, point.time_unix_nano])
    });
    let groups = groups.into_iter().filter_map(|group| {
        let values: Vec<Number> = group.iter().filter_map(|point| point.value).collect();
        let start = group.iter().map(|point| point.start_time_unix_nano).min()?;
        let mut first = group.into_iter().next()?;
        first.start_time_unix_nano = start;
        first.value = combine_values(&values, function);
        Some(first)
    });
    groups.collect()
}

/// Aggregates numbers. The result has the type of the first one.
fn combine_values(values: &[Number], function: &str) -> Option<Number> {
    let count = values.len();
    if count <= 1 {
        return values.first().copied();
    }

    if matches!(values[0], Number::AsInt(_)) {
        let mut values: Vec<i64> = values
            .iter()
            .map(|value| match value {
                Number::AsInt(value) => *value,
                Number::AsDouble(value) => *value as i64,
            })
            .collect();
        values.sort_unstable();
        let sum = values
            .iter()
            .fold(0i64, |sum, value| sum.wrapping_add(*value));
        return Some(Number::AsInt(match function {
            "sum" => sum,
            "mean" => sum / count as i64,
            "min" => values[0],
            "max" => values[count - 1],
            "median" if count.is_multiple_of(2) => {
                values[count / 2 - 1].wrapping_add(values[count / 2]) / 2
            }
            "median" => values[count / 2],
            _ => count as i64,
        }));
    }

    let mut values: Vec<f64> = values
        .iter()
        .map(|value| match value {
            Number::AsInt(value) => *value as f64,
            Number::AsDouble(value) => *value,
        })
        .collect();
    let sum: f64 = values.iter().sum();
    values.sort_by(f64::total_cmp);
    Some(Number::AsDouble(match function {
        "sum" => sum,
        "mean" => sum / count as f64,
        "min" => values[0],
        "max" => values[count - 1],
        "median" if count.is_multiple_of(2) => {
            f64::midpoint(values[count / 2 - 1], values[count / 2])
        }
        "median" => values[count / 2],
        _ => count as f64,
    }))
}

fn merge_histogram(into: &mut HistogramDataPoint, point: HistogramDataPoint) {
    if point.count == 0 {
        return;
    }
    into.count += point.count;
    into.sum = Some(into.sum.unwrap_or_default() + point.sum.unwrap_or_default());
    into.min = into.min.map(|min| min.min(point.min.unwrap_or_default()));
    into.max = into.max.map(|max| max.max(point.max.unwrap_or_default()));
    for (count, more) in into.bucket_counts.iter_mut().zip(&point.bucket_counts) {
        *count += more;
    }
    into.exemplars.extend(point.exemplars);
    into.start_time_unix_nano = into.start_time_unix_nano.min(point.start_time_unix_nano);
}

/// Merges a group at the highest scale at which it needs no more buckets than its points have
/// together, so that memory stays linear however far apart their values are.
fn merge_exponential(
    mut group: Vec<ExponentialHistogramDataPoint>,
) -> Option<ExponentialHistogramDataPoint> {
    if group.len() == 1 {
        return group.pop();
    }
    let mut positive = BucketMerger::default();
    let mut negative = BucketMerger::default();
    for point in &mut group {
        positive.push(point.scale, point.positive.take());
        negative.push(point.scale, point.negative.take());
    }
    let mut total = merge_group(add_exponential_totals)(group)?;
    let scales = [positive.scale(), negative.scale()].into_iter().flatten();
    total.scale = scales.min().unwrap_or(total.scale);
    total.positive = positive.merge(total.scale);
    total.negative = negative.merge(total.scale);
    Some(total)
}

fn add_exponential_totals(
    into: &mut ExponentialHistogramDataPoint,
    point: ExponentialHistogramDataPoint,
) {
    if point.count == 0 {
        return;
    }
    into.count += point.count;
    into.sum = Some(into.sum.unwrap_or_default() + point.sum.unwrap_or_default());
    into.zero_count += point.zero_count;
    into.min = into.min.map(|min| min.min(point.min.unwrap_or_default()));
    into.max = into.max.map(|max| max.max(point.max.unwrap_or_default()));
    into.exemplars.extend(point.exemplars);
    into.start_time_unix_nano = into.start_time_unix_nano.min(point.start_time_unix_nano);
}

/// The positive or negative buckets of several data points, each with its scale.
#[derive(Default)]
struct BucketMerger(Vec<(i32, Buckets)>);

impl BucketMerger {
    fn push(&mut self, scale: i32, buckets: Option<Buckets>) {
        let buckets = buckets.filter(|buckets| !buckets.bucket_counts.is_empty());
        self.0.extend(buckets.map(|buckets| (scale, buckets)));
    }

    /// Every count with its index at a scale that is no higher than its own.
    fn counts(&self, scale: i32) -> impl Iterator<Item = (i64, u64)> {
        self.0.iter().flat_map(move |(own, buckets)| {
            let shift = own.abs_diff(scale).min(63);
            let indexes = (i64::from(buckets.offset)..).map(move |index| index >> shift);
            indexes.zip(buckets.bucket_counts.iter().copied())
        })
    }

    fn range(&self, scale: i32) -> Option<(i64, i64)> {
        let indexes = || self.counts(scale).map(|(index, _)| index);
        indexes().min().zip(indexes().max())
    }

    fn limit(&self) -> usize {
        let lengths = self
            .0
            .iter()
            .map(|(_, buckets)| buckets.bucket_counts.len());
        lengths.sum::<usize>().max(BUCKETS_MIN)
    }

    fn scale(&self) -> Option<i32> {
        let scale = self.0.iter().map(|(scale, _)| *scale).min()?;
        let (first, last) = self.range(scale)?;
        let limit = self.limit() as i64;
        let shift = (0..63_i32).find(|&shift| (last >> shift) - (first >> shift) < limit)?;
        Some(scale.saturating_sub(shift))
    }

    fn merge(&self, scale: i32) -> Option<Buckets> {
        let (first, last) = self.range(scale)?;
        // The limit applies only to an invalid scale that is too low to be reduced.
        let top = ((last - first) as usize).min(self.limit());
        let mut bucket_counts = vec![0_u64; top + 1];
        for (index, count) in self.counts(scale) {
            let total = &mut bucket_counts[((index - first) as usize).min(top)];
            *total = total.saturating_add(count);
        }
        Some(Buckets {
            offset: first as i32,
            bucket_counts,
        })
    }
}
