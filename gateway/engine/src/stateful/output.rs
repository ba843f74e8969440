//! The path from a stateful component to the next ones: submit, halve, retry and count drops.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use protos::StateCharge;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::waiting_input::WaitingInput;
use crate::{
    batch::{
        Batch, BatchContext, CommitEffects, CommitEffectsConsumer, ConsumeFuture, Consumer,
        MetricUnit, OtlpPayload, Payload, QueueKey, Refusal, RefusalKind, Signal, StagedWrites,
    },
    boxed,
    graph::{ComponentContext, MetricConsumers},
    ingest::Intake,
};

/// What is committed together with the last part of an output.
#[derive(Clone, Debug, Default)]
pub struct Checkpoint {
    /// Journal records and progress markers.
    pub appends: Vec<(wal::Queue, wal::Record)>,
    /// Counters, each with its new value.
    pub counters: Vec<(wal::PersistentCounter, u64)>,
    /// Updates to apply once the output is durable.
    pub effects: CommitEffects,
}

/// Data for the next components. It tracks its progress, so that a retry repeats no part.
pub struct Output {
    context: BatchContext,
    parts: VecDeque<OutputPart>,
    /// Whether all parts share one commit.
    is_atomic: bool,
    checkpoint: Checkpoint,
    /// The signal of the last part that was submitted.
    pub(super) signal: Signal,
    refused: Vec<(&'static str, u64)>,
    has_waited: bool,
    _charge: Option<StateCharge>,
}

struct OutputPart {
    payload: Payload,
    /// Replaces the consumer of the path.
    consumer: Option<Arc<dyn Consumer>>,
}

impl Output {
    /// Creates an output of the parts that are not empty. Without any, only the checkpoint is
    /// committed.
    pub fn new(context: BatchContext, parts: impl IntoIterator<Item = Payload>) -> Self {
        Self::of_parts(context, parts.into_iter().map(|payload| (None, payload)))
    }

    /// Like [`Output::new`], with a consumer for each part. All parts share one commit, unless that is
    /// refused permanently.
    pub fn routed(
        context: BatchContext,
        parts: impl IntoIterator<Item = (Arc<dyn Consumer>, Payload)>,
    ) -> Self {
        let parts = parts.into_iter().map(|(to, payload)| (Some(to), payload));
        Self {
            is_atomic: true,
            ..Self::of_parts(context, parts)
        }
    }

    fn of_parts(
        context: BatchContext,
        parts: impl Iterator<Item = (Option<Arc<dyn Consumer>>, Payload)>,
    ) -> Self {
        let parts = parts.map(|(consumer, payload)| OutputPart { payload, consumer });
        Self {
            context,
            parts: parts.filter(|part| part.payload.items() > 0).collect(),
            is_atomic: false,
            checkpoint: Checkpoint::default(),
            signal: Signal::Metrics,
            refused: Vec::new(),
            has_waited: false,
            _charge: None,
        }
    }

    /// Adds the state that includes this output.
    #[must_use]
    pub fn with_checkpoint(self, checkpoint: Checkpoint) -> Self {
        Self { checkpoint, ..self }
    }

    /// Keeps memory charged until the output is durable.
    #[must_use]
    pub fn with_charge(self, charge: StateCharge) -> Self {
        let _charge = Some(charge);
        Self { _charge, ..self }
    }

    /// The items that were refused permanently, by ledger reason.
    pub fn refused(&self) -> &[(&'static str, u64)] {
        &self.refused
    }

    /// The part of the checkpoint for the next commit, or `None` if all is committed.
    fn next_checkpoint(&self) -> Option<Checkpoint> {
        let Checkpoint {
            appends,
            counters,
            effects,
        } = &self.checkpoint;
        match (self.parts.len(), &appends[..]) {
            (0, []) if counters.is_empty() && effects.is_empty() => None,
            // Together, the records may be what made the last part too large.
            (0, [first, _, ..]) => Some(Checkpoint {
                appends: vec![first.clone()],
                ..Checkpoint::default()
            }),
            (0 | 1, _) => Some(self.checkpoint.clone()),
            _ if self.is_atomic => Some(self.checkpoint.clone()),
            _ => Some(Checkpoint::default()),
        }
    }

    /// Removes what the last commit has stored.
    fn advance(&mut self) {
        if self.is_atomic {
            self.parts.truncate(1);
        }
        if self.parts.pop_front().is_none() && self.checkpoint.appends.len() > 1 {
            self.checkpoint.appends.remove(0);
        } else if self.parts.is_empty() {
            self.checkpoint = Checkpoint::default();
        }
    }
}

/// Commits the outputs of a stateful component.
pub struct OutputPath {
    ctx: ComponentContext,
    intake: Intake,
    waiting: WaitingInput,
    consumer: Arc<dyn Consumer>,
}

impl OutputPath {
    /// Creates the path of a component whose queues count its input.
    pub fn new(ctx: &ComponentContext, consumer: Arc<dyn Consumer>) -> Self {
        Self {
            ctx: ctx.clone(),
            intake: Intake::behind_backlog(ctx),
            waiting: WaitingInput::new(ctx),
            consumer,
        }
    }

    /// Creates the path of a connector, whose output the ledger counts as new items.
    pub fn generating(ctx: &ComponentContext, consumer: Arc<dyn Consumer>) -> Self {
        Self {
            intake: Intake::new(ctx).transferring(),
            ..Self::new(ctx, consumer)
        }
    }

    /// Retries [`OutputPath::try_send`] until it succeeds.
    ///
    /// # Errors
    /// The last refusal, if `stop` is cancelled first.
    pub async fn send(&self, output: &mut Output, stop: &CancellationToken) -> Result<(), Refusal> {
        while let Err(refusal) = self.try_send(output, stop).await {
            let backoff = sleep(retry_delay(&refusal));
            stop.run_until_cancelled(backoff).await.ok_or(refusal)?;
        }
        Ok(())
    }

    /// Commits the parts in order, and the checkpoint with the last. A part that is too large is
    /// halved, and one that is refused permanently is [dropped](Output::refused). `stop` ends a wait
    /// for a full queue.
    ///
    /// # Errors
    /// If the rest must be retried.
    #[boxed]
    pub async fn try_send(
        &self,
        output: &mut Output,
        stop: &CancellationToken,
    ) -> Result<(), Refusal> {
        let mut intake = self.intake.clone().waiting_until(stop.clone());
        output.context.has_waiting_source = self.waiting.is_pending(&output.context.tenant);
        if !output.context.has_waiting_source {
            intake = intake.following_sources();
        }
        let current = || self.ctx.revisions().current();
        output.context.revision.get_or_insert_with(current);
        while let Some(checkpoint) = output.next_checkpoint() {
            let Err(refusal) = self.submit(&intake, output, checkpoint).await else {
                output.advance();
                continue;
            };
            // Only separate commits show which part is at fault.
            if !refusal.is_retryable() && std::mem::take(&mut output.is_atomic) {
                continue;
            }
            // Input is acknowledged after its checkpoint, so that is never dropped.
            let Some(part) = output.parts.pop_front_if(|_| !refusal.is_retryable()) else {
                self.log_retry(output, &refusal);
                return Err(refusal);
            };

            let is_too_large = refusal.kind == RefusalKind::TooLarge;
            if is_too_large
                && let Some(halves) = part.payload.halves(output_unit(&self.ctx, &output.context))
            {
                for payload in halves.into_iter().rev() {
                    let consumer = part.consumer.clone();
                    output.parts.push_front(OutputPart { payload, consumer });
                }
            } else {
                let (tenant, signal) = (&output.context.tenant, output.signal);
                let items = part.payload.items();
                tracing::error!(component = %self.ctx.id(), %tenant, items, "dropping {signal} after a permanent error: {refusal}");
                output.refused.push((refusal.reason, items));
            }
        }
        Ok(())
    }

    async fn submit(
        &self,
        intake: &Intake,
        output: &mut Output,
        checkpoint: Checkpoint,
    ) -> Result<(), Refusal> {
        let no_items = || OtlpPayload::plain(protos::Signal::Metrics, 0, Bytes::new()).into();
        let count = if output.is_atomic { usize::MAX } else { 1 };
        let mut parts = output.parts.iter().take(count).map(|part| {
            let consumer = part.consumer.as_ref().unwrap_or(&self.consumer);
            (consumer.clone(), part.payload.clone())
        });
        let first = parts.next();
        let others = parts.collect();
        let (first, payload) = first.unwrap_or_else(|| (self.consumer.clone(), no_items()));
        let batch = Batch {
            context: output.context.clone(),
            payload,
        };
        if batch.items() > 0 {
            output.signal = batch.signal();
        }
        let consumer = CommitEffectsConsumer {
            consumer: PartConsumers { first, others },
            appends: checkpoint.appends,
            effects: checkpoint.effects,
        };

        // WAL counters can only be incremented, but they wrap around.
        let mut increments = checkpoint.counters;
        for (counter, value) in &mut increments {
            *value = value.wrapping_sub(counter.get());
        }
        let submitted = intake.submit_counting(&consumer, batch, increments);
        submitted.await.map(drop)
    }

    fn log_retry(&self, output: &mut Output, refusal: &Refusal) {
        let (component, signal) = (self.ctx.id(), output.signal);
        let tenant = output.context.tenant.clone();
        let key = QueueKey { signal, tenant };
        let outage_log = self.ctx.services().outage_log();
        if !std::mem::replace(&mut output.has_waited, true)
            && outage_log.admits_key("retry", component, &key)
        {
            tracing::warn!(%component, tenant = %key.tenant, "failed to forward {signal}; will retry: {refusal}");
        }
    }
}

/// Stages the batch of a commit, and the further parts that share it.
struct PartConsumers {
    first: Arc<dyn Consumer>,
    others: Vec<(Arc<dyn Consumer>, Payload)>,
}

impl Consumer for PartConsumers {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        if self.others.is_empty() {
            return self.first.consume(batch);
        }
        Box::pin(async move {
            let context = batch.context.clone();
            let mut staged = StagedWrites::nothing();
            staged.add_part(self.first.consume(batch).await?);
            for (consumer, payload) in &self.others {
                let (context, payload) = (context.clone(), payload.clone());
                staged.add_part(consumer.consume(Batch { context, payload }).await?);
            }
            Ok(staged)
        })
    }
}

/// The data points that a component must keep together in an output with this context.
pub fn output_unit(ctx: &ComponentContext, context: &BatchContext) -> MetricUnit {
    let current = MetricConsumers::of_component(ctx).unit();
    let revision = context.revision.as_ref();
    revision.map_or(current, |revision| revision.metric_unit().max(current))
}

/// The time until a refused output is submitted again.
pub(super) fn retry_delay(refusal: &Refusal) -> Duration {
    match refusal.kind {
        RefusalKind::Unavailable { retry_after } | RefusalKind::Throttled { retry_after } => {
            retry_after
        }
        _ => Refusal::RETRY_AFTER,
    }
}

#[cfg(test)]
mod tests;
