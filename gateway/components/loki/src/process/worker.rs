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
    collections::VecDeque,
    hash::{DefaultHasher, Hash, Hasher},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use engine::{
    batch::{
        Batch, BatchContext, ConsumeFuture, Consumer, LokiPayload, Payload, QueueKey, Refusal,
        RequestMetadata, Revision,
    },
    delivery::record_of,
    graph::ComponentError,
    stateful::{
        Checkpoint, FlushCause, Flushed, Output, OutputPath, QueuedRecord, StatefulProcessor,
        StatefulRuntime, Step,
    },
};
use support::rounds::RoundShare;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    Component,
    joiner::{LineJoiner, RoundInput},
    limit,
    line::PipelineLine,
    line_overhead,
    progress::{QueueProgress, identify_record},
    stored::{self, RecordProgress, StoredLines},
};

/// Minimum wait for more records before a due block is flushed, because its continuation may still
/// be loading from disk.
const READ_GRACE: Duration = Duration::from_millis(50);

/// Added to the current time at shutdown, so that every pending block is due.
const AFTER_ALL_DEADLINES: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Processes a component's queued lines until `stop` is cancelled. Held lines remain in the WAL for
/// the next instance.
///
/// # Errors
/// Fails if the WAL is unreadable or has records from a newer version.
pub(super) async fn run_workers(
    component: &Arc<Component>,
    stop: CancellationToken,
) -> Result<(), ComponentError> {
    let ctx = &component.ctx;
    let outputs = RevisionOutputs {
        component: component.clone(),
        stop: stop.clone(),
    };
    let path = OutputPath::new(ctx, Arc::new(outputs));
    let stages = QueuedStages {
        component: component.clone(),
    };
    let runtime = StatefulRuntime::new(ctx, stages, component.queues.backlog.clone(), path);
    Arc::new(runtime).run(stop).await
}

struct QueuedStages {
    component: Arc<Component>,
}

/// The lines of one tenant that have been read and not forwarded.
struct TenantLines {
    joiner: LineJoiner,
    /// The metadata that all held lines share, for blocks that are flushed by their timeout.
    held_metadata: RequestMetadata,
    /// Sequence number of the next line.
    next: usize,
    progress: QueueProgress,
    /// Set from the first record that is read until the output of all of them is durable.
    input: Option<ReadInput>,
    started: Instant,
    last_flush: Instant,
}

/// Records that were read together.
struct ReadInput {
    share: RoundShare,
    bytes: usize,
    /// Those that have not passed the stages yet.
    rounds: VecDeque<RecordBatch>,
}

/// Consecutive records with the same context and revision.
struct RecordBatch {
    /// It has no revision if there are no records.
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
    /// Includes the progress marker, if the round needs one.
    checkpoint: Checkpoint,
    /// Records to acknowledge once the output is durable.
    done: Vec<wal::Position>,
}

impl StatefulProcessor for QueuedStages {
    type State = TenantLines;

    async fn restore(
        &self,
        key: &QueueKey,
        queue: &wal::Queue,
    ) -> Result<TenantLines, ComponentError> {
        let component = &self.component;
        component.queues.mark_used();

        let started = Instant::now();
        let joiner = LineJoiner::new(component.clone(), key.tenant.clone());
        let (key, queue) = (key.clone(), queue.clone());
        let _permit = component.ctx.services().acquire_open_permit().await;
        let progress = tokio::task::spawn_blocking(move || QueueProgress::restore(&key, &queue));
        Ok(TenantLines {
            joiner,
            held_metadata: RequestMetadata::default(),
            next: 0,
            progress: progress.await??,
            input: None,
            started,
            last_flush: started,
        })
    }

    fn accepts_input(&self, state: &mut TenantLines, step: &mut Step) -> bool {
        let has_capacity = |input: &ReadInput| input.bytes < input.share.bytes_max;
        step.refusal().is_none()
            && !step.is_stopping()
            && state.input.as_ref().is_none_or(has_capacity)
    }

    fn ingest(
        &self,
        state: &mut TenantLines,
        record: QueuedRecord,
        _step: &mut Step,
    ) -> Result<(), ComponentError> {
        let QueuedRecord {
            entry,
            context,
            body,
            ..
        } = record;
        let input = state.input.get_or_insert_with(|| ReadInput {
            share: self.component.rounds.begin(),
            bytes: 0,
            rounds: VecDeque::new(),
        });
        input.bytes += body.len();
        let lines = StoredLines::read(&body)?;
        if let Some(marker) = &lines.marker {
            state.progress.add_marker(marker.id, entry.position);
            return Ok(());
        }

        let loki = lines.loki();
        for stream in loki.streams() {
            input.bytes += stream.entries.len() * line_overhead(stream);
        }

        // Records from before a restart get a fresh timeout, because their continuation may arrive
        // only now.
        let age = entry.record.accepted_at.elapsed().unwrap_or_default();
        let arrived = Instant::now().checked_sub(age);
        let arrived = arrived.map_or(state.started, |at| at.max(state.started));
        let record = (entry.position, identify_record(entry.position, &body), loki);
        match input.rounds.back_mut() {
            Some(round)
                if (&round.context.metadata, round.context.merging)
                    == (&context.metadata, context.merging)
                    && round.context.revision == context.revision =>
            {
                round.records.push(record);
                round.arrived = arrived;
            }
            _ => input.rounds.push_back(RecordBatch {
                context,
                records: vec![record],
                arrived,
            }),
        }
        Ok(())
    }

    fn next_deadline(&self, state: &TenantLines) -> Option<Instant> {
        if state.input.is_some() {
            return Some(Instant::now());
        }
        Some(state.joiner.soonest()?.max(state.last_flush + READ_GRACE))
    }

    fn flush(
        &self,
        state: &mut TenantLines,
        cause: FlushCause,
        step: &mut Step,
    ) -> Result<Flushed, ComponentError> {
        if cause == FlushCause::Stop {
            return Ok(Flushed::All);
        }
        let now = Instant::now();
        state.last_flush = now;

        if let Some(input) = &mut state.input {
            if let Some(round) = input.rounds.pop_front() {
                // The WAL returns records in arrival order, and a later round may continue a block.
                let known = if input.rounds.is_empty() && step.is_caught_up() {
                    now
                } else {
                    round.arrived
                };
                state.forward(round, known, step);
                return Ok(Flushed::Part);
            }
            state.input = None;
        } else if step.is_caught_up() {
            let round = RecordBatch {
                context: BatchContext {
                    tenant: step.key().tenant.clone(),
                    metadata: state.held_metadata.clone(),
                    ..BatchContext::default()
                },
                records: Vec::new(),
                arrived: now,
            };
            let known = match cause {
                FlushCause::Drain => now + AFTER_ALL_DEADLINES,
                _ => now,
            };
            state.forward(round, known, step);
        }

        for position in state.progress.take_obsolete_markers() {
            step.ack(position, 0, &[]);
        }
        Ok(Flushed::All)
    }

    /// File sources read the rest of their records at shutdown.
    async fn sources_stopped(&self) {
        support::files::sources_stopped(self.component.ctx.services()).await;
    }
}

impl TenantLines {
    /// Emits the outputs of a round, and acknowledges the records that they complete.
    fn forward(&mut self, round: RecordBatch, known: Instant, step: &mut Step) {
        let context = round.context.clone();
        self.held_metadata = if self.joiner.soonest().is_none() {
            context.metadata.clone()
        } else {
            self.held_metadata.in_common(&context.metadata)
        };

        for batch in self.process(round, known, step.queue()) {
            let context = BatchContext {
                revision: Some(batch.revision),
                ..context.clone()
            };
            let output = Output::new(context, [Payload::Loki(batch.loki)]);
            step.emit(output.with_checkpoint(batch.checkpoint));
            for position in batch.done {
                step.ack(position, 0, &[]);
            }
        }
    }

    /// Runs a round through the stages, flushing the blocks that were due by `known`.
    fn process(
        &mut self,
        round: RecordBatch,
        known: Instant,
        queue: &wal::Queue,
    ) -> Vec<BatchOutput> {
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
            revision: round.context.revision.clone(),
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
                appends.push((queue.unlimited(), record));
            }
            batches.push(BatchOutput {
                revision: output.revision,
                loki: output.loki,
                checkpoint: Checkpoint {
                    appends,
                    counters: Vec::new(),
                    effects: output.effects,
                },
                done,
            });
        }
        batches
    }
}

/// The outputs of each batch's revision, behind its rate limits.
struct RevisionOutputs {
    component: Arc<Component>,
    /// Ends the waits for rate limits, which would otherwise delay a reload.
    stop: CancellationToken,
}

impl Consumer for RevisionOutputs {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let instance = match &batch.context.revision {
                Some(revision) => self.component.instance_in(revision),
                None => self.component.clone(),
            };
            let staging = async {
                instance.stages.wait_for_limits(limit::WAIT_MAX).await?;
                instance.stages.outputs.consume(batch).await
            };
            let staged = self.stop.run_until_cancelled(staging).await;
            staged.ok_or_else(|| Refusal::unavailable("stopping", "the component is stopping"))?
        })
    }
}
