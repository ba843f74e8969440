//! Nodes of one cluster, and what they say.

use std::{ffi::OsString, net::SocketAddr, path::Path, time::Duration};

use loadtest::{
    fetch, ports,
    process::{Command, Process, Ready},
};
use serde_json::Value;

use crate::net::Net;

/// How long anything may take: far more than it needs.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

const CORTEN: &str = env!("CARGO_BIN_EXE_corten");

/// Places for nodes that share a key and a configuration.
pub(crate) struct Cluster {
    folder: tempfile::TempDir,
    addresses: Vec<SocketAddr>,
    /// Where nodes take parcels.
    peers: Vec<SocketAddr>,
    /// Where their gossip is reached, if that is not where they listen.
    doors: Option<Vec<SocketAddr>>,
}

/// A node that runs.
pub(crate) struct Node {
    pub(crate) process: Process,
    pub(crate) admin: SocketAddr,
    pub(crate) log: std::path::PathBuf,
}

impl Cluster {
    /// Room for as many nodes, with this configuration.
    pub(crate) fn new(count: usize, configuration: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let key = std::process::Command::new(CORTEN)
            .args(["cluster", "key"])
            .output()
            .unwrap();
        assert!(key.status.success());
        std::fs::write(folder.path().join("key"), key.stdout).unwrap();
        std::fs::write(folder.path().join("config.alloy"), configuration).unwrap();
        let mut addresses = ports::free(2 * count).unwrap();
        let peers = addresses.split_off(count);
        Self {
            folder,
            addresses,
            peers,
            doors: None,
        }
    }

    /// Puts a network between the nodes that can be cut.
    pub(crate) async fn with_net(&mut self) -> Net {
        let net = Net::between(self.addresses.clone()).await;
        self.doors = Some(net.doors.clone());
        net
    }

    /// Starts the node at this place under this name, with flags beside those of the cluster.
    pub(crate) fn launch(&self, place: usize, name: &str, flags: &[&str]) -> Node {
        self.launch_with(place, name, flags, Vec::new())
    }

    /// The same with variables of its environment.
    pub(crate) fn launch_with(
        &self,
        place: usize,
        name: &str,
        flags: &[&str],
        environment: Vec<(String, OsString)>,
    ) -> Node {
        let folder = self.folder.path();
        let admin = self.addresses[place];
        let doors = self.doors.as_ref().unwrap_or(&self.addresses);
        let join: Vec<String> = doors.iter().map(ToString::to_string).collect();
        let at = |file: String| folder.join(file).display().to_string();
        let mut arguments = vec![
            "run".to_owned(),
            at("config.alloy".to_owned()),
            format!("--server.http.listen-addr={admin}"),
            format!("--storage.path={}", at(format!("data-{place}"))),
            "--cluster.enabled".to_owned(),
            format!("--cluster.listen-addr={admin}"),
            format!("--cluster.peer-listen-addr={}", self.peers[place]),
            format!("--cluster.advertise-address={}", doors[place]),
            format!("--cluster.node-name={name}"),
            format!("--cluster.join-addresses={}", join.join(",")),
            format!("--cluster.key-file={}", at("key".to_owned())),
        ];
        arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
        let log = folder.join(format!("log-{place}"));
        let process = Process::start(Command {
            program: CORTEN.into(),
            arguments: arguments.into_iter().map(Into::into).collect(),
            environment,
            log: log.clone(),
        });
        Node {
            process: process.unwrap(),
            admin,
            log,
        }
    }

    /// Starts a node at each place, and waits until all are ready.
    pub(crate) async fn start(&self, flags: &[&str]) -> Vec<Node> {
        let launch = |place| self.launch(place, &format!("node-{place}"), flags);
        let mut nodes: Vec<Node> = (0..self.addresses.len()).map(launch).collect();
        for node in &mut nodes {
            node.ready().await;
        }
        nodes
    }
}

impl Node {
    pub(crate) async fn ready(&mut self) {
        let ready = Ready::Http {
            address: self.admin.to_string(),
            path: "/-/ready".to_owned(),
        };
        self.process.wait_ready(&ready, PATIENCE).await.unwrap();
    }

    pub(crate) async fn get(&self, path: &str) -> String {
        let (status, text) = fetch::get(&self.admin.to_string(), path).await.unwrap();
        assert_eq!(status, 200, "{path}: {text}");
        text
    }

    /// The sum of a metric over all of its series; 0 if there is none.
    pub(crate) async fn metric(&self, name: &str) -> f64 {
        let admin = self.admin.to_string();
        fetch::metric(&admin, name).await.unwrap()
    }

    pub(crate) async fn standing(&self) -> Value {
        serde_json::from_str(&self.get("/api/v0/cluster").await).unwrap()
    }

    /// How many targets it asks.
    pub(crate) async fn targets(&self) -> f64 {
        self.metric("prometheus_scrape_targets_gauge").await
    }

    pub(crate) fn said(&self) -> String {
        read(&self.log)
    }
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Waits until it is so.
pub(crate) async fn until(what: &str, is_so: impl AsyncFnMut() -> bool) {
    assert!(loadtest::testkit::holds(is_so).await, "not in time: {what}");
}

/// Waits until the ring of every node has all of these nodes.
pub(crate) async fn until_active(nodes: &[Node]) {
    for node in nodes {
        until("all nodes are on the ring", async || {
            node.metric("corten_cluster_ring_members").await == nodes.len() as f64
        })
        .await;
    }
}
