//! chitchat's transport: encrypted UDP datagrams that need no IP fragmentation.

use std::{
    collections::HashMap,
    fmt, io,
    mem::Discriminant,
    net::{IpAddr, SocketAddr},
    panic::RefUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::Context;
use async_trait::async_trait;
use chitchat::ChitchatMessage;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use socket2::{Domain, Type};
use tokio::{net::UdpSocket, time::Instant};

use crate::{
    Socket, Transport,
    codec::{decode_message, encode_message},
    crypto::{
        DATAGRAM_BYTES_MAX, DatagramRejection, Decryptor, EMPTY_DATAGRAM_BYTES, Encryptor,
        sender_clock,
    },
    key::KeyRing,
    skew::ClockSkews,
};

/// Minimum time between two warnings about dropped datagrams, per reason.
pub(crate) const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// The most introductions per second, so that replayed datagrams cause little traffic.
const INTRODUCTIONS_MAX: u32 = 100;

/// A message arrives as a burst of up to 58 datagrams, and several peers may respond at once.
const RECEIVE_BUFFER_BYTES: usize = 1 << 20;

/// A UDP transport that encrypts outgoing messages and drops datagrams that fail authentication.
#[derive(Clone, Debug)]
pub struct EncryptedUdp {
    shared: Arc<TransportState>,
}

#[derive(Debug)]
struct TransportState {
    keys: RwLock<KeyRing>,
    metrics: TransportMetrics,
    skews: Mutex<ClockSkews>,
}

// `EncryptedUdp` is unwind safe: a panic cannot leave the keys or the skews inconsistent.
impl RefUnwindSafe for TransportState {}

#[derive(Debug, Default)]
struct TransportMetrics {
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
    sent_datagrams: AtomicU64,
    received_datagrams: AtomicU64,
    unauthenticated: AtomicU64,
    replayed: AtomicU64,
    clock: AtomicU64,
    malformed: AtomicU64,
    incomplete: AtomicU64,
    failed: AtomicU64,
}

/// Cumulative counters of a transport.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Bytes sent.
    pub sent_bytes: u64,
    /// Bytes received, including dropped datagrams.
    pub received_bytes: u64,
    /// Datagrams sent. A large message takes several.
    pub sent_datagrams: u64,
    /// Datagrams received, including dropped ones.
    pub received_datagrams: u64,
    /// Datagrams dropped because they were not encrypted with a cluster key.
    pub unauthenticated: u64,
    /// Datagrams dropped as duplicates.
    pub replayed: u64,
    /// Datagrams dropped because of the sender's clock skew.
    pub clock: u64,
    /// Authenticated datagrams or messages that could not be decoded.
    pub malformed: u64,
    /// Messages dropped because some of their datagrams were lost.
    pub incomplete: u64,
    /// Messages that could not be sent.
    pub failed: u64,
}

struct EncryptedSocket {
    shared: Arc<TransportState>,
    warned_at: HashMap<Discriminant<DatagramRejection>, Instant>,
    socket: UdpSocket,
    is_ipv6: bool,
    encryptor: Encryptor,
    decryptor: Decryptor,
    buffer: Box<[u8]>,
    /// The number of introductions, and since when they are counted.
    introductions: (u32, Instant),
}

impl EncryptedUdp {
    /// Creates a transport that uses `keys`.
    pub fn new(keys: KeyRing) -> Self {
        let shared = TransportState {
            keys: RwLock::new(keys),
            metrics: TransportMetrics::default(),
            skews: Mutex::default(),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Replaces the keys, including those of open sockets.
    pub fn set_keys(&self, keys: KeyRing) {
        *self.shared.keys.write() = keys;
    }

    /// The recent senders whose clocks differ, each with the seconds by which it is ahead.
    pub fn clock_skews(&self) -> Vec<(SocketAddr, i64)> {
        self.shared.skews.lock().recent()
    }

    /// Returns the counters of all sockets of this transport.
    pub fn counts(&self) -> Counts {
        let metrics = &self.shared.metrics;
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Counts {
            sent_bytes: load(&metrics.sent_bytes),
            received_bytes: load(&metrics.received_bytes),
            sent_datagrams: load(&metrics.sent_datagrams),
            received_datagrams: load(&metrics.received_datagrams),
            unauthenticated: load(&metrics.unauthenticated),
            replayed: load(&metrics.replayed),
            clock: load(&metrics.clock),
            malformed: load(&metrics.malformed),
            incomplete: load(&metrics.incomplete),
            failed: load(&metrics.failed),
        }
    }
}

#[async_trait]
impl Transport for EncryptedUdp {
    async fn open(&self, address: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let socket = bind_socket(address)
            .with_context(|| format!("cannot listen for gossip on {address} (UDP)"))?;
        Ok(Box::new(EncryptedSocket {
            shared: self.shared.clone(),
            warned_at: HashMap::new(),
            socket,
            is_ipv6: address.is_ipv6(),
            encryptor: Encryptor::new(),
            decryptor: Decryptor::default(),
            introductions: (0, Instant::now()),
            // The extra byte keeps an oversized datagram from being truncated to a valid length.
            buffer: vec![0; DATAGRAM_BYTES_MAX + 1].into(),
        }))
    }
}

/// Binds a UDP socket. `[::]` also accepts IPv4, regardless of the system default.
fn bind_socket(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = socket2::Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    if let Err(error) = socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES) {
        tracing::debug!("failed to enlarge the gossip receive buffer: {error}");
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    UdpSocket::from_std(socket.into())
}

impl TransportState {
    fn keys(&self) -> RwLockReadGuard<'_, KeyRing> {
        self.keys.read()
    }
}

impl EncryptedSocket {
    /// Processes the datagram in the buffer, and returns the message that it completes, if any.
    fn accept(&mut self, length: usize, from: SocketAddr) -> Option<ChitchatMessage> {
        let metrics = &self.shared.metrics;
        add_count(&metrics.received_bytes, length);
        add_count(&metrics.received_datagrams, 1);
        let before = self.decryptor.incomplete();
        let datagram = &self.buffer[..length];
        let plaintext = self
            .decryptor
            .open(&self.shared.keys(), unix_time(), datagram);
        let abandoned = self.decryptor.incomplete() - before;
        metrics.incomplete.fetch_add(abandoned, Ordering::Relaxed);

        let is_skewed = matches!(plaintext, Err(DatagramRejection::Clock { .. }));
        if matches!(&plaintext, Ok(Some(message)) if message.is_empty()) {
            // An introduction has done its job by opening the session.
            return None;
        }
        if let Some(sender_clock) =
            sender_clock(datagram).filter(|_| is_skewed || plaintext.is_ok())
        {
            self.shared
                .skews
                .lock()
                .record(from, sender_clock, unix_time());
            if is_skewed {
                self.introduce(from, sender_clock, length == EMPTY_DATAGRAM_BYTES);
            }
        }

        match plaintext {
            Ok(bytes) => match decode_message(bytes?) {
                Ok(message) => Some(message),
                Err(error) => {
                    let detail = format!("{}: {error:#}", DatagramRejection::Malformed);
                    self.reject(from, DatagramRejection::Malformed, &detail);
                    None
                }
            },
            Err(reason) => {
                self.reject(from, reason, &reason);
                None
            }
        }
    }

    /// Connects to a member whose clock is beyond the tolerance, with two empty messages. The member
    /// rejects the first, and introduces itself in turn. It accepts the second, which has its own
    /// time. Only a holder of the key can produce that, so a recorded session stays rejected.
    fn introduce(&mut self, member: SocketAddr, member_clock: Duration, is_reply: bool) {
        if self.introductions.1.elapsed() >= Duration::from_secs(1) {
            self.introductions = (0, Instant::now());
        }
        if self.introductions.0 >= INTRODUCTIONS_MAX {
            return;
        }
        self.introductions.0 += 1;

        // The member may know this socket's session already, and would then not reject it.
        let keys = self.shared.keys();
        let request = (!is_reply)
            .then(|| Encryptor::new().seal(&keys, unix_time(), &[]))
            .flatten();
        let proof = self.encryptor.seal(&keys, member_clock, &[]);
        for datagram in request.into_iter().chain(proof).flatten() {
            if self
                .socket
                .try_send_to(&datagram, self.socket_address(member))
                .is_err()
            {
                add_count(&self.shared.metrics.failed, 1);
            }
        }
    }

    fn socket_address(&self, address: SocketAddr) -> SocketAddr {
        match address.ip() {
            IpAddr::V4(ip) if self.is_ipv6 => (ip.to_ipv6_mapped(), address.port()).into(),
            _ => address,
        }
    }

    fn reject(&mut self, from: SocketAddr, reason: DatagramRejection, detail: &dyn fmt::Display) {
        let metrics = &self.shared.metrics;
        let counter = match reason {
            DatagramRejection::Unauthenticated => &metrics.unauthenticated,
            DatagramRejection::Replayed => &metrics.replayed,
            DatagramRejection::Clock { .. } => &metrics.clock,
            DatagramRejection::Malformed => &metrics.malformed,
        };
        add_count(counter, 1);
        let kind = std::mem::discriminant(&reason);
        let warned_at = self.warned_at.get(&kind);
        // Healthy networks duplicate a datagram now and then.
        if reason != DatagramRejection::Replayed
            && warned_at.is_none_or(|at| at.elapsed() > WARN_INTERVAL)
        {
            self.warned_at.insert(kind, Instant::now());
            tracing::warn!(%from, "dropped a gossip datagram: {detail}");
        }
    }

    async fn transmit(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let bytes = encode_message(&message);
        let datagrams = self
            .encryptor
            .seal(&self.shared.keys(), unix_time(), &bytes);
        let to = self.socket_address(to);
        for datagram in datagrams.context("the gossip message is too large")? {
            self.socket.send_to(&datagram, to).await?;
            add_count(&self.shared.metrics.sent_bytes, datagram.len());
            add_count(&self.shared.metrics.sent_datagrams, 1);
        }
        Ok(())
    }
}

#[async_trait]
impl Socket for EncryptedSocket {
    /// Counts a failure instead of returning it: chitchat would log a warning in every round.
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        if let Err(error) = self.transmit(to, message).await {
            add_count(&self.shared.metrics.failed, 1);
            tracing::debug!(%to, "failed to send gossip: {error:#}");
        }
        Ok(())
    }

    /// This method is cancel safe.
    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            let (length, mut from) = match self.socket.recv_from(&mut self.buffer).await {
                Ok(received) => received,
                Err(error) if is_transient(&error) => continue,
                Err(error) => anyhow::bail!("failed to receive gossip: {error}"),
            };
            from.set_ip(from.ip().to_canonical());
            if let Some(message) = self.accept(length, from) {
                return Ok((from, message));
            }
        }
    }
}

/// Whether the socket is still usable. ICMP errors from an earlier send can surface on receive.
fn is_transient(error: &io::Error) -> bool {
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

fn add_count(counter: &AtomicU64, amount: usize) {
    counter.fetch_add(amount as u64, Ordering::Relaxed);
}

/// The time since the Unix epoch.
fn unix_time() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}
