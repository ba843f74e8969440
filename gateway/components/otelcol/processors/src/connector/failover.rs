//! Sends data to the first priority level whose exporters are delivering.
//!
//! An exporter has failed when it has queued data and delivers none for `failure_timeout`, or drops
//! data at its retry limit. This is decided for each signal and tenant. See
//! [Routing and failover](../process/routing-and-failover.md).
//!
//! ```alloy
//! otelcol.connector.failover "default" {
//!     backlog = "move"
//!
//!     priority_level {
//!         traces = [otelcol.exporter.otlp.primary.input]
//!     }
//!
//!     priority_level {
//!         traces = [otelcol.exporter.otlp.secondary.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "primary" {
//!     client {
//!         endpoint = "tempo-a:4317"
//!     }
//! }
//!
//! otelcol.exporter.otlp "secondary" {
//!     client {
//!         endpoint = "tempo-b:4317"
//!     }
//! }
//! ```

mod progress;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use engine::{
    batch::{Batch, ConsumeFuture, Consumer, QueueKey, Refusal, RefusalCause, StagedWrites},
    delivery::{
        QueueAdmin, QueueContents, QueueOperation, QueueSelector, RetryPolicy, exporter_type,
    },
    graph::{self, ComponentContext, ComponentError, ConsumerHandle, ErrorContext, Health},
};
use futures::{StreamExt, future::join, stream};
use otelcol_shared::{OutputBlock, output::SignalRouter};
use parking_lot::{Mutex, MutexGuard};
use protos::Signal;
use support::{ArgumentError, component_metrics};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use self::progress::QueueProgress;

/// Queues are checked four times per `failure_timeout`, and at least this often.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(5);

const FAILURE_TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// Each move waits up to 5 seconds for requests to a hung backend, and then holds 4 MiB at a time.
const CONCURRENT_MOVES: usize = 8;

/// The exporters that have no single queue of OTLP.
const IMMOVABLE: [&str; 5] = [
    "debug",
    "loadbalancing",
    "loki",
    "prometheus",
    "prometheus_pull",
];

/// Arguments of `otelcol.connector.failover`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(crate) struct Arguments {
    /// What happens to the queue of a failed exporter: `wait` keeps it until the backend recovers,
    /// and `move` transfers it to the active level.
    #[attr(default = "wait")]
    backlog: BacklogPolicy,
    /// How long an exporter may deliver nothing before it has failed. It must be longer than the
    /// exporter's batch timeout.
    #[attr(default = "30s")]
    failure_timeout: Duration,
    /// How often a failed exporter without queued data gets one request, to test its backend.
    #[attr(default = "10m")]
    retry_interval: Duration,
    /// The levels, with the preferred one first. A level applies to the signals that it lists.
    #[block(name = "priority_level", min = 1)]
    levels: Vec<OutputBlock>,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum BacklogPolicy {
    Wait,
    Move,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.failure_timeout < FAILURE_TIMEOUT_MIN {
            return Err(ArgumentError::new(
                "failure_timeout",
                "must be at least \"100ms\"",
            ));
        }
        if self.retry_interval.is_zero() {
            return Err(ArgumentError::new(
                "retry_interval",
                "must be greater than 0",
            ));
        }

        let is_movable = |handle: &ConsumerHandle| {
            let name = handle.0.id().rsplit('/').next().unwrap_or_default();
            let kind = name
                .strip_prefix("otelcol.exporter.")
                .and_then(|rest| rest.split('.').next());
            kind.is_some_and(|kind| !IMMOVABLE.contains(&kind))
        };
        let mut outputs = Signal::ALL
            .into_iter()
            .flat_map(|signal| self.outputs(signal));
        if self.backlog == BacklogPolicy::Move
            && !outputs.all(|handles| handles.len() <= 1 && handles.iter().all(is_movable))
        {
            let message = "can be \"move\" only if each priority_level sends each signal directly to one otelcol.exporter with its own queue; put processors before this component";
            return Err(ArgumentError::new("backlog", message));
        }
        Ok(())
    }

    /// The consumers of a signal at each level.
    fn outputs(&self, signal: Signal) -> impl Iterator<Item = &Vec<ConsumerHandle>> {
        self.levels.iter().map(move |level| match signal {
            Signal::Logs => &level.logs,
            Signal::Metrics => &level.metrics,
            Signal::Traces => &level.traces,
        })
    }
}

#[derive(Default)]
struct FailoverState {
    /// The destinations that the levels lead to. Those behind processors are learned from the data.
    destinations: HashSet<String>,
    /// The queues of those destinations.
    queues: HashMap<(String, QueueKey), QueueProgress>,
    /// When an exporter without a queue last failed, by level.
    refusals: HashMap<(usize, QueueKey), Instant>,
    /// Since when all clients have disconnected before a level responded.
    unanswered: HashMap<(usize, QueueKey), Instant>,
}

/// A request that is waiting for a level. If an exporter has no queue and its clients have a shorter
/// timeout than it has, a hung backend causes only cancelled requests and never an error.
struct PendingRequest<'a> {
    connector: &'a Component,
    slot: &'a (usize, QueueKey),
    /// `None` once the level has responded.
    started: Option<Instant>,
}

impl PendingRequest<'_> {
    fn complete(&mut self) {
        self.started = None;
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        let mut state = self.connector.state();
        let Some(started) = self.started else {
            state.unanswered.remove(self.slot);
            return;
        };
        let since = *state.unanswered.entry(self.slot.clone()).or_insert(started);
        if since.elapsed() >= self.connector.arguments.failure_timeout
            && state
                .refusals
                .insert(self.slot.clone(), Instant::now())
                .is_none()
        {
            let component = self.connector.ctx.id();
            let (level, key) = self.slot;
            tracing::warn!(%component, level, signal = %key.signal, "failing over: clients time out before the backend responds");
        }
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub(crate) struct Exports {
    /// Accepts OTLP data.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.connector.failover` component.
pub(crate) struct Component {
    arguments: Arguments,
    levels: Vec<SignalRouter>,
    state: Mutex<FailoverState>,
    admin: QueueAdmin,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let handles = Signal::ALL
            .into_iter()
            .flat_map(|signal| arguments.outputs(signal))
            .flatten();
        let ids = handles.map(|handle| handle.0.id().to_string());
        let state = FailoverState {
            destinations: ids.filter(|id| exporter_type(id).is_some()).collect(),
            ..FailoverState::default()
        };
        Ok(Self {
            levels: arguments
                .levels
                .iter()
                .map(|level| level.outputs(&ctx))
                .collect(),
            state: Mutex::new(state),
            admin: QueueAdmin::new(ctx.services()),
            arguments,
            ctx,
        })
    }

    fn exports(&self) -> Exports {
        Exports {
            input: ConsumerHandle(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        // A move can take minutes, and must not delay the failover of other tenants and signals.
        let (sender, stalled) = watch::channel(Vec::new());
        let both = join(self.monitor(sender), self.move_backlogs(stalled));
        stop.run_until_cancelled(both).await;
        Ok(())
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let signal = batch.signal();
            let headers = batch.context.metadata.clone();
            let mut staged = self.route(batch).await?;
            if self.arguments.backlog == BacklogPolicy::Move
                && !headers.is_empty()
                && let Some(signal) = signal.otlp()
            {
                for exporter in self.arguments.outputs(signal).flatten() {
                    self.admin
                        .prepare_move(&mut staged, &headers, exporter.0.id());
                }
            }
            Ok(staged)
        })
    }
}

impl Component {
    fn state(&self) -> MutexGuard<'_, FailoverState> {
        self.state.lock()
    }

    /// Stages the batch at each level in turn. Staged writes name the queues that a level leads to,
    /// and have no effect unless they are returned.
    async fn route(&self, batch: Batch) -> Result<StagedWrites, Refusal> {
        let signal = batch.payload.otlp()?.signal();
        let key = QueueKey {
            signal: batch.signal(),
            tenant: batch.context.tenant.clone(),
        };

        let mut first_queued = None;
        let mut refusal = None;
        let mut skipped = Vec::new();
        for (index, level) in self.levels.iter().enumerate() {
            if level.for_signal(signal).is_empty() {
                continue;
            }
            let slot = (index, key.clone());
            if self.state().refusals.contains_key(&slot) {
                skipped.push(slot);
                continue;
            }
            match self.attempt(&slot, batch.clone()).await {
                Ok(staged) if self.admits(&staged) => return Ok(staged),
                Ok(_) => first_queued = first_queued.or(Some(level)),
                Err(error) if error.has_cause(RefusalCause::BackendUnavailable) => {
                    if self
                        .ctx
                        .services()
                        .outage_log()
                        .admits_key("failover", self.ctx.id(), &key)
                    {
                        tracing::warn!(component = %self.ctx.id(), level = index, %signal, "failing over: {error}");
                    }
                    self.state().refusals.insert(slot, Instant::now());
                    refusal = Some(error);
                }
                Err(error) => return Err(error),
            }
        }

        // Every level has failed. A queue still keeps the data safe.
        if let Some(level) = first_queued {
            return level.consume(batch).await;
        }
        for slot in skipped {
            match self.attempt(&slot, batch.clone()).await {
                Ok(staged) => {
                    self.state().refusals.remove(&slot);
                    return Ok(staged);
                }
                Err(error) => refusal = Some(error),
            }
        }
        match refusal {
            Some(refusal) => Err(refusal),
            // No level lists the signal, so this counts the items as `no_output`.
            None => self.levels[0].consume(batch).await,
        }
    }

    async fn attempt(
        &self,
        slot: &(usize, QueueKey),
        batch: Batch,
    ) -> Result<StagedWrites, Refusal> {
        let mut request = PendingRequest {
            connector: self,
            slot,
            started: Some(Instant::now()),
        };
        let result = self.levels[slot.0].consume(batch).await;
        request.complete();
        result
    }

    /// Whether every queue of these writes works or is due for a test.
    fn admits(&self, staged: &StagedWrites) -> bool {
        let mut state = self.state();
        let now = Instant::now();
        let queues = staged
            .appends
            .iter()
            .filter_map(|(queue, _)| QueueKey::parse(queue.name()));
        let queues: Vec<_> = queues
            .filter(|(destination, _)| exporter_type(destination).is_some())
            .map(|(destination, key)| (destination.to_owned(), key))
            .collect();
        let mut known = queues.iter().filter_map(|queue| state.queues.get(queue));
        if !known.all(|progress| progress.admits(now, self.arguments.retry_interval)) {
            return false;
        }
        for queue in queues {
            if let Some(progress) = state.queues.get_mut(&queue) {
                progress.record_request(now);
            }
            state.destinations.insert(queue.0);
        }
        true
    }

    async fn monitor(&self, stalled: watch::Sender<Vec<QueueContents>>) {
        let help = "Number of failed combinations of exporter, signal and tenant";
        let failed = component_metrics::gauge(&self.ctx, "corten_failover_failed_outputs", help);
        // Data is parked only while its backend accepts other data.
        let unparked = QueueSelector {
            parked: Some(false),
            ..QueueSelector::default()
        };
        let mut revision = None;
        loop {
            self.expire_failures();
            let previous =
                std::mem::replace(&mut revision, self.ctx.services().ledger().idle_revision());
            let is_unchanged = revision.is_some() && revision == previous;
            stalled.send_replace(if is_unchanged {
                Vec::new()
            } else {
                self.observe(self.admin.list(&unparked))
            });
            failed.set(self.failed_outputs() as i64);
            sleep(CHECK_INTERVAL_MAX.min(self.arguments.failure_timeout / 4)).await;
        }
    }

    async fn move_backlogs(&self, mut stalled: watch::Receiver<Vec<QueueContents>>) {
        while stalled.changed().await.is_ok() {
            let queues = stalled.borrow().clone();
            let mut health = Health::healthy("monitoring exporters");
            let moves: Vec<_> = queues
                .into_iter()
                .map(|queue| self.move_backlog(queue))
                .collect();
            let mut moves = stream::iter(moves).buffer_unordered(CONCURRENT_MOVES);
            while let Some(result) = moves.next().await {
                if let Err(error) = result {
                    health = Health::unhealthy(error);
                }
            }
            self.ctx.report(health);
            // A list from before the end of the moves is outdated.
            stalled.mark_unchanged();
        }
    }

    async fn move_backlog(&self, queue: QueueContents) -> Result<(), ComponentError> {
        let Some(to) = self.move_target(&queue) else {
            return Ok(());
        };
        let selector = QueueSelector {
            component: Some(engine::batch::exact_name(&queue.destination)),
            signal: Some(queue.key.signal),
            tenant: Some(queue.key.tenant.to_string()),
            parked: None,
        };
        let moved = self
            .admin
            .apply(&selector, &QueueOperation::Move { to })
            .await;
        moved
            .map(drop)
            .with_context(|| format!("failed to move the backlog of {}", queue.destination))
    }

    fn failed_outputs(&self) -> usize {
        let state = self.state();
        state.refusals.len()
            + state
                .queues
                .values()
                .filter(|queue| queue.has_failed())
                .count()
    }

    /// Expires the failures of levels without a queue.
    fn expire_failures(&self) {
        let mut state = self.state();
        let now = Instant::now();
        state
            .refusals
            .retain(|_, since| now - *since < self.arguments.retry_interval);
        let expiry = self
            .arguments
            .failure_timeout
            .saturating_mul(2)
            .saturating_add(self.arguments.retry_interval);
        state.unanswered.retain(|_, since| now - *since < expiry);
    }

    /// Updates the state from the node's queues, and returns those whose data is stalled.
    fn observe(&self, mut queues: Vec<QueueContents>) -> Vec<QueueContents> {
        let mut state = self.state();
        let now = Instant::now();
        let mut previous = std::mem::take(&mut state.queues);
        queues.retain(|queue| state.destinations.contains(&queue.destination));
        queues.retain(|QueueContents { destination, key, stats, .. }| {
            let id = (destination.clone(), key.clone());
            let mut progress = previous.remove(&id).unwrap_or_default();
            let had_failed = progress.has_failed();
            let reasons = [RetryPolicy::DISABLED, RetryPolicy::EXPIRED].into_iter();
            let abandoned = reasons.filter_map(|reason| stats.dropped.get(reason)).sum();
            let is_stalled = progress.observe(stats.items, stats.delivered, abandoned, now, self.arguments.failure_timeout);
            let component = self.ctx.id();
            let QueueKey { signal, tenant } = key;
            let may_log = |event| self.ctx.services().outage_log().admits_key(event, destination, key);
            match (had_failed, progress.has_failed()) {
                (false, true) if may_log("failover") => tracing::warn!(%component, %destination, %signal, %tenant, "exporter is not delivering; failing over"),
                (true, false) if may_log("failback") => tracing::info!(%component, %destination, %signal, %tenant, "exporter recovered; failing back"),
                _ => {}
            }
            state.queues.insert(id, progress);
            is_stalled
        });
        queues
    }

    /// The exporter that receives the backlog of a stalled queue.
    fn move_target(&self, queue: &QueueContents) -> Option<String> {
        let handles = self.arguments.outputs(queue.key.signal.otlp()?).flatten();
        let exporters: Vec<String> = handles.map(|handle| handle.0.id().to_string()).collect();
        if self.arguments.backlog == BacklogPolicy::Wait || !exporters.contains(&queue.destination)
        {
            return None;
        }
        let state = self.state();
        let now = Instant::now();
        // The exporter may have recovered while other backlogs were moving.
        let source = (queue.destination.clone(), queue.key.clone());
        if !state.queues.get(&source)?.has_failed() {
            return None;
        }
        // If all others have failed too, the backlog itself tests them, because no request may arrive.
        [Duration::MAX, self.arguments.retry_interval]
            .into_iter()
            .find_map(|interval| {
                let admits = |exporter: &&String| {
                    let progress = state.queues.get(&((*exporter).clone(), queue.key.clone()));
                    **exporter != queue.destination
                        && progress.is_none_or(|progress| progress.admits(now, interval))
                };
                exporters.iter().find(admits).cloned()
            })
    }
}
