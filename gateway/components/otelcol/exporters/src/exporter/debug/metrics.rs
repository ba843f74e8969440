//! `detailed` verbosity for metrics.

use std::fmt::Write;

use otelcol_shared::text::{format_id, format_time};
use protos::otlp::{
    common::v1::KeyValue,
    metrics::v1::{
        Exemplar, ExponentialHistogramDataPoint, HistogramDataPoint, Metric, NumberDataPoint,
        SummaryDataPoint, exemplar, exponential_histogram_data_point::Buckets, metric::Data,
        number_data_point,
    },
};

use super::detailed::{enum_name, line, write_attributes, write_nested};

/// Writes a metric and its data points.
pub(super) fn write_metric(text: &mut String, metric: &Metric) {
    line!(text, "Descriptor:");
    line!(text, "     -> Name: {}", metric.name);
    line!(text, "     -> Description: {}", metric.description);
    line!(text, "     -> Unit: {}", metric.unit);
    write_nested(text, "Metadata", &metric.metadata);

    let kind = match metric.data {
        Some(Data::Gauge(_)) => "Gauge",
        Some(Data::Sum(_)) => "Sum",
        Some(Data::Histogram(_)) => "Histogram",
        Some(Data::ExponentialHistogram(_)) => "ExponentialHistogram",
        Some(Data::Summary(_)) => "Summary",
        None => "Empty",
    };
    line!(text, "     -> DataType: {kind}");

    match &metric.data {
        Some(Data::Gauge(gauge)) => write_points(text, "Number", &gauge.data_points, write_number),
        Some(Data::Sum(sum)) => {
            line!(text, "     -> IsMonotonic: {}", sum.is_monotonic);
            write_temporality(text, sum.aggregation_temporality);
            write_points(text, "Number", &sum.data_points, write_number);
        }
        Some(Data::Histogram(data)) => {
            write_temporality(text, data.aggregation_temporality);
            write_points(text, "Histogram", &data.data_points, write_histogram);
        }
        Some(Data::ExponentialHistogram(data)) => {
            write_temporality(text, data.aggregation_temporality);
            write_points(
                text,
                "ExponentialHistogram",
                &data.data_points,
                write_exponential,
            );
        }
        Some(Data::Summary(data)) => {
            write_points(text, "Summary", &data.data_points, write_summary)
        }
        None => {}
    }
}

fn write_temporality(text: &mut String, number: i32) {
    let word = enum_name(&["Unspecified", "Delta", "Cumulative"], number);
    line!(text, "     -> AggregationTemporality: {word}");
}

fn write_points<T>(text: &mut String, kind: &str, points: &[T], write: fn(&mut String, &T)) {
    for (number, point) in points.iter().enumerate() {
        line!(text, "{kind}DataPoints #{number}");
        write(text, point);
    }
}

fn write_point_header(text: &mut String, pairs: &[KeyValue], start: u64, end: u64) {
    write_attributes(text, "Data point attributes", pairs);
    line!(text, "StartTimestamp: {}", format_time(start));
    line!(text, "Timestamp: {}", format_time(end));
}

fn write_number(text: &mut String, point: &NumberDataPoint) {
    write_point_header(
        text,
        &point.attributes,
        point.start_time_unix_nano,
        point.time_unix_nano,
    );
    match point.value {
        Some(number_data_point::Value::AsInt(value)) => line!(text, "Value: {value}"),
        Some(number_data_point::Value::AsDouble(value)) => line!(text, "Value: {value:.6}"),
        None => line!(text, "Value: "),
    }
    write_exemplars(text, &point.exemplars);
}

fn write_statistics(text: &mut String, count: u64, values: [Option<f64>; 3]) {
    line!(text, "Count: {count}");
    for (name, value) in ["Sum", "Min", "Max"].into_iter().zip(values) {
        if let Some(value) = value {
            line!(text, "{name}: {value:.6}");
        }
    }
}

fn write_histogram(text: &mut String, point: &HistogramDataPoint) {
    write_point_header(
        text,
        &point.attributes,
        point.start_time_unix_nano,
        point.time_unix_nano,
    );
    write_statistics(text, point.count, [point.sum, point.min, point.max]);
    for (number, bound) in point.explicit_bounds.iter().enumerate() {
        line!(text, "ExplicitBounds #{number}: {bound:.6}");
    }
    for (number, count) in point.bucket_counts.iter().enumerate() {
        line!(text, "Buckets #{number}, Count: {count}");
    }
    write_exemplars(text, &point.exemplars);
}

fn write_exponential(text: &mut String, point: &ExponentialHistogramDataPoint) {
    write_point_header(
        text,
        &point.attributes,
        point.start_time_unix_nano,
        point.time_unix_nano,
    );
    write_statistics(text, point.count, [point.sum, point.min, point.max]);

    // Bucket i of scale s is (b^i, b^(i+1)] with b = 2^(2^-s).
    let factor = 2_f64.powi(-point.scale) * std::f64::consts::LN_2;
    let bounds = |buckets: &Buckets, index: usize| {
        let exponent = f64::from(buckets.offset) + index as f64;
        ((exponent * factor).exp(), ((exponent + 1.0) * factor).exp())
    };
    if let Some(buckets) = &point.negative {
        for (index, count) in buckets.bucket_counts.iter().enumerate().rev() {
            let (near, far) = bounds(buckets, index);
            line!(text, "Bucket [{:.6}, {:.6}), Count: {count}", -far, -near);
        }
    }
    if point.zero_count != 0 {
        line!(text, "Bucket [0, 0], Count: {}", point.zero_count);
    }
    if let Some(buckets) = &point.positive {
        for (index, count) in buckets.bucket_counts.iter().enumerate() {
            let (near, far) = bounds(buckets, index);
            line!(text, "Bucket ({near:.6}, {far:.6}], Count: {count}");
        }
    }

    write_exemplars(text, &point.exemplars);
}

fn write_summary(text: &mut String, point: &SummaryDataPoint) {
    write_point_header(
        text,
        &point.attributes,
        point.start_time_unix_nano,
        point.time_unix_nano,
    );
    line!(text, "Count: {}", point.count);
    line!(text, "Sum: {:.6}", point.sum);
    for (number, at) in point.quantile_values.iter().enumerate() {
        let quantile = at.quantile;
        let value = at.value;
        line!(
            text,
            "QuantileValue #{number}: Quantile {quantile:.6}, Value {value:.6}"
        );
    }
}

fn write_exemplars(text: &mut String, exemplars: &[Exemplar]) {
    if !exemplars.is_empty() {
        line!(text, "Exemplars:");
    }
    for (number, exemplar) in exemplars.iter().enumerate() {
        line!(text, "Exemplar #{number}");
        line!(text, "     -> Trace ID: {}", format_id(&exemplar.trace_id));
        line!(text, "     -> Span ID: {}", format_id(&exemplar.span_id));
        line!(
            text,
            "     -> Timestamp: {}",
            format_time(exemplar.time_unix_nano)
        );
        match exemplar.value {
            Some(exemplar::Value::AsInt(value)) => line!(text, "     -> Value: {value}"),
            Some(exemplar::Value::AsDouble(value)) => line!(text, "     -> Value: {value:.6}"),
            None => {}
        }
        write_nested(text, "FilteredAttributes", &exemplar.filtered_attributes);
    }
}

#[cfg(test)]
mod tests {
    use protos::otlp::metrics::v1::{ExponentialHistogram, Sum};

    use super::*;

    fn format_data(data: Data) -> String {
        let mut text = String::new();
        write_metric(
            &mut text,
            &Metric {
                data: Some(data),
                ..Metric::default()
            },
        );
        text
    }

    #[test]
    fn formats_sum() {
        let point = NumberDataPoint {
            value: Some(number_data_point::Value::AsDouble(1.5)),
            exemplars: vec![Exemplar {
                value: Some(exemplar::Value::AsInt(4)),
                ..Exemplar::default()
            }],
            ..NumberDataPoint::default()
        };
        let sum = Sum {
            data_points: vec![point],
            aggregation_temporality: 2,
            is_monotonic: true,
        };
        let text = format_data(Data::Sum(sum));
        for line in [
            "     -> DataType: Sum\n     -> IsMonotonic: true\n",
            "     -> AggregationTemporality: Cumulative\nNumberDataPoints #0\n",
            "Value: 1.500000\nExemplars:\nExemplar #0\n",
            "     -> Value: 4\n",
        ] {
            assert!(text.contains(line), "{text}");
        }
    }

    #[test]
    fn formats_exponential_bucket_bounds() {
        let buckets = || {
            Some(Buckets {
                offset: 1,
                bucket_counts: vec![5, 6],
            })
        };
        let point = ExponentialHistogramDataPoint {
            zero_count: 7,
            positive: buckets(),
            negative: buckets(),
            ..ExponentialHistogramDataPoint::default()
        };
        let data = ExponentialHistogram {
            data_points: vec![point],
            aggregation_temporality: 1,
        };
        let text = format_data(Data::ExponentialHistogram(data));
        let expected = "\
Bucket [-8.000000, -4.000000), Count: 6
Bucket [-4.000000, -2.000000), Count: 5
Bucket [0, 0], Count: 7
Bucket (2.000000, 4.000000], Count: 5
Bucket (4.000000, 8.000000], Count: 6
";
        assert!(text.ends_with(expected), "{text}");
    }
}
