//! Finds and removes items that backends would reject.

use std::fmt;

use crate::edit::edit;
use crate::field::{self, Fields};
use crate::metric::MetricKind;
use crate::{Metric, Signal};

/// Length of a trace ID in bytes.
const TRACE_ID: usize = 16;

/// Length of a span ID in bytes.
const SPAN_ID: usize = 8;

/// Why an item is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidReason {
    /// A trace ID has this wrong length.
    TraceId(usize),
    /// A span ID has this wrong length.
    SpanId(usize),
    /// A span's trace ID is missing or all zeros.
    NoTraceId,
    /// A span's ID is missing or all zeros.
    NoSpanId,
    /// A metric has no name.
    NoName,
}

impl fmt::Display for InvalidReason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (id, length, wanted) = match self {
            Self::NoTraceId => return formatter.write_str("a span has no trace id"),
            Self::NoSpanId => return formatter.write_str("a span has no span id"),
            Self::NoName => return formatter.write_str("a metric has no name"),
            Self::TraceId(length) => ("trace", length, TRACE_ID),
            Self::SpanId(length) => ("span", length, SPAN_ID),
        };
        write!(
            formatter,
            "a {id} id has {length} bytes, it must have {wanted}"
        )
    }
}

/// A request with its invalid items removed.
pub(super) struct FilteredRequest {
    pub(super) body: Vec<u8>,
    /// Number of removed items.
    pub(super) items: u64,
    /// Why the first item was removed.
    pub(super) reason: Option<InvalidReason>,
}

/// Removes invalid items from a validated request. Returns `None` if there are none.
pub(super) fn remove(signal: Signal, body: &[u8]) -> Option<FilteredRequest> {
    let mut items = 0;
    let mut reason = None;
    let mut refuse = |count: u64, cause: InvalidReason| {
        items += count;
        if count > 0 {
            reason.get_or_insert(cause);
        }
    };

    let body = edit(signal, body, |resource| {
        resource.each(&mut |scope| {
            scope.each(&mut |entry| {
                let fault = match signal {
                    Signal::Logs => check_ids(entry.bytes(), 9, 10),
                    Signal::Traces => check_span(entry.bytes()),
                    Signal::Metrics => {
                        let metric = Metric::new(entry.bytes());
                        if metric.name().is_empty() {
                            refuse(metric.count_points(), InvalidReason::NoName);
                            return entry.remove();
                        }
                        let exemplars = metric.kind().and_then(MetricKind::exemplars);
                        return entry.each(&mut |point| {
                            let number = exemplars.unwrap_or_default();
                            let mut all = field::all(point.bytes(), number);
                            if let Some(fault) = all.find_map(|one| check_ids(one, 5, 4)) {
                                refuse(1, fault);
                                point.remove();
                            }
                        });
                    }
                };
                if let Some(fault) = fault {
                    refuse(1, fault);
                    entry.remove();
                }
            });
        });
    })?;

    Some(FilteredRequest {
        body,
        items,
        reason,
    })
}

fn check_span(span: &[u8]) -> Option<InvalidReason> {
    let is_set = |number| field::bytes(span, number).is_some_and(|id| id.iter().any(|b| *b != 0));
    check_ids(span, 1, 2)
        .or_else(|| check_ids(span, 1, 4))
        .or_else(|| field::all(span, 13).find_map(|link| check_ids(link, 1, 2)))
        .or_else(|| (!is_set(1)).then_some(InvalidReason::NoTraceId))
        .or_else(|| (!is_set(2)).then_some(InvalidReason::NoSpanId))
}

/// Checks the lengths of the IDs in the given fields.
fn check_ids(message: &[u8], trace: u32, span: u32) -> Option<InvalidReason> {
    Fields::new(message).find_map(|field| {
        let length = field.value.bytes()?.len();
        let is_invalid =
            |number, expected| field.number == number && length != 0 && length != expected;
        match (is_invalid(trace, TRACE_ID), is_invalid(span, SPAN_ID)) {
            (true, _) => Some(InvalidReason::TraceId(length)),
            (_, true) => Some(InvalidReason::SpanId(length)),
            _ => None,
        }
    })
}
