//! Hands a leaving node's data to the other members of its cluster.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::{
    HandoffPurpose, HandoffSource, HandoffSummary, HandoffTarget, OfferResponse, wire::HANDLER,
};
use crate::{
    batch::{RequestMetadata, Tenant},
    boxed,
    cluster::{ClusterNode, HANDOFF_OVERLAP, PeerError, PeerRequest},
    services::Services,
};

/// Hands off the WAL of a node that has left the ring and stopped its components.
#[boxed]
pub async fn hand_off_to_peers(
    services: &Services,
    purpose: HandoffPurpose,
    timeout: Duration,
) -> HandoffSummary {
    let cluster = services.cluster();
    cluster.set_handing_off(true);
    let source = HandoffSource::new(services.wal(), cluster.handover_times(), cluster);
    let summary = source.of_node(services, purpose).run(timeout).await;
    if summary.records > 0 {
        tokio::time::sleep(HANDOFF_OVERLAP).await;
    }
    cluster.set_handing_off(false);
    summary
}

impl HandoffTarget for ClusterNode {
    fn nodes(&self) -> Vec<String> {
        self.active_peers()
    }

    fn send<'a>(
        &'a self,
        node: &'a str,
        chunk: Bytes,
    ) -> BoxFuture<'a, Result<Option<OfferResponse>, PeerError>> {
        let request = PeerRequest {
            component: HANDLER.to_owned(),
            // The protocol requires a signal, but the handler reads it from the queue's name.
            signal: crate::batch::Signal::Logs,
            tenant: Tenant::default(),
            metadata: RequestMetadata::default(),
            client: None,
            ring: None,
            otlp: None,
            revision: None,
            body: chunk,
        };
        Box::pin(async move {
            let Some(response) = Self::send(self, node, request).await?.message else {
                return Ok(None);
            };
            serde_json::from_str(&response).map_err(|error| {
                PeerError::Unreachable(format!("invalid response to a handoff: {error}"))
            })
        })
    }
}
