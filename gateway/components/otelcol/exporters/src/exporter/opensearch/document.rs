//! Documents in the Simple Schema for Observability.

use std::collections::BTreeSet;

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
        JsonMap, format_rfc3339, hex_id, span_kind, span_status, to_json, to_map, to_text,
        without_empty,
    },
};

pub(super) fn log_document(
    record: &LogRecord,
    attributes: &JsonMap,
    context: &ItemContext<'_>,
) -> Json {
    let severity = json!({ "text": record.severity_text, "number": record.severity_number });
    without_empty(json!({
        "@timestamp": format_rfc3339(context.log_time(record)),
        "observedTimestamp": format_rfc3339(context.time(record.observed_time_unix_nano)),
        "body": to_text(&to_json(record.body.as_ref())),
        "severity": without_empty(severity),
        "traceId": hex_id(&record.trace_id),
        "spanId": hex_id(&record.span_id),
        "eventName": record.event_name,
        "attributes": without_conflicts(attributes),
        "resource": resource_fields(context),
        "instrumentationScope": scope_fields(context),
        "schemaUrl": context.scope_schema_url,
    }))
}

pub(super) fn span_document(span: &Span, attributes: &JsonMap, context: &ItemContext<'_>) -> Json {
    let event = |event: &Event| {
        json!({
            "@timestamp": format_rfc3339(context.time(event.time_unix_nano)),
            "name": event.name,
            "attributes": without_conflicts(&to_map(&event.attributes)),
            "droppedAttributesCount": event.dropped_attributes_count,
        })
    };
    let link = |link: &Link| {
        without_empty(json!({
            "traceId": hex_id(&link.trace_id),
            "spanId": hex_id(&link.span_id),
            "traceState": link.trace_state,
            "attributes": without_conflicts(&to_map(&link.attributes)),
            "droppedAttributesCount": link.dropped_attributes_count,
        }))
    };

    let (code, message) = span_status(span);
    json!({
        "@timestamp": format_rfc3339(context.time(span.start_time_unix_nano)),
        "startTime": format_rfc3339(span.start_time_unix_nano),
        "endTime": format_rfc3339(span.end_time_unix_nano),
        "traceId": hex_id(&span.trace_id),
        "spanId": hex_id(&span.span_id),
        "parentSpanId": hex_id(&span.parent_span_id),
        "traceState": span.trace_state,
        "name": span.name,
        "kind": span_kind(span),
        "status": { "code": code, "message": message },
        "attributes": without_conflicts(attributes),
        "events": Json::from_iter(span.events.iter().map(event)),
        "links": Json::from_iter(span.links.iter().map(link)),
        "droppedAttributesCount": span.dropped_attributes_count,
        "droppedEventsCount": span.dropped_events_count,
        "droppedLinksCount": span.dropped_links_count,
        "resource": resource_fields(context),
        "instrumentationScope": scope_fields(context),
    })
}

fn resource_fields(context: &ItemContext<'_>) -> JsonMap {
    let attributes = context.resource.iter();
    let strings = attributes.map(|(key, value)| (key.clone(), Json::from(to_text(value))));
    without_conflicts(&strings.collect())
}

/// Renames `a` to `a.value` if `a.b` exists, because a field cannot be both a value and an object.
fn without_conflicts(attributes: &JsonMap) -> JsonMap {
    let keys: BTreeSet<String> = attributes.keys().cloned().collect();
    let rename = |(key, value): (&String, &Json)| {
        if let Json::Object(members) = value {
            return (key.clone(), Json::Object(without_conflicts(members)));
        }
        let parent = format!("{key}.");
        let next = keys.range(parent.clone()..).next();
        let is_parent = next.is_some_and(|next| next.starts_with(&parent));
        let renamed = Some(parent + "value").filter(|name| is_parent && !keys.contains(name));
        (renamed.unwrap_or_else(|| key.clone()), value.clone())
    };
    attributes.iter().map(rename).collect()
}

fn scope_fields(context: &ItemContext<'_>) -> Json {
    without_empty(json!({
        "name": context.scope.name,
        "version": context.scope.version,
        "schemaUrl": context.scope_schema_url,
        "attributes": without_conflicts(&context.scope_attributes),
    }))
}
