//! Socket listeners for line protocols in which senders get no acknowledgement, or a late one.
//!
//! Lines are durable before more is read from a connection, so TCP flow control applies
//! backpressure to the sender.

pub mod available;
mod connections;
mod datagrams;
mod memory;

use std::{future::Future, net::SocketAddr, sync::Arc, time::Duration};

use engine::{
    batch::{MemoryBudget, MemoryReservation, Payload},
    net::{Listener, tls::ServerTlsHandle},
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::source_output::{AttachedState, Drops, SourceOutput};

/// How long a stopping listener waits for its last lines to become durable.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// Memory used by parsed lines, as a multiple of their size on the wire.
const PARSED_GROWTH: usize = 3;

/// The additional memory of a parsed line, however short it is.
const PARSED_LINE_BYTES: usize = 512;

/// A line protocol served on a socket.
pub trait LineProtocol: Send + Sync + 'static {
    /// The parser for one connection.
    type Reader: StreamParser;

    /// The state that all connections of the listener share.
    fn context(&self) -> &ListenerContext;

    /// Creates the parser for a new connection. `ends` holds the remote and the local address.
    fn connection(
        self: &Arc<Self>,
        ends: [Option<SocketAddr>; 2],
    ) -> impl Future<Output = Self::Reader> + Send;

    /// How long a connection may be idle before it is closed.
    fn idle_timeout(&self) -> Duration;

    /// Called after this many lines have become durable.
    fn taken(&self, _lines: u64) {}
}

/// Parses the bytes of a connection into lines.
pub trait StreamParser: Send {
    /// The buffer to which received bytes are appended.
    fn buffer(&mut self) -> &mut Vec<u8>;

    /// An estimate of the uncharged memory that parsing the buffer takes.
    fn parsed_bytes(&mut self) -> usize {
        let buffer = self.buffer();
        let lines = buffer.iter().filter(|byte| **byte == b'\n').count();
        PARSED_GROWTH * buffer.len() + PARSED_LINE_BYTES * lines
    }

    /// The memory of the incomplete message that remains after parsing.
    fn incomplete_bytes(&mut self) -> usize {
        self.buffer().len()
    }

    /// Whether the last message may continue in bytes that arrive immediately.
    fn may_go_on(&self) -> bool {
        false
    }

    /// Parses the buffer. `has_more` means that more bytes may follow immediately, and `is_over`
    /// that the connection has ended.
    fn read(&mut self, has_more: bool, is_over: bool);

    /// Removes and returns the parsed lines, and the counts of dropped lines by reason.
    fn take(&mut self) -> (Payload, Drops);

    /// The acknowledgement to send once all lines returned so far are durable.
    fn respond(&mut self) -> Vec<u8> {
        Vec::new()
    }

    /// Whether the stream is corrupt, so that the connection must be closed.
    fn is_lost(&self) -> bool {
        false
    }
}

/// Parses datagrams into lines.
pub trait DatagramParser: Send {
    /// The maximum size of a datagram. Longer ones are truncated.
    fn bytes_max(&self) -> usize;

    /// The most lines that are buffered while the previous batch is being committed.
    fn waiting_max(&self) -> usize;

    /// Parses one datagram.
    fn read(&mut self, bytes: &[u8], from: SocketAddr) -> impl Future<Output = ()> + Send;

    /// The number of buffered lines.
    fn len(&self) -> usize;

    /// Whether no lines are buffered.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Removes and returns the parsed lines, and the counts of dropped lines by reason.
    fn take(&mut self) -> (Payload, Drops);
}

/// The state that all connections of a listener share.
pub struct ListenerContext {
    pub encryption: ServerTlsHandle,
    pub memory: MemoryBudget,
    pub output: SourceOutput,
}

/// Serves connections until `stop` is cancelled.
pub async fn serve<S: LineProtocol>(
    service: Arc<S>,
    socket: Listener,
    max_connections: u32,
    stop: CancellationToken,
) {
    connections::accept_connections(service, socket, max_connections, stop).await;
}

/// Receives datagrams until `stop` is cancelled.
pub async fn receive<S: LineProtocol>(
    service: &S,
    datagrams: impl DatagramParser,
    socket: &Listener,
    stop: &CancellationToken,
) {
    datagrams::receive_datagrams(service, datagrams, socket, stop).await;
}

/// Forwards lines until they are durable, or the listener stopped a while ago. Returns whether they
/// are durable, which is the condition for acknowledging them.
async fn forward_batch<S: LineProtocol>(
    service: &S,
    output: &SourceOutput,
    (payload, drops): (Payload, Drops),
    reservation: Option<MemoryReservation>,
    stop: &CancellationToken,
) -> bool {
    let lines = payload.items();
    if lines == 0 && drops.is_empty() {
        return true;
    }
    let attached = AttachedState {
        drops,
        reservation: reservation.map(Arc::new),
        ..AttachedState::default()
    };
    let late = async {
        stop.cancelled().await;
        sleep(STOP_GRACE).await;
    };
    tokio::select! {
        forwarded = output.forward(payload, attached) => {
            forwarded.inspect(|()| service.taken(lines)).is_ok()
        }
        () = late => {
            output.refused("stopped", lines);
            false
        }
    }
}
