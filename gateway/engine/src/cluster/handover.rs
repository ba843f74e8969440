//! Agrees with the other members on when a new ring takes effect for metrics.
//!
//! Backends reject a sample that is older than the newest of its series, so a series must not
//! alternate between two nodes while their rings differ. After each change of the ring, and after a
//! [stall] or a regained quorum, a node
//!
//! 1. stops routing metrics, and finishes the requests and scrapes that it began under the old ring,
//! 2. gossips the new ring's fingerprint, and waits until all members gossip the same one,
//! 3. starts a new [epoch](super::epoch), and resumes.
//!
//! These steps are a *handover*. They are not a consensus protocol: a node resumes after a timeout
//! even if the members disagree.

mod backlogs;
mod peers;
mod report;
mod saved;
mod stall;
#[cfg(test)]
mod tests;

use std::{path::PathBuf, sync::Arc, time::Duration};

use parking_lot::Mutex;
use ring::{Cluster, GOSSIP_INTERVAL, Ring, State, View, scale_timeout};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

pub(crate) use self::backlogs::HANDOFF_OVERLAP;
use self::{backlogs::BacklogReporter, peers::PeerReports, report::HandoverReport};
pub(super) use self::{
    saved::SavedEpoch,
    stall::{StallDetector, StallGate},
};
use super::{
    NodeClock, OrderStamp, OrderTimeout, OwnershipSnapshot, Quorum,
    clock_order::{HANDOVERS_FILE, HandoverTimes},
    epoch::{
        BacklogScan, BacklogScanner, DeliverySchedule, LogScanner, QueueHead, unix_milliseconds,
    },
    order_timeout::has_metrics_backlog,
    roster::Roster,
    withdrawal::is_withdrawn,
};

/// How long a node waits for the others to apply the same ring. Clients wait too, and SDKs time out
/// after ten seconds.
pub(super) const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a node that has just started waits for the first report of other joining members. Nodes
/// that start together would otherwise each agree with themselves, and scrape every target. A member
/// that starts later than this finds this node's report, and waits in turn.
const FIRST_REPORT_TIMEOUT: Duration = GOSSIP_INTERVAL.saturating_mul(4);

/// How often leases are checked during a handover.
const LEASE_INTERVAL: Duration = Duration::from_millis(50);

/// How often an idle node checks whether it was stalled.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Stands for the epoch that a handover will start. Logs are routed by its ring already.
const NEXT_EPOCH: u64 = u64::MAX;

/// The inputs and outputs of this node's handovers.
pub(super) struct Handovers {
    pub(super) cluster: Arc<Cluster>,
    pub(super) wal: wal::Wal,
    pub(super) storage: PathBuf,
    pub(super) clock: NodeClock,
    pub(super) order_timeout: OrderTimeout,
    pub(super) roster: Arc<Mutex<Roster>>,
    pub(super) owners: watch::Receiver<Arc<OwnershipSnapshot>>,
    pub(super) schedule: watch::Sender<DeliverySchedule>,
    /// Cancelled when the node's components have stopped.
    pub(super) stopped: CancellationToken,
    /// Any update refreshes the report of the backlogs.
    pub(super) is_handing_off: watch::Receiver<bool>,
    /// Updated when a target moves to this node without a change of the ring.
    pub(super) target_moves: watch::Receiver<()>,
}

struct HandoverTask {
    node: Handovers,
    started: Instant,
    stalls: StallDetector,
    peers: PeerReports,
    report: HandoverReport,
    logged_quorum: Quorum,
    current: Arc<OwnershipSnapshot>,
    /// The replaced snapshots that are still leased, each with its epoch.
    leased: Vec<(Arc<OwnershipSnapshot>, u64)>,
    /// The ring of the last handover, unless other members may have owned this node's keys since.
    previous_ring: Option<Ring>,
    /// The rings that this node has reported but not used. Other members may have used them.
    skipped_rings: Vec<Ring>,
    /// When the handover in progress ends without an agreement.
    deadline: Option<Instant>,
    /// When this node next checks whether it has a backlog, which takes a pass over its queues.
    next_backlog_check: Instant,
}

impl Handovers {
    /// Loads the schedule, and returns the task that keeps it current. A backlog from an earlier run
    /// must not be sent before this returns.
    pub(super) async fn restore(
        self,
        saved: SavedEpoch,
        stalls: StallDetector,
    ) -> impl Future<Output = ()> {
        let handover_times = HandoverTimes::of_storage(&self.storage).await;
        let epoch = unix_milliseconds((self.clock)()).max(saved.epoch.saturating_add(1));

        let open_epoch = watch::Sender::new(Some(epoch));
        let mut reporter = BacklogReporter {
            wal: self.wal.clone(),
            open_epoch: open_epoch.subscribe(),
            is_handing_off: self.is_handing_off.clone(),
            schedule: self.schedule.clone(),
            reported: watch::Sender::default(),
            scanner: BacklogScanner::default(),
            log_scanner: LogScanner::default(),
        };
        let scan = reporter.scan().await;
        reporter.reported.send_replace(scan);

        let view = self.cluster.views().borrow().clone();
        let mut peers = PeerReports::new(saved.members.clone(), self.order_timeout);
        peers.update(&view, false);
        self.schedule.send_modify(|schedule| {
            schedule.epoch = epoch;
            schedule.peer_heads = peers.heads(view.me());
            schedule.peer_log_heads = peers.log_heads(&view, NEXT_EPOCH);
            schedule.order_timeout = self.order_timeout.long;
            schedule.handover_times = handover_times;
            schedule.tenure.record_release((self.clock)());
        });

        let storage = self.storage.clone();
        let schedule = self.schedule.subscribe();
        let current = self.owners.borrow().clone();
        // The ring can contain this node's previous process, whose keys others may have owned since.
        let previous_ring = current
            .ring()
            .filter(|ring| !ring.contains(view.me()))
            .cloned();
        let task = HandoverTask {
            node: self,
            started: Instant::now(),
            stalls,
            peers,
            report: HandoverReport {
                epoch,
                ..HandoverReport::default()
            },
            current,
            logged_quorum: Quorum::Majority,
            leased: Vec::new(),
            previous_ring,
            skipped_rings: Vec::new(),
            deadline: None,
            next_backlog_check: Instant::now(),
        };

        let (saved, mut unsaved) = watch::channel(saved);
        let backlogs = reporter.reported.subscribe();
        async move {
            // A stalled disk must not delay handovers.
            let save = async {
                while unsaved.changed().await.is_ok() {
                    let current = unsaved.borrow_and_update().clone();
                    let times = schedule.borrow().handover_times.clone();
                    times.save(&storage.join(HANDOVERS_FILE)).await;
                    current.save(&storage).await;
                }
            };
            tokio::join!(task.run(open_epoch, backlogs, saved), reporter.run(), save);
        }
    }
}

impl HandoverTask {
    async fn run(
        mut self,
        open_epoch: watch::Sender<Option<u64>>,
        mut backlogs: watch::Receiver<BacklogScan>,
        saved: watch::Sender<SavedEpoch>,
    ) {
        let mut views = self.node.cluster.views();
        self.begin();
        loop {
            let view = views.borrow_and_update().clone();
            let is_stopped = self.node.stopped.is_cancelled();
            self.advance(&view, is_stopped);

            let epoch = self.report.epoch;
            let lowest_epoch = self.leased.first().map_or(epoch, |(_, epoch)| *epoch);
            send_if_changed(&open_epoch, (!is_stopped).then_some(lowest_epoch));
            let members = self.peers.names_with_backlog();
            let roster = Some(self.node.roster.lock().to_saved());
            send_if_changed(
                &saved,
                SavedEpoch {
                    epoch,
                    members,
                    roster,
                },
            );

            self.report_backlogs(&backlogs.borrow_and_update());
            self.node
                .cluster
                .set_handover(&self.report.to_string())
                .await;

            let interval = self.deadline.map_or(IDLE_INTERVAL, |_| LEASE_INTERVAL);
            tokio::select! {
                biased;
                Ok(()) = self.node.owners.changed() => {}
                Ok(()) = self.node.target_moves.changed() => self.record_target_move(),
                Ok(()) = views.changed() => {}
                Ok(()) = backlogs.changed() => {}
                () = self.node.stopped.cancelled(), if !is_stopped => {}
                () = sleep(interval) => {}
            }
        }
    }

    fn advance(&mut self, view: &View, is_stopped: bool) {
        let latest = self.node.owners.borrow_and_update().clone();
        if !Arc::ptr_eq(&latest, &self.current) {
            let replaced = std::mem::replace(&mut self.current, latest);
            if !replaced.is_agreed() && self.report.ring == Some(replaced.fingerprint()) {
                self.skip_ring(&replaced);
            }
            self.leased.push((replaced, self.report.epoch));
            self.begin();
        }
        self.leased.retain(|(snapshot, _)| snapshot.is_leased());

        self.update_waits(view, is_stopped);
        let peers = self.peers.running();
        let has_regained_quorum = self.update_roster(view, &peers);
        let epoch = self.deadline.map_or(self.report.epoch, |_| NEXT_EPOCH);
        self.node.schedule.send_modify(|schedule| {
            schedule.peer_heads = self.peers.heads(view.me());
            schedule.peer_log_heads = self.peers.log_heads(view, epoch);
            schedule.tenure.expire(schedule.oldest_awaited_epoch());
        });

        if self.stalls.begin_round(&peers)
            || has_regained_quorum
            || self.was_replaced(view.me(), &peers)
        {
            self.rejoin();
        }
        self.report.stalls = self.stalls.count();

        match self.deadline {
            Some(deadline) => self.seek_agreement(view, &peers, deadline, is_stopped),
            None => self.follow_epoch(&peers),
        }
        if self.deadline.is_none() {
            self.allow_routing(view);
        }
        self.report.ring = self.report.ring.filter(|_| !is_stopped);
    }

    /// Applies the peers' reports and the state of this node's queues to the waits for absent members.
    fn update_waits(&mut self, view: &View, is_stopped: bool) {
        let failing = self.node.schedule.borrow().failing_queues.clone();
        if is_stopped || !failing.is_empty() {
            self.report.is_caught_up = false;
        } else if Instant::now() >= self.next_backlog_check {
            self.next_backlog_check = Instant::now() + IDLE_INTERVAL;
            self.report.is_caught_up = !has_metrics_backlog(&self.node.wal, (self.node.clock)());
        }

        let has_outage = failing.has_outage();
        self.peers.update(view, has_outage);
        let may_have_backlog = !self.report.is_caught_up || self.peers.may_have_backlog();
        self.node
            .roster
            .lock()
            .record_delivery(may_have_backlog, has_outage);
    }

    /// Begins a handover, unless one is in progress.
    fn begin(&mut self) {
        if self.deadline.is_none() {
            let now = unix_milliseconds((self.node.clock)());
            self.deadline = Some(Instant::now() + scale_timeout(AGREEMENT_TIMEOUT));
            self.report.next_epoch = now.max(self.report.epoch.saturating_add(1));
        }
    }

    /// Records that the ring has changed again during a handover. It may have changed back, in which
    /// case the members' reports from before the handover would look like an agreement.
    fn skip_ring(&mut self, skipped: &OwnershipSnapshot) {
        self.skipped_rings.extend(skipped.ring().cloned());
        self.report.next_epoch = self.report.next_epoch.saturating_add(1);
        self.stalls.require_current_reports();
        self.node
            .schedule
            .send_modify(|schedule| schedule.ring = None);
    }

    /// Starts an epoch in which all keys count as moved, as after a ring without this node. The ring
    /// is the same, so routing continues, and the other members only follow the epoch.
    fn record_target_move(&mut self) {
        self.skipped_rings.push(Ring::new(Vec::new()));
        self.begin();
    }

    /// Returns whether this node must rejoin.
    fn update_roster(&mut self, view: &View, peers: &[HandoverReport]) -> bool {
        let reports = peers.iter().map(|peer| peer.quorum.unwrap_or_default());
        let reports: Vec<_> = reports.collect();

        let mut roster = self.node.roster.lock();
        let must_rejoin = roster.update(view, &reports);
        self.peers.forget(&roster.take_forgotten());
        let is_first_round = self.report.quorum.replace(roster.report(view)).is_none();

        // Nodes that start together have no quorum until they have each other's reports.
        let quorum = roster.quorum();
        if self.started.elapsed() >= FIRST_REPORT_TIMEOUT
            && std::mem::replace(&mut self.logged_quorum, quorum) != quorum
        {
            match roster.describe_problem() {
                Some(problem) => tracing::warn!("{problem}"),
                None => {
                    tracing::info!("this node has quorum: it reaches a majority of the cluster")
                }
            }
        }
        must_rejoin && !is_first_round
    }

    /// Whether a member has routed without this node since its last handover. On an overloaded host,
    /// that can happen although the node has detected neither a stall nor a partition.
    fn was_replaced(&self, me: &str, peers: &[HandoverReport]) -> bool {
        let writer = OrderStamp::writer_id(me);
        let mut epochs = peers.iter().filter_map(|peer| peer.replaced.get(&writer));
        let had_keys = self
            .previous_ring
            .as_ref()
            .is_some_and(|ring| ring.contains(me));
        had_keys && epochs.any(|epoch| *epoch > self.report.epoch)
    }

    /// Treats all keys as moved, because this node's ring cannot show whether others have had them.
    fn rejoin(&mut self) {
        self.stalls.close();
        let now = (self.node.clock)();
        self.node
            .schedule
            .send_modify(|schedule| schedule.tenure.record_release(now));
        self.previous_ring = None;
        self.deadline = None;
        self.begin();
    }

    fn seek_agreement(
        &mut self,
        view: &View,
        peers: &[HandoverReport],
        deadline: Instant,
        is_stopped: bool,
    ) {
        let ring = self.current.fingerprint();
        // The commits of a withdrawn node may hang. They keep their epoch open instead.
        let is_released = self.leased.is_empty() || is_withdrawn(view, view.me());
        let awaits_report =
            self.started.elapsed() < FIRST_REPORT_TIMEOUT && has_unreported_joiner(view);
        let is_agreed = is_stopped
            || is_released
                && !awaits_report
                && peers
                    .iter()
                    .all(|peer| self.stalls.is_confirmed(peer, ring));
        let has_timed_out = !is_agreed && Instant::now() >= deadline;

        if has_timed_out {
            tracing::warn!(
                "cluster members did not agree on ownership within {:?}; \
                 samples of series that moved may be delivered out of order",
                scale_timeout(AGREEMENT_TIMEOUT)
            );
        }
        if is_released || has_timed_out {
            self.report.ring = Some(ring);
        }
        if is_agreed || has_timed_out {
            self.complete(view.me());
        }
    }

    /// Starts the next epoch.
    fn complete(&mut self, me: &str) {
        let now = (self.node.clock)();
        let epoch = self.peers.next_epoch(self.current.fingerprint());
        let epoch = epoch.max(self.report.next_epoch);
        self.set_epoch(epoch);
        if self.node.roster.lock().quorum() >= Quorum::Tie {
            self.peers.record_replacement(epoch);
        }

        self.node.schedule.send_modify(|schedule| {
            schedule.handover_times.push(unix_milliseconds(now));
            if let Some(ring) = self.current.ring() {
                schedule
                    .tenure
                    .record_handover(me, self.previous_ring.as_ref(), ring, epoch, now);
                for skipped in self.skipped_rings.drain(..) {
                    schedule.tenure.record_move(me, Some(&skipped), ring, epoch);
                }
            }
            schedule.ring = Some(self.current.fingerprint());
        });
        self.previous_ring = self.current.ring().cloned();
        self.deadline = None;
    }

    /// Lets metrics be routed by the current ring. A handover also ends without an agreement, so the
    /// roster decides whether this node has rejoined.
    fn allow_routing(&mut self, view: &View) {
        let disagreeing = self
            .peers
            .count_disagreeing(view, self.current.fingerprint());
        self.node.roster.lock().record_routing(disagreeing);
        self.current.set_agreed();
        self.stalls.open();
    }

    /// Adopts a higher epoch of the same ring, whose records would otherwise wait for this node.
    fn follow_epoch(&mut self, peers: &[HandoverReport]) {
        let agreeing = peers.iter().filter(|peer| peer.ring == self.report.ring);
        self.set_epoch(
            agreeing
                .map(|peer| peer.epoch)
                .fold(self.report.epoch, u64::max),
        );
    }

    fn set_epoch(&mut self, epoch: u64) {
        self.report.epoch = epoch;
        self.report.next_epoch = epoch;
        self.node
            .schedule
            .send_modify(|schedule| schedule.epoch = epoch);
    }

    fn report_backlogs(&mut self, scan: &BacklogScan) {
        self.report.heads = scan.summarize();
        self.report
            .heads
            .extend(scan.open_epoch.map(QueueHead::open_epoch));
        self.report.awaited = self.peers.absent_epochs();
        self.report.set_awaited_names(self.peers.absent_names());
        self.report.replaced = self.peers.replaced_epochs();
        self.report.absent_logs = self.peers.absent_logs();
        let absent = self.peers.absent_log_heads();
        self.report.set_log_heads(&scan.logs, absent);
    }
}

fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| std::mem::replace(current, value) != *current);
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
