//! Encodes a span in Jaeger's model, with the tags that Jaeger receivers translate back.

use protos::{
    otlp::trace::v1::{Span, span::Event},
    write,
};
use serde_json::Value as Json;

use crate::{
    item::ItemContext,
    records::EncodeError,
    value::{JsonMap, hex_id, span_duration, span_kind, span_status, to_map, to_text},
};

const CHILD_OF: u64 = 0;
const FOLLOWS_FROM: u64 = 1;

/// Encodes a `jaeger.api_v2.Span` with its own process.
pub(crate) fn encode_span(span: &Span, context: &ItemContext<'_>) -> Result<Vec<u8>, EncodeError> {
    if !are_valid(&span.trace_id, &span.span_id) {
        return Err(EncodeError::Invalid(
            "the span has no valid trace ID or span ID",
        ));
    }

    let mut out = Vec::new();
    write::bytes(&mut out, 1, &span.trace_id);
    write::bytes(&mut out, 2, &span.span_id);
    write::bytes(&mut out, 3, span.name.as_bytes());
    write_reference(&mut out, &span.trace_id, &span.parent_span_id, CHILD_OF);
    for link in &span.links {
        let is_parent = to_map(&link.attributes)
            .get("opentracing.ref_type")
            .is_some_and(|kind| kind == "child_of");
        let kind = if is_parent { CHILD_OF } else { FOLLOWS_FROM };
        write_reference(&mut out, &link.trace_id, &link.span_id, kind);
    }

    write::bytes(&mut out, 6, &encode_time(span.start_time_unix_nano));
    write::bytes(&mut out, 7, &encode_time(span_duration(span)));
    for (key, value) in &span_tags(span, context) {
        write::bytes(&mut out, 8, &encode_tag(key, value));
    }
    for event in &span.events {
        write::bytes(&mut out, 9, &encode_log(event));
    }
    write::bytes(&mut out, 10, &encode_process(&context.resource));
    Ok(out)
}

fn are_valid(trace_id: &[u8], span_id: &[u8]) -> bool {
    hex_id(trace_id).len() == 32 && hex_id(span_id).len() == 16
}

fn write_reference(out: &mut Vec<u8>, trace_id: &[u8], span_id: &[u8], kind: u64) {
    if are_valid(trace_id, span_id) {
        let mut reference = Vec::new();
        write::bytes(&mut reference, 1, trace_id);
        write::bytes(&mut reference, 2, span_id);
        write::varint(&mut reference, 3, kind);
        write::bytes(out, 4, &reference);
    }
}

/// Encodes a protobuf `Timestamp` or `Duration`.
fn encode_time(nanoseconds: u64) -> Vec<u8> {
    let mut out = Vec::new();
    write::varint(&mut out, 1, nanoseconds / 1_000_000_000);
    write::varint(&mut out, 2, nanoseconds % 1_000_000_000);
    out
}

fn span_tags(span: &Span, context: &ItemContext<'_>) -> JsonMap {
    let mut tags = to_map(&span.attributes);
    let (code, description) = span_status(span);
    for (key, value, unset) in [
        ("otel.library.name", context.scope.name.clone(), ""),
        ("otel.library.version", context.scope.version.clone(), ""),
        ("span.kind", span_kind(span).to_lowercase(), "unspecified"),
        ("otel.status_code", code.to_uppercase(), "UNSET"),
        ("otel.status_description", description.to_owned(), ""),
        ("w3c.tracestate", span.trace_state.clone(), ""),
    ] {
        if value != unset {
            tags.insert(key.to_owned(), value.into());
        }
    }
    if code == "Error" {
        tags.insert("error".to_owned(), true.into());
    }
    tags
}

/// Encodes a `KeyValue`, whose second field is the type of the value.
fn encode_tag(key: &str, value: &Json) -> Vec<u8> {
    let mut out = Vec::new();
    write::bytes(&mut out, 1, key.as_bytes());
    if let Some(flag) = value.as_bool() {
        write::varint(&mut out, 2, 1);
        write::varint(&mut out, 4, flag.into());
    } else if let Some(number) = value.as_i64() {
        write::varint(&mut out, 2, 2);
        write::varint(&mut out, 5, number.cast_unsigned());
    } else if let Some(number) = value.as_f64() {
        write::varint(&mut out, 2, 3);
        write::fixed64(&mut out, 6, number.to_bits());
    } else {
        write::bytes(&mut out, 3, to_text(value).as_bytes());
    }
    out
}

fn encode_log(event: &Event) -> Vec<u8> {
    let mut out = Vec::new();
    let fields = to_map(&event.attributes);
    write::bytes(&mut out, 1, &encode_time(event.time_unix_nano));
    if !event.name.is_empty() && !fields.contains_key("event") {
        write::bytes(
            &mut out,
            2,
            &encode_tag("event", &event.name.as_str().into()),
        );
    }
    for (key, value) in &fields {
        write::bytes(&mut out, 2, &encode_tag(key, value));
    }
    out
}

fn encode_process(resource: &JsonMap) -> Vec<u8> {
    let mut out = Vec::new();
    if resource.is_empty() {
        write::bytes(&mut out, 1, b"OTLPResourceNoServiceName");
    }
    for (key, value) in resource {
        match key.as_str() {
            "service.name" => write::bytes(&mut out, 1, to_text(value).as_bytes()),
            _ => write::bytes(&mut out, 2, &encode_tag(key, value)),
        }
    }
    out
}
