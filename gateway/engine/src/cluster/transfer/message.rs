//! The requests of a state transfer.

use std::fmt::Display;

use bytes::Bytes;
use prost::Message;

use super::StateChunk;
use crate::{
    batch::{RefusalCause, Signal, Tenant},
    cluster::{PeerError, PeerRequest, ServiceRequest},
};

/// The response to a poll, while the export is not finished.
pub(super) const EXPORTING: &str = "exporting";

/// A chunk, or a poll for the end of the recipient's export.
#[derive(Clone)]
pub(in crate::cluster) struct TransferRequest {
    pub(super) ring: Option<u64>,
    /// Random, and the same in retries. A poll has none.
    pub(in crate::cluster) chunk_id: Option<u64>,
    pub(super) chunk: StateChunk,
}

#[derive(Clone, PartialEq, Message)]
struct TransferBody {
    #[prost(fixed64, optional, tag = "1")]
    chunk_id: Option<u64>,
    #[prost(bytes = "bytes", tag = "2")]
    state: Bytes,
}

impl TransferRequest {
    /// A poll has no chunk.
    pub(in crate::cluster) fn new(ring: u64, chunk: Option<StateChunk>) -> Self {
        Self {
            ring: Some(ring),
            chunk_id: chunk.is_some().then(rand::random),
            chunk: chunk.unwrap_or_else(|| StateChunk::new(Tenant::default(), Bytes::new())),
        }
    }
}

impl ServiceRequest for TransferRequest {
    fn write(self, wire: &mut PeerRequest) {
        let (chunk_id, state) = (self.chunk_id, self.chunk.body);
        // A send queue of their own, so that polls do not wait behind chunks.
        wire.signal = chunk_id.map_or(wire.signal, |_| Signal::Metrics);
        wire.tenant = self.chunk.tenant;
        wire.metadata = self.chunk.metadata;
        wire.ring = self.ring;
        wire.revision = self.chunk.revision;
        wire.body = TransferBody { chunk_id, state }.encode_to_vec().into();
    }

    fn read(wire: PeerRequest) -> Result<Self, impl Display> {
        TransferBody::decode(wire.body).map(|body| Self {
            ring: wire.ring,
            chunk_id: body.chunk_id,
            chunk: StateChunk {
                revision: wire.revision,
                tenant: wire.tenant,
                metadata: wire.metadata,
                body: body.state,
            },
        })
    }
}

/// Whether the member has no handler for the component's state.
pub(super) fn is_unsupported(error: &PeerError) -> bool {
    matches!(error, PeerError::Refused(refusal) if refusal.has_cause(RefusalCause::NoPeerHandler))
}
