//! Compares `accept` with the same filtering on decoded requests.

use proptest::prelude::*;

use super::*;
use crate::arbitrary;
use crate::otlp::metrics::v1::metric::Data;
use crate::otlp::metrics::v1::{Exemplar, Metric};
use crate::otlp::trace::v1::Span;
use crate::otlp::{
    ExportLogsServiceRequest, ExportMetricsServiceRequest, ExportTraceServiceRequest, Message,
};

fn is_id(id: &[u8], length: usize) -> bool {
    id.is_empty() || id.len() == length
}

fn is_good_span(span: &Span) -> bool {
    let is_set = |id: &[u8], length| id.len() == length && id.iter().any(|byte| *byte != 0);
    is_set(&span.trace_id, 16)
        && is_set(&span.span_id, 8)
        && is_id(&span.parent_span_id, 8)
        && span
            .links
            .iter()
            .all(|link| is_id(&link.trace_id, 16) && is_id(&link.span_id, 8))
}

/// Keeps only the valid data points of a metric.
fn retain_valid_points(metric: &mut Metric) {
    let is_valid = |exemplars: &[Exemplar]| {
        exemplars
            .iter()
            .all(|one| is_id(&one.trace_id, 16) && is_id(&one.span_id, 8))
    };
    match &mut metric.data {
        Some(Data::Gauge(data)) => data.data_points.retain(|point| is_valid(&point.exemplars)),
        Some(Data::Sum(data)) => data.data_points.retain(|point| is_valid(&point.exemplars)),
        Some(Data::Histogram(data)) => data.data_points.retain(|point| is_valid(&point.exemplars)),
        Some(Data::ExponentialHistogram(data)) => {
            data.data_points.retain(|point| is_valid(&point.exemplars));
        }
        Some(Data::Summary(_)) | None => {}
    }
}

/// Returns the decoded accepted request and the number of rejected items.
fn accepted_part<R: Message + Default>(signal: Signal, request: &R) -> (R, u64) {
    let body = request.encode_to_vec();
    let accepted = accept(signal, &body, &Budget::default()).unwrap();
    assert_eq!(accepted.rejected > 0, accepted.reason.is_some());
    let body = accepted.body.unwrap_or(body);
    let counts = check(signal, &body, &Budget::default()).unwrap();
    assert_eq!((counts.items, counts.invalid), (accepted.counts.items, 0));
    (R::decode(&body[..]).unwrap(), accepted.rejected)
}

proptest! {
    #[test]
    fn invalid_spans_are_dropped(request in arbitrary::traces()) {
        let (accepted_part, rejected) = accepted_part(Signal::Traces, &request);
        let all = |request: &ExportTraceServiceRequest| -> Vec<Span> {
            let scopes = request.resource_spans.iter().flat_map(|resource| &resource.scope_spans);
            scopes.flat_map(|scope| scope.spans.clone()).collect()
        };
        let (good, bad): (Vec<_>, Vec<_>) = all(&request).into_iter().partition(is_good_span);
        prop_assert_eq!(all(&accepted_part), good);
        prop_assert_eq!(rejected, bad.len() as u64);
    }

    #[test]
    fn invalid_log_records_are_dropped(request in arbitrary::logs()) {
        let (accepted_part, rejected) = accepted_part(Signal::Logs, &request);
        let all = |request: &ExportLogsServiceRequest| {
            let scopes = request.resource_logs.iter().flat_map(|resource| &resource.scope_logs);
            scopes.flat_map(|scope| scope.log_records.clone()).collect::<Vec<_>>()
        };
        let (good, bad): (Vec<_>, Vec<_>) = all(&request)
            .into_iter()
            .partition(|record| is_id(&record.trace_id, 16) && is_id(&record.span_id, 8));
        prop_assert_eq!(all(&accepted_part), good);
        prop_assert_eq!(rejected, bad.len() as u64);
    }

    #[test]
    fn invalid_data_points_are_dropped(request in arbitrary::metrics()) {
        let (accepted_part, rejected) = accepted_part(Signal::Metrics, &request);
        let mut good = request.clone();
        for scope in good.resource_metrics.iter_mut().flat_map(|one| &mut one.scope_metrics) {
            scope.metrics.retain(|metric| !metric.name.is_empty());
            scope.metrics.iter_mut().for_each(retain_valid_points);
        }
        let count = arbitrary::count_points;
        prop_assert_eq!(rejected, count(&request) - count(&good));
        prop_assert_eq!(count(&accepted_part), count(&good));
        let names = |request: &ExportMetricsServiceRequest| -> Vec<String> {
            let scopes = request.resource_metrics.iter().flat_map(|one| &one.scope_metrics);
            let metrics = scopes.flat_map(|scope| &scope.metrics);
            let metrics = metrics.filter(|metric| metric.data.as_ref().is_some_and(has_points));
            metrics.map(|metric| metric.name.clone()).collect()
        };
        prop_assert_eq!(names(&accepted_part), names(&good));
    }

    #[test]
    fn accepted_request_always_decodes(request in arbitrary::logs(), at in 0.0..1.0, byte in 0x80u8..) {
        let mut body = request.encode_to_vec();
        let at = (body.len() as f64 * at) as usize;
        if let Some(old) = body.get_mut(at) {
            *old = byte;
        }
        if let Ok(accepted) = accept(Signal::Logs, &body, &Budget::default()) {
            let accepted_part = accepted.body.as_deref().unwrap_or(&body);
            prop_assert!(ExportLogsServiceRequest::decode(accepted_part).is_ok());
        }
    }
}

fn has_points(data: &Data) -> bool {
    match data {
        Data::Gauge(data) => !data.data_points.is_empty(),
        Data::Sum(data) => !data.data_points.is_empty(),
        Data::Histogram(data) => !data.data_points.is_empty(),
        Data::ExponentialHistogram(data) => !data.data_points.is_empty(),
        Data::Summary(data) => !data.data_points.is_empty(),
    }
}

/// Builds a request with one span that has these fields.
fn span_request(span: &[u8]) -> Vec<u8> {
    let wrap =
        |number: u8, content: &[u8]| [&[number << 3 | 2, content.len() as u8], content].concat();
    wrap(1, &wrap(2, &wrap(2, span)))
}

#[test]
fn rejection_reasons_are_reported() {
    let trace = [&[0x0a, 16][..], &[1; 16]].concat();
    let span = [&[0x12, 8][..], &[1; 8]].concat();
    let zeros = [&[0x12, 8][..], &[0; 8]].concat();

    for (fields, message) in [
        (&[&trace[..], &span][..], None),
        (&[&span, &trace], None),
        (&[&trace], Some("a span has no span id")),
        (&[&trace, &trace], Some("a span has no span id")),
        (&[&trace, &zeros], Some("a span has no span id")),
        // The last value wins.
        (&[&trace, &span, &zeros], Some("a span has no span id")),
        (&[&trace, &zeros, &span], None),
        (&[&span], Some("a span has no trace id")),
        (
            &[&span, b"\x0a\x02ab"],
            Some("a trace id has 2 bytes, it must have 16"),
        ),
        (
            &[&trace, &span, b"\x22\x01a"],
            Some("a span id has 1 bytes, it must have 8"),
        ),
        (&[&trace, &span, b"\x22\x00"], None),
    ] {
        let accepted = accept(
            Signal::Traces,
            &span_request(&fields.concat()),
            &Budget::default(),
        );
        let accepted = accepted.unwrap();
        let reason = accepted.reason.map(|reason| reason.to_string());
        assert_eq!(reason.as_deref(), message, "{fields:x?}");
        assert_eq!(accepted.rejected, u64::from(message.is_some()));
        assert_eq!(accepted.body.is_some(), message.is_some());
    }
}

#[test]
fn invalid_utf8_is_replaced() {
    // Severity text and a nested attribute.
    let record = b"\x1a\x03a\xffb\x32\x0e\x0a\x02\xc3(\x12\x08\x2a\x06\x0a\x04\x0a\x02\xe2\x82";
    let accepted = accept(Signal::Logs, &span_request(record), &Budget::default()).unwrap();
    let valid = b"\x1a\x03a?b\x32\x0e\x0a\x02?(\x12\x08\x2a\x06\x0a\x04\x0a\x02??";
    assert_eq!(accepted.body, Some(span_request(valid)));
    assert_eq!((accepted.counts.items, accepted.rejected), (1, 0));
    let broken = &span_request(record)[..20];
    assert!(accept(Signal::Logs, broken, &Budget::default()).is_err());
}
