//! The streams of a request of logs, each as a request of its own. Selecting every stream from its
//! whole record would take quadratic time.

use std::ops::Range;

use bytes::Bytes;
use protos::Fields;

use super::merged_request::MergedRequest;
use crate::delivery::PayloadFormat;

/// The field of a request that holds Loki's streams, or OTLP's resources.
const STREAMS_FIELD: u32 = 1;

/// The item numbers and the body of each stream, in the order of the request.
#[derive(Debug)]
pub(super) struct StreamBodies(Vec<(Range<u64>, Bytes)>);

impl StreamBodies {
    /// Returns `None` if a record is unreadable.
    pub(super) fn read(request: &MergedRequest) -> Option<Self> {
        let mut streams = Vec::new();
        let mut next = 0;
        for (record, span) in request.spans() {
            let plain = record.plain().ok()?;
            for field in Fields::new(&plain).filter(|field| field.number == STREAMS_FIELD) {
                let body = plain.slice_ref(field.raw);
                let runs = request.payload_format.runs(&record.metadata, &body);
                let items: u64 = runs.iter().map(|run| run.items).sum();
                streams.push((next..next + items, body));
                next += items;
            }
            if next != span.end {
                return None;
            }
        }
        Some(Self(streams))
    }

    /// The body of these items, which must be ascending.
    pub(super) fn select(&self, format: PayloadFormat, mut items: &[u64]) -> Bytes {
        let mut bodies = Vec::new();
        while let Some(&first) = items.first()
            && let Some((span, body)) = self.stream_of(first)
        {
            let (own, rest) = items.split_at(items.partition_point(|item| *item < span.end));
            bodies.push(if own.len() as u64 == span.end - span.start {
                body.clone()
            } else {
                format.select(body, |item| own.binary_search(&(span.start + item)).is_ok())
            });
            items = rest;
        }
        format.merge(&bodies)
    }

    fn stream_of(&self, item: u64) -> Option<&(Range<u64>, Bytes)> {
        self.0
            .get(self.0.partition_point(|(span, _)| span.end <= item))
    }
}
