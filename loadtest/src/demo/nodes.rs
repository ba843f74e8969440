//! The demo's gateway nodes, and the state that they report.

use std::{ffi::OsString, net::SocketAddr, path::Path};

use super::backends::{Backends, LOKI_EXPORTER};
use crate::{
    Error,
    cluster::{ClusterLauncher, cluster_status, participants},
    fetch,
    ledger::LedgerSnapshot,
    ports,
    process::{ChildProcess, ProcessCommand},
    sut::SutAddresses,
};

const CONFIG: &str = include_str!("config.alloy");

/// A gateway process.
pub(super) struct Node {
    pub(super) name: String,
    pub(super) addresses: SutAddresses,
    /// The address of its receiver for profiles.
    pub(super) profiles: SocketAddr,
    pub(super) process: ChildProcess,
    /// False while it is killed.
    pub(super) is_running: bool,
    /// The result of the last poll, or `None` if the node was not ready or did not respond.
    pub(super) state: Option<NodeState>,
}

/// What a node reports about itself and its cluster.
pub(super) struct NodeState {
    /// The number of members that it sees on the ring.
    pub(super) members: usize,
    /// The number of targets that it scrapes.
    pub(super) targets: usize,
    /// The number of items that it has forwarded to their owners.
    pub(super) forwarded: u64,
    pub(super) ledger: LedgerSnapshot,
}

impl Node {
    /// Starts the next node of the launcher's cluster.
    pub(super) fn start(
        launcher: &mut ClusterLauncher,
        gateway: &Path,
        name: String,
        targets_file: &Path,
        backends: &Backends,
    ) -> Result<Self, Error> {
        let addresses = SutAddresses::new(targets_file.with_file_name(&name))?;
        let profiles = ports::free(1)?[0];
        let mut environment: Vec<(String, OsString)> = vec![
            ("DEMO_TARGETS_FILE".into(), targets_file.into()),
            ("DEMO_OTLP_GRPC".into(), addresses.grpc.to_string().into()),
            ("DEMO_OTLP_HTTP".into(), addresses.http.to_string().into()),
            (
                "DEMO_PROFILES_PORT".into(),
                profiles.port().to_string().into(),
            ),
        ];
        environment.extend(backends.all.iter().map(|stand_in| {
            let variable = format!("DEMO_{}", stand_in.name.to_uppercase());
            (variable, stand_in.address.to_string().into())
        }));
        let (command, _) = launcher.prepare(gateway, &addresses, CONFIG)?;
        let process = ChildProcess::start(ProcessCommand {
            environment,
            ..command
        })?;
        Ok(Self {
            name,
            addresses,
            profiles,
            process,
            is_running: true,
            state: None,
        })
    }

    /// Updates `state`. Fails if the node has exited without being killed.
    pub(super) async fn poll(&mut self) -> Result<(), Error> {
        self.state = None;
        if !self.is_running {
            return Ok(());
        }
        if let Some(status) = self.process.exited()? {
            let name = &self.name;
            return Err(Error::new(format!("{name} exited unexpectedly: {status}")));
        }

        let admin = self.addresses.admin.to_string();
        let (ready, status, metrics) = tokio::join!(
            fetch::get(&admin, "/-/ready"),
            cluster_status(&admin),
            fetch::get(&admin, "/metrics")
        );
        // A node that is starting or overloaded responds to a later poll.
        if let (Ok((200, _)), Ok(status), Ok((200, page))) = (ready, status, metrics) {
            self.state = Some(NodeState {
                members: participants(&status).len(),
                targets: fetch::sum_metric(&page, "prometheus_scrape_targets_gauge") as usize,
                forwarded: fetch::sum_metric(&page, "corten_cluster_forwarded_items_total") as u64,
                ledger: LedgerSnapshot::parse(&page)?,
            });
        }
        Ok(())
    }
}

impl NodeState {
    /// Returns the number of log lines in the node's WAL.
    pub(super) fn queued_lines(&self) -> u64 {
        self.ledger.of_component(LOKI_EXPORTER).queued
    }
}
