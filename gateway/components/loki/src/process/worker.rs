//! Runs queued lines through a pipeline with joining stages.
//!
//! ```text
//! source -> WAL -> Worker: stages, with pending blocks -> outputs
//!            ^------------ progress markers -------'
//! ```
//!
//! A line is acknowledged once it is in the WAL, and stays there until the output is durable. A
//! crash therefore loses no part of a stack trace, and an incomplete one delays only its own
//! stream. [`QueueProgress`] keeps a crash from repeating lines or joining them differently.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use engine::{
    batch::{
        Batch, BatchContext, CommitEffects, CommitEffectsConsumer, ConsumeFuture, Consumer,
        LokiPayload, Payload, QueueKey, Refusal, RefusalKind, RequestMetadata, Signal,
    },
    delivery::{body_of, record_of},
    graph::ComponentError,
    ingest::Intake,
    services::Services,
};
use support::rounds::RoundShare;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::{
    Component,
    joiner::{LineJoiner, RoundInput},
    limit,
    line::PipelineLine,
    line_overhead,
    progress::{QueueProgress, identify_record},
    revision::Revision,
    stored::{self, RecordProgress, StoredLines},
};

/// Minimum wait for more records before a due block is flushed, because its continuation may still
/// be loading from disk.
const READ_GRACE: Duration = Duration::from_millis(50);

/// Added to the current time at shutdown, so that every pending block is due.
const AFTER_ALL_DEADLINES: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Processes the queued lines of one tenant.
pub(super) struct TenantWorker {
    component: Arc<Component>,
    intake: Intake,
    key: QueueKey,
    queue: wal::Queue,
    joiner: LineJoiner,
    /// The metadata that all held lines share, for blocks that are flushed by their timeout.
    held_metadata: RequestMetadata,
    /// Sequence number of the next line.
    next: usize,
    progress: QueueProgress,
    /// Number of records read but not acknowledged.
    open: u64,
    started: Instant,
    /// Whether the process shuts down, and no more lines are expected.
    is_flush_due: bool,
}

struct DecodedRecord {
    entry: wal::Entry,
    context: BatchContext,
    id: u64,
    /// The ID of the marker, if the record is one.
    marker: Option<u64>,
    revision: u64,
    loki: LokiPayload,
}

/// Consecutive records with the same context and revision.
struct RecordBatch {
    /// `None` if there are no records.
    revision: Option<Arc<Revision>>,
    context: BatchContext,
    /// The position, ID and lines of each record.
    records: Vec<(wal::Position, u64, LokiPayload)>,
    /// Arrival time of the last record.
    arrived: Instant,
}

/// The result of a round for one revision.
struct BatchOutput {
    revision: Arc<Revision>,
    loki: LokiPayload,
    /// The progress marker, if the round needs one.
    appends: Vec<(wal::Queue, wal::Record)>,
    effects: CommitEffects,
    /// Records to acknowledge once the output is durable.
    done: Vec<wal::Position>,
}

impl TenantWorker {
    pub(super) fn new(component: Arc<Component>, key: QueueKey, queue: wal::Queue) -> Self {
        // Lines from before a restart get their revision now, because a reload may precede their turn.
        if queue.pending_records() > 0 && !component.queues.is_in_use() {
            component.queues.begin_write(&component.stages, None);
        }
        Self {
            intake: Intake::behind_backlog(&component.ctx),
            joiner: LineJoiner::new(component.clone(), key.tenant.clone()),
            component,
            key,
            queue,
            held_metadata: RequestMetadata::default(),
            next: 0,
            progress: QueueProgress::default(),
            open: 0,
            started: Instant::now(),
            is_flush_due: false,
        }
    }

    /// Runs until cancelled. Held lines remain in the WAL for the next worker.
    ///
    /// # Errors
    /// Fails if the WAL is unreadable or has records from a newer version.
    pub(super) async fn run(mut self, stop: CancellationToken) -> Result<(), ComponentError> {
        self.intake = self.intake.waiting_until(stop.clone());
        let key = self.key.clone();
        let queue = self.queue.clone();
        let services = self.component.ctx.services().clone();
        let restoring = async move {
            let _permit = services.acquire_open_permit().await;
            tokio::task::spawn_blocking(move || QueueProgress::restore(&key, &queue)).await
        };
        let Some(restored) = stop.run_until_cancelled(restoring).await else {
            return Ok(());
        };
        self.progress = restored??;

        let reader = self.queue.reader();
        let mut reader = reader.map_err(|error| error.to_string())?;
        loop {
            let (entries, _share) = tokio::select! {
                () = stop.cancelled() => return Ok(()),
                read = self.read(&mut reader) => read?,
            };
            let is_idle = entries.is_empty();
            let mut rounds = self.rounds(entries);
            if is_idle {
                rounds.push(RecordBatch {
                    revision: None,
                    context: self.context(),
                    records: Vec::new(),
                    arrived: Instant::now(),
                });
            }
            for round in rounds {
                // The WAL returns records in arrival order.
                let known = if is_idle && self.is_flush_due {
                    Instant::now() + AFTER_ALL_DEADLINES
                } else if is_idle || self.is_caught_up() {
                    Instant::now()
                } else {
                    round.arrived
                };
                let context = round.context.clone();
                self.held_metadata = if self.joiner.soonest().is_none() {
                    context.metadata.clone()
                } else {
                    self.held_metadata.in_common(&context.metadata)
                };

                let outputs = self.process(round, known);
                for output in outputs {
                    if !self.forward(context.clone(), output, &stop).await {
                        return Ok(());
                    }
                }
            }
            for position in self.progress.take_obsolete_markers() {
                self.settle(position);
            }
        }
    }

    fn context(&self) -> BatchContext {
        BatchContext {
            tenant: self.key.tenant.clone(),
            metadata: self.held_metadata.clone(),
            ..BatchContext::default()
        }
    }

    /// Whether every queued record has been read.
    fn is_caught_up(&self) -> bool {
        self.queue.pending_records() <= self.open
    }

    /// Reads the next records. Returns none if a block becomes due first, or shutdown begins.
    async fn read(
        &mut self,
        reader: &mut wal::Reader,
    ) -> Result<(Vec<DecodedRecord>, Option<RoundShare>), ComponentError> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut share: Option<RoundShare> = None;
        while share.as_ref().is_none_or(|share| bytes < share.bytes_max) {
            let entry = match reader.try_next()? {
                Some(entry) => entry,
                None if !entries.is_empty() => break,
                None => match self.joiner.soonest() {
                    None => reader.next().await?,
                    Some(due) => {
                        let until = due.max(Instant::now() + READ_GRACE);
                        tokio::select! {
                            biased;
                            entry = reader.next() => entry?,
                            () = sleep_until(until) => break,
                            () = input_ended(self.component.ctx.services()) => {
                                self.is_flush_due = true;
                                break;
                            }
                        }
                    }
                },
            };

            share.get_or_insert_with(|| self.component.rounds.begin());
            let (context, body) = body_of(&self.key, &entry.record)?;
            let lines = StoredLines::read(&body)?;
            let id = identify_record(entry.position, &body);
            let marker = lines.marker.as_ref().map(|marker| marker.id);
            let revision = lines.revision;
            let loki = lines.loki();
            bytes += body.len();
            for stream in loki.streams() {
                bytes += stream.entries.len() * line_overhead(stream);
            }
            entries.push(DecodedRecord {
                entry,
                context,
                id,
                marker,
                revision,
                loki,
            });
        }

        self.open += entries.len() as u64;
        Ok((entries, share))
    }

    /// Groups the records that have lines into rounds.
    fn rounds(&mut self, entries: Vec<DecodedRecord>) -> Vec<RecordBatch> {
        let mut rounds: Vec<RecordBatch> = Vec::new();
        for DecodedRecord {
            entry,
            context,
            id,
            marker,
            revision,
            loki,
        } in entries
        {
            if let Some(marker) = marker {
                self.progress.add_marker(marker, entry.position);
                continue;
            }

            // Records from before a restart get a fresh timeout, because their continuation may
            // arrive only now.
            let age = entry.record.accepted_at.elapsed().unwrap_or_default();
            let arrived = Instant::now().checked_sub(age);
            let arrived = arrived.map_or(self.started, |at| at.max(self.started));
            let Component { queues, stages, .. } = &*self.component;
            let revision = queues.find_revision(revision, entry.position, stages);
            let record = (entry.position, id, loki);
            match rounds.last_mut() {
                Some(round)
                    if (&round.context.metadata, round.context.merging)
                        == (&context.metadata, context.merging)
                        && round
                            .revision
                            .as_ref()
                            .is_some_and(|own| own.id == revision.id) =>
                {
                    round.records.push(record);
                    round.arrived = arrived;
                }
                _ => rounds.push(RecordBatch {
                    revision: Some(revision),
                    context,
                    records: vec![record],
                    arrived,
                }),
            }
        }
        rounds
    }

    /// Runs a round through the stages, flushing the blocks that were due by `known`.
    fn process(&mut self, round: RecordBatch, known: Instant) -> Vec<BatchOutput> {
        let sets = Rc::default();
        let mut lines = Vec::new();
        let mut records = Vec::new();
        let round_start = self.next;
        for (position, record_id, loki) in round.records {
            let first = self.next;
            let restored = self.progress.take_restored(record_id);
            let is_unsent = |line: &PipelineLine| {
                let index = (line.origin - first) as u32;
                restored
                    .as_ref()
                    .is_none_or(|held| held.binary_search(&index).is_ok())
            };
            for stream in loki.streams() {
                let mut hasher = DefaultHasher::new();
                stream.labels.hash(&mut hasher);
                let input_stream = hasher.finish();
                for mut line in
                    PipelineLine::from_stream(stream, &sets, self.next).filter(is_unsent)
                {
                    line.input_stream = input_stream;
                    lines.push(line);
                }
                self.next += stream.entries.len();
            }
            records.push((first..self.next, position, record_id));
        }
        let outputs = self.joiner.run(RoundInput {
            revision: round.revision,
            lines,
            numbers: round_start..self.next,
            sets,
            arrived: round.arrived,
            known,
        });

        // Each output is committed with its own marker, so a crash between two repeats neither.
        let mut batches = Vec::new();
        let mut held_before: Vec<bool> = Vec::new();
        for mut output in outputs {
            for (lines, position, record_id) in records.drain(..) {
                let held = lines.clone().filter(|line| output.held[line - round_start]);
                let held = held.map(|line| (line - lines.start) as u32).collect();
                let progress = RecordProgress { record_id, held };
                self.progress
                    .add_record(lines.start, lines.len(), position, progress);
            }
            let changes = (round_start..).zip(held_before.iter().zip(&output.held));
            let released = changes.filter(|(_, (was_held, is_held))| was_held != is_held);
            output.released.extend(released.map(|(line, _)| line));
            held_before = output.held;

            let (marker, done) = self.progress.end_round(&output.released);
            let mut appends = Vec::new();
            if !marker.records.is_empty() {
                let record = record_of(&round.context, stored::write_marker(marker), 0);
                appends.push((self.queue.unlimited(), record));
            }
            batches.push(BatchOutput {
                revision: output.revision,
                loki: output.loki,
                appends,
                effects: output.effects,
                done,
            });
        }
        batches
    }

    /// Forwards the output, retrying until it is durable, and then acknowledges the input records.
    /// Returns false if cancelled first.
    async fn forward(
        &mut self,
        mut context: BatchContext,
        outcome: BatchOutput,
        stop: &CancellationToken,
    ) -> bool {
        let BatchOutput {
            revision,
            loki,
            appends,
            effects,
            done,
        } = outcome;
        let no_lines = || Payload::Loki(LokiPayload::new(Vec::new()));
        let mut parts = vec![Payload::Loki(loki)];
        context.pinned = Some(revision.pinned.clone());
        let mut with_progress = CommitEffectsConsumer {
            consumer: RevisionOutputs {
                revision,
                component: self.component.clone(),
                stop: stop.clone(),
            },
            appends,
            effects,
        };

        while let Some(part) = parts.pop() {
            let lines = part.items();
            if lines == 0 && with_progress.appends.is_empty() && with_progress.effects.is_empty() {
                break;
            }
            // The marker goes with the last part, so that a crash cannot skip the others.
            let consumer: &dyn Consumer = if parts.is_empty() {
                &with_progress
            } else {
                &with_progress.consumer
            };
            let refusal = match self.submit(consumer, &context, &part, stop).await {
                Ok(()) => continue,
                Err(refusal) if refusal.is_retryable() => return false,
                Err(refusal) => refusal,
            };
            if refusal.kind == RefusalKind::TooLarge
                && let Some(halves) = part.halves(engine::batch::MetricUnit::Point)
            {
                parts.extend(halves.into_iter().rev());
                continue;
            }

            let component = self.component.ctx.id();
            tracing::error!(%component, lines, "dropping lines after a permanent error: {refusal}");
            with_progress.effects.dropped(
                component,
                Signal::Logs,
                &context.tenant,
                refusal.reason,
                lines,
            );
            // If the marker alone is refused, the round can only be repeated after a restart.
            if parts.is_empty() && lines > 0 {
                parts.push(no_lines());
            }
        }

        done.into_iter().for_each(|position| self.settle(position));
        true
    }

    /// Submits lines until they are durable. A retryable refusal is returned only after `stop`.
    async fn submit(
        &self,
        consumer: &dyn Consumer,
        context: &BatchContext,
        payload: &Payload,
        stop: &CancellationToken,
    ) -> Result<(), Refusal> {
        let mut has_waited = false;
        loop {
            let batch = Batch {
                context: context.clone(),
                payload: payload.clone(),
            };
            let Err(refusal) = self.intake.submit(consumer, batch).await else {
                return Ok(());
            };
            let (RefusalKind::Unavailable { retry_after } | RefusalKind::Throttled { retry_after }) =
                refusal.kind
            else {
                return Err(refusal);
            };

            if !std::mem::replace(&mut has_waited, true) {
                let component = self.component.ctx.id();
                tracing::debug!(%component, "lines remain queued in the WAL: {refusal}");
            }
            stop.run_until_cancelled(sleep(retry_after))
                .await
                .ok_or(refusal)?;
        }
    }

    fn settle(&mut self, position: wal::Position) {
        self.queue.ack(position, wal::Outcome::Delivered);
        self.open -= 1;
    }
}

/// The outputs of a revision, behind its rate limits.
struct RevisionOutputs {
    revision: Arc<Revision>,
    component: Arc<Component>,
    /// Ends the waits for rate limits, which would otherwise delay a reload.
    stop: CancellationToken,
}

impl Consumer for RevisionOutputs {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let stages = &self.revision.stages;
            let staging = async {
                stages.wait_for_limits(limit::WAIT_MAX).await?;
                stages.outputs.consume(batch).await
            };
            let Some(staged) = self.stop.run_until_cancelled(staging).await else {
                return Err(Refusal::unavailable(
                    "stopping",
                    "the component is stopping",
                ));
            };

            let mut staged = staged?;
            // A full queue that a reload has disconnected must not block the lines for the current
            // outputs. The data only moves within the WAL.
            if self.revision.has_detached_output(&self.component.stages) {
                for (queue, _) in &mut staged.appends {
                    *queue = queue.unlimited();
                }
            }
            Ok(staged)
        })
    }
}

/// Completes at shutdown, once file sources have read the rest of their records.
async fn input_ended(services: &Services) {
    services.shutdown().draining().await;
    support::files::sources_stopped(services).await;
    services.shutdown().flush_due().await;
}
