//! Contacts the join addresses periodically, to find new members and to heal partitions.

use std::{
    net::{SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use rand::seq::IndexedRandom;
use tokio::time::Instant;

use super::{JoinAddresses, Quorum, node::NodeState};

/// The interval while this node is the only member.
const ALONE_INTERVAL: Duration = Duration::from_secs(2);

/// The interval after startup, when nodes that started together may have formed separate clusters,
/// and without quorum, when the other members may have new addresses.
const UNSETTLED_INTERVAL: Duration = Duration::from_secs(5);

/// How often the joiner checks which interval applies.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long the startup phase lasts.
const STARTUP_PERIOD: Duration = Duration::from_secs(120);

/// What the join addresses resolve to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JoinListing {
    /// Whether one of the addresses is this node's.
    pub includes_self: bool,
    /// The number of other addresses.
    pub others: usize,
    /// The number of entries that did not resolve. Each may stand for a node.
    pub failed_lookups: usize,
}

impl JoinListing {
    pub(super) const ONLY_SELF: Self = Self {
        includes_self: true,
        others: 0,
        failed_lookups: 0,
    };

    pub(super) fn is_only_self(self) -> bool {
        self == Self::ONLY_SELF
    }
}

#[derive(Clone, Debug)]
pub(super) struct ClusterJoiner {
    pub(super) seeds: JoinAddresses,
    pub(super) listen: SocketAddr,
    pub(super) advertise: SocketAddr,
    /// Number of addresses contacted per round. 0 means all.
    pub(super) peers_max: usize,
    /// The interval in a stable cluster.
    pub(super) interval: Duration,
}

impl ClusterJoiner {
    /// Resolves the join addresses, and returns those of the other nodes.
    pub(super) async fn resolve(&self) -> (Vec<SocketAddr>, JoinListing) {
        let (mut found, errors) = self.seeds.resolve().await;
        let listing = self.summarize(&found, errors.len());
        for fault in errors {
            tracing::warn!("failed to resolve a cluster join address: {fault}");
        }

        // Responses from this node itself would hide that its peers send none.
        found.retain(|address| !self.is_own(*address));
        (found, listing)
    }

    /// Picks the addresses to contact in one round.
    pub(super) fn pick(&self, found: &[SocketAddr]) -> Vec<SocketAddr> {
        match self.peers_max {
            0 => found.to_vec(),
            some => found
                .choose_multiple(&mut rand::rng(), some)
                .copied()
                .collect(),
        }
    }

    fn summarize(&self, found: &[SocketAddr], failed_lookups: usize) -> JoinListing {
        if self.seeds.is_empty() {
            return JoinListing::ONLY_SELF;
        }
        // A dual-stack name lists each node twice.
        let (own, others): (Vec<SocketAddr>, Vec<SocketAddr>) = found
            .iter()
            .copied()
            .filter(|address| address.is_ipv4() == self.advertise.is_ipv4())
            .partition(|address| self.is_own(*address));
        JoinListing {
            includes_self: !own.is_empty(),
            others: others.len(),
            failed_lookups,
        }
    }

    fn is_own(&self, address: SocketAddr) -> bool {
        // Connecting sends no packet. It selects the source address, which equals a local target.
        let source_address = || {
            let socket = UdpSocket::bind((self.listen.ip(), 0)).ok()?;
            socket.connect(address).ok()?;
            Some(socket.local_addr().ok()?.ip().to_canonical())
        };
        [self.advertise, self.listen].contains(&address)
            || self.listen.ip().is_unspecified()
                && address.port() == self.listen.port()
                && (address.ip().is_loopback() || source_address() == Some(address.ip()))
    }

    /// Runs until the node stops.
    pub(super) async fn run(self, node: Arc<NodeState>) {
        if self.seeds.is_empty() {
            return std::future::pending().await;
        }
        let start = Instant::now();
        let mut last_round = start;
        loop {
            // The interval shortens as soon as members fail.
            tokio::time::sleep(CHECK_INTERVAL.min(self.interval)).await;
            let quorum = node.roster.lock().quorum();
            let pause = if node.view().members().count() < 2 {
                ALONE_INTERVAL
            } else if quorum != Quorum::Majority || start.elapsed() < STARTUP_PERIOD {
                UNSETTLED_INTERVAL
            } else {
                self.interval
            };
            if last_round.elapsed() < pause.min(self.interval) {
                continue;
            }

            let (addresses, listing) = self.resolve().await;
            last_round = Instant::now();
            node.roster.lock().record_listing(listing, &addresses);
            for address in self.pick(&addresses) {
                node.cluster.greet(address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn node_is_alone_only_if_every_join_address_is_its_own() {
        for (addresses, expected) in [
            ("", true),
            ("127.0.0.2", true),
            ("127.0.0.1,::1", true),
            ("127.0.0.2,127.0.0.2:7947", false),
            ("127.0.0.2,file+no-such-file", false),
            ("file+no-such-file", false),
        ] {
            let joiner = ClusterJoiner {
                seeds: JoinAddresses::parse(addresses.split(','), 7946).unwrap(),
                listen: "0.0.0.0:7946".parse().unwrap(),
                advertise: "127.0.0.2:7946".parse().unwrap(),
                peers_max: 1,
                interval: ALONE_INTERVAL,
            };
            let (found, listing) = joiner.resolve().await;
            assert!(!joiner.pick(&found).contains(&joiner.advertise));
            assert_eq!(listing.is_only_self(), expected, "{addresses}");
        }
    }
}
