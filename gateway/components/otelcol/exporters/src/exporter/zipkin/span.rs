//! Translates a span to Zipkin's model, with the tags that Zipkin receivers translate back.

use std::{collections::BTreeMap, net::IpAddr};

use protos::{
    otlp::trace::v1::{Span, span::Event},
    write,
};
use serde_json::{Value as Json, json};

use crate::{
    item::ItemContext,
    records::EncodeError,
    value::{hex_id, span_duration, span_kind, span_status, to_map, to_text, without_empty},
};

/// The resource attributes that can name the service, in order of preference.
const SERVICE_KEYS: [&str; 4] = [
    "service.name",
    "faas.name",
    "k8s.deployment.name",
    "process.executable.name",
];

/// Zipkin's kinds, by their number in protobuf.
const KINDS: [&str; 5] = ["", "CLIENT", "SERVER", "PRODUCER", "CONSUMER"];

type Tags = BTreeMap<String, String>;

pub(crate) struct ZipkinSpan<'a> {
    span: &'a Span,
    kind: usize,
    /// In microseconds. Zero means unknown, so shorter spans are rounded up.
    duration: u64,
    local: ZipkinEndpoint,
    remote: ZipkinEndpoint,
    tags: Tags,
}

struct ZipkinEndpoint {
    service: String,
    address: Option<IpAddr>,
    port: u16,
}

impl<'a> ZipkinSpan<'a> {
    pub(crate) fn new(
        span: &'a Span,
        context: &ItemContext<'_>,
        default_service: &str,
    ) -> Result<Self, EncodeError> {
        if hex_id(&span.trace_id).len() != 32 || hex_id(&span.span_id).len() != 16 {
            return Err(EncodeError::Invalid(
                "the span has no valid trace ID or span ID",
            ));
        }

        let mut tags = span_tags(span, context);
        let mut service = default_service.to_owned();
        if let Some((key, name)) = SERVICE_KEYS
            .iter()
            .find_map(|key| context.resource.get_key_value(*key))
        {
            service = to_text(name).into_owned();
            tags.remove(key);
            if key != SERVICE_KEYS[0] {
                tags.insert("otlp.service.name.source".to_owned(), key.clone());
            }
        }

        let local = ZipkinEndpoint {
            service,
            address: take_tag(&mut tags, &["network.local.address", "net.host.ip"]),
            port: take_tag(&mut tags, &["net.host.port"]).unwrap_or(0),
        };
        let remote = ZipkinEndpoint {
            service: take_tag(&mut tags, &["service.peer.name", "peer.service"])
                .unwrap_or_default(),
            address: take_tag(&mut tags, &["network.peer.address", "net.peer.ip"]),
            port: take_tag(&mut tags, &["net.peer.port"]).unwrap_or(0),
        };

        let kind = KINDS
            .iter()
            .position(|kind| kind.eq_ignore_ascii_case(span_kind(span)));
        let duration = match span_duration(span) {
            0 => 0,
            nanoseconds => (nanoseconds / 1000).max(1),
        };
        Ok(Self {
            span,
            kind: kind.unwrap_or(0),
            duration,
            local,
            remote,
            tags,
        })
    }

    pub(crate) fn to_json(&self) -> Json {
        let span = self.span;
        let event = |event: &Event| json!({ "timestamp": self.time_of(event), "value": event_annotation(event) });
        without_empty(json!({
            "traceId": hex_id(&span.trace_id),
            "parentId": hex_id(&span.parent_span_id),
            "id": hex_id(&span.span_id),
            "kind": KINDS[self.kind],
            "name": span.name,
            "timestamp": span.start_time_unix_nano / 1000,
            "duration": self.duration,
            "localEndpoint": self.local.to_json(),
            "remoteEndpoint": self.remote.to_json(),
            "annotations": Json::from_iter(span.events.iter().map(event)),
            "tags": self.tags,
        }))
    }

    /// Encodes a `zipkin.proto3.ListOfSpans` with this span.
    pub(crate) fn to_protobuf(&self) -> Vec<u8> {
        let span = self.span;
        let mut out = Vec::new();
        write::bytes(&mut out, 1, &span.trace_id);
        if !hex_id(&span.parent_span_id).is_empty() {
            write::bytes(&mut out, 2, &span.parent_span_id);
        }
        write::bytes(&mut out, 3, &span.span_id);
        write::varint(&mut out, 4, self.kind as u64);
        write::bytes(&mut out, 5, span.name.as_bytes());
        write::fixed64(&mut out, 6, span.start_time_unix_nano / 1000);
        write::varint(&mut out, 7, self.duration);
        write::bytes(&mut out, 8, &self.local.to_protobuf());
        write::bytes(&mut out, 9, &self.remote.to_protobuf());
        for event in &span.events {
            let mut entry = Vec::new();
            write::fixed64(&mut entry, 1, self.time_of(event));
            write::bytes(&mut entry, 2, event_annotation(event).as_bytes());
            write::bytes(&mut out, 10, &entry);
        }
        for (key, value) in &self.tags {
            let mut entry = Vec::new();
            write::bytes(&mut entry, 1, key.as_bytes());
            write::bytes(&mut entry, 2, value.as_bytes());
            write::bytes(&mut out, 11, &entry);
        }
        let mut list = Vec::new();
        write::bytes(&mut list, 1, &out);
        list
    }

    /// The time of an annotation in microseconds. Zipkin requires one.
    fn time_of(&self, event: &Event) -> u64 {
        match event.time_unix_nano {
            0 => self.span.start_time_unix_nano / 1000,
            time => time / 1000,
        }
    }
}

impl ZipkinEndpoint {
    fn to_json(&self) -> Json {
        without_empty(json!({
            "serviceName": self.service,
            "ipv4": self.address.filter(IpAddr::is_ipv4),
            "ipv6": self.address.filter(IpAddr::is_ipv6),
            "port": self.port,
        }))
    }

    fn to_protobuf(&self) -> Vec<u8> {
        let mut out = Vec::new();
        write::bytes(&mut out, 1, self.service.as_bytes());
        match self.address {
            Some(IpAddr::V4(address)) => write::bytes(&mut out, 2, &address.octets()),
            Some(IpAddr::V6(address)) => write::bytes(&mut out, 3, &address.octets()),
            None => {}
        }
        write::varint(&mut out, 4, self.port.into());
        out
    }
}

/// Removes and returns the first of these tags that has a valid value.
fn take_tag<T: std::str::FromStr>(tags: &mut Tags, keys: &[&str]) -> Option<T> {
    keys.iter().find_map(|key| {
        let value = tags.get(*key)?.parse().ok()?;
        tags.remove(*key);
        Some(value)
    })
}

fn span_tags(span: &Span, context: &ItemContext<'_>) -> Tags {
    let own = to_map(&span.attributes);
    let attributes = context
        .resource
        .iter()
        .chain(&context.scope_attributes)
        .chain(&own);
    let mut tags: Tags = attributes
        .map(|(key, value)| (key.clone(), to_text(value).into_owned()))
        .collect();
    // Zipkin shows a span as failed if it has this tag with any value.
    tags.remove("error");

    let (code, error, description) = match span_status(span) {
        ("Error", message) => ("ERROR", "true", message),
        ("Ok", message) => ("OK", "", message),
        _ => ("", "", ""),
    };
    let kind = if span_kind(span) == "Internal" {
        "internal"
    } else {
        ""
    };
    for (key, value) in [
        ("error", error),
        ("otel.status_code", code),
        ("otel.status_description", description),
        ("otel.library.name", context.scope.name.as_str()),
        ("otel.library.version", context.scope.version.as_str()),
        ("span.kind", kind),
        ("w3c.tracestate", span.trace_state.as_str()),
    ] {
        if !value.is_empty() {
            tags.insert(key.to_owned(), value.to_owned());
        }
    }

    for (index, link) in span.links.iter().enumerate() {
        let trace = hex_id(&link.trace_id);
        let id = hex_id(&link.span_id);
        let attributes = Json::from(to_map(&link.attributes));
        let state = &link.trace_state;
        let dropped = link.dropped_attributes_count;
        tags.insert(
            format!("otlp.link.{index}"),
            format!("{trace}|{id}|{state}|{attributes}|{dropped}"),
        );
    }
    tags
}

fn event_annotation(event: &Event) -> String {
    let name = &event.name;
    let dropped = event.dropped_attributes_count;
    if event.attributes.is_empty() && dropped == 0 {
        return name.clone();
    }
    format!("{name}|{}|{dropped}", Json::from(to_map(&event.attributes)))
}
