//! A simulated UDP network that loses, delays, duplicates and partitions.
//!
//! It uses the real codec but skips encryption, which is too slow in an unoptimised build.

use std::{
    collections::{HashMap, HashSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use chitchat::ChitchatMessage;
use parking_lot::Mutex;
use rand::{Rng, SeedableRng, rngs::StdRng};
use ring::{SAFE_DATAGRAM_BYTES_MAX, Socket, Transport, decode_message, encode_message};
use tokio::sync::mpsc;

/// Bytes that encryption adds to a datagram.
const OVERHEAD_BYTES: usize = 55;

const DELAY_MAX: Duration = Duration::from_millis(30);

#[derive(Clone)]
pub(crate) struct SimulatedNetwork(Arc<Mutex<LinkTable>>);

pub(crate) struct LinkTable {
    inboxes: HashMap<SocketAddr, mpsc::UnboundedSender<Packet>>,
    /// Source and destination pairs between which nothing is delivered.
    blocked: HashSet<(SocketAddr, SocketAddr)>,
    /// Probability that a datagram is lost.
    pub(crate) loss: f64,
    pub(crate) lost_messages: u64,
    pub(crate) sent_bytes: usize,
    /// Probability that a message is delivered twice.
    pub(crate) duplication: f64,
    pub(crate) delay_max: Duration,
    random: StdRng,
}

/// A reassembled message.
#[derive(Clone)]
struct Packet {
    from: SocketAddr,
    bytes: Vec<u8>,
}

struct SimulatedSocket {
    network: SimulatedNetwork,
    address: SocketAddr,
    inbox: mpsc::UnboundedReceiver<Packet>,
}

impl SimulatedNetwork {
    pub(crate) fn new(seed: u64) -> Self {
        let links = LinkTable {
            inboxes: HashMap::new(),
            blocked: HashSet::new(),
            loss: 0.0,
            lost_messages: 0,
            sent_bytes: 0,
            duplication: 0.0,
            delay_max: DELAY_MAX,
            random: StdRng::seed_from_u64(seed),
        };
        Self(Arc::new(Mutex::new(links)))
    }

    pub(crate) fn with<T>(&self, action: impl FnOnce(&mut LinkTable) -> T) -> T {
        action(&mut self.0.lock())
    }

    /// Blocks traffic in one direction.
    pub(crate) fn block(&self, from: &[SocketAddr], to: &[SocketAddr]) {
        let pairs = from
            .iter()
            .flat_map(|from| to.iter().map(|to| (*from, *to)));
        self.with(|links| links.blocked.extend(pairs));
    }

    pub(crate) fn heal(&self) {
        self.with(|links| {
            links.blocked.clear();
            links.loss = 0.0;
            links.duplication = 0.0;
            links.delay_max = DELAY_MAX;
        });
    }
}

#[async_trait]
impl Transport for SimulatedNetwork {
    async fn open(&self, address: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let (sender, inbox) = mpsc::unbounded_channel();
        self.with(|links| links.inboxes.insert(address, sender));
        Ok(Box::new(SimulatedSocket {
            network: self.clone(),
            address,
            inbox,
        }))
    }
}

#[async_trait]
impl Socket for SimulatedSocket {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let bytes = encode_message(&message);
        let datagrams = bytes
            .len()
            .div_ceil(SAFE_DATAGRAM_BYTES_MAX - OVERHEAD_BYTES);
        let packet = Packet {
            from: self.address,
            bytes,
        };

        self.network.with(|links| {
            links.sent_bytes += packet.bytes.len() + datagrams * OVERHEAD_BYTES;
            let arrival = (1.0 - links.loss).powi(datagrams as i32);
            let is_lost =
                !links.random.random_bool(arrival) || links.blocked.contains(&(self.address, to));
            links.lost_messages += u64::from(is_lost);
            let Some(inbox) = links.inboxes.get(&to).filter(|_| !is_lost) else {
                return;
            };

            for _ in 0..=u8::from(links.random.random_bool(links.duplication)) {
                let delay = Duration::from_millis(1)..links.delay_max;
                let delay = links.random.random_range(delay);
                let inbox = inbox.clone();
                let packet = packet.clone();
                tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    let _ = inbox.send(packet);
                });
            }
        });
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        match self.inbox.recv().await {
            Some(packet) => Ok((packet.from, decode_message(packet.bytes)?)),
            None => std::future::pending().await,
        }
    }
}
