//! Reads Zipkin v2 protobuf: `zipkin.proto3.ListOfSpans`.

use std::net::IpAddr;

use opentelemetry_proto::tonic::trace::v1::span::SpanKind;

use super::{ZipkinEndpoint, ZipkinSpan};
use crate::{
    Fields, Value,
    translate::{ElementCounter, FormatError},
};

type Result<T> = std::result::Result<T, FormatError>;

/// Passes each span, or the reason why it is invalid, to `take`.
pub(super) fn read_v2(
    body: &[u8],
    elements: &mut ElementCounter,
    mut take: impl FnMut(Result<ZipkinSpan>) -> Result<()>,
) -> Result<()> {
    let mut fields = Fields::new(body);
    for field in fields.by_ref() {
        if let (1, Value::Bytes(message)) = (field.number, field.value) {
            elements.release();
            take(read_span(message, elements))?;
        }
    }
    Ok(fields.finish()?)
}

fn decode_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn read_span(message: &[u8], elements: &mut ElementCounter) -> Result<ZipkinSpan> {
    elements.count()?;
    let mut span = ZipkinSpan::default();
    let mut fields = Fields::new(message);
    for field in fields.by_ref() {
        match (field.number, field.value) {
            (1, Value::Bytes(id)) => {
                // A 64-bit trace ID is the lower half.
                let missing = if id.len() == 8 { 8 } else { 0 };
                span.trace_id = [&[0; 8][..missing], id].concat();
            }
            (2, Value::Bytes(id)) => span.parent_id = id.to_vec(),
            (3, Value::Bytes(id)) => span.id = id.to_vec(),
            (4, Value::Varint(kind)) => {
                span.kind = match kind {
                    1 => SpanKind::Client,
                    2 => SpanKind::Server,
                    3 => SpanKind::Producer,
                    4 => SpanKind::Consumer,
                    _ => SpanKind::Unspecified,
                }
            }
            (5, Value::Bytes(name)) => span.name = decode_text(name),
            (6, Value::Fixed64(time)) => span.timestamp = time,
            (7, Value::Varint(duration)) => span.duration = duration,
            (8, Value::Bytes(message)) => span.local = read_endpoint(message),
            (9, Value::Bytes(message)) => span.remote = read_endpoint(message),
            (10, Value::Bytes(message)) => {
                elements.count()?;
                span.annotations.push(read_annotation(message));
            }
            (11, Value::Bytes(message)) => {
                elements.count()?;
                span.tags.push(read_tag(message));
            }
            _ => {}
        }
    }

    fields.finish()?;
    Ok(span)
}

fn read_endpoint(message: &[u8]) -> ZipkinEndpoint {
    let mut endpoint = ZipkinEndpoint::default();
    for field in Fields::new(message) {
        match (field.number, field.value) {
            (1, Value::Bytes(name)) => endpoint.service = decode_text(name),
            (2, Value::Bytes(ip)) => endpoint.ipv4 = <[u8; 4]>::try_from(ip).ok().map(IpAddr::from),
            (3, Value::Bytes(ip)) => {
                endpoint.ipv6 = <[u8; 16]>::try_from(ip).ok().map(IpAddr::from)
            }
            (4, Value::Varint(port)) => endpoint.port = u16::try_from(port).unwrap_or(0),
            _ => {}
        }
    }
    endpoint
}

fn read_annotation(message: &[u8]) -> (u64, String) {
    let mut annotation = (0, String::new());
    for field in Fields::new(message) {
        match (field.number, field.value) {
            (1, Value::Fixed64(time)) => annotation.0 = time,
            (2, Value::Bytes(value)) => annotation.1 = decode_text(value),
            _ => {}
        }
    }
    annotation
}

fn read_tag(message: &[u8]) -> (String, String) {
    let mut tag = (String::new(), String::new());
    for field in Fields::new(message) {
        match (field.number, field.value) {
            (1, Value::Bytes(key)) => tag.0 = decode_text(key),
            (2, Value::Bytes(value)) => tag.1 = decode_text(value),
            _ => {}
        }
    }
    tag
}
