//! Writes the heartbeat and, after an absence, requests the other members' reports.

use std::{sync::Arc, time::Duration};

use engine::{
    batch::{MemoryReservation, RequestMetadata, Signal, Tenant},
    cluster::{ClusterStatus, PeerAck, PeerFuture, PeerHandler, PeerRequest},
    graph::Health,
};
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::{
    Aggregator, TICK,
    placement::is_in_ring,
    presence::{Presence, PresenceReport},
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

impl PeerHandler for Presence {
    fn handle(&self, request: PeerRequest, _: Option<Arc<MemoryReservation>>) -> PeerFuture<'_> {
        let report = self.report_to(&String::from_utf8_lossy(&request.body), self.now());
        let ack = PeerAck {
            message: serde_json::to_string(&report).ok(),
            ..PeerAck::default()
        };
        Box::pin(async move { Ok(ack) })
    }
}

impl Aggregator {
    /// Runs until it is dropped.
    pub(super) async fn track_presence(&self) {
        let cluster = self.component.ctx.services().cluster();
        let _handler =
            cluster.register_handler(&self.presence_handler_name(), self.presence.clone());

        let mut was_member = false;
        while let Some(status) = cluster.status() {
            let owners = cluster.owners().borrow().clone();
            let is_member = is_in_ring(&owners);
            let (me, members) = owners
                .shared()
                .map(|(me, ring)| (me, ring.members()))
                .unwrap_or_default();

            if self.is_paused() && status.admitted && cluster.has_majority() {
                let peers: Vec<&String> = members.iter().filter(|member| *member != me).collect();
                let requests: Vec<_> = peers
                    .into_iter()
                    .map(|peer| self.request_report(me, peer))
                    .collect();
                let responses = join_all(requests).await;
                self.presence.evaluate(
                    &responses,
                    is_member,
                    cluster.known_members(),
                    self.presence.now(),
                );
            }

            if is_member && cluster.has_majority() {
                self.presence
                    .record_heartbeat(members.len().max(1), self.presence.now());
            }
            if was_member && !is_member && self.stores.are_empty() {
                self.presence.record_handoff(self.presence.now());
            }
            was_member |= is_member;

            self.report_health(&status);
            sleep(if self.is_paused() {
                POLL_INTERVAL
            } else {
                TICK
            })
            .await;
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.presence.is_paused(self.presence.now())
    }

    /// Waits for the end of a pause. Returns false if this node leaves the ring first.
    pub(super) async fn wait_until_resumed(&self) -> bool {
        let owners = self.component.ctx.services().cluster().owners();
        while self.is_paused() {
            if !is_in_ring(&owners.borrow()) {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
        true
    }

    fn report_health(&self, status: &ClusterStatus) {
        self.component
            .ctx
            .report(if let Some(problem) = &status.quorum_problem {
                Health::unhealthy(format!("matched series wait in the WAL: {problem}"))
            } else if self.is_paused() {
                Health::healthy("waiting up to two minutes for the other cluster members to return")
            } else {
                Health::healthy("aggregating across the cluster")
            });
    }

    async fn request_report(&self, me: &str, peer: &str) -> Option<PresenceReport> {
        let request = PeerRequest {
            component: self.presence_handler_name(),
            signal: Signal::Metrics,
            tenant: Tenant::default(),
            metadata: RequestMetadata::default(),
            client: None,
            ring: None,
            otlp: None,
            revision: None,
            body: me.to_owned().into(),
        };
        let cluster = self.component.ctx.services().cluster();
        let ack = timeout(REPORT_TIMEOUT, cluster.send(peer, request))
            .await
            .ok()?
            .ok()?;
        serde_json::from_str(&ack.message?).ok()
    }

    fn presence_handler_name(&self) -> String {
        format!("presence of {}", self.component.ctx.id())
    }
}
