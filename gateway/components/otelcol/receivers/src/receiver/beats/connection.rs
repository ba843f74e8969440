//! Commits and acknowledges the windows of a connection, one at a time.

use std::{
    io,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use decoders::lumberjack::{FrameError, FrameReader, ack_frame};
use engine::{
    batch::{
        Batch, BatchContext, MemoryBudget, OtlpPayload, Payload, Refusal, RefusalCause,
        RefusalKind, offload,
    },
    graph::{ComponentContext, ComponentError},
    ingest::Intake,
    net::{
        activity::{ClientAddress, ConnectionActivity},
        listener::AcceptedStream,
        reservation::RequestReservation,
        server::HEADER_TIMEOUT,
        tls::ServerTls,
    },
    tenancy::TenantGuard,
};
use http::{Request, request::Parts};
use otelcol_shared::OutputBlock;
use protos::{Signal, json_tree_size, write};
use stanza::beats::{encode_record, encode_unparsed_record};
use support::{
    clock,
    identity::{ClientIdentifier, ClientIdentity},
    rate_limited_log::RateLimitedLog,
    tenant_admission,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::Arguments;

/// A larger window is committed in several batches. Filebeat's default of 2,048 events usually fits.
const BATCH_BYTES: usize = 2 << 20;

/// An event's memory is reserved in steps of this size, so that announcing a length reserves little.
const READ_BYTES: usize = 64 << 10;

/// The memory of a decompressor, and of parsing an event that is too small to be charged.
const DECODER_BYTES: u64 = 128 << 10;

/// A growing buffer has up to twice its length, and is copied once.
const BUFFER_COPIES: u64 = 3;

/// How long a client may take to send a batch or to read a response. It is twice the Beats' timeout.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a stopping receiver waits for a window to be acknowledged, which avoids duplicates.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// The state that all connections share.
pub(super) struct BeatsListener {
    arguments: Arguments,
    pub(super) tls: Option<ServerTls>,
    identifier: ClientIdentifier,
    intake: Intake,
    outputs: TenantGuard,
    memory: MemoryBudget,
    failures: RateLimitedLog,
}

/// The events that are committed together.
struct EventBatch {
    sender: ClientIdentity,
    /// The encoded fields of a `ScopeLogs`.
    records: Vec<u8>,
    /// The sequence number of each record.
    sequences: Vec<u32>,
    memory: RequestReservation,
}

impl BeatsListener {
    pub(super) fn new(
        arguments: &Arguments,
        ctx: &ComponentContext,
    ) -> Result<Self, ComponentError> {
        let output = OutputBlock {
            logs: arguments.output.logs.clone(),
            ..OutputBlock::default()
        };
        Ok(Self {
            arguments: arguments.clone(),
            tls: arguments.load_tls()?,
            identifier: ClientIdentifier::new(None, false, None)?,
            intake: Intake::new(ctx),
            outputs: tenant_admission::guard(ctx, output.outputs(ctx)),
            memory: ctx.services().memory().clone(),
            failures: RateLimitedLog::default(),
        })
    }

    pub(super) async fn serve(
        self: Arc<Self>,
        stream: AcceptedStream,
        activity: Arc<ConnectionActivity>,
        stop: CancellationToken,
    ) {
        // The client is identified like an HTTP request without headers.
        let (mut client, ()) = Request::new(()).into_parts();
        let address = stream.ends()[0].map(|address| address.ip());
        if let Some(address) = address {
            client.extensions.insert(ClientAddress(address));
        }

        let served = if let Some(tls) = &self.tls {
            let handshake = timeout(HEADER_TIMEOUT, tls.accept(stream));
            let stream = match stop.run_until_cancelled(handshake).await {
                Some(Ok(Ok(stream))) => stream,
                // Health checks, which only connect and disconnect, cause other errors.
                Some(Ok(Err(error))) if error.kind() == io::ErrorKind::InvalidData => {
                    let refusal = Refusal::invalid(
                        "tls",
                        format!("{error}; check the client's ssl settings"),
                    );
                    return self.warn("TLS handshake failed", address, &refusal);
                }
                _ => return,
            };
            if let Some(certificate) = tls.verified_client(stream.get_ref().1) {
                client.extensions.insert(certificate);
            }
            self.receive(stream, &client, &activity, &stop).await
        } else {
            self.receive(stream, &client, &activity, &stop).await
        };

        if let Err(refusal) = served {
            self.warn("closing a Beats connection", address, &refusal);
        }
    }

    async fn receive(
        &self,
        stream: impl AsyncRead + AsyncWrite,
        client: &Parts,
        activity: &Arc<ConnectionActivity>,
        stop: &CancellationToken,
    ) -> Result<(), Refusal> {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let mut frames =
            FrameReader::new(&mut reader, self.arguments.max_decompressed_size.bytes());
        let mut stopped = std::pin::pin!(async {
            stop.cancelled().await;
            sleep(STOP_GRACE).await;
        });
        while let Some(window) = stop.run_until_cancelled(frames.window()).await {
            let window = window
                .map_err(to_refusal)
                .inspect_err(|refusal| self.count(&ClientIdentity::default(), refusal));
            let Some(events) = window? else { break };
            let _busy = activity.begin();
            let durable = AtomicU32::new(0);
            let mut committed = Box::pin(self.commit_window(&mut frames, client, events, &durable));
            let result = loop {
                tokio::select! {
                    biased;
                    result = &mut committed => break Some(result),
                    () = &mut stopped => break None,
                    () = sleep(self.arguments.keepalive_interval) => send_ack(&mut writer, 0).await?,
                }
            };
            if let Some(Ok(sequence)) = result {
                send_ack(&mut writer, sequence).await?;
                continue;
            }

            // The client need not repeat the committed part of the window, if it is still connected.
            let sequence = durable.load(Ordering::Relaxed);
            if sequence > 0 {
                drop(committed);
                drop(frames);
                let closing = async {
                    send_ack(&mut writer, sequence).await?;
                    writer.shutdown().await.map_err(connection_error)?;
                    // Closing with unread data resets the connection, which can discard the acknowledgement.
                    tokio::io::copy(&mut reader, &mut tokio::io::sink())
                        .await
                        .map_err(connection_error)
                };
                let _ = timeout(STOP_GRACE, closing).await;
            }
            return result.transpose().map(drop);
        }
        Ok(())
    }

    /// Returns the last sequence number once all events are durable. Some clients continue their
    /// numbers across windows. `durable` follows the number of the last committed event.
    async fn commit_window(
        &self,
        frames: &mut FrameReader<impl AsyncRead + Unpin>,
        client: &Parts,
        mut events: u32,
        durable: &AtomicU32,
    ) -> Result<u32, Refusal> {
        let mut sequence = 0;
        while events > 0 {
            let sender = loop {
                match self
                    .identifier
                    .identify(client, &self.intake, Signal::Logs.into())
                    .await
                {
                    Ok(sender) => break sender,
                    Err(refusal) => back_off(refusal).await?,
                }
            };

            let memory = RequestReservation::for_tenant(self.memory.clone(), &sender.tenant);
            let mut batch = EventBatch {
                sender,
                records: Vec::new(),
                sequences: Vec::new(),
                memory,
            };
            let read = within_timeout(async {
                batch.memory.reserve(DECODER_BYTES)?;
                while events > 0 && batch.records.len() < BATCH_BYTES {
                    let (number, length) = frames.event().await.map_err(to_refusal)?;
                    self.read_event(frames, number, length, &mut batch).await?;
                    sequence = number;
                    events -= 1;
                }
                if events == 0 {
                    frames.end_window().await.map_err(to_refusal)?;
                }
                Ok(())
            })
            .await;

            let read = read.inspect_err(|refusal| self.count(&batch.sender, refusal));
            // The events before an oversized one are intact, and need not wait for it.
            let is_intact = read
                .as_ref()
                .err()
                .is_none_or(|refusal| refusal.kind == RefusalKind::TooLarge);
            if is_intact && !batch.sequences.is_empty() {
                Box::pin(self.commit(batch, durable)).await?;
            }
            read?;
        }
        Ok(sequence)
    }

    /// Adds an event to the batch. Lumberjack cannot refuse one event without blocking the client, so
    /// one that cannot be decoded is stored as text. Only one that cannot be stored whole is refused.
    async fn read_event(
        &self,
        frames: &mut FrameReader<impl AsyncRead + Unpin>,
        sequence: u32,
        length: usize,
        batch: &mut EventBatch,
    ) -> Result<(), Refusal> {
        let held = batch.memory.bytes();
        let memory_max = self.memory.plan().beats_event;
        let buffer_bytes = BUFFER_COPIES * length as u64;
        let size_max = self.arguments.max_event_size.bytes();
        let fits = length as u64 <= size_max && buffer_bytes <= memory_max;
        let mut json = Vec::new();
        for offset in (0..length).step_by(READ_BYTES) {
            // An event that does not fit is read and discarded.
            let start = if fits { offset } else { 0 };
            let step = READ_BYTES.min(length - offset);
            if fits {
                batch.memory.reserve(BUFFER_COPIES * step as u64)?;
            }
            json.resize(start + step, 0);
            frames
                .read_exact(&mut json[start..])
                .await
                .map_err(to_refusal)?;
        }
        // The event is in memory as JSON values and as OTLP values.
        let tree_bytes = 2 * json_tree_size(&json) as u64;
        let record = if fits && buffer_bytes + tree_bytes <= memory_max {
            batch.memory.reserve(tree_bytes)?;
            let translate =
                move || encode_record(&json, clock::log_time()).map_err(|error| (error, json));
            let record = offload(length, translate).await;
            let record =
                record.map_err(|error| Refusal::unavailable("not_read", error.to_string()))?;
            record.map_err(|(error, json)| (Refusal::invalid("invalid", error.to_string()), json))
        } else {
            let message = if length as u64 > size_max {
                format!("an event of {length} bytes exceeds max_event_size ({size_max} bytes)")
            } else {
                format!(
                    "decoding an event of {length} bytes needs more than {memory_max} bytes of \
                     memory: {}",
                    MemoryBudget::RAISE_REQUEST_MAX
                )
            };
            Err((Refusal::invalid("too_large", message), json))
        };
        let record = match record {
            Ok(record) => Some(record),
            Err((refusal, _)) if self.arguments.skip_invalid_events => {
                self.warn("skipping a Beats event", batch.sender.client, &refusal);
                self.count(&batch.sender, &refusal);
                None
            }
            Err((refusal, _)) if !fits => {
                let mut refusal = explain_blocked_client(&refusal);
                refusal.kind = RefusalKind::TooLarge;
                return Err(refusal);
            }
            Err((refusal, text)) => {
                self.warn(
                    "storing a Beats event as text",
                    batch.sender.client,
                    &refusal,
                );
                Some(encode_unparsed_record(
                    &text,
                    &refusal.to_string(),
                    clock::log_time(),
                ))
            }
        };

        batch.memory.shrink_to(held);
        if let Some(record) = record {
            batch.memory.reserve(BUFFER_COPIES * record.len() as u64)?;
            write::bytes(&mut batch.records, 2, &record);
            batch.sequences.push(sequence);
        }
        Ok(())
    }

    /// Submits a batch until it is durable, and splits it if it is too large for the pipeline.
    async fn commit(&self, batch: EventBatch, durable: &AtomicU32) -> Result<(), Refusal> {
        let EventBatch {
            sender,
            records,
            sequences,
            memory,
        } = batch;

        let body = wrap_in_field(1, wrap_in_field(2, records));
        let reservation = memory.settle(DECODER_BYTES + body.len() as u64);
        let mut parts = vec![OtlpPayload::plain(
            Signal::Logs,
            sequences.len() as u64,
            body.into(),
        )];

        let mut finished = 0;
        while let Some(part) = parts.pop() {
            let context = BatchContext {
                tenant: sender.tenant.clone(),
                metadata: sender.metadata.clone(),
                client: sender.client,
                reservation: reservation.clone(),
                ..BatchContext::default()
            };
            let batch = Batch {
                context,
                payload: Payload::Otlp(part.clone()),
            };
            let events = batch.items() as usize;
            let store = |batch| self.intake.submit(&self.outputs, batch);
            let Err(refusal) = tenant_admission::admit(&self.intake, batch, &sender, store).await
            else {
                finished += events;
                durable.store(sequences[finished - 1], Ordering::Relaxed);
                continue;
            };
            if refusal.kind != RefusalKind::TooLarge {
                back_off(refusal).await?;
                parts.push(part);
            } else if let Some(halves) = part.halves() {
                parts.extend(halves.into_iter().rev());
            } else {
                self.skip_or_refuse(&sender, &refusal)?;
                finished += events;
            }
        }
        Ok(())
    }

    /// Lumberjack cannot refuse one event, so skipping it acknowledges data that is not stored.
    fn skip_or_refuse(&self, sender: &ClientIdentity, refusal: &Refusal) -> Result<(), Refusal> {
        if !self.arguments.skip_invalid_events {
            return Err(explain_blocked_client(refusal));
        }
        self.warn("skipping a Beats event", sender.client, refusal);
        Ok(())
    }

    fn count(&self, sender: &ClientIdentity, refusal: &Refusal) {
        self.intake.refuse(Signal::Logs, &sender.tenant, refusal, 1);
    }

    fn warn(&self, action: &str, client: Option<IpAddr>, refusal: &Refusal) {
        if let Some(times) = self.failures.count(refusal.reason, Instant::now()) {
            let component = &**self.intake.component();
            let client = client.map(tracing::field::display);
            tracing::warn!(component, client, times, "{action}: {refusal}");
            self.intake
                .states()
                .bad_input(refusal.reason, format_args!("{action}: {refusal}"));
        }
    }
}

fn explain_blocked_client(refusal: &Refusal) -> Refusal {
    let message = format!(
        "{refusal}; the client will retry it until you fix the cause or set skip_invalid_events"
    );
    Refusal::invalid(refusal.reason, message)
}

/// Waits before a retry. Fails if memory is short, because waiting connections could hold all of it.
async fn back_off(refusal: Refusal) -> Result<(), Refusal> {
    match refusal.kind {
        RefusalKind::Unavailable { retry_after } | RefusalKind::Throttled { retry_after }
            if !refusal.has_cause(RefusalCause::Memory) =>
        {
            sleep(retry_after).await;
            Ok(())
        }
        _ => Err(refusal),
    }
}

async fn send_ack(writer: &mut (impl AsyncWrite + Unpin), sequence: u32) -> Result<(), Refusal> {
    within_timeout(async {
        writer
            .write_all(&ack_frame(sequence))
            .await
            .map_err(connection_error)?;
        writer.flush().await.map_err(connection_error)
    })
    .await
}

async fn within_timeout(io: impl Future<Output = Result<(), Refusal>>) -> Result<(), Refusal> {
    let result = timeout(CLIENT_TIMEOUT, io).await;
    result.map_err(|_| Refusal::unavailable("slow", "the client stalled inside a window"))?
}

/// Encodes a message whose only field has this content.
fn wrap_in_field(field: u32, content: Vec<u8>) -> Vec<u8> {
    let mut message = Vec::new();
    write::bytes(&mut message, field, &content);
    message
}

fn connection_error(error: io::Error) -> Refusal {
    to_refusal(FrameError::Connection(error))
}

fn to_refusal(error: FrameError) -> Refusal {
    let message = error.to_string();
    match error {
        FrameError::Connection(_) => Refusal::unavailable("broken", message),
        FrameError::Malformed(_) => Refusal::malformed(message),
        FrameError::TooLarge => Refusal::invalid("too_large", message),
    }
}
