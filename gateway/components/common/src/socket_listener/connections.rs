//! Receives lines over TCP or Unix connections.

use std::{sync::Arc, time::Duration};

use engine::net::{
    Listener,
    accept::accept,
    listener::AcceptedStream,
    server::{CONNECTIONS, HEADER_TIMEOUT},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    time::timeout,
};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::{
    LineProtocol, StreamParser,
    available::{self, read_more},
    forward,
};

/// The most bytes that are batched into one commit, if they are already available.
const BATCH_BYTES: usize = 1 << 20;

/// Memory used by parsed lines, as a multiple of their size on the wire.
const WEIGHT: u64 = 3;

/// How long to wait for the continuation lines of a message. They are usually in the same packet.
const LINE_WAIT: Duration = Duration::from_millis(30);

/// Timeout for writing an acknowledgement to the sender.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// How many more reads are made after the listener stops, so that buffered data is not lost.
const LAST_READS: usize = 8;

pub(super) async fn listen<S: LineProtocol>(
    service: Arc<S>,
    socket: Listener,
    stop: CancellationToken,
) {
    let serve = |stream, stop| connection(service.clone(), stream, stop);
    accept(socket, CONNECTIONS, stop, serve).await;
}

async fn connection<S: LineProtocol>(
    service: Arc<S>,
    stream: AcceptedStream,
    stop: CancellationToken,
) {
    let reader = service.connection(stream.ends()).await;
    match service.way().encryption.config() {
        None => receive(&*service, stream, reader, &stop).await,
        Some(tls) => {
            let handshake = TlsAcceptor::from(tls).accept(stream);
            match timeout(HEADER_TIMEOUT, handshake).await {
                Ok(Ok(stream)) => receive(&*service, stream, reader, &stop).await,
                Ok(Err(error)) => tracing::debug!(%error, "TLS handshake failed"),
                Err(_) => {}
            }
        }
    }
}

/// Reads lines until the connection ends. The next read starts only after the previous lines are
/// durable.
async fn receive<S: LineProtocol>(
    service: &S,
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    mut reader: S::Reader,
    stop: &CancellationToken,
) {
    let mut last_reads = 0;
    loop {
        // Bytes that immediately follow a line may belong to the same message.
        let (wait, is_late) = if reader.may_go_on() {
            (LINE_WAIT, true)
        } else {
            (service.idle_timeout(), false)
        };
        let read = timeout(wait, available::read(&mut stream, reader.buffer()));
        let (mut ends, has_more) = tokio::select! {
            biased;
            read = read => match read {
                Ok(Ok(1..)) => (false, true),
                Err(_) if is_late => (false, false),
                _ => (true, false),
            },
            () = stop.cancelled() => (true, false),
        };
        last_reads += usize::from(stop.is_cancelled());
        ends |= last_reads > LAST_READS;
        // Read a full batch only if the memory budget allows it. Half of the budget stays free for
        // the pipeline, without which no connection could forward its batch.
        let memory = &service.way().memory;
        let reservation = memory.reserve(BATCH_BYTES as u64 * WEIGHT).ok();
        let reservation = reservation.filter(|_| memory.used() <= memory.limit() / 2);
        if reservation.is_some() && has_more && !ends {
            ends = !read_more(&mut stream, reader.buffer(), BATCH_BYTES);
        }
        reader.read(has_more && !ends, ends);
        if forward(
            service,
            &service.way().outlet,
            reader.take(),
            reservation,
            stop,
        )
        .await
        {
            let answer = reader.respond();
            let heard = timeout(ANSWER_TIMEOUT, stream.write_all(&answer)).await;
            ends |= !matches!(heard, Ok(Ok(())));
        } else {
            // Closing makes the sender retry, and keeps these acknowledgements from being sent later.
            ends |= !reader.respond().is_empty();
        }
        if ends || reader.is_lost() {
            return;
        }
    }
}
