//! A cluster member with the real gossip, ownership, routing, handoff and delivery code.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use protos::prometheus;
use ring::{Cluster, EncryptedUdp, Key, KeyRing, RingKey};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    super::{
        backend::{BackendProtocol, ModelBackend},
        gateway,
    },
    ORDER_TIMEOUT,
    network::{Egress, Host, gossip_address},
    plan::NODES_MAX,
};
use crate::{
    batch::{
        Batch, ConsumeFuture, Consumer, Payload, PrometheusPayload, Refusal, Signal, StagedWrites,
    },
    cluster::{
        ClusterNode, DiskProbe, HandlerGuard, JoinListing, MinimumSize, NodeEnvironment,
        OrderTimeout,
    },
    delivery::{
        DeliverySettings, HandoffInbox, HandoffPurpose, PayloadFamily, QueueSender,
        hand_off_to_peers,
    },
    graph::{ComponentContext, ComponentError},
    ingest::{Intake, RouterRegistration, ShardFormat, ShardRouter, SplitContext},
    services::Services,
    tenancy::SeriesIdentity,
};

/// What clients and peers can reach of a process.
#[derive(Clone)]
pub(super) struct RunningNode {
    pub(super) services: Services,
    pub(super) router: ShardRouter,
    pub(super) stopping: CancellationToken,
    pub(super) exited: CancellationToken,
}

pub(super) struct SimulatedNode {
    host: Host,
    destinations: Vec<(Arc<ModelBackend>, DeliverySettings)>,
    /// The node's time at an instant.
    clock: (SystemTime, Instant),
    order_timeout: OrderTimeout,
    directory: tempfile::TempDir,
    process: Option<Process>,
}

struct Process {
    node: RunningNode,
    gossip: Arc<Cluster>,
    inbox: HandoffInbox,
    handlers: Option<(RouterRegistration, HandlerGuard)>,
    senders: JoinSet<()>,
    stop_senders: CancellationToken,
}

impl SimulatedNode {
    pub(super) fn new(
        host: Host,
        destinations: Vec<(Arc<ModelBackend>, DeliverySettings)>,
        time: SystemTime,
        order_timeout: OrderTimeout,
    ) -> Self {
        Self {
            host,
            destinations,
            clock: (time, Instant::now()),
            order_timeout,
            directory: gateway::storage_directory(),
            process: None,
        }
    }

    pub(super) async fn start(&mut self) {
        let services = gateway::open(&gateway::wal_options(&self.directory.path().join("wal")));
        let gossip = self.join(&services).await;
        let context = |id: &str| ComponentContext::alone(id, services.clone());

        let mut senders = JoinSet::new();
        let stop_senders = CancellationToken::new();
        let mut outputs = Vec::new();
        for (index, (backend, settings)) in self.destinations.iter().enumerate() {
            let ctx = context(&gateway::name(index));
            let egress = Arc::new(Egress(self.host.clone(), backend.clone()));
            let sender = Arc::new(QueueSender::for_family(
                PayloadFamily::Prometheus,
                ctx.id().clone(),
                ctx,
                settings.clone(),
                egress,
            ));
            outputs.push(sender.clone());
            let stop = stop_senders.clone();
            senders.spawn(async move { sender.run(stop).await.unwrap() });
        }

        let ctx = context("receiver.r");
        let pipeline = Arc::new(NodePipeline(self.host.clone(), outputs));
        let router = ShardRouter::new(
            SeriesShards,
            &ctx,
            Intake::new(&ctx),
            pipeline,
            [Signal::Metrics],
        )
        .unwrap();
        let inbox = HandoffInbox::new(&services);
        let handlers = Some((router.register(), inbox.serve_peers()));
        services.cluster().activate().await;

        let node = RunningNode {
            services,
            router,
            stopping: CancellationToken::new(),
            exited: CancellationToken::new(),
        };
        self.host
            .network
            .state()
            .nodes
            .insert(self.host.index, node.clone());
        self.process = Some(Process {
            node,
            gossip,
            inbox,
            handlers,
            senders,
            stop_senders,
        });
    }

    async fn join(&self, services: &Services) -> Arc<Cluster> {
        let options = ring::Options {
            cluster: String::new(),
            name: self.host.index.to_string(),
            listen: gossip_address(self.host.index),
            advertise: None,
            join: (0..NODES_MAX).map(gossip_address).collect(),
            peer: None,
            certificate: None,
            version: String::new(),
            features: ring::Feature::ALL.into(),
        };
        let cluster = Arc::new(Cluster::join(options, &self.host).await.unwrap());

        let (time, instant) = self.clock;
        let environment = NodeEnvironment {
            cluster_name: String::new(),
            minimum_size: MinimumSize::default(),
            balance_interval: Duration::ZERO,
            order_timeout: self.order_timeout,
            join_listing: JoinListing {
                includes_self: true,
                others: 2,
                failed_lookups: 0,
            },
            cluster: cluster.clone(),
            transport: EncryptedUdp::new(KeyRing::from_key(&Key::public())),
            link: Arc::new(self.host.clone()),
            disk: Arc::new(self.host.clone()),
            clock: Arc::new(move || time + instant.elapsed()),
            wal: services.wal().clone(),
            storage: self.directory.path().to_owned(),
            tasks: JoinSet::new(),
        };
        services.join(
            ClusterNode::alone()
                .start(environment, services.metrics())
                .await,
        );
        cluster
    }

    /// Shuts down as the gateway does. Returns whether a handoff has emptied the WAL.
    pub(super) async fn stop(&mut self, handoff: Option<HandoffPurpose>) -> bool {
        let Some(process) = &mut self.process else {
            return true;
        };
        let services = process.node.services.clone();

        process.node.stopping.cancel();
        tokio::join!(services.cluster().leave(), process.inbox.close());
        process.handlers = None;
        sleep(Duration::from_secs(1)).await;
        process.node.exited.cancel();
        process.stop_senders.cancel();
        while process.senders.join_next().await.is_some() {}

        let is_empty = match handoff {
            Some(purpose) => hand_off_to_peers(&services, purpose, ORDER_TIMEOUT)
                .await
                .errors
                .is_empty(),
            None => false,
        };
        services.cluster().stop().await;
        services.wal().clone().close();
        self.kill().await;
        is_empty
    }

    pub(super) async fn kill(&mut self) {
        let Some(process) = self.process.take() else {
            return;
        };
        self.host.network.state().nodes.remove(&self.host.index);
        process.node.exited.cancel();
        process.gossip.stop().await;

        let wal = process.node.services.wal().clone();
        drop(process);
        // Aborted tasks end when the runtime next polls them.
        sleep(Duration::from_millis(1)).await;
        wal.abort();
    }
}

impl RunningNode {
    pub(super) async fn dead_letters(&self, destination: usize) -> BTreeSet<u32> {
        gateway::dead_letters(&self.services, BackendProtocol::RemoteWrite, destination).await
    }
}

/// Stages a batch for all destinations, and applies the faults of the disk before its commit.
struct NodePipeline(Host, Vec<Arc<QueueSender>>);

impl Consumer for NodePipeline {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let mut staged = StagedWrites::nothing();
            for sender in &self.1 {
                staged.merge(sender.consume(batch.clone()).await?);
            }
            self.0
                .check(true)
                .await
                .map_err(|error| Refusal::unavailable("disk_full", error.to_string()))?;
            Ok(staged)
        })
    }
}

pub(super) struct SeriesShards;

impl ShardFormat for SeriesShards {
    fn is_ordered(&self, _: Signal) -> bool {
        true
    }

    fn split(
        &self,
        payload: &Payload,
        SplitContext { ring, .. }: SplitContext<'_>,
    ) -> Result<Vec<(usize, Payload)>, Refusal> {
        let owner = |name: &str| {
            ring.owner_index(RingKey::from_identity(name.as_bytes()))
                .unwrap()
        };
        Ok(payload
            .prometheus()?
            .partition(|labels| owner(labels.get("__name__")), owner))
    }

    fn series_key(&self, series: SeriesIdentity<'_>, _: SplitContext<'_>) -> Option<RingKey> {
        match series {
            SeriesIdentity::Prometheus(labels) => {
                Some(RingKey::from_identity(labels.get("__name__").as_bytes()))
            }
            _ => None,
        }
    }

    fn size(&self, _: &Payload) -> u64 {
        0
    }

    fn encode(&self, payload: &Payload) -> Result<(Signal, Bytes), Refusal> {
        Ok((Signal::Metrics, payload.prometheus()?.body().clone()))
    }

    fn decode(&self, _: Signal, body: Bytes) -> Result<Payload, ComponentError> {
        let mut written = prometheus::Written::default();
        for series in prometheus::series(&body) {
            written += series.survey().0;
        }
        Ok(Payload::Prometheus(PrometheusPayload::new(body, written)))
    }
}
