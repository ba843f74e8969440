//! Extracts the sum or count of a histogram or summary as a separate metric.

use protos::otlp::common::v1::KeyValue;
use protos::otlp::metrics::v1::number_data_point::Value as Number;
use protos::otlp::metrics::v1::{NumberDataPoint, Sum, metric::Data};

use super::convert::derive_metric;
use super::{CUMULATIVE, add_metric, kind_name};
use crate::EvalError;
use crate::context::EvalContext;
use crate::functions::editors::inputs;
use crate::functions::{
    CompiledArgument, FunctionParameter, OttlFunction, ParameterKind, editor, optional, required,
};

const PARAMETERS: &[FunctionParameter] = &[
    required("monotonic", ParameterKind::WrittenBool),
    optional("suffix", ParameterKind::WrittenText),
];

pub(super) const TABLE: &[OttlFunction] = &[
    editor("extract_sum_metric", PARAMETERS, |arguments, context| {
        extract_metric(arguments, context, "extract_sum_metric", "_sum")
    }),
    editor("extract_count_metric", PARAMETERS, |arguments, context| {
        extract_metric(arguments, context, "extract_count_metric", "_count")
    }),
];

/// The fields of a data point that extraction needs.
struct PointFields<'m> {
    attributes: &'m [KeyValue],
    times: (u64, u64),
    sum: Option<f64>,
    count: u64,
}

fn extract_metric(
    arguments: &[CompiledArgument],
    context: &mut EvalContext<'_>,
    name: &str,
    suffix: &'static str,
) -> Result<(), EvalError> {
    let metric = context.metric()?;

    macro_rules! points {
        ($data:expr, $sum:expr) => {
            $data
                .data_points
                .iter()
                .map(|point| PointFields {
                    attributes: &point.attributes,
                    times: (point.start_time_unix_nano, point.time_unix_nano),
                    sum: $sum(point.sum),
                    count: point.count,
                })
                .collect::<Vec<_>>()
        };
    }

    let (temporality, points) = match &metric.data {
        Some(Data::Histogram(data)) => (
            data.aggregation_temporality,
            points!(data, std::convert::identity),
        ),
        Some(Data::ExponentialHistogram(data)) => (
            data.aggregation_temporality,
            points!(data, std::convert::identity),
        ),
        Some(Data::Summary(data)) => (CUMULATIVE, points!(data, Some)),
        _ => (0, Vec::new()),
    };
    if temporality == 0 {
        return Err(EvalError::new(format!(
            "{name} requires an input metric of type Histogram, ExponentialHistogram or Summary, got {}",
            kind_name(&metric)
        )));
    }

    let is_sum = name == "extract_sum_metric";
    let data_points = points.into_iter().filter_map(|point| {
        let value = if is_sum {
            Number::AsDouble(point.sum?)
        } else {
            Number::AsInt(point.count as i64)
        };
        Some(NumberDataPoint {
            attributes: point.attributes.to_vec(),
            start_time_unix_nano: point.times.0,
            time_unix_nano: point.times.1,
            value: Some(value),
            ..NumberDataPoint::default()
        })
    });
    let data_points: Vec<_> = data_points.collect();
    if data_points.is_empty() {
        return Ok(());
    }

    let inputs = inputs(arguments, context);
    let sum = Sum {
        data_points,
        aggregation_temporality: temporality,
        is_monotonic: inputs.bool_or(0, false)?,
    };
    let mut extracted = derive_metric(&metric, &inputs.text_or(1, suffix)?, Data::Sum(sum));
    if !is_sum {
        extracted.unit = "1".to_owned();
    }
    add_metric(context, &extracted)
}
