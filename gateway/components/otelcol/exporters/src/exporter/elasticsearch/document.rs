//! The documents of the `otel` mapping mode.

use protos::otlp::{
    logs::v1::LogRecord,
    trace::v1::{
        Span,
        span::{Event, Link},
    },
};
use serde_json::{Value as Json, json};

use crate::{
    item::ItemContext,
    value::{
        JsonMap, format_rfc3339, hex_id, span_duration, span_kind, span_status, to_json, to_map,
        without_empty,
    },
};

/// Attributes that control indexing and are not stored.
pub(super) const CONTROL_ATTRIBUTES: [&str; 5] = [
    "data_stream.dataset",
    "data_stream.namespace",
    "data_stream.type",
    "elasticsearch.document_id",
    "elasticsearch.index",
];

pub(super) fn log_fields(
    record: &LogRecord,
    attributes: &JsonMap,
    context: &ItemContext<'_>,
) -> Json {
    let body = match to_json(record.body.as_ref()) {
        Json::Null => Json::Null,
        // The template maps `structured` to a type that holds only objects.
        Json::Array(list) if !list.iter().all(Json::is_object) => {
            json!({ "structured": { "value": list } })
        }
        body @ (Json::Array(_) | Json::Object(_)) => json!({ "structured": body }),
        body => json!({ "text": body }),
    };
    let event_name = match record.event_name.as_str() {
        "" => attributes.get("event.name").and_then(Json::as_str),
        name => Some(name),
    };
    without_empty(json!({
        "observed_timestamp": format_rfc3339(context.time(record.observed_time_unix_nano)),
        "severity_text": record.severity_text,
        "severity_number": record.severity_number,
        "trace_id": hex_id(&record.trace_id),
        "span_id": hex_id(&record.span_id),
        "dropped_attributes_count": record.dropped_attributes_count,
        "event_name": event_name,
        "body": body,
    }))
}

pub(super) fn span_fields(span: &Span) -> Json {
    let (code, message) = span_status(span);
    let mut fields = without_empty(json!({
        "trace_id": hex_id(&span.trace_id),
        "span_id": hex_id(&span.span_id),
        "parent_span_id": hex_id(&span.parent_span_id),
        "trace_state": span.trace_state,
        "name": span.name,
        "kind": span_kind(span),
        "status": without_empty(json!({ "code": code, "message": message })),
        "links": Json::from_iter(span.links.iter().map(link_fields)),
        "dropped_attributes_count": span.dropped_attributes_count,
        "dropped_events_count": span.dropped_events_count,
        "dropped_links_count": span.dropped_links_count,
    }));
    fields["duration"] = span_duration(span).into();
    fields
}

fn link_fields(link: &Link) -> Json {
    without_empty(json!({
        "trace_id": hex_id(&link.trace_id),
        "span_id": hex_id(&link.span_id),
        "trace_state": link.trace_state,
        "attributes": to_map(&link.attributes),
        "dropped_attributes_count": link.dropped_attributes_count,
    }))
}

pub(super) fn event_fields(span: &Span, event: &Event) -> Json {
    without_empty(json!({
        "trace_id": hex_id(&span.trace_id),
        "span_id": hex_id(&span.span_id),
        "event_name": event.name,
        "dropped_attributes_count": event.dropped_attributes_count,
    }))
}

/// Adds the fields that all documents have.
pub(super) fn add_common_fields(
    mut document: Json,
    time: u64,
    stream: Json,
    attributes: &JsonMap,
    context: &ItemContext<'_>,
) -> Json {
    document["@timestamp"] = format_rfc3339(time).into();
    if !stream.is_null() {
        document["data_stream"] = stream;
    }
    if !attributes.is_empty() {
        document["attributes"] = stored_attributes(attributes).into();
    }
    document["resource"] = without_empty(json!({
        "schema_url": context.resource_schema_url,
        "attributes": stored_attributes(&context.resource),
    }));
    document["scope"] = without_empty(json!({
        "schema_url": context.scope_schema_url,
        "name": context.scope.name,
        "version": context.scope.version,
        "attributes": stored_attributes(&context.scope_attributes),
    }));
    document
}

/// Removes the control attributes, and joins coordinates into the `geo_point` of the template.
fn stored_attributes(attributes: &JsonMap) -> JsonMap {
    let location = |key: &str| {
        let name = key
            .strip_suffix(".lon")
            .or_else(|| key.strip_suffix(".lat"));
        let name =
            name.filter(|name| *name == "geo.location" || name.ends_with(".geo.location"))?;
        let axis = |axis: &str| attributes.get(&format!("{name}.{axis}"))?.as_f64();
        Some((
            name.to_owned(),
            Json::from(vec![axis("lon")?, axis("lat")?]),
        ))
    };
    attributes
        .iter()
        .filter(|(key, _)| !CONTROL_ATTRIBUTES.contains(&key.as_str()))
        .map(|(key, value)| location(key).unwrap_or_else(|| (key.clone(), value.clone())))
        .collect()
}
