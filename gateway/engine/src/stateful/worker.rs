//! The loop that reads one queue: ingest, flush, retry, drain at shutdown and close when idle.

use std::{future::pending, pin::pin, sync::Arc, time::Duration};

use tokio::{
    task::{JoinError, yield_now},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    FlushCause, Outbox, QueuedRecord, StatefulProcessor, StatefulRuntime, Step,
    runtime::LockedTenant,
};
use crate::{
    batch::{QueueKey, Refusal, RequestMetadata, Revision, UNLOADABLE_REVISION},
    delivery::plain_length_of,
    graph::{ComponentError, QueueRevisions, RevisionError},
};

/// The uncompressed bytes after which a step stops reading.
const STEP_BYTES: usize = 1 << 20;

struct Worker<'a, P: StatefulProcessor> {
    runtime: &'a Arc<StatefulRuntime<P>>,
    key: &'a QueueKey,
    stop: &'a CancellationToken,
    revisions: Arc<QueueRevisions>,
    reader: wal::Reader,
    /// A record that has been read and not ingested.
    next: Option<wal::Entry>,
    outbox: Option<Box<Outbox>>,
}

/// What a worker waits for after a step.
struct NextStep {
    deadline: Option<Instant>,
    has_input: bool,
    can_drain: bool,
}

/// Runs until `stop` is cancelled, or until the queue is `idle` and its state can be dropped.
pub(super) async fn run_worker<P: StatefulProcessor>(
    runtime: &Arc<StatefulRuntime<P>>,
    key: &QueueKey,
    queue: wal::Queue,
    stop: &CancellationToken,
    idle: &CancellationToken,
) -> Result<(), ComponentError> {
    // A worker that starts after the stop still flushes, unless it would have to wait.
    let mut tenant = tokio::select! {
        biased;
        tenant = runtime.lock(key, &queue) => tenant?,
        () = stop.cancelled() => return Ok(()),
    };
    tenant.guard.step.restart(&queue);
    let (tenant, ()) = tenant.offload(usize::MAX, P::start).await?;
    let changed = tenant.guard.changed.clone();
    drop(tenant);

    let mut worker = Worker {
        runtime,
        key,
        stop,
        revisions: runtime.ctx.revisions(),
        reader: queue.reader()?,
        next: None,
        outbox: None,
    };
    let mut timer = pin!(sleep(Duration::ZERO));
    let mut stopped = pin!(stop.cancelled());
    let mut idled = pin!(idle.cancelled());
    let mut is_idle = false;
    let mut is_drain_due = false;

    while !stop.is_cancelled() {
        let is_draining = std::mem::take(&mut is_drain_due);
        let Some(next) = worker.step(is_draining, is_idle).await? else {
            return Ok(());
        };
        if let Some(deadline) = next.deadline.filter(|time| *time != timer.deadline()) {
            timer.as_mut().reset(deadline);
        }

        tokio::select! {
            biased;
            () = &mut stopped => {}
            delivered = next_delivery(worker.outbox.as_deref_mut()) => delivered?,
            entry = worker.reader.next(), if worker.next.is_none() => worker.next = Some(entry?),
            () = yield_now(), if next.has_input => {}
            () = &mut timer, if next.deadline.is_some() => {}
            () = changed.notified() => {}
            () = drain_due(runtime), if next.can_drain => is_drain_due = true,
            () = &mut idled, if !is_idle => is_idle = true,
        }
    }
    worker.last_step().await
}

impl<P: StatefulProcessor> Worker<'_, P> {
    /// Returns `None` if the state of an idle tenant was dropped.
    async fn step(
        &mut self,
        is_drain_due: bool,
        is_idle: bool,
    ) -> Result<Option<NextStep>, ComponentError> {
        let mut tenant = self.lock().await?;
        let is_active = tenant.call(P::begin_step);
        if is_active {
            let has_read;
            (tenant, has_read) = self.read(tenant).await?;
            let step = &mut tenant.guard.step;
            if let Some(outbox) = &mut step.outbox {
                outbox.send(|_| RequestMetadata::default());
            }
            let retry_at = step.blocked.as_ref().map(|(_, time)| *time);
            if retry_at.is_none_or(|time| time <= Instant::now()) {
                tenant.commit(self.stop).await?;
            }

            let deadline = self.runtime.processor().next_deadline(&tenant.guard.state);
            if is_drain_due && !has_read {
                tenant = tenant.flush(FlushCause::Drain, self.stop).await?;
            } else if deadline.is_some_and(|time| time <= Instant::now()) {
                tenant = tenant.flush(FlushCause::Deadline, self.stop).await?;
            }
        }

        let has_input = is_active && self.next.as_ref().is_some_and(|it| tenant.accepts(it));
        self.outbox = tenant.guard.step.outbox.take();
        tenant.guard.step.lease = None;

        let (processor, state, step) = (
            self.runtime.processor(),
            &tenant.guard.state,
            &tenant.guard.step,
        );
        let is_finished = step.unacked == 0 && step.actions.is_empty() && self.next.is_none();
        // The stop also cancels the idle token.
        if is_idle
            && is_finished
            && !self.stop.is_cancelled()
            && processor.may_close(state)
            && tenant.close(self.key)
        {
            return Ok(None);
        }
        Ok(Some(NextStep {
            deadline: match &step.blocked {
                Some((_, retry_at)) if is_active => Some(*retry_at),
                _ => processor.next_deadline(state),
            },
            has_input,
            can_drain: step.unacked > 0 && step.blocked.is_none(),
        }))
    }

    /// Records whose outputs are refused now stay in the WAL.
    async fn last_step(&mut self) -> Result<(), ComponentError> {
        let mut tenant = self.lock().await?;
        tenant.guard.step.is_stopping = true;
        let mut has_read = true;
        while has_read {
            (tenant, has_read) = self.read(tenant).await?;
        }
        tenant.commit(self.stop).await?;
        tenant = tenant.flush(FlushCause::Stop, self.stop).await?;
        tenant.guard.step.outbox = None;
        Ok(())
    }

    async fn lock(&mut self) -> Result<LockedTenant<P>, ComponentError> {
        let queue = self.reader.queue().clone();
        let mut tenant = self.runtime.lock(self.key, &queue).await?;
        tenant.guard.step.outbox = self.outbox.take();
        Ok(tenant)
    }

    /// Ingests records that are in memory, and returns whether there were any.
    async fn read(
        &mut self,
        mut tenant: LockedTenant<P>,
    ) -> Result<(LockedTenant<P>, bool), ComponentError> {
        if self.next.is_none() {
            self.next = self.reader.try_next()?;
        }
        let unacked = tenant.guard.step.unacked;
        let mut deferred = Vec::new();
        let mut bytes = 0;
        while bytes < STEP_BYTES
            && let Some(entry) = self.next.take_if(|entry| tenant.accepts(entry))
        {
            let revision = match find_revision(&self.revisions, &entry, self.stop).await {
                Ok(revision) => Ok(revision),
                Err(error @ RevisionError::Unloadable(_)) => Err(error),
                Err(RevisionError::Unavailable(_)) => {
                    self.next = Some(entry);
                    let backoff = sleep(Refusal::RETRY_AFTER);
                    self.stop.run_until_cancelled(backoff).await;
                    break;
                }
            };
            self.next = self.reader.try_next()?;
            bytes += plain_length_of(&entry.record) as usize;
            tenant.guard.step.unacked += 1;
            tenant.guard.step.last_read = entry.position;
            match revision {
                Ok(revision) if P::IS_CPU_HEAVY => deferred.push((entry, revision)),
                Ok(revision) => {
                    tenant.call(|_, state, step| {
                        ingest(self.runtime, entry, revision, state, step)
                    })?;
                }
                Err(error) => {
                    let step = &mut tenant.guard.step;
                    step.dead_letter(entry, UNLOADABLE_REVISION, &error.to_string());
                }
            }
        }

        if !deferred.is_empty() {
            let runtime = self.runtime.clone();
            let ingested = tenant.offload(bytes, move |_, state, step| {
                let mut entries = deferred.into_iter();
                entries.try_for_each(|(entry, revision)| {
                    ingest(&runtime, entry, revision, state, step)
                })
            });
            let result;
            (tenant, result) = ingested.await?;
            result?;
        }
        let has_read = tenant.guard.step.unacked > unacked;
        Ok((tenant, has_read))
    }
}

async fn find_revision(
    revisions: &QueueRevisions,
    entry: &wal::Entry,
    stop: &CancellationToken,
) -> Result<Arc<Revision>, RevisionError> {
    // A marker has no data that processors could change.
    if entry.record.items == 0 {
        return Ok(revisions.current());
    }
    // A rebuild can wait for the reload that waits for this worker.
    tokio::select! {
        biased;
        revision = revisions.of_entry(entry) => revision,
        () = stop.cancelled() => Err(RevisionError::Unavailable("the component is stopping".into())),
    }
}

fn ingest<P: StatefulProcessor>(
    runtime: &StatefulRuntime<P>,
    entry: wal::Entry,
    revision: Arc<Revision>,
    state: &mut P::State,
    step: &mut Step,
) -> Result<(), ComponentError> {
    let (mut context, body) = runtime.backlog().read(step.key(), &entry.record)?;
    context.revision = Some(revision.clone());
    let record = QueuedRecord {
        entry,
        context,
        revision,
        body,
    };
    runtime.processor().ingest(state, record, step)
}

/// Waits until a call of the outbox ends or is due.
async fn next_delivery(outbox: Option<&mut Outbox>) -> Result<(), JoinError> {
    match outbox {
        Some(outbox) => outbox.next_delivered().await.map(drop),
        None => pending().await,
    }
}

async fn drain_due<P: StatefulProcessor>(runtime: &StatefulRuntime<P>) {
    let shutdown = runtime.ctx.services().shutdown();
    shutdown.draining().await;
    runtime.processor().sources_stopped().await;
    shutdown.flush_due().await;
}
