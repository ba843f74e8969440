//! The requests of a state transfer.

use bytes::Bytes;
use prost::Message;

use super::{ComponentTransfer, StateChunk};
use crate::{
    batch::{RefusalCause, Signal, Tenant},
    cluster::{PeerError, PeerRequest},
};

/// The message of the response to a poll, while the export is not finished.
pub(super) const EXPORTING: &str = "exporting";

/// A chunk, or a poll for the end of the recipient's export.
#[derive(Clone, PartialEq, Message)]
pub(super) struct TransferMessage {
    /// Random, and the same in retries. A poll has none.
    #[prost(fixed64, optional, tag = "1")]
    pub(super) chunk_id: Option<u64>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) state: Bytes,
}

impl ComponentTransfer {
    /// The component ID itself is the name of the handler for the component's input.
    pub(super) fn handler_name(&self) -> String {
        format!("state of {}", self.component)
    }

    pub(super) fn chunk_request(&self, ring: u64, chunk: StateChunk) -> PeerRequest {
        self.build_request(ring, Some(rand::random()), chunk)
    }

    pub(super) fn poll_request(&self, ring: u64) -> PeerRequest {
        self.build_request(ring, None, StateChunk::new(Tenant::default(), Bytes::new()))
    }

    fn build_request(&self, ring: u64, chunk_id: Option<u64>, chunk: StateChunk) -> PeerRequest {
        let message = TransferMessage {
            chunk_id,
            state: chunk.body,
        };
        PeerRequest {
            component: self.handler_name(),
            // Each signal has its own queue, so polls do not wait behind chunks.
            signal: chunk_id.map_or(Signal::Logs, |_| Signal::Metrics),
            tenant: chunk.tenant,
            metadata: chunk.metadata,
            client: None,
            ring: Some(ring),
            otlp: None,
            revision: chunk.revision,
            body: message.encode_to_vec().into(),
        }
    }
}

/// Whether the member has no handler for the component's state.
pub(super) fn is_unsupported(error: &PeerError) -> bool {
    matches!(error, PeerError::Refused(refusal) if refusal.has_cause(RefusalCause::NoPeerHandler))
}
