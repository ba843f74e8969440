//! The timestamps of log lines, which decide whether two requests may arrive in any order.

use std::time::UNIX_EPOCH;

use bytes::Bytes;
use prost::Message;
use protos::{LogRecord, loki};

use super::{OtlpFrame, QueueKey, exporter_type};

/// The attributes of a WAL record that its body is read with. `delivery::record` has all of them.
#[derive(Message)]
struct BodyAttributes {
    #[prost(string, tag = "1")]
    codec: String,
    #[prost(uint64, tag = "2")]
    plain_length: u64,
}

fn read_body(stored: &wal::Record) -> Option<Bytes> {
    let attributes = BodyAttributes::decode(&*stored.attributes).ok()?;
    let frame = OtlpFrame {
        codec: attributes.codec.parse().ok()?,
        bytes: stored.payload.clone(),
        plain_length: attributes.plain_length,
    };
    frame.plain().ok()
}

/// The timestamp of the oldest line in a record of this log queue, in Unix seconds. A record without
/// readable timestamps counts as written when it was accepted.
pub(crate) fn oldest_line(queue: &str, stored: &wal::Record) -> u32 {
    let exporter = QueueKey::parse(queue).and_then(|(destination, _)| exporter_type(destination));
    let body = read_body(stored);
    let mut timestamps = Vec::new();
    let is_loki = exporter == Some("loki.write.");
    read_timestamps(is_loki, &body.unwrap_or_default(), &mut timestamps);

    let seconds = timestamps
        .into_iter()
        .flatten()
        .map(|time| time / 1_000_000_000);
    let accepted = stored
        .accepted_at
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let oldest = seconds.filter(|seconds| *seconds > 0).min();
    u32::try_from(oldest.unwrap_or(accepted.as_secs())).unwrap_or(u32::MAX)
}

/// Appends the timestamps of the lines in a Loki or OTLP request, in Unix nanoseconds.
pub(crate) fn read_timestamps(is_loki: bool, body: &[u8], timestamps: &mut Vec<Option<u64>>) {
    if is_loki {
        let lines = loki::streams(body).flat_map(|stream| stream.entries());
        timestamps.extend(lines.map(|line| Some(line.timestamp_nanoseconds().max(0) as u64)));
    } else {
        let scopes = protos::resources(body).flat_map(|resource| resource.scopes());
        let lines = scopes.flat_map(|scope| scope.entries()).map(LogRecord::new);
        timestamps.extend(lines.map(record_timestamp));
    }
}

/// A record without either timestamp gets the backend's current time, so it is never late.
pub(crate) fn record_timestamp(record: LogRecord<'_>) -> Option<u64> {
    match record.time_unix_nano() {
        0 => Some(record.observed_time_unix_nano()).filter(|time| *time > 0),
        time => Some(time),
    }
}
