//! The messages of a handoff. Fields may be added, but never changed or removed.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use prost::Message;
use serde::{Deserialize, Serialize};

use crate::{batch::PeerRevision, services::AddressDigest};

/// The value of [`HandoffChunk::required_backend`] for a destination that has no address.
pub(super) const NO_ADDRESS: u64 = 0;

/// Consecutive records of one queue, which the receiver commits atomically.
#[derive(Clone, PartialEq, Message)]
pub(super) struct HandoffChunk {
    /// The name of the queue on the source.
    #[prost(string, tag = "1")]
    pub(super) queue: String,
    /// Identifies that queue among the queues of all WALs.
    #[prost(fixed64, tag = "2")]
    pub(super) origin: u64,
    #[prost(message, optional, tag = "3")]
    pub(super) endpoint: Option<EndpointReference>,
    #[prost(message, repeated, tag = "4")]
    pub(super) records: Vec<HandoffRecord>,
    /// Set by a source that may restart and has no `address` to send. The receiver then refuses the
    /// chunk unless its destination has none either, instead of accepting it without a comparison.
    #[prost(fixed64, optional, tag = "5")]
    pub(super) required_backend: Option<u64>,
    /// If set, the receiver refuses the chunk unless its destination has the same tenant and user.
    #[prost(message, optional, tag = "6")]
    pub(super) address: Option<AddressDigest>,
    /// Whether the rest of `address` must be the same too.
    #[prost(bool, tag = "7")]
    pub(super) requires_same_address: bool,
    /// Whether the chunk has no records, and requests an [`OfferResponse`].
    #[prost(bool, tag = "8")]
    pub(super) is_offer: bool,
    /// The accounts for which the data was queued. The receiver refuses the chunk if its destination
    /// is unrelated to one of them.
    #[prost(fixed64, repeated, tag = "9")]
    pub(super) accounts: Vec<u64>,
    /// The revisions that the records of a stateful component name. 0.3.0 neither sends nor reads them.
    #[prost(message, repeated, tag = "14")]
    pub(super) revisions: Vec<PeerRevision>,
    /// Replaces `queue`. A 0.3.0 node names the queues of local tenants only here.
    #[prost(string, optional, tag = "15")]
    pub(super) local_queue: Option<String>,
}

impl HandoffChunk {
    pub(super) fn into_bytes(self) -> Bytes {
        self.encode_to_vec().into()
    }

    pub(super) fn from_bytes(bytes: Bytes) -> Result<Self, prost::DecodeError> {
        let mut chunk = Self::decode(bytes)?;
        if let Some(queue) = chunk.local_queue.take() {
            chunk.queue = queue;
        }
        Ok(chunk)
    }
}

/// The response of a member that would accept a queue. It is sent as JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct OfferResponse {
    pub(super) has_same_address: bool,
    /// How much more data of the destination it would accept.
    pub(super) spare_bytes: u64,
}

/// Identifies an endpoint across nodes. Its queue name does not, because that depends on the
/// configurations that a node has run.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct EndpointReference {
    /// The hash of its URL, tenant and account, or 0 if it was removed without a successor.
    #[prost(fixed64, tag = "1")]
    pub(crate) fingerprint: u64,
    /// Whether it is the only endpoint of its component.
    #[prost(bool, tag = "2")]
    pub(crate) is_only: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct HandoffRecord {
    /// The same in every attempt to send this record.
    #[prost(fixed64, tag = "1")]
    pub(super) id: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) payload: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) attributes: Bytes,
    #[prost(uint64, tag = "4")]
    pub(super) items: u64,
    #[prost(uint64, tag = "5")]
    pub(super) accepted_milliseconds: u64,
}

impl HandoffRecord {
    /// An upper bound of the bytes that the WAL adds to each record.
    pub(super) const OVERHEAD_BYTES: u64 = 128;

    pub(super) fn stored_bytes(&self) -> u64 {
        (self.payload.len() + self.attributes.len()) as u64 + Self::OVERHEAD_BYTES
    }

    pub(super) fn to_record(&self) -> wal::Record {
        wal::Record {
            payload: self.payload.clone(),
            attributes: self.attributes.clone(),
            items: self.items,
            accepted_at: UNIX_EPOCH + Duration::from_millis(self.accepted_milliseconds),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_of_a_local_tenant_is_read_from_field_15() {
        let chunk = HandoffChunk::from_bytes(Bytes::from_static(b"\x7a\x11x/logs/(local)bob"));
        assert_eq!(chunk.unwrap().queue, "x/logs/(local)bob");
    }

    #[test]
    fn missing_address_is_written_as_a_zero_in_field_5() {
        let chunk = HandoffChunk {
            required_backend: Some(NO_ADDRESS),
            ..HandoffChunk::default()
        };
        assert_eq!(chunk.into_bytes(), &b"\x29\0\0\0\0\0\0\0\0"[..]);
    }
}
