//! Joins the cluster, follows its membership, and publishes key ownership to components.

mod quorum;
mod routes;
mod startup;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use ring::{
    Cluster, Counts, EncryptedUdp, GOSSIP_INTERVAL, Health, KeyChecksum, LEAVE_NOTICE, Load,
    Member, Ring, RingKey, RingLayout, State, View, ZoneId, scale_timeout,
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

pub use self::quorum::ForgetSummary;
use super::{
    ClusterKeys, ClusterStatus, DeliverySchedule, HandlerGuard, HandoverTimes, JoinAddresses,
    KeyOwnership, KeyTenure, MinimumSize, NodeClock, OrderStamp, OrderTimeout, OwnershipLease,
    OwnershipSnapshot, PeerAck, PeerError, PeerHandler, PeerLink, PeerRequest, PendingDiscovery,
    WantedKey, Workload,
    admission::ClusterAdmission,
    audit::{AuditResult, OwnershipAudit},
    events::{MembershipEvents, log_admission, log_changes, log_size},
    handlers::PeerHandlers,
    handover::{AGREEMENT_TIMEOUT, StallGate},
    ownership::PreviousRing,
    roster::Roster,
    routing::{KeyAnnouncement, RoutingAnnouncer, RoutingReports},
    stand_in::{LocalTargets, TargetKeys},
    transfer::TransferRegistry,
    withdrawal::{WithdrawalMonitor, evicted_members, is_withdrawn},
    zones::{TargetLocality, ZoneStatus},
};
use crate::{
    batch::{PeerRevision, RefusalCause, SeriesTakeover},
    boxed,
    net::ListenAddress,
    panic::panic_text,
};

/// Minimum time between ownership updates, so that a restart of many nodes causes few of them.
const CHANGES_INTERVAL: Duration = Duration::from_secs(1);

/// How often claims are audited while the view does not change.
const AUDIT_INTERVAL: Duration = Duration::from_secs(5);

/// How long a leaving node waits for the others to take over. With the drain, it has to fit the
/// grace period of Kubernetes.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Only a peer request that takes longer than this watches the state of its member.
const SLOW_REQUEST: Duration = Duration::from_secs(1);

/// The difference between two members' clocks from which it is reported.
const CLOCK_SKEW_MIN: Duration = Duration::from_secs(10);

/// Settings for joining a cluster.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// The cluster's name. Members of other clusters are ignored.
    pub cluster: String,
    /// This node's name, which must be unique and stable across restarts.
    pub name: String,
    /// This node's availability zone.
    pub zone: Option<String>,
    /// The UDP address to listen on for gossip.
    pub listen: SocketAddr,
    /// The gossip address that peers use.
    pub advertise: SocketAddr,
    /// The TCP address to listen on for data from peers.
    pub peer_listen: ListenAddress,
    /// The address that peers send data to.
    pub peer_advertise: SocketAddr,
    /// The join addresses.
    pub seeds: JoinAddresses,
    /// Number of join addresses contacted per round. 0 means all.
    pub join_peers_max: usize,
    /// How often the join addresses are contacted.
    pub rejoin_interval: Duration,
    /// The cluster size to wait for.
    pub wait: MinimumSize,
    /// The keys that encrypt gossip.
    pub keys: ClusterKeys,
    /// The window over which load is measured before heavy keys are pinned. Zero disables pinning.
    pub balance_interval: Duration,
    /// How long series that moved wait for a member that is absent or makes no progress.
    pub order_timeout: OrderTimeout,
}

/// This node's handle on its cluster, if it has one. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ClusterNode {
    owners: watch::Receiver<Arc<OwnershipSnapshot>>,
    handlers: PeerHandlers,
    pub(super) transfers: TransferRegistry,
    workload: Workload,
    node: Option<Arc<RunningNode>>,
}

struct RunningNode {
    shared: Arc<NodeState>,
    /// See [`OrderStamp::writer`].
    writer: u32,
    link: Arc<dyn PeerLink>,
    clock: NodeClock,
    monitor: Arc<WithdrawalMonitor>,
    schedule: watch::Receiver<DeliverySchedule>,
    stall_gate: StallGate,
    _forget_handler: HandlerGuard,
    _targets_handler: HandlerGuard,
    is_handing_off: watch::Sender<bool>,
    target_moves: watch::Sender<()>,
    /// Cancelled when the node's components have stopped.
    stopped: CancellationToken,
    /// Aborted when the last handle is dropped.
    tasks: tokio::sync::Mutex<JoinSet<()>>,
}

/// State shared with the background tasks and the metrics collector.
pub(super) struct NodeState {
    pub(super) name: String,
    pub(super) wait: MinimumSize,
    pub(super) events: MembershipEvents,
    pub(super) cluster: Arc<Cluster>,
    pub(super) roster: Arc<Mutex<Roster>>,
    pub(super) routing: RoutingAnnouncer,
    pub(super) targets: Arc<LocalTargets>,
    views: watch::Receiver<Arc<View>>,
    admission: Mutex<ClusterAdmission>,
    /// By component ID.
    audits: Mutex<BTreeMap<String, OwnershipAudit>>,
    /// By component ID.
    localities: Mutex<BTreeMap<String, TargetLocality>>,
    transport: EncryptedUdp,
    owners: watch::Sender<Arc<OwnershipSnapshot>>,
    /// The members before the last change.
    previous: Mutex<Option<PreviousRing>>,
}

impl ClusterNode {
    /// A node without a cluster.
    pub fn alone() -> Self {
        // The receiver keeps the value after the sender is dropped.
        let (_, owners) = watch::channel(Arc::new(OwnershipSnapshot::alone()));
        Self {
            owners,
            handlers: PeerHandlers::default(),
            transfers: TransferRegistry::default(),
            workload: Workload::default(),
            node: None,
        }
    }

    /// Whether clustering is enabled.
    pub fn is_clustered(&self) -> bool {
        self.node.is_some()
    }

    /// This node's name, or `None` without a cluster.
    pub fn member(&self) -> Option<String> {
        let node = self.node.as_ref()?;
        Some(node.shared.views.borrow().me().to_owned())
    }

    /// The address by which peers know this node's host, or `None` without a cluster.
    pub(crate) fn advertised_ip(&self) -> Option<IpAddr> {
        let view = self.node.as_ref()?.shared.view();
        Some(view.member(view.me())?.gossip.ip())
    }

    /// The cluster's name, or an empty string without a cluster.
    pub fn cluster_name(&self) -> &str {
        self.node.as_ref().map_or("", |node| &node.shared.name)
    }

    /// Subscribes to key ownership.
    pub fn owners(&self) -> watch::Receiver<Arc<OwnershipSnapshot>> {
        self.owners.clone()
    }

    /// If this node has just stalled or regained its quorum, waits until the other members have added
    /// it back to their rings, for a few seconds at most.
    pub async fn wait_for_rejoin(&self) {
        if let Some(node) = &self.node {
            node.stall_gate.pass().await;
        }
    }

    /// Waits until the members agree on the ring, for a few seconds at most, and leases it.
    pub async fn agreed_owners(&self) -> (Arc<OwnershipSnapshot>, OwnershipLease) {
        let mut owners = self.owners();
        loop {
            self.wait_for_rejoin().await;
            let current = {
                let current = owners.borrow_and_update();
                if current.is_agreed() {
                    return (current.clone(), current.lease());
                }
                current.clone()
            };
            tokio::select! {
                () = current.agreed() => {}
                Ok(()) = owners.changed() => {}
            }
        }
    }

    /// Waits for a handover in progress, if it is the one to the ring with this fingerprint.
    ///
    /// A peer may complete a handover first, and what it then forwards must not count as data from
    /// before the handover. Requests under the old ring must not wait: the handover waits for them.
    ///
    /// Returns whether data that was routed by this ring can be stored in order. It cannot if the
    /// ring changed again before this node had started an epoch for it.
    pub(crate) async fn wait_for_handover_to(&self, ring: u64) -> bool {
        self.wait_for_rejoin().await;
        let mut owners = self.owners();
        let current = owners.borrow_and_update().clone();
        if current.fingerprint() == ring {
            tokio::select! {
                biased;
                () = current.agreed() => {}
                Ok(()) = owners.changed() => {}
            }
        }

        let is_agreed = owners.borrow().is_agreed();
        is_agreed
            || self
                .schedule()
                .is_some_and(|schedule| schedule.ring == Some(ring))
    }

    /// The inputs for ordering queues across nodes, or `None` without a cluster.
    pub(crate) fn schedule(&self) -> Option<watch::Ref<'_, DeliverySchedule>> {
        Some(self.node.as_ref()?.schedule.borrow())
    }

    /// The value of [`BatchContext::owned_since`](crate::batch::BatchContext::owned_since) for the
    /// series with this key.
    pub fn owned_since(&self, key: RingKey) -> u64 {
        self.schedule()
            .map_or(0, |schedule| schedule.tenure.owned_since(key))
    }

    pub(crate) fn tenure(&self) -> KeyTenure {
        self.schedule()
            .map(|schedule| schedule.tenure.clone())
            .unwrap_or_default()
    }

    /// Stamps a new metrics record with this node and its epoch.
    pub(crate) fn stamp(&self, record: &mut wal::Record) {
        if let Some(node) = &self.node {
            let stamp = OrderStamp {
                writer: node.writer,
                epoch: node.schedule.borrow().epoch,
                ..OrderStamp::default()
            };
            record.attributes = stamp.merge_into(&record.attributes);
            record.accepted_at = (node.clock)();
        }
    }

    /// When this node last took over series from another member.
    pub fn last_takeover(&self) -> SeriesTakeover {
        self.schedule()
            .map(|schedule| schedule.tenure.last_takeover())
            .unwrap_or_default()
    }

    /// The same with the last change of a receiver's routing key.
    pub(crate) fn receiver_takeover(&self, component: &str) -> SeriesTakeover {
        self.schedule()
            .map(|schedule| schedule.tenure.receiver_takeover(component))
            .unwrap_or_default()
    }

    pub(crate) fn handover_times(&self) -> HandoverTimes {
        self.schedule()
            .map(|schedule| schedule.handover_times.clone())
            .unwrap_or_default()
    }

    /// During a handoff, the node gossips a backlog for a while after it has left the WAL.
    pub(crate) fn set_handing_off(&self, is_handing_off: bool) {
        if let Some(node) = &self.node {
            node.is_handing_off.send_replace(is_handing_off);
        }
    }

    /// Makes the node gossip old data that was just added to an empty queue.
    pub(crate) fn refresh_backlog_report(&self) {
        if let Some(node) = &self.node {
            node.is_handing_off.send_modify(|_| {});
        }
    }

    /// Reports that a component has no discovery results yet, until the result is dropped.
    pub fn await_discovery(&self) -> Option<PendingDiscovery> {
        Some(self.node.as_ref()?.monitor.await_discovery())
    }

    /// Reports whether the WAL had no space for data that only its owner may store.
    pub fn report_wal_full(&self, is_full: bool) {
        if let Some(node) = &self.node {
            node.monitor.report_wal_full(is_full);
        }
    }

    /// Why this node has left the ring although it is running, if it has.
    pub fn withdrawal(&self) -> Option<String> {
        self.node.as_ref()?.monitor.withdrawal()
    }

    /// The names of the other active members.
    pub fn active_peers(&self) -> Vec<String> {
        let Some(node) = &self.node else {
            return Vec::new();
        };
        let view = node.shared.view();
        let others = view.active().filter(|member| member.name != view.me());
        others.map(|member| member.name.clone()).collect()
    }

    /// The names of the other live members, including those outside the ring.
    pub(super) fn live_peers(&self) -> Vec<String> {
        let Some(node) = &self.node else {
            return Vec::new();
        };
        let view = node.shared.view();
        let others = view.members().filter(|member| member.name != view.me());
        others.map(|member| member.name.clone()).collect()
    }

    /// The current and previous owner of a key, or `None` without a cluster.
    pub fn ownership(&self, key: RingKey) -> Option<KeyOwnership> {
        let shared = &self.node.as_ref()?.shared;
        let owners = shared.owners.borrow().clone();
        let previous = shared.previous();
        Some(KeyOwnership {
            now: owners.ring()?.owner(key).map(str::to_owned),
            before: previous.as_ref().and_then(|previous| previous.owner(key)),
        })
    }

    /// Records the load of this node's shard.
    pub fn workload(&self) -> &Workload {
        &self.workload
    }

    /// Registers a component's handler for peer requests until the returned guard is dropped.
    pub fn register_handler(&self, component: &str, handler: Arc<dyn PeerHandler>) -> HandlerGuard {
        self.handlers.open(component, handler)
    }

    /// Announces the routing key that a receiver wants, until the result is dropped.
    pub(crate) fn announce_key(&self, component: &str, key: WantedKey) -> Option<KeyAnnouncement> {
        Some(self.node.as_ref()?.shared.routing.announce(component, key))
    }

    /// Sends a request to a member, and returns once it is durable there.
    ///
    /// # Errors
    ///
    /// If the member did not confirm it.
    #[boxed]
    pub async fn send(&self, member: &str, request: PeerRequest) -> Result<PeerAck, PeerError> {
        let Some(revision) = &request.revision else {
            return self.send_once(member, request).await;
        };
        // A member usually has the text of the revision already.
        let without_text = PeerRequest {
            revision: Some(PeerRevision::from_id(revision.id())),
            ..request.clone()
        };
        match self.send_once(member, without_text).await {
            Err(PeerError::Refused(refusal))
                if refusal.has_cause(RefusalCause::UnknownRevision) =>
            {
                self.send_once(member, request).await
            }
            result => result,
        }
    }

    async fn send_once(&self, member: &str, request: PeerRequest) -> Result<PeerAck, PeerError> {
        let Some(node) = &self.node else {
            return Err(PeerError::Unreachable(
                "clustering is not enabled".to_owned(),
            ));
        };

        // A routed request holds a lease, so a hanging one would delay the next ring for all clients.
        let is_routed = request.ring.is_some();
        let member_failed = async {
            sleep(SLOW_REQUEST).await;
            let has_failed = |view: &Arc<View>| {
                view.member(member).is_none()
                    || is_withdrawn(view, member)
                    || evicted_members(view).contains(&member)
            };
            node.shared.views.clone().wait_for(has_failed).await.is_ok()
        };

        tokio::select! {
            biased;
            result = node.monitor.reachability.send(&*node.link, member, request) => result,
            true = member_failed, if is_routed => {
                Err(PeerError::Unreachable(format!("member {member} has left the ring")))
            }
        }
    }

    /// Handles a request from a simulated peer.
    #[doc(hidden)]
    pub async fn receive(&self, request: PeerRequest) -> Result<PeerAck, crate::batch::Refusal> {
        self.handlers
            .find(&request.component)?
            .handle(request, None)
            .await
    }

    /// Starts owning keys. Call this once the first configuration is running.
    #[boxed]
    pub async fn activate(&self) {
        if let Some(node) = &self.node {
            node.monitor.set_lifecycle(State::Active).await;
        }
    }

    /// Publishes the hash of this node's configuration.
    #[boxed]
    pub async fn set_configuration(&self, hash: &str) {
        if let Some(node) = &self.node {
            node.shared.cluster.set_configuration(hash).await;
        }
    }

    /// Publishes this node's load.
    #[boxed]
    pub async fn set_load(&self, load: Load) {
        if let Some(node) = &self.node {
            node.shared.cluster.set_load(load).await;
        }
    }

    /// Publishes how much of the tenants' limits this node uses.
    pub(crate) async fn set_demand(&self, report: &str) {
        if let Some(node) = &self.node {
            node.shared.cluster.set_demand(report).await;
        }
    }

    /// The reports that the other live members have published with `set_demand`.
    pub(crate) async fn peer_demands(&self) -> Vec<String> {
        match &self.node {
            Some(node) => node.shared.cluster.peer_demands().await,
            None => Vec::new(),
        }
    }

    /// Publishes that this node works on `owned`, out of `all` keys of a component.
    #[boxed]
    pub async fn claim(&self, component: &str, owned: KeyChecksum, all: KeyChecksum) {
        let Some(node) = &self.node else {
            return;
        };
        let now = Instant::now();
        node.shared.audits(|audits| {
            let audit = audits.get(component);
            let audit = audit.map_or_else(
                || OwnershipAudit::new(all, now),
                |audit| audit.with_expected(all, now),
            );
            audits.insert(component.to_owned(), audit);
        });
        node.shared.cluster.set_claim(component, Some(owned)).await;
    }

    /// Records all targets of a component for stand-ins and the status, until
    /// [`ClusterNode::withdraw`]. Every node scrapes its own `host_local` targets.
    pub fn record_targets(
        &self,
        component: &str,
        sharded: &[(RingKey, Option<ZoneId>)],
        host_local: &[RingKey],
    ) {
        let owners = self.owners.borrow().clone();
        if let Some((node, ring)) = self.node.as_ref().zip(owners.ring()) {
            let keys = sharded.iter().map(|(key, _)| *key).collect();
            node.shared.targets.record(component, keys, host_local);

            let counts = TargetLocality::count(ring, sharded.iter().copied());
            let mut localities = node.shared.localities.lock();
            localities.insert(component.to_owned(), counts);
        }
    }

    /// Reports that the configuration or a module is being replaced. Other members stand in for the
    /// targets that this removes.
    pub(crate) fn record_reload(&self) {
        if let Some(node) = &self.node {
            node.shared.targets.record_reload();
        }
    }

    /// Subscribes to the targets that this node scrapes because their owners lack them.
    pub fn stand_in_keys(&self) -> watch::Receiver<TargetKeys> {
        self.node.as_ref().map_or_else(
            || watch::Sender::default().subscribe(),
            |node| node.shared.targets.stand_in_keys(),
        )
    }

    /// Whether another member may be scraping a target because this node has lacked it.
    pub fn has_stand_in(&self, key: RingKey) -> bool {
        let node = self.node.as_ref();
        node.is_some_and(|node| node.shared.targets.has_stand_in(key))
    }

    /// Reports that a target has moved to this node, as after a change of its zone or address. The
    /// ring cannot show that, so all of this node's new samples wait for the other members' current
    /// backlogs. The result completes once that applies.
    pub fn record_target_move(&self) -> impl Future<Output = ()> + Send + use<> {
        let deadline = Instant::now() + scale_timeout(AGREEMENT_TIMEOUT);
        let recorded = self.node.as_ref().map(|node| {
            let epoch = node.schedule.borrow().epoch;
            node.target_moves.send_replace(());
            (node.schedule.clone(), epoch)
        });
        async move {
            let Some((mut schedule, before)) = recorded else {
                return;
            };
            let has_moved = schedule.wait_for(move |schedule| {
                let mut moves = schedule.tenure.moves().iter();
                moves.any(|key_move| key_move.previous.is_none() && key_move.epoch > before)
            });
            // Moves expire, so a late caller would otherwise wait indefinitely.
            let _ = timeout_at(deadline, has_moved).await;
        }
    }

    /// Withdraws this node's claim for a component.
    #[boxed]
    pub async fn withdraw(&self, component: &str) {
        let Some(node) = &self.node else {
            return;
        };
        node.shared.audits(|audits| audits.remove(component));
        node.shared.localities.lock().remove(component);
        node.shared.targets.remove(component);
        node.shared.cluster.set_claim(component, None).await;
    }

    /// Whether a member has published a claim for a component.
    pub fn works_on(&self, member: &str, component: &str) -> bool {
        let view = self.node.as_ref().map(|node| node.shared.view());
        let claims =
            view.and_then(|view| Some(view.member(member)?.claims.contains_key(component)));
        claims.unwrap_or_default()
    }

    /// Whether `member` is known to run a different configuration than this node.
    pub fn runs_other_configuration(&self, member: &str) -> bool {
        let Some(node) = &self.node else {
            return false;
        };
        let view = node.shared.view();
        let pair = view.member(view.me()).zip(view.member(member));
        pair.is_some_and(|(me, other)| me.configuration != other.configuration)
    }

    /// Announces a decommission, and returns whether another member stays to receive the data. If
    /// all members are decommissioned at once, one of them gets `false`.
    #[boxed]
    pub async fn announce_decommission(&self) -> bool {
        match &self.node {
            Some(node) => node.monitor.announce_decommission().await,
            None => false,
        }
    }

    /// Gives up all keys and announces it to the other members. Takes two to three seconds, plus
    /// the transfer of their state. Gossip continues until [`ClusterNode::stop`].
    #[boxed]
    pub async fn leave(&self) {
        let Some(node) = &self.node else {
            return;
        };
        node.monitor.set_lifecycle(State::Leaving).await;
        let handed_over = async {
            let me = node.shared.view().me().to_owned();
            let has_left = |owners: &Arc<OwnershipSnapshot>| {
                let ring = owners.ring();
                ring.is_none_or(|ring| !ring.members().contains(&me))
            };
            // The channel's sender lives as long as the node.
            let _ = self.owners().wait_for(has_left).await;
            self.agreed_owners().await;
        };
        let _ = tokio::join!(
            timeout(scale_timeout(LEAVE_TIMEOUT), handed_over),
            sleep(LEAVE_NOTICE)
        );
        self.transfers.export_all().await;
    }

    /// Gossips which metrics remain queued, and stops gossiping. Call it after the drain, while the
    /// WAL is open. Takes a second.
    #[boxed]
    pub async fn stop(&self) {
        let Some(node) = &self.node else {
            return;
        };
        node.stopped.cancel();
        sleep(2 * GOSSIP_INTERVAL).await;
        node.shared.cluster.stop().await;
    }

    /// Waits until a background task fails, and describes the failure. The node cannot recover from
    /// it. Without a cluster, this waits indefinitely.
    #[boxed]
    pub async fn task_failure(&self) -> String {
        let Some(node) = &self.node else {
            return std::future::pending().await;
        };

        let mut tasks = node.tasks.lock().await;
        let views = node.shared.views.clone();
        while let Some(result) = tasks.join_next().await {
            if let Err(error) = result
                && let Ok(panic) = error.try_into_panic()
            {
                return format!("a cluster task panicked: {}", panic_text(&*panic));
            }
            // `follow_views` returns when the task that publishes the views has ended.
            if views.has_changed().is_err() && !node.stopped.is_cancelled() {
                return "the cluster's gossip task ended unexpectedly".to_owned();
            }
        }
        std::future::pending().await
    }

    /// The error, while gossip is down on this node.
    pub fn gossip_fault(&self) -> Option<String> {
        self.node.as_ref()?.shared.gossip().fault
    }

    /// The cluster's status, or `None` without a cluster.
    pub fn status(&self) -> Option<ClusterStatus> {
        let shared = &self.node.as_ref()?.shared;
        let mut status = ClusterStatus::new(
            &shared.name,
            shared.admission(),
            &shared.view(),
            &shared.gossip(),
            &shared.events,
            shared.clock_skews(),
            &shared.roster.lock(),
        );
        status.routing = shared.route_statuses();
        status.zones = ZoneStatus::from_view(&shared.view(), &shared.localities.lock());
        Some(status)
    }
}

impl fmt::Debug for RunningNode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "RunningNode({:?})", self.shared.cluster)
    }
}

impl NodeState {
    pub(super) fn view(&self) -> Arc<View> {
        self.views.borrow().clone()
    }

    pub(super) fn owners(&self) -> watch::Receiver<Arc<OwnershipSnapshot>> {
        self.owners.subscribe()
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.admission().admits()
    }

    pub(super) fn counts(&self) -> Counts {
        self.transport.counts()
    }

    /// By how many seconds the clocks of other members are ahead, if that is significant.
    pub(super) fn clock_skews(&self) -> BTreeMap<String, i64> {
        let view = self.view();
        let skews = self.transport.clock_skews().into_iter();
        let skews = skews.filter(|(_, seconds)| seconds.unsigned_abs() >= CLOCK_SKEW_MIN.as_secs());
        let named = skews.map(|(address, seconds)| {
            let member = view.members().find(|member| member.gossip == address);
            (
                member.map_or_else(|| address.to_string(), |member| member.name.clone()),
                seconds,
            )
        });
        named.collect()
    }

    /// The number of targets that the clustered components know of.
    pub(super) fn known_targets(&self) -> u64 {
        self.audits(|audits| audits.values().map(OwnershipAudit::known_keys).sum())
    }

    pub(super) fn gossip(&self) -> Health {
        self.cluster.health()
    }

    fn admission(&self) -> ClusterAdmission {
        *self.admission.lock()
    }

    fn previous(&self) -> MutexGuard<'_, Option<PreviousRing>> {
        self.previous.lock()
    }

    /// The audit results by component.
    pub(super) fn findings(&self) -> Vec<(String, AuditResult)> {
        let now = Instant::now();
        self.audits(|audits| {
            let finding = |(component, audit): (&String, &OwnershipAudit)| {
                (component.clone(), audit.finding(now))
            };
            audits.iter().map(finding).collect()
        })
    }

    fn audits<T>(&self, action: impl FnOnce(&mut BTreeMap<String, OwnershipAudit>) -> T) -> T {
        action(&mut self.audits.lock())
    }

    fn audit(&self, view: &View) {
        let now = Instant::now();
        self.audits(|audits| {
            let claimed = view.members().flat_map(|member| member.claims.keys());
            let foreign: BTreeSet<_> = claimed.filter(|id| !audits.contains_key(*id)).collect();
            let foreign: Vec<_> = foreign.into_iter().map(|id| view.claimed(id)).collect();
            for (component, audit) in audits {
                *audit = audit.seen_with(view.claimed(component), &foreign, now);
            }
        });
    }

    /// Updates admission and ownership from a view, and notifies components of a change. Returns
    /// whether there was one.
    async fn apply(&self, view: &Arc<View>) -> bool {
        let admission = self
            .admission()
            .next(self.wait, admitted_size(view), Instant::now());
        let before = std::mem::replace(&mut *self.admission.lock(), admission);
        if before != admission {
            log_admission(admission, admitted_size(view), self.wait);
        }

        // Most views differ only in the members' load, which changes no owner.
        let current = self.owners.borrow().clone();
        if current.is_current(&ring_layout(view), is_working(view, admission)) {
            return false;
        }

        let ring = build_ring(view).await;
        if let Some(previous) = current
            .ring()
            .and_then(|old| PreviousRing::if_changed(old, &ring))
        {
            *self.previous() = Some(previous);
        }
        self.owners
            .send_replace(Arc::new(snapshot_owners(view, ring, admission)));
        true
    }
}

impl fmt::Debug for NodeState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "NodeState({})", self.name)
    }
}

/// The size that counts for `--cluster.wait-for-size`: all but joining members, as in Alloy.
fn admitted_size(view: &View) -> usize {
    let counts =
        |member: &&Member| member.state != State::Joining || is_withdrawn(view, &member.name);
    view.members().filter(counts).count()
}

/// Whether this node works on the targets that it owns.
fn is_working(view: &View, admission: ClusterAdmission) -> bool {
    admission.admits() && !view.is_superseded()
}

/// Builds the ring on a blocking thread: it sorts thousands of points per member.
async fn build_ring(view: &Arc<View>) -> Ring {
    let build = |view: &View| Ring::from_layout(ring_layout(view));
    let shared = view.clone();
    let built = tokio::task::spawn_blocking(move || build(&shared)).await;
    // The task is cancelled only when the runtime shuts down.
    built.unwrap_or_else(|_| build(view))
}

fn ring_layout(view: &View) -> RingLayout {
    let reports = RoutingReports::read(view);
    view.layout(&evicted_members(view))
        .with_routing_keys(reports.agreed())
        .with_default_routes(reports.routes().decide())
}

fn snapshot_owners(view: &View, ring: Ring, admission: ClusterAdmission) -> OwnershipSnapshot {
    OwnershipSnapshot::member(view.me().to_owned(), ring, is_working(view, admission))
}

/// Applies each new view for as long as the node is a member.
async fn follow_views(shared: Arc<NodeState>) {
    let mut views = shared.views.clone();
    let mut known = shared.view();
    log_size(None, &known);
    // The view may have changed since the initial ring was built.
    views.mark_changed();
    loop {
        let deadline = shared.admission().deadline(shared.wait);
        tokio::select! {
            changed = views.changed() => if changed.is_err() {
                return;
            },
            () = sleep_until_deadline(deadline) => {}
            () = sleep(AUDIT_INTERVAL) => {}
        }
        let view = views.borrow_and_update().clone();
        shared.events.count(&known, &view);
        log_changes(&known, &view);
        let has_changed = shared.apply(&view).await;
        shared.audit(&view);
        known = view;
        if has_changed {
            sleep(CHANGES_INTERVAL).await;
        }
    }
}

async fn sleep_until_deadline(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
