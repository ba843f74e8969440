//! Hands a leaving node's data to the other members of its cluster.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::{
    HandoffInbox, HandoffPurpose, HandoffSource, HandoffSummary, HandoffTarget, OfferResponse,
};
use crate::{
    boxed,
    cluster::{ClusterNode, HANDOFF_OVERLAP, PeerError},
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
        Box::pin(self.call::<HandoffInbox>(node, "", chunk))
    }
}
