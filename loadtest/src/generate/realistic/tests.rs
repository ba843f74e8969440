//! Tests of the properties that samplers, converters and compressors depend on.

use std::collections::HashSet;

use opentelemetry_proto::tonic::collector::{
    metrics::v1::ExportMetricsServiceRequest, trace::v1::ExportTraceServiceRequest,
};

use super::*;
use crate::{BodyEncoding, CheckLevel, DeliveredItems, generate::BASE_TIME};

const ITEMS: u64 = 500;

fn encode_body(signal: Signal, stream: u32, turn: u64) -> Vec<u8> {
    let first = ItemNumber {
        run: 1,
        stream,
        sequence: turn * ITEMS,
    };
    encode_request(
        &RequestProfile::new(signal, ITEMS as usize),
        first,
        BASE_TIME,
    )
    .split_off(HEADROOM)
}

#[test]
fn requests_are_deterministic_and_compressible() {
    for (signal, ratios) in [
        (Signal::Logs, 4..9),
        (Signal::Traces, 6..12),
        (Signal::Metrics, 8..20),
    ] {
        let plain = encode_body(signal, 0, 0);
        assert!(plain == encode_body(signal, 0, 0), "{signal}");
        let delivered = DeliveredItems::read(signal, &plain, CheckLevel::Skim).unwrap();
        assert_eq!(delivered.items, ITEMS);
        let ratio = plain.len() / BodyEncoding::Gzip.compress(&plain).unwrap().len();
        assert!(ratios.contains(&ratio), "{signal}: gzip ratio {ratio}");
    }
}

#[test]
fn traces_have_several_spans_and_uniform_ids() {
    let bodies: Vec<u8> = (0..20)
        .flat_map(|turn| encode_body(Signal::Traces, 0, turn))
        .collect();
    let resources = ExportTraceServiceRequest::decode(&bodies[..])
        .unwrap()
        .resource_spans;
    let spans = || {
        resources
            .iter()
            .flat_map(|resource| &resource.scope_spans[0].spans)
    };
    let traces: HashSet<_> = spans().map(|span| &span.trace_id).collect();
    assert!((1100..1400).contains(&traces.len()), "{}", traces.len());
    assert_eq!(
        spans()
            .filter(|span| span.parent_span_id.is_empty())
            .count(),
        traces.len()
    );
    for byte in 0..16_usize {
        let percent = 100 * traces.iter().filter(|id| id[byte] < 26).count() / traces.len();
        assert!((7..14).contains(&percent), "byte {byte}: {percent}%");
    }
}

#[test]
fn pods_recur_only_within_their_stream() {
    let pod = |stream, turn| {
        let request =
            ExportMetricsServiceRequest::decode(&encode_body(Signal::Metrics, stream, turn)[..]);
        request.unwrap().resource_metrics.remove(0).resource
    };
    assert_eq!(pod(0, 0), pod(0, REQUESTS_PER_CYCLE));
    assert_ne!(pod(0, 0), pod(0, 1));
    assert_ne!(pod(0, 0), pod(1, 0));
}
