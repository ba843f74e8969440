//! Takes this node out of the ring while it cannot serve its keys.
//!
//! Each member gossips its [condition](MemberCondition), and decides only about itself. A withdrawn
//! member has the state `joining`, which owns no keys. It keeps
//! forwarding requests and delivering its backlog.
//!
//! A member that receives no packets cannot withdraw, although its heartbeats still arrive. The
//! others [evict](evicted_members) it.

mod condition;
mod reachability;

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use ring::{State, scale_timeout};
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, sleep, timeout},
};
use transport::backoff::Backoff;

pub(super) use self::condition::{MemberCondition, evicted_members, is_withdrawn};
use self::{
    condition::{ClusterConditions, ServingFault},
    reachability::PeerReachability,
};
use super::{DiskProbe, PeerLink, node::NodeState};

const EVALUATION_INTERVAL: Duration = Duration::from_millis(250);
const DISK_PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// A disk that blocks the WAL for this long makes peer requests time out.
const DISK_STALL: Duration = Duration::from_secs(3);

/// How long a fault must last. In this time, members learn whether the others share it.
const CONFIRMATION: Duration = Duration::from_millis(1500);

/// A node that reaches no peer waits longer than gossip takes to notice that they have crashed.
const ISOLATION_CONFIRMATION: Duration = Duration::from_secs(5);

/// How long a node stays out after its fault has ended. The delay doubles while the fault recurs.
const RETURN_DELAY_MIN: Duration = Duration::from_secs(10);
const RETURN_DELAY_MAX: Duration = Duration::from_secs(5 * 60);

/// Held by a component until its first discovery has succeeded.
#[derive(Debug)]
pub struct PendingDiscovery {
    _count: Arc<()>,
}

pub(super) struct WithdrawalMonitor {
    node: Arc<NodeState>,
    wal: wal::Wal,
    pub(super) reachability: PeerReachability,
    pending_discoveries: Arc<()>,
    /// The queued bytes at which the WAL last had no space, or 0 after a successful commit.
    full_at_bytes: AtomicU64,
    condition: watch::Sender<MemberCondition>,
    /// Held while the state is published, so that no evaluation undoes a shutdown.
    state: Mutex<MonitorState>,
}

#[derive(Default)]
struct MonitorState {
    /// The state that the node has without a fault.
    lifecycle: State,
    is_in_ring: bool,
    faulty_since: Option<Instant>,
    /// The reason for the withdrawal, and when it ends unless the fault is seen again.
    withdrawal: Option<(String, Instant)>,
    /// The number of withdrawals since the node was last healthy for a long time.
    recent_withdrawals: u32,
    last_withdrawn: Option<Instant>,
}

impl MonitorState {
    fn update(&mut self, fault: Option<ServingFault>, has_successor: bool) {
        let now = Instant::now();
        self.withdrawal
            .take_if(|(_, until)| !has_successor || fault.is_none() && now >= *until);
        let Some(fault) = fault.filter(|_| has_successor) else {
            self.faulty_since = None;
            return;
        };

        let confirmation = match fault {
            ServingFault::Isolated => scale_timeout(ISOLATION_CONFIRMATION),
            _ => CONFIRMATION,
        };
        if now - *self.faulty_since.get_or_insert(now) < confirmation && self.is_in_ring {
            return;
        }

        // Discovery results are not lost again, so that fault cannot flap.
        if fault == ServingFault::NoDiscovery {
            self.withdrawal = Some((fault.to_string(), now + CONFIRMATION));
            return;
        }
        if self.withdrawal.is_none() {
            let recurs = self
                .last_withdrawn
                .is_some_and(|time| now - time < 2 * RETURN_DELAY_MAX);
            self.recent_withdrawals = if recurs {
                self.recent_withdrawals + 1
            } else {
                1
            };
        }

        let return_delay =
            Backoff::new(RETURN_DELAY_MIN, RETURN_DELAY_MAX).base_delay(self.recent_withdrawals);
        self.last_withdrawn = Some(now);
        self.withdrawal = Some((fault.to_string(), now + return_delay));
    }
}

impl WithdrawalMonitor {
    pub(super) fn new(node: Arc<NodeState>, wal: wal::Wal) -> Self {
        Self {
            node,
            wal,
            reachability: PeerReachability::default(),
            pending_discoveries: Arc::default(),
            full_at_bytes: AtomicU64::new(0),
            condition: watch::Sender::default(),
            state: Mutex::default(),
        }
    }

    pub(super) async fn run(self: Arc<Self>, link: Arc<dyn PeerLink>, disk: Arc<dyn DiskProbe>) {
        let evaluate = async {
            loop {
                sleep(EVALUATION_INTERVAL).await;
                self.evaluate(&mut *self.state.lock().await).await;
            }
        };
        tokio::join!(
            evaluate,
            self.probe_disk(&*disk),
            self.reachability.probe(&*link, &self.node)
        );
    }

    pub(super) fn await_discovery(&self) -> PendingDiscovery {
        PendingDiscovery {
            _count: self.pending_discoveries.clone(),
        }
    }

    pub(super) fn report_wal_full(&self, is_full: bool) {
        let bytes = if is_full { self.wal.room().0 } else { 0 };
        self.full_at_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn withdrawal(&self) -> Option<String> {
        self.condition.borrow().withdrawal.clone()
    }

    pub(super) async fn set_lifecycle(&self, lifecycle: State) {
        let mut state = self.state.lock().await;
        state.lifecycle = lifecycle;
        self.evaluate(&mut state).await;
    }

    /// Returns whether another active member stays. The first by name does if all want to leave.
    pub(super) async fn announce_decommission(&self) -> bool {
        self.condition
            .send_modify(|condition| condition.is_decommissioning = true);
        sleep(EVALUATION_INTERVAL + CONFIRMATION).await;

        let view = self.node.view();
        let may_leave = view.active().any(|member| {
            let name = member.name.as_str();
            name < view.me()
                || name != view.me() && !MemberCondition::read(&view, name).is_decommissioning
        });
        self.condition
            .send_modify(|condition| condition.is_decommissioning = may_leave);
        may_leave
    }

    async fn probe_disk(&self, disk: &dyn DiskProbe) {
        loop {
            // A withdrawn node has no commits that would show whether its disk is still slow.
            let mut check = pin!(disk.check(self.withdrawal().is_some()));
            let in_time = timeout(scale_timeout(DISK_STALL), &mut check).await;
            self.condition
                .send_modify(|condition| condition.is_disk_slow = in_time.is_err());

            let result = match in_time {
                Ok(result) => result,
                Err(_) => check.await,
            };
            self.condition.send_modify(|condition| {
                condition.write_error = result.err().map(|error| error.to_string())
            });
            sleep(DISK_PROBE_INTERVAL).await;
        }
    }

    fn is_wal_full(&self) -> bool {
        let full_at_bytes = self.full_at_bytes.load(Ordering::Relaxed);
        let is_full = full_at_bytes > 0 && self.wal.room().0 > full_at_bytes - full_at_bytes / 10;
        if full_at_bytes > 0 && !is_full {
            self.report_wal_full(false);
        }
        is_full
    }

    /// Publishes this node's condition, and the state that follows from those of all members.
    async fn evaluate(&self, state: &mut MonitorState) {
        self.condition.send_modify(|condition| {
            condition.is_wal_full = self.is_wal_full();
            condition.unreachable = self.reachability.unreachable();
            condition.long_unreachable = self.reachability.long_unreachable();
            condition.pending_discoveries = Arc::strong_count(&self.pending_discoveries) - 1;
            condition.targets = self.node.known_targets();
        });

        if state.lifecycle == State::Active {
            let view = self.node.view();
            let conditions = ClusterConditions::new(&view, self.condition.borrow().clone());
            let mut faults = conditions.faults();
            let has_successor = view.active().any(|member| {
                member.name != view.me() && !faults.contains_key(member.name.as_str())
            });
            state.update(faults.remove(view.me()), has_successor);
        }

        let withdrawal = state.withdrawal.as_ref().map(|(reason, _)| reason.clone());
        match (self.withdrawal(), &withdrawal) {
            (None, Some(reason)) => {
                tracing::warn!("this node leaves its work to other cluster members: {reason}")
            }
            (Some(_), None) => tracing::info!("this node resumes its share of the cluster's work"),
            _ => {}
        }

        let published = match state.lifecycle {
            State::Active if withdrawal.is_some() => State::Joining,
            lifecycle => lifecycle,
        };
        state.is_in_ring = published == State::Active;
        self.condition
            .send_modify(|condition| condition.withdrawal = withdrawal);
        let condition = serde_json::to_string(&*self.condition.borrow()).unwrap_or_default();
        self.node.cluster.set_condition(published, &condition).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn recurring_fault_does_not_flap() {
        let mut state = MonitorState {
            is_in_ring: true,
            ..MonitorState::default()
        };
        let mut ring_changes = 0;
        for second in 0..3600 {
            state.update((second % 60 < 5).then_some(ServingFault::SlowDisk), true);
            ring_changes += u32::from(state.is_in_ring != state.withdrawal.is_none());
            state.is_in_ring = state.withdrawal.is_none();
            sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(ring_changes, 7);

        state.update(Some(ServingFault::SlowDisk), false);
        assert_eq!(state.withdrawal, None, "no other member can serve");
    }
}
