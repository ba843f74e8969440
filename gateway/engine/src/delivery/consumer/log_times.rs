//! The timestamps of log lines, which decide whether two requests may arrive in any order.

use protos::{LogRecord, Signal, loki};

use super::merged_request::MergedRequest;
use crate::delivery::payload_format::PayloadFormat;

/// The timestamps of a request's lines by item number, in Unix nanoseconds. Empty for other signals.
pub(super) fn line_timestamps(request: &MergedRequest) -> Vec<Option<u64>> {
    let mut timestamps = Vec::new();
    if request.payload_format.signal() != Signal::Logs {
        return timestamps;
    }

    for (record, span) in request.spans() {
        let body = record.plain().unwrap_or_default();
        if request.payload_format == PayloadFormat::Loki {
            let lines = loki::streams(&body).flat_map(|stream| stream.entries());
            timestamps.extend(lines.map(|line| Some(line.timestamp_nanoseconds().max(0) as u64)));
        } else {
            let scopes = protos::resources(&body).flat_map(|resource| resource.scopes());
            let lines = scopes.flat_map(|scope| scope.entries()).map(LogRecord::new);
            timestamps.extend(lines.map(record_timestamp));
        }
        timestamps.resize(span.end as usize, None);
    }
    timestamps
}

/// A record without either timestamp gets the backend's current time, so it is never late.
pub(in crate::delivery) fn record_timestamp(record: LogRecord<'_>) -> Option<u64> {
    match record.time_unix_nano() {
        0 => Some(record.observed_time_unix_nano()).filter(|time| *time > 0),
        time => Some(time),
    }
}
