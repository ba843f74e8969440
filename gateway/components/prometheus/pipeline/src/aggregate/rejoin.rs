//! Writes the heartbeat and, after an absence, requests the other members' reports.

use std::time::Duration;

use bytes::Bytes;
use engine::{
    batch::{Refusal, Signal},
    cluster::{ClusterStatus, PeerService, RequestMemory},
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

impl PeerService for Presence {
    const NAME: &'static str = "presence of ";
    const WIRE_SIGNAL: Signal = Signal::Metrics;
    type Request = Bytes;
    type Response = PresenceReport;

    async fn respond(&self, member: Bytes, _: RequestMemory) -> Result<Self::Response, Refusal> {
        let member = String::from_utf8_lossy(&member);
        Ok(self.report_to(&member, self.now()))
    }
}

impl Aggregator {
    /// Runs until it is dropped.
    pub(super) async fn track_presence(&self) {
        let cluster = self.component.ctx.services().cluster();
        let _handler = cluster.serve(self.component.ctx.id(), self.presence.clone());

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
            let tenants = &self.component.state.tenants;
            if was_member && !is_member && tenants.all(|worker| worker.store.table.is_empty()) {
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
            } else if !self.component.state.census.partial_rules().is_empty() {
                Health::healthy("new gauges start when all cluster members have their rules")
            } else {
                Health::healthy("aggregating across the cluster")
            });
    }

    async fn request_report(&self, me: &str, peer: &str) -> Option<PresenceReport> {
        let ctx = &self.component.ctx;
        let cluster = ctx.services().cluster();
        let call = cluster.call::<Presence>(peer, ctx.id(), me.to_owned().into());
        timeout(REPORT_TIMEOUT, call).await.ok()?.ok()
    }
}
