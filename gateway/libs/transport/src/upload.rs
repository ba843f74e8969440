//! Detects whether uploads on a slow link are making progress.
//!
//! A blocked socket becomes writable again only when the peer has acknowledged data. With a small
//! limit on unsent bytes that happens frequently, so it distinguishes a slow link from a dead one.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::Instant,
};

/// The upload progress of all connections to one destination.
#[derive(Debug, Default)]
pub struct UploadProgress {
    is_enabled: AtomicBool,
    last: Mutex<Option<Instant>>,
}

impl UploadProgress {
    /// Tunes each socket for a wide-area link at its next write. Until then, sockets keep the
    /// system's defaults.
    pub fn enable(&self) {
        self.is_enabled.store(true, Ordering::Relaxed);
    }

    /// Whether sockets are tuned for a wide-area link.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Relaxed)
    }

    /// When a blocked socket last accepted data.
    pub fn last(&self) -> Option<Instant> {
        *self.last.lock()
    }

    /// Records that a blocked socket accepted data.
    pub fn record(&self) {
        *self.last.lock() = Some(Instant::now());
    }
}

/// A socket that reports its progress.
pub(super) struct MonitoredSocket {
    socket: TcpStream,
    progress: Arc<UploadProgress>,
    is_tuned: bool,
    is_blocked: bool,
}

impl MonitoredSocket {
    pub(super) fn new(socket: TcpStream, progress: Arc<UploadProgress>) -> Self {
        Self {
            socket,
            progress,
            is_tuned: false,
            is_blocked: false,
        }
    }

    fn monitor(
        &mut self,
        write: impl FnOnce(Pin<&mut TcpStream>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if !self.is_tuned && self.progress.is_enabled() {
            self.is_tuned = true;
            #[cfg(target_os = "linux")]
            if let Err(error) = tune(&self.socket) {
                tracing::debug!(%error, "failed to enable BBR; using the system's congestion control");
            }
        }
        let written = write(Pin::new(&mut self.socket));
        if self.is_blocked && matches!(written, Poll::Ready(Ok(_))) {
            self.progress.record();
        }
        self.is_blocked = written.is_pending();
        written
    }
}

#[cfg(target_os = "linux")]
fn tune(socket: &TcpStream) -> io::Result<()> {
    /// One second of a 256 kbit/s link.
    const UNSENT_BYTES_MAX: u32 = 32 << 10;
    let socket = socket2::SockRef::from(socket);
    socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    // Loss-based algorithms reach less than 1 Mbit/s with 200 ms of latency and 1% loss.
    socket.set_tcp_congestion(b"bbr")
}

impl AsyncRead for MonitoredSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(context, buffer)
    }
}

impl AsyncWrite for MonitoredSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.get_mut()
            .monitor(|socket| socket.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut()
            .monitor(|socket| socket.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
