//! Gives [marked streams](crate::delivery::parking::stream_marks) requests of their own, and marks those
//! that Loki names.

use std::{collections::HashSet, sync::atomic::Ordering};

use protos::Signal;

use super::{
    progress::{ParkScope, RequestProgress},
    request_sender::RequestSender,
    sub_request::SubRequest,
};
use crate::delivery::{
    DeliveryVerdict, PayloadFormat, RetryCause,
    bisect::{item_order::ItemOrder, named_stream::find_named_origins},
    classify::loki::is_loki_error,
    consumer::window::merged_request::MergedRequest,
    parking::{LIMITED_PARKED, stream_marks::StreamMark},
};

impl RequestSender {
    /// Marks the streams that this request sends faster than Loki's default limit.
    pub(super) fn mark_fast_streams(&self, request: &MergedRequest) {
        let is_loki = match self.payload_format {
            PayloadFormat::Loki => true,
            PayloadFormat::Otlp(Signal::Logs) => self.is_loki.load(Ordering::Relaxed),
            _ => false,
        };
        if is_loki {
            let sizes = || {
                let bodies = request
                    .spans()
                    .filter_map(|(record, _)| record.plain().ok());
                bodies
                    .flat_map(|body| self.payload_format.stream_sizes(&body))
                    .collect()
            };
            let marks = &self.slot.pair.parked.marks;
            marks.record_sent(request.plain_bytes(), sizes);
        }
    }

    /// Divides the pending lines so that no marked stream shares a request. Those that Loki has named
    /// are marked for parking instead, where their requests delay no other stream.
    pub(crate) fn separate_streams(&self, request: &MergedRequest, progress: &mut RequestProgress) {
        let marks = &self.slot.pair.parked.marks;
        if marks.revision().is_none() {
            return;
        }

        // A request without an item order is sent without recompression, so it gets none yet.
        let order = progress
            .order
            .clone()
            .unwrap_or_else(|| request.item_order().into());
        let mut streams: Vec<u64> = order.origins(&(0..request.items())).collect();
        streams.dedup();
        let mut marked = marks.find(streams.into_iter());
        if marked.is_empty() {
            return;
        }

        progress.order = Some(order);
        if !self.slot.location.is_parked() {
            for (mark, scope) in [
                (StreamMark::Throttled, ParkScope::Origins),
                (StreamMark::Refused, ParkScope::OverLimit),
            ] {
                let has_mark = |_, stream| marked.get(&stream) == Some(&mark);
                for part in progress.extract_pending(usize::MAX, has_mark) {
                    progress.park(part, scope);
                }
            }
        }
        if self.slot.location.depth() < LIMITED_PARKED.depth() {
            let suspected = marked.extract_if(|_, mark| *mark == StreamMark::Suspected);
            progress
                .suspected_streams
                .extend(suspected.map(|(stream, _)| stream));
        }
        progress.separate_origins(|stream| marked.contains_key(&stream));
    }

    /// Updates the marks from the response to a sub-request. Returns whether it names a stream.
    pub(crate) fn update_marks(
        &self,
        verdict: &DeliveryVerdict,
        request: &MergedRequest,
        progress: &RequestProgress,
        sub: &SubRequest,
    ) -> bool {
        if self.payload_format.signal() != Signal::Logs {
            return false;
        }
        let marks = &self.slot.pair.parked.marks;
        if verdict.reached_storage()
            && marks.revision().is_some()
            && let Some(stream) = progress
                .order
                .as_ref()
                .and_then(|order| order.only_origin(&sub.range))
        {
            marks.record_delivered(stream);
        }
        if !is_loki_error(verdict.message()) {
            return false;
        }

        self.is_loki.store(true, Ordering::Relaxed);
        let mark = match verdict.retry_cause() {
            Some(RetryCause::Throttled) => StreamMark::Throttled,
            Some(RetryCause::Limited(_)) => StreamMark::Refused,
            _ => return false,
        };
        let order = progress
            .order
            .clone()
            .unwrap_or_else(|| request.item_order().into());
        // Older versions of Loki name no stream.
        let named: HashSet<u64> = match order.only_origin(&sub.range) {
            Some(stream) => [stream].into(),
            None => {
                let bodies = request
                    .spans()
                    .filter_map(|(record, _)| record.plain().ok());
                find_named_origins(self.payload_format, verdict.message(), bodies)
            }
        };
        let is_named = !named.is_empty();
        marks.mark(named, mark);
        is_named
    }
}

/// Removes the suspected streams from a shared sub-request that Loki has processed, and marks them for
/// parking, because the response does not show their outcome. Returns whether there were any.
pub(super) fn park_suspected(
    verdict: &DeliveryVerdict,
    progress: &mut RequestProgress,
    sub: &mut SubRequest,
) -> bool {
    let is_processed =
        verdict.reached_storage() || verdict.retry_cause().is_some_and(RetryCause::is_partial);
    let is_shared = |order: &ItemOrder| order.only_origin(&sub.range).is_none();
    if progress.suspected_streams.is_empty()
        || !is_processed
        || !progress.order.as_deref().is_some_and(is_shared)
    {
        return false;
    }
    let suspected = std::mem::take(&mut progress.suspected_streams);
    let part = progress.split_off(sub, |_, stream| suspected.contains(&stream));
    progress.suspected_streams = suspected;
    let Some(part) = part else { return false };
    progress.park(part, ParkScope::OverLimit);
    true
}
