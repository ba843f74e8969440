//! Runs Corten on an extracted archive.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    path::PathBuf,
};

use axum::http::Method;
use serde::Deserialize;
use test_support::{corten, free_address, free_port, http_request, wait_until};
use tokio::process::{Child, Command};

use super::{
    backend::ItemBackend,
    recording::{ListedLetter, Recording},
};

const PORT_VARIABLES: [&str; 5] = [
    "OTLP_PORT",
    "WRITE_PORT",
    "LOKI_PORT",
    "PROFILES_PORT",
    "LOGIN_PORT",
];

#[derive(Deserialize)]
struct RecordedRequest {
    /// One of [`PORT_VARIABLES`].
    port: String,
    path: String,
    headers: BTreeMap<String, String>,
    body: String,
}

/// A process and its backend. It runs in the archive's directory, because the recorded paths of
/// logs start with `/proc/self/cwd`.
pub(super) struct UpgradedNode {
    pub(super) backend: ItemBackend,
    admin: String,
    ports: BTreeMap<&'static str, u16>,
    log: PathBuf,
    process: Child,
}

impl UpgradedNode {
    pub(super) async fn start(recording: &Recording, files: &[&str], flags: &[&str]) -> Self {
        Self::start_with(recording, files, flags, &[]).await
    }

    /// The fleet server and the API are down, unless `environment` has their addresses.
    pub(super) async fn start_with(
        recording: &Recording,
        files: &[&str],
        flags: &[&str],
        environment: &[(&str, &str)],
    ) -> Self {
        let directory = recording.directory();
        fs::write(
            directory.join("config.alloy"),
            recording.configuration(files),
        )
        .unwrap();
        let backend = ItemBackend::default();
        let backend_url = backend.start().await;
        let unused_url = format!("http://{}", free_address());
        let admin = free_address().to_string();
        let ports = BTreeMap::from(PORT_VARIABLES.map(|name| (name, free_port())));
        let log = directory.join("log");
        let process = Command::from(corten())
            .current_dir(directory)
            .args(["run", "config.alloy", "--storage.path=data"])
            .arg(format!("--server.http.listen-addr={admin}"))
            .args(flags)
            .env("BACKEND", backend_url)
            .envs([("API", &unused_url), ("FLEET_SERVER", &unused_url)])
            .envs([("AGGREGATION_DELAY", "1s"), ("WAIT", "1s")])
            .envs(ports.iter().map(|(name, port)| (name, port.to_string())))
            .envs(environment.iter().copied())
            .stderr(File::create(&log).unwrap())
            .kill_on_drop(true)
            .spawn()
            .unwrap();

        let mut node = Self {
            backend,
            admin,
            ports,
            log,
            process,
        };
        let is_ready = wait_until(async || {
            let status = node.process.try_wait().unwrap();
            assert_eq!(status, None, "{}", node.log());
            let response = http_request(&node.admin, Method::GET, "/-/ready", &[], "").await;
            matches!(response, Ok((200, _)))
        })
        .await;
        assert!(is_ready, "{}", node.log());
        node
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    pub(super) async fn get(&self, path: &str) -> String {
        self.call_admin(Method::GET, path).await
    }

    pub(super) async fn post(&self, path: &str) {
        self.call_admin(Method::POST, path).await;
    }

    async fn call_admin(&self, method: Method, path: &str) -> String {
        let response = http_request(&self.admin, method, path, &[], "").await;
        let (status, body) = response.unwrap();
        assert_eq!(status, 200, "{path}: {body}");
        body
    }

    /// Sends a request of the archive to its receiver, and returns the response's status.
    pub(super) async fn send(&self, recording: &Recording, name: &str) -> u16 {
        let mut requests: BTreeMap<String, RecordedRequest> = recording.read_json("requests.json");
        let request = requests.remove(name).unwrap();
        let address = format!("127.0.0.1:{}", self.ports[request.port.as_str()]);
        let headers: Vec<_> = request
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect();
        let response = http_request(
            &address,
            Method::POST,
            &request.path,
            &headers,
            request.body,
        );
        response.await.unwrap().0
    }

    /// Waits for a row of the metrics, with its value.
    pub(super) async fn expect_metric(&self, row: &str) {
        let is_row = |line: &str| line.strip_suffix(".0").unwrap_or(line) == row;
        let has_row = async || self.get("/metrics").await.lines().any(is_row);
        assert!(wait_until(has_row).await, "missing {row}\n{}", self.log());
    }

    pub(super) async fn expect_letters(&self, expected: &BTreeSet<ListedLetter>) {
        let list = async || -> BTreeSet<ListedLetter> {
            serde_json::from_str(&self.get("/api/v0/dead-letters").await).unwrap()
        };
        // Letters in Kafka are restored after the start.
        wait_until(async || list().await == *expected).await;
        assert_eq!(list().await, *expected);
    }

    /// Waits until these items have arrived, and permits others.
    pub(super) async fn expect_items(&self, expected: &[String]) {
        let find_missing = || -> Vec<&String> {
            let arrived = BTreeSet::from_iter(self.backend.items());
            let expected = expected.iter();
            expected.filter(|item| !arrived.contains(*item)).collect()
        };
        let is_complete = wait_until(async || find_missing().is_empty()).await;
        assert!(is_complete, "missing {:?}\n{}", find_missing(), self.log());
    }

    /// Waits until these items have arrived, and checks that there are no duplicates or others.
    pub(super) async fn expect_exactly(&self, expected: &[String]) {
        self.expect_items(expected).await;
        let mut arrived = self.backend.items();
        let mut expected = expected.to_vec();
        arrived.sort();
        expected.sort();
        assert_eq!(arrived, expected, "{}", self.log());
    }
}
