//! Generates the spans of an HTTP server that queries a database.

use opentelemetry_proto::tonic::{
    collector::trace::v1::ExportTraceServiceRequest,
    trace::v1::{ResourceSpans, ScopeSpans, Span, Status, span},
};
use prost::Message;
use rand::{Rng, rngs::StdRng};

use super::{
    BASE_TIME, RequestProfile, build_resource, build_scope, integer_attribute, item_size,
    split_items, string_attribute, text,
};

/// Appends an encoded request to `out`.
pub(super) fn encode_request(profile: &RequestProfile, rng: &mut StdRng, out: &mut Vec<u8>) {
    let resource_spans = split_items(profile)
        .map(|items| ResourceSpans {
            resource: Some(build_resource(rng)),
            scope_spans: vec![ScopeSpans {
                scope: Some(build_scope()),
                spans: (0..items).map(|_| build_span(profile, rng)).collect(),
                ..Default::default()
            }],
            ..Default::default()
        })
        .collect();
    let request = ExportTraceServiceRequest { resource_spans };
    request.encode(out).expect("a Vec has room for any message");
}

fn build_span(profile: &RequestProfile, rng: &mut StdRng) -> Span {
    let route = text::ROUTES[rng.random_range(0..text::ROUTES.len())];
    let start = BASE_TIME + rng.random_range(0..1_000_000_000);
    let end = start + rng.random_range(100_000..400_000_000);
    let failed = rng.random_range(0..20) == 0;

    let mut record = Span {
        trace_id: vec![0; 16],
        span_id: vec![0; 8],
        parent_span_id: rng.random_range(1..u64::MAX).to_be_bytes().to_vec(),
        flags: 0x101,
        name: format!("GET {route}"),
        kind: span::SpanKind::Server as i32,
        start_time_unix_nano: start,
        end_time_unix_nano: end,
        attributes: vec![
            string_attribute("http.request.method", "GET"),
            string_attribute("http.route", route),
            integer_attribute("http.response.status_code", if failed { 500 } else { 200 }),
            string_attribute("url.scheme", "https"),
            string_attribute("server.address", "shop.example.com"),
            string_attribute(
                "client.address",
                format!("10.0.{}.{}", rng.random::<u8>(), rng.random::<u8>()),
            ),
            string_attribute(
                "user_agent.original",
                "Mozilla/5.0 (X11; Linux x86_64) Firefox/128.0",
            ),
            string_attribute("network.protocol.version", "1.1"),
            integer_attribute("thread.id", rng.random_range(1..64)),
        ],
        events: vec![span::Event {
            time_unix_nano: start + (end - start) / 2,
            name: "cache.lookup".into(),
            attributes: vec![string_attribute("cache.key", text::random_hex(rng, 16))],
            ..Default::default()
        }],
        status: Some(Status {
            code: if failed { 2 } else { 0 },
            ..Default::default()
        }),
        ..Default::default()
    };

    let statement = "db.query.text";
    let padding =
        item_size(profile, rng).saturating_sub(record.encoded_len() + statement.len() + 10);
    record.attributes.push(string_attribute(
        statement,
        text::random_sentence(rng, padding),
    ));
    record
}
