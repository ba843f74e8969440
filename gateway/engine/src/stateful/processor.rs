//! The logic that a stateful component supplies, and the requests that it makes of its worker.

use std::{collections::VecDeque, future::ready, sync::Arc};

use bytes::Bytes;
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{InputBacklog, Outbox, Output, OutputPath, output::retry_delay};
use crate::{
    batch::{BatchContext, QueueKey, Refusal, Revision, Signal},
    cluster::OwnershipLease,
    graph::{ComponentContext, ComponentError},
    services::Services,
};

/// The logic of one instance of a stateful component. Only [`StatefulProcessor::restore`] does I/O.
pub trait StatefulProcessor: Send + Sync + 'static {
    /// The data of one tenant. If it survives reloads, it must not hold the component's context,
    /// which owns it.
    type State: Send + 'static;

    /// Whether the work may run on a blocking thread. Up to a MiB of records is then read before
    /// any is ingested.
    const IS_CPU_HEAVY: bool = false;

    /// Creates a tenant's state from what earlier runs have saved.
    ///
    /// # Errors
    /// If that cannot be read. The engine then restarts the component, as after all errors here.
    fn restore(
        &self,
        key: &QueueKey,
        queue: &wal::Queue,
    ) -> impl Future<Output = Result<Self::State, ComponentError>> + Send;

    /// Called when a worker starts. It reads all unacknowledged records again.
    fn start(&self, _state: &mut Self::State, _step: &mut Step) {}

    /// Starts each step but the last. After `false`, nothing is read, flushed, retried or sent
    /// until the next step.
    fn begin_step(&self, _state: &mut Self::State, _step: &mut Step) -> bool {
        true
    }

    /// Whether another record may be ingested. If not, a deadline, a refusal or the outbox must
    /// start another step.
    fn accepts_input(&self, _state: &mut Self::State, step: &mut Step) -> bool {
        step.refusal().is_none()
    }

    /// Adds a record to the state.
    ///
    /// # Errors
    /// If a newer version wrote the record.
    fn ingest(
        &self,
        state: &mut Self::State,
        record: QueuedRecord,
        step: &mut Step,
    ) -> Result<(), ComponentError>;

    /// When the next flush is due. It must advance with each flush and each paused step.
    fn next_deadline(&self, state: &Self::State) -> Option<Instant>;

    /// Emits outputs and acknowledges records. All earlier outputs are durable.
    ///
    /// # Errors
    /// If the component cannot continue.
    fn flush(
        &self,
        state: &mut Self::State,
        cause: FlushCause,
        step: &mut Step,
    ) -> Result<Flushed, ComponentError>;

    /// Whether the state of an idle tenant may be dropped. All its records are acknowledged.
    fn may_close(&self, _state: &Self::State) -> bool {
        true
    }

    /// At shutdown, completes once the sources that need time have ended.
    fn sources_stopped(&self) -> impl Future<Output = ()> + Send {
        ready(())
    }
}

/// A record of a component's queue.
#[derive(Debug)]
pub struct QueuedRecord {
    /// The record as it is stored.
    pub entry: wal::Entry,
    /// The context with which it was queued, including the revision.
    pub context: BatchContext,
    /// The processors that must finish it. An output must not mix the data of two revisions.
    pub revision: Arc<Revision>,
    /// The uncompressed body.
    pub body: Bytes,
}

/// Why a processor is flushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushCause {
    /// Its deadline has passed.
    Deadline,
    /// The process shuts down, the input is quiet, and records are unacknowledged.
    Drain,
    /// The instance stops. Its outputs are submitted only once.
    Stop,
    /// The outputs of a [partial](Flushed::Part) flush are durable, and nothing was ingested since.
    Continued,
}

/// Whether a flush is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flushed {
    /// It is.
    All,
    /// It continues once its outputs are durable. After a refusal, the next flush starts over.
    Part,
}

pub(super) enum Action {
    Commit(Box<Output>),
    Ack {
        position: wal::Position,
        forwarded: u64,
        dropped: Vec<(&'static str, u64)>,
    },
    DeadLetter {
        entries: Vec<wal::Entry>,
        reason: &'static str,
        message: String,
    },
}

/// A processor's view of a tenant's worker. The worker carries out its requests in order.
pub struct Step {
    services: Services,
    component: Arc<str>,
    key: QueueKey,
    queue: wal::Queue,
    pub(super) actions: VecDeque<Action>,
    /// The refusal of the first action, and the time of its retry.
    pub(super) blocked: Option<(Refusal, Instant)>,
    /// Items that were refused permanently, and are not charged to a record yet.
    refused: Vec<(Signal, &'static str, u64)>,
    /// The number of records that are read and not acknowledged.
    pub(super) unacked: u64,
    pub(super) last_read: wal::Position,
    pub(super) next_position: wal::Position,
    waker: Arc<Notify>,
    pub(super) is_stopping: bool,
    /// Between steps, the worker has it and waits for its calls.
    pub(super) outbox: Option<Box<Outbox>>,
    pub(super) lease: Option<OwnershipLease>,
}

impl Step {
    pub(super) fn new(ctx: &ComponentContext, key: &QueueKey, queue: &wal::Queue) -> Self {
        Self {
            services: ctx.services().clone(),
            component: ctx.id().clone(),
            key: key.clone(),
            queue: queue.clone(),
            actions: VecDeque::new(),
            blocked: None,
            refused: Vec::new(),
            unacked: 0,
            last_read: wal::Position::default(),
            next_position: wal::Position::default(),
            waker: Arc::default(),
            is_stopping: false,
            outbox: None,
            lease: None,
        }
    }

    /// Prepares for a new worker, which reads all unacknowledged records again.
    pub(super) fn restart(&mut self, queue: &wal::Queue) {
        let is_output = |action: &Action| matches!(action, Action::Commit(_));
        self.actions.retain(is_output);
        self.queue = queue.clone();
        self.blocked = None;
        self.unacked = 0;
        self.last_read = wal::Position::default();
        self.is_stopping = false;
    }

    /// The signal and the tenant.
    pub fn key(&self) -> &QueueKey {
        &self.key
    }

    /// The input queue.
    pub fn queue(&self) -> &wal::Queue {
        &self.queue
    }

    /// Why the oldest output is not durable yet.
    pub fn refusal(&self) -> Option<&Refusal> {
        self.blocked.as_ref().map(|(refusal, _)| refusal)
    }

    /// Whether this is the last step, which reads the records in memory as far as they are accepted.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    /// Whether all records of the queue have been read.
    pub fn is_caught_up(&self) -> bool {
        self.queue.pending_records() <= self.unacked
    }

    /// In [`StatefulProcessor::accepts_input`], the position of the record that is offered.
    pub fn next_position(&self) -> wal::Position {
        self.next_position
    }

    /// Lets another task start a step, with [`Notify::notify_one`].
    pub fn waker(&self) -> Arc<Notify> {
        self.waker.clone()
    }

    /// Queues an output.
    pub fn emit(&mut self, output: Output) {
        self.actions.push_back(Action::Commit(Box::new(output)));
    }

    /// Acknowledges a record once the earlier outputs are durable. Those contain `forwarded` of its
    /// items, which count as dropped as far as the outputs are refused permanently. `dropped` has
    /// the ledger reasons of its other items.
    pub fn ack(
        &mut self,
        position: wal::Position,
        forwarded: u64,
        dropped: &[(&'static str, u64)],
    ) {
        let dropped = dropped.iter().filter(|(_, items)| *items > 0);
        self.actions.push_back(Action::Ack {
            position,
            forwarded,
            dropped: dropped.copied().collect(),
        });
    }

    /// Moves a record to the dead letters.
    pub fn dead_letter(&mut self, entry: wal::Entry, reason: &'static str, message: &str) {
        // Consecutive letters share an fsync.
        match self.actions.back_mut() {
            Some(Action::DeadLetter {
                entries,
                reason: last_reason,
                message: last_message,
            }) if *last_reason == reason && last_message == message => entries.push(entry),
            _ => self.actions.push_back(Action::DeadLetter {
                entries: vec![entry],
                reason,
                message: message.to_owned(),
            }),
        }
    }

    /// The worker's outbox, for [`StatefulProcessor::begin_step`] and [`StatefulProcessor::ingest`]
    /// to fill. Each call that ends starts a step.
    pub fn outbox(&mut self) -> &mut Outbox {
        let create = || Box::new(Outbox::create(&self.services, &self.component, &self.key));
        self.outbox.get_or_insert_with(create)
    }

    /// Keeps a lease until the outputs of this step have been submitted.
    pub fn hold(&mut self, lease: OwnershipLease) {
        self.lease = Some(lease);
    }

    /// Carries out the actions in order, until an output is refused.
    pub(super) async fn carry_out(
        &mut self,
        backlog: &InputBacklog,
        path: &OutputPath,
        stop: &CancellationToken,
    ) -> Result<(), ComponentError> {
        while let Some(action) = self.actions.front_mut() {
            match action {
                Action::Commit(output) => {
                    if let Err(refusal) = path.try_send(output, stop).await {
                        let retry_at = Instant::now() + retry_delay(&refusal);
                        self.blocked = Some((refusal, retry_at));
                        return Ok(());
                    }
                    for (reason, items) in output.refused() {
                        self.refused.push((output.signal, reason, *items));
                    }
                }
                Action::Ack {
                    position,
                    forwarded,
                    dropped,
                } => {
                    for (_, reason, items) in &mut self.refused {
                        let charged = (*items).min(*forwarded);
                        *items -= charged;
                        *forwarded -= charged;
                        dropped.extend((charged > 0).then_some((*reason, charged)));
                    }
                    let outcome = match &dropped[..] {
                        [] => wal::Outcome::Delivered,
                        dropped => wal::Outcome::Mixed { dropped },
                    };
                    self.queue.ack(*position, outcome);
                    self.unacked = self.unacked.saturating_sub(1);
                }
                Action::DeadLetter {
                    entries,
                    reason,
                    message,
                } => {
                    let stored = backlog.dead_letter(&self.key, entries, reason, message);
                    Box::pin(stored).await?;
                    self.unacked = self.unacked.saturating_sub(entries.len() as u64);
                }
            }
            self.actions.pop_front();
        }

        self.blocked = None;
        // These are derived items, which no record contains.
        for (signal, reason, items) in self.refused.drain(..).filter(|(.., items)| *items > 0) {
            let ledger = self.services.ledger();
            ledger.count_dropped(&self.component, signal, &self.key.tenant, reason, items);
        }
        Ok(())
    }
}
