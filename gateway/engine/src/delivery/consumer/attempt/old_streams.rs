//! Gives requests of their own to the log streams that were already old when Corten accepted them.
//!
//! Loki rejects a line that is an hour behind its stream, but reports only a request's last stream.
//! The backlog of an outage does not count as old: it arrives in order, and must drain quickly.

use std::{
    collections::HashSet,
    time::{Duration, UNIX_EPOCH},
};

use protos::{LogRecord, Signal, loki};

use super::{progress::RequestProgress, sub_request::SubRequest};
use crate::{
    batch::log_times::record_timestamp,
    delivery::{
        PayloadFormat, Uplink,
        consumer::{QueueConsumer, window::merged_request::MergedRequest},
        payload_format::origin_identity,
    },
};

/// How far a line may be behind its stream: half of Loki's default `max_chunk_age`.
const LINE_AGE_MAX: Duration = Duration::from_secs(3600);

impl QueueConsumer {
    /// Whether the backend may reject old lines without reporting it.
    pub(crate) fn separates_old_streams(&self) -> bool {
        let sender = &self.sender;
        sender.payload_format.signal() == Signal::Logs
            && sender.destination.may_be_loki()
            && !self.settings.accepts_out_of_order
            && !sender.uplink_is(Uplink::is_corten)
    }

    /// Divides the pending lines so that no old stream shares a request.
    pub(crate) fn separate_old_streams(
        &self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
    ) {
        if !self.separates_old_streams() {
            return;
        }
        let old = find_old_streams(request);
        if old.is_empty() {
            return;
        }

        // A request without an item order is sent without recompression, so it gets none yet.
        let order = progress
            .order
            .clone()
            .unwrap_or_else(|| request.item_order().into());
        if order.only_origin(&(0..request.items())).is_some() {
            return;
        }
        request.prepare_streams();
        let shares_old_stream = |sub: &SubRequest| {
            order.only_origin(&sub.range).is_none()
                && order.contains(&sub.range, |_, stream| old.contains(&stream))
        };
        if !progress.pending().any(shares_old_stream) {
            return;
        }

        progress.order = Some(order);
        // Several OTLP resources can form one stream, so newer lines must not arrive first.
        for recent in progress.extract_pending(usize::MAX, |_, stream| !old.contains(&stream)) {
            progress.put_back(recent);
        }
        progress.separate_origins(|stream| old.contains(&stream));
    }
}

/// The streams or resources with a line that exceeded [`LINE_AGE_MAX`] when its record was accepted.
fn find_old_streams(request: &MergedRequest) -> HashSet<u64> {
    let mut old = HashSet::new();
    let mut record_streams = Vec::new();
    for (record, _) in request.spans() {
        let accepted = record.accepted_at.duration_since(UNIX_EPOCH);
        let limit = accepted.unwrap_or_default().saturating_sub(LINE_AGE_MAX);
        if request.lines_from >= limit {
            continue;
        }

        let limit = limit.as_nanos() as u64;
        let body = record.plain().unwrap_or_default();
        if request.payload_format == PayloadFormat::Loki {
            record_streams.push(PayloadFormat::Loki.order(&body));
            for stream in loki::streams(&body) {
                let mut times = stream.entries().map(|line| line.timestamp_nanoseconds());
                if times.any(|time| time < limit.cast_signed()) {
                    old.insert(origin_identity(stream.labels()));
                }
            }
        } else {
            for resource in protos::resources(&body) {
                let lines = resource.scopes().flat_map(|scope| scope.entries());
                let mut times = lines.map(LogRecord::new).filter_map(record_timestamp);
                if times.any(|time| time < limit) {
                    old.insert(origin_identity(resource.identity()));
                }
            }
        }
    }
    if record_streams.len() == request.entries.len() {
        // The frames can then be joined without decompressing them again.
        request.record_streams.get_or_init(|| record_streams);
    }
    old
}
