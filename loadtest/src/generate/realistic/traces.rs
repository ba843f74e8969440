//! Generates traces with random IDs, whose spans come from several pods.

use opentelemetry_proto::tonic::{
    collector::trace::v1::ExportTraceServiceRequest,
    trace::v1::{ResourceSpans, ScopeSpans, Span, Status, span::SpanKind},
};
use rand::{Rng, rngs::StdRng};

use super::{PodShare, ip_address, pick, random_id};
use crate::generate::{build_scope, integer_attribute, string_attribute, text};

const TRACE_SPANS_MAX: usize = 15;

pub(super) fn build_request(
    pods: Vec<PodShare>,
    time: u64,
    rng: &mut StdRng,
) -> ExportTraceServiceRequest {
    let items: usize = pods.iter().map(|pod| pod.items).sum();
    let mut spans: Vec<Span> = Vec::with_capacity(items);

    while spans.len() < items {
        let root = spans.len();
        let end = items.min(root + rng.random_range(1..=TRACE_SPANS_MAX));
        spans.push(Span {
            trace_id: random_id(rng, 16),
            start_time_unix_nano: time + rng.random_range(0..1_000_000_u64),
            end_time_unix_nano: time + rng.random_range(1_000_000..400_000_000_u64),
            ..server_span(rng)
        });
        for next in root + 1..end {
            let parent = rng.random_range(root..next);
            spans.push(build_child(&spans[parent], rng));
        }
    }

    // Spreads each trace over the pods, and keeps the traces in order within a pod.
    spans.sort_by_key(|span| usize::from(span.span_id[0]) % pods.len());
    let mut spans = spans.into_iter();
    let resources = pods.into_iter().map(|pod| ResourceSpans {
        resource: Some(pod.resource),
        scope_spans: vec![ScopeSpans {
            scope: Some(build_scope()),
            spans: spans.by_ref().take(pod.items).collect(),
            ..Default::default()
        }],
        ..Default::default()
    });
    ExportTraceServiceRequest {
        resource_spans: resources.collect(),
    }
}

fn build_child(parent: &Span, rng: &mut StdRng) -> Span {
    let start = rng.random_range(parent.start_time_unix_nano..=parent.end_time_unix_nano);
    let span = if rng.random_bool(0.5) {
        server_span(rng)
    } else {
        database_span(rng)
    };
    Span {
        trace_id: parent.trace_id.clone(),
        parent_span_id: parent.span_id.clone(),
        start_time_unix_nano: start,
        end_time_unix_nano: rng.random_range(start..=parent.end_time_unix_nano),
        ..span
    }
}

fn server_span(rng: &mut StdRng) -> Span {
    let route = pick(rng, &text::ROUTES);
    let failed = rng.random_bool(0.02);
    Span {
        span_id: random_id(rng, 8),
        name: format!("GET {route}"),
        kind: SpanKind::Server as i32,
        attributes: vec![
            string_attribute("http.request.method", "GET"),
            string_attribute("http.route", route),
            integer_attribute("http.response.status_code", if failed { 500 } else { 200 }),
            string_attribute(
                "url.path",
                route.replace("{id}", &text::random_hex(rng, 12)),
            ),
            string_attribute("url.scheme", "https"),
            string_attribute("server.address", "shop.example.com"),
            string_attribute("client.address", ip_address(rng)),
            integer_attribute("client.port", rng.random_range(30_000..60_000)),
            string_attribute(
                "user_agent.original",
                "Mozilla/5.0 (X11; Linux x86_64) Firefox/128.0",
            ),
            string_attribute("network.protocol.version", "1.1"),
            integer_attribute("thread.id", rng.random_range(1..64)),
        ],
        status: Some(Status {
            code: if failed { 2 } else { 0 },
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn database_span(rng: &mut StdRng) -> Span {
    let table = pick(rng, &text::SERVICES[..4]);
    let query = format!(
        "SELECT id, customer_id, status, created_at, updated_at FROM {table} \
         WHERE customer_id = $1 AND deleted_at IS NULL ORDER BY created_at DESC LIMIT $2"
    );
    Span {
        span_id: random_id(rng, 8),
        name: format!("SELECT {table}"),
        kind: SpanKind::Client as i32,
        attributes: vec![
            string_attribute("db.system.name", "postgresql"),
            string_attribute("db.namespace", "shop"),
            string_attribute("db.collection.name", table),
            string_attribute("db.query.text", query),
            integer_attribute("db.response.returned_rows", rng.random_range(0..200)),
            string_attribute("server.address", "postgres.shop.svc.cluster.local"),
            integer_attribute("thread.id", rng.random_range(1..64)),
        ],
        ..Default::default()
    }
}
