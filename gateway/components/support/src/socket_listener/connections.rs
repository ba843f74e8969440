//! Receives lines over TCP or Unix connections.

use std::{sync::Arc, time::Duration};

use engine::net::{
    Listener,
    accept::accept_evicting,
    activity::ConnectionActivity,
    client_errors::ClientErrors,
    connection_memory::ConnectionCost,
    listener::AcceptedStream,
    server::{HEADER_TIMEOUT, connection_limit},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    LineProtocol, PARSED_GROWTH, StreamParser,
    available::{self, read_more},
    forward_batch,
    memory::ListenerMemory,
};

/// The most bytes that are batched into one commit, if they are already available.
const BATCH_BYTES: usize = 1 << 20;

/// How long a sender may pause in the middle of a large message while memory is scarce.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a connection waits for memory. Stalled senders are closed first, which frees theirs.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait for the continuation lines of a message. They are usually in the same packet.
const LINE_WAIT: Duration = Duration::from_millis(30);

/// Timeout for writing an acknowledgement to the sender.
const ACK_TIMEOUT: Duration = Duration::from_secs(10);

/// How many more reads are made after the listener stops, so that buffered data is not lost.
const LAST_READS: usize = 8;

pub(super) async fn accept_connections<S: LineProtocol>(
    service: Arc<S>,
    socket: Listener,
    max_connections: u32,
    stop: CancellationToken,
) {
    let memory = Arc::new(ListenerMemory::new(&service.context().memory));
    let errors = socket.client_errors();
    let cost = ConnectionCost::SOCKET.with_tls(service.context().encryption.current().is_some());
    let serve = move |stream, activity, stop| {
        serve_connection(
            service.clone(),
            memory.clone(),
            errors.clone(),
            stream,
            activity,
            stop,
        )
    };
    accept_evicting(socket, connection_limit(max_connections), cost, stop, serve).await;
}

async fn serve_connection<S: LineProtocol>(
    service: Arc<S>,
    memory: Arc<ListenerMemory>,
    errors: ClientErrors,
    stream: AcceptedStream,
    activity: Arc<ConnectionActivity>,
    stop: CancellationToken,
) {
    let reader = service.connection(stream.ends()).await;
    match service.context().encryption.current() {
        None => {
            read_messages(
                &*service, &memory, &errors, stream, reader, &activity, &stop,
            )
            .await
        }
        Some(tls) => {
            let handshake = tls.accept(stream);
            match timeout(HEADER_TIMEOUT, handshake).await {
                Ok(Ok(stream)) => {
                    read_messages(
                        &*service, &memory, &errors, stream, reader, &activity, &stop,
                    )
                    .await
                }
                Ok(Err(error)) => errors.handshake_failed(&error),
                Err(_) => {}
            }
        }
    }
}

/// Reads lines until the connection ends. The next read starts only after the previous lines are
/// durable.
async fn read_messages<S: LineProtocol>(
    service: &S,
    shared: &ListenerMemory,
    errors: &ClientErrors,
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    mut reader: S::Reader,
    activity: &Arc<ConnectionActivity>,
    stop: &CancellationToken,
) {
    let mut last_reads = 0;
    let mut incomplete = shared.empty_message();
    loop {
        // Bytes that immediately follow a line may belong to the same message.
        let (wait, is_late) = if reader.may_go_on() {
            (LINE_WAIT, true)
        } else {
            (service.idle_timeout(), false)
        };
        let bytes = reader.incomplete_bytes();
        let read = async {
            timeout(MEMORY_TIMEOUT, incomplete.grow_to(bytes))
                .await
                .ok()?;
            let read = timeout(wait, available::read(&mut stream, reader.buffer()));
            tokio::select! {
                biased;
                read = read => Some(read),
                () = wait_until_stalled(shared), if incomplete.is_charged() => None,
            }
        };

        let (mut ends, has_more) = tokio::select! {
            biased;
            read = read => match read {
                Some(Ok(Ok(1..))) => (false, true),
                Some(Err(_)) if is_late => (false, false),
                Some(_) => (true, false),
                None => {
                    service.context().output.refused("memory", 1);
                    (true, false)
                }
            },
            () = stop.cancelled() => (true, false),
        };

        if activity.answered() == 0 {
            errors.check_plaintext(reader.buffer());
        }
        let _busy = activity.begin();
        last_reads += usize::from(stop.is_cancelled());
        ends |= last_reads > LAST_READS;

        // Read a full batch only if the memory budget allows it. Incomplete messages can take half
        // of it, and the pipeline needs the rest to forward any batch.
        let memory = &service.context().memory;
        let reservation = memory.reserve((BATCH_BYTES * PARSED_GROWTH) as u64).ok();
        let reservation =
            reservation.filter(|_| memory.used() <= memory.plan().full_read_threshold);
        if reservation.is_some() && has_more && !ends {
            ends = !read_more(&mut stream, reader.buffer(), BATCH_BYTES);
        }

        let permit = shared.start_batch(reader.parsed_bytes());
        let permit = stop.run_until_cancelled(permit).await;
        reader.read(has_more && !ends, ends);
        shrink_buffer(reader.buffer());
        // The pipeline may need the memory of the messages that are now complete.
        incomplete.shrink_to(reader.incomplete_bytes());

        let output = &service.context().output;
        let is_durable = forward_batch(service, output, reader.take(), reservation, stop).await;
        drop(permit);
        if is_durable {
            let response = reader.respond();
            let written = timeout(ACK_TIMEOUT, stream.write_all(&response)).await;
            ends |= !matches!(written, Ok(Ok(())));
        } else {
            // Closing makes the sender retry, and keeps these acknowledgements from being sent later.
            ends |= !reader.respond().is_empty();
        }

        if ends || reader.is_lost() {
            return;
        }
    }
}

/// Completes when a sender has paused for too long to keep its memory.
async fn wait_until_stalled(memory: &ListenerMemory) {
    sleep(STALL_TIMEOUT).await;
    while !memory.is_scarce() {
        sleep(STALL_TIMEOUT).await;
    }
}

/// Frees the space of a parsed batch, which would otherwise stay with an idle connection. A buffer
/// that is still growing has at most four times its length.
fn shrink_buffer(buffer: &mut Vec<u8>) {
    if buffer.capacity() > 4 * buffer.len().max(1024) {
        buffer.shrink_to_fit();
    }
}
