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
    point::{MetricHeader, message},
    records::EncodeError,
    value::{
        JsonMap, float, hex_id, rfc3339, span_duration, span_kind, span_status, text, to_json,
        to_map,
    },
};

/// The end of `DateTime` in 2106. A time that overflows its column fails the whole insert.
const TIME_MAX: u64 = u32::MAX as u64 * 1_000_000_000;

pub(super) fn encode(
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
            row["TimeUnix"] = time(context.time(point.time_unix_nano()));
            row["StartTimeUnix"] = time(point.start_time_unix_nano());
            row["Flags"] = point.flags().into();
            row["ScopeDroppedAttrCount"] = context.scope.dropped_attributes_count.into();
            (table, row)
        }
    };
    row["ServiceName"] = context
        .resource
        .get("service.name")
        .map(text)
        .unwrap_or_default()
        .into();
    row["ResourceAttributes"] = strings(&context.resource);
    row["ScopeName"] = context.scope.name.as_str().into();
    row["ScopeVersion"] = context.scope.version.as_str().into();
    if table != SignalTable::Traces {
        row["ScopeAttributes"] = strings(&context.scope_attributes);
        row["ResourceSchemaUrl"] = context.resource_schema_url.into();
        row["ScopeSchemaUrl"] = context.scope_schema_url.into();
    }
    Ok((table, row))
}

fn log_row(context: &ItemContext<'_>, record: &LogRecord) -> Json {
    json!({
        "Timestamp": time(context.log_time(record)),
        "TraceId": hex_id(&record.trace_id),
        "SpanId": hex_id(&record.span_id),
        "TraceFlags": record.flags & 0xff,
        "SeverityText": record.severity_text,
        "SeverityNumber": u8::try_from(record.severity_number).unwrap_or(0),
        "Body": text(&to_json(record.body.as_ref())),
        "EventName": record.event_name,
        "LogAttributes": attributes(&record.attributes),
    })
}

fn span_row(context: &ItemContext<'_>, span: &Span) -> Json {
    let (code, message) = span_status(span);
    json!({
        "Timestamp": time(context.time(span.start_time_unix_nano)),
        "TraceId": hex_id(&span.trace_id),
        "SpanId": hex_id(&span.span_id),
        "ParentSpanId": hex_id(&span.parent_span_id),
        "TraceState": span.trace_state,
        "SpanName": span.name,
        "SpanKind": span_kind(span),
        "SpanAttributes": attributes(&span.attributes),
        "Duration": span_duration(span),
        "StatusCode": code,
        "StatusMessage": message,
        "Events.Timestamp": column(&span.events, |it| time(it.time_unix_nano)),
        "Events.Name": column(&span.events, |it| it.name.clone()),
        "Events.Attributes": column(&span.events, |it| attributes(&it.attributes)),
        "Links.TraceId": column(&span.links, |it| hex_id(&it.trace_id)),
        "Links.SpanId": column(&span.links, |it| hex_id(&it.span_id)),
        "Links.TraceState": column(&span.links, |it| it.trace_state.clone()),
        "Links.Attributes": column(&span.links, |it| attributes(&it.attributes)),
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
            row[name] = float(value.unwrap_or_default());
        }
        row
    };
    Ok(match encoded.kind() {
        kind @ (MetricKind::Gauge | MetricKind::Sum) => {
            let point: NumberDataPoint = message(encoded)?;
            let mut row = with_exemplars(&point.attributes, &point.exemplars);
            row["Value"] = float(encoded.number().unwrap_or_default());
            if matches!(kind, MetricKind::Gauge) {
                return Ok((SignalTable::Gauge, row));
            }
            row["AggregationTemporality"] = metric.temporality.into();
            row["IsMonotonic"] = metric.is_monotonic.into();
            (SignalTable::Sum, row)
        }
        MetricKind::Histogram => {
            let point: HistogramDataPoint = message(encoded)?;
            let mut row = with_exemplars(&point.attributes, &point.exemplars);
            row["ExplicitBounds"] = column(&point.explicit_bounds, |it| float(*it));
            row["BucketCounts"] = point.bucket_counts.into();
            (
                SignalTable::Histogram,
                histogram(row, point.count, [point.sum, point.min, point.max]),
            )
        }
        MetricKind::ExponentialHistogram => {
            let point: ExponentialHistogramDataPoint = message(encoded)?;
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
            let point: SummaryDataPoint = message(encoded)?;
            let row = json!({
                "Attributes": attributes(&point.attributes),
                "Count": point.count,
                "Sum": float(point.sum),
                "ValueAtQuantiles.Quantile": column(&point.quantile_values, |it| float(it.quantile)),
                "ValueAtQuantiles.Value": column(&point.quantile_values, |it| float(it.value)),
            });
            (SignalTable::Summary, row)
        }
    })
}

fn with_exemplars(pairs: &[KeyValue], exemplars: &[Exemplar]) -> Json {
    let value = |exemplar: &Exemplar| match exemplar.value {
        Some(exemplar::Value::AsDouble(number)) => float(number),
        Some(exemplar::Value::AsInt(number)) => number.into(),
        None => float(0.0),
    };
    json!({
        "Attributes": attributes(pairs),
        "Exemplars.FilteredAttributes": column(exemplars, |it| attributes(&it.filtered_attributes)),
        "Exemplars.TimeUnix": column(exemplars, |it| time(it.time_unix_nano)),
        "Exemplars.Value": column(exemplars, value),
        "Exemplars.SpanId": column(exemplars, |it| hex_id(&it.span_id)),
        "Exemplars.TraceId": column(exemplars, |it| hex_id(&it.trace_id)),
    })
}

fn column<T, V: Into<Json>>(elements: &[T], value: impl Fn(&T) -> V) -> Json {
    Json::Array(
        elements
            .iter()
            .map(|element| value(element).into())
            .collect(),
    )
}

fn time(nanoseconds: u64) -> Json {
    rfc3339(nanoseconds.min(TIME_MAX)).into()
}

fn attributes(pairs: &[KeyValue]) -> Json {
    strings(&to_map(pairs))
}

/// The keys are sorted, because ClickHouse compares maps in their stored order.
fn strings(map: &JsonMap) -> Json {
    let mut strings: JsonMap = map
        .iter()
        .map(|(key, value)| (key.clone(), Json::from(text(value))))
        .collect();
    strings.sort_keys();
    strings.into()
}
