//! Rereads the spans of traces from the WAL, and sends them to the output or to their new owners.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use engine::{
    batch::{BatchContext, OtlpPayload, QueueKey},
    cluster::{StateChunk, StateExport},
    delivery::batch_of,
    graph::ComponentError,
    stateful::Output,
    trace_tracker::TraceId,
};
use futures::{
    StreamExt,
    stream::{self, FuturesUnordered},
};
use hashbrown::HashMap;
use protos::{Signal, Span, SplitGranularity, SplitPart};
use support::rounds::{ROUND_BYTES_MAX, RoundShare};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    super::{
        arrival::SpanArrival,
        probability::{ThresholdUpdate, write_thresholds},
        span_fields::TraceIdReader,
        traces::{PendingTrace, SpanOutcome, TraceTable},
    },
    SharedState, TICK,
};

/// Maximum size of a forwarded batch.
const BATCH_BYTES: usize = 1 << 20;

/// Exporters compress larger batches before they queue them. A round produces spans faster than they
/// are sent, and uncompressed they would fill the WAL's buffers.
const COMPRESSED_BATCH_BYTES_MIN: usize = 128 << 10;

/// Number of batches forwarded concurrently, so that their commits share an fsync.
const BATCHES_AT_ONCE: usize = 8;

/// Number of groups of records that are reread and forwarded concurrently, for the same reason.
const READS_AT_ONCE: usize = 8;

/// Delay before retrying a failed WAL read.
const READ_RETRY: Duration = Duration::from_secs(1);

/// The destination index of spans without a destination.
pub(super) const NO_DESTINATION: u64 = u64::MAX;

/// The worker was cancelled.
pub(super) struct WorkerStopped;

/// A batch of spans with the same destination and context.
struct SpanBatch {
    to: u64,
    context: BatchContext,
    /// The encoded requests, with their total size and span count.
    bodies: Vec<Bytes>,
    bytes: usize,
    spans: u64,
    /// The records that the spans come from.
    records: Vec<wal::Position>,
}

/// The spans to reread, and the changes to make to them.
pub(super) struct SpanSelection {
    /// The size of each record, in WAL order, which is the order on disk.
    records: BTreeMap<wal::Position, usize>,
    /// The destination index by sequence number and trace. A trace's spans in other records have been
    /// sent already.
    destinations: HashMap<(u64, TraceId), u64>,
    thresholds: HashMap<TraceId, ThresholdUpdate>,
    attaches_arrival: bool,
    id_reader: TraceIdReader,
}

impl SpanSelection {
    pub(super) fn new(table: &TraceTable, attaches_arrival: bool) -> Self {
        Self {
            records: BTreeMap::new(),
            destinations: HashMap::new(),
            thresholds: HashMap::new(),
            attaches_arrival,
            id_reader: table.id_reader,
        }
    }

    /// Selects the spans of a trace for the destination index `to`.
    pub(super) fn add(&mut self, table: &TraceTable, id: TraceId, trace: &PendingTrace, to: u64) {
        if trace.threshold != ThresholdUpdate::Unchanged {
            self.thresholds.insert(id, trace.threshold);
        }
        for (number, _) in &trace.pieces {
            if let Some(record) = table.record(*number) {
                self.records.insert(record.position, record.bytes);
                self.destinations
                    .insert((record.position.sequence(), id), to);
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }
}

/// The destination of spans.
pub(super) enum SpanDestination {
    /// The component's output, regardless of the destination index.
    On,
    /// The cluster member at the destination index.
    Members(StateExport, Vec<String>),
}

/// Spans that could not be delivered.
pub(super) struct ForwardFailure {
    pub(super) to: u64,
    records: Vec<wal::Position>,
    /// Their outcome, or `None` if they stay pending on this node.
    pub(super) end: Option<SpanOutcome>,
}

/// Sends the spans of one tenant. It runs alongside the tenant's worker.
#[derive(Clone)]
pub(super) struct SpanSender {
    pub(super) common: Arc<SharedState>,
    pub(super) key: QueueKey,
    pub(super) queue: wal::Queue,
    pub(super) stop: CancellationToken,
}

impl SpanSender {
    /// Rereads the selected spans, and sends each to its destination index.
    pub(super) async fn send(
        &self,
        mut selection: SpanSelection,
        destination: &SpanDestination,
    ) -> Result<Vec<ForwardFailure>, WorkerStopped> {
        let mut records = std::mem::take(&mut selection.records);
        let selection = Arc::new(selection);
        let mut reads = FuturesUnordered::new();
        let mut failures = Vec::new();
        loop {
            while !records.is_empty() && reads.len() < READS_AT_ONCE {
                let share = self.common.rounds.begin();
                // A smaller share means that memory is scarce.
                if !reads.is_empty() && share.bytes_max < ROUND_BYTES_MAX {
                    break;
                }
                let mut positions = Vec::new();
                let mut bytes = 0;
                while bytes < share.bytes_max
                    && let Some((position, length)) = records.pop_first()
                {
                    bytes += length;
                    positions.push(position);
                }
                reads.push(self.send_records(positions, bytes, share, &selection, destination));
            }

            match reads.next().await {
                Some(result) => failures.extend(result?),
                None => return Ok(failures),
            }
        }
    }

    async fn send_records(
        &self,
        positions: Vec<wal::Position>,
        bytes: usize,
        _share: RoundShare,
        selection: &Arc<SpanSelection>,
        destination: &SpanDestination,
    ) -> Result<Vec<ForwardFailure>, WorkerStopped> {
        let charged = bytes.min(ROUND_BYTES_MAX) as u32;
        let mut memory = self.common.read_bytes.acquire_many(charged).await.ok();
        let mut failures = Vec::new();
        let span_batches = self.gather(positions, selection, &mut failures).await?;
        let deliveries = span_batches
            .into_iter()
            .map(|span_batch| self.deliver(span_batch, destination));
        let mut deliveries = stream::iter(deliveries).buffer_unordered(BATCHES_AT_ONCE);
        loop {
            tokio::select! {
                biased;
                delivered = deliveries.next() => match delivered {
                    Some(delivered) => failures.extend(delivered?),
                    None => return Ok(failures),
                },
                // A tenant whose output is blocked must not stop the others.
                () = sleep(TICK), if memory.is_some() => memory = None,
            }
        }
    }

    /// Extracts the wanted spans from records into batches. Corrupt records are added to
    /// `failures`.
    async fn gather(
        &self,
        positions: Vec<wal::Position>,
        selection: &Arc<SpanSelection>,
        failures: &mut Vec<ForwardFailure>,
    ) -> Result<Vec<SpanBatch>, WorkerStopped> {
        loop {
            let queue = self.queue.clone();
            let key = self.key.clone();
            let positions = positions.clone();
            let selection = selection.clone();
            let reread = move || reread_spans(&queue, &key, &positions, &selection);
            let permit = self.common.read_permits.acquire().await;
            let gathered = engine::task::run_blocking(reread).await;
            drop(permit);
            match gathered.unwrap_or_else(|error| Err(error.into())) {
                Ok((span_batches, corruption)) => {
                    failures.extend(corruption);
                    return Ok(span_batches);
                }
                Err(error) => {
                    let component = self.common.ctx.id();
                    tracing::error!(%component, "failed to reread sampled spans from the WAL: {error}");
                    self.pause(READ_RETRY).await?;
                }
            }
        }
    }

    /// Sends a batch. The output is retried until it accepts or permanently refuses; a cluster
    /// member is retried for a few seconds.
    async fn deliver(
        &self,
        span_batch: SpanBatch,
        destination: &SpanDestination,
    ) -> Result<Option<ForwardFailure>, WorkerStopped> {
        let to = span_batch.to;
        let records = span_batch.records;
        let body = protos::merge(&span_batch.bodies);
        if let SpanDestination::Members(export, members) = destination {
            let chunk = StateChunk {
                metadata: span_batch.context.metadata,
                ..StateChunk::new(span_batch.context.tenant, body)
            };
            let is_stored = export.send(&members[to as usize], chunk).await.is_ok();
            let end = None;
            return Ok((!is_stored).then_some(ForwardFailure { to, records, end }));
        }

        let spans = if body.len() < COMPRESSED_BATCH_BYTES_MIN {
            OtlpPayload::plain(Signal::Traces, span_batch.spans, body)
        } else {
            OtlpPayload::shard(Signal::Traces, span_batch.spans, body)
        };
        let mut output = Output::new(span_batch.context, [spans.into()]);
        let sent = self.common.output.send(&mut output, &self.stop).await;
        sent.map_err(|_| WorkerStopped)?;

        let refused = output.refused().last();
        let end = refused.map(|(reason, _)| SpanOutcome::Refused(reason));
        Ok(end.is_some().then_some(ForwardFailure { to, records, end }))
    }

    async fn pause(&self, duration: Duration) -> Result<(), WorkerStopped> {
        tokio::select! {
            () = sleep(duration) => Ok(()),
            () = self.stop.cancelled() => Err(WorkerStopped),
        }
    }
}

/// Rereads records and extracts the wanted spans.
fn reread_spans(
    queue: &wal::Queue,
    key: &QueueKey,
    positions: &[wal::Position],
    selection: &SpanSelection,
) -> Result<(Vec<SpanBatch>, Option<ForwardFailure>), ComponentError> {
    let records = queue
        .read_again(positions)
        .map_err(|error| error.to_string())?;
    let mut missing: BTreeSet<_> = positions.iter().copied().collect();
    let mut span_batches: Vec<SpanBatch> = Vec::new();
    for (position, record) in records {
        missing.remove(&position);
        let mut batch = batch_of(key, &record)?;

        let metadata = &mut batch.context.metadata;
        let arrival = SpanArrival::new(record.accepted_at, metadata);
        *metadata = SpanArrival::detach(metadata);
        if selection.attaches_arrival {
            *metadata = arrival.attach(metadata);
        }

        let otlp = batch
            .payload
            .otlp()
            .map_err(|refusal| refusal.to_string())?;
        let body = otlp.bytes().map_err(|error| error.to_string())?;
        let parts = protos::split_except(
            Signal::Traces,
            &body,
            SplitGranularity::Entry,
            NO_DESTINATION,
            |span| {
                let id = selection.id_reader.read_id(Span::new(span));
                let to = selection.destinations.get(&(position.sequence(), id));
                to.copied().unwrap_or(NO_DESTINATION)
            },
        );
        for mut part in parts {
            if let Some(body) = write_thresholds(&part.body, &selection.thresholds) {
                part.body = body.into();
            }
            add_to_batch(&mut span_batches, &batch.context, position, part);
        }
    }
    let corruption = (!missing.is_empty()).then(|| ForwardFailure {
        to: NO_DESTINATION,
        records: missing.into_iter().collect(),
        end: Some(SpanOutcome::Damaged),
    });
    Ok((span_batches, corruption))
}

/// Appends part of a record to the last compatible batch, or starts a new batch.
fn add_to_batch(
    span_batches: &mut Vec<SpanBatch>,
    context: &BatchContext,
    record: wal::Position,
    part: SplitPart,
) {
    let bytes = part.body.len();
    let fits = |span_batch: &&mut SpanBatch| {
        span_batch.to == part.bucket
            && span_batch.bytes + bytes <= BATCH_BYTES
            && (&span_batch.context.metadata, span_batch.context.merging)
                == (&context.metadata, context.merging)
    };
    if let Some(span_batch) = span_batches.iter_mut().rev().find(fits) {
        span_batch.bodies.push(part.body);
        span_batch.bytes += bytes;
        span_batch.spans += part.items;
        span_batch.records.push(record);
        return;
    }
    span_batches.push(SpanBatch {
        to: part.bucket,
        context: context.clone(),
        bodies: vec![part.body],
        bytes,
        spans: part.items,
        records: vec![record],
    });
}

/// Maps each record with undelivered spans to their outcome.
pub(super) fn outcomes_by_record(
    failures: &[ForwardFailure],
) -> BTreeMap<wal::Position, SpanOutcome> {
    let outcomes = failures
        .iter()
        .filter_map(|failure| Some((failure.end?, &failure.records)));
    outcomes
        .flat_map(|(outcome, records)| records.iter().map(move |record| (*record, outcome)))
        .collect()
}
