//! Maps items to the measurements, tags and fields that the Collector writes.

use protos::{
    DataPoint, MetricKind,
    otlp::{logs::v1::LogRecord, trace::v1::Span},
};
use serde_json::{Value as Json, json};

use super::{
    MetricsSchema,
    line::{MILLISECOND, PointKey},
};
use crate::{
    item::ItemContext,
    point::{MetricHeader, PointValues},
    records::{EncodeError, RecordWriter},
    value::{
        JsonMap, hex_id, span_duration, span_kind, span_status, to_json, to_map, to_text,
        without_empty,
    },
};

fn traced_key<'a>(
    measurement: &'a str,
    time: u64,
    trace_id: &[u8],
    span_id: &[u8],
) -> PointKey<'a> {
    let mut key = PointKey::new(measurement, time);
    key.tag("trace_id", &hex_id(trace_id));
    key.tag("span_id", &hex_id(span_id));
    key
}

/// Adds the attributes that are dimensions to `key`, and returns the others.
fn split_dimensions(
    key: &mut PointKey<'_>,
    context: &ItemContext<'_>,
    own: &JsonMap,
    dimensions: &[String],
) -> JsonMap {
    let mut others = JsonMap::new();
    for (name, value) in context
        .resource
        .iter()
        .chain(&context.scope_attributes)
        .chain(own)
    {
        if dimensions.contains(name) {
            key.tag(name, &to_text(value));
        } else {
            others.insert(name.clone(), value.clone());
        }
    }
    others
}

pub(super) fn write_log(
    record: &LogRecord,
    context: &ItemContext<'_>,
    dimensions: &[String],
    out: &mut RecordWriter<'_>,
) -> Result<(), EncodeError> {
    let mut key = traced_key(
        "logs",
        context.shared_log_time(record),
        &record.trace_id,
        &record.span_id,
    );
    let attributes = split_dimensions(&mut key, context, &to_map(&record.attributes), dimensions);
    let mut fields = without_empty(json!({
        "observed_time_unix_nano": record.observed_time_unix_nano,
        "severity_number": record.severity_number,
        "severity_text": record.severity_text,
        "attributes": attributes,
    }));
    fields["body"] = to_text(&to_json(record.body.as_ref())).into();
    key.write_event(
        fields,
        !record.time_unix_nano.is_multiple_of(MILLISECOND),
        out,
    )
}

pub(super) fn write_span(
    span: &Span,
    context: &ItemContext<'_>,
    dimensions: &[String],
    out: &mut RecordWriter<'_>,
) -> Result<(), EncodeError> {
    let key_of = |measurement: &'static str, time: u64| {
        traced_key(
            measurement,
            context.time(time),
            &span.trace_id,
            &span.span_id,
        )
    };

    let mut key = key_of("spans", span.start_time_unix_nano);
    let attributes = split_dimensions(&mut key, context, &to_map(&span.attributes), dimensions);
    let (code, message) = span_status(span);
    let mut fields = without_empty(json!({
        "span.name": span.name,
        "span.kind": (span.kind != 0).then(|| span_kind(span)),
        "parent_span_id": hex_id(&span.parent_span_id),
        "trace_state": span.trace_state,
        "end_time_unix_nano": span.end_time_unix_nano,
        "otel.status_code": (code != "Unset").then_some(code),
        "otel.status_description": message,
        "attributes": attributes,
    }));
    fields["duration_nano"] = span_duration(span).into();
    key.write(&fields, out)?;

    for event in &span.events {
        let fields = json!({ "event.name": event.name, "attributes": to_map(&event.attributes) });
        key_of("logs", event.time_unix_nano).write_event(fields, true, out)?;
    }
    for link in &span.links {
        let mut key = key_of("span-links", span.start_time_unix_nano);
        key.tag("linked_trace_id", &hex_id(&link.trace_id));
        key.tag("linked_span_id", &hex_id(&link.span_id));
        let fields =
            json!({ "trace_state": link.trace_state, "attributes": to_map(&link.attributes) });
        key.write(&fields, out)?;
    }
    Ok(())
}

pub(super) fn write_point(
    metric: MetricHeader<'_>,
    point: DataPoint<'_>,
    context: &ItemContext<'_>,
    schema: MetricsSchema,
    out: &mut RecordWriter<'_>,
) -> Result<(), EncodeError> {
    let values = PointValues::decode(point)?;
    let name = metric.name;
    let (measurement, number_field, prefix) = match schema {
        MetricsSchema::MeasurementPerMetric if metric.is_counter => {
            (name, "counter", String::new())
        }
        MetricsSchema::MeasurementPerMetric => (name, "gauge", String::new()),
        MetricsSchema::FieldPerMetric => ("prometheus", name, format!("{name}_")),
    };

    let mut key = PointKey::new(measurement, context.time(point.time_unix_nano()));
    key.tag("otel.library.name", &context.scope.name);
    key.tag("otel.library.version", &context.scope.version);
    for (tag, value) in context
        .resource
        .iter()
        .chain(&context.scope_attributes)
        .chain(&values.attributes)
    {
        key.tag(tag, &to_text(value));
    }

    let mut fields = without_empty(json!({ "start_time_unix_nano": point.start_time_unix_nano() }));
    if let Some(number) = values.number {
        fields[number_field] = Some(number)
            .filter(Json::is_number)
            .ok_or(EncodeError::NoValue)?;
    }
    for (statistic, value) in values.statistics {
        fields[format!("{prefix}{statistic}")] = value.into();
    }

    let distribution = values
        .distribution
        .into_iter()
        .filter(|(_, value)| value.is_finite());
    if schema == MetricsSchema::MeasurementPerMetric {
        for (bound, value) in distribution {
            fields[bound] = value.into();
        }
        return key.write(&fields, out);
    }

    key.write(&fields, out)?;
    let (tag, suffix) = if point.kind() == MetricKind::Summary {
        ("quantile", "")
    } else {
        ("le", "_bucket")
    };
    for (bound, value) in distribution {
        key.tag(tag, &bound);
        key.write(&Json::from_iter([(format!("{name}{suffix}"), value)]), out)?;
    }
    Ok(())
}
