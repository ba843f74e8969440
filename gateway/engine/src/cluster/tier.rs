//! A node as a member: joins, follows what the others say, and tells components what they own.

use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use ring::{
    Claim, Cluster, Counts, EncryptedUdp, Health, Load, Member, Ring, RingKey, State, View,
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    Keys, NotTaken, Open, Owners, Ownership, PeerHandler, PeerRequest, Seeds, Standing, Taken,
    Wait, Workload,
    admission::Admission,
    audit::{Audit, Finding},
    balance,
    doors::PeerHandlers,
    events::{Events, log_size, say, say_admission},
    greet::Greeter,
    meters::Meters,
    ownership::Former,
    post::{self, Counter, Post},
};
use crate::{
    batch::MemoryBudget,
    boxed,
    net::{Address, Listeners, pinned::Identity},
    telemetry::Metrics,
};

/// How long changes of the cluster are gathered before components hear of them: a restart of many
/// nodes is one change and not twenty.
const CHANGES_INTERVAL: Duration = Duration::from_secs(1);

/// How often it is looked whether everything has one owner, when nobody says anything new.
const AUDIT_INTERVAL: Duration = Duration::from_secs(5);

/// How often the file of keys is looked at.
const KEYS_INTERVAL: Duration = Duration::from_secs(10);

/// How a node joins.
#[derive(Clone, Debug)]
pub struct Options {
    /// The cluster's name: members of another one are not heard.
    pub cluster: String,
    /// The node's own name, which no other has and which stays the same across restarts.
    pub name: String,
    /// Where it listens for gossip (UDP).
    pub listen: SocketAddr,
    /// Where the others reach it.
    pub advertise: SocketAddr,
    /// Where it takes what it owns from its peers (TCP).
    pub peer_listen: Address,
    /// Where its peers reach that.
    pub peer_advertise: SocketAddr,
    /// Where members may be found.
    pub seeds: Seeds,
    /// How many of these are greeted at a time; 0 is all.
    pub join_peers_max: usize,
    /// How often they are greeted again.
    pub rejoin_interval: Duration,
    /// What it waits for before it takes what it owns.
    pub wait: Wait,
    /// What the members' gossip is sealed with.
    pub keys: Keys,
    /// For how long members measure what they do, before heavy keys move from one that does much more than
    /// the others; zero leaves them where they are.
    pub balance_interval: Duration,
}

/// This node's place in its cluster, or that it has none. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ClusterNode {
    owners: watch::Receiver<Arc<Owners>>,
    doors: PeerHandlers,
    workload: Workload,
    node: Option<Arc<Node>>,
}

struct Node {
    shared: Arc<Shared>,
    post: Post,
    /// Ends with the last handle.
    _tasks: JoinSet<()>,
}

/// What the node knows, for whoever shows it.
pub(super) struct Shared {
    pub(super) name: String,
    pub(super) wait: Wait,
    pub(super) events: Events,
    cluster: Arc<Cluster>,
    views: watch::Receiver<Arc<View>>,
    admission: Mutex<Admission>,
    /// By component.
    audits: Mutex<BTreeMap<String, Audit>>,
    transport: EncryptedUdp,
    owners: watch::Sender<Arc<Owners>>,
    /// What was before the members last changed.
    former: Mutex<Option<Former>>,
}

// === impl Tier ===

impl ClusterNode {
    /// A node without a cluster.
    pub fn alone() -> Self {
        // What is received stays when the sender is gone.
        let (_, owners) = watch::channel(Arc::new(Owners::alone()));
        Self {
            owners,
            doors: PeerHandlers::default(),
            workload: Workload::default(),
            node: None,
        }
    }

    /// Joins a cluster, and owns nothing until [`ClusterNode::activate`]. Takes a few seconds, in which it
    /// sees whether its name is taken.
    ///
    /// # Errors
    /// A sentence, if the keys cannot be read, the address is taken or a living member has the name.
    #[boxed]
    pub async fn join(
        options: Options,
        metrics: &Metrics,
        listeners: &Listeners,
        memory: &MemoryBudget,
    ) -> Result<Self, String> {
        let transport = EncryptedUdp::new(options.keys.read().await?);
        let greeter = Greeter {
            seeds: options.seeds,
            at_once: options.join_peers_max,
            interval: options.rejoin_interval,
        };
        let seeds = greeter.pick().await;
        if seeds.is_empty() && !greeter.seeds.is_empty() {
            tracing::warn!("no member of the cluster was found yet; this node begins one alone");
        }
        let identity = Arc::new(Identity::generate()?);
        let listener = listeners.open(&options.peer_listen).await.map_err(|error| {
            format!("{error}; there peers hand over what this node owns (--cluster.peer-listen-addr)")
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
        let cluster =
            Arc::new(cluster.map_err(|error| format!("cannot join the cluster: {error}"))?);
        let admission = Admission::new(options.wait, Instant::now());
        let views = cluster.views();
        let view = views.borrow().clone();
        let initial = owners(&view, build_ring(&view).await, admission);
        let (sender, receiver) = watch::channel(Arc::new(initial));
        let shared = Arc::new(Shared {
            name: options.cluster,
            wait: options.wait,
            events: Events::default(),
            cluster: cluster.clone(),
            views,
            admission: Mutex::new(admission),
            audits: Mutex::default(),
            transport,
            owners: sender,
            former: Mutex::default(),
        });
        metrics.collect(Box::new(Meters(Arc::downgrade(&shared))));
        let mut tasks = JoinSet::new();
        tasks.spawn(follow(shared.clone()));
        tasks.spawn(renew_keys(options.keys, shared.clone()));
        tasks.spawn({
            let cluster = cluster.clone();
            async move { greeter.run(&cluster).await }
        });
        let workload = match options.balance_interval {
            Duration::ZERO => Workload::default(),
            window => {
                let workload = Workload::counting();
                let shared = shared.clone();
                tasks.spawn(balance::run(cluster, shared, workload.clone(), window));
                workload
            }
        };
        let doors = PeerHandlers::default();
        tasks.spawn({
            let counter = Counter {
                doors: doors.clone(),
                memory: memory.clone(),
            };
            let (identity, views) = (identity.clone(), shared.views.clone());
            async move {
                let stop = CancellationToken::new();
                if let Err(error) = post::serve(listener, &identity, views, counter, stop).await {
                    tracing::error!("peers cannot hand anything over to this node: {error}");
                }
            }
        });
        let node = Arc::new(Node {
            post: Post::new(identity, shared.views.clone()),
            shared,
            _tasks: tasks,
        });
        Ok(Self {
            owners: receiver,
            doors,
            workload,
            node: Some(node),
        })
    }

    /// Whether there is a cluster.
    pub fn is_clustered(&self) -> bool {
        self.node.is_some()
    }

    /// This node's name among the others; none without a cluster.
    pub fn member(&self) -> Option<String> {
        let node = self.node.as_ref()?;
        Some(node.shared.views.borrow().me().to_owned())
    }

    /// The cluster's name; empty without one.
    pub fn cluster(&self) -> &str {
        self.node.as_ref().map_or("", |node| &node.shared.name)
    }

    /// Who owns what, now and later.
    pub fn owners(&self) -> watch::Receiver<Arc<Owners>> {
        self.owners.clone()
    }

    /// Whose a key is and was; none without a cluster.
    pub fn ownership(&self, key: RingKey) -> Option<Ownership> {
        let shared = &self.node.as_ref()?.shared;
        let owners = shared.owners.borrow().clone();
        let former = shared.former();
        Some(Ownership {
            now: owners.ring()?.owner(key).map(str::to_owned),
            before: former.as_ref().and_then(|former| former.owner(key)),
        })
    }

    /// Where the work is counted that is shared out.
    pub fn workload(&self) -> &Workload {
        &self.workload
    }

    /// Takes parcels for a component from now on, as long as what it returns exists.
    pub fn open_door(&self, component: &str, door: Arc<dyn PeerHandler>) -> Open {
        self.doors.open(component, door)
    }

    /// Hands a parcel to the member that owns it, and returns when it is on that node's disk.
    ///
    /// # Errors
    /// If it is not known to be.
    #[boxed]
    pub async fn send(&self, member: &str, parcel: PeerRequest) -> Result<Taken, NotTaken> {
        match &self.node {
            Some(node) => node.post.send(member, parcel).await,
            None => Err(NotTaken::Unreachable(
                "this node is in no cluster".to_owned(),
            )),
        }
    }

    /// Takes its share from now on: the first configuration runs.
    #[boxed]
    pub async fn activate(&self) {
        if let Some(node) = &self.node {
            node.shared.cluster.set_state(State::Active).await;
        }
    }

    /// Tells the others which configuration this node runs.
    #[boxed]
    pub async fn set_configuration(&self, hash: &str) {
        if let Some(node) = &self.node {
            node.shared.cluster.set_configuration(hash).await;
        }
    }

    /// Tells the others how loaded this node is.
    #[boxed]
    pub async fn set_load(&self, load: Load) {
        if let Some(node) = &self.node {
            node.shared.cluster.set_load(load).await;
        }
    }

    /// Tells the others that this node works on `owned` of `all` that a component shares out.
    #[boxed]
    pub async fn claim(&self, component: &str, owned: Claim, all: Claim) {
        let Some(node) = &self.node else {
            return;
        };
        let now = Instant::now();
        node.shared.audits(|audits| {
            let audit = audits.get(component);
            let audit = audit.map_or_else(|| Audit::new(all, now), |audit| audit.of(all, now));
            audits.insert(component.to_owned(), audit);
        });
        node.shared.cluster.set_claim(component, Some(owned)).await;
    }

    /// Tells the others that this node works on nothing of a component any more.
    #[boxed]
    pub async fn withdraw(&self, component: &str) {
        let Some(node) = &self.node else {
            return;
        };
        node.shared.audits(|audits| audits.remove(component));
        node.shared.cluster.set_claim(component, None).await;
    }

    /// Whether a member has said that it works on a component's share.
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

    /// Owns nothing any more, and sees to it that the others know it. Takes two seconds.
    #[boxed]
    pub async fn leave(&self) {
        let Some(node) = &self.node else {
            return;
        };
        node.shared.cluster.leave().await;
    }

    /// Why this node hears nothing of the others at the moment, if it does not.
    pub fn gossip_fault(&self) -> Option<String> {
        self.node.as_ref()?.shared.gossip().fault
    }

    /// How the cluster stands; none without one.
    pub fn standing(&self) -> Option<Standing> {
        let shared = &self.node.as_ref()?.shared;
        Some(Standing::new(
            &shared.name,
            shared.admission(),
            &shared.view(),
            &shared.gossip(),
        ))
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Node({:?})", self.shared.cluster)
    }
}

// === impl Shared ===

impl Shared {
    pub(super) fn view(&self) -> Arc<View> {
        self.views.borrow().clone()
    }

    /// Who owns what, now and later.
    pub(super) fn owners(&self) -> watch::Receiver<Arc<Owners>> {
        self.owners.subscribe()
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.admission().admits()
    }

    pub(super) fn counts(&self) -> Counts {
        self.transport.counts()
    }

    /// How the gossip goes.
    pub(super) fn gossip(&self) -> Health {
        self.cluster.health()
    }

    fn admission(&self) -> Admission {
        *self
            .admission
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn former(&self) -> MutexGuard<'_, Option<Former>> {
        self.former.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What has no owner or several, by component.
    pub(super) fn findings(&self) -> Vec<(String, Finding)> {
        let now = Instant::now();
        self.audits(|audits| {
            let finding =
                |(component, audit): (&String, &Audit)| (component.clone(), audit.finding(now));
            audits.iter().map(finding).collect()
        })
    }

    fn audits<T>(&self, action: impl FnOnce(&mut BTreeMap<String, Audit>) -> T) -> T {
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

    /// Works out what follows of the members that are there, and tells whom it concerns.
    async fn apply(&self, view: &Arc<View>) {
        let admission = self.admission().next(self.wait, size(view), Instant::now());
        let before = std::mem::replace(
            &mut *self
                .admission
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
            admission,
        );
        if before != admission {
            say_admission(admission, size(view), self.wait);
        }
        // Most views differ only in the members' load, which changes no owner.
        let current = self.owners.borrow().clone();
        let active = view.active().map(|member| &*member.name);
        if current.holds(active, view.pins(), takes(view, admission)) {
            return;
        }
        let ring = build_ring(view).await;
        if let Some(former) = current.ring().and_then(|old| Former::of(old, &ring)) {
            *self.former() = Some(former);
        }
        self.owners
            .send_replace(Arc::new(owners(view, ring, admission)));
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Shared({})", self.name)
    }
}

/// Members that count for `--cluster.wait-for-size`: as with Alloy, those who work and those who are
/// about to end.
fn size(view: &View) -> usize {
    let counts = |member: &&Member| member.state != State::Joining;
    view.members().filter(counts).count()
}

/// Whether this node works on targets that it owns.
fn takes(view: &View, admission: Admission) -> bool {
    admission.admits() && !view.is_superseded()
}

/// Builds the ring on a blocking thread: it sorts thousands of points per member.
async fn build_ring(view: &Arc<View>) -> Ring {
    let shared = view.clone();
    let built = tokio::task::spawn_blocking(move || shared.ring()).await;
    // The task is cancelled only when the runtime shuts down.
    built.unwrap_or_else(|_| view.ring())
}

fn owners(view: &View, ring: Ring, admission: Admission) -> Owners {
    Owners::member(view.me().to_owned(), ring, takes(view, admission))
}

/// Follows the views of the cluster for as long as the node is a member.
async fn follow(shared: Arc<Shared>) {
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
        say(&known, &view);
        shared.apply(&view).await;
        shared.audit(&view);
        known = view;
        sleep(CHANGES_INTERVAL).await;
    }
}

async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// Looks at the file of keys from time to time. What cannot be read leaves the keys as they are.
async fn renew_keys(keys: Keys, shared: Arc<Shared>) {
    let Keys::File(path) = &keys else {
        return;
    };
    let written = || async { tokio::fs::metadata(path).await?.modified() };
    // They were read before it was joined, so that a change in between is not missed: read once more.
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
                tracing::info!(path = %path.display(), "the cluster's keys were read again");
            }
            Err(error) => tracing::error!("{error}; the keys stay as they were"),
        }
    }
}
