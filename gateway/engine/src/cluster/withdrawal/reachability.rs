//! Finds the members that gossip but do not respond to this node's requests.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::join_all;
use parking_lot::Mutex;
use ring::{View, scale_timeout};
use tokio::time::{Instant, sleep, timeout};

use super::MemberCondition;
use crate::cluster::{PeerAck, PeerError, PeerLink, PeerRequest, node::NodeState};

/// A member is pinged after this time without a response, to tell a slow request from a broken link.
const PING_INTERVAL: Duration = Duration::from_millis(500);
const PING_TIMEOUT: Duration = Duration::from_secs(2);

const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(in crate::cluster) struct PeerReachability {
    /// By member, each with its generation.
    links: Mutex<BTreeMap<String, (u64, LinkState)>>,
}

#[derive(Debug, Default)]
struct LinkState {
    /// The start of the first request after the last response.
    silent_since: Option<Instant>,
    has_failed_ping: bool,
}

impl PeerReachability {
    /// Sends a request, and records whether the member responds.
    pub(in crate::cluster) async fn send(
        &self,
        link: &dyn PeerLink,
        member: &str,
        request: PeerRequest,
    ) -> Result<PeerAck, PeerError> {
        self.update(member, |state| {
            state.silent_since = state.silent_since.or_else(|| Some(Instant::now()))
        });

        let result = link.send(member, request).await;
        if !matches!(result, Err(PeerError::Unreachable(_))) {
            self.update(member, |state| *state = LinkState::default());
        }
        result
    }

    pub(super) fn unreachable(&self) -> Vec<String> {
        self.silent_members(scale_timeout(UNREACHABLE_AFTER), true)
    }

    pub(super) fn long_unreachable(&self) -> Vec<String> {
        self.silent_members(scale_timeout(ring::SILENCE_MAX), true)
    }

    /// Pings the silent members until they respond or leave, and those that others cannot reach.
    pub(super) async fn probe(&self, link: &dyn PeerLink, node: &NodeState) {
        loop {
            let view = node.view();
            self.follow_members(&view);

            let mut silent = BTreeSet::from_iter(self.silent_members(PING_INTERVAL, false));
            silent.extend(
                view.members()
                    .flat_map(|member| MemberCondition::read(&view, &member.name).unreachable),
            );
            silent.remove(view.me());
            tokio::join!(
                join_all(silent.iter().map(|member| self.ping(link, member))),
                sleep(PING_INTERVAL)
            );
        }
    }

    /// A member that has restarted is not blamed for the silence of its previous process.
    fn follow_members(&self, view: &View) {
        let mut links = self.links.lock();
        links.retain(|name, (generation, _)| {
            view.member(name)
                .is_some_and(|member| member.generation == *generation)
        });
        for member in view.members() {
            links
                .entry(member.name.clone())
                .or_insert_with(|| (member.generation, LinkState::default()));
        }
    }

    async fn ping(&self, link: &dyn PeerLink, member: &str) {
        let request = PeerRequest::ping();
        if let Err(_) | Ok(Err(PeerError::Unreachable(_))) = timeout(
            scale_timeout(PING_TIMEOUT),
            self.send(link, member, request),
        )
        .await
        {
            self.update(member, |state| state.has_failed_ping = true);
        }
    }

    fn silent_members(&self, duration: Duration, needs_failed_ping: bool) -> Vec<String> {
        let links = self.links.lock();
        let silent = links.iter().filter(|(_, (_, state))| {
            state
                .silent_since
                .is_some_and(|since| since.elapsed() >= duration)
                && (state.has_failed_ping || !needs_failed_ping)
        });
        silent.map(|(member, _)| member.clone()).collect()
    }

    fn update(&self, member: &str, change: impl FnOnce(&mut LinkState)) {
        if let Some((_, state)) = self.links.lock().get_mut(member) {
            change(state);
        }
    }
}
