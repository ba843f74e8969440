//! Listening sockets that outlive their servers.
//!
//! A reload stops one server and starts another on the same address. The socket returns to the
//! registry in between and stays open, so the kernel queues new connections instead of refusing
//! them.

mod reserve;

use std::{
    collections::HashMap,
    fmt, io,
    mem::MaybeUninit,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
    pin::Pin,
    str::FromStr,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use parking_lot::Mutex;
use socket2::{Domain, Type};
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::{TcpListener, TcpSocket, TcpStream, UdpSocket, UnixDatagram, UnixListener, UnixStream},
    task,
    time::{Instant, sleep},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

pub use self::reserve::ReservedSockets;
use super::{
    client_errors::ClientErrors,
    connection_memory::ConnectionMemory,
    connection_metrics::{ConnectionFamilies, ConnectionMetrics},
};
use crate::{
    batch::MemoryBudget,
    boxed,
    states::{StateKind, StateList, StatePublisher},
    telemetry::MetricsRegistry,
};

/// The listen backlog, sized for a burst of clients that reconnect after a restart.
const BACKLOG: u32 = 1024;

/// The receive buffer size of UDP sockets.
const DATAGRAMS_BYTES: usize = 1 << 20;

/// How long a socket stays open without a server. It must exceed the 5 s for which the old server
/// drains during a reload, but an address that was removed from the configuration should be freed
/// soon.
const KEEP_OPEN: Duration = Duration::from_secs(15);

/// How long to wait for an address that another component uses. A reload can move it between
/// components, and the old one releases it after its requests in flight.
const HANDOVER: Duration = Duration::from_secs(2);

/// How often to check whether the address is free.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Where a server listens.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ListenAddress {
    /// A TCP `host:port`. An empty host or a wildcard address means all interfaces, over IPv4 and
    /// IPv6.
    Tcp(String),
    /// Like `Tcp`, but only IPv4 is accepted, also on a wildcard address.
    Tcp4(String),
    /// The path of a Unix socket.
    Unix(PathBuf),
    /// A UDP `host:port`.
    Udp(String),
    /// The path of a Unix datagram socket.
    Unixgram(PathBuf),
}

/// An invalid `transport` or `endpoint` argument.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// A TCP endpoint has no port.
    #[error("endpoint {0:?} is not host:port, as in \"0.0.0.0:4317\"")]
    MissingPort(String),
    /// A Unix socket has no path.
    #[error("endpoint is empty, expected a path")]
    EmptyPath,
    /// The transport is neither TCP nor a Unix socket.
    #[error(
        "transport {0:?} is not supported, use \"tcp\" or \"unix\" (OTLP does not run over UDP)"
    )]
    UnsupportedTransport(String),
}

/// Why a socket cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// Another component of this process uses the address.
    #[error(
        "cannot listen on {0}: another component already listens there; change the endpoint of \
         one of them"
    )]
    Taken(ListenAddress),
    /// The operating system refused.
    #[error("cannot listen on {address}: {}", explain(source))]
    Bind {
        address: ListenAddress,
        source: io::Error,
    },
}

impl ListenAddress {
    /// Parses Alloy's `transport` and `endpoint` arguments.
    ///
    /// # Errors
    /// If the transport is not supported, or the endpoint is invalid for it.
    pub fn new(transport: &str, endpoint: &str) -> Result<Self, AddressError> {
        match transport {
            "tcp" | "tcp4" | "tcp6" if !has_port(endpoint) => {
                Err(AddressError::MissingPort(endpoint.to_owned()))
            }
            "tcp4" => Ok(Self::Tcp4(endpoint.to_owned())),
            "tcp" | "tcp6" => Ok(Self::Tcp(endpoint.to_owned())),
            "unix" if endpoint.is_empty() => Err(AddressError::EmptyPath),
            "unix" => Ok(Self::Unix(endpoint.into())),
            other => Err(AddressError::UnsupportedTransport(other.to_owned())),
        }
    }

    fn shares_port(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Tcp(one) | Self::Tcp4(one), Self::Tcp(other) | Self::Tcp4(other))
            | (Self::Udp(one), Self::Udp(other)) => {
                one.rsplit(':').next() == other.rsplit(':').next()
            }
            _ => false,
        }
    }
}

/// Whether an endpoint ends with a port number.
pub fn has_port(endpoint: &str) -> bool {
    let port = endpoint.rsplit_once(':').map(|(_, port)| port);
    port.is_some_and(|port| u16::from_str(port).is_ok())
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(endpoint) | Self::Tcp4(endpoint) | Self::Udp(endpoint) => {
                formatter.write_str(endpoint)
            }
            Self::Unix(path) | Self::Unixgram(path) => path.display().fmt(formatter),
        }
    }
}

/// The process's listening sockets. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ListenerRegistry {
    slots: Arc<Mutex<HashMap<ListenAddress, ListenerSlot>>>,
    keep_open: Duration,
    handover: Duration,
    /// Cancelled when the process starts to shut down.
    shutdown: CancellationToken,
    /// Whether sockets close as soon as their servers stop.
    is_closing: Arc<AtomicBool>,
    metrics: ConnectionFamilies,
    memory: ConnectionMemory,
}

impl Default for ListenerRegistry {
    fn default() -> Self {
        Self {
            slots: Arc::default(),
            keep_open: KEEP_OPEN,
            handover: HANDOVER,
            shutdown: CancellationToken::new(),
            is_closing: Arc::default(),
            metrics: ConnectionFamilies::default(),
            memory: ConnectionMemory::default(),
        }
    }
}

#[derive(Debug)]
enum ListenerSlot {
    /// In use by a server.
    Taken,
    /// Waiting for the next server, until the task closes it.
    Idle(BoundSocket, AbortOnDropHandle<()>),
}

impl ListenerRegistry {
    /// Creates a registry that reports connection counts to `metrics`.
    pub fn new(metrics: &MetricsRegistry) -> Self {
        Self {
            metrics: ConnectionFamilies::new(metrics),
            ..Self::default()
        }
    }

    /// Limits the connections of all listeners to the spare memory that `budget` reports.
    #[must_use]
    pub fn with_memory(mut self, budget: MemoryBudget) -> Self {
        self.memory = ConnectionMemory::new(budget);
        self
    }

    /// Returns the socket for an address, reusing one that is still open. Waits briefly if another
    /// server uses it.
    ///
    /// # Errors
    /// A message that names the address and the fix.
    #[boxed]
    pub async fn open(&self, address: &ListenAddress) -> Result<Listener, ListenError> {
        let deadline = Instant::now() + self.handover;
        let idle_socket = loop {
            match self.claim(address) {
                Err(_) if Instant::now() < deadline => sleep(RETRY_INTERVAL).await,
                claimed => break claimed?,
            }
        };

        let address = address.clone();
        let registry = self.clone();
        // Created before the socket, so that dropping it frees the address if binding fails.
        let mut listener = Listener {
            socket: idle_socket,
            address,
            registry,
            owner: None,
        };

        while listener.socket.is_none() {
            match BoundSocket::bind(&listener.address).await {
                Err(_) if self.release_conflicts(&listener.address, deadline) => {
                    sleep(RETRY_INTERVAL).await
                }
                bound => {
                    listener.socket = Some(bound?);
                    tracing::info!(address = %listener.address, "listening");
                }
            }
        }
        Ok(listener)
    }

    /// Makes the health checks of all receivers fail. The receivers still accept data.
    pub fn begin_shutdown(&self) {
        self.shutdown.cancel();
    }

    /// Whether the process has started to shut down.
    pub fn is_shutting_down(&self) -> bool {
        self.shutdown.is_cancelled()
    }

    /// Makes sockets close as soon as their servers stop, so that during shutdown clients fail over
    /// instead of waiting.
    pub fn close(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
    }

    fn claim(&self, address: &ListenAddress) -> Result<Option<BoundSocket>, ListenError> {
        match self
            .slots
            .lock()
            .insert(address.clone(), ListenerSlot::Taken)
        {
            None => Ok(None),
            Some(ListenerSlot::Idle(socket, _)) => Ok(Some(socket)),
            Some(ListenerSlot::Taken) => Err(ListenError::Taken(address.clone())),
        }
    }

    /// Closes idle sockets with the same port and another host, as after a reload from `127.0.0.1`
    /// to `0.0.0.0`. Returns whether binding is worth retrying.
    fn release_conflicts(&self, requested: &ListenAddress, deadline: Instant) -> bool {
        let mut should_retry = false;
        self.slots.lock().retain(|address, slot| {
            let is_conflict = address != requested && address.shares_port(requested);
            let is_idle = matches!(slot, ListenerSlot::Idle(..));
            should_retry |= is_conflict && (is_idle || Instant::now() < deadline);
            !(is_conflict && is_idle)
        });
        should_retry
    }

    fn park_socket(&self, address: ListenAddress, socket: BoundSocket) {
        // Without a runtime the process is exiting, so the socket is closed.
        let runtime = tokio::runtime::Handle::try_current().ok();
        let Some(runtime) = runtime.filter(|_| !self.is_closing.load(Ordering::Relaxed)) else {
            return self.forget(&address);
        };

        let registry = self.clone();
        let parked_address = address.clone();
        // Lock first, so that the task finds its socket in the map.
        let mut slots = self.slots.lock();
        let closer = runtime.spawn(async move {
            sleep(registry.keep_open).await;
            let mut slots = registry.slots.lock();
            if matches!(slots.get(&parked_address), Some(ListenerSlot::Idle(_, closer)) if closer.abort_handle().id() == task::id()) {
                slots.remove(&parked_address);
            }
        });
        slots.insert(
            address,
            ListenerSlot::Idle(socket, AbortOnDropHandle::new(closer)),
        );
    }

    fn forget(&self, address: &ListenAddress) {
        self.slots.lock().remove(address);
    }
}

/// The socket of one server. It returns to the registry on drop.
#[derive(Debug)]
pub struct Listener {
    socket: Option<BoundSocket>,
    address: ListenAddress,
    registry: ListenerRegistry,
    owner: Option<ListenerOwner>,
}

/// What a component's listener publishes until it is dropped.
#[derive(Debug)]
struct ListenerOwner {
    states: StateList,
    _listening: StatePublisher,
    _tcp_address: Option<Arc<SocketAddr>>,
}

impl Listener {
    /// Publishes the listener to a component's states. Returns its TCP address, if it has one,
    /// which lives as long as the listener.
    pub(crate) fn assign_to(&mut self, states: &StateList) -> Weak<SocketAddr> {
        let is_udp = self.datagrams().is_some();
        let name = format!("{}{}", self.address, if is_udp { " (UDP)" } else { "" });
        let listening = states.publisher();
        // An open port does not show that data gets through.
        listening.set_working(false);
        listening.set(
            &name,
            StateKind::Working,
            format_args!("listening on {name}"),
        );

        let tcp_address = self.local_address().filter(|_| !is_udp).map(Arc::new);
        let link = tcp_address.as_ref().map(Arc::downgrade).unwrap_or_default();
        self.owner = Some(ListenerOwner {
            states: states.clone(),
            _listening: listening,
            _tcp_address: tcp_address,
        });
        link
    }

    /// Returns a handle that publishes the errors of this listener's clients.
    pub fn client_errors(&self) -> ClientErrors {
        let states = self.owner.as_ref().map(|owner| owner.states.clone());
        ClientErrors::new(states.unwrap_or_default(), &self.address)
    }

    /// Accepts the next connection.
    ///
    /// # Errors
    /// If the kernel fails, usually because of a resource limit. A later call may succeed.
    pub async fn accept(&self) -> io::Result<AcceptedStream> {
        match self.socket() {
            BoundSocket::Tcp(listener) => {
                let (stream, _) = listener.accept().await?;
                // Responses are small and latency matters. If this fails, the connection is already
                // closed, which the next read reports.
                let _ = stream.set_nodelay(true);
                Ok(AcceptedStream::Tcp(stream))
            }
            BoundSocket::Unix { listener, .. } => {
                Ok(AcceptedStream::Unix(listener.accept().await?.0))
            }
            BoundSocket::Udp(_) | BoundSocket::Unixgram { .. } => Err(io::Error::other(
                "datagram sockets do not accept connections",
            )),
        }
    }

    /// The UDP socket, if this is one.
    pub fn datagrams(&self) -> Option<&UdpSocket> {
        match self.socket() {
            BoundSocket::Udp(socket) => Some(socket),
            _ => None,
        }
    }

    /// The Unix datagram socket, if this is one.
    pub fn unix_datagrams(&self) -> Option<&UnixDatagram> {
        match self.socket() {
            BoundSocket::Unixgram { socket, .. } => Some(socket),
            _ => None,
        }
    }

    /// The configured address.
    pub fn address(&self) -> &ListenAddress {
        &self.address
    }

    /// The bound address, with the actual port if the configured one is 0. `None` for Unix sockets.
    pub fn local_address(&self) -> Option<SocketAddr> {
        match self.socket() {
            BoundSocket::Tcp(listener) => listener.local_addr().ok(),
            BoundSocket::Udp(socket) => socket.local_addr().ok(),
            BoundSocket::Unix { .. } | BoundSocket::Unixgram { .. } => None,
        }
    }

    /// Returns a token that is cancelled when the process starts to shut down.
    pub(super) fn shutdown(&self) -> CancellationToken {
        self.registry.shutdown.clone()
    }

    pub(super) fn memory(&self) -> &ConnectionMemory {
        &self.registry.memory
    }

    pub(super) fn metrics(&self) -> ConnectionMetrics {
        self.registry.metrics.for_listener(&self.address)
    }

    fn socket(&self) -> &BoundSocket {
        self.socket
            .as_ref()
            .expect("the socket exists until the listener is dropped")
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        // A Unix datagram socket without a reader would block its senders.
        self.socket
            .take_if(|socket| matches!(socket, BoundSocket::Unixgram { .. }));
        match self.socket.take() {
            Some(socket) => self.registry.park_socket(self.address.clone(), socket),
            None => self.registry.forget(&self.address),
        }
    }
}

#[derive(Debug)]
enum BoundSocket {
    Tcp(TcpListener),
    Unix {
        listener: UnixListener,
        _file: UnlinkGuard,
    },
    Udp(UdpSocket),
    Unixgram {
        socket: UnixDatagram,
        _file: UnlinkGuard,
    },
}

/// Removes the file of a Unix socket on drop.
#[derive(Debug)]
struct UnlinkGuard(PathBuf);

impl Drop for UnlinkGuard {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

impl BoundSocket {
    async fn bind(address: &ListenAddress) -> Result<Self, ListenError> {
        let failed = |source| ListenError::Bind {
            address: address.clone(),
            source,
        };
        match address {
            ListenAddress::Tcp(endpoint) | ListenAddress::Tcp4(endpoint) => bind(
                endpoint,
                matches!(address, ListenAddress::Tcp4(_)),
                bind_tcp,
            )
            .await
            .map(Self::Tcp)
            .map_err(failed),
            ListenAddress::Udp(endpoint) => bind(endpoint, false, bind_udp)
                .await
                .map(Self::Udp)
                .map_err(failed),
            ListenAddress::Unixgram(path) => {
                remove_stale(path).await.map_err(failed)?;
                Ok(Self::Unixgram {
                    socket: UnixDatagram::bind(path).map_err(failed)?,
                    _file: UnlinkGuard(path.clone()),
                })
            }
            ListenAddress::Unix(path) => {
                remove_stale(path).await.map_err(failed)?;
                let listener = UnixListener::bind(path).map_err(failed)?;
                Ok(Self::Unix {
                    listener,
                    _file: UnlinkGuard(path.clone()),
                })
            }
        }
    }
}

/// Binds to the first usable address of an endpoint.
async fn bind<S>(
    endpoint: &str,
    ipv4_only: bool,
    bind_one: impl Fn(SocketAddr) -> io::Result<S>,
) -> io::Result<S> {
    let wildcard = endpoint.strip_prefix(':').map(u16::from_str);
    let mut candidates: Vec<SocketAddr> = match wildcard {
        Some(Ok(port)) => vec![(Ipv4Addr::UNSPECIFIED, port).into()],
        _ => tokio::net::lookup_host(endpoint).await?.collect(),
    };

    // As in Go, every wildcard address accepts both IPv4 and IPv6. A host without IPv6 falls back
    // to IPv4.
    if let [only] = candidates[..]
        && only.ip().is_unspecified()
    {
        let hosts: [IpAddr; 2] = [Ipv6Addr::UNSPECIFIED.into(), Ipv4Addr::UNSPECIFIED.into()];
        candidates = hosts.map(|host| (host, only.port()).into()).into();
    }
    candidates.retain(|candidate| !ipv4_only || candidate.is_ipv4());

    let mut last_error = io::Error::new(
        io::ErrorKind::NotFound,
        "the host name resolves to no addresses",
    );
    for candidate in candidates {
        match bind_one(candidate) {
            Ok(socket) => return Ok(socket),
            // Falling back to IPv4 would leave IPv6 clients talking to the other process.
            Err(error) if is_dual_stack(candidate) && error.kind() == io::ErrorKind::AddrInUse => {
                return Err(error);
            }
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

fn bind_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    if is_dual_stack(address) {
        socket2::SockRef::from(&socket).set_only_v6(false)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

fn bind_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = socket2::Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    if is_dual_stack(address) {
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into())?;
    socket.set_nonblocking(true)?;
    // The kernel caps the size at `net.core.rmem_max`, and drops packets that do not fit.
    let _ = socket.set_recv_buffer_size(DATAGRAMS_BYTES);
    UdpSocket::from_std(socket.into())
}

/// Whether a socket on this address must accept IPv4 too, regardless of `net.ipv6.bindv6only`.
fn is_dual_stack(address: SocketAddr) -> bool {
    address.ip() == Ipv6Addr::UNSPECIFIED
}

/// Removes a socket file left by a killed process. A socket that accepts connections is kept.
async fn remove_stale(path: &Path) -> io::Result<()> {
    match std::fs::symlink_metadata(path) {
        Ok(metadata) if metadata.file_type().is_socket() => {}
        _ => return Ok(()),
    }
    match UnixStream::connect(path).await {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            std::fs::remove_file(path)
        }
        _ => Ok(()),
    }
}

/// Describes a failure to bind, with advice if the cause is known.
fn explain(error: &io::Error) -> String {
    let advice = match error.kind() {
        io::ErrorKind::AddrInUse => {
            "another process is using the address; stop it (find it with ss -ltnp) or choose another endpoint"
        }
        io::ErrorKind::PermissionDenied => {
            "permission denied; ports below 1024 need CAP_NET_BIND_SERVICE, and a Unix socket \
             needs a writable directory"
        }
        io::ErrorKind::AddrNotAvailable => {
            "no interface of this host has that address; use 0.0.0.0 for all interfaces"
        }
        _ => return error.to_string(),
    };
    advice.to_owned()
}

/// An accepted connection.
#[derive(Debug)]
pub enum AcceptedStream {
    /// Over TCP.
    Tcp(TcpStream),
    /// Over a Unix socket.
    Unix(UnixStream),
}

impl AcceptedStream {
    /// Waits until the client has sent data or closed the connection.
    pub(super) async fn readable(&self) -> io::Result<()> {
        // Readiness alone can be spurious, as it is right after `accept`.
        let peek =
            |socket: socket2::SockRef<'_>| socket.peek(&mut [MaybeUninit::uninit()]).map(drop);
        match self {
            Self::Tcp(stream) => {
                stream
                    .async_io(Interest::READABLE, || peek(stream.into()))
                    .await
            }
            Self::Unix(stream) => {
                stream
                    .async_io(Interest::READABLE, || peek(stream.into()))
                    .await
            }
        }
    }

    /// The peer's IP address, or `None` for a Unix socket.
    pub fn peer(&self) -> Option<IpAddr> {
        self.ends()[0].map(|address| address.ip())
    }

    /// The peer's and the local address, or `None` for a Unix socket.
    pub fn ends(&self) -> [Option<SocketAddr>; 2] {
        let canonical = |address: io::Result<SocketAddr>| {
            let address = address.ok()?;
            Some(SocketAddr::new(address.ip().to_canonical(), address.port()))
        };
        match self {
            Self::Tcp(stream) => [stream.peer_addr(), stream.local_addr()].map(canonical),
            Self::Unix(_) => [None, None],
        }
    }
}

impl AsyncRead for AcceptedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Unix(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for AcceptedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Unix(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_write_vectored(context, slices),
            Self::Unix(stream) => Pin::new(stream).poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_flush(context),
            Self::Unix(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Unix(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loopback() -> ListenAddress {
        ListenAddress::new("tcp", "127.0.0.1:0").unwrap()
    }

    #[tokio::test]
    async fn socket_is_handed_over_without_closing() {
        let listeners = ListenerRegistry {
            handover: RETRY_INTERVAL * 5,
            ..ListenerRegistry::default()
        };
        let first = listeners.open(&loopback()).await.unwrap();
        let address = first.local_address().unwrap();
        let busy = listeners.open(&loopback()).await.unwrap_err().to_string();
        assert!(busy.contains("127.0.0.1:0: another component"), "{busy}");
        let client = TcpStream::connect(address).await.unwrap();
        // `join!` polls `open` first, so it finds the address in use and has to retry.
        let leaving = async { drop(first) };
        let next = loopback();
        let (second, ()) = tokio::join!(listeners.open(&next), leaving);
        let second = second.unwrap();
        assert_eq!(second.local_address(), Some(address));
        let AcceptedStream::Tcp(accepted) = second.accept().await.unwrap() else {
            panic!("not TCP")
        };
        assert_eq!(accepted.peer_addr().unwrap(), client.local_addr().unwrap());
        assert!(accepted.nodelay().unwrap());
    }

    #[tokio::test]
    async fn unused_socket_is_closed() {
        let listeners = ListenerRegistry {
            keep_open: Duration::from_millis(5),
            ..ListenerRegistry::default()
        };
        let first = listeners.open(&loopback()).await.unwrap();
        let address = first.local_address().unwrap();
        drop(first);
        tokio::time::timeout(Duration::from_secs(5), async {
            while TcpStream::connect(address).await.is_ok() {
                sleep(Duration::from_millis(5)).await;
            }
        })
        .await
        .unwrap();
    }

    #[tokio::test]
    async fn errors_name_the_address_and_the_fix() {
        let (_reservation, reserved) = crate::net::reserve_address();
        let claimed = std::net::TcpListener::bind(reserved).unwrap();
        let endpoint = reserved.to_string();
        let address = ListenAddress::new("tcp", &endpoint).unwrap();
        let listeners = ListenerRegistry::default();
        let error = listeners.open(&address).await.unwrap_err().to_string();
        assert!(
            error.contains(&endpoint) && error.contains("another process is using the address"),
            "{error}"
        );
        // A failed attempt does not keep the address reserved.
        drop(claimed);
        assert!(listeners.open(&address).await.is_ok());
        let elsewhere = ListenAddress::new("tcp", "192.0.2.1:4317").unwrap();
        let error = listeners.open(&elsewhere).await.unwrap_err().to_string();
        assert!(error.contains("no interface of this host"), "{error}");
    }

    #[tokio::test]
    async fn wildcard_addresses_accept_every_ip_version_of_the_host() {
        let mut hosts = vec![IpAddr::from(Ipv4Addr::LOCALHOST)];
        if std::net::TcpListener::bind("[::1]:0").is_ok() {
            hosts.push(Ipv6Addr::LOCALHOST.into());
        } else {
            test_skip::skip("the host has no IPv6 loopback address");
        }
        for endpoint in [":0", "0.0.0.0:0", "[::]:0"] {
            let address = ListenAddress::new("tcp", endpoint).unwrap();
            let listener = ListenerRegistry::default().open(&address).await.unwrap();
            let port = listener.local_address().unwrap().port();
            for host in &hosts {
                let _client = TcpStream::connect((*host, port)).await.unwrap();
                assert_eq!(listener.accept().await.unwrap().peer(), Some(*host));
            }
        }
    }

    #[tokio::test]
    async fn tcp4_listens_on_ipv4_only() {
        let address = ListenAddress::new("tcp4", ":0").unwrap();
        let listener = ListenerRegistry::default().open(&address).await.unwrap();
        assert!(listener.local_address().unwrap().is_ipv4());
    }

    #[tokio::test]
    async fn stale_unix_socket_is_replaced_and_live_one_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("otlp.sock");
        let address = ListenAddress::new("unix", path.to_str().unwrap()).unwrap();
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        let listener = ListenerRegistry::default().open(&address).await.unwrap();
        let _client = UnixStream::connect(&path).await.unwrap();
        assert!(matches!(
            listener.accept().await,
            Ok(AcceptedStream::Unix(_))
        ));
        let error = ListenerRegistry::default()
            .open(&address)
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("another process is using the address"),
            "{error}"
        );
    }

    #[test]
    fn invalid_transports_and_endpoints_are_rejected() {
        for (transport, endpoint, expected) in [
            ("udp", "0.0.0.0:4317", "transport \"udp\" is not supported"),
            ("tcp", "0.0.0.0", "\"0.0.0.0\" is not host:port"),
            ("tcp", "host:otlp", "\"host:otlp\" is not host:port"),
            ("unix", "", "expected a path"),
        ] {
            let error = ListenAddress::new(transport, endpoint)
                .unwrap_err()
                .to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[tokio::test]
    async fn port_can_move_to_another_host_immediately() {
        let listeners = ListenerRegistry::default();
        let (_reservation, address) = crate::net::reserve_address();
        let port = address.port();
        for kind in [ListenAddress::Tcp, ListenAddress::Udp] {
            for host in ["127.0.0.1", "localhost", "127.0.0.1"] {
                let listener = listeners.open(&kind(format!("{host}:{port}"))).await;
                assert_eq!(listener.unwrap().local_address().unwrap().port(), port);
            }
        }
    }

    #[tokio::test]
    async fn accepted_connection_is_not_readable_while_its_client_is_silent() {
        let address = ListenAddress::Tcp("127.0.0.1:0".to_owned());
        let listener = ListenerRegistry::default().open(&address).await.unwrap();
        let client = TcpStream::connect(listener.local_address().unwrap())
            .await
            .unwrap();
        let accepted = listener.accept().await.unwrap();
        assert!(futures::FutureExt::now_or_never(accepted.readable()).is_none());
        drop(client);
        accepted.readable().await.unwrap();
    }
}
