//! A process with the real gossip, routing, aggregation and delivery code.

use std::{path::Path, sync::Arc, time::Duration};

use engine::{
    batch::{Codec, MemoryBudget, Signal},
    cluster::{ClusterNode, JoinListing, MinimumSize, NodeEnvironment},
    delivery::{DeliverySettings, PayloadFamily, QueueSender, QueueSettings, RetryPolicy},
    graph::{Component as _, ComponentContext},
    ingest::{Intake, RouterRegistration, ShardRouter},
    services::Services,
    telemetry::LogHandle,
};
use ring::{Cluster, EncryptedUdp, Key, KeyRing};
use support::{clock, testing::decode};
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{OrderedBackend, WALS, network::Host};
use crate::{
    MetricsReceiver,
    aggregate::{Arguments, Component},
    receive_http::sharding::SeriesShards,
};

const ARGUMENTS: &str = r#"
forward_to = []
interval   = "5s"
delay      = "15s"

rule {
    match   = "work_total"
    type    = "counter"
    without = ["pod"]
}

rule {
    match   = "ready"
    type    = "gauge"
    without = ["pod"]
}
"#;

/// What clients and peers can reach of a process.
#[derive(Clone)]
pub(super) struct NodeHandle {
    pub(super) services: Services,
    pub(super) router: ShardRouter,
    pub(super) exited: CancellationToken,
    stopping: CancellationToken,
}

impl NodeHandle {
    pub(super) fn is_ready(&self) -> bool {
        !self.stopping.is_cancelled() && self.services.cluster().withdrawal().is_none()
    }
}

pub(super) struct NodeProcess {
    host: Host,
    node: NodeHandle,
    gossip: Arc<Cluster>,
    exporter: ComponentContext,
    components: JoinSet<()>,
    _handler: RouterRegistration,
}

impl NodeProcess {
    pub(super) async fn start(host: Host, storage: &Path, backend: Arc<OrderedBackend>) -> Self {
        let options = wal::Options {
            disk_reserve_bytes: 0,
            memtable_bytes: 1 << 20,
            linger: Duration::ZERO,
            ..wal::Options::new(storage.join("wal"))
        };
        let wal = wal::Wal::open(options).unwrap();
        WALS.with_borrow_mut(|wals| wals.push(wal.clone()));
        let services = Services::new(MemoryBudget::new(1 << 30), LogHandle::unstarted());
        services.open(wal);
        let gossip = join_cluster(&host, &services, storage).await;
        let context = |id: &str| ComponentContext::alone(id, services.clone());

        let exporter = context("prometheus.remote_write.out");
        let sender = Arc::new(QueueSender::for_family(
            PayloadFamily::Prometheus,
            exporter.id().clone(),
            exporter.clone(),
            delivery_settings(backend.accepts_out_of_order),
            backend,
        ));
        exporter.input().set_consumer(Some(sender.clone()));

        let mut arguments: Arguments = decode(ARGUMENTS).unwrap();
        arguments.forward_to = vec![MetricsReceiver(exporter.input())];
        let aggregator =
            Arc::new(Component::build(arguments, context("prometheus.aggregate.all")).unwrap());
        let ctx = context("prometheus.receive_http.in");
        let router = ShardRouter::new(
            SeriesShards::default(),
            &ctx,
            Intake::new(&ctx),
            aggregator.clone(),
            [Signal::Metrics],
        )
        .unwrap();

        let exited = CancellationToken::new();
        let mut components = JoinSet::new();
        let stop = exited.clone();
        components.spawn(async move { sender.run(stop).await.unwrap() });
        let stop = exited.clone();
        components.spawn(async move { Box::pin(aggregator.run(stop)).await.unwrap() });
        let _handler = router.register();
        services.cluster().activate().await;

        let node = NodeHandle {
            services,
            router,
            exited,
            stopping: CancellationToken::new(),
        };
        host.network.nodes.lock().insert(host.name, node.clone());
        Self {
            host,
            node,
            gossip,
            exporter,
            components,
            _handler,
        }
    }

    /// Shuts down as the gateway does.
    pub(super) async fn stop(mut self) {
        let services = self.node.services.clone();
        self.node.stopping.cancel();
        services.cluster().leave().await;
        services.shutdown().begin_drain();
        sleep(Duration::from_secs(3)).await;

        self.node.exited.cancel();
        while let Some(result) = self.components.join_next().await {
            result.unwrap();
        }
        services.cluster().stop().await;
        services.wal().clone().close();
        self.kill().await;
    }

    pub(super) async fn kill(mut self) {
        self.host.network.nodes.lock().remove(&self.host.name);
        self.host.network.addresses.lock().remove(&self.host.name);
        self.components.abort_all();
        self.node.exited.cancel();
        self.gossip.stop().await;
        // The port and its consumer refer to each other.
        self.exporter.input().set_consumer(None);

        let wal = self.node.services.wal().clone();
        drop(self);
        // Aborted tasks end when the runtime next polls them.
        sleep(Duration::from_millis(1)).await;
        wal.abort();
    }
}

async fn join_cluster(host: &Host, services: &Services, storage: &Path) -> Arc<Cluster> {
    let listen = host.network.addresses.lock()[&host.name];
    let join = host.network.resolve();
    let join_listing = JoinListing {
        includes_self: join.contains(&listen),
        others: join.iter().filter(|address| **address != listen).count(),
        failed_lookups: 0,
    };
    let options = ring::Options {
        cluster: String::new(),
        name: host.name.to_string(),
        listen,
        advertise: None,
        join,
        peer: None,
        certificate: None,
        version: String::new(),
        features: ring::Feature::ALL.into(),
    };
    let cluster = Arc::new(Cluster::join(options, host).await.unwrap());

    let mut tasks = JoinSet::new();
    tasks.spawn(contact_join_addresses(host.clone(), cluster.clone()));
    let environment = NodeEnvironment {
        cluster_name: String::new(),
        minimum_size: MinimumSize::default(),
        balance_interval: Duration::ZERO,
        order_timeout: engine::cluster::OrderTimeout::DEFAULT,
        join_listing,
        cluster: cluster.clone(),
        transport: EncryptedUdp::new(KeyRing::from_key(&Key::public())),
        link: Arc::new(host.clone()),
        disk: Arc::new(host.clone()),
        clock: Arc::new(clock::now),
        wal: services.wal().clone(),
        storage: storage.to_owned(),
        tasks,
    };
    services.join(
        ClusterNode::alone()
            .start(environment, services.metrics())
            .await,
    );
    cluster
}

async fn contact_join_addresses(host: Host, cluster: Arc<Cluster>) {
    loop {
        sleep(Duration::from_secs(5)).await;
        for address in host.network.resolve() {
            cluster.greet(address);
        }
    }
}

fn delivery_settings(accepts_out_of_order: bool) -> DeliverySettings {
    DeliverySettings {
        queue: Some(QueueSettings {
            accepts_out_of_order,
            ..QueueSettings::default()
        }),
        retry: RetryPolicy {
            enabled: true,
            initial: Duration::from_secs(1),
            max: Duration::from_secs(1),
            multiplier: 1.0,
            randomization: 0.0,
            max_elapsed: None,
        },
        codec: Codec::Identity,
        context_keys: Vec::new(),
    }
}
