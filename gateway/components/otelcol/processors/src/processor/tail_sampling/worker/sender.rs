//! Rereads the spans of traces from the WAL, and sends them to the output, to their new owners or
//! back to their queue.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use engine::{
    batch::{Batch, BatchContext, OtlpPayload, QueueKey},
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
use hashbrown::{HashMap, HashSet};
use protos::{Signal, Span, SplitGranularity, SplitPart};
use support::rounds::{ROUND_BYTES_MAX, RoundShare};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    super::{
        arrival::{HandoffInput, SpanArrival},
        probability::{ThresholdUpdate, write_thresholds},
        span_fields::TraceIdReader,
        traces::{PendingTrace, SpanOutcome, SpanRecord, TraceTable},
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

/// A batch of spans with the same destination and context.
struct SpanBatch {
    to: u64,
    context: BatchContext,
    /// The encoded requests, with their total size and span count.
    bodies: Vec<Bytes>,
    bytes: usize,
    spans: u64,
    /// The records that the spans come from, with their span counts.
    records: Vec<(wal::Position, u64)>,
}

/// The spans to reread, and the changes to make to them.
pub(super) struct SpanSelection {
    /// In WAL order, which is the order on disk.
    records: BTreeMap<wal::Position, SpanRecord>,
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
            self.add_piece(table, id, *number, to);
        }
    }

    /// Selects the spans that a trace has in the record with this number, unchanged.
    pub(super) fn add_piece(&mut self, table: &TraceTable, id: TraceId, number: u32, to: u64) {
        if let Some(record) = table.record(number) {
            let position = record.source.position;
            let source = || record.source.clone();
            self.records.entry(position).or_insert_with(source);
            self.destinations.insert((position.sequence(), id), to);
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
    /// The end of the component's own queue.
    Backlog,
}

/// The spans that could not be delivered.
#[derive(Default)]
pub(super) struct SendFailures {
    /// The destination index and record of spans that stay pending on this node. [`NO_DESTINATION`]
    /// stands for all of a record.
    unsent: HashSet<(u64, wal::Position)>,
    /// The number of dropped spans by record and outcome.
    lost: BTreeMap<wal::Position, Vec<(SpanOutcome, u64)>>,
}

impl SendFailures {
    fn unsent(to: u64, records: impl IntoIterator<Item = wal::Position>) -> Self {
        Self {
            unsent: records.into_iter().map(|record| (to, record)).collect(),
            lost: BTreeMap::new(),
        }
    }

    /// Charges the refused spans of a batch to its records. Only their total is known.
    fn refused(mut records: Vec<(wal::Position, u64)>, refused: &[(&'static str, u64)]) -> Self {
        let mut failures = Self::default();
        for &(reason, mut remaining) in refused {
            for (position, spans) in &mut records {
                let charged = remaining.min(*spans);
                remaining -= charged;
                *spans -= charged;
                failures.add_lost(*position, SpanOutcome::Refused(reason), charged);
            }
        }
        failures
    }

    fn add_lost(&mut self, record: wal::Position, outcome: SpanOutcome, spans: u64) {
        if spans > 0 {
            self.lost.entry(record).or_default().push((outcome, spans));
        }
    }

    fn merge(&mut self, other: Self) {
        self.unsent.extend(other.unsent);
        for (record, lost) in other.lost {
            self.lost.entry(record).or_default().extend(lost);
        }
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub(super) fn is_unsent(&self, to: u64, record: wal::Position) -> bool {
        self.unsent.contains(&(to, record)) || self.unsent.contains(&(NO_DESTINATION, record))
    }

    /// Removes up to `spans` dropped spans of a record that have the same outcome.
    pub(super) fn take_lost(
        &mut self,
        record: wal::Position,
        spans: u32,
    ) -> Option<(SpanOutcome, u32)> {
        let lost = self.lost.get_mut(&record)?;
        let (outcome, remaining) = lost.iter_mut().find(|(_, remaining)| *remaining > 0)?;
        let taken = u32::try_from(*remaining).map_or(spans, |count| count.min(spans));
        *remaining -= u64::from(taken);
        Some((*outcome, taken))
    }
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
    ) -> SendFailures {
        let mut records = std::mem::take(&mut selection.records);
        let selection = Arc::new(selection);
        let mut reads = FuturesUnordered::new();
        let mut failures = SendFailures::default();
        loop {
            // A stopping worker does not reread spans only to have them refused too.
            if failures.has_unsent() && self.stop.is_cancelled() {
                let unread = std::mem::take(&mut records).into_keys();
                failures.merge(SendFailures::unsent(NO_DESTINATION, unread));
            }
            while !records.is_empty() && reads.len() < READS_AT_ONCE {
                let share = self.common.rounds.begin();
                // A smaller share means that memory is scarce.
                if !reads.is_empty() && share.bytes_max < ROUND_BYTES_MAX {
                    break;
                }
                let mut group = BTreeMap::new();
                let mut bytes = 0;
                while bytes < share.bytes_max
                    && let Some((position, record)) = records.pop_first()
                {
                    bytes += record.bytes;
                    group.insert(position, record);
                }
                reads.push(self.send_records(group, bytes, share, &selection, destination));
            }

            match reads.next().await {
                Some(failed) => failures.merge(failed),
                None => return failures,
            }
        }
    }

    async fn send_records(
        &self,
        records: BTreeMap<wal::Position, SpanRecord>,
        bytes: usize,
        _share: RoundShare,
        selection: &Arc<SpanSelection>,
        destination: &SpanDestination,
    ) -> SendFailures {
        let charged = bytes.min(ROUND_BYTES_MAX) as u32;
        let mut memory = self.common.read_bytes.acquire_many(charged).await.ok();
        let (span_batches, mut failures) = self.gather(Arc::new(records), selection).await;
        let deliveries = span_batches
            .into_iter()
            .map(|span_batch| self.deliver(span_batch, destination));
        let mut deliveries = stream::iter(deliveries).buffer_unordered(BATCHES_AT_ONCE);
        loop {
            tokio::select! {
                biased;
                delivered = deliveries.next() => match delivered {
                    Some(failed) => failures.merge(failed),
                    None => return failures,
                },
                // A tenant whose output is blocked must not stop the others.
                () = sleep(TICK), if memory.is_some() => memory = None,
            }
        }
    }

    /// Extracts the wanted spans from records into batches. Retries until the worker stops.
    async fn gather(
        &self,
        records: Arc<BTreeMap<wal::Position, SpanRecord>>,
        selection: &Arc<SpanSelection>,
    ) -> (Vec<SpanBatch>, SendFailures) {
        loop {
            let queue = self.queue.clone();
            let key = self.key.clone();
            let sources = records.clone();
            let selection = selection.clone();
            let reread = move || reread_spans(&queue, &key, &sources, &selection);
            let permit = self.common.read_permits.acquire().await;
            let gathered = engine::task::run_blocking(reread).await;
            drop(permit);
            match gathered.unwrap_or_else(|error| Err(error.into())) {
                Ok(gathered) => return gathered,
                Err(error) => {
                    let component = self.common.ctx.id();
                    tracing::error!(%component, "failed to reread sampled spans from the WAL: {error}");
                }
            }

            let backoff = self.stop.run_until_cancelled(sleep(READ_RETRY));
            if backoff.await.is_none() {
                let unread = records.keys().copied();
                return (Vec::new(), SendFailures::unsent(NO_DESTINATION, unread));
            }
        }
    }

    /// Sends a batch. The output is retried until it accepts or permanently refuses, or the worker
    /// stops. A cluster member is retried for a few seconds.
    async fn deliver(&self, span_batch: SpanBatch, destination: &SpanDestination) -> SendFailures {
        let SpanBatch {
            to,
            context,
            bodies,
            spans,
            records,
            ..
        } = span_batch;
        let body = protos::merge(&bodies);
        drop(bodies);

        let is_stored = match destination {
            SpanDestination::On => {
                let spans = if body.len() < COMPRESSED_BATCH_BYTES_MIN {
                    OtlpPayload::plain(Signal::Traces, spans, body)
                } else {
                    OtlpPayload::shard(Signal::Traces, spans, body)
                };
                let mut output = Output::new(context, [spans.into()]);
                let sent = self.common.output.send(&mut output, &self.stop).await;
                if sent.is_ok() {
                    return SendFailures::refused(records, output.refused());
                }
                false
            }
            SpanDestination::Members(export, members) => {
                let chunk = StateChunk {
                    tenant: context.tenant,
                    metadata: context.metadata,
                    revision: context.revision.and_then(|revision| revision.to_peer()),
                    body,
                };
                export.send(&members[to as usize], chunk).await.is_ok()
            }
            SpanDestination::Backlog => {
                let payload = OtlpPayload::plain(Signal::Traces, spans, body).into();
                let input = HandoffInput(self.common.backlog.clone());
                let submitted = self
                    .common
                    .intake
                    .submit(&input, Batch { context, payload });
                submitted.await.is_ok()
            }
        };

        if is_stored {
            return SendFailures::default();
        }
        SendFailures::unsent(to, records.into_iter().map(|(position, _)| position))
    }
}

/// Rereads records and extracts the wanted spans. Those of corrupt records are lost.
fn reread_spans(
    queue: &wal::Queue,
    key: &QueueKey,
    sources: &BTreeMap<wal::Position, SpanRecord>,
    selection: &SpanSelection,
) -> Result<(Vec<SpanBatch>, SendFailures), ComponentError> {
    let positions: Vec<_> = sources.keys().copied().collect();
    let records = queue
        .read_again(&positions)
        .map_err(|error| error.to_string())?;
    let mut missing = BTreeSet::from_iter(positions);
    let mut span_batches: Vec<SpanBatch> = Vec::new();
    for (position, record) in records {
        missing.remove(&position);
        let mut batch = batch_of(key, &record)?;
        batch.context.revision = sources.get(&position).and_then(|it| it.revision.clone());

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

    let mut failures = SendFailures::default();
    for position in missing {
        failures.add_lost(position, SpanOutcome::Damaged, u64::MAX);
    }
    Ok((span_batches, failures))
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
            && span_batch.context.revision == context.revision
            && (&span_batch.context.metadata, span_batch.context.merging)
                == (&context.metadata, context.merging)
    };
    if let Some(span_batch) = span_batches.iter_mut().rev().find(fits) {
        span_batch.bodies.push(part.body);
        span_batch.bytes += bytes;
        span_batch.spans += part.items;
        span_batch.records.push((record, part.items));
        return;
    }
    span_batches.push(SpanBatch {
        to: part.bucket,
        context: context.clone(),
        bodies: vec![part.body],
        bytes,
        spans: part.items,
        records: vec![(record, part.items)],
    });
}
