//! Runs the gateway as the nodes of a cluster.

use std::{net::SocketAddr, path::Path, time::Duration};

use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::{
    Error,
    error::ErrorContext,
    fetch, ports,
    process::{ProcessCommand, ReadinessCheck},
    sut::SutAddresses,
};

/// Time limit for membership to converge, which includes a three-second check for name conflicts.
const AGREE_LIMIT: Duration = Duration::from_secs(120);

/// The polling interval.
const AGREE_INTERVAL: Duration = Duration::from_millis(100);

/// Builds the commands for nodes that form a cluster on this machine.
#[derive(Debug, Default)]
pub(crate) struct ClusterLauncher {
    /// The gossip address of the first node, once it exists.
    first: Option<SocketAddr>,
    nodes: usize,
}

impl ClusterLauncher {
    /// Writes the next node's configuration and returns its command.
    pub(crate) fn prepare(
        &mut self,
        program: &Path,
        wiring: &SutAddresses,
        text: &str,
    ) -> Result<(ProcessCommand, ReadinessCheck), Error> {
        self.nodes += 1;
        let name = self.nodes;
        let directory = wiring.directory();
        let file = directory.join(format!("config-{name}.alloy"));
        std::fs::write(&file, text).context(|| format!("write {}", file.display()))?;

        let key = directory.join("key");
        let ports = ports::free(2)?;
        let first = match self.first {
            Some(first) => first,
            None => {
                make_key(program, &key)?;
                *self.first.insert(ports[0])
            }
        };

        let command = ProcessCommand {
            program: program.to_owned(),
            arguments: vec![
                "run".into(),
                file.into(),
                format!("--server.http.listen-addr={}", wiring.admin).into(),
                format!("--storage.path={}", wiring.storage.display()).into(),
                "--cluster.enabled".into(),
                format!("--cluster.node-name=node-{name}").into(),
                format!("--cluster.listen-addr={}", ports[0]).into(),
                format!("--cluster.peer-listen-addr={}", ports[1]).into(),
                format!("--cluster.join-addresses={first}").into(),
                format!("--cluster.key-file={}", key.display()).into(),
            ],
            environment: Vec::new(),
            log: directory.join(format!("gateway-{name}.log")),
        };
        let ready = ReadinessCheck::Http {
            address: wiring.admin.to_string(),
            path: "/-/ready".into(),
        };
        Ok((command, ready))
    }
}

/// Generates the cluster key with the gateway.
pub(crate) fn make_key(gateway: &Path, file: &Path) -> Result<(), Error> {
    let output = std::process::Command::new(gateway)
        .args(["cluster", "key"])
        .output()
        .context(|| format!("run {}", gateway.display()))?;
    if !output.status.success() {
        return Err(Error::new(format!(
            "{} cluster key exited with {}",
            gateway.display(),
            output.status
        )));
    }
    std::fs::write(file, output.stdout).context(|| format!("write {}", file.display()))
}

/// Returns the cluster status from a node's admin server.
pub(crate) async fn cluster_status(admin: &str) -> Result<Value, Error> {
    let (status, text) = fetch::get(admin, "/api/v0/cluster").await?;
    if status != 200 {
        return Err(Error::new(format!("{admin} returned {status}: {text}")));
    }
    serde_json::from_str(&text).context(|| format!("parse the cluster status of {admin}"))
}

/// Returns the names of the participants in a cluster status.
pub(crate) fn participants(cluster_status: &Value) -> Vec<&str> {
    let peers = cluster_status["peers"].as_array().into_iter().flatten();
    let active = peers.filter(|peer| peer["state"] == "participant");
    active.filter_map(|peer| peer["name"].as_str()).collect()
}

/// Waits until each node sees as many participants as there are `admins`, and returns the time that
/// took.
pub(crate) async fn agree(admins: &[String]) -> Result<Duration, Error> {
    let start = Instant::now();
    let mut left: Vec<&String> = admins.iter().collect();
    while let Some(admin) = left.last() {
        // A node that does not respond has not converged.
        let seen = cluster_status(admin).await;
        if seen.is_ok_and(|cluster_status| participants(&cluster_status).len() == admins.len()) {
            left.pop();
            continue;
        }
        if start.elapsed() > AGREE_LIMIT {
            return Err(Error::new(format!(
                "{admin} does not see {} nodes within {AGREE_LIMIT:?}",
                admins.len()
            )));
        }
        sleep(AGREE_INTERVAL).await;
    }
    Ok(start.elapsed())
}
