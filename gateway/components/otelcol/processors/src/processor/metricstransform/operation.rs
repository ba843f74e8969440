//! The `operation` block, which edits the data points of one metric.

use ottl::{aggregate_points, point_attributes};
use protos::otlp::{
    common::v1::{AnyValue, KeyValue, any_value::Value},
    metrics::v1::{
        Exemplar, Metric, NumberDataPoint, exemplar, metric::Data,
        number_data_point::Value as Number,
    },
};
use support::ArgumentError;

/// One edit of a metric's data points.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub(super) struct OperationBlock {
    /// The kind of edit.
    #[attr]
    action: OperationAction,
    /// The attribute to update, aggregate or match.
    #[attr(default)]
    label: String,
    /// The attribute that `add_label` adds, or the new name for `update_label`.
    #[attr(default)]
    new_label: String,
    /// The value that `add_label` and `aggregate_label_values` set.
    #[attr(default)]
    new_value: String,
    /// The value whose data points `delete_label_value` drops.
    #[attr(default)]
    label_value: String,
    /// The attributes that `aggregate_labels` keeps.
    #[attr(default)]
    label_set: Vec<String>,
    /// The values that `aggregate_label_values` merges.
    #[attr(default)]
    aggregated_values: Vec<String>,
    /// How to merge gauges and sums. Histograms are always added, and summaries are not aggregated.
    /// A point that is merged with no other keeps its value, even with `count`.
    #[attr(default = AggregationType::Sum)]
    aggregation_type: AggregationType,
    /// The factor of `experimental_scale_value`. Summaries are not scaled, and histograms only by a
    /// positive factor. The buckets of exponential histograms move by the nearest whole number.
    #[attr(default)]
    experimental_scale: f64,
    /// The values that `update_label` replaces.
    #[block(name = "value_action")]
    value_actions: Vec<ValueActionBlock>,
}

/// Replaces an attribute value.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct ValueActionBlock {
    /// The current value.
    #[attr]
    value: String,
    /// The replacement.
    #[attr]
    new_value: String,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum OperationAction {
    AddLabel,
    UpdateLabel,
    DeleteLabelValue,
    ToggleScalarDataType,
    ExperimentalScaleValue,
    AggregateLabels,
    AggregateLabelValues,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AggregationType {
    Sum,
    Mean,
    Min,
    Max,
    Median,
    Count,
}

impl AggregationType {
    pub(super) fn apply(self, metric: &mut Metric) {
        let function = match self {
            Self::Sum => "sum",
            Self::Mean => "mean",
            Self::Min => "min",
            Self::Max => "max",
            Self::Median => "median",
            Self::Count => "count",
        };
        aggregate_points(metric, function);
    }
}

/// Selects data points by their attributes.
type PointFilter<'a> = &'a dyn Fn(&[KeyValue]) -> bool;

impl OperationBlock {
    pub(super) fn aggregates(&self) -> bool {
        matches!(
            self.action,
            OperationAction::AggregateLabels | OperationAction::AggregateLabelValues
        )
    }

    fn check(&self) -> Result<(), ArgumentError> {
        let missing = match self.action {
            OperationAction::AddLabel if self.new_label.is_empty() => "new_label",
            OperationAction::AddLabel if self.new_value.is_empty() => "new_value",
            OperationAction::UpdateLabel
            | OperationAction::DeleteLabelValue
            | OperationAction::AggregateLabelValues
                if self.label.is_empty() =>
            {
                "label"
            }
            OperationAction::ExperimentalScaleValue if !self.experimental_scale.is_normal() => {
                let reason = "must be a finite number other than 0 for this action";
                return Err(ArgumentError::new("experimental_scale", reason));
            }
            _ => return Ok(()),
        };
        Err(ArgumentError::new(missing, "is required for this action"))
    }

    fn warnings(&self) -> Vec<(&'static str, &'static str)> {
        let used: &[&str] = match self.action {
            OperationAction::AddLabel => &["new_label", "new_value"],
            OperationAction::UpdateLabel => &["label", "new_label", "value_action"],
            OperationAction::DeleteLabelValue => &["label", "label_value"],
            OperationAction::ToggleScalarDataType => &[],
            OperationAction::ExperimentalScaleValue if self.experimental_scale < 0.0 => {
                let reason =
                    "is negative, so only gauges and sums are scaled; histograms are unchanged";
                return vec![("experimental_scale", reason)];
            }
            OperationAction::ExperimentalScaleValue => &["experimental_scale"],
            OperationAction::AggregateLabels => &["label_set", "aggregation_type"],
            OperationAction::AggregateLabelValues => &[
                "label",
                "aggregated_values",
                "new_value",
                "aggregation_type",
            ],
        };

        let arguments = [
            ("label", !self.label.is_empty()),
            ("new_label", !self.new_label.is_empty()),
            ("new_value", !self.new_value.is_empty()),
            ("label_value", !self.label_value.is_empty()),
            ("label_set", !self.label_set.is_empty()),
            ("aggregated_values", !self.aggregated_values.is_empty()),
            (
                "aggregation_type",
                self.aggregation_type != AggregationType::Sum,
            ),
            ("experimental_scale", self.experimental_scale != 0.0),
            ("value_action", !self.value_actions.is_empty()),
        ];
        unused_arguments(&arguments, used)
    }

    /// `is_whole` is whether all data points were selected, which most actions require.
    pub(super) fn apply(&self, metric: &mut Metric, is_whole: bool, selects: PointFilter<'_>) {
        match self.action {
            OperationAction::UpdateLabel => {
                for attributes in point_attributes(metric) {
                    if selects(attributes) {
                        self.update_label(attributes);
                    }
                }
            }
            OperationAction::ToggleScalarDataType => {
                for point in number_points(metric)
                    .iter_mut()
                    .filter(|point| selects(&point.attributes))
                {
                    point.value = point.value.map(|value| match value {
                        Number::AsInt(value) => Number::AsDouble(value as f64),
                        Number::AsDouble(value) => Number::AsInt(value as i64),
                    });
                }
            }
            OperationAction::ExperimentalScaleValue => {
                scale_metric(metric, self.experimental_scale, selects)
            }
            _ if !is_whole => {}
            OperationAction::AddLabel => {
                for attributes in point_attributes(metric) {
                    if attributes.iter().all(|pair| pair.key != self.new_label) {
                        set_label(attributes, &self.new_label, &self.new_value);
                    }
                }
            }
            OperationAction::DeleteLabelValue => retain_points(metric, |point| {
                string_label(point, &self.label) != Some(self.label_value.as_str())
            }),
            _ if matches!(metric.data, Some(Data::Summary(_))) => {}
            OperationAction::AggregateLabels => {
                for attributes in point_attributes(metric) {
                    attributes.retain(|pair| self.label_set.contains(&pair.key));
                }
                self.aggregation_type.apply(metric);
            }
            OperationAction::AggregateLabelValues => {
                for attributes in point_attributes(metric) {
                    let value = string_label(attributes, &self.label);
                    if self
                        .aggregated_values
                        .iter()
                        .any(|other| value == Some(other.as_str()))
                    {
                        set_label(attributes, &self.label, &self.new_value);
                    }
                }
                self.aggregation_type.apply(metric);
            }
        }
    }

    fn update_label(&self, attributes: &mut Vec<KeyValue>) {
        let value = string_label(attributes, &self.label);
        let action = self
            .value_actions
            .iter()
            .rfind(|action| value == Some(action.value.as_str()));
        if let Some(action) = action {
            set_label(attributes, &self.label, &action.new_value);
        }
        if !self.new_label.is_empty()
            && let Some(index) = attributes.iter().position(|pair| pair.key == self.label)
        {
            let mut renamed = attributes.remove(index);
            renamed.key.clone_from(&self.new_label);
            attributes.retain(|pair| pair.key != renamed.key);
            attributes.push(renamed);
        }
    }
}

/// Returns a warning for each argument that is set but not `used`.
pub(super) fn unused_arguments(
    arguments: &[(&'static str, bool)],
    used: &[&str],
) -> Vec<(&'static str, &'static str)> {
    arguments
        .iter()
        .filter(|(name, is_set)| *is_set && !used.contains(name))
        .map(|(name, _)| (*name, "has no effect with this action"))
        .collect()
}

fn number_points(metric: &mut Metric) -> &mut [NumberDataPoint] {
    match &mut metric.data {
        Some(Data::Gauge(data)) => &mut data.data_points,
        Some(Data::Sum(data)) => &mut data.data_points,
        _ => &mut [],
    }
}

fn scale_metric(metric: &mut Metric, factor: f64, selects: PointFilter<'_>) {
    for point in number_points(metric)
        .iter_mut()
        .filter(|point| selects(&point.attributes))
    {
        point.value = point.value.map(|value| match value {
            Number::AsInt(value) => Number::AsInt((value as f64 * factor) as i64),
            Number::AsDouble(value) => Number::AsDouble(value * factor),
        });
        scale_exemplars(&mut point.exemplars, factor);
    }

    // A negative factor would reverse the order of the buckets.
    if factor < 0.0 {
        return;
    }
    match &mut metric.data {
        Some(Data::Histogram(data)) => {
            let points = data.data_points.iter_mut();
            for point in points.filter(|point| selects(&point.attributes)) {
                let statistics = [&mut point.sum, &mut point.min, &mut point.max];
                let bounds = &mut point.explicit_bounds;
                scale_histogram(statistics, bounds, &mut point.exemplars, factor);
            }
        }
        Some(Data::ExponentialHistogram(data)) => {
            let points = data.data_points.iter_mut();
            for point in points.filter(|point| selects(&point.attributes)) {
                let statistics = [&mut point.sum, &mut point.min, &mut point.max];
                let bounds = std::slice::from_mut(&mut point.zero_threshold);
                scale_histogram(statistics, bounds, &mut point.exemplars, factor);
                let shift = (factor.log2() * f64::from(point.scale).exp2()).round() as i32;
                for buckets in point.positive.iter_mut().chain(&mut point.negative) {
                    buckets.offset = buckets.offset.saturating_add(shift);
                }
            }
        }
        _ => {}
    }
}

fn scale_histogram(
    statistics: [&mut Option<f64>; 3],
    bounds: &mut [f64],
    exemplars: &mut [Exemplar],
    factor: f64,
) {
    for value in statistics.into_iter().flatten().chain(bounds) {
        *value *= factor;
    }
    scale_exemplars(exemplars, factor);
}

fn scale_exemplars(exemplars: &mut [Exemplar], factor: f64) {
    for value in exemplars
        .iter_mut()
        .filter_map(|exemplar| exemplar.value.as_mut())
    {
        match value {
            exemplar::Value::AsInt(value) => *value = (*value as f64 * factor) as i64,
            exemplar::Value::AsDouble(value) => *value *= factor,
        }
    }
}

pub(super) fn retain_points(metric: &mut Metric, keep: impl Fn(&[KeyValue]) -> bool) {
    match &mut metric.data {
        Some(Data::Gauge(data)) => data.data_points.retain(|point| keep(&point.attributes)),
        Some(Data::Sum(data)) => data.data_points.retain(|point| keep(&point.attributes)),
        Some(Data::Histogram(data)) => data.data_points.retain(|point| keep(&point.attributes)),
        Some(Data::ExponentialHistogram(data)) => {
            data.data_points.retain(|point| keep(&point.attributes))
        }
        Some(Data::Summary(data)) => data.data_points.retain(|point| keep(&point.attributes)),
        None => {}
    }
}

/// Returns the value of an attribute if it is a string.
pub(super) fn string_label<'a>(attributes: &'a [KeyValue], key: &str) -> Option<&'a str> {
    match &attributes
        .iter()
        .find(|pair| pair.key == key)?
        .value
        .as_ref()?
        .value
    {
        Some(Value::StringValue(text)) => Some(text),
        _ => None,
    }
}

pub(super) fn set_label(attributes: &mut Vec<KeyValue>, key: &str, value: &str) {
    attributes.retain(|pair| pair.key != key);
    attributes.push(KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue {
            value: Some(Value::StringValue(value.to_owned())),
        }),
        ..KeyValue::default()
    });
}

#[cfg(test)]
mod tests {
    use protos::otlp::metrics::v1::{
        ExponentialHistogram, ExponentialHistogramDataPoint,
        exponential_histogram_data_point::Buckets,
    };
    use support::testing::decode;

    use super::*;

    fn scale_operation(factor: &str) -> Result<OperationBlock, String> {
        decode(&format!(
            "action = \"experimental_scale_value\"\nexperimental_scale = {factor}"
        ))
    }

    fn histogram_metric(sum: f64, offset: i32) -> Metric {
        let point = ExponentialHistogramDataPoint {
            scale: 1,
            sum: Some(sum),
            zero_threshold: sum / 8.0,
            positive: Some(Buckets {
                offset,
                bucket_counts: vec![1],
            }),
            ..Default::default()
        };
        Metric {
            data: Some(Data::ExponentialHistogram(ExponentialHistogram {
                data_points: vec![point],
                ..Default::default()
            })),
            ..Metric::default()
        }
    }

    #[test]
    fn histograms_are_scaled_or_the_factor_causes_a_warning() {
        for (factor, expected, warns) in [
            ("4.0", histogram_metric(8.0, 5), false),
            ("-4.0", histogram_metric(2.0, 1), true),
        ] {
            let operation = scale_operation(factor).unwrap();
            let mut metric = histogram_metric(2.0, 1);
            operation.apply(&mut metric, true, &|_| true);
            assert_eq!(metric, expected, "{factor}");
            assert_eq!(operation.warnings().len(), usize::from(warns), "{factor}");
        }
    }

    #[test]
    fn zero_factor_is_an_error() {
        let error = scale_operation("0.0").unwrap_err();
        assert!(error.contains("other than 0"), "{error}");
    }

    #[test]
    fn argument_of_another_action_causes_a_warning() {
        let warnings = scale_operation("2.0\nlabel = \"a\"").unwrap().warnings();
        assert_eq!(warnings, [("label", "has no effect with this action")]);
    }

    #[test]
    fn distant_exponential_buckets_are_merged_at_a_lower_scale() {
        let point = |scale, offset, bucket_counts: Vec<u64>| ExponentialHistogramDataPoint {
            scale,
            count: bucket_counts.iter().sum(),
            sum: Some(0.0),
            positive: Some(Buckets {
                offset,
                bucket_counts,
            }),
            ..Default::default()
        };
        let metric = |data_points| Metric {
            data: Some(Data::ExponentialHistogram(ExponentialHistogram {
                data_points,
                ..Default::default()
            })),
            ..Metric::default()
        };
        let mut merged = metric(vec![
            point(20, -(1 << 20), vec![1]),
            point(20, 1 << 20, vec![2]),
            point(19, 0, vec![3, 4]),
        ]);
        AggregationType::Sum.apply(&mut merged);
        let mut counts = vec![0; 129];
        counts[0] = 1;
        counts[64] = 7;
        counts[128] = 2;
        assert_eq!(merged, metric(vec![point(6, -64, counts)]));
    }
}
