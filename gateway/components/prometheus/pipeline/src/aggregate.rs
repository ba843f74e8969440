//! Removes labels from counters, gauges and histograms by combining their series, per tenant and
//! across the cluster. Specific to Corten.
//!
//! Metric names stay, so queries such as `sum by (job) (rate(...))` keep working. Series that match
//! no rule are forwarded at once.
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
mod continuity;
mod input;
mod journal;
mod metrics;
mod placement;
mod presence;
mod rejoin;
mod selector;
#[cfg(test)]
mod simulation;
mod store;
mod transfer;
mod worker;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use aggregate::{RuleSet, SplitHistory, Timing};
use engine::{
    batch::{Batch, ConsumeFuture, Consumer, Payload, PrometheusPayload, Refusal, StagedWrites},
    cluster::StateTransfer,
    graph::{self, ComponentContext, ComponentError, Fanout},
    stateful::{CALL_INTERVAL, OutputPath, StatefulRuntime, TenantStates},
};
use support::clock;
use tokio_util::sync::CancellationToken;

pub use self::arguments::Arguments;
use self::{
    continuity::Continuity, input::EntryQueues, metrics::AggregateMetrics, presence::Presence,
    transfer::GroupTransfer, worker::TenantWorker,
};
use crate::{MetricsReceiver, ReceiverExports, fanout};

/// How often windows are checked and the heartbeat is written.
const TICK: Duration = Duration::from_secs(1);

/// The `prometheus.aggregate` component.
pub struct Component {
    ctx: ComponentContext,
    rules: RuleSet,
    timing: Timing,
    state: Arc<ReloadState>,
    queues: Arc<EntryQueues>,
    outputs: Fanout,
    /// `None` if this node aggregates on its own.
    transfer: Option<StateTransfer>,
    metrics: AggregateMetrics,
}

#[derive(Default)]
struct ReloadState {
    tenants: Arc<TenantStates<TenantWorker>>,
    history: SplitHistory,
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
        Ok(Self {
            rules: arguments.compile_rules()?,
            timing,
            state: ctx.reload_state(),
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
        let workers = runtime.run(stop);
        let Some(transfer) = &self.transfer else {
            aggregator.presence.resume_alone(aggregator.presence.now());
            return workers.await;
        };

        let cluster = self.ctx.services().cluster();
        let _handler = cluster.register_handler(self.ctx.id(), self.queues.clone());
        let heartbeat = Box::pin(aggregator.track_presence());
        let groups = Arc::new(GroupTransfer(runtime.clone()));
        tokio::select! {
            result = workers => result,
            _ = async { tokio::join!(Box::pin(transfer.run(groups)), heartbeat) } => Ok(()),
        }
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.split_batch(batch))
    }
}

impl Component {
    /// Queues the matched series and forwards the others, in the source's commit.
    async fn split_batch(&self, mut batch: Batch) -> Result<StagedWrites, Refusal> {
        let body = batch.payload.prometheus()?.body();
        let tenant = batch.context.tenant.as_str();
        let Some(split) =
            self.rules
                .split(tenant, body, clock::milliseconds(), &self.state.history)
        else {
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

        if !split.passed.is_empty() {
            batch.payload =
                Payload::Prometheus(PrometheusPayload::new(split.passed.into(), split.written));
            staged.add_part(self.outputs.consume(batch).await?);
        }
        Ok(staged)
    }
}
