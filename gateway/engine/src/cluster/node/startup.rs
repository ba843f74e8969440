//! Opens a node's sockets, and starts its background tasks.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use ring::{Cluster, EncryptedUdp, Feature};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    ClusterNode, NodeOptions, NodeState, RunningNode, build_ring, follow_views,
    quorum::ForgetHandler, snapshot_owners,
};
use crate::{
    batch::MemoryBudget,
    boxed,
    cluster::{
        ClusterKeys, NodeEnvironment, OrderStamp, Workload,
        absence::probe_peer_ports,
        admission::ClusterAdmission,
        balance,
        events::MembershipEvents,
        handover::{Handovers, SavedEpoch, StallDetector},
        join::ClusterJoiner,
        metrics::ClusterMetrics,
        roster::Roster,
        routing::RoutingAnnouncer,
        rpc::{self, PeerClient, PeerServer},
        stand_in,
        withdrawal::WithdrawalMonitor,
    },
    error::{ComponentError, ErrorContext},
    net::{ListenerRegistry, pinned::NodeIdentity},
    telemetry::{MetricsRegistry, build_info},
};

/// How often the key file is checked for changes.
const KEYS_INTERVAL: Duration = Duration::from_secs(10);

impl ClusterNode {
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
        // Checked before the keys are read, so that a change during the join is not missed.
        let keys_modified = modified_time(&options.keys).await;
        let transport = EncryptedUdp::new(options.keys.read().await?);
        let joiner = ClusterJoiner {
            seeds: options.seeds,
            listen: options.listen,
            advertise: options.advertise,
            peers_max: options.join_peers_max,
            interval: options.rejoin_interval,
        };
        let (seeds, join_listing) = joiner.resolve().await;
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
            join: joiner.pick(&seeds),
            peer: Some(options.peer_advertise),
            certificate: Some(identity.fingerprint().0),
            // A 0.3.0 node makes handoff offers, and lists the applied rules, only if this starts
            // with `MAJOR.MINOR`.
            version: build_info::full_version(),
            features: Feature::ALL.into(),
        };
        let cluster = Cluster::join_in_zone(joined, options.zone, &transport).await;
        let cluster = Arc::new(cluster.context("cannot join the cluster")?);

        let mut tasks = JoinSet::new();
        tasks.spawn(renew_keys(options.keys, keys_modified, transport.clone()));

        let node = Self::alone();
        let service = PeerServer {
            handlers: node.handlers.clone(),
            memory: memory.clone(),
        };
        let link = Arc::new(PeerClient::new(identity.clone(), cluster.views()));
        metrics.single(
            "corten_cluster_sent_bytes",
            "Bytes of requests sent to other nodes, after compression",
            || link.sent_bytes.clone(),
        );
        let views = cluster.views();
        tasks.spawn(async move {
            let stop = CancellationToken::new();
            if let Err(error) = rpc::serve(listener, &identity, views, service, stop).await {
                tracing::error!("the peer server failed, so other nodes cannot forward data to this one: {error}");
            }
        });

        let environment = NodeEnvironment {
            cluster_name: options.cluster,
            minimum_size: options.wait,
            balance_interval: options.balance_interval,
            order_timeout: options.order_timeout,
            join_listing,
            cluster,
            transport,
            link,
            disk: Arc::new(wal.clone()),
            clock: Arc::new(SystemTime::now),
            wal: wal.clone(),
            storage: storage.to_owned(),
            tasks,
        };
        let node = node.start(environment, metrics).await;
        if let Some(running) = &node.node {
            let shared = &running.shared;
            shared.roster.lock().record_listing(join_listing, &seeds);
            let mut tasks = running.tasks.lock().await;
            tasks.spawn(joiner.run(shared.clone()));
            tasks.spawn(probe_peer_ports(shared.roster.clone()));
            tasks.spawn(stand_in::run(shared.clone(), running.link.clone()));
        }
        Ok(node)
    }

    /// Makes a node without a cluster a member.
    #[doc(hidden)]
    pub async fn start(mut self, environment: NodeEnvironment, metrics: &MetricsRegistry) -> Self {
        let NodeEnvironment {
            cluster,
            link,
            clock,
            wal,
            mut tasks,
            ..
        } = environment;

        let admission = ClusterAdmission::new(environment.minimum_size, Instant::now());
        let view = cluster.views().borrow().clone();
        let initial = snapshot_owners(&view, build_ring(&view).await, admission);
        let saved = SavedEpoch::load(&environment.storage).await;
        let roster = Arc::new(Mutex::new(Roster::new(
            saved.to_roster(),
            environment.join_listing,
            environment.order_timeout,
            &view,
        )));
        let shared = Arc::new(NodeState {
            name: environment.cluster_name,
            wait: environment.minimum_size,
            events: MembershipEvents::default(),
            cluster: cluster.clone(),
            roster: roster.clone(),
            routing: RoutingAnnouncer::default(),
            targets: Arc::default(),
            views: cluster.views(),
            admission: Mutex::new(admission),
            audits: Mutex::default(),
            localities: Mutex::default(),
            transport: environment.transport,
            owners: watch::Sender::new(Arc::new(initial)),
            previous: Mutex::default(),
        });
        self.owners = shared.owners();
        metrics.collect(Box::new(ClusterMetrics(Arc::downgrade(&shared))));
        tasks.spawn(follow_views(shared.clone()));

        let monitor = Arc::new(WithdrawalMonitor::new(shared.clone(), wal.clone()));
        tasks.spawn(monitor.clone().run(link.clone(), environment.disk));

        let (schedule_sender, schedule) = watch::channel(Default::default());
        let stopped = CancellationToken::new();
        let is_handing_off = watch::Sender::new(false);
        let target_moves = watch::Sender::new(());
        let handovers = Handovers {
            cluster: cluster.clone(),
            wal,
            storage: environment.storage,
            clock: clock.clone(),
            order_timeout: environment.order_timeout,
            roster: roster.clone(),
            owners: shared.owners(),
            schedule: schedule_sender,
            stopped: stopped.clone(),
            is_handing_off: is_handing_off.subscribe(),
            target_moves: target_moves.subscribe(),
        };
        let (stalls, stall_gate) = StallDetector::with_gate();
        tasks.spawn(handovers.restore(saved, stalls).await);

        let is_balancing = !environment.balance_interval.is_zero();
        tasks.spawn(shared.routing.clone().run(cluster.clone(), is_balancing));
        if is_balancing {
            self.workload = Workload::counting();
            tasks.spawn(balance::run(
                cluster,
                shared.clone(),
                self.workload.clone(),
                environment.balance_interval,
            ));
        } else {
            tasks.spawn(balance::remove_cross_zone_pins(shared.clone()));
        }

        self.node = Some(Arc::new(RunningNode {
            writer: OrderStamp::writer_id(view.me()),
            _targets_handler: self.serve("", shared.targets.clone()),
            shared,
            link,
            clock,
            monitor,
            schedule,
            stall_gate,
            _forget_handler: self.serve("", Arc::new(ForgetHandler(roster))),
            is_handing_off,
            target_moves,
            stopped,
            tasks: tokio::sync::Mutex::new(tasks),
        }));
        self
    }
}

/// `None` if there is no key file. Reading the keys then reports the cause.
async fn modified_time(keys: &ClusterKeys) -> Option<SystemTime> {
    let ClusterKeys::File(path) = keys else {
        return None;
    };
    tokio::fs::metadata(path).await.ok()?.modified().ok()
}

/// Reloads the key file when it changes. If it is invalid, the current keys remain in use.
async fn renew_keys(keys: ClusterKeys, mut known: Option<SystemTime>, transport: EncryptedUdp) {
    let ClusterKeys::File(path) = &keys else {
        return;
    };
    loop {
        sleep(KEYS_INTERVAL).await;
        let present = modified_time(&keys).await;
        if present == known {
            continue;
        }
        known = present;
        match keys.read().await {
            Ok(ring) => {
                transport.set_keys(ring);
                tracing::info!(path = %path.display(), "reloaded the cluster keys");
            }
            Err(error) => tracing::error!("{error}; keeping the current keys"),
        }
    }
}
