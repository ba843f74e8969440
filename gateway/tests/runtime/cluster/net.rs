//! UDP proxies in front of the nodes, which can partition the network and drop datagrams that would
//! need IP fragmentation.

use std::{
    collections::{HashMap, HashSet},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use test_support::until;
use tokio::{net::UdpSocket, task::JoinSet};

/// Larger than any gossip datagram.
const DATAGRAM_BYTES_MAX: usize = 64 << 10;

/// The largest datagram that is forwarded.
const PASSED_BYTES_MAX: usize = 1200;

/// One proxy per node.
pub(crate) struct ProxyNetwork {
    /// The nodes' listen addresses.
    nodes: Vec<SocketAddr>,
    /// The proxies' addresses, which the nodes advertise.
    pub(crate) proxies: Vec<SocketAddr>,
    links: LinkTable,
    _tasks: JoinSet<()>,
}

impl ProxyNetwork {
    pub(crate) async fn between(nodes: Vec<SocketAddr>) -> Self {
        let links = LinkTable::default();
        let mut proxies = Vec::new();
        let mut tasks = JoinSet::new();
        for node in &nodes {
            let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            proxies.push(socket.local_addr().unwrap());
            tasks.spawn(run_proxy(socket, *node, links.clone()));
        }
        Self {
            nodes,
            proxies,
            links,
            _tasks: tasks,
        }
    }

    /// Blocks traffic in one direction.
    pub(crate) fn cut(&self, from: &[usize], to: &[usize]) {
        let mut cut = self.links.cut.lock();
        for (from, to) in from
            .iter()
            .flat_map(|from| to.iter().map(move |to| (*from, *to)))
        {
            cut.insert((self.nodes[from], self.nodes[to]));
        }
    }

    /// Unblocks all traffic, and returns the number of dropped datagrams.
    pub(crate) fn heal(&self) -> u64 {
        self.links.cut.lock().clear();
        self.links.delivered.store(0, Ordering::Relaxed);
        self.links.dropped.swap(0, Ordering::Relaxed)
    }

    /// Waits until `count` datagrams have been dropped since the network was last healed.
    pub(crate) async fn until_dropped(&self, count: u64) {
        let dropped = async || self.links.dropped.load(Ordering::Relaxed) >= count;
        until("datagrams are dropped", dropped).await;
    }

    /// Waits until `count` datagrams have been delivered since the network was last healed.
    pub(crate) async fn until_delivered(&self, count: u64) {
        let delivered = async || self.links.delivered.load(Ordering::Relaxed) >= count;
        until("datagrams are delivered", delivered).await;
    }
}

/// The blocked directions and the traffic counters.
#[derive(Clone, Default)]
struct LinkTable {
    cut: Arc<Mutex<HashSet<(SocketAddr, SocketAddr)>>>,
    dropped: Arc<AtomicU64>,
    delivered: Arc<AtomicU64>,
}

impl LinkTable {
    async fn pass(&self, through: &UdpSocket, datagram: &[u8], from: SocketAddr, to: SocketAddr) {
        let is_cut = self.cut.lock().contains(&(from, to));
        if datagram.len() > PASSED_BYTES_MAX {
            return;
        }
        if is_cut {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        } else if through.send_to(datagram, to).await.is_ok() {
            self.delivered.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Proxies a node's traffic. A node responds to the source address, so each sender gets its own
/// socket, which forwards in both directions.
async fn run_proxy(socket: UdpSocket, node: SocketAddr, links: LinkTable) {
    let mut lines: HashMap<SocketAddr, Arc<UdpSocket>> = HashMap::new();
    let mut tasks = JoinSet::new();
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        // An ICMP error for a stopped node surfaces on the next receive.
        let Ok((length, from)) = socket.recv_from(&mut buffer).await else {
            continue;
        };
        let line = match lines.get(&from) {
            Some(line) => line.clone(),
            None => {
                let line = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
                tasks.spawn(both_ways(line.clone(), from, node, links.clone()));
                lines.insert(from, line.clone());
                line
            }
        };
        links.pass(&line, &buffer[..length], from, node).await;
    }
}

async fn both_ways(line: Arc<UdpSocket>, one: SocketAddr, other: SocketAddr, links: LinkTable) {
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        if let Ok((length, from)) = line.recv_from(&mut buffer).await {
            let to = if from == other { one } else { other };
            links.pass(&line, &buffer[..length], from, to).await;
        }
    }
}
