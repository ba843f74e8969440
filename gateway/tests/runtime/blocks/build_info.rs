//! The version and commit in the command line, the metrics and a cluster of mixed versions.

use std::{ffi::OsString, net::SocketAddr, path::Path, time::Duration};

use corten::{
    cli::Cli,
    cluster::{ClusterKeys, ClusterNode, JoinAddresses, MinimumSize, NodeOptions, OrderTimeout},
    net::ListenAddress,
    services::Services,
    telemetry::build_info::{self, VERSION},
};
use test_support::{capture, corten, eventually, free_address};

use crate::blocks::gateway::{Gateway, open_services};

/// All tests use the same commit, because a process has only one.
pub(crate) const COMMIT: &str = "0123456789ab";

async fn start_cluster(services: &Services, directory: &Path) -> SocketAddr {
    let gossip = free_address();
    let peer = free_address();
    let options = NodeOptions {
        cluster: "mixed".into(),
        name: "new".into(),
        zone: None,
        listen: gossip,
        advertise: gossip,
        peer_listen: ListenAddress::Tcp(peer.to_string()),
        peer_advertise: peer,
        seeds: JoinAddresses::default(),
        join_peers_max: 0,
        rejoin_interval: Duration::from_secs(60),
        wait: MinimumSize::default(),
        keys: ClusterKeys::Public,
        balance_interval: Duration::ZERO,
        order_timeout: OrderTimeout::DEFAULT,
    };
    let node = ClusterNode::join(
        options,
        services.metrics(),
        services.listeners(),
        services.memory(),
        services.wal(),
        directory,
    );
    services.join(node.await.unwrap());
    gossip
}

/// `gateway/package/build` names the packages after the second word.
#[test]
fn version_flag_prints_the_version_and_then_the_commit() {
    let (status, output) = capture(corten().arg("--version"));
    assert!(status.success() && !output.contains("()"), "{output}");
    assert_eq!(output.split_whitespace().nth(1), Some(VERSION));

    build_info::init_commit(COMMIT);
    let output = Cli::read(["corten", "--version"].map(OsString::from)).unwrap_err();
    assert_eq!(
        output.to_string().trim(),
        format!("corten {VERSION} ({COMMIT})")
    );
}

#[tokio::test]
async fn build_metric_has_the_commit() {
    build_info::init_commit(COMMIT);
    let gateway = Gateway::start("").await;
    let (_, metrics) = gateway.get("/metrics", &[]).await;
    let labels = format!("revision=\"{COMMIT}\",version=\"{VERSION}\"");
    assert!(metrics.contains(&labels), "{metrics}");
}

#[tokio::test]
async fn cluster_lists_members_with_and_without_a_commit() {
    build_info::init_commit(COMMIT);
    let directory = tempfile::tempdir().unwrap();
    let services = open_services(directory.path());
    let seed = start_cluster(&services, directory.path()).await;
    let gateway = Gateway::serve(services, directory).await;
    gateway.load("").await.unwrap();

    let options = ring::Options {
        cluster: "mixed".into(),
        name: "old".into(),
        listen: free_address(),
        advertise: None,
        join: vec![seed],
        peer: None,
        certificate: None,
        version: "0.1.0".into(),
        features: ring::Features::new(),
    };
    let transport = ring::EncryptedUdp::new(ring::KeyRing::from_key(&ring::Key::public()));
    let old = ring::Cluster::join(options, &transport).await.unwrap();
    eventually(async || {
        let peers = gateway.app.services().cluster().status().unwrap().peers;
        let builds = peers.iter().map(|peer| (&*peer.version, &*peer.commit));
        builds.eq([(VERSION, COMMIT), ("0.1.0", "")])
    })
    .await;

    let (_, page) = gateway.get("/clustering", &[]).await;
    let mut command = corten();
    command.args(["cluster", "status", &format!("--server={}", gateway.admin)]);
    let run = tokio::task::spawn_blocking(move || capture(&mut command));
    let (_, table) = run.await.unwrap();
    for version in [format!("{VERSION}+{COMMIT}"), "0.1.0".to_owned()] {
        assert!(page.contains(&format!(">{version}</td>")), "{page}");
        assert!(table.contains(&format!(" {version} ")), "{table}");
    }
    old.stop().await;
}
