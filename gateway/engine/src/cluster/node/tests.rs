use std::{path::Path, time::SystemTime};

use chitchat::transport::ChannelTransport;
use futures::future::BoxFuture;
use ring::{Key, KeyRing};

use super::*;
use crate::{
    cluster::{DiskProbe, JoinListing, NodeEnvironment, rpc::PeerClient},
    net::pinned::NodeIdentity,
    telemetry::{MetricsRegistry, build_info},
};

const WAIT: Duration = Duration::from_secs(60);

struct MockDisk {
    panics: bool,
}

impl DiskProbe for MockDisk {
    fn check(&self, _syncs: bool) -> BoxFuture<'_, Result<(), wal::CommitError>> {
        assert!(!self.panics, "injected panic");
        Box::pin(async { Ok(()) })
    }
}

async fn start_node(directory: &Path, disk: MockDisk) -> (ClusterNode, Arc<Cluster>) {
    let options = ring::Options {
        cluster: "test".to_owned(),
        name: "a".to_owned(),
        listen: SocketAddr::from(([127, 0, 0, 1], 1)),
        advertise: None,
        join: Vec::new(),
        peer: None,
        certificate: None,
        version: String::new(),
        features: ring::Feature::ALL.into(),
    };
    let transport = ChannelTransport::default();
    let cluster = Arc::new(Cluster::join(options, &transport).await.unwrap());

    let identity = Arc::new(NodeIdentity::generate().unwrap());
    let environment = NodeEnvironment {
        cluster_name: "test".to_owned(),
        minimum_size: MinimumSize::default(),
        balance_interval: Duration::ZERO,
        order_timeout: OrderTimeout::fixed(WAIT),
        join_listing: JoinListing::ONLY_SELF,
        cluster: cluster.clone(),
        transport: EncryptedUdp::new(KeyRing::from_key(&Key::public())),
        link: Arc::new(PeerClient::new(identity, cluster.views())),
        disk: Arc::new(disk),
        clock: Arc::new(SystemTime::now),
        wal: wal::Wal::open(wal::Options::new(directory.join("wal"))).unwrap(),
        storage: directory.to_owned(),
        tasks: JoinSet::new(),
    };
    let metrics = MetricsRegistry::default();
    let node = ClusterNode::alone().start(environment, &metrics).await;
    (node, cluster)
}

#[tokio::test(start_paused = true)]
async fn panic_of_a_task_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let (node, _) = start_node(directory.path(), MockDisk { panics: true }).await;

    let failure = timeout(WAIT, node.task_failure()).await.unwrap();
    assert_eq!(failure, "a cluster task panicked: injected panic");
}

#[tokio::test(start_paused = true)]
async fn unexpected_end_of_gossip_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let (node, cluster) = start_node(directory.path(), MockDisk { panics: false }).await;

    cluster.stop().await;
    let failure = timeout(WAIT, node.task_failure()).await.unwrap();
    assert_eq!(failure, "the cluster's gossip task ended unexpectedly");
}

#[tokio::test(start_paused = true)]
async fn shutdown_is_not_a_task_failure() {
    let directory = tempfile::tempdir().unwrap();
    let (node, _) = start_node(directory.path(), MockDisk { panics: false }).await;

    let (failure, ()) = tokio::join!(timeout(WAIT, node.task_failure()), node.stop());
    assert_eq!(failure.ok(), None);
}

#[test]
fn gossiped_version_starts_with_major_and_minor() {
    let version = build_info::full_version();
    let numbers = version.split('.').take(2).map(|part| part.parse().unwrap());
    let numbers: Vec<u64> = numbers.collect();
    assert!(numbers >= vec![0, 3], "{version}");
}
