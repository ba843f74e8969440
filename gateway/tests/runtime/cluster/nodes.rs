//! Starts and inspects the nodes of a test cluster.

use std::{ffi::OsString, net::SocketAddr, path::Path};

use loadtest::{
    fetch, ports,
    process::{ChildProcess, ProcessCommand, ReadinessCheck},
};
use serde_json::Value;
use test_support::{TIME_SCALE, TIMEOUT, corten, program, until};

use crate::cluster::net::ProxyNetwork;

/// The addresses, key and configuration of a test cluster.
pub(crate) struct TestCluster {
    directory: tempfile::TempDir,
    addresses: Vec<SocketAddr>,
    /// The peer listen addresses.
    peers: Vec<SocketAddr>,
    /// The advertised gossip addresses, if they differ from the listen addresses.
    proxies: Option<Vec<SocketAddr>>,
    /// The factor for the timeouts with which the nodes detect failures.
    pub(crate) timeout_scale: u32,
}

/// A running node.
pub(crate) struct TestNode {
    pub(crate) process: ChildProcess,
    pub(crate) admin: SocketAddr,
    pub(crate) log: std::path::PathBuf,
}

impl TestCluster {
    /// Reserves addresses for `count` nodes with this configuration.
    pub(crate) fn new(count: usize, configuration: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let key = corten().args(["cluster", "key"]).output().unwrap();
        assert!(key.status.success());
        std::fs::write(directory.path().join("key"), key.stdout).unwrap();
        std::fs::write(directory.path().join("config.alloy"), configuration).unwrap();
        let mut addresses = ports::free(2 * count).unwrap();
        let peers = addresses.split_off(count);
        Self {
            directory,
            addresses,
            peers,
            proxies: None,
            timeout_scale: TIME_SCALE,
        }
    }

    /// Replaces the configuration for the nodes that reload or start from now on.
    pub(crate) fn set_configuration(&self, configuration: &str) {
        std::fs::write(self.directory.path().join("config.alloy"), configuration).unwrap();
    }

    /// Routes gossip through proxies that can partition the network.
    pub(crate) async fn with_net(&mut self) -> ProxyNetwork {
        let net = ProxyNetwork::between(self.addresses.clone()).await;
        self.proxies = Some(net.proxies.clone());
        net
    }

    /// Starts the node with this index and name, with additional flags.
    pub(crate) fn launch(&self, index: usize, name: &str, flags: &[&str]) -> TestNode {
        self.launch_with(index, name, flags, Vec::new())
    }

    /// Like [`TestCluster::launch`], with environment variables.
    pub(crate) fn launch_with(
        &self,
        index: usize,
        name: &str,
        flags: &[&str],
        mut environment: Vec<(String, OsString)>,
    ) -> TestNode {
        let directory = self.directory.path();
        let admin = self.addresses[index];
        let proxies = self.proxies.as_ref().unwrap_or(&self.addresses);
        let join: Vec<String> = proxies.iter().map(ToString::to_string).collect();
        let at = |file: String| directory.join(file).display().to_string();

        let mut arguments = vec![
            "run".to_owned(),
            at("config.alloy".to_owned()),
            format!("--server.http.listen-addr={admin}"),
            format!("--storage.path={}", self.storage(index).display()),
            "--cluster.enabled".to_owned(),
            format!("--cluster.listen-addr={admin}"),
            format!("--cluster.peer-listen-addr={}", self.peers[index]),
            format!("--cluster.advertise-address={}", proxies[index]),
            format!("--cluster.timeout-scale={}", self.timeout_scale),
            format!("--cluster.node-name={name}"),
            format!("--cluster.join-addresses={}", join.join(",")),
            format!("--cluster.key-file={}", at("key".to_owned())),
        ];
        arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
        environment.push(("NODE".to_owned(), name.into()));

        let log = directory.join(format!("log-{index}"));
        let process = ChildProcess::start(ProcessCommand {
            program: program().into(),
            arguments: arguments.into_iter().map(Into::into).collect(),
            environment,
            log: log.clone(),
        });
        TestNode {
            process: process.unwrap(),
            admin,
            log,
        }
    }

    /// The storage directory of the node with this index.
    pub(crate) fn storage(&self, index: usize) -> std::path::PathBuf {
        self.directory.path().join(format!("data-{index}"))
    }

    /// Starts all nodes and waits until they are ready.
    pub(crate) async fn start(&self, flags: &[&str]) -> Vec<TestNode> {
        let launch = |index| self.launch(index, &format!("node-{index}"), flags);
        let mut nodes: Vec<TestNode> = (0..self.addresses.len()).map(launch).collect();
        for node in &mut nodes {
            node.ready().await;
        }
        nodes
    }
}

impl TestNode {
    pub(crate) async fn ready(&mut self) {
        let ready = ReadinessCheck::Http {
            address: self.admin.to_string(),
            path: "/-/ready".to_owned(),
        };
        self.process.wait_ready(&ready, TIMEOUT).await.unwrap();
    }

    pub(crate) async fn get(&self, path: &str) -> String {
        let admin = self.admin.to_string();
        let (status, text) = fetch::get_within(&admin, path, TIMEOUT).await.unwrap();
        assert_eq!(status, 200, "{path}: {text}");
        text
    }

    /// The sum of a metric over all of its series; 0 if there is none.
    pub(crate) async fn metric(&self, name: &str) -> f64 {
        fetch::sum_metric(&self.get("/metrics").await, name)
    }

    pub(crate) async fn cluster_status(&self) -> Value {
        serde_json::from_str(&self.get("/api/v0/cluster").await).unwrap()
    }

    /// The number of targets that it scrapes.
    pub(crate) async fn targets(&self) -> f64 {
        self.metric("prometheus_scrape_targets_gauge").await
    }

    pub(crate) fn output(&self) -> String {
        read(&self.log)
    }
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Waits until the ring of every node has all of these nodes.
pub(crate) async fn until_active(nodes: &[TestNode]) {
    for node in nodes {
        until("all nodes are on the ring", async || {
            node.metric("corten_cluster_ring_members").await == nodes.len() as f64
        })
        .await;
    }
}

/// Runs a command against a node, and returns its error output if it fails.
pub(crate) async fn command(node: &TestNode, arguments: &[&str]) -> Result<(), String> {
    let mut command = corten();
    command
        .args(arguments)
        .arg(format!("--server={}", node.admin));
    let output = tokio::task::spawn_blocking(move || command.output().unwrap());
    let output = output.await.unwrap();
    if output.status.success() {
        return Ok(());
    }
    Err(String::from_utf8_lossy(&output.stderr).into_owned())
}
