//! Translates Jaeger spans to OTLP, matching the Collector's receiver.
//!
//! Clients send protobuf over gRPC, Thrift over HTTP, or Thrift in UDP packets to an agent. All are
//! read into one intermediate span type.

mod proto;
mod thrift;

pub use crate::thrift::Protocol;
pub use proto::from_proto;
pub use thrift::{from_agent, from_thrift};

use opentelemetry_proto::tonic::{
    common::v1::{InstrumentationScope, any_value::Value},
    resource::v1::Resource,
    trace::v1::{
        Span, Status,
        span::{Event, Link, SpanKind},
    },
};

use crate::translate::{
    AttributeMap, ERROR, FormatError, OK, RequestBuilder, ResourceId, UNSET, status_of_http,
};

/// Placeholder that the Collector uses for a resource without a service name.
const NO_SERVICE: &str = "OTLPResourceNoServiceName";

/// The process that produced a batch.
#[derive(Clone, Debug, Default)]
struct JaegerProcess {
    service: String,
    tags: AttributeMap,
}

/// A Jaeger span.
#[derive(Debug, Default)]
struct JaegerSpan {
    trace_id: Vec<u8>,
    span_id: Vec<u8>,
    /// `None` if the parent is given only by references.
    parent_id: Option<Vec<u8>>,
    name: String,
    references: Vec<SpanReference>,
    start: u64,
    end: u64,
    is_sampled: bool,
    tags: AttributeMap,
    logs: Vec<(u64, AttributeMap)>,
}

/// The sampled flag.
const SAMPLED: u64 = 1;

/// A reference to another span.
#[derive(Debug, Default)]
struct SpanReference {
    trace_id: Vec<u8>,
    span_id: Vec<u8>,
    is_parent: bool,
}

impl JaegerProcess {
    fn resource(&self) -> Resource {
        if self.service == NO_SERVICE {
            return Resource::default();
        }
        let mut attributes = self.tags.clone();
        if !self.service.is_empty() {
            attributes.put_text("service.name", &*self.service);
        }
        if attributes.get("host.name").is_none()
            && let Some(name) = attributes.remove("hostname")
        {
            attributes.put("host.name", name);
        }
        if attributes.get("opencensus.exporterversion").is_none()
            && let Some(version) = attributes.remove_text("jaeger.version")
        {
            attributes.put_text("opencensus.exporterversion", format!("Jaeger-{version}"));
        }
        Resource {
            attributes: attributes.into_inner(),
            ..Resource::default()
        }
    }
}

impl JaegerSpan {
    fn add_to(
        mut self,
        spans: &mut RequestBuilder,
        resource: ResourceId,
    ) -> Result<(), FormatError> {
        let scope = match self.tags.remove_text("otel.scope.name") {
            Some(name) => InstrumentationScope {
                name,
                version: self
                    .tags
                    .remove_text("otel.scope.version")
                    .unwrap_or_default(),
                ..InstrumentationScope::default()
            },
            None => InstrumentationScope::default(),
        };
        let scope = spans.scope(resource, &scope)?;
        spans.push(scope, &self.into_otlp())
    }

    fn into_otlp(mut self) -> Span {
        let kind = match self.tags.remove_text("span.kind").as_deref() {
            Some("client") => SpanKind::Client,
            Some("server") => SpanKind::Server,
            Some("producer") => SpanKind::Producer,
            Some("consumer") => SpanKind::Consumer,
            Some("internal") => SpanKind::Internal,
            _ => SpanKind::Unspecified,
        };
        let status = take_status(&mut self.tags, kind);
        let trace_state = self.tags.remove_text("w3c.tracestate").unwrap_or_default();
        let parent_span_id = self.parent();
        let others = self.references.into_iter();
        let others = others.filter(|other| !other.is_parent || other.span_id != parent_span_id);

        Span {
            trace_id: self.trace_id,
            span_id: self.span_id,
            trace_state,
            name: self.name,
            kind: kind.into(),
            start_time_unix_nano: self.start,
            end_time_unix_nano: self.end,
            attributes: self.tags.into_inner(),
            events: self.logs.into_iter().map(to_event).collect(),
            links: others.map(to_link).collect(),
            flags: self.is_sampled.into(),
            status,
            parent_span_id,
            ..Span::default()
        }
    }

    /// Returns the explicit parent, or else a reference in the same trace, preferring `CHILD_OF`.
    fn parent(&self) -> Vec<u8> {
        let same = || {
            let references = self.references.iter();
            references.filter(|reference| reference.trace_id == self.trace_id)
        };
        let parent = || {
            let child_of = same().find(|reference| reference.is_parent);
            Some(child_of.or_else(|| same().next())?.span_id.clone())
        };
        self.parent_id.clone().or_else(parent).unwrap_or_default()
    }
}

/// Placeholder for a tag value of an unknown type.
fn unknown_value(number: impl std::fmt::Display) -> Value {
    Value::StringValue(format!("<Unknown Jaeger TagType {number}>"))
}

fn to_event((time, mut fields): (u64, AttributeMap)) -> Event {
    Event {
        time_unix_nano: time,
        name: fields.remove_text("event").unwrap_or_default(),
        attributes: fields.into_inner(),
        ..Event::default()
    }
}

fn to_link(reference: SpanReference) -> Link {
    let kind = if reference.is_parent {
        "child_of"
    } else {
        "follows_from"
    };
    let mut attributes = AttributeMap::default();
    attributes.put_text("opentracing.ref_type", kind);
    Link {
        trace_id: reference.trace_id,
        span_id: reference.span_id,
        attributes: attributes.into_inner(),
        ..Link::default()
    }
}

/// Derives the status from tags, in order of precedence: `error`, `otel.status_code`, the HTTP
/// status.
fn take_status(tags: &mut AttributeMap, kind: SpanKind) -> Option<Status> {
    const HTTP_MESSAGE: &str = "http.status_message";
    let is_error = tags.get("error") == Some(&Value::BoolValue(true));
    if is_error {
        tags.remove("error");
        let message = tags.remove_text("otel.status_description");
        let message = message.or_else(|| tags.text(HTTP_MESSAGE));
        tags.remove("otel.status_code");
        return Some(Status {
            code: ERROR,
            message: message.unwrap_or_default(),
        });
    }

    if let Some(code) = tags.remove_text("otel.status_code") {
        return Some(Status {
            code: match code.to_ascii_uppercase().as_str() {
                "OK" => OK,
                "ERROR" => ERROR,
                _ => UNSET,
            },
            message: tags
                .remove_text("otel.status_description")
                .unwrap_or_default(),
        });
    }

    let code = tags.get("http.status_code");
    let code = match code.or_else(|| tags.get("http.response.status_code"))? {
        Value::IntValue(code) => *code,
        Value::StringValue(code) => code.parse().ok()?,
        _ => return None,
    };
    // A 4xx response is not an error for a server span.
    let is_client_error = kind == SpanKind::Server && (400..500).contains(&code);
    let code = if is_client_error {
        UNSET
    } else {
        status_of_http(code)
    };
    let message = tags.text(HTTP_MESSAGE).unwrap_or_default();
    (code != UNSET).then_some(Status { code, message })
}

#[cfg(test)]
mod tests;
