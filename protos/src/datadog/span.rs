//! Translates spans, deriving names and kinds from the semantic conventions.

use std::borrow::Cow;

use opentelemetry_proto::tonic::{
    common::v1::{AnyValue, ArrayValue, KeyValue, any_value::Value},
    trace::v1::{
        Span, Status,
        span::{Event, Link, SpanKind},
    },
};

use super::{names::translate_name, tree::ValueTree};
use crate::{
    Budget,
    translate::{AttributeMap, ERROR, ElementCounter, OK},
};

/// Tags that hold JSON arrays, used by tracers without dedicated fields.
const LINKS: &str = "_dd.span_links";
const EVENTS: &str = "events";

/// The span's real service, when its service field names the remote peer.
const BASE_SERVICE: &str = "_dd.base_service";

/// A span as received.
pub(super) struct DatadogSpan<'t>(pub(super) &'t ValueTree<'t>);

impl DatadogSpan<'_> {
    /// Upper estimate of the memory needed to parse the links and events that tags hold as JSON.
    pub(super) fn embedded_json_memory(&self) -> usize {
        const MEMORY_PER_BYTE: usize = 64;
        let tags = self.0.get("meta").members().iter();
        let json = tags.filter(|(name, _)| matches!(name.text(), LINKS | EVENTS));
        json.map(|(_, value)| value.text().len() * MEMORY_PER_BYTE)
            .max()
            .unwrap_or(0)
    }

    fn tag(&self, name: &str) -> Option<&str> {
        match self.0.get("meta").get(name) {
            ValueTree::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The service that the span is grouped under.
    pub(super) fn service(&self) -> &str {
        let own = self.0.get("service").text();
        self.tag(BASE_SERVICE).unwrap_or(own)
    }

    /// The upper half of the trace ID, which only the first span of a chunk carries.
    pub(super) fn trace_id_high(&self) -> Option<u64> {
        u64::from_str_radix(self.tag("_dd.p.tid")?, 16).ok()
    }

    pub(super) fn priority(&self) -> Option<f64> {
        self.0.get("metrics").get("_sampling_priority_v1").double()
    }

    pub(super) fn into_otlp(self, trace_id_high: u64, priority: Option<f64>) -> Span {
        let span = self.0;
        let [trace_id, id, parent_id] =
            ["trace_id", "span_id", "parent_id"].map(|name| span.get(name).uint());
        let start = span.get("start").uint();
        let has_error = span.get("error").int() > 0;
        let kind = self.kind();
        let mut converted = Span {
            trace_id: full_trace_id(trace_id_high, trace_id),
            span_id: id.to_be_bytes().to_vec(),
            parent_span_id: match parent_id {
                0 => Vec::new(),
                id => id.to_be_bytes().to_vec(),
            },
            name: span.get("name").text().to_owned(),
            kind: kind.into(),
            start_time_unix_nano: start,
            end_time_unix_nano: start.saturating_add(span.get("duration").uint()),
            status: Some(Status {
                code: if has_error { ERROR } else { OK },
                ..Status::default()
            }),
            ..Span::default()
        };

        let mut attributes = vec![
            text_attribute("dd.span.Resource", span.get("resource").text()),
            text_attribute("datadog.span.id", id.to_string()),
            text_attribute("datadog.trace.id", trace_id.to_string()),
        ];
        if let Some(priority) = priority {
            attributes.push(text_attribute(
                "sampling.priority",
                format!("{priority:.6}"),
            ));
        }
        if self.tag(BASE_SERVICE).is_some() {
            attributes.push(text_attribute("service.name", span.get("service").text()));
        }

        converted.links = convert_links(span.get("span_links"));
        converted.events = convert_events(span.get("span_events"), typed_value);
        let plain_events = convert_events(span.get("events"), plain_value);
        converted.events.extend(plain_events);

        for (name, value) in span.get("meta").members() {
            if consume_special_tag(name.text(), value.text(), &mut converted) {
                continue;
            }
            let name = translate_name(name.text());
            attributes.push(match (value, value.value()) {
                (ValueTree::List(_) | ValueTree::Map(_), Some(value)) => (name.into_owned(), value),
                _ => text_attribute(&name, value.to_text()),
            });
        }
        for (name, value) in span.get("metrics").members() {
            if !name.text().is_empty() {
                // Protobuf omits zero values.
                let value = value.double().unwrap_or_default();
                let name = translate_name(name.text()).into_owned();
                attributes.push((name, Value::DoubleValue(value)));
            }
        }

        let mut attributes = AttributeMap::new(attributes);
        let is_caller = matches!(
            kind,
            SpanKind::Client | SpanKind::Producer | SpanKind::Consumer
        );
        if let Some(peer) = self.tag("peer.hostname")
            && is_caller
            && attributes.get("server.address").is_none()
        {
            attributes.put_text("server.address", peer);
        }
        self.apply_naming_conventions(&mut converted, &mut attributes);
        converted.attributes = attributes.into_inner();
        converted
    }

    fn kind(&self) -> SpanKind {
        match self.tag("span.kind") {
            Some("server") => SpanKind::Server,
            Some("client") => SpanKind::Client,
            Some("producer") => SpanKind::Producer,
            Some("consumer") => SpanKind::Consumer,
            Some("internal") => SpanKind::Internal,
            _ => match self.0.get("type").text() {
                "web" => SpanKind::Server,
                "http" => SpanKind::Client,
                _ => SpanKind::Unspecified,
            },
        }
    }

    /// Datadog span names identify the instrumentation library. For known libraries, derives the
    /// conventional span name.
    fn apply_naming_conventions(&self, span: &mut Span, attributes: &mut AttributeMap) {
        let tag = |name: &str| self.tag(name);
        let name = match self.0.get("name").text() {
            "servlet.request" | "http.request" | "web.request" => {
                let route = tag("http.route");
                tag("http.method").map(|method| join_names(method, ' ', route))
            }
            "spring.handler" => {
                span.kind = SpanKind::Internal.into();
                Some(self.0.get("resource").text().to_owned())
            }
            "postgresql.query" | "redis.query" => {
                let target_tags = ["db.instance", "db.namespace", "peer.hostname"];
                let target = target_tags
                    .into_iter()
                    .filter_map(tag)
                    .find(|target| !target.is_empty());
                let operation =
                    tag("db.operation").map(|operation| join_names(operation, ' ', target));
                let summary = tag("db.query.summary").map(str::to_owned);
                let kind = || tag("db.type").map(str::to_owned);
                summary.or(operation).or_else(kind)
            }
            "grpc.server" | "grpc.client" => {
                attributes.put_text("rpc.system.name", "grpc");
                let status = self.0.get("error").int();
                attributes.put_text("rpc.response.status_code", status.to_string());
                let (service, method) = self.call();
                if let Some(method) = method {
                    attributes.put_text("rpc.method", method);
                }
                if method.is_some() || !service.is_empty() {
                    attributes.put_text("rpc.service", service);
                }
                Some(join_names(service, '/', method)).filter(|name| !name.is_empty())
            }
            "aws.request" | "aws.command" => {
                attributes.put_text("rpc.system.name", "aws-api");
                let operation = tag("aws.operation");
                tag("aws.service").map(|service| join_names(service, '/', operation))
            }
            _ => None,
        };

        if let Some(name) = name {
            span.name = name;
        }
    }

    /// Returns the gRPC service and method. Each tracer stores them differently.
    fn call(&self) -> (&str, Option<&str>) {
        if let Some(method) = self.tag("rpc.method") {
            let service = self.tag("rpc.service").unwrap_or_default();
            return (service, Some(method).filter(|method| !method.is_empty()));
        }
        let path = self
            .tag("rpc.grpc.full_method")
            .or(self.tag("grpc.method.name"));
        let path = path.unwrap_or(self.0.get("resource").text());
        match path.trim_start_matches('/').split_once('/') {
            Some((service, method)) => (service, Some(method)),
            None if self.tag("grpc.method.name").is_some() => (path, None),
            None => ("", None),
        }
    }
}

/// Returns true if a tag should not become an attribute, because it is internal or was converted to
/// links or events.
fn consume_special_tag(name: &str, text: &str, span: &mut Span) -> bool {
    match name {
        "" | "_dd.span_events.has_exception" => true,
        LINKS if span.links.is_empty() => {
            let found = parse_embedded_json(text, convert_links);
            found.map(|found| span.links = found).is_some()
        }
        EVENTS if span.events.is_empty() => {
            let found = parse_embedded_json(text, |list| convert_events(list, plain_value));
            found.map(|found| span.events = found).is_some()
        }
        LINKS | EVENTS => true,
        _ => false,
    }
}

fn join_names(first: &str, between: char, second: Option<&str>) -> String {
    match second {
        Some(second) => format!("{first}{between}{second}"),
        None => first.to_owned(),
    }
}

fn text_attribute<'t>(name: &str, value: impl Into<Cow<'t, str>>) -> (String, Value) {
    let value = Value::StringValue(value.into().into_owned());
    (name.to_owned(), value)
}

pub(super) fn full_trace_id(high: u64, low: u64) -> Vec<u8> {
    [high.to_be_bytes(), low.to_be_bytes()].concat()
}

/// Parses a JSON array embedded in a tag.
fn parse_embedded_json<T>(
    json: &str,
    read: impl FnOnce(&ValueTree<'_>) -> Vec<T>,
) -> Option<Vec<T>> {
    // The caller's budget was checked against `embedded_json_memory`.
    let mut elements = ElementCounter::new(&Budget::default());
    let list = ValueTree::json(json, &mut elements).ok()?;
    Some(read(&list))
}

fn convert_links(list: &ValueTree<'_>) -> Vec<Link> {
    let links = list.elements().iter().map(|link| Link {
        trace_id: match link.get("trace_id") {
            // IDs that originated in OpenTelemetry are hexadecimal.
            ValueTree::Text(id) => {
                let id = u128::from_str_radix(id, 16).unwrap_or_default();
                id.to_be_bytes().to_vec()
            }
            id => full_trace_id(link.get("trace_id_high").uint(), id.uint()),
        },
        span_id: match link.get("span_id") {
            ValueTree::Text(id) => u64::from_str_radix(id, 16).unwrap_or_default(),
            id => id.uint(),
        }
        .to_be_bytes()
        .to_vec(),
        trace_state: link.get("tracestate").text().to_owned(),
        attributes: convert_attributes(link.get("attributes"), plain_value),
        flags: link.get("flags").uint() as u32,
        ..Link::default()
    });
    links.collect()
}

fn convert_events(list: &ValueTree<'_>, value: fn(&ValueTree<'_>) -> Option<Value>) -> Vec<Event> {
    let events = list.elements().iter().map(|event| Event {
        time_unix_nano: event.get("time_unix_nano").uint(),
        name: event.get("name").text().to_owned(),
        attributes: convert_attributes(event.get("attributes"), value),
        ..Event::default()
    });
    events.collect()
}

fn convert_attributes(
    map: &ValueTree<'_>,
    value: fn(&ValueTree<'_>) -> Option<Value>,
) -> Vec<KeyValue> {
    let pairs = map.members().iter();
    let pairs = pairs.filter_map(|(name, found)| Some((name.text().to_owned(), value(found)?)));
    AttributeMap::new(pairs.collect()).into_inner()
}

fn plain_value(value: &ValueTree<'_>) -> Option<Value> {
    value.value()
}

/// Converts a tagged union value.
fn typed_value(value: &ValueTree<'_>) -> Option<Value> {
    let get = |name: &str| value.get(name).value();
    match value.get("type").uint() {
        0 => Some(Value::StringValue(
            value.get("string_value").text().to_owned(),
        )),
        1 => Some(Value::BoolValue(
            matches!(value.get("bool_value"), ValueTree::Bool(true))
                || value.get("bool_value").uint() > 0,
        )),
        2 => get("int_value").or(Some(Value::IntValue(0))),
        3 => get("double_value").or(Some(Value::DoubleValue(0.0))),
        _ => {
            let values = value.get("array_value").get("values").elements().iter();
            let values = values.map(|value| AnyValue {
                value: typed_value(value),
            });
            Some(Value::ArrayValue(ArrayValue {
                values: values.collect(),
            }))
        }
    }
}
