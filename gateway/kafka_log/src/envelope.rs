//! The format of the log's Kafka messages.
//!
//! The value is the payload of a WAL record, or a chunk of it. One header holds a version byte and
//! an [`Envelope`]. The time of acceptance is the message's timestamp, so that a retried request has
//! the same content and the producer can recognise it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use engine::{
    batch::{QueueKey, Tenant},
    delivery::PayloadFamily,
};
use kafka::{consumer::ConsumedRecord, producer::ProducerMessage};
use prost::Message;

const HEADER: &str = "corten";

/// It changes only if an older reader would misread a message. Adding a field does not change it.
const VERSION: u8 = 1;

/// The version of parked records and dead letters, which a reader of version 1 would deliver.
const HELD_VERSION: u8 = 2;

/// The allowance for the chunk fields, and for Kafka's framing of a batch with one message.
const FRAMING_BYTES: usize = 1024;

/// The description of a message's value.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Envelope {
    #[prost(string, tag = "1")]
    family: String,
    #[prost(string, tag = "2")]
    signal: String,
    #[prost(string, tag = "3")]
    tenant: String,
    /// Replaces `tenant`; see [`Tenant::local_name`].
    #[prost(string, optional, tag = "15")]
    local_tenant: Option<String>,
    #[prost(uint64, tag = "4")]
    pub(crate) items: u64,
    /// The attributes of the WAL record, which include its compression codec.
    #[prost(bytes = "bytes", tag = "5")]
    attributes: Bytes,
    #[prost(message, optional, tag = "6")]
    pub(crate) chunk: Option<ChunkId>,
    /// The number of partitions that the writer split its data over, or 0 if that is unknown.
    #[prost(uint32, tag = "7")]
    pub(crate) partitions: u32,
    #[prost(message, optional, tag = "8")]
    pub(crate) held: Option<HeldPlacement>,
}

/// Where a parked record or a dead letter belongs.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct HeldPlacement {
    /// The partition of the destination's topic whose owner holds the record.
    #[prost(int32, tag = "1")]
    pub(crate) partition: i32,
    /// The level of its parked queue, or 0 for a dead letter.
    #[prost(uint64, tag = "2")]
    pub(crate) level: u64,
    /// In Unix milliseconds.
    #[prost(uint64, tag = "3")]
    pub(crate) accepted_at: u64,
}

/// The place of a chunk in a payload that is too large for one message.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct ChunkId {
    /// A random number that the chunks of one write share.
    #[prost(fixed64, tag = "1")]
    pub(crate) payload: u64,
    #[prost(uint32, tag = "2")]
    pub(crate) index: u32,
    #[prost(uint32, tag = "3")]
    pub(crate) count: u32,
}

/// Why a message cannot be read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum EnvelopeError {
    #[error("message has no valid {HEADER:?} header")]
    Invalid,
    #[error(
        "message has envelope version {0}, but this node reads up to {HELD_VERSION}; upgrade it"
    )]
    Version(u8),
    #[error("message holds {0:?} data, which this destination cannot send; check `topics`")]
    Family(String),
}

fn family_name(family: PayloadFamily) -> &'static str {
    match family {
        PayloadFamily::Otlp => "otlp",
        PayloadFamily::Prometheus => "prometheus",
        PayloadFamily::Loki => "loki",
        PayloadFamily::Pyroscope => "pyroscope",
    }
}

impl Envelope {
    pub(crate) fn new(family: PayloadFamily, key: &QueueKey, record: &wal::Record) -> Self {
        Self {
            family: family_name(family).to_owned(),
            signal: key.signal.as_str().to_owned(),
            tenant: key.tenant.bare_name().to_owned(),
            local_tenant: key.tenant.local_name(),
            items: record.items,
            attributes: record.attributes.clone(),
            chunk: None,
            partitions: 0,
            held: None,
        }
    }

    /// Returns messages of at most `bytes_max`, or `None` if the envelope would fill half of each.
    pub(crate) fn into_messages(
        mut self,
        payload: &Bytes,
        partition: u32,
        bytes_max: usize,
    ) -> Option<Vec<ProducerMessage>> {
        let capacity = bytes_max.saturating_sub(self.encoded_len() + FRAMING_BYTES);
        if capacity <= bytes_max / 2 {
            return None;
        }
        if payload.len() <= capacity {
            return Some(vec![self.message(payload.clone(), partition)]);
        }

        let id = rand::random();
        let count = payload.len().div_ceil(capacity) as u32;
        let messages = (0..).zip(payload.chunks(capacity)).map(|(index, chunk)| {
            self.chunk = Some(ChunkId {
                payload: id,
                index,
                count,
            });
            self.message(payload.slice_ref(chunk), partition)
        });
        Some(messages.collect())
    }

    fn message(&self, value: Bytes, partition: u32) -> ProducerMessage {
        let mut header = vec![self.held.map_or(VERSION, |_| HELD_VERSION)];
        header.extend(self.encode_to_vec());
        ProducerMessage {
            key: None,
            partition: Some(partition as i32),
            value,
            headers: vec![(HEADER.to_owned(), header.into())],
        }
    }

    /// Reads the envelope of a message for a destination of this family.
    pub(crate) fn read(
        message: &ConsumedRecord,
        family: PayloadFamily,
    ) -> Result<(QueueKey, Self), EnvelopeError> {
        let header = message.headers.iter().find(|(name, _)| name == HEADER);
        let envelope = match header.and_then(|(_, value)| value.split_first()) {
            Some((&(VERSION | HELD_VERSION), rest)) => {
                Self::decode(rest).map_err(|_| EnvelopeError::Invalid)?
            }
            Some((version, _)) => return Err(EnvelopeError::Version(*version)),
            None => return Err(EnvelopeError::Invalid),
        };
        let key = QueueKey {
            signal: envelope
                .signal
                .parse()
                .map_err(|_| EnvelopeError::Invalid)?,
            tenant: Tenant::new(envelope.local_tenant.as_ref().unwrap_or(&envelope.tenant))
                .map_err(|_| EnvelopeError::Invalid)?,
        };
        if envelope.family != family_name(family) {
            return Err(EnvelopeError::Family(envelope.family));
        }
        Ok((key, envelope))
    }

    /// Restores the WAL record, given the message's timestamp in Unix milliseconds.
    pub(crate) fn into_record(self, payload: Bytes, timestamp: i64) -> wal::Record {
        let now = SystemTime::now();
        let written = u64::try_from(timestamp).map(Duration::from_millis);
        let accepted_at = match self.held {
            Some(held) => UNIX_EPOCH + Duration::from_millis(held.accepted_at),
            None => written.map_or(now, |written| now.min(UNIX_EPOCH + written)),
        };
        wal::Record {
            payload,
            attributes: self.attributes,
            items: self.items,
            accepted_at,
        }
    }
}

pub(crate) fn unix_milliseconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_millis() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &[u8] = b"\x01\x0a\x04loki\x12\x04logs\x1a\x01a\x20\x07\x2a\x01x";

    fn read_envelope(header: &'static [u8]) -> Result<(QueueKey, Envelope), EnvelopeError> {
        let message = ConsumedRecord {
            headers: vec![("corten".to_owned(), header.into())],
            ..ConsumedRecord::default()
        };
        Envelope::read(&message, PayloadFamily::Loki)
    }

    #[test]
    fn version_1_keeps_its_encoding() {
        let (key, envelope) = read_envelope(VERSION_1).unwrap();
        let record = envelope.into_record("body".into(), 5000);
        assert_eq!((key.tenant.as_str(), record.items), ("a", 7));
        assert_eq!(record.accepted_at, UNIX_EPOCH + Duration::from_secs(5));
        let envelope = Envelope::new(PayloadFamily::Loki, &key, &record);
        let messages = envelope.into_messages(&record.payload, 0, 4096).unwrap();
        assert_eq!(messages[0].headers[0].1, VERSION_1);
    }

    #[test]
    fn version_2_keeps_its_encoding_and_the_time_of_acceptance() {
        let header = b"\x02\x0a\x04loki\x12\x04logs\x20\x07\x42\x06\x08\x03\x10\x01\x18\x09";
        let (_, envelope) = read_envelope(header).unwrap();
        assert_eq!(
            envelope.held.map(|held| (held.partition, held.level)),
            Some((3, 1))
        );
        assert_eq!(envelope.message(Bytes::new(), 0).headers[0].1, header[..]);
        let record = envelope.into_record("body".into(), 5000);
        assert_eq!(unix_milliseconds(record.accepted_at), 9);
    }

    #[test]
    fn unreadable_messages_are_classified() {
        assert_eq!(read_envelope(b""), Err(EnvelopeError::Invalid));
        assert_eq!(read_envelope(b"\x01\xff"), Err(EnvelopeError::Invalid));
        assert_eq!(read_envelope(b"\x03"), Err(EnvelopeError::Version(3)));
        let other = read_envelope(b"\x01\x0a\x04otlp\x12\x04logs");
        assert_eq!(other, Err(EnvelopeError::Family("otlp".to_owned())));
    }
}
