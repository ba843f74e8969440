//! Zipkin v1, where annotations determine a span's kind: for example, `cs` and `cr` mark a client.

use std::net::{IpAddr, Ipv4Addr};

use base64::{Engine, engine::general_purpose::STANDARD};
use opentelemetry_proto::tonic::{
    common::v1::{InstrumentationScope, any_value::Value},
    resource::v1::Resource,
    trace::v1::{
        Span, Status,
        span::{Event, SpanKind},
    },
};

use super::{NO_START, Options, ZipkinEndpoint, infer_type, to_nanoseconds};
use crate::{
    thrift::{Protocol, ThriftReader, ThriftType},
    translate::{
        AttributeMap, ERROR, ElementCounter, FormatError, OK, RequestBuilder, status_of_http,
    },
};

/// Service name for spans without one.
const UNKNOWN_SERVICE: &str = "unknown-service";

/// Tag that names the component of a local span.
const LOCAL_COMPONENT: &str = "lc";

/// A v1 span. Times are in Unix microseconds.
#[derive(Debug, Default)]
pub(super) struct V1Span {
    pub(super) trace_id: Vec<u8>,
    pub(super) id: Vec<u8>,
    pub(super) parent_id: Vec<u8>,
    pub(super) name: String,
    pub(super) timestamp: u64,
    pub(super) duration: u64,
    pub(super) annotations: Vec<(u64, String, ZipkinEndpoint)>,
    pub(super) tags: Vec<(String, Value, ZipkinEndpoint)>,
}

fn annotation_kind(annotation: &str) -> Option<SpanKind> {
    Some(match annotation {
        "cs" | "cr" => SpanKind::Client,
        "ss" | "sr" => SpanKind::Server,
        "ms" => SpanKind::Producer,
        "mr" => SpanKind::Consumer,
        _ => return None,
    })
}

impl V1Span {
    pub(super) fn add_to(
        mut self,
        spans: &mut RequestBuilder,
        options: Options,
    ) -> Result<(), FormatError> {
        self.annotations.retain(|(_, value, _)| !value.is_empty());
        let resource = endpoint_resource(&self.endpoint());
        let kinds = self
            .annotations
            .iter()
            .filter_map(|(_, value, _)| annotation_kind(value));
        let kind_of_span = kinds.clone().next().unwrap_or_default();
        let (start, end) = self.times();

        let events = self
            .annotations
            .into_iter()
            .filter(|(_, value, _)| annotation_kind(value).is_none());
        let events = events.map(|(time, name, _)| Event {
            time_unix_nano: to_nanoseconds(time),
            name,
            ..Event::default()
        });

        let tags = self.tags.into_iter().map(|(key, value, _)| {
            let key = if key == LOCAL_COMPONENT {
                "component".to_owned()
            } else {
                key
            };
            (
                key,
                if options.parse_string_tags {
                    infer_type(value)
                } else {
                    value
                },
            )
        });
        let mut tags = AttributeMap::new(tags.collect());
        let status = take_status(&mut tags);

        let (start, end) = match start {
            0 => {
                tags.put(NO_START, Value::BoolValue(true));
                (options.now, options.now)
            }
            _ => (to_nanoseconds(start), to_nanoseconds(end)),
        };
        let span = Span {
            trace_id: self.trace_id,
            span_id: self.id,
            parent_span_id: self.parent_id,
            name: self.name,
            kind: kind_of_span.into(),
            start_time_unix_nano: start,
            end_time_unix_nano: end,
            attributes: tags.into_inner(),
            events: events.collect(),
            status,
            ..Span::default()
        };
        spans.add(&resource, &InstrumentationScope::default(), &span)
    }

    /// Returns the start and end times, falling back to those of the annotations.
    fn times(&self) -> (u64, u64) {
        if self.timestamp > 0 {
            return (self.timestamp, self.timestamp.saturating_add(self.duration));
        }
        let times = self.annotations.iter().map(|(time, ..)| *time);
        (times.clone().min().unwrap_or(0), times.max().unwrap_or(0))
    }

    /// Returns the span's endpoint from its core annotations, or else its tags, or else its local
    /// component.
    fn endpoint(&self) -> ZipkinEndpoint {
        let is_named = |endpoint: &ZipkinEndpoint| !endpoint.service.is_empty();
        let annotations = self.annotations.iter();
        let mut ends =
            annotations.filter(|(_, value, end)| annotation_kind(value).is_some() && is_named(end));
        if let Some((_, _, endpoint)) = ends.next() {
            return endpoint.clone();
        }

        let by_tag = self
            .tags
            .iter()
            .rfind(|(_, _, endpoint)| is_named(endpoint));
        let by_tag = by_tag.map(|(_, _, endpoint)| endpoint.service.clone());
        let component = || {
            let (_, value, _) = self.tags.iter().rfind(|(key, ..)| key == LOCAL_COMPONENT)?;
            match value {
                Value::StringValue(name) if !name.is_empty() => Some(name.clone()),
                _ => None,
            }
        };

        ZipkinEndpoint {
            service: by_tag
                .or_else(component)
                .unwrap_or_else(|| UNKNOWN_SERVICE.to_owned()),
            ..ZipkinEndpoint::default()
        }
    }
}

fn endpoint_resource(endpoint: &ZipkinEndpoint) -> Resource {
    let mut attributes = AttributeMap::default();
    attributes.put_text("service.name", &*endpoint.service);
    for (name, address) in [("ipv4", endpoint.ipv4), ("ipv6", endpoint.ipv6)] {
        if let Some(address) = address {
            attributes.put_text(name, address.to_string());
        }
    }
    if endpoint.port > 0 {
        attributes.put_text("port", endpoint.port.to_string());
    }
    Resource {
        attributes: attributes.into_inner(),
        ..Resource::default()
    }
}

/// Derives the status from tags, in order of precedence: OpenCensus, OpenTelemetry, `error`, the
/// HTTP status.
fn take_status(tags: &mut AttributeMap) -> Option<Status> {
    let number = |value: Option<Value>| match value? {
        Value::IntValue(number) => i32::try_from(number).ok(),
        Value::StringValue(text) => text.parse().ok(),
        _ => None,
    };
    // In OpenCensus only 0 means success.
    let census = number(tags.remove("census.status_code"));
    let census = census.map(|code| if code == 0 { OK } else { ERROR });
    let census_message = tags.remove_text("census.status_description");
    let census_message = tags
        .remove_text("opencensus.status_description")
        .or(census_message);

    let otel = number(tags.remove("otel.status_code"));
    let otel_message = tags.remove_text("otel.status_description");
    let is_error = tags.remove("error").is_some();

    let (code, message) = match (census, otel) {
        (Some(code), _) => (code, census_message),
        (None, Some(code)) => (code, otel_message),
        (None, None) if is_error => (ERROR, census_message.or(otel_message)),
        (None, None) => {
            let code = number(tags.get("http.status_code").cloned())?;
            (
                status_of_http(code.into()),
                tags.text("http.status_message"),
            )
        }
    };
    let message = message.unwrap_or_default();
    Some(Status { message, code })
}

// === Thrift ===

/// Passes each Thrift span to `take`.
pub(super) fn read_thrift(
    body: &[u8],
    elements: &mut ElementCounter,
    mut take: impl FnMut(V1Span) -> Result<(), FormatError>,
) -> Result<(), FormatError> {
    ThriftReader::new(Protocol::Binary, body).structs(|reader| {
        elements.release();
        take(read_span(reader, elements)?)
    })
}

fn read_span(
    reader: &mut ThriftReader<'_>,
    elements: &mut ElementCounter,
) -> Result<V1Span, FormatError> {
    elements.count()?;
    let mut span = V1Span::default();
    let mut trace_id = [0; 2];
    reader.fields(|reader, number, kind| {
        match (number, kind) {
            (1, ThriftType::I64) => trace_id[1] = reader.integer(kind)?,
            (3, ThriftType::Bytes) => span.name = reader.text()?,
            (4, ThriftType::I64) => span.id = reader.integer(kind)?.to_be_bytes().to_vec(),
            (5, ThriftType::I64) => span.parent_id = reader.integer(kind)?.to_be_bytes().to_vec(),
            (6, ThriftType::List) => reader.structs(|reader| {
                elements.count()?;
                span.annotations.push(read_annotation(reader)?);
                Ok(())
            })?,
            (8, ThriftType::List) => reader.structs(|reader| {
                elements.count()?;
                span.tags.push(read_tag(reader)?);
                Ok(())
            })?,
            (10, ThriftType::I64) => span.timestamp = microseconds(reader.integer(kind)?),
            (11, ThriftType::I64) => span.duration = microseconds(reader.integer(kind)?),
            (12, ThriftType::I64) => trace_id[0] = reader.integer(kind)?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;

    span.trace_id = trace_id.map(i64::to_be_bytes).concat();
    Ok(span)
}

fn microseconds(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

fn read_annotation(
    reader: &mut ThriftReader<'_>,
) -> Result<(u64, String, ZipkinEndpoint), FormatError> {
    let mut time = 0;
    let mut value = String::new();
    let mut host = ZipkinEndpoint::default();
    reader.fields(|reader, number, kind| {
        match (number, kind) {
            (1, ThriftType::I64) => time = microseconds(reader.integer(kind)?),
            (2, ThriftType::Bytes) => value = reader.text()?,
            (3, ThriftType::Struct) => host = read_endpoint(reader)?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok((time, value, host))
}

fn read_endpoint(reader: &mut ThriftReader<'_>) -> Result<ZipkinEndpoint, FormatError> {
    let mut endpoint = ZipkinEndpoint::default();
    reader.fields(|reader, number, kind| {
        match (number, kind) {
            (1, ThriftType::I32) => {
                let bits = reader.integer(kind)?.to_be_bytes();
                let [.., a, b, c, d] = bits;
                let address = Ipv4Addr::new(a, b, c, d);
                endpoint.ipv4 = (!address.is_unspecified()).then_some(address.into());
            }
            // Ports above 32767 are encoded as negative numbers.
            (2, ThriftType::I16) => {
                let [.., high, low] = reader.integer(kind)?.to_be_bytes();
                endpoint.port = u16::from_be_bytes([high, low]);
            }
            (3, ThriftType::Bytes) => endpoint.service = reader.text()?,
            (4, ThriftType::Bytes) => {
                let bytes = <[u8; 16]>::try_from(reader.bytes()?);
                endpoint.ipv6 = bytes.ok().map(IpAddr::from);
            }
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok(endpoint)
}

fn read_tag(reader: &mut ThriftReader<'_>) -> Result<(String, Value, ZipkinEndpoint), FormatError> {
    let mut key = String::new();
    let mut value = &[][..];
    let mut type_of = 0;
    let mut host = ZipkinEndpoint::default();
    reader.fields(|reader, number, kind| {
        match (number, kind) {
            (1, ThriftType::Bytes) => key = reader.text()?,
            (2, ThriftType::Bytes) => value = reader.bytes()?,
            (3, ThriftType::I32) => type_of = reader.integer(kind)?,
            (4, ThriftType::Struct) => host = read_endpoint(reader)?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok((key, tag_value(type_of, value), host))
}

fn tag_value(type_of: i64, bytes: &[u8]) -> Value {
    let short = || Value::StringValue("<not enough bytes representing the number>".to_owned());
    let whole = |length: usize| {
        let bytes = bytes.get(..length)?.iter();
        let number = bytes.fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
        Some(number)
    };
    let integer =
        |length| whole(length).map_or_else(short, |number| Value::IntValue(number.cast_signed()));
    match type_of {
        0 => Value::BoolValue(bytes == [1]),
        1 => Value::StringValue(STANDARD.encode(bytes)),
        2 => integer(2),
        3 => integer(4),
        4 => integer(8),
        5 => whole(8).map_or_else(short, |bits| Value::DoubleValue(f64::from_bits(bits))),
        6 => Value::StringValue(String::from_utf8_lossy(bytes).into_owned()),
        _ => Value::StringValue(format!(
            "<unknown zipkin v1 binary annotation type ({type_of})>"
        )),
    }
}
