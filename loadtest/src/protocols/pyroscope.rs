//! Pyroscope's push API, and the pprof format of its profiles.

use prost::Message;

use super::Label;
use crate::BodyEncoding;

/// The path of the push method.
pub(crate) const PUSH_PATH: &str = "/push.v1.PusherService/Push";

/// The content type of a Connect request in protobuf.
pub(crate) const CONTENT_TYPE: &str = "application/proto";

/// `push.v1.PushRequest`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ProfilePushRequest {
    #[prost(message, repeated, tag = "1")]
    pub(crate) series: Vec<ProfileSeries>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ProfileSeries {
    #[prost(message, repeated, tag = "1")]
    pub(crate) labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) samples: Vec<RawProfile>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct RawProfile {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) pprof: Vec<u8>,
}

/// The generated fields of `perftools.profiles.Profile`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PprofProfile {
    #[prost(message, repeated, tag = "1")]
    pub(crate) kinds: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) samples: Vec<PprofSample>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) locations: Vec<PprofLocation>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) functions: Vec<PprofFunction>,
    #[prost(string, repeated, tag = "6")]
    pub(crate) texts: Vec<String>,
    #[prost(int64, tag = "9")]
    pub(crate) time_nanos: i64,
    #[prost(int64, tag = "10")]
    pub(crate) duration_nanos: i64,
    #[prost(message, optional, tag = "11")]
    pub(crate) period_kind: Option<ValueType>,
    #[prost(int64, tag = "12")]
    pub(crate) period: i64,
}

/// A type and its unit.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct ValueType {
    #[prost(int64, tag = "1")]
    pub(crate) kind: i64,
    #[prost(int64, tag = "2")]
    pub(crate) unit: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct PprofSample {
    #[prost(uint64, repeated, tag = "1")]
    pub(crate) locations: Vec<u64>,
    #[prost(int64, repeated, tag = "2")]
    pub(crate) values: Vec<i64>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PprofLocation {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) address: u64,
    #[prost(message, repeated, tag = "4")]
    pub(crate) lines: Vec<PprofLine>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct PprofLine {
    #[prost(uint64, tag = "1")]
    pub(crate) function: u64,
    #[prost(int64, tag = "2")]
    pub(crate) line: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct PprofFunction {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    #[prost(int64, tag = "2")]
    pub(crate) name: i64,
}

impl ProfilePushRequest {
    /// Decodes a request's body. Returns `None` if it is malformed. Gzip is detected by its magic
    /// bytes, which no valid message starts with.
    pub(crate) fn read(body: &[u8]) -> Option<Self> {
        let encoding = if body.starts_with(&[0x1f, 0x8b]) {
            BodyEncoding::Gzip
        } else {
            BodyEncoding::Identity
        };
        Self::decode(&encoding.decompress(body).ok()?[..]).ok()
    }
}
