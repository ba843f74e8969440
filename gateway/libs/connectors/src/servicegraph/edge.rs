//! A request between two services. One side may not have arrived yet.

use std::time::Duration;

use protos::{
    Attribute, AttributeValue, Span,
    otlp::{
        ExportTraceServiceRequest, Message,
        resource::v1::Resource,
        trace::v1::{self, ResourceSpans, ScopeSpans, Status, span::SpanKind, status::StatusCode},
    },
};

use super::SERVICE_NAME;
use crate::labels::{INSTANCE, UniqueLabels, to_key_value};

pub(super) const MESSAGING: &str = "messaging_system";
pub(super) const DATABASE: &str = "database";
pub(super) const VIRTUAL: &str = "virtual_node";

pub(super) const TRACE_ID_BYTES: usize = 16;

/// The trace ID followed by the ID of the client span.
pub(super) type Key = [u8; 24];

pub(super) fn build_key(trace: &[u8], span: &[u8]) -> Key {
    let mut key = Key::default();
    let (trace_part, span_part) = key.split_at_mut(TRACE_ID_BYTES);
    for (part, id) in [(trace_part, trace), (span_part, span)] {
        part.iter_mut().zip(id).for_each(|(to, from)| *to = *from);
    }
    key
}

#[derive(Debug, Default)]
pub(super) struct ServiceEdge {
    /// The sequence number among pending edges, or 0 if the edge never waited.
    pub(super) number: u64,
    pub(super) since: u64,
    /// The revision of its first span.
    pub(super) revision: u64,
    pub(super) client: Option<EdgeSide>,
    pub(super) server: Option<EdgeSide>,
    /// The server name according to the client span, after the index of its peer attribute.
    pub(super) peer: Option<(usize, String)>,
    /// The connection type, which is empty for a direct request.
    pub(super) connection: &'static str,
    pub(super) has_failed: bool,
}

impl ServiceEdge {
    /// The estimated memory of a pending edge.
    pub(super) fn memory_size(&self) -> usize {
        let mut bytes =
            2 * size_of::<(Key, Self)>() + self.peer.as_ref().map_or(0, |(_, name)| name.len());
        for side in self.client.iter().chain(&self.server) {
            let labels = side
                .labels
                .iter()
                .map(|(name, value)| name.len() + value.len());
            bytes += side.service.len() + size_of_val(&side.labels[..]) + labels.sum::<usize>();
        }
        bytes
    }

    /// Encodes a request with one span, from which the same pending edge is derived.
    pub(super) fn encode_span(&self, key: &Key, peers: &[String]) -> Option<Vec<u8>> {
        let side = self.client.as_ref().or(self.server.as_ref())?;
        let kind = match (self.client.is_some(), self.connection == MESSAGING) {
            (true, false) => SpanKind::Client,
            (true, true) => SpanKind::Producer,
            (false, false) => SpanKind::Server,
            (false, true) => SpanKind::Consumer,
        };
        let text = |name: &str, value: &str| to_key_value(name, &AttributeValue::Text(value));

        let (trace_id, client_id) = key.split_at(TRACE_ID_BYTES);
        let span = v1::Span {
            trace_id: trace_id.to_vec(),
            // A client span is matched by the first of these, and a server span by the second.
            span_id: client_id.to_vec(),
            parent_span_id: client_id.to_vec(),
            kind: kind.into(),
            end_time_unix_nano: (side.seconds * 1e9).round() as u64,
            attributes: self
                .peer
                .iter()
                .map(|(index, name)| text(&peers[*index], name))
                .collect(),
            status: self.has_failed.then(|| Status {
                code: StatusCode::Error.into(),
                ..Status::default()
            }),
            ..v1::Span::default()
        };

        let mut attributes = vec![text(SERVICE_NAME, &side.service)];
        for (label, value) in &side.labels {
            let (_side, dimension) = label.split_once('_')?;
            attributes.push(text(dimension, value));
        }

        let resource_spans = vec![ResourceSpans {
            resource: Some(Resource {
                attributes,
                ..Resource::default()
            }),
            scope_spans: vec![ScopeSpans {
                spans: vec![span],
                ..ScopeSpans::default()
            }],
            ..ResourceSpans::default()
        }];
        Some(ExportTraceServiceRequest { resource_spans }.encode_to_vec())
    }

    /// The labels common to all metrics.
    pub(super) fn labels<'e>(&'e self, instance: Option<&'e str>) -> UniqueLabels<'e> {
        let mut labels = UniqueLabels::default();
        for (name, side) in [("client", &self.client), ("server", &self.server)] {
            let service = side.as_ref().map_or("", |side| side.service.as_str());
            labels.add_text(name, service);
        }
        labels.add_text("connection_type", self.connection);
        if let Some(instance) = instance {
            labels.add_text(INSTANCE, instance);
        }
        labels
    }
}

/// The client or server side of an edge.
#[derive(Debug)]
pub(super) struct EdgeSide {
    pub(super) service: String,
    pub(super) seconds: f64,
    pub(super) labels: Vec<(String, String)>,
    pub(super) has_parent: bool,
}

impl EdgeSide {
    /// Creates a side from a span. Resource attributes take precedence over span attributes.
    pub(super) fn new(
        is_client: bool,
        service: &str,
        span: Span<'_>,
        dimensions: &[String],
        sources: [&[Attribute<'_>]; 2],
    ) -> Self {
        let side = if is_client { "client" } else { "server" };
        let labels = dimensions.iter().filter_map(|name| {
            let value = find_first_value(std::slice::from_ref(name), &sources)?;
            Some((format!("{side}_{name}"), value))
        });
        let duration = span
            .end_time_unix_nano()
            .saturating_sub(span.start_time_unix_nano());
        Self {
            service: service.to_owned(),
            seconds: Duration::from_nanos(duration).as_secs_f64(),
            labels: labels.collect(),
            has_parent: span.parent_span_id().iter().any(|byte| *byte != 0),
        }
    }

    /// Creates a side that has no span.
    pub(super) fn silent(service: String, seconds: f64) -> Self {
        Self {
            service,
            seconds,
            labels: Vec::new(),
            has_parent: false,
        }
    }
}

/// Returns the value of the first of `names` that exists, from the first source that has it.
pub(super) fn find_first_value(names: &[String], sources: &[&[Attribute<'_>]]) -> Option<String> {
    names.iter().find_map(|name| {
        let mut attributes = sources.iter().flat_map(|source| source.iter());
        let found = attributes.find(|attribute| attribute.key == name)?;
        Some(found.value.to_text().into_owned())
    })
}
