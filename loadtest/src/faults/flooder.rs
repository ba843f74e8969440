//! A sender without the cluster key that floods the gossip ports.
//!
//! Its address is in the nodes' join list, so it receives valid datagrams that it can replay,
//! unchanged or corrupted.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rand::{Rng, SeedableRng, rngs::StdRng};
use tokio::{
    net::UdpSocket,
    task::JoinHandle,
    time::{Instant, interval},
};

use crate::{Error, error::ErrorContext};

/// Datagrams per second.
const DATAGRAMS_PER_SECOND: u32 = 10_000;

/// Datagrams per timer tick, because timers are too coarse to pace single ones.
const BURST: u32 = 50;

/// The largest UDP payload over IPv4.
const BYTES_MAX: usize = 65_507;

/// How many captured datagrams are kept for replay.
const CAPTURED_MAX: usize = 256;

pub(super) struct GossipFlooder {
    socket: Arc<UdpSocket>,
    received: Arc<Mutex<Vec<Vec<u8>>>>,
    listener: JoinHandle<()>,
}

impl GossipFlooder {
    /// Listens on an address that is in the nodes' join list.
    pub(super) async fn listen(address: SocketAddr) -> Result<Self, Error> {
        let socket = UdpSocket::bind(address).await;
        let socket = Arc::new(socket.context(|| format!("listen on {address}"))?);
        let received = Arc::new(Mutex::new(Vec::new()));
        let listener = tokio::spawn(record_datagrams(Arc::clone(&socket), Arc::clone(&received)));
        Ok(Self {
            socket,
            received,
            listener,
        })
    }

    /// Floods the ports for `time` with random bytes, replayed datagrams and replayed datagrams
    /// with a flipped bit. Returns the number of datagrams sent and how many of them were replays.
    pub(super) async fn flood(
        &self,
        targets: &[SocketAddr],
        time: Duration,
        rng: &mut StdRng,
    ) -> (u64, u64) {
        let received = self.received.lock().clone();
        let mut sent = 0;
        let mut replayed = 0;
        let mut ticks = interval(Duration::from_secs(1) * BURST / DATAGRAMS_PER_SECOND);
        let end = Instant::now() + time;
        let mut rng = StdRng::seed_from_u64(rng.random());

        while Instant::now() < end && !targets.is_empty() {
            ticks.tick().await;
            for _ in 0..BURST {
                let mut datagram = match received.len() {
                    count if count > 0 && rng.random_bool(0.5) => {
                        replayed += 1;
                        received[rng.random_range(0..count)].clone()
                    }
                    _ => {
                        // Mostly short datagrams: one machine cannot send maximum-size ones at this
                        // rate.
                        let longest = if rng.random_bool(0.01) {
                            BYTES_MAX
                        } else {
                            1400
                        };
                        let mut garbage = vec![0; rng.random_range(0..=longest)];
                        rng.fill(&mut garbage[..]);
                        garbage
                    }
                };
                if !datagram.is_empty() && rng.random_bool(0.5) {
                    let index = rng.random_range(0..datagram.len());
                    datagram[index] ^= 1 << rng.random_range(0..8);
                }
                let to = targets[rng.random_range(0..targets.len())];
                // Failed sends are not counted.
                sent += u64::from(self.socket.send_to(&datagram, to).await.is_ok());
            }
        }
        (sent, replayed)
    }
}

impl Drop for GossipFlooder {
    fn drop(&mut self) {
        self.listener.abort();
    }
}

async fn record_datagrams(socket: Arc<UdpSocket>, received: Arc<Mutex<Vec<Vec<u8>>>>) {
    let mut buffer = vec![0; BYTES_MAX];
    loop {
        // Sending to a node that is down makes the next receive fail.
        let Ok((length, _)) = socket.recv_from(&mut buffer).await else {
            continue;
        };
        let mut received = received.lock();
        if received.len() < CAPTURED_MAX {
            received.push(buffer[..length].to_vec());
        }
    }
}
