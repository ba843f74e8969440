//! Contacts the join addresses periodically, to find new members and to heal partitions.

use std::{net::SocketAddr, time::Duration};

use rand::seq::IndexedRandom;
use ring::Cluster;
use tokio::time::Instant;

use super::JoinAddresses;

/// The interval while this node is the only member.
const ALONE_INTERVAL: Duration = Duration::from_secs(2);

/// The interval after startup, when nodes that started together may have formed separate clusters,
/// and without quorum, when the other members may have new addresses.
const UNSETTLED_INTERVAL: Duration = Duration::from_secs(5);

/// How long the startup phase lasts.
const STARTUP_PERIOD: Duration = Duration::from_secs(120);

#[derive(Clone, Debug)]
pub(super) struct ClusterJoiner {
    pub(super) seeds: JoinAddresses,
    /// Number of addresses contacted per round. 0 means all.
    pub(super) peers_max: usize,
    /// The interval in a stable cluster.
    pub(super) interval: Duration,
}

impl ClusterJoiner {
    /// Resolves the join addresses and picks a random subset.
    pub(super) async fn pick(&self) -> Vec<SocketAddr> {
        let (found, errors) = self.seeds.resolve().await;
        for fault in errors {
            tracing::warn!("failed to resolve a cluster join address: {fault}");
        }
        match self.peers_max {
            0 => found,
            some => found
                .choose_multiple(&mut rand::rng(), some)
                .copied()
                .collect(),
        }
    }

    /// Runs until the node stops.
    pub(super) async fn run(&self, cluster: &Cluster) {
        if self.seeds.is_empty() {
            return std::future::pending().await;
        }
        let views = cluster.views();
        let start = Instant::now();
        loop {
            let pause = {
                let view = views.borrow();
                if view.members().count() < 2 {
                    ALONE_INTERVAL
                } else if view.is_minority() || start.elapsed() < STARTUP_PERIOD {
                    UNSETTLED_INTERVAL
                } else {
                    self.interval
                }
            };
            tokio::time::sleep(pause.min(self.interval)).await;
            for address in self.pick().await {
                cluster.greet(address);
            }
        }
    }
}
