//! Processed lines that are ready to be committed.

use engine::batch::{LokiPayload, LokiStream, OtlpPayload, Payload};
use protos::Signal;

use crate::source_output::Drops;

/// The output for consecutive lines of one file.
#[derive(Debug)]
pub struct LineBatch {
    /// Loki streams or uncompressed OTLP logs. Empty if no line became a record.
    pub payloads: Vec<Payload>,
    /// The number of lines of the file that the batch covers.
    pub lines: usize,
    /// The position after the last of them.
    pub end: [u64; 5],
    /// The records that the component dropped.
    pub drops: Drops,
}

impl LineBatch {
    /// Adds the batch that follows this one.
    pub(super) fn append(&mut self, next: Self) {
        self.payloads.extend(next.payloads);
        self.lines += next.lines;
        self.end = next.end;
        add_drops(&mut self.drops, &next.drops);
    }

    pub(super) fn bytes(&self) -> u64 {
        self.payloads.iter().map(Payload::uncompressed_bytes).sum()
    }
}

pub(super) fn add_drops(total: &mut Drops, drops: &Drops) {
    for (reason, count) in drops {
        *total.entry(reason).or_default() += count;
    }
}

/// Concatenates the payloads of one component. Returns `None` if there are none.
pub(super) fn merge_payloads(payloads: &[Payload]) -> Option<Payload> {
    if payloads.len() <= 1 {
        return payloads.first().cloned();
    }

    let mut streams: Vec<LokiStream> = Vec::new();
    let mut requests: Vec<&[u8]> = Vec::new();
    for payload in payloads {
        match payload {
            Payload::Otlp(otlp) => requests.push(&otlp.frame().bytes),
            Payload::Loki(loki) => {
                for stream in loki.streams() {
                    match streams.last_mut() {
                        Some(last) if last.labels == stream.labels => {
                            last.entries.extend_from_slice(&stream.entries);
                        }
                        _ => streams.push(stream.clone()),
                    }
                }
            }
            Payload::OtlpProfiles(_) | Payload::Prometheus(_) | Payload::Pyroscope(_) => {
                unreachable!("files contain only logs")
            }
        }
    }
    if requests.is_empty() {
        return Some(LokiPayload::new(streams).into());
    }
    // Concatenated protobuf messages merge their repeated fields.
    let items = payloads.iter().map(Payload::items).sum();
    let merged = OtlpPayload::plain(Signal::Logs, items, requests.concat().into());
    Some(Payload::Otlp(merged))
}
