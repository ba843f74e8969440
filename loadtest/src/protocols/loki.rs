//! Loki's push API.

use prost::Message;

use crate::compress::decompress_snappy;

/// The required fields of `logproto.PushRequest`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PushRequest {
    #[prost(message, repeated, tag = "1")]
    pub(crate) streams: Vec<LogStream>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct LogStream {
    #[prost(string, tag = "1")]
    pub(crate) labels: String,
    #[prost(message, repeated, tag = "2")]
    pub(crate) entries: Vec<LogEntry>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct LogEntry {
    #[prost(message, optional, tag = "1")]
    pub(crate) timestamp: Option<Timestamp>,
    #[prost(string, tag = "2")]
    pub(crate) line: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Timestamp {
    #[prost(int64, tag = "1")]
    pub(crate) seconds: i64,
    #[prost(int32, tag = "2")]
    pub(crate) nanos: i32,
}

impl PushRequest {
    /// Decompresses and decodes a request's body. Returns `None` if it is malformed.
    pub(crate) fn read(body: &[u8]) -> Option<Self> {
        Self::decode(&decompress_snappy(body)?[..]).ok()
    }
}
