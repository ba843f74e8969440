//! Decides which members are alive.
//!
//! chitchat's phi accrual detector adapts its timeout to the heartbeat rate, which makes it as short
//! as two seconds in a small cluster. It also counts time during which this process was stalled. A
//! false failure moves targets and traces, so a member is considered dead only when the detector
//! reports it and its heartbeat has not advanced for [`SILENCE_MAX`] of this process's running time.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use chitchat::{Chitchat, ChitchatId, Heartbeat, NodeState};
use tokio::time::Instant;

use crate::timeout_scale::scale_timeout;

/// Minimum time without a heartbeat before a member is considered dead. Ten gossip rounds tolerate
/// a packet loss of one third.
pub const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Shorter than [`SILENCE_MAX`] by three gossip rounds, so that a member detects that it is cut off
/// before the others take over its keys. Its own stalls count, because the others keep running.
const CONTACT_TIMEOUT: Duration = Duration::from_millis(3500);

/// A longer gap between two updates means that this process was stalled, not that peers were silent.
const UPDATE_GAP_MAX: Duration = Duration::from_secs(1);

/// Heartbeat history of every process that chitchat knows.
pub(crate) struct LivenessTracker {
    histories: HashMap<ChitchatId, HeartbeatHistory>,
    updated_at: Instant,
    /// Running time since the tracker was created, excluding stalls.
    uptime: Duration,
    responses: u64,
    last_response: Instant,
}

struct HeartbeatHistory {
    heartbeat: Heartbeat,
    first_seen: Duration,
    last_heartbeat: Duration,
    /// The same moment in real time.
    received_at: Instant,
    /// chitchat lists every new process as dead until it has sampled a few heartbeats.
    was_alive: bool,
}

/// One process, as input for a view. Times are relative to the tracker's start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberObservation<'a> {
    pub(crate) id: &'a ChitchatId,
    pub(crate) state: &'a NodeState,
    pub(crate) is_alive: bool,
    pub(crate) is_in_contact: bool,
    pub(crate) was_alive: bool,
    pub(crate) first_seen: Duration,
    pub(crate) last_heartbeat: Duration,
}

impl LivenessTracker {
    pub(crate) fn new() -> Self {
        Self {
            histories: HashMap::new(),
            updated_at: Instant::now(),
            uptime: Duration::ZERO,
            responses: 0,
            last_response: Instant::now(),
        }
    }

    /// Records the current heartbeats and count of responses, and returns the status of every known
    /// process.
    pub(crate) fn update<'a>(
        &mut self,
        chitchat: &'a Chitchat,
        responses: u64,
    ) -> Vec<MemberObservation<'a>> {
        let now = Instant::now();
        self.uptime += (now - self.updated_at).min(UPDATE_GAP_MAX);
        self.updated_at = now;
        let uptime = self.uptime;

        // Heartbeats still arrive if only this member's outgoing packets are lost.
        if std::mem::replace(&mut self.responses, responses) != responses {
            self.last_response = now;
        }
        let last_response = self.last_response;

        let states = chitchat.node_states();
        self.histories.retain(|id, _| states.contains_key(id));
        let live: HashSet<&ChitchatId> = chitchat.live_nodes().collect();

        let observe = |(id, state): (&'a ChitchatId, &'a NodeState)| {
            let history = self
                .histories
                .entry(id.clone())
                .or_insert(HeartbeatHistory {
                    heartbeat: state.heartbeat(),
                    first_seen: uptime,
                    last_heartbeat: uptime,
                    received_at: now,
                    was_alive: false,
                });
            if state.heartbeat() > history.heartbeat {
                history.heartbeat = state.heartbeat();
                history.last_heartbeat = uptime;
                history.received_at = now;
            }

            let is_live = live.contains(id);
            history.was_alive |= is_live;
            let is_recent = uptime < history.last_heartbeat + scale_timeout(SILENCE_MAX);
            let last_contact = history.received_at.min(last_response);
            MemberObservation {
                id,
                state,
                is_alive: is_live || (history.was_alive && is_recent),
                is_in_contact: now < last_contact + scale_timeout(CONTACT_TIMEOUT),
                was_alive: history.was_alive,
                first_seen: history.first_seen,
                last_heartbeat: history.last_heartbeat,
            }
        };
        states.iter().map(observe).collect()
    }
}

#[cfg(test)]
mod tests {
    use chitchat::transport::ChannelTransport;
    use tokio::time::{advance, sleep};

    use super::*;
    use crate::{Cluster, GOSSIP_INTERVAL, Options};

    #[tokio::test(start_paused = true)]
    async fn own_stall_ends_contact_but_not_membership() {
        let transport = ChannelTransport::default();
        let options = |name: &str, port: u16| Options {
            cluster: String::new(),
            name: name.to_owned(),
            listen: ([127, 0, 0, 1], port).into(),
            advertise: None,
            join: vec![([127, 0, 0, 1], 1).into()],
            peer: None,
            certificate: None,
            version: String::new(),
            features: crate::Features::new(),
        };
        let node = Cluster::join(options("a", 1), &transport).await.unwrap();
        let peer = Cluster::join(options("b", 2), &transport).await.unwrap();
        sleep(SILENCE_MAX).await;
        peer.stop().await;
        sleep(GOSSIP_INTERVAL).await;
        assert!(node.views().borrow().is_in_contact("b"));

        advance(SILENCE_MAX).await;
        sleep(GOSSIP_INTERVAL).await;
        let view = node.views().borrow().clone();
        assert!(view.member("b").is_some() && !view.is_in_contact("b"));
    }
}
