//! Removes labels from counters, gauges and histograms by combining their series, per tenant and
//! across the cluster. Specific to Corten.
//!
//! Metric names stay, so queries such as `sum by (job) (rate(...))` keep working. Series that match
//! no rule are forwarded at once. An output that would have the same labels as one of its inputs
//! gets the label `corten_aggregated="true"`.
//!
//! ```alloy
//! prometheus.aggregate "apps" {
//!     rule {
//!         match   = `{__name__=~"http_request_duration_seconds.*"}`
//!         type    = "histogram"
//!         without = ["instance", "pod"]
//!     }
//!
//!     forward_to = [prometheus.remote_write.default.receiver]
//! }
//!
//! prometheus.remote_write "default" {
//!     endpoint {
//!         url = "http://mimir:9009/api/v1/push"
//!     }
//! }
//! ```

mod arguments;
mod census;
mod continuity;
mod input;
mod journal;
mod metrics;
mod placement;
mod prediction;
mod presence;
mod rejoin;
mod revisions;
mod selector;
#[cfg(test)]
mod simulation;
mod store;
mod transfer;
mod transition;
mod worker;

use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use aggregate::{RuleSet, SplitHistory, Timing};
use engine::{
    batch::{Batch, ConsumeFuture, Consumer, Payload, PrometheusPayload, Refusal, StagedWrites},
    cluster::StateTransfer,
    graph::{self, ComponentContext, ComponentError, Fanout, QueueRevisions},
    stateful::{CALL_INTERVAL, OutputPath, StatefulRuntime, TenantStates},
};
use parking_lot::Mutex;
use support::{clock, recent_series::RecentSeries};
use tokio_util::sync::CancellationToken;

pub use self::{
    arguments::{AggregationSettings, Arguments, decode_rule},
    prediction::{find_consuming_rule, find_running_rules},
};
use self::{
    census::RuleCensus, continuity::Continuity, input::EntryQueues, metrics::AggregateMetrics,
    presence::Presence, transfer::GroupTransfer, transition::RuleTransition, worker::TenantWorker,
};
use crate::{MetricsReceiver, ReceiverExports, fanout};

/// How often windows are checked and the heartbeat is written.
const TICK: Duration = Duration::from_secs(1);

/// The `prometheus.aggregate` component.
pub struct Component {
    ctx: ComponentContext,
    rules: Arc<RuleSet>,
    /// Set for a few minutes after a change of the rules.
    transition: Mutex<Option<Arc<RuleTransition>>>,
    /// Whether this is the first instance, on a node that has already been forwarding series.
    may_replace_series: bool,
    timing: Timing,
    state: Arc<ReloadState>,
    queues: Arc<EntryQueues>,
    outputs: Fanout,
    revisions: Arc<QueueRevisions>,
    /// `None` if this node aggregates on its own.
    transfer: Option<StateTransfer>,
    metrics: AggregateMetrics,
}

#[derive(Default)]
struct ReloadState {
    tenants: Arc<TenantStates<TenantWorker>>,
    history: SplitHistory,
    census: Arc<RuleCensus>,
    /// The instance that started last.
    running: Mutex<Weak<Component>>,
    presence: OnceLock<Arc<Presence>>,
}

/// What the workers and the state transfer of a running component share.
struct Aggregator {
    component: Arc<Component>,
    continuity: Continuity,
    presence: Arc<Presence>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = ReceiverExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let services = ctx.services();
        let is_clustered = arguments.is_clustered() && services.cluster().is_clustered();
        let mut timing = arguments.timing();
        if is_clustered {
            // A sample that reached the cluster in time must not become late in an outbox.
            timing.delay += CALL_INTERVAL.as_millis() as i64;
        }
        let rules = arguments.compile_rules()?;
        let state = ctx.reload_state::<ReloadState>();
        let previous = state.running.lock().upgrade();
        Ok(Self {
            may_replace_series: previous.is_none() && RecentSeries::new(&ctx).exist_on_node(),
            transition: Mutex::new(
                previous.and_then(|it| RuleTransition::from_instance(&it, &rules)),
            ),
            rules: Arc::new(rules),
            timing,
            state,
            revisions: ctx.revisions(),
            queues: Arc::new(EntryQueues::new(&ctx)),
            outputs: fanout(&arguments.forward_to).for_component(&ctx),
            transfer: is_clustered
                .then(|| StateTransfer::new(services.cluster(), services.metrics(), ctx.id())),
            metrics: AggregateMetrics::new(&ctx),
            ctx,
        })
    }

    fn exports(&self) -> ReceiverExports {
        ReceiverExports {
            receiver: MetricsReceiver(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let stored = Presence::open(self.ctx.services().wal(), self.ctx.id())?;
        let presence = self.state.presence.get_or_init(|| Arc::new(stored)).clone();
        presence.set_delay(self.timing.delay);

        let aggregator = Aggregator {
            component: self.clone(),
            continuity: Continuity::open(&self.ctx, self.rules.ids())?,
            presence,
        };
        *self.state.running.lock() = Arc::downgrade(&self);
        let cluster = self.ctx.services().cluster();
        let has_peers = self.transfer.is_some() && !cluster.active_peers().is_empty();
        let census = &self.state.census;
        census.start(self.rules.ids(), &aggregator.continuity, has_peers);
        if self.may_replace_series {
            aggregator.begin_first_transition()?;
        }

        let backlog = self.queues.backlog.clone();
        let output = OutputPath::new(&self.ctx, Arc::new(self.outputs.clone()));
        let runtime = StatefulRuntime::new(&self.ctx, aggregator, backlog, output);
        let runtime = Arc::new(runtime.keeping(self.state.tenants.clone()));
        // Open windows need a worker even if their tenant sends nothing more.
        for key in journal::list_queues(&self.ctx) {
            if let Err(refusal) = runtime.backlog().open(&key).await {
                tracing::warn!(component = %self.ctx.id(), tenant = %key.tenant, "failed to resume aggregation: {refusal}");
            }
        }

        let aggregator = runtime.processor();
        if self.transfer.is_none() {
            aggregator.presence.resume_alone(aggregator.presence.now());
        }
        tokio::select! {
            biased;
            () = Box::pin(self.join_cluster(&runtime)) => {}
            () = aggregator.expire_transition() => {}
            result = runtime.run(stop) => result?,
        }
        if self.is_removed() {
            // If the component returns, its rules are new.
            Continuity::open(&self.ctx, &[])?;
        }
        Ok(())
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.split_batch(batch))
    }
}

impl Component {
    /// Serves the other members, if there are any. Never returns.
    async fn join_cluster(&self, runtime: &Arc<StatefulRuntime<Aggregator>>) {
        let Some(transfer) = &self.transfer else {
            return std::future::pending().await;
        };
        let cluster = self.ctx.services().cluster();
        let _handler = cluster.register_handler(self.ctx.id(), self.queues.clone());
        tokio::join!(
            Box::pin(census::track_members(runtime)),
            Box::pin(transfer.run(Arc::new(GroupTransfer(runtime.clone())))),
            Box::pin(runtime.processor().track_presence()),
        );
    }

    /// Whether a reload has removed the component, which runs until its queues are empty.
    fn is_removed(&self) -> bool {
        let configured = self.ctx.services().configured();
        configured.generation() > 0 && !configured.contains(self.ctx.id())
    }

    /// Whether it is removed, and no other member can send it more input.
    fn is_retired(&self) -> bool {
        self.is_removed() && !self.state.census.has_peer_rules()
    }

    /// Queues the matched series and forwards the others, in the source's commit.
    async fn split_batch(&self, mut batch: Batch) -> Result<StagedWrites, Refusal> {
        let body = batch.payload.prometheus()?.body().clone();
        let tenant = batch.context.tenant.as_str();
        let (rules, now, history) = (&self.rules, clock::milliseconds(), &self.state.history);
        let transition = self.transition.lock().clone();
        let (split, consumed) = match &transition {
            Some(it) => rules.split_after_change(&it.earlier, tenant, &body, now, history),
            None => (rules.split(tenant, &body, now, history), Vec::new()),
        };
        let Some(split) = split else {
            return self.outputs.consume(batch).await;
        };

        let entries = split.entries;
        let memory = self.ctx.working_memory(&batch);
        memory.attach(&mut batch.context, entries.body.len() + split.passed.len())?;
        let mut staged = self
            .queues
            .stage(&batch.context, entries.body.into(), entries.items)
            .await?;
        staged
            .reservations
            .extend(batch.context.reservation.clone());

        if let Some(transition) = transition
            && let Some(markers) =
                Box::pin(transition.end_series(self, &batch.context, &consumed)).await
        {
            staged.add_part(markers);
        }
        if !split.passed.is_empty() {
            batch.payload =
                Payload::Prometheus(PrometheusPayload::new(split.passed.into(), split.written));
            staged.add_part(self.outputs.consume(batch).await?);
        }
        Ok(staged)
    }
}
