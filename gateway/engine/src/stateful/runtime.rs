//! Keeps the state of each tenant behind a lock, and carries out the requests of its processor.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use tokio::{
    sync::{Mutex as AsyncMutex, Notify, OwnedMappedMutexGuard, OwnedMutexGuard},
    task::yield_now,
};
use tokio_util::sync::CancellationToken;

use super::{
    FlushCause, Flushed, InputBacklog, OutputPath, StatefulProcessor, Step, worker::run_worker,
};
use crate::{
    batch::{QueueKey, Refusal, offload},
    graph::{ComponentContext, ComponentError},
};

pub(super) struct TenantState<S> {
    pub(super) state: S,
    pub(super) step: Step,
    /// Wakes the worker after a change from outside.
    pub(super) changed: Arc<Notify>,
}

/// Empty until the state has been restored.
type TenantSlot<S> = Arc<AsyncMutex<Option<TenantState<S>>>>;

/// The states of all tenants, with the outputs that are not durable yet.
pub struct TenantStates<S>(Mutex<HashMap<QueueKey, TenantSlot<S>>>);

impl<S> Default for TenantStates<S> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<S> TenantStates<S> {
    /// Whether all states meet a condition. One that is in use or has pending outputs does not.
    pub fn all(&self, condition: impl Fn(&S) -> bool) -> bool {
        let is_met = |it: &TenantState<S>| it.step.actions.is_empty() && condition(&it.state);
        let slots = self.0.lock();
        let mut slots = slots.values();
        slots.all(|slot| {
            slot.try_lock()
                .is_ok_and(|it| it.as_ref().is_some_and(is_met))
        })
    }

    pub(super) fn keys(&self) -> Vec<QueueKey> {
        self.0.lock().keys().cloned().collect()
    }
}

/// Runs a [`StatefulProcessor`] on the queues of its component.
pub struct StatefulRuntime<P: StatefulProcessor> {
    pub(super) ctx: ComponentContext,
    processor: P,
    backlog: Arc<InputBacklog>,
    output: OutputPath,
    pub(super) states: Arc<TenantStates<P::State>>,
    keeps_states: bool,
}

impl<P: StatefulProcessor> StatefulRuntime<P> {
    /// Creates a runtime in which each worker restores its state.
    pub fn new(
        ctx: &ComponentContext,
        processor: P,
        backlog: Arc<InputBacklog>,
        output: OutputPath,
    ) -> Self {
        Self {
            ctx: ctx.clone(),
            processor,
            backlog,
            output,
            states: Arc::default(),
            keeps_states: false,
        }
    }

    /// Keeps the states and their refused outputs in `states`, for the next instance.
    #[must_use]
    pub fn keeping(self, states: Arc<TenantStates<P::State>>) -> Self {
        Self {
            states,
            keeps_states: true,
            ..self
        }
    }

    /// The component's logic.
    pub fn processor(&self) -> &P {
        &self.processor
    }

    /// The component's queues.
    pub fn backlog(&self) -> &Arc<InputBacklog> {
        &self.backlog
    }

    /// Runs a worker for each queue until `stop` is cancelled.
    ///
    /// # Errors
    /// If a worker fails. The runtime can then be run again.
    pub async fn run(self: &Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let work = |key, queue, idle| self.clone().run_queue(key, queue, stop.clone(), idle);
        self.backlog.run(stop.clone(), work).await
    }

    /// Runs the worker of one queue, for a component that calls [`InputBacklog::run`] itself because
    /// another signal has its own loop. `idle` is the token of that worker.
    ///
    /// # Errors
    /// If the worker fails.
    pub async fn run_queue(
        self: Arc<Self>,
        key: QueueKey,
        queue: wal::Queue,
        stop: CancellationToken,
        idle: CancellationToken,
    ) -> Result<(), ComponentError> {
        // The previous worker may have been aborted.
        self.discard_unless_kept(&key);
        let result = run_worker(&self, &key, queue, &stop, &idle).await;
        self.discard_unless_kept(&key);
        result
    }

    fn discard_unless_kept(&self, key: &QueueKey) {
        if !self.keeps_states {
            self.states.0.lock().remove(key);
        }
    }

    /// Changes a tenant's [kept](StatefulRuntime::keeping) state from outside its worker, and commits
    /// what that emits.
    ///
    /// # Errors
    /// A retryable refusal, if the change failed or is not durable yet.
    pub async fn update(
        self: &Arc<Self>,
        key: &QueueKey,
        change: impl FnOnce(&P, &mut P::State, &mut Step) -> Result<(), ComponentError> + Send,
    ) -> Result<(), Refusal> {
        let refuse = |error: ComponentError| Refusal::unavailable("peer", error.to_string());
        let queue = self.backlog.open(key).await?;
        let mut tenant = self.lock(key, &queue).await.map_err(refuse)?;
        // An idle tenant can be released until its state is locked.
        self.backlog.open(key).await?;

        tenant.guard.changed.notify_one();
        tenant.call(change).map_err(refuse)?;
        let stop = CancellationToken::new();
        tenant.commit(&stop).await.map_err(refuse)?;
        tenant.guard.step.refusal().cloned().map_or(Ok(()), Err)
    }

    /// Locks a tenant's state, and restores it on first use.
    pub(super) async fn lock(
        self: &Arc<Self>,
        key: &QueueKey,
        queue: &wal::Queue,
    ) -> Result<LockedTenant<P>, ComponentError> {
        let slot = self.states.0.lock().entry(key.clone()).or_default().clone();
        let mut slot = slot.lock_owned().await;
        loop {
            slot = match OwnedMutexGuard::try_map(slot, Option::as_mut) {
                Ok(guard) => {
                    let runtime = self.clone();
                    return Ok(LockedTenant { runtime, guard });
                }
                Err(empty) => empty,
            };
            // Boxed, because this rare wait would enlarge the future of every step.
            let state = Box::pin(self.processor.restore(key, queue)).await?;
            let step = Step::new(&self.ctx, key, queue);
            *slot = Some(TenantState {
                state,
                changed: step.waker(),
                step,
            });
        }
    }
}

/// Exclusive access to a tenant's state. It is passed by value to move to a blocking thread.
pub(super) struct LockedTenant<P: StatefulProcessor> {
    runtime: Arc<StatefulRuntime<P>>,
    pub(super) guard: OwnedMappedMutexGuard<Option<TenantState<P::State>>, TenantState<P::State>>,
}

impl<P: StatefulProcessor> LockedTenant<P> {
    pub(super) fn call<R>(&mut self, work: impl FnOnce(&P, &mut P::State, &mut Step) -> R) -> R {
        let TenantState { state, step, .. } = &mut *self.guard;
        work(&self.runtime.processor, state, step)
    }

    pub(super) fn accepts(&mut self, entry: &wal::Entry) -> bool {
        self.guard.step.next_position = entry.position;
        self.call(P::accepts_input)
    }

    /// Like [`LockedTenant::call`], on a blocking thread if the processor and `bytes` warrant it.
    pub(super) async fn offload<R: Send + 'static>(
        mut self,
        bytes: usize,
        work: impl FnOnce(&P, &mut P::State, &mut Step) -> R + Send + 'static,
    ) -> Result<(Self, R), ComponentError> {
        let bytes = if P::IS_CPU_HEAVY { bytes } else { 0 };
        let work = move || {
            let result = self.call(work);
            (self, result)
        };
        Ok(offload(bytes, work).await?)
    }

    /// Flushes until the processor has finished, or an output is refused.
    pub(super) async fn flush(
        mut self,
        mut cause: FlushCause,
        stop: &CancellationToken,
    ) -> Result<Self, ComponentError> {
        while self.guard.step.blocked.is_none() {
            let flushed;
            (self, flushed) = self
                .offload(usize::MAX, move |processor, state, step| {
                    processor.flush(state, cause, step)
                })
                .await?;
            let flushed = flushed?;
            self.commit(stop).await?;
            if flushed == Flushed::All {
                break;
            }
            cause = FlushCause::Continued;
            yield_now().await;
        }
        Ok(self)
    }

    /// Carries out the queued actions in order, until an output is refused.
    pub(super) async fn commit(&mut self, stop: &CancellationToken) -> Result<(), ComponentError> {
        let runtime = &*self.runtime;
        let step = &mut self.guard.step;
        step.carry_out(&runtime.backlog, &runtime.output, stop)
            .await
    }

    /// Drops the state unless another task waits for it, and returns whether it did.
    pub(super) fn close(&self, key: &QueueKey) -> bool {
        let mut slots = self.runtime.states.0.lock();
        // The map and this guard have one reference each.
        let is_unused = slots.get(key).is_some_and(|it| Arc::strong_count(it) == 2);
        is_unused && slots.remove(key).is_some()
    }
}
