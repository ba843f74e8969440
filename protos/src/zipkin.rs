//! Translates Zipkin spans to OTLP, matching the Collector's receiver.
//!
//! It reads v2 as JSON or protobuf, and v1 as JSON or Thrift. Unlike the Collector, it accepts
//! annotations that merely resemble encoded OTLP events, and derives a resource from every span
//! rather than only a service's first.

mod json;
mod proto;
mod resource;
mod v1;

use std::net::IpAddr;

use opentelemetry_proto::tonic::{
    common::v1::{InstrumentationScope, any_value::Value},
    resource::v1::Resource,
    trace::v1::{
        Span, Status,
        span::{Event, Link, SpanKind},
    },
};

use crate::{
    Budget, Translated, lenient,
    translate::{AttributeMap, ERROR, ElementCounter, FormatError, OK, RequestBuilder, UNSET},
};

/// Attribute that marks a span without a start time.
const NO_START: &str = "otel.zipkin.absentField.startTime";

/// Tag that names the attribute the service name came from.
const SERVICE_SOURCE: &str = "otlp.service.name.source";

/// Placeholder that the Collector uses for a resource without a service name.
const NO_SERVICE: &str = "OTLPResourceNoServiceName";

/// Maximum number of links read from tags.
const LINKS_MAX: usize = 128;

/// The format of a request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Version 1 in JSON.
    V1Json,
    /// Version 1 in Thrift.
    V1Thrift,
    /// Version 2 in JSON.
    V2Json,
    /// Version 2 in protobuf.
    V2Proto,
}

/// Translation options.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Whether to convert tags that look like numbers or booleans.
    pub parse_string_tags: bool,
    /// The current time, used for v1 spans without a timestamp.
    pub now: u64,
}

/// Translates a list of spans to an OTLP request, like [`translate`], but fails if any span is invalid.
///
/// # Errors
///
/// Fails if the body or a span is malformed, or `budget` is exceeded.
pub fn to_otlp(
    format: Format,
    body: &[u8],
    options: Options,
    budget: &Budget,
) -> Result<Vec<u8>, FormatError> {
    let translated = translate(format, body, options, budget)?;
    translated.reason.map_or(Ok(translated.body), Err)
}

/// Translates a list of spans to an OTLP request. Invalid spans are skipped and counted.
///
/// # Errors
///
/// Fails if the list is malformed, every span is invalid, or `budget` is exceeded.
pub fn translate(
    format: Format,
    body: &[u8],
    options: Options,
    budget: &Budget,
) -> Result<Translated, FormatError> {
    let mut elements = ElementCounter::new(budget);
    let mut spans = RequestBuilder::new(budget);
    let add_v1 = |spans: &mut RequestBuilder, span: Result<v1::V1Span, FormatError>| match span {
        Ok(span) => span.add_to(spans, options),
        Err(error) => spans.drop_item(error),
    };
    let add_v2 = |spans: &mut RequestBuilder, span: Result<ZipkinSpan, FormatError>| match span {
        Ok(span) => span.add_to(spans, options),
        Err(error) => spans.drop_item(error),
    };

    match format {
        Format::V1Json => json::read_v1(body, &mut elements, |span| add_v1(&mut spans, span)),
        Format::V1Thrift => {
            v1::read_thrift(body, &mut elements, |span| add_v1(&mut spans, Ok(span)))
        }
        Format::V2Json => json::read_v2(body, &mut elements, |span| add_v2(&mut spans, span)),
        Format::V2Proto => proto::read_v2(body, &mut elements, |span| add_v2(&mut spans, span)),
    }?;
    match spans.into_translated() {
        Translated {
            body,
            reason: Some(error),
            ..
        } if body.is_empty() => Err(error),
        translated => Ok(translated),
    }
}

/// A network endpoint.
#[derive(Clone, Debug, Default, PartialEq)]
struct ZipkinEndpoint {
    service: String,
    ipv4: Option<IpAddr>,
    ipv6: Option<IpAddr>,
    port: u16,
}

/// A v2 span. Times are in Unix microseconds.
#[derive(Debug, Default)]
struct ZipkinSpan {
    trace_id: Vec<u8>,
    id: Vec<u8>,
    parent_id: Vec<u8>,
    name: String,
    kind: SpanKind,
    timestamp: u64,
    duration: u64,
    local: ZipkinEndpoint,
    remote: ZipkinEndpoint,
    annotations: Vec<(u64, String)>,
    tags: Vec<(String, String)>,
}

impl ZipkinEndpoint {
    /// Adds the address and port under the given attribute names.
    fn describe(&self, attributes: &mut AttributeMap, [ip, port]: [&str; 2]) {
        for address in self.ipv4.iter().chain(&self.ipv6) {
            attributes.put_text(ip, address.to_string());
        }
        if self.port > 0 {
            attributes.put(port, Value::IntValue(self.port.into()));
        }
    }
}

impl ZipkinSpan {
    fn add_to(mut self, spans: &mut RequestBuilder, options: Options) -> Result<(), FormatError> {
        let pairs = std::mem::take(&mut self.tags).into_iter();
        let pairs = pairs.map(|(key, text)| (key, Value::StringValue(text)));
        let mut tags = AttributeMap::new(pairs.collect());
        let resource = resource_of(&self.local.service, &mut tags);
        // SDKs write both the old name and the new one.
        let mut scope = |old, new| {
            let old = tags.remove_text(old);
            tags.remove_text(new).or(old).unwrap_or_default()
        };
        let scope = InstrumentationScope {
            name: scope("otel.library.name", "otel.scope.name"),
            version: scope("otel.library.version", "otel.scope.version"),
            ..InstrumentationScope::default()
        };
        spans.add(&resource, &scope, &self.into_otlp(tags, options))
    }

    fn into_otlp(mut self, mut tags: AttributeMap, options: Options) -> Span {
        let trace_state = tags.remove_text("w3c.tracestate").unwrap_or_default();
        if self.kind == SpanKind::Unspecified
            && let Some(kind) = tags.remove_text("span.kind")
            && kind == "internal"
        {
            self.kind = SpanKind::Internal;
        }

        let status = take_status(&mut tags);
        let links = take_links(&mut tags);
        if options.parse_string_tags {
            let pairs = tags.into_inner().into_iter();
            let pairs = pairs.filter_map(|pair| Some((pair.key, infer_type(pair.value?.value?))));
            tags = AttributeMap::new(pairs.collect());
        }

        self.local
            .describe(&mut tags, ["net.host.ip", "net.host.port"]);
        if !self.remote.service.is_empty() {
            tags.put_text("peer.service", &*self.remote.service);
        }
        self.remote
            .describe(&mut tags, ["net.peer.ip", "net.peer.port"]);
        if self.timestamp == 0 {
            tags.put(NO_START, Value::BoolValue(true));
        }
        if self.parent_id == self.id {
            self.parent_id.clear();
        }

        Span {
            trace_id: self.trace_id,
            span_id: self.id,
            parent_span_id: self.parent_id,
            trace_state,
            name: self.name,
            kind: self.kind.into(),
            start_time_unix_nano: to_nanoseconds(self.timestamp),
            end_time_unix_nano: to_nanoseconds(self.timestamp.saturating_add(self.duration)),
            attributes: tags.into_inner(),
            events: self.annotations.into_iter().map(to_event).collect(),
            links,
            status,
            ..Span::default()
        }
    }
}

fn to_nanoseconds(microseconds: u64) -> u64 {
    lenient::timestamp(microseconds, lenient::MICROSECOND)
}

fn resource_of(service: &str, tags: &mut AttributeMap) -> Resource {
    let source = tags
        .remove_text(SERVICE_SOURCE)
        .filter(|source| !source.is_empty());
    let mut attributes = tags.take(resource::is_resource_tag);
    if !service.is_empty() && service != NO_SERVICE {
        attributes.put_text(source.as_deref().unwrap_or("service.name"), service);
    }
    Resource {
        attributes: attributes.into_inner(),
        ..Resource::default()
    }
}

fn take_status(tags: &mut AttributeMap) -> Option<Status> {
    let mut status = tags.remove_text("otel.status_code").map(|code| Status {
        // The Collector's spelling differs from the specification's.
        code: match code.as_str() {
            "STATUS_CODE_OK" | "OK" | "Ok" => OK,
            "STATUS_CODE_ERROR" | "ERROR" | "Error" => ERROR,
            _ => UNSET,
        },
        message: tags
            .remove_text("otel.status_description")
            .unwrap_or_default(),
    });
    // Any value marks an error; it is usually the error message.
    if let Some(error) = tags.text("error") {
        if error == "true" {
            tags.remove("error");
        }
        status.get_or_insert_default().code = ERROR;
    }
    status
}

/// Extracts links from tags such as `otlp.link.0`, formatted as
/// `trace id|span id|trace state|{attributes}|dropped attributes`.
fn take_links(tags: &mut AttributeMap) -> Vec<Link> {
    let mut links = Vec::new();
    for number in 0..LINKS_MAX {
        let key = format!("otlp.link.{number}");
        let Some(text) = tags.text(&key) else { break };
        if let Some(link) = parse_link(&text) {
            links.push(link);
            tags.remove(&key);
        }
    }
    links
}

fn parse_link(text: &str) -> Option<Link> {
    let mut parts = text.splitn(4, '|');
    let [trace_id, span_id, state] = [parts.next()?, parts.next()?, parts.next()?];
    let (attributes, dropped) = parse_attributes(parts.next()?)?;
    Some(Link {
        trace_id: json::parse_id(trace_id.trim_matches('"'), 16)?,
        span_id: json::parse_id(span_id.trim_matches('"'), 8)?,
        trace_state: state.to_owned(),
        attributes: attributes.into_inner(),
        dropped_attributes_count: dropped,
        ..Link::default()
    })
}

/// Parses `{attributes}|dropped attributes`. Strings in the attributes may contain `|`.
fn parse_attributes(text: &str) -> Option<(AttributeMap, u32)> {
    let (attributes, dropped) = text.rsplit_once('|')?;
    Some((json::attributes(attributes)?, dropped.parse().ok()?))
}

/// Converts an annotation, which is either a name or a Collector-encoded event:
/// `name|{attributes}|dropped attributes`.
fn to_event((time, text): (u64, String)) -> Event {
    let parts = text.split_once('|');
    let found = parts.and_then(|(name, rest)| Some((name.to_owned(), parse_attributes(rest)?)));
    let (name, (attributes, dropped)) = found.unwrap_or((text, Default::default()));
    Event {
        time_unix_nano: to_nanoseconds(time),
        name,
        attributes: attributes.into_inner(),
        dropped_attributes_count: dropped,
    }
}

/// Converts a string that looks like a number or boolean.
fn infer_type(value: Value) -> Value {
    let Value::StringValue(text) = value else {
        return value;
    };
    let digits = text.strip_prefix('-').unwrap_or(&text);
    let is_number =
        |digits: &str| !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit());
    let found = match digits.split_once('.') {
        _ if text == "true" || text == "false" => Some(Value::BoolValue(text == "true")),
        None if is_number(digits) => text.parse().ok().map(Value::IntValue),
        Some((whole, part)) if is_number(whole) && is_number(part) => {
            text.parse().ok().map(Value::DoubleValue)
        }
        _ => None,
    };
    found.unwrap_or(Value::StringValue(text))
}

#[cfg(test)]
mod tests;
