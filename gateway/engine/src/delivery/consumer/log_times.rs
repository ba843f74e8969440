//! The timestamps of log lines, which decide whether two requests may arrive in any order.

use std::collections::HashMap;

use bytes::Bytes;
use protos::{LogRecord, Signal, loki};
use xxhash_rust::xxh3::xxh3_64;

use super::merged_request::MergedRequest;
use crate::delivery::payload_format::{LOGS_BEHIND_MAX, PayloadFormat};

/// The oldest and newest timestamp of each resource in a request, in Unix nanoseconds.
#[derive(Debug, Default)]
pub(super) struct LogTimeRanges(HashMap<u64, (u64, u64)>);

impl LogTimeRanges {
    pub(super) fn from_bodies(bodies: impl Iterator<Item = Bytes>) -> Self {
        let mut ranges = HashMap::new();
        for body in bodies {
            for resource in protos::resources(&body) {
                let (oldest, newest) = ranges
                    .entry(xxh3_64(resource.identity()))
                    .or_insert((u64::MAX, 0));
                let records = resource.scopes().flat_map(|scope| scope.entries());
                for time in records.map(LogRecord::new).filter_map(record_timestamp) {
                    *oldest = time.min(*oldest);
                    *newest = time.max(*newest);
                }
            }
        }
        Self(ranges)
    }

    /// Whether Loki might reject records of the earlier request if this one arrived first.
    pub(super) fn is_far_ahead_of(&self, earlier: &Self) -> bool {
        self.0.iter().any(|(resource, (_, newest))| {
            earlier.0.get(resource).is_some_and(|(oldest, _)| {
                u128::from(newest.saturating_sub(*oldest)) > LOGS_BEHIND_MAX.as_nanos()
            })
        })
    }
}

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
