//! The documents of the `none` and `raw` mapping modes, which differ only in two prefixes.

use protos::otlp::{logs::v1::LogRecord, trace::v1::Span};
use serde_json::{Value as Json, json};

use super::fields::{DocumentFields, date_nanos};
use crate::{
    item::ItemContext,
    value::{hex_id, span_duration, span_kind, span_status, to_json, to_map},
};

pub(super) fn log_fields(record: &LogRecord, context: &ItemContext<'_>) -> DocumentFields {
    let mut fields = origin_fields(context, context.log_time(record));
    fields.set_present(&json!({
        "TraceId": hex_id(&record.trace_id),
        "SpanId": hex_id(&record.span_id),
        "TraceFlags": record.flags,
        "SeverityText": record.severity_text,
        "SeverityNumber": record.severity_number,
    }));
    fields.set("", "Body", &to_json(record.body.as_ref()));
    fields
}

pub(super) fn span_fields(
    span: &Span,
    context: &ItemContext<'_>,
    events_prefix: &str,
) -> DocumentFields {
    let links = span.links.iter().map(|link| {
        json!({
            "attribute": to_map(&link.attributes),
            "spanID": hex_id(&link.span_id),
            "traceID": hex_id(&link.trace_id),
        })
    });

    let mut fields = origin_fields(context, context.time(span.start_time_unix_nano));
    fields.set_present(&json!({
        "EndTimestamp": date_nanos(span.end_time_unix_nano),
        "TraceId": hex_id(&span.trace_id),
        "SpanId": hex_id(&span.span_id),
        "ParentSpanId": hex_id(&span.parent_span_id),
        "Name": span.name,
        "Kind": format!("SPAN_KIND_{}", span_kind(span).to_uppercase()),
        "TraceStatus": span.status.as_ref().map_or(0, |status| status.code),
        "TraceStatusDescription": span_status(span).1,
        "Link": Json::from_iter(links).to_string(),
        "Duration": span_duration(span) / 1000,
    }));

    for event in &span.events {
        let prefix = format!("{events_prefix}{}.", event.name);
        fields.set(&prefix, "time", &date_nanos(event.time_unix_nano));
        fields.set_attributes(&prefix, &to_map(&event.attributes));
    }
    fields
}

fn origin_fields(context: &ItemContext<'_>, time: u64) -> DocumentFields {
    let mut fields = DocumentFields::default();
    let scope = &context.scope;
    fields.set("", "@timestamp", &date_nanos(time));
    fields.set_attributes("Resource.", &context.resource);
    fields.set(
        "",
        "Scope",
        &json!({ "name": scope.name, "version": scope.version }),
    );
    fields.set_attributes("Scope.", &context.scope_attributes);
    fields
}
