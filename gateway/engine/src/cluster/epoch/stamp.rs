//! The position of a queued record in the order of the cluster.

use bytes::Bytes;
use prost::Message;
use xxhash_rust::xxh64::xxh64;

/// Stored in the attributes of a record. Fields may be added, but never changed or removed.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct OrderStamp {
    /// The node that accepted the record, or 0 if it was not in a cluster.
    #[prost(fixed32, tag = "1")]
    pub(crate) writer: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) epoch: u64,
    /// The epoch in which its series moved to the writer, or 0 if that was long ago.
    #[prost(uint64, tag = "3")]
    pub(crate) owned_since: u64,
    /// The [depth](crate::batch::QueueLocation::depth) of its queue on the writer, once it has left.
    #[prost(uint64, tag = "4")]
    pub(crate) depth: u64,
}

/// The only attribute that the cluster reads.
#[derive(Message)]
struct StampAttribute {
    #[prost(message, optional, tag = "20")]
    stamp: Option<OrderStamp>,
}

impl OrderStamp {
    /// The value of `writer` for a member.
    pub(crate) fn writer_id(member: &str) -> u32 {
        (xxh64(member.as_bytes(), 0) as u32).max(1)
    }

    pub(crate) fn read(record: &wal::Record) -> Self {
        let attribute = StampAttribute::decode(&*record.attributes).unwrap_or_default();
        attribute.stamp.unwrap_or_default()
    }

    /// Sets the fields that are not 0. Protobuf merges a repeated message with the earlier one.
    pub(crate) fn merge_into(self, attributes: &Bytes) -> Bytes {
        let attribute = StampAttribute { stamp: Some(self) };
        [attributes, &attribute.encode_to_vec()[..]].concat().into()
    }
}
