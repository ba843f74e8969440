//! Receives lines as datagrams.

use std::{fs, io, net::SocketAddr, pin::pin, time::Duration};

use engine::net::Listener;
use tokio::{
    net::UdpSocket,
    time::{Interval, MissedTickBehavior, interval, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{DatagramParser, LineProtocol, forward_batch};
use crate::source_output::SourceOutput;

/// The most lines that are forwarded in one batch.
const BATCH_LINES: usize = 1000;

/// The size at which a batch is complete, however few lines it has.
const BATCH_BYTES: usize = 1 << 20;

/// The memory of a parsed datagram, as a multiple of its size.
const PARSED_FACTOR: usize = 3;

/// How often the kernel's count of dropped datagrams is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Backoff after a failed receive.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn receive_datagrams<S: LineProtocol>(
    service: &S,
    mut datagrams: impl DatagramParser,
    socket: &Listener,
    stop: &CancellationToken,
) {
    let Some(socket) = socket.datagrams() else {
        return;
    };
    let mut buffer = vec![0; datagrams.bytes_max()];
    let mut lost = KernelDropCounter::new(socket);
    let output = &service.context().output.without_backpressure();
    let waiting_bytes_max = BATCH_BYTES.max(service.context().memory.plan().datagrams as usize);
    let mut bytes = 0;
    let mut charge = output.buffer_charge();

    loop {
        let is_last = stop.is_cancelled();
        if datagrams.is_empty() && !is_last {
            tokio::select! {
                received = socket.recv_from(&mut buffer) => receive_batch(&mut datagrams, received, &buffer).await,
                () = stop.cancelled() => {}
                () = lost.count(output) => {}
            }
        }
        while datagrams.len() < BATCH_LINES
            && (bytes < BATCH_BYTES || is_last)
            && let Ok(received) = socket.try_recv_from(&mut buffer)
        {
            bytes += received.0;
            receive_batch(&mut datagrams, Ok(received), &buffer).await;
        }

        charge.set(PARSED_FACTOR * bytes);
        let forwarding = std::mem::take(&mut bytes);
        let taken = datagrams.take();
        let mut written = pin!(forward_batch(service, output, taken, None, stop));
        loop {
            let has_room = datagrams.len() < datagrams.waiting_max()
                && bytes < waiting_bytes_max
                && !is_last
                && (bytes < BATCH_BYTES || charge.resize(PARSED_FACTOR * (forwarding + bytes)));
            tokio::select! {
                _ = &mut written => break,
                received = socket.recv_from(&mut buffer), if has_room => {
                    bytes += received.as_ref().map_or(0, |(length, _)| *length);
                    receive_batch(&mut datagrams, received, &buffer).await;
                }
                () = lost.count(output) => {}
            }
        }

        charge.set(PARSED_FACTOR * bytes);
        if is_last {
            return;
        }
    }
}

async fn receive_batch(
    datagrams: &mut impl DatagramParser,
    received: io::Result<(usize, SocketAddr)>,
    buffer: &[u8],
) {
    match received {
        Ok((length, mut from)) => {
            // A dual-stack socket reports IPv4 senders as IPv4-mapped IPv6 addresses.
            from.set_ip(from.ip().to_canonical());
            datagrams.read(&buffer[..length], from).await;
        }
        Err(error) => {
            tracing::warn!(%error, "failed to receive a datagram");
            sleep(PAUSE).await;
        }
    }
}

/// Counts datagrams that the kernel dropped because the receive buffer was full.
struct KernelDropCounter {
    /// The socket's inode number, which identifies it in `/proc/self/net/udp`.
    socket: Option<String>,
    known: u64,
    look: Interval,
}

impl KernelDropCounter {
    fn new(socket: &UdpSocket) -> Self {
        let about = rustix::fs::fstat(socket);
        let socket = about.ok().map(|about| about.st_ino.to_string());
        let mut look = interval(CHECK_INTERVAL);
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            known: socket.as_deref().and_then(kernel_drops).unwrap_or_default(),
            socket,
            look,
        }
    }

    /// Waits for the next check, and counts the datagrams dropped since the previous one.
    async fn count(&mut self, output: &SourceOutput) {
        self.look.tick().await;
        if let Some(lost) = self.socket.as_deref().and_then(kernel_drops) {
            let new = lost.saturating_sub(self.known);
            self.known = lost;
            if new > 0 {
                output.refused("no_room", new);
            }
        }
    }
}

/// The number of datagrams that Linux has dropped on a socket since it was opened.
fn kernel_drops(socket: &str) -> Option<u64> {
    let tables = ["/proc/self/net/udp", "/proc/self/net/udp6"];
    let tables = tables
        .iter()
        .filter_map(|path| fs::read_to_string(path).ok());
    tables.into_iter().find_map(|table| lost_in(&table, socket))
}

fn lost_in(table: &str, socket: &str) -> Option<u64> {
    let rows = table.lines().skip(1).map(|row| row.split_whitespace());
    rows.into_iter().find_map(|mut row| {
        let is_it = row.nth(9) == Some(socket);
        row.last().filter(|_| is_it)?.parse().ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_drop_count_from_proc_net_udp() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   \
                     uid  timeout inode ref pointer drops\n  \
                     70: 0100007F:0202 00000000:0000 07 00000000:00000000 00:00000000 00000000     \
                     0        0 4711 2 0000000000000000 12\n";
        assert_eq!(lost_in(table, "4711"), Some(12));
        assert_eq!(lost_in(table, "12"), None);
    }

    #[tokio::test]
    async fn unread_socket_reports_dropped_datagrams() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let known = KernelDropCounter::new(&socket);
        assert_eq!(known.known, 0);
        let sender = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let to = socket.local_addr().unwrap();
        for _ in 0..10_000 {
            sender.send_to(&[0; 1000], to).await.unwrap();
        }
        assert!(kernel_drops(known.socket.as_deref().unwrap()).unwrap() > 0);
    }
}
