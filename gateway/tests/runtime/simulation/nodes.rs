//! Runs a single node or a cluster. All running nodes have the same configuration.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, thread};

use http::Method;
use loadtest::ports;
use test_support::{TIME_SCALE, TIMEOUT, http_request, until};

use super::pipeline::Pipeline;
use crate::cluster::nodes::{TestCluster, TestNode, command};

pub(super) struct Deployment {
    cluster: TestCluster,
    is_clustered: bool,
    backend: SocketAddr,
    /// The address of each node's receiver.
    inputs: Vec<SocketAddr>,
    running: BTreeMap<usize, TestNode>,
    /// The log file of every node that has run.
    logs: BTreeMap<usize, PathBuf>,
}

impl Deployment {
    /// The size of a cluster at the start, which is also the index of the node that joins.
    pub(super) const INITIAL_MEMBERS: usize = 2;

    pub(super) async fn start(
        pipeline: &Pipeline,
        is_clustered: bool,
        backend: SocketAddr,
    ) -> Self {
        let count = Self::INITIAL_MEMBERS + 1;
        let mut cluster = TestCluster::new(count, &pipeline.configuration());
        // A member that is declared dead on a busy host would count as a crash.
        cluster.timeout_scale = (3 * TIME_SCALE).min(10);
        let mut deployment = Self {
            cluster,
            is_clustered,
            backend,
            inputs: ports::free(count).unwrap(),
            running: BTreeMap::new(),
            logs: BTreeMap::new(),
        };
        if is_clustered {
            deployment.spawn(1);
        }
        deployment.launch(0).await;
        deployment
    }

    fn spawn(&mut self, index: usize) {
        let environment = [
            ("PORT", self.inputs[index].port().to_string()),
            ("BACKEND", format!("http://{}", self.backend)),
        ];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.into()));
        let clustering = format!("--cluster.enabled={}", self.is_clustered);
        let flags = ["--stability.level=experimental", &clustering];
        let name = format!("node-{index}");
        let node = self
            .cluster
            .launch_with(index, &name, &flags, environment.into());
        self.logs.insert(index, node.log.clone());
        self.running.insert(index, node);
    }

    /// Starts a node, and waits until all nodes are ready and on the ring.
    pub(super) async fn launch(&mut self, index: usize) {
        self.spawn(index);
        for node in self.running.values_mut() {
            node.ready().await;
        }
        if !self.is_clustered {
            return;
        }
        let members = self.running.len() as f64;
        for node in self.running.values() {
            until("all nodes are on the ring", async || {
                node.metric("corten_cluster_ring_members").await == members
            })
            .await;
        }
    }

    /// Maps any number to the index of a running node.
    fn select(&self, choice: usize) -> usize {
        *self
            .running
            .keys()
            .nth(choice % self.running.len())
            .unwrap()
    }

    pub(super) fn input(&self, choice: usize) -> SocketAddr {
        self.inputs[self.select(choice)]
    }

    /// Also sets the configuration of the nodes that start later.
    pub(super) async fn reload(&self, pipeline: &Pipeline) {
        self.cluster.set_configuration(&pipeline.configuration());
        for node in self.running.values() {
            let admin = node.admin.to_string();
            let response = http_request(&admin, Method::POST, "/-/reload", &[], "");
            let (status, text) = response.await.unwrap();
            assert_eq!(status, 200, "{text}");
        }
    }

    /// Stops a node with SIGTERM, and returns its index.
    pub(super) async fn stop(&mut self, choice: usize) -> usize {
        let index = self.select(choice);
        let process = &mut self.running.get_mut(&index).unwrap().process;
        let status = process.terminate(TIMEOUT).await.unwrap();
        assert!(status.success(), "node {index} exited with {status}");
        self.running.remove(&index);
        index
    }

    /// Kills a node, and returns its index.
    pub(super) async fn kill(&mut self, choice: usize) -> usize {
        let index = self.select(choice);
        let process = &mut self.running.get_mut(&index).unwrap().process;
        process.kill().await.unwrap();
        self.running.remove(&index);
        index
    }

    pub(super) async fn decommission(&mut self, choice: usize) {
        let node = &self.running[&self.select(choice)];
        command(node, &["cluster", "decommission"]).await.unwrap();
        self.stop(choice).await;
    }

    pub(super) async fn are_queues_empty(&self) -> bool {
        for node in self.running.values() {
            if node.metric("corten_queue_items").await > 0.0 {
                return false;
            }
        }
        true
    }
}

impl Drop for Deployment {
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        let thread = thread::current();
        let seed = thread.name().unwrap_or_default();
        for (index, log) in &self.logs {
            let output = std::fs::read_to_string(log).unwrap_or_default();
            println!("log output of node {index} of {seed}:\n{output}");
        }
    }
}
