//! Cluster members on the simulated network.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use ring::{Cluster, Options, State, Transport, View};
use tokio::time::{Instant, sleep};

use crate::network::SimulatedNetwork;

/// Simulated time within which members must detect a fault, or converge after it has ended.
pub(crate) const CONVERGE_WITHIN: Duration = Duration::from_secs(10);

pub(crate) const CLUSTER: &str = "simulated";

pub(crate) struct SimulatedNodes {
    network: SimulatedNetwork,
    /// The running members and their addresses, by number.
    pub(crate) members: BTreeMap<u16, (SocketAddr, Cluster)>,
}

impl SimulatedNodes {
    /// Starts `size` members at once.
    pub(crate) async fn start(network: &SimulatedNetwork, size: u16) -> Self {
        let mut nodes = Self {
            network: network.clone(),
            members: BTreeMap::new(),
        };
        nodes.add_all(&(0..size).collect::<Vec<_>>(), address).await;
        nodes
    }

    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.members.values().map(|(address, _)| *address).collect()
    }

    /// Stops a member without notice, and returns its address.
    pub(crate) fn kill(&mut self, number: u16) -> SocketAddr {
        self.members.remove(&number).unwrap().0
    }

    pub(crate) async fn add(&mut self, number: u16, address: SocketAddr) {
        self.add_all(&[number], |_| address).await;
    }

    /// Starts members at once. Their seeds are running members if there are enough of those.
    pub(crate) async fn add_all(&mut self, numbers: &[u16], address: impl Fn(u16) -> SocketAddr) {
        let addresses: Vec<SocketAddr> = numbers.iter().copied().map(address).collect();
        let seeds = self.addresses().into_iter().chain(addresses.clone());
        let seeds: Vec<SocketAddr> = seeds.take(3).collect();
        let network = &self.network;
        let joins = numbers.iter().zip(addresses).map(|(number, address)| {
            let joining = join(network, *number, address, seeds.clone());
            async move { (*number, (address, joining.await)) }
        });
        let members = futures::future::join_all(joins).await;
        self.members.extend(members);
    }

    pub(crate) fn cluster(&self, number: u16) -> &Cluster {
        &self.members[&number].1
    }

    pub(crate) fn views(&self) -> impl Iterator<Item = Arc<View>> {
        let clusters = self.members.values();
        clusters.map(|(_, cluster)| cluster.views().borrow().clone())
    }

    /// Whether every member sees exactly the running members as active.
    pub(crate) fn is_converged(&self) -> bool {
        let mut expected: Vec<String> = self.members.keys().copied().map(name).collect();
        expected.sort();
        self.views()
            .all(|view| view.active().map(|member| &member.name).eq(&expected))
    }

    /// Waits for convergence, and returns how long it took.
    pub(crate) async fn converge(&self, event: &str) -> Duration {
        let started = Instant::now();
        while !self.is_converged() {
            let is_in_time = started.elapsed() <= CONVERGE_WITHIN;
            assert!(is_in_time, "not converged after {event}");
            sleep(Duration::from_millis(100)).await;
        }
        started.elapsed()
    }

    /// Asserts that no member drops out of any view for `duration`.
    pub(crate) async fn assert_stable(&self, duration: Duration) {
        let started = Instant::now();
        while started.elapsed() < duration {
            assert!(self.is_converged(), "diverged at {:?}", started.elapsed());
            sleep(Duration::from_millis(250)).await;
        }
    }
}

pub(crate) fn name(number: u16) -> String {
    format!("corten-{number}")
}

pub(crate) fn address(number: u16) -> SocketAddr {
    ([10, 0, 0, 1], 7000 + number).into()
}

pub(crate) async fn join(
    transport: &(impl Transport + Clone),
    number: u16,
    address: SocketAddr,
    seeds: Vec<SocketAddr>,
) -> Cluster {
    let options = Options {
        cluster: CLUSTER.to_owned(),
        name: name(number),
        listen: address,
        advertise: None,
        join: seeds,
        peer: Some(address),
        certificate: Some(rand::random()),
        version: "1".to_owned(),
        features: ring::Feature::ALL.into(),
    };
    let cluster = Cluster::join(options, transport).await.unwrap();
    cluster.set_state(State::Active).await;
    cluster
}
