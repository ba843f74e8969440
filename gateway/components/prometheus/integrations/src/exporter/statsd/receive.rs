//! Receives StatsD lines over UDP, TCP and Unix sockets, and relays them.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    sync::Arc,
    time::Duration,
};

use collectors::statsd::{RelayBuffer, StatsdAggregator};
use engine::{
    graph::{ComponentContext, ComponentError, ErrorContext, TotalFailure},
    net::{ListenAddress, Listener, listener::AcceptedStream},
};
use futures::future::{OptionFuture, try_join4};
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::{io::AsyncReadExt, net::UdpSocket, task::JoinSet};

use super::Arguments;

/// Maximum size of a packet, and of a line on a TCP connection.
const BYTES_MAX: usize = 1 << 16;

/// The initial buffer of a connection. It doubles only when one line fills it.
const CONNECTION_BUFFER_BYTES: usize = 4 << 10;

/// Maximum number of concurrent connections. Further clients wait in the listen backlog.
const CONNECTIONS_MAX: usize = 1000;

/// Maximum time a line is buffered before it is relayed.
const RELAY_INTERVAL: Duration = Duration::from_secs(1);

/// The destinations of received lines.
struct LineSinks {
    statsd: Arc<StatsdAggregator>,
    copies: Option<RelaySocket>,
    parsing: TotalFailure,
}

/// Relays all lines to another StatsD server.
struct RelaySocket {
    socket: UdpSocket,
    waiting: Mutex<RelayBuffer>,
}

/// The UDP, TCP and Unix datagram address, each unless it is disabled.
pub(super) fn addresses(arguments: &Arguments) -> [Option<ListenAddress>; 3] {
    let enabled = |address: &str| (!address.is_empty()).then(|| address.to_owned());
    [
        enabled(&arguments.listen_udp).map(ListenAddress::Udp),
        enabled(&arguments.listen_tcp).map(ListenAddress::Tcp),
        enabled(&arguments.listen_unixgram).map(|path| ListenAddress::Unixgram(path.into())),
    ]
}

/// Runs all configured listeners.
pub(super) async fn run_listeners(
    arguments: &Arguments,
    statsd: &Arc<StatsdAggregator>,
    ctx: &ComponentContext,
) -> Result<(), ComponentError> {
    let [udp, tcp, unixgram] = addresses(arguments);
    let udp = open_listener(ctx, udp).await?;
    let tcp = open_listener(ctx, tcp).await?;
    let unixgram = open_listener(ctx, unixgram).await?;
    if unixgram.is_some() {
        let path = &arguments.listen_unixgram;
        let mode = Permissions::from_mode(arguments.mode().unwrap_or_default());
        fs::set_permissions(path, mode)
            .with_context(|| format!("cannot set the mode of {path}"))?;
    }

    if let (Some(socket), Ok(bytes @ 1..)) = (
        udp.as_ref().and_then(Listener::datagrams),
        usize::try_from(arguments.read_buffer),
    ) {
        // Best effort: the kernel caps the size.
        let _ = SockRef::from(socket).set_recv_buffer_size(bytes);
    }

    let sinks = Arc::new(LineSinks {
        statsd: statsd.clone(),
        parsing: TotalFailure::new(ctx.states(), "parser"),
        copies: RelaySocket::open(arguments).await?,
    });

    let never = |ended: Option<Result<(), String>>| ended.unwrap_or(Ok(()));
    let udp = OptionFuture::from(udp.as_ref().map(|udp| receive_datagrams(udp, &sinks)));
    let tcp = OptionFuture::from(tcp.as_ref().map(|tcp| accept_connections(tcp, &sinks)));
    let unixgram = OptionFuture::from(
        unixgram
            .as_ref()
            .map(|socket| receive_unixgrams(socket, &sinks)),
    );
    let copies = OptionFuture::from(sinks.copies.as_ref().map(RelaySocket::flush_periodically));
    Ok(try_join4(
        async { never(udp.await) },
        async { never(tcp.await) },
        async { never(unixgram.await) },
        async { never(copies.await) },
    )
    .await
    .map(drop)?)
}

/// Opens a listener, unless it is disabled.
async fn open_listener(
    ctx: &ComponentContext,
    address: Option<ListenAddress>,
) -> Result<Option<Listener>, ComponentError> {
    let Some(address) = address else {
        return Ok(None);
    };
    Ok(ctx.listen(&address).await.map(Some)?)
}

impl LineSinks {
    async fn ingest(&self, lines: &[u8]) {
        if self.statsd.ingest(lines) {
            self.parsing.succeeded();
        } else if !lines.is_empty() {
            self.parsing
                .failed("every StatsD line so far was invalid: expected NAME:VALUE|TYPE");
        }
        if let Some(copies) = &self.copies {
            copies.add(lines).await;
        }
    }
}

// === UDP and Unix datagram sockets ===

async fn receive_datagrams(listener: &Listener, sinks: &LineSinks) -> Result<(), String> {
    let Some(socket) = listener.datagrams() else {
        return Err("the listener is not a UDP socket".to_owned());
    };
    let mut buffer = vec![0; BYTES_MAX];
    loop {
        let received = socket.recv_from(&mut buffer).await;
        let (length, _) =
            received.map_err(|error| format!("failed to receive UDP packet: {error}"))?;
        sinks
            .statsd
            .update_counts(|counts| counts.udp_packets += 1.0);
        sinks.ingest(&buffer[..length]).await;
    }
}

async fn receive_unixgrams(listener: &Listener, sinks: &LineSinks) -> Result<(), String> {
    let Some(socket) = listener.unix_datagrams() else {
        return Err("the listener is not a Unix datagram socket".to_owned());
    };
    let mut buffer = vec![0; BYTES_MAX];
    loop {
        let received = socket.recv(&mut buffer).await;
        let length =
            received.map_err(|error| format!("failed to receive from the Unix socket: {error}"))?;
        sinks
            .statsd
            .update_counts(|counts| counts.unixgram_packets += 1.0);
        sinks.ingest(&buffer[..length]).await;
    }
}

// === TCP ===

async fn accept_connections(listener: &Listener, sinks: &Arc<LineSinks>) -> Result<(), String> {
    let mut open = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if open.len() < CONNECTIONS_MAX => match accepted {
                Ok(stream) => {
                    sinks.statsd.update_counts(|counts| counts.tcp_connections += 1.0);
                    let sinks = sinks.clone();
                    open.spawn(async move { read_connection(stream, &sinks).await });
                }
                // Usually out of file descriptors, so back off.
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            },
            Some(_) = open.join_next(), if !open.is_empty() => {}
        }
    }
}

async fn read_connection(mut stream: AcceptedStream, sinks: &LineSinks) {
    let mut buffer: Vec<u8> = Vec::with_capacity(CONNECTION_BUFFER_BYTES);
    loop {
        match stream.read_buf(&mut buffer).await {
            Ok(0) if buffer.is_empty() => return,
            Ok(0) => return sinks.ingest(&buffer).await,
            Ok(_) => {}
            Err(_) => {
                return sinks
                    .statsd
                    .update_counts(|counts| counts.tcp_errors += 1.0);
            }
        }
        if let Some(end) = buffer.iter().rposition(|byte| *byte == b'\n') {
            sinks.ingest(&buffer[..end]).await;
            buffer.drain(..=end);
        }
        if buffer.len() >= BYTES_MAX {
            return sinks
                .statsd
                .update_counts(|counts| counts.tcp_long_lines += 1.0);
        }
    }
}

// === relay ===

impl RelaySocket {
    async fn open(arguments: &Arguments) -> Result<Option<Self>, String> {
        let relay_address = &arguments.relay_addr;
        if relay_address.is_empty() {
            return Ok(None);
        }
        let failed =
            |error: std::io::Error| format!("cannot send to relay_addr {relay_address}: {error}");
        let address = tokio::net::lookup_host(relay_address)
            .await
            .map_err(failed)?
            .next();
        let address = address
            .ok_or_else(|| format!("relay_addr {relay_address} did not resolve to an address"))?;
        let bind_address = if address.is_ipv4() {
            "0.0.0.0:0"
        } else {
            "[::]:0"
        };
        let socket = UdpSocket::bind(bind_address).await.map_err(failed)?;
        socket.connect(address).await.map_err(failed)?;
        let length = usize::try_from(arguments.relay_packet_length).unwrap_or_default();
        let waiting = Mutex::new(RelayBuffer::new(length));
        Ok(Some(Self { socket, waiting }))
    }

    async fn add(&self, lines: &[u8]) {
        for datagram in self.waiting(|waiting| waiting.add(lines)) {
            self.send(&datagram).await;
        }
    }

    async fn flush_periodically(&self) -> Result<(), String> {
        loop {
            tokio::time::sleep(RELAY_INTERVAL).await;
            let rest = self.waiting(RelayBuffer::flush);
            if !rest.is_empty() {
                self.send(&rest).await;
            }
        }
    }

    async fn send(&self, datagram: &[u8]) {
        // Relaying over UDP is best effort.
        let _ = self.socket.send(datagram).await;
    }

    fn waiting<T>(&self, action: impl FnOnce(&mut RelayBuffer) -> T) -> T {
        action(&mut self.waiting.lock())
    }
}
