//! The WAL encoding of queued lines. It keeps all labels, including internal ones that are never
//! sent to Loki.

use bytes::Bytes;
use engine::batch::{LokiEntry, LokiPayload, LokiStream};
use prost::Message;

use super::{CHUNK_BYTES, line_overhead};

/// A record in the queue is corrupt.
#[derive(Debug, thiserror::Error)]
#[error("failed to decode queued lines: {0}")]
pub(super) struct DecodeError(#[source] prost::DecodeError);

/// The lines in a WAL record. Fields may be added but never changed.
#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredLines {
    #[prost(message, repeated, tag = "1")]
    streams: Vec<StoredStream>,
    // Tags 2 and 4 are reserved: queued records can have unused IDs there.
    /// Set only in a record without lines.
    #[prost(message, optional, tag = "3")]
    pub(super) marker: Option<ProgressMarker>,
}

/// The effect of one round on the queued records.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ProgressMarker {
    #[prost(fixed64, tag = "1")]
    pub(super) id: u64,
    #[prost(message, repeated, tag = "2")]
    pub(super) records: Vec<RecordProgress>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct RecordProgress {
    #[prost(fixed64, tag = "1")]
    pub(super) record_id: u64,
    /// The ascending indexes of the lines that are still held. All others have been forwarded.
    #[prost(uint32, repeated, tag = "2")]
    pub(super) held: Vec<u32>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredStream {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<StoredPair>,
    #[prost(message, repeated, tag = "2")]
    entries: Vec<StoredEntry>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredEntry {
    #[prost(sfixed64, tag = "1")]
    timestamp_nanoseconds: i64,
    #[prost(string, tag = "2")]
    line: String,
    #[prost(message, repeated, tag = "3")]
    metadata: Vec<StoredPair>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredPair {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

impl StoredPair {
    fn from_pair((name, value): (&str, &str)) -> Self {
        Self {
            name: name.to_owned(),
            value: value.to_owned(),
        }
    }
}

/// Encodes a marker as a record body.
pub(super) fn write_marker(marker: ProgressMarker) -> Bytes {
    let record = StoredLines {
        marker: Some(marker),
        ..StoredLines::default()
    };
    record.encode_to_vec().into()
}

/// Encodes lines as records that are small enough to process at once. Yields each body with its
/// number of lines.
pub(super) fn write_chunks(loki: &LokiPayload) -> impl Iterator<Item = (Bytes, u64)> {
    let mut rest = loki.streams();
    let mut first = 0_usize;
    std::iter::from_fn(move || {
        let mut record = StoredLines::default();
        let mut bytes = 0;
        let mut lines = 0;
        while bytes < CHUNK_BYTES
            && let Some(stream) = rest.first()
        {
            let overhead = line_overhead(stream);
            let mut entries = Vec::new();
            while bytes < CHUNK_BYTES
                && let Some(entry) = stream.entries.get(first)
            {
                bytes += overhead + entry.memory_size();
                entries.push(to_stored_entry(entry));
                first += 1;
            }
            lines += entries.len() as u64;
            let labels = stream.labels.iter().map(StoredPair::from_pair).collect();
            record.streams.push(StoredStream { labels, entries });
            if first == stream.entries.len() {
                rest = &rest[1..];
                first = 0;
            }
        }
        (lines > 0).then(|| (Bytes::from(record.encode_to_vec()), lines))
    })
}

fn to_stored_entry(entry: &LokiEntry) -> StoredEntry {
    let pairs = entry.metadata.iter();
    StoredEntry {
        timestamp_nanoseconds: entry.timestamp_nanoseconds,
        line: entry.line.clone(),
        metadata: pairs
            .map(|(name, value)| StoredPair::from_pair((name, value)))
            .collect(),
    }
}

impl StoredLines {
    /// Decodes a record body.
    ///
    /// # Errors
    /// Fails if it was written in an incompatible format.
    pub(super) fn read(body: &[u8]) -> Result<Self, DecodeError> {
        Self::decode(body).map_err(DecodeError)
    }

    /// Encodes the lines with these ascending indexes as a record body, and returns their number.
    pub(super) fn select(mut self, indexes: &[u32]) -> (Bytes, u64) {
        let (mut next, mut lines) = (0_u32, 0);
        self.streams.retain_mut(|stream| {
            stream.entries.retain(|_| {
                next += 1;
                indexes.binary_search(&(next - 1)).is_ok()
            });
            lines += stream.entries.len() as u64;
            !stream.entries.is_empty()
        });
        (self.encode_to_vec().into(), lines)
    }

    pub(super) fn loki(self) -> LokiPayload {
        let streams = self.streams.into_iter().map(|stream| LokiStream {
            labels: stream
                .labels
                .into_iter()
                .map(|pair| (pair.name, pair.value))
                .collect(),
            entries: stream.entries.into_iter().map(StoredEntry::entry).collect(),
        });
        LokiPayload::new(streams.collect())
    }
}

impl StoredEntry {
    fn entry(self) -> LokiEntry {
        let pairs = self.metadata.into_iter();
        LokiEntry {
            timestamp_nanoseconds: self.timestamp_nanoseconds,
            line: self.line,
            metadata: pairs.map(|pair| (pair.name, pair.value)).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_round_trip() {
        let entry = LokiEntry {
            timestamp_nanoseconds: -5,
            line: "a \"line\"\n".to_owned(),
            metadata: vec![("trace.id".to_owned(), "ä".to_owned())],
        };
        let stream = LokiStream {
            labels: [("__tenant_id__", "a"), ("app", "x")].into_iter().collect(),
            entries: vec![entry.clone(), entry],
        };
        let loki = LokiPayload::new(vec![stream]);
        let (body, _) = write_chunks(&loki).next().unwrap();
        let reserved_fields = [2 << 3, 7, (4 << 3) | 1, 7, 0, 0, 0, 0, 0, 0, 0];

        for body in [body.to_vec(), [&body[..], &reserved_fields[..]].concat()] {
            assert_eq!(StoredLines::read(&body).unwrap().loki(), loki);
        }
    }
}
