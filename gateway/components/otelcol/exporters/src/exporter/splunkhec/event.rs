//! Translates items to HEC events.

use protos::{
    DataPoint, MetricKind,
    otlp::{
        logs::v1::LogRecord,
        trace::v1::{
            Span,
            span::{Event, Link},
        },
    },
};
use serde_json::{Value as Json, json};

use super::Arguments;
use crate::{
    item::{ItemContext, OtlpItem},
    point::PointValues,
    records::EncodeError,
    tenant::enforce_tenant,
    value::{
        JsonMap, float_to_json, hex_id, span_kind, span_status, to_json, to_map, to_text,
        without_empty,
    },
};

/// The attribute in which the HEC receiver keeps a client's token. It must not be indexed.
const TOKEN_ATTRIBUTE: &str = "com.splunk.hec.access_token";

/// A map under a longer name stays JSON, because flattening repeats the name for each member.
const FLATTENED_NAME_BYTES_MAX: usize = 256;

type EventSink<'a> = &'a mut dyn FnMut(String) -> Result<(), EncodeError>;

pub(super) fn encode_item(
    arguments: &Arguments,
    context: &ItemContext<'_>,
    item: OtlpItem<'_>,
    emit: EventSink<'_>,
) -> Result<(), EncodeError> {
    match item {
        OtlpItem::Log(record) => emit(log_event(arguments, context, record)?),
        OtlpItem::Span(span) => {
            let mut event = event_envelope(
                arguments,
                context,
                &JsonMap::new(),
                span.start_time_unix_nano,
            );
            event["event"] = span_body(span);
            emit(event.to_string())
        }
        OtlpItem::Point(metric, point) => {
            metric_events(arguments, context, metric.name, point, emit)
        }
    }
}

/// An event's time, metadata and fields.
fn event_envelope(
    arguments: &Arguments,
    context: &ItemContext<'_>,
    attributes: &JsonMap,
    time: u64,
) -> Json {
    let keys = &arguments.otel_attrs_to_hec_metadata;
    let splunk = &arguments.splunk;
    let mut event = without_empty(json!({
        "time": (context.time(time).saturating_add(500_000) / 1_000_000) as f64 / 1e3,
        "host": "unknown",
        "source": splunk.source,
        "sourcetype": splunk.sourcetype,
        "index": splunk.index,
    }));
    let metadata = [
        ("host", &keys.host),
        ("source", &keys.source),
        ("sourcetype", &keys.sourcetype),
        ("index", &keys.index),
    ];
    let mut fields = JsonMap::new();
    for (key, value) in context.resource.iter().chain(attributes) {
        if let Some((name, _)) = metadata.iter().find(|(_, attribute)| *attribute == key) {
            event[*name] = to_text(value).into();
        } else if key != TOKEN_ATTRIBUTE {
            flatten_field(key, value, &mut fields);
        }
    }
    event["fields"] = fields.into();

    let delivery = &arguments.delivery;
    enforce_tenant(
        &mut event["fields"],
        &delivery.tenant_attribute,
        context,
        delivery,
    );
    event
}

/// Splunk rejects fields that are nested.
fn flatten_field(name: &str, value: &Json, fields: &mut JsonMap) {
    let is_nested = |value: &Json| value.is_array() || value.is_object();
    let value = match value {
        Json::Null => return,
        Json::Object(members) if name.len() <= FLATTENED_NAME_BYTES_MAX => {
            for (key, member) in members {
                flatten_field(&format!("{name}.{key}"), member, fields);
            }
            return;
        }
        Json::Array(elements) if !elements.iter().any(is_nested) => value.clone(),
        Json::Array(_) | Json::Object(_) => to_text(value).into(),
        _ => value.clone(),
    };
    fields.insert(name.to_owned(), value);
}

fn log_event(
    arguments: &Arguments,
    context: &ItemContext<'_>,
    record: &LogRecord,
) -> Result<String, EncodeError> {
    let splunk = &arguments.splunk;
    let mut body = to_json(record.body.as_ref());
    let is_enabled = if context.scope.name == "otel.profiling" {
        splunk.profiling_data_enabled
    } else {
        splunk.log_data_enabled
    };
    if !is_enabled {
        return Err(EncodeError::Filtered);
    }

    // HEC requires a body, but an OpenTelemetry event can consist of only a name and attributes.
    if body.is_null() {
        let mut attributes = to_map(&record.attributes);
        attributes.shift_remove(TOKEN_ATTRIBUTE);
        body = without_empty(json!({ "event_name": record.event_name, "attributes": attributes }));
    }
    if body.as_object().is_some_and(JsonMap::is_empty)
        || body.as_str().is_some_and(|line| line.trim().is_empty())
    {
        return Err(EncodeError::NoValue);
    }
    if splunk.export_raw {
        return Ok(to_text(&body).into_owned());
    }

    let mut event = event_envelope(
        arguments,
        context,
        &to_map(&record.attributes),
        context.log_time(record),
    );
    let names = &splunk.otel_to_hec_fields;
    for (name, value) in [
        ("trace_id", Json::from(hex_id(&record.trace_id))),
        ("span_id", hex_id(&record.span_id).into()),
        (
            names.severity_text.as_str(),
            record.severity_text.as_str().into(),
        ),
        (
            names.severity_number.as_str(),
            record.severity_number.into(),
        ),
    ] {
        if !name.is_empty() && value != "" && value != 0 {
            event["fields"][name] = value;
        }
    }

    // Splunk extracts the fields of a JSON event at search time.
    enforce_tenant(
        &mut body,
        &arguments.delivery.tenant_attribute,
        context,
        &arguments.delivery,
    );
    event["event"] = body;
    Ok(event.to_string())
}

fn span_body(span: &Span) -> Json {
    let event = |event: &Event| json!({ "name": event.name, "timestamp": event.time_unix_nano, "attributes": to_map(&event.attributes) });
    let link = |link: &Link| {
        json!({
            "trace_id": hex_id(&link.trace_id),
            "span_id": hex_id(&link.span_id),
            "trace_state": link.trace_state,
            "attributes": to_map(&link.attributes),
        })
    };
    let (code, message) = span_status(span);
    json!({
        "trace_id": hex_id(&span.trace_id),
        "span_id": hex_id(&span.span_id),
        "parent_span_id": hex_id(&span.parent_span_id),
        "name": span.name,
        "kind": format!("SPAN_KIND_{}", span_kind(span).to_uppercase()),
        "status": { "message": message, "code": format!("STATUS_CODE_{}", code.to_uppercase()) },
        "start_time": span.start_time_unix_nano,
        "end_time": span.end_time_unix_nano,
        "attributes": to_map(&span.attributes),
        "events": Json::from_iter(span.events.iter().map(event)),
        "links": Json::from_iter(span.links.iter().map(link)),
    })
}

fn metric_events(
    arguments: &Arguments,
    context: &ItemContext<'_>,
    name: &str,
    point: DataPoint<'_>,
    emit: EventSink<'_>,
) -> Result<(), EncodeError> {
    let values = PointValues::decode(point)?;
    let mut base = event_envelope(
        arguments,
        context,
        &values.attributes,
        point.time_unix_nano(),
    );
    base["event"] = "metric".into();
    base["fields"]["metric_type"] = Json::from(match point.kind() {
        MetricKind::Gauge => "Gauge",
        MetricKind::Sum => "Sum",
        MetricKind::Summary => "Summary",
        MetricKind::Histogram | MetricKind::ExponentialHistogram => "Histogram",
    });

    let mut measure = |suffix: &str, dimension: Option<(&str, &str)>, value: Json| {
        let mut event = base.clone();
        if let Some((key, bound)) = dimension {
            event["fields"][key] = bound.into();
        }
        event["fields"][format!("metric_name:{name}{suffix}")] = value;
        emit(event.to_string())
    };

    if let Some(number) = values.number {
        measure("", None, number)?;
    }
    for (statistic, value) in values.statistics {
        if matches!(statistic, "count" | "sum") {
            measure(&format!("_{statistic}"), None, float_to_json(value))?;
        }
    }
    for (bound, value) in values.distribution {
        if point.kind() == MetricKind::Summary {
            measure(
                &format!("_{bound}"),
                Some(("qt", bound.as_str())),
                float_to_json(value),
            )?;
        } else {
            measure(
                "_bucket",
                Some(("le", bound.as_str())),
                float_to_json(value),
            )?;
        }
    }
    Ok(())
}
