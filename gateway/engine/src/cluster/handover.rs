//! Agrees with the other members on when a new ring takes effect for metrics.
//!
//! Backends reject a sample that is older than the newest of its series, so a series must not
//! alternate between two nodes while their rings differ. After each change of the ring, and after a
//! [stall], a node
//!
//! 1. stops routing metrics, and finishes the requests and scrapes that it began under the old ring,
//! 2. gossips the new ring's fingerprint, and waits until all members gossip the same one,
//! 3. records the time as a *handover*, and resumes.
//!
//! It also gossips the age of the metrics that it accepted before its last handover and has not
//! delivered. [`QueueOrder`](super::QueueOrder) makes other nodes wait for those.

mod report;
mod stall;
mod takeover;
#[cfg(test)]
mod tests;
mod times;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use ring::{Cluster, GOSSIP_INTERVAL, State, View};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

pub use self::times::HandoverTimes;
use self::{report::HandoverReport, takeover::TakeoverTracker};
pub(super) use self::{
    report::queue_group,
    stall::{StallDetector, StallGate},
    times::HANDOVERS_FILE,
};
use super::{
    OwnershipSnapshot,
    order::{DeliverySchedule, unix_milliseconds},
};
use crate::batch::QueueLocation;

/// Other nodes wait for parked samples only up to this age. Older ones may never be delivered, and
/// would hide the node's real backlog.
const PARKED_AGE_MAX: Duration = Duration::from_secs(2 * 60);

/// How long a node waits for the others to apply the same ring. Clients wait too, and SDKs time out
/// after ten seconds.
pub(super) const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a node that has just started waits for the first report of other joining members. Nodes
/// that start together would otherwise each agree with themselves, and scrape every target. A member
/// that starts later than this finds this node's report, and waits in turn.
const FIRST_REPORT_TIMEOUT: Duration = GOSSIP_INTERVAL.saturating_mul(4);

/// How often leases are checked during a handover.
const LEASE_INTERVAL: Duration = Duration::from_millis(50);

/// How often a reported backlog is checked for progress.
const BACKLOG_INTERVAL: Duration = Duration::from_millis(250);

/// How often an idle node checks whether it was stalled.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// The task that performs this node's handovers.
pub(super) struct Handovers {
    pub(super) cluster: Arc<Cluster>,
    pub(super) wal: wal::Wal,
    /// Where the times of handovers are kept, because a backlog outlives the process.
    pub(super) file: PathBuf,
    pub(super) schedule: watch::Sender<DeliverySchedule>,
    /// Cancelled when the node's components have stopped.
    pub(super) stopped: CancellationToken,
    /// Whether reported backlogs are kept when they leave the WAL. Any update refreshes the report.
    pub(super) frozen: watch::Receiver<bool>,
}

/// A handover in progress.
struct PendingHandover {
    /// When it began, in Unix milliseconds.
    since: u64,
    deadline: Instant,
    /// The replaced snapshots, which may still be leased.
    replaced: Vec<Arc<OwnershipSnapshot>>,
}

impl PendingHandover {
    fn new() -> Self {
        Self {
            since: unix_milliseconds(SystemTime::now()),
            deadline: Instant::now() + AGREEMENT_TIMEOUT,
            replaced: Vec::new(),
        }
    }
}

impl Handovers {
    /// Loads the schedule. A backlog from an earlier run must not be sent before this returns.
    pub(super) async fn restore(&self) {
        let handovers = HandoverTimes::load(&self.file).await;
        let peers = HandoverReport::merge(&peer_reports(&self.cluster.views().borrow()));
        self.schedule.send_replace(DeliverySchedule {
            handovers,
            peers,
            ..DeliverySchedule::default()
        });
    }

    /// Runs until the node stops.
    pub(super) async fn run(
        self,
        owners: watch::Receiver<Arc<OwnershipSnapshot>>,
        stalls: StallDetector,
    ) {
        let saved = self.schedule.borrow().handovers.clone();
        // A stalled disk must not delay handovers.
        let save = async {
            let (mut schedule, mut saved) = (self.schedule.subscribe(), saved);
            while schedule.changed().await.is_ok() {
                let current = schedule.borrow_and_update().handovers.clone();
                if current != saved {
                    current.save(&self.file).await;
                    saved = current;
                }
            }
        };
        tokio::select! {
            () = self.follow(owners, stalls) => {}
            () = save => {}
        }
    }

    async fn follow(
        &self,
        mut owners: watch::Receiver<Arc<OwnershipSnapshot>>,
        mut stalls: StallDetector,
    ) {
        let (mut views, started) = (self.cluster.views(), Instant::now());
        let mut current = owners.borrow_and_update().clone();
        let mut pending = Some(PendingHandover::new());
        let mut report = HandoverReport::default();
        let (mut frozen, mut is_outdated) = (self.frozen.clone(), false);
        let mut was_excluded = false;
        let me = views.borrow().me().to_owned();
        let mut takeovers = TakeoverTracker::new(me, current.clone(), SystemTime::now());
        loop {
            let latest = owners.borrow_and_update().clone();
            if !Arc::ptr_eq(&latest, &current) {
                let replaced = std::mem::replace(&mut current, latest);
                let pending = pending.get_or_insert_with(PendingHandover::new);
                pending.replaced.push(replaced);
            }
            let view = views.borrow_and_update().clone();
            let peers = peer_reports(&view);
            self.schedule.send_if_modified(|schedule| {
                let backlogs = HandoverReport::merge(&peers);
                std::mem::replace(&mut schedule.peers, backlogs) != schedule.peers
            });
            let is_stopped = self.stopped.is_cancelled();
            if stalls.begin_round(&peers) {
                takeovers.record_stall(SystemTime::now());
                let pending = pending.get_or_insert_with(PendingHandover::new);
                pending.deadline = Instant::now() + AGREEMENT_TIMEOUT;
            }
            report.stalls = stalls.count();
            // The others can also remove a node that they cannot reach, while its own ring stays the
            // same. What it accepts afterwards must still wait for what they accepted meanwhile.
            let is_excluded = !peers
                .iter()
                .all(|peer| peer.agrees_on(current.fingerprint()));
            if was_excluded && !is_excluded && pending.is_none() {
                let now = unix_milliseconds(SystemTime::now());
                self.schedule
                    .send_modify(|schedule| schedule.handovers.push(now));
                is_outdated = true;
            }
            was_excluded = is_excluded && pending.is_none();
            let may_have_backlog = pending.is_some() || !report.backlogs.oldest.is_empty();
            if let Some(handover) = &pending {
                let ring = current.fingerprint();
                let is_released = !handover.replaced.iter().any(|old| old.is_leased());
                let awaits_report =
                    started.elapsed() < FIRST_REPORT_TIMEOUT && has_unreported_joiner(&view);
                let is_agreed = is_released
                    && !awaits_report
                    && peers.iter().all(|peer| stalls.is_confirmed(peer, ring));
                let is_over = is_agreed || is_stopped || Instant::now() >= handover.deadline;
                if is_released || is_over {
                    report.ring = Some(ring);
                }
                if is_over {
                    self.complete(&current, &mut takeovers, is_agreed || is_stopped);
                    stalls.open();
                    pending = None;
                }
            }
            report.backlogs.changing_since = pending.as_ref().map(|pending| pending.since);
            if std::mem::take(&mut is_outdated) || may_have_backlog {
                let queued = self.backlogs(report.backlogs.changing_since);
                let is_frozen = *frozen.borrow();
                let kept = std::mem::take(&mut report.backlogs.oldest);
                let kept = kept.into_iter().filter(|_| is_frozen);
                report.backlogs.oldest = report::oldest_by_group(kept.chain(queued));
            }
            report.ring = report.ring.filter(|_| !is_stopped);
            self.cluster.set_handover(&report.to_string()).await;
            let is_idle = pending.is_none() && report.backlogs.oldest.is_empty();
            let interval = match &pending {
                Some(_) => LEASE_INTERVAL,
                None if is_idle => IDLE_INTERVAL,
                None => BACKLOG_INTERVAL,
            };
            tokio::select! {
                Ok(()) = owners.changed() => {}
                Ok(()) = views.changed() => {}
                Ok(()) = frozen.changed(), if is_idle => is_outdated = true,
                () = self.stopped.cancelled(), if !is_stopped => {}
                () = sleep(interval) => {}
            }
        }
    }

    /// Records a handover, and lets metrics be routed by `owners`.
    fn complete(
        &self,
        owners: &Arc<OwnershipSnapshot>,
        takeovers: &mut TakeoverTracker,
        is_agreed: bool,
    ) {
        if !is_agreed {
            tracing::warn!(
                "cluster members did not agree on ownership within {AGREEMENT_TIMEOUT:?}; \
                 samples of series that moved may be delivered out of order"
            );
        }
        let now = SystemTime::now();
        self.schedule.send_modify(|schedule| {
            schedule.handovers.push(unix_milliseconds(now));
            schedule.takeover = takeovers.record_handover(owners, now);
        });
        owners.set_agreed();
    }

    /// The oldest pending record of each group of metrics queues, unless it was accepted after the
    /// handover in progress began, or else after the last one.
    fn backlogs(&self, changing_since: Option<u64>) -> BTreeMap<u32, u64> {
        let until = changing_since.or_else(|| self.schedule.borrow().handovers.last());
        let queues = self.wal.queues().into_iter().filter_map(|queue| {
            let age = queue.oldest?.elapsed().unwrap_or_default();
            if QueueLocation::of(&queue.name).is_parked() && age > PARKED_AGE_MAX {
                return None;
            }

            let oldest = unix_milliseconds(queue.oldest?);
            (oldest <= until?).then_some((queue_group(&queue.name)?, oldest))
        });
        report::oldest_by_group(queues)
    }
}

/// The reports of the other members, and of those that have left recently.
fn peer_reports(view: &View) -> Vec<HandoverReport> {
    let others = view.handovers().filter(|(name, ..)| *name != view.me());
    let reports = others.filter_map(|(_, text, is_running)| {
        let report: HandoverReport = text.parse().ok()?;
        Some(if is_running { report } else { report.stopped() })
    });
    reports.collect()
}

/// Whether another member is joining and has published no report yet.
fn has_unreported_joiner(view: &View) -> bool {
    let has_reported = |member: &str| {
        view.handovers()
            .any(|(name, _, is_running)| name == member && is_running)
    };
    view.members().any(|member| {
        member.state == State::Joining && member.name != view.me() && !has_reported(&member.name)
    })
}
