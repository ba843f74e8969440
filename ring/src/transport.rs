//! How messages travel: over UDP, where only sealed datagrams count.

use std::{
    collections::HashMap,
    io,
    mem::Discriminant,
    net::SocketAddr,
    sync::{
        Arc, PoisonError, RwLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::Context;
use async_trait::async_trait;
use tokio::time::Instant;

use crate::{
    Letter,
    key::KeyRing,
    crypto::{DATAGRAM_BYTES_MAX, Opener, Rejected, Sealer},
};

/// Opens sockets for gossip.
#[async_trait]
pub trait Transport: Send + Sync + 'static {
    /// A socket at this address.
    async fn open(&self, address: SocketAddr) -> anyhow::Result<Box<dyn Socket>>;
}

/// Where messages of the gossip come and go.
#[async_trait]
pub trait Socket: Send + Sync + 'static {
    /// Sends a message. It may be lost, and come late or twice.
    async fn send(&mut self, letter: &Letter) -> anyhow::Result<()>;

    /// The next message, and where it comes from. Fails only if none can come any more; nothing is lost when it is
    /// cancelled while it waits.
    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, Vec<u8>)>;
}

/// A transport over UDP that seals what it sends and drops what it cannot open.
#[derive(Clone, Debug)]
pub struct SealedUdp {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    keys: RwLock<KeyRing>,
    meters: Meters,
}

#[derive(Debug, Default)]
struct Meters {
    sent: AtomicU64,
    received: AtomicU64,
    sent_datagrams: AtomicU64,
    received_datagrams: AtomicU64,
    unauthenticated: AtomicU64,
    replayed: AtomicU64,
    clock: AtomicU64,
    malformed: AtomicU64,
    incomplete: AtomicU64,
    failed: AtomicU64,
}

/// Datagrams and bytes since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Bytes sent.
    pub sent_bytes: u64,
    /// Bytes received, also of what was dropped.
    pub received_bytes: u64,
    /// Datagrams sent. A message that is longer than a datagram that passes every network has several.
    pub sent_datagrams: u64,
    /// Datagrams received, also those that were dropped.
    pub received_datagrams: u64,
    /// Datagrams dropped because they were not sealed with the cluster's key.
    pub unauthenticated: u64,
    /// Datagrams dropped because they had come before.
    pub replayed: u64,
    /// Datagrams dropped because their sender's clock is too far off.
    pub clock: u64,
    /// Datagrams dropped because they make no sense to this version.
    pub malformed: u64,
    /// Messages dropped because not all of their parts have come.
    pub incomplete: u64,
    /// Messages that the system did not send.
    pub failed: u64,
}

/// How often it is said that datagrams are dropped, for each reason.
pub(crate) const WARN_INTERVAL: Duration = Duration::from_secs(60);

struct SealedSocket {
    shared: Arc<Shared>,
    /// When it was last said why a datagram was dropped.
    warned: HashMap<Discriminant<Rejected>, Instant>,
    socket: tokio::net::UdpSocket,
    sealer: Sealer,
    opener: Opener,
    buffer: Box<[u8]>,
}

// === impl SealedUdp ===

impl SealedUdp {
    /// A transport with these keys.
    pub fn new(keys: KeyRing) -> Self {
        let shared = Shared {
            keys: RwLock::new(keys),
            meters: Meters::default(),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Uses other keys from now on, also in sockets that are open.
    pub fn set_keys(&self, keys: KeyRing) {
        *self
            .shared
            .keys
            .write()
            .unwrap_or_else(PoisonError::into_inner) = keys;
    }

    /// What was sent, received and dropped.
    pub fn counts(&self) -> Counts {
        let meters = &self.shared.meters;
        let load = |meter: &AtomicU64| meter.load(Ordering::Relaxed);
        Counts {
            sent_bytes: load(&meters.sent),
            received_bytes: load(&meters.received),
            sent_datagrams: load(&meters.sent_datagrams),
            received_datagrams: load(&meters.received_datagrams),
            unauthenticated: load(&meters.unauthenticated),
            replayed: load(&meters.replayed),
            clock: load(&meters.clock),
            malformed: load(&meters.malformed),
            incomplete: load(&meters.incomplete),
            failed: load(&meters.failed),
        }
    }
}

#[async_trait]
impl Transport for SealedUdp {
    async fn open(&self, address: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let socket = tokio::net::UdpSocket::bind(address)
            .await
            .with_context(|| format!("cannot listen for gossip on {address} (UDP)"))?;
        Ok(Box::new(SealedSocket {
            shared: self.shared.clone(),
            warned: HashMap::new(),
            socket,
            sealer: Sealer::new(),
            opener: Opener::default(),
            // One byte more than is allowed, so that a longer datagram is not taken for a whole one.
            buffer: vec![0; DATAGRAM_BYTES_MAX + 1].into(),
        }))
    }
}

// === impl SealedSocket ===

impl SealedSocket {
    /// The message that a datagram completes, with the count of why not if it is dropped.
    fn open(&mut self, length: usize, from: SocketAddr) -> Option<Vec<u8>> {
        let meters = &self.shared.meters;
        count(&meters.received, length);
        count(&meters.received_datagrams, 1);
        let keys = self
            .shared
            .keys
            .read()
            .unwrap_or_else(PoisonError::into_inner);
        let datagram = &self.buffer[..length];
        let given_up = self.opener.incomplete();
        let opened = self.opener.open(&keys, clock(), datagram);
        meters
            .incomplete
            .fetch_add(self.opener.incomplete() - given_up, Ordering::Relaxed);
        match opened {
            Ok(message) => message,
            Err(reason) => {
                let meter = match reason {
                    Rejected::Unauthenticated => &meters.unauthenticated,
                    Rejected::Replayed => &meters.replayed,
                    Rejected::Clock { .. } => &meters.clock,
                    Rejected::Malformed => &meters.malformed,
                };
                count(meter, 1);
                // Networks repeat datagrams now and then.
                if reason != Rejected::Replayed {
                    let kind = std::mem::discriminant(&reason);
                    let last = self.warned.get(&kind);
                    if last.is_none_or(|at| at.elapsed() > WARN_INTERVAL) {
                        self.warned.insert(kind, Instant::now());
                        tracing::warn!(%from, "a datagram of gossip was dropped: {reason}");
                    }
                }
                None
            }
        }
    }
}

#[async_trait]
impl Socket for SealedSocket {
    async fn send(&mut self, letter: &Letter) -> anyhow::Result<()> {
        let datagrams = {
            let keys = self
                .shared
                .keys
                .read()
                .unwrap_or_else(PoisonError::into_inner);
            match letter.is_older {
                true => self.sealer.seal_long(&keys, clock(), &letter.message),
                false => self.sealer.seal(&keys, clock(), &letter.message),
            }
        };
        let meters = &self.shared.meters;
        for datagram in datagrams.context("a gossip message is too long to send")? {
            if let Err(error) = self.socket.send_to(&datagram, letter.to).await {
                count(&meters.failed, 1);
                return Err(error).with_context(|| format!("cannot send gossip to {}", letter.to));
            }
            count(&meters.sent, datagram.len());
            count(&meters.sent_datagrams, 1);
        }
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, Vec<u8>)> {
        loop {
            let (length, from) = match self.socket.recv_from(&mut self.buffer).await {
                Ok(received) => received,
                Err(error) if is_passing(&error) => continue,
                Err(error) => return Err(error).context("cannot receive gossip any more"),
            };
            if let Some(message) = self.open(length, from) {
                return Ok((from, message));
            }
        }
    }
}

/// Whether a later datagram may come all the same: an address that nobody listens on any more is
/// reported on the next call.
fn is_passing(error: &io::Error) -> bool {
    use io::ErrorKind::{
        ConnectionRefused, ConnectionReset, HostUnreachable, Interrupted, NetworkDown,
        NetworkUnreachable, OutOfMemory,
    };
    matches!(
        error.kind(),
        ConnectionRefused
            | ConnectionReset
            | HostUnreachable
            | Interrupted
            | NetworkDown
            | NetworkUnreachable
            | OutOfMemory
    )
}

fn count(meter: &AtomicU64, number: usize) {
    meter.fetch_add(number as u64, Ordering::Relaxed);
}

/// The time since 1970.
fn clock() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}
