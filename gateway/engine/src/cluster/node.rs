//! Joins the cluster, follows its membership, and publishes key ownership to components.

use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use ring::{
    Cluster, Counts, EncryptedUdp, GOSSIP_INTERVAL, Health, KeyChecksum, LEAVE_NOTICE, Load,
    Member, Ring, RingKey, State, View,
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    ClusterKeys, ClusterStatus, HandlerGuard, JoinAddresses, KeyOwnership, MinimumSize,
    OwnershipLease, OwnershipSnapshot, PeerAck, PeerError, PeerHandler, PeerRequest, QueueOrder,
    Workload,
    admission::ClusterAdmission,
    audit::{AuditResult, OwnershipAudit},
    balance,
    events::{MembershipEvents, log_admission, log_changes, log_size},
    handlers::PeerHandlers,
    handover::{HANDOVERS_FILE, HandoverTimes, Handovers, StallDetector, StallGate},
    join::ClusterJoiner,
    metrics::ClusterMetrics,
    order::{DeliveryOrder, DeliverySchedule},
    ownership::PreviousRing,
    rpc::{self, PeerClient, PeerServer},
    transfer::TransferRegistry,
};
use crate::{
    batch::{MemoryBudget, SeriesTakeover},
    boxed,
    error::{ComponentError, ErrorContext},
    net::{ListenAddress, ListenerRegistry, pinned::NodeIdentity},
    panic::restart_on_panic,
    telemetry::MetricsRegistry,
};

/// Minimum time between ownership updates, so that a restart of many nodes causes few of them.
const CHANGES_INTERVAL: Duration = Duration::from_secs(1);

/// How often claims are audited while the view does not change.
const AUDIT_INTERVAL: Duration = Duration::from_secs(5);

/// How often the key file is checked for changes.
const KEYS_INTERVAL: Duration = Duration::from_secs(10);

/// How long a leaving node waits for the others to take over. With the drain, it has to fit the
/// grace period of Kubernetes.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Settings for joining a cluster.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// The cluster's name. Members of other clusters are ignored.
    pub cluster: String,
    /// This node's name, which must be unique and stable across restarts.
    pub name: String,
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
    client: PeerClient,
    order: DeliveryOrder,
    stall_gate: StallGate,
    /// See [`Handovers::frozen`].
    frozen: watch::Sender<bool>,
    /// Cancelled when the node's components have stopped.
    stopped: CancellationToken,
    /// Aborted when the last handle is dropped.
    _tasks: JoinSet<()>,
}

/// State shared with the background tasks and the metrics collector.
pub(super) struct NodeState {
    pub(super) name: String,
    pub(super) wait: MinimumSize,
    pub(super) events: MembershipEvents,
    cluster: Arc<Cluster>,
    views: watch::Receiver<Arc<View>>,
    admission: Mutex<ClusterAdmission>,
    /// By component ID.
    audits: Mutex<BTreeMap<String, OwnershipAudit>>,
    transport: EncryptedUdp,
    owners: watch::Sender<Arc<OwnershipSnapshot>>,
    /// The members before the last change.
    previous: Mutex<Option<PreviousRing>>,
}

// === impl ClusterNode ===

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

    /// Joins a cluster. The node owns nothing until [`ClusterNode::activate`]. Takes a few seconds
    /// to check that the name is not in use.
    ///
    /// # Errors
    ///
    /// If the keys cannot be read, an address is in use, or a live member has the same name.
    #[boxed]
    pub async fn join(
        options: NodeOptions,
        metrics: &MetricsRegistry,
        listeners: &ListenerRegistry,
        memory: &MemoryBudget,
        wal: &wal::Wal,
        storage: &Path,
    ) -> Result<Self, ComponentError> {
        let transport = EncryptedUdp::new(options.keys.read().await?);
        let joiner = ClusterJoiner {
            seeds: options.seeds,
            peers_max: options.join_peers_max,
            interval: options.rejoin_interval,
        };
        let seeds = joiner.pick().await;
        if seeds.is_empty() && !joiner.seeds.is_empty() {
            tracing::warn!(
                "no join address could be resolved yet; starting as a single-node cluster"
            );
        }
        let identity = Arc::new(NodeIdentity::generate()?);
        let listener = listeners
            .open(&options.peer_listen)
            .await
            .map_err(|error| {
                format!("{error} (the address for data from peers, --cluster.peer-listen-addr)")
            })?;
        let joined = ring::Options {
            cluster: options.cluster.clone(),
            name: options.name,
            listen: options.listen,
            advertise: Some(options.advertise),
            join: seeds,
            peer: Some(options.peer_advertise),
            certificate: Some(identity.fingerprint().0),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        };
        let cluster = Cluster::join(joined, &transport).await;
        let cluster = Arc::new(cluster.context("cannot join the cluster")?);
        let admission = ClusterAdmission::new(options.wait, Instant::now());
        let views = cluster.views();
        let view = views.borrow().clone();
        let initial = owners(&view, build_ring(&view).await, admission);
        let (sender, receiver) = watch::channel(Arc::new(initial));
        let shared = Arc::new(NodeState {
            name: options.cluster,
            wait: options.wait,
            events: MembershipEvents::default(),
            cluster: cluster.clone(),
            views,
            admission: Mutex::new(admission),
            audits: Mutex::default(),
            transport,
            owners: sender,
            previous: Mutex::default(),
        });
        metrics.collect(Box::new(ClusterMetrics(Arc::downgrade(&shared))));
        let mut tasks = JoinSet::new();
        tasks.spawn(restart_on_panic(
            "cluster membership",
            shared.clone(),
            follow,
        ));
        tasks.spawn(renew_keys(options.keys, shared.clone()));
        tasks.spawn({
            let cluster = cluster.clone();
            async move { joiner.run(&cluster).await }
        });
        let (schedule, stopped) = (
            watch::Sender::<DeliverySchedule>::default(),
            CancellationToken::new(),
        );
        let order = DeliveryOrder::new(schedule.subscribe());
        let frozen = watch::Sender::new(false);
        let handovers = Handovers {
            cluster: cluster.clone(),
            wal: wal.clone(),
            file: storage.join(HANDOVERS_FILE),
            schedule,
            stopped: stopped.clone(),
            frozen: frozen.subscribe(),
        };
        handovers.restore().await;
        let (stalls, stall_gate) = StallDetector::with_gate();
        tasks.spawn(handovers.run(receiver.clone(), stalls));
        let workload = match options.balance_interval {
            Duration::ZERO => Workload::default(),
            window => {
                let workload = Workload::counting();
                let shared = shared.clone();
                tasks.spawn(balance::run(cluster, shared, workload.clone(), window));
                workload
            }
        };
        let handlers = PeerHandlers::default();
        tasks.spawn({
            let service = PeerServer {
                handlers: handlers.clone(),
                memory: memory.clone(),
            };
            let (identity, views) = (identity.clone(), shared.views.clone());
            async move {
                let stop = CancellationToken::new();
                if let Err(error) = rpc::serve(listener, &identity, views, service, stop).await {
                    tracing::error!(
                        "the peer server failed, so other nodes cannot forward data to this \
                         one: {error}"
                    );
                }
            }
        });
        let node = Arc::new(RunningNode {
            client: PeerClient::new(identity, shared.views.clone()),
            shared,
            order,
            stall_gate,
            frozen,
            stopped,
            _tasks: tasks,
        });
        Ok(Self {
            owners: receiver,
            handlers,
            transfers: TransferRegistry::default(),
            workload,
            node: Some(node),
        })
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

    /// The cluster's name, or an empty string without a cluster.
    pub fn cluster_name(&self) -> &str {
        self.node.as_ref().map_or("", |node| &node.shared.name)
    }

    /// Subscribes to key ownership.
    pub fn owners(&self) -> watch::Receiver<Arc<OwnershipSnapshot>> {
        self.owners.clone()
    }

    /// If this process has just stalled, waits until the other members have added it back to their
    /// rings, for a few seconds at most.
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
    pub async fn wait_for_handover_to(&self, ring: u64) {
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
    }

    /// Orders the delivery of a WAL queue with the same queue on other nodes. Returns `None` without
    /// a cluster, and for signals other than metrics.
    pub fn queue_order(&self, queue: &str) -> Option<QueueOrder> {
        self.node.as_ref()?.order.of_queue(queue)
    }

    /// When this node last took over series from another member.
    pub fn last_takeover(&self) -> SeriesTakeover {
        let takeover = self.node.as_ref().map(|node| node.order.takeover());
        takeover.unwrap_or_default()
    }

    /// The times of this node's handovers.
    pub(crate) fn handover_times(&self) -> HandoverTimes {
        let times = self.node.as_ref().map(|node| node.order.handovers());
        times.unwrap_or_default()
    }

    /// While frozen, the node keeps gossiping a backlog after it has left the WAL.
    pub(crate) fn freeze_backlog_report(&self, is_frozen: bool) {
        if let Some(node) = &self.node {
            node.frozen.send_replace(is_frozen);
        }
    }

    /// Makes the node gossip old data that was just added to its WAL.
    pub(crate) fn refresh_backlog_report(&self) {
        if let Some(node) = &self.node {
            node.frozen.send_modify(|_| {});
        }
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

    /// Sends a request to a member, and returns once it is durable there.
    ///
    /// # Errors
    ///
    /// If the member did not confirm it.
    #[boxed]
    pub async fn send(&self, member: &str, request: PeerRequest) -> Result<PeerAck, PeerError> {
        match &self.node {
            Some(node) => node.client.send(member, request).await,
            None => Err(PeerError::Unreachable(
                "clustering is not enabled".to_owned(),
            )),
        }
    }

    /// Starts owning keys. Call this once the first configuration is running.
    #[boxed]
    pub async fn activate(&self) {
        if let Some(node) = &self.node {
            node.shared.cluster.set_state(State::Active).await;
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
            let audit =
                audit.map_or_else(|| OwnershipAudit::new(all, now), |audit| audit.of(all, now));
            audits.insert(component.to_owned(), audit);
        });
        node.shared.cluster.set_claim(component, Some(owned)).await;
    }

    /// Withdraws this node's claim for a component.
    #[boxed]
    pub async fn withdraw(&self, component: &str) {
        let Some(node) = &self.node else {
            return;
        };
        node.shared.audits(|audits| audits.remove(component));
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

    /// Gives up all keys and announces it to the other members. Takes two to three seconds, plus
    /// the transfer of their state. Gossip continues until [`ClusterNode::stop`].
    #[boxed]
    pub async fn leave(&self) {
        let Some(node) = &self.node else {
            return;
        };
        node.shared.cluster.set_state(State::Leaving).await;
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
        let _ = tokio::join!(timeout(LEAVE_TIMEOUT, handed_over), sleep(LEAVE_NOTICE));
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

    /// The error, while gossip is down on this node.
    pub fn gossip_fault(&self) -> Option<String> {
        self.node.as_ref()?.shared.gossip().fault
    }

    /// The cluster's status, or `None` without a cluster.
    pub fn status(&self) -> Option<ClusterStatus> {
        let shared = &self.node.as_ref()?.shared;
        Some(ClusterStatus::new(
            &shared.name,
            shared.admission(),
            &shared.view(),
            &shared.gossip(),
            &shared.events,
        ))
    }
}

impl fmt::Debug for RunningNode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "RunningNode({:?})", self.shared.cluster)
    }
}

// === impl Shared ===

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

    pub(super) fn gossip(&self) -> Health {
        self.cluster.health()
    }

    fn admission(&self) -> ClusterAdmission {
        *self
            .admission
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn previous(&self) -> MutexGuard<'_, Option<PreviousRing>> {
        self.previous.lock().unwrap_or_else(PoisonError::into_inner)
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
        action(&mut self.audits.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn audit(&self, view: &View) {
        let now = Instant::now();
        self.audits(|audits| {
            for (component, audit) in audits {
                *audit = audit.seen(view.claimed(component), now);
            }
        });
    }

    /// Updates admission and ownership from a view, and notifies components of a change. Returns
    /// whether there was one.
    async fn apply(&self, view: &Arc<View>) -> bool {
        let admission = self.admission().next(self.wait, size(view), Instant::now());
        let before = std::mem::replace(
            &mut *self
                .admission
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
            admission,
        );
        if before != admission {
            log_admission(admission, size(view), self.wait);
        }
        // Most views differ only in the members' load, which changes no owner.
        let current = self.owners.borrow().clone();
        let active = view.active().map(|member| &*member.name);
        if current.is_current(active, view.pins(), is_working(view, admission)) {
            return false;
        }
        let ring = build_ring(view).await;
        if let Some(previous) = current.ring().and_then(|old| PreviousRing::of(old, &ring)) {
            *self.previous() = Some(previous);
        }
        self.owners
            .send_replace(Arc::new(owners(view, ring, admission)));
        true
    }
}

impl fmt::Debug for NodeState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "NodeState({})", self.name)
    }
}

/// The size that counts for `--cluster.wait-for-size`: active and leaving members, as in Alloy.
fn size(view: &View) -> usize {
    let counts = |member: &&Member| member.state != State::Joining;
    view.members().filter(counts).count()
}

/// Whether this node works on the targets that it owns.
fn is_working(view: &View, admission: ClusterAdmission) -> bool {
    admission.admits() && !view.is_superseded()
}

/// Builds the ring on a blocking thread: it sorts thousands of points per member.
async fn build_ring(view: &Arc<View>) -> Ring {
    let shared = view.clone();
    let built = tokio::task::spawn_blocking(move || shared.ring()).await;
    // The task is cancelled only when the runtime shuts down.
    built.unwrap_or_else(|_| view.ring())
}

fn owners(view: &View, ring: Ring, admission: ClusterAdmission) -> OwnershipSnapshot {
    OwnershipSnapshot::member(view.me().to_owned(), ring, is_working(view, admission))
}

/// Applies each new view for as long as the node is a member.
async fn follow(shared: Arc<NodeState>) {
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
            () = until(deadline) => {}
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

async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// Reloads the key file when it changes. If it is invalid, the current keys remain in use.
async fn renew_keys(keys: ClusterKeys, shared: Arc<NodeState>) {
    let ClusterKeys::File(path) = &keys else {
        return;
    };
    let written = || async { tokio::fs::metadata(path).await?.modified() };
    // The first check always reloads, in case the file changed while the node was joining.
    let mut known = None;
    loop {
        sleep(KEYS_INTERVAL).await;
        let present = written().await.ok();
        if present == known {
            continue;
        }
        known = present;
        match keys.read().await {
            Ok(ring) => {
                shared.transport.set_keys(ring);
                tracing::info!(path = %path.display(), "reloaded the cluster keys");
            }
            Err(error) => tracing::error!("{error}; keeping the current keys"),
        }
    }
}
