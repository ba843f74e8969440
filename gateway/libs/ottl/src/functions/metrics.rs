//! Functions for metrics and data points. They change the structure of a metric, so they decode it.

mod aggregate;
mod buckets;
mod convert;
mod extract;
mod percentile;

pub use aggregate::aggregate_points;

use protos::otlp::common::v1::any_value::Value as Any;
use protos::otlp::common::v1::{AnyValue, KeyValue};
use protos::otlp::metrics::v1::{Metric, metric::Data};

use super::{OttlFunction, ParameterKind, converter, required};
use crate::EvalError;
use crate::context::EvalContext;
use crate::error::CheckError;

/// Functions of the metric context.
pub(super) const METRIC: &[&[OttlFunction]] = &[
    aggregate::TABLE,
    convert::METRIC,
    extract::TABLE,
    percentile::TABLE,
    buckets::METRIC,
];
/// Functions of the data point context.
pub(super) const DATA_POINT: &[&[OttlFunction]] = &[convert::DATA_POINT, buckets::DATA_POINT];

/// Functions available in metric conditions.
pub(super) const CONDITIONS: &[OttlFunction] = &[
    converter(
        "HasAttrKeyOnDatapoint",
        &[required("key", ParameterKind::WrittenText)],
        |inputs| {
            let key = inputs.text(0)?;
            let metric = inputs.scope.context.metric()?;
            let has_key = |list: &Vec<KeyValue>| value_of(list, &key).is_some();
            Ok(attributes(&metric).into_iter().any(has_key).into())
        },
    ),
    converter(
        "HasAttrOnDatapoint",
        &[
            required("key", ParameterKind::WrittenText),
            required("expected_val", ParameterKind::WrittenText),
        ],
        |inputs| {
            let key = inputs.text(0)?;
            let expected = inputs.text(1)?;
            let metric = inputs.scope.context.metric()?;
            // Only the first data point that has the key is compared.
            let value = attributes(&metric)
                .into_iter()
                .find_map(|list| value_of(list, &key));
            let is_expected =
                matches!(value, Some(Some(Any::StringValue(text))) if *text == *expected);
            Ok(is_expected.into())
        },
    ),
];

fn value_of<'l>(list: &'l [KeyValue], key: &str) -> Option<Option<&'l Any>> {
    let attribute = list.iter().find(|attribute| attribute.key == key)?;
    Some(
        attribute
            .value
            .as_ref()
            .and_then(|value| value.value.as_ref()),
    )
}

fn text_attribute(key: &str, value: Any) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(value) }),
        ..KeyValue::default()
    }
}

/// Evaluates the same expression for every metric type.
macro_rules! each_kind {
    ($data:expr, $points:ident => $do:expr) => {
        match $data {
            Data::Gauge(data) => {
                let $points = data;
                $do
            }
            Data::Sum(data) => {
                let $points = data;
                $do
            }
            Data::Histogram(data) => {
                let $points = data;
                $do
            }
            Data::ExponentialHistogram(data) => {
                let $points = data;
                $do
            }
            Data::Summary(data) => {
                let $points = data;
                $do
            }
        }
    };
}

/// The attributes of all data points.
fn attributes(metric: &Metric) -> Vec<&Vec<KeyValue>> {
    match &metric.data {
        Some(data) => each_kind!(data, data => {
            data.data_points.iter().map(|point| &point.attributes).collect()
        }),
        None => Vec::new(),
    }
}

/// Returns the attributes of each data point.
pub fn attributes_mut(metric: &mut Metric) -> Vec<&mut Vec<KeyValue>> {
    match &mut metric.data {
        Some(data) => each_kind!(data, data => {
            data.data_points.iter_mut().map(|point| &mut point.attributes).collect()
        }),
        None => Vec::new(),
    }
}

/// Adds a metric to the current scope. Statements also run on it.
fn add_metric(context: &mut EvalContext<'_>, metric: &Metric) -> Result<(), EvalError> {
    use protos::otlp::Message;
    context.addable = context.addable.checked_sub(1).ok_or_else(|| {
        EvalError::new("too many metrics were added to one scope; add a condition that the new metric does not match")
    })?;
    context.added.push_back(metric.encode_to_vec());
    Ok(())
}

/// The name of a metric type in error messages.
fn kind_name(metric: &Metric) -> &'static str {
    match metric.data {
        None => "Empty",
        Some(Data::Gauge(_)) => "Gauge",
        Some(Data::Sum(_)) => "Sum",
        Some(Data::Histogram(_)) => "Histogram",
        Some(Data::ExponentialHistogram(_)) => "ExponentialHistogram",
        Some(Data::Summary(_)) => "Summary",
    }
}

const DELTA: i32 = 1;
const CUMULATIVE: i32 = 2;

/// Parses an aggregation temporality.
fn parse_temporality(name: &str) -> Option<i32> {
    match name {
        "delta" => Some(DELTA),
        "cumulative" => Some(CUMULATIVE),
        _ => None,
    }
}

const CHECK_TEMPORALITY: super::Check = |arguments, _| {
    let name = super::literal_text(arguments, 0).unwrap_or_default();
    match parse_temporality(name) {
        Some(_) => Ok(()),
        None => Err(CheckError::invalid(format!(
            "unknown aggregation temporality: {name}"
        ))),
    }
};
