//! The messages of a handoff. Fields may be added, but never changed or removed.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use prost::Message;
use serde::{Deserialize, Serialize};

use crate::{
    batch::{QueueKey, Tenant, dead_letters_name, parse_dead_letters_name},
    services::AddressDigest,
};

/// The name of the peer handler. A version without handoffs refuses requests for it.
pub(super) const HANDLER: &str = "queue-handoff";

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
    /// If set, the receiver refuses the chunk unless its backend has the same fingerprint. Since version
    /// 0.3, `address` takes precedence.
    #[prost(fixed64, optional, tag = "5")]
    pub(super) backend: Option<u64>,
    /// If set, the receiver refuses the chunk unless its destination has the same tenant and user.
    #[prost(message, optional, tag = "6")]
    pub(super) address: Option<AddressDigest>,
    /// Whether the rest of `address` must be the same too.
    #[prost(bool, tag = "7")]
    pub(super) requires_same_address: bool,
    /// Whether the chunk has no records, and requests an [`OfferResponse`].
    #[prost(bool, tag = "8")]
    pub(super) is_offer: bool,
    /// Replaces `queue` for a local tenant. A version without local tenants then refuses the chunk,
    /// instead of sending the tenant's name to backends.
    #[prost(string, optional, tag = "15")]
    pub(super) local_queue: Option<String>,
}

impl HandoffChunk {
    pub(super) fn into_bytes(mut self) -> Bytes {
        // All versions know this name. The records show which letters are capped.
        if let Some((tenant, destination)) = parse_dead_letters_name(&self.queue) {
            self.queue = dead_letters_name(destination, tenant);
        }
        let tenant = match parse_dead_letters_name(&self.queue) {
            Some((name, _)) => Tenant::new(name).ok(),
            None => QueueKey::parse(&self.queue).map(|(_, key)| key.tenant),
        };
        if tenant.is_some_and(|tenant| tenant.is_local()) {
            self.local_queue = Some(std::mem::take(&mut self.queue));
        }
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
    fn older_version_cannot_take_the_queue_of_a_local_tenant() {
        for (queue, visible) in [("x/logs/bob", "x/logs/bob"), ("x/logs/(local)bob", "")] {
            let chunk = HandoffChunk {
                queue: queue.to_owned(),
                ..HandoffChunk::default()
            };
            let bytes = chunk.clone().into_bytes();

            assert_eq!(HandoffChunk::decode(bytes.clone()).unwrap().queue, visible);
            assert_eq!(HandoffChunk::from_bytes(bytes), Ok(chunk));
        }
    }
}
