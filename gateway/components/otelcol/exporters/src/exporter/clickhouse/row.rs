//! Translates an item to a row in ClickHouse's `JSONEachRow` format.

use protos::{
    DataPoint, MetricKind,
    otlp::{
        common::v1::KeyValue,
        logs::v1::LogRecord,
        metrics::v1::{
            Exemplar, ExponentialHistogramDataPoint, HistogramDataPoint, NumberDataPoint,
            SummaryDataPoint, exemplar,
        },
        trace::v1::Span,
    },
};
use serde_json::{Value as Json, json};

use super::schema::SignalTable;
use crate::{
    item::{ItemContext, OtlpItem},
    point::{MetricHeader, decode_point},
    records::EncodeError,
    value::{
        JsonMap, float_to_json, format_rfc3339, hex_id, span_duration, span_kind, span_status,
        to_json, to_map, to_text,
    },
};

/// The end of `DateTime` in 2106. A time that overflows its column fails the whole insert.
const TIME_MAX: u64 = u32::MAX as u64 * 1_000_000_000;

pub(super) fn encode_row(
    context: &ItemContext<'_>,
    item: OtlpItem<'_>,
) -> Result<(SignalTable, Json), EncodeError> {
    let (table, mut row) = match item {
        OtlpItem::Log(record) => (SignalTable::Logs, log_row(context, record)),
        OtlpItem::Span(span) => (SignalTable::Traces, span_row(context, span)),
        OtlpItem::Point(metric, point) => {
            let (table, mut row) = point_row(metric, point)?;
            row["MetricName"] = metric.name.into();
            row["MetricDescription"] = metric.description.into();
            row["MetricUnit"] = metric.unit.into();
            row["TimeUnix"] = format_time(context.time(point.time_unix_nano()));
            row["StartTimeUnix"] = format_time(point.start_time_unix_nano());
            row["Flags"] = point.flags().into();
            row["ScopeDroppedAttrCount"] = context.scope.dropped_attributes_count.into();
            (table, row)
        }
    };

    row["ServiceName"] = context
        .resource
        .get("service.name")
        .map(to_text)
        .unwrap_or_default()
        .into();
    row["ResourceAttributes"] = string_map(&context.resource);
    row["ScopeName"] = context.scope.name.as_str().into();
    row["ScopeVersion"] = context.scope.version.as_str().into();
    if table != SignalTable::Traces {
        row["ScopeAttributes"] = string_map(&context.scope_attributes);
        row["ResourceSchemaUrl"] = context.resource_schema_url.into();
        row["ScopeSchemaUrl"] = context.scope_schema_url.into();
    }
    Ok((table, row))
}

fn log_row(context: &ItemContext<'_>, record: &LogRecord) -> Json {
    json!({
        "Timestamp": format_time(context.log_time(record)),
        "TraceId": hex_id(&record.trace_id),
        "SpanId": hex_id(&record.span_id),
        "TraceFlags": record.flags & 0xff,
        "SeverityText": record.severity_text,
        "SeverityNumber": u8::try_from(record.severity_number).unwrap_or(0),
        "Body": to_text(&to_json(record.body.as_ref())),
        "EventName": record.event_name,
        "LogAttributes": attribute_map(&record.attributes),
    })
}

fn span_row(context: &ItemContext<'_>, span: &Span) -> Json {
    let (code, message) = span_status(span);
    json!({
        "Timestamp": format_time(context.time(span.start_time_unix_nano)),
        "TraceId": hex_id(&span.trace_id),
        "SpanId": hex_id(&span.span_id),
        "ParentSpanId": hex_id(&span.parent_span_id),
        "TraceState": span.trace_state,
        "SpanName": span.name,
        "SpanKind": span_kind(span),
        "SpanAttributes": attribute_map(&span.attributes),
        "Duration": span_duration(span),
        "StatusCode": code,
        "StatusMessage": message,
        "Events.Timestamp": to_column(&span.events, |it| format_time(it.time_unix_nano)),
        "Events.Name": to_column(&span.events, |it| it.name.clone()),
        "Events.Attributes": to_column(&span.events, |it| attribute_map(&it.attributes)),
        "Links.TraceId": to_column(&span.links, |it| hex_id(&it.trace_id)),
        "Links.SpanId": to_column(&span.links, |it| hex_id(&it.span_id)),
        "Links.TraceState": to_column(&span.links, |it| it.trace_state.clone()),
        "Links.Attributes": to_column(&span.links, |it| attribute_map(&it.attributes)),
    })
}

fn point_row(
    metric: MetricHeader<'_>,
    encoded: DataPoint<'_>,
) -> Result<(SignalTable, Json), EncodeError> {
    let histogram = |mut row: Json, count: u64, statistics: [Option<f64>; 3]| {
        row["AggregationTemporality"] = metric.temporality.into();
        row["Count"] = count.into();
        for (name, value) in ["Sum", "Min", "Max"].into_iter().zip(statistics) {
            row[name] = float_to_json(value.unwrap_or_default());
        }
        row
    };

    Ok(match encoded.kind() {
        kind @ (MetricKind::Gauge | MetricKind::Sum) => {
            let point: NumberDataPoint = decode_point(encoded)?;
            let mut row = with_exemplars(&point.attributes, &point.exemplars);
            row["Value"] = float_to_json(encoded.number().unwrap_or_default());
            if matches!(kind, MetricKind::Gauge) {
                return Ok((SignalTable::Gauge, row));
            }
            row["AggregationTemporality"] = metric.temporality.into();
            row["IsMonotonic"] = metric.is_monotonic.into();
            (SignalTable::Sum, row)
        }
        MetricKind::Histogram => {
            let point: HistogramDataPoint = decode_point(encoded)?;
            let mut row = with_exemplars(&point.attributes, &point.exemplars);
            row["ExplicitBounds"] = to_column(&point.explicit_bounds, |it| float_to_json(*it));
            row["BucketCounts"] = point.bucket_counts.into();
            (
                SignalTable::Histogram,
                histogram(row, point.count, [point.sum, point.min, point.max]),
            )
        }
        MetricKind::ExponentialHistogram => {
            let point: ExponentialHistogramDataPoint = decode_point(encoded)?;
            let mut row = with_exemplars(&point.attributes, &point.exemplars);
            row["Scale"] = point.scale.into();
            row["ZeroCount"] = point.zero_count.into();
            for (sign, buckets) in [("Positive", point.positive), ("Negative", point.negative)] {
                let buckets = buckets.unwrap_or_default();
                row[format!("{sign}Offset")] = buckets.offset.into();
                row[format!("{sign}BucketCounts")] = buckets.bucket_counts.into();
            }
            (
                SignalTable::ExponentialHistogram,
                histogram(row, point.count, [point.sum, point.min, point.max]),
            )
        }
        MetricKind::Summary => {
            let point: SummaryDataPoint = decode_point(encoded)?;
            let row = json!({
                "Attributes": attribute_map(&point.attributes),
                "Count": point.count,
                "Sum": float_to_json(point.sum),
                "ValueAtQuantiles.Quantile": to_column(&point.quantile_values, |it| float_to_json(it.quantile)),
                "ValueAtQuantiles.Value": to_column(&point.quantile_values, |it| float_to_json(it.value)),
            });
            (SignalTable::Summary, row)
        }
    })
}

fn with_exemplars(pairs: &[KeyValue], exemplars: &[Exemplar]) -> Json {
    let value = |exemplar: &Exemplar| match exemplar.value {
        Some(exemplar::Value::AsDouble(number)) => float_to_json(number),
        Some(exemplar::Value::AsInt(number)) => number.into(),
        None => float_to_json(0.0),
    };
    json!({
        "Attributes": attribute_map(pairs),
        "Exemplars.FilteredAttributes": to_column(exemplars, |it| attribute_map(&it.filtered_attributes)),
        "Exemplars.TimeUnix": to_column(exemplars, |it| format_time(it.time_unix_nano)),
        "Exemplars.Value": to_column(exemplars, value),
        "Exemplars.SpanId": to_column(exemplars, |it| hex_id(&it.span_id)),
        "Exemplars.TraceId": to_column(exemplars, |it| hex_id(&it.trace_id)),
    })
}

fn to_column<T, V: Into<Json>>(elements: &[T], value: impl Fn(&T) -> V) -> Json {
    Json::Array(
        elements
            .iter()
            .map(|element| value(element).into())
            .collect(),
    )
}

fn format_time(nanoseconds: u64) -> Json {
    format_rfc3339(nanoseconds.min(TIME_MAX)).into()
}

fn attribute_map(pairs: &[KeyValue]) -> Json {
    string_map(&to_map(pairs))
}

/// The keys are sorted, because ClickHouse compares maps in their stored order.
fn string_map(map: &JsonMap) -> Json {
    let mut strings: JsonMap = map
        .iter()
        .map(|(key, value)| (key.clone(), Json::from(to_text(value))))
        .collect();
    strings.sort_keys();
    strings.into()
}
