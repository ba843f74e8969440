//! Converts, copies and scales metrics.

use protos::otlp::common::v1::any_value::Value as Any;
use protos::otlp::metrics::v1::exemplar::Value as ExemplarValue;
use protos::otlp::metrics::v1::number_data_point::Value as Number;
use protos::otlp::metrics::v1::{
    Gauge, Metric, NumberDataPoint, Sum, SummaryDataPoint, metric::Data,
};

use super::{CHECK_TEMPORALITY, add_metric, parse_temporality, text_attribute};
use crate::EvalError;
use crate::context::EvalContext;
use crate::functions::editors::inputs;
use crate::functions::{
    CompiledArgument, FunctionParameter, OttlFunction, ParameterKind, editor, optional, required,
};

const TO_SUM: [FunctionParameter; 2] = [
    required("string_agg_temp", ParameterKind::WrittenText),
    required("monotonic", ParameterKind::WrittenBool),
];
const SUFFIX: FunctionParameter = optional("suffix", ParameterKind::WrittenText);

pub(super) const METRIC: &[OttlFunction] = &[
    editor("convert_gauge_to_sum", &TO_SUM, |arguments, context| {
        let mut metric = context.metric()?;
        let Some(Data::Gauge(gauge)) = metric.data else {
            return Ok(());
        };
        metric.data = Some(Data::Sum(sum_of(arguments, context, gauge.data_points)?));
        context.set_metric(&metric);
        Ok(())
    })
    .checked(CHECK_TEMPORALITY),
    editor("convert_sum_to_gauge", &[], |_, context| {
        let mut metric = context.metric()?;
        let Some(Data::Sum(sum)) = metric.data else {
            return Ok(());
        };
        let data_points = sum.data_points;
        metric.data = Some(Data::Gauge(Gauge { data_points }));
        context.set_metric(&metric);
        Ok(())
    }),
    editor(
        "convert_summary_quantile_val_to_gauge",
        &[
            optional("attribute_key", ParameterKind::WrittenText),
            SUFFIX,
        ],
        quantiles_to_gauge,
    ),
    editor(
        "copy_metric",
        &[
            optional("name", ParameterKind::Text),
            optional("description", ParameterKind::Text),
            optional("unit", ParameterKind::Text),
        ],
        |arguments, context| {
            let mut metric = context.metric()?;
            let inputs = inputs(arguments, context);
            let texts = [&mut metric.name, &mut metric.description, &mut metric.unit];
            for (index, text) in texts.into_iter().enumerate() {
                if inputs.has(index) {
                    *text = inputs.text(index)?.into_owned();
                }
            }
            add_metric(context, &metric)
        },
    ),
    editor(
        "scale_metric",
        &[
            required("multiplier", ParameterKind::WrittenDouble),
            optional("unit", ParameterKind::Text),
        ],
        scale_metric,
    ),
];

pub(super) const DATA_POINT: &[OttlFunction] = &[
    editor(
        "convert_summary_sum_val_to_sum",
        &[TO_SUM[0], TO_SUM[1], SUFFIX],
        |arguments, context| {
            summary_to_sum(arguments, context, "_sum", |point| {
                Number::AsDouble(point.sum)
            })
        },
    )
    .checked(CHECK_TEMPORALITY),
    editor(
        "convert_summary_count_val_to_sum",
        &[TO_SUM[0], TO_SUM[1], SUFFIX],
        |arguments, context| {
            summary_to_sum(arguments, context, "_count", |point| {
                Number::AsInt(point.count as i64)
            })
        },
    )
    .checked(CHECK_TEMPORALITY),
];

fn sum_of(
    arguments: &[CompiledArgument],
    context: &EvalContext<'_>,
    data_points: Vec<NumberDataPoint>,
) -> Result<Sum, EvalError> {
    let inputs = inputs(arguments, context);
    Ok(Sum {
        data_points,
        aggregation_temporality: parse_temporality(&inputs.text(0)?).unwrap_or_default(),
        is_monotonic: inputs.bool_or(1, false)?,
    })
}

/// Creates a metric derived from `metric`, with the same description and unit and a suffixed name.
pub(super) fn derive_metric(metric: &Metric, suffix: &str, data: Data) -> Metric {
    Metric {
        name: format!("{}{suffix}", metric.name),
        description: metric.description.clone(),
        unit: metric.unit.clone(),
        data: Some(data),
        ..Metric::default()
    }
}

fn summary_to_sum(
    arguments: &[CompiledArgument],
    context: &mut EvalContext<'_>,
    suffix: &'static str,
    value: impl Fn(&SummaryDataPoint) -> Number,
) -> Result<(), EvalError> {
    let metric = context.metric()?;
    let Some(Data::Summary(summary)) = &metric.data else {
        return Ok(());
    };
    let points = summary.data_points.iter().map(|point| NumberDataPoint {
        attributes: point.attributes.clone(),
        start_time_unix_nano: point.start_time_unix_nano,
        time_unix_nano: point.time_unix_nano,
        value: Some(value(point)),
        ..NumberDataPoint::default()
    });
    let sum = sum_of(arguments, context, points.collect())?;
    let suffix = inputs(arguments, context).text_or(2, suffix)?.into_owned();
    add_metric(context, &derive_metric(&metric, &suffix, Data::Sum(sum)))
}

fn quantiles_to_gauge(
    arguments: &[CompiledArgument],
    context: &mut EvalContext<'_>,
) -> Result<(), EvalError> {
    let metric = context.metric()?;
    let Some(Data::Summary(summary)) = &metric.data else {
        return Ok(());
    };

    let inputs = inputs(arguments, context);
    let key = inputs.text_or(0, "quantile")?;

    let mut data_points = Vec::new();
    for point in &summary.data_points {
        for quantile in &point.quantile_values {
            let mut attributes = point.attributes.clone();
            attributes.retain(|attribute| attribute.key != *key);
            attributes.push(text_attribute(&key, Any::DoubleValue(quantile.quantile)));
            data_points.push(NumberDataPoint {
                attributes,
                start_time_unix_nano: point.start_time_unix_nano,
                time_unix_nano: point.time_unix_nano,
                value: Some(Number::AsDouble(quantile.value)),
                ..NumberDataPoint::default()
            });
        }
    }

    let suffix = inputs.text_or(1, ".quantiles")?.into_owned();
    add_metric(
        context,
        &derive_metric(&metric, &suffix, Data::Gauge(Gauge { data_points })),
    )
}

fn scale_metric(
    arguments: &[CompiledArgument],
    context: &mut EvalContext<'_>,
) -> Result<(), EvalError> {
    let mut metric = context.metric()?;
    let inputs = inputs(arguments, context);
    let factor = inputs.double_like(0)?.unwrap_or(1.0);
    if inputs.has(1) {
        metric.unit = inputs.text(1)?.into_owned();
    }

    let number = |number: &mut Option<Number>| match number {
        Some(Number::AsInt(value)) => *value = (*value as f64 * factor) as i64,
        Some(Number::AsDouble(value)) => *value *= factor,
        None => {}
    };
    match &mut metric.data {
        Some(Data::Gauge(Gauge { data_points }) | Data::Sum(Sum { data_points, .. })) => {
            data_points
                .iter_mut()
                .for_each(|point| number(&mut point.value));
        }
        Some(Data::Histogram(histogram)) => {
            for point in &mut histogram.data_points {
                let whole = [&mut point.sum, &mut point.min, &mut point.max];
                whole
                    .into_iter()
                    .flatten()
                    .for_each(|value| *value *= factor);
                point
                    .explicit_bounds
                    .iter_mut()
                    .for_each(|bound| *bound *= factor);
                for exemplar in &mut point.exemplars {
                    match &mut exemplar.value {
                        Some(ExemplarValue::AsInt(value)) => {
                            *value = (*value as f64 * factor) as i64;
                        }
                        Some(ExemplarValue::AsDouble(value)) => *value *= factor,
                        None => {}
                    }
                }
            }
        }
        Some(Data::Summary(summary)) => {
            for point in &mut summary.data_points {
                point.sum *= factor;
                point
                    .quantile_values
                    .iter_mut()
                    .for_each(|quantile| quantile.value *= factor);
            }
        }
        Some(Data::ExponentialHistogram(_)) => {
            return Err(EvalError::new(
                "exponential histograms are not supported by the 'scale_metric' function",
            ));
        }
        None => return Err(EvalError::new("unsupported metric type: 'Empty'")),
    }

    context.set_metric(&metric);
    Ok(())
}
