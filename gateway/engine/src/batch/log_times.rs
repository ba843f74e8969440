//! The timestamps of log lines, which decide whether two requests may arrive in any order.

use std::time::UNIX_EPOCH;

use bytes::Bytes;
use prost::Message;
use protos::{LogRecord, loki};

use super::{OtlpFrame, QueueKey, exporter_type};

const NANOSECONDS: u64 = 1_000_000_000;

/// The attributes of a WAL record that its body is read with. `delivery::record` has all of them.
#[derive(Message)]
pub(crate) struct BodyAttributes {
    #[prost(string, tag = "1")]
    pub(crate) codec: String,
    #[prost(uint64, tag = "2")]
    pub(crate) plain_length: u64,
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

/// The timestamp of the oldest line in a record of this log queue, in Unix seconds. The lines of one
/// stream may have wrong timestamps, so they are skipped, up to half of the record. A record without
/// readable timestamps counts as written when it was accepted.
pub(crate) fn oldest_line(queue: &str, stored: &wal::Record) -> u32 {
    let exporter = QueueKey::parse(queue).and_then(|(destination, _)| exporter_type(destination));
    let body = read_body(stored).unwrap_or_default();
    let lines = read_lines(exporter == Some("loki.write."), &body);
    let accepted = stored
        .accepted_at
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    u32::try_from(oldest_plausible(lines, accepted.as_secs())).unwrap_or(u32::MAX)
}

/// The timestamp of each line that has one, in Unix seconds, with its stream or resource.
fn read_lines(is_loki: bool, body: &[u8]) -> Vec<(u64, &[u8])> {
    let mut lines = Vec::new();
    if is_loki {
        for stream in loki::streams(body) {
            let labels = stream.labels();
            let times = stream.entries().map(|line| line.timestamp_nanoseconds());
            lines.extend(times.map(|time| (time.max(0) as u64 / NANOSECONDS, labels)));
        }
    } else {
        for resource in protos::resources(body) {
            let identity = resource.identity();
            let records = resource.scopes().flat_map(|scope| scope.entries());
            let times = records.map(LogRecord::new).filter_map(record_timestamp);
            lines.extend(times.map(|time| (time / NANOSECONDS, identity)));
        }
    }
    lines.retain(|(seconds, _)| *seconds > 0);
    lines
}

fn oldest_plausible(mut lines: Vec<(u64, &[u8])>, accepted: u64) -> u64 {
    lines.sort_unstable_by_key(|(seconds, _)| *seconds);
    let Some(&(oldest, suspect)) = lines.first() else {
        return accepted;
    };
    let (older, newer) = lines.split_at(lines.len() / 2);
    let other = older.iter().find(|(_, stream)| *stream != suspect);
    // The wrong timestamp may also be the one in the future.
    other.unwrap_or(&newer[0]).0.min(oldest.max(accepted))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_is_dated_without_the_wrong_timestamps_of_one_stream() {
        let cases: [(&[(u64, &str)], u64); 8] = [
            (&[], 100),
            (&[(1, "a")], 1),
            (&[(90, "a"), (1, "a")], 90),
            (&[(90, "a"), (900, "a")], 100),
            (&[(90, "b"), (1, "a"), (2, "a"), (91, "c"), (92, "b")], 90),
            (&[(1, "a"), (2, "b"), (90, "c"), (91, "c"), (92, "c")], 2),
            (&[(1, "a"), (2, "a"), (3, "a"), (90, "b")], 3),
            (&[(900, "a"), (901, "b")], 900),
        ];
        for (lines, expected) in cases {
            let bytes = lines.iter().map(|(time, name)| (*time, name.as_bytes()));
            let dated = oldest_plausible(bytes.collect(), 100);
            assert_eq!(dated, expected, "{lines:?}");
        }
    }
}
