//! Sends logs to one of two outputs, by the decision for their trace.
//!
//! ```text
//! logs -+- without a trace ID ---------------------------> other_logs_to
//!       `- queue -- wait --> lookup: this node, owners -+-> output.logs
//!                                                       `-> other_logs_to
//! ```

mod arrivals;
mod history;
mod release;
mod worker;

use std::{convert::Infallible, future::pending, sync::Arc, time::Duration};

use bytes::Bytes;
use engine::{
    batch::{Batch, Consumer, OtlpPayload, QueueKey, Refusal, StagedWrites},
    graph::{ComponentContext, ComponentError, Fanout},
    stateful::{OutputPath, StatefulRuntime},
    trace_tracker::{TraceId, log_trace_id},
};
use protos::{LogRecord, Signal, SplitGranularity};
use tokio_util::sync::CancellationToken;

use self::{history::ReleaseHistory, worker::LogFollower};
use super::{metrics::LogMetrics, worker::SharedState};

/// How much longer than `decision_wait` logs wait. SDKs export spans every five seconds, and a
/// cluster takes a few more to route and decide them.
pub(super) const EXTRA_WAIT: Duration = Duration::from_secs(10);

/// The ledger reason of the other logs if `other_logs_to` is empty.
const NOT_SAMPLED: &str = "not_sampled";

#[derive(Clone)]
pub(super) struct LogOutputs {
    pub(super) sampled: Fanout,
    pub(super) other: Fanout,
    /// Whether all logs go to `sampled`.
    pub(super) observes: bool,
}

/// The part of a sampler that handles logs. It exists without `other_logs_to` too, for the logs that
/// an earlier configuration has queued.
pub(super) struct TraceLogs {
    ctx: ComponentContext,
    /// The output for records without a trace ID.
    untraced: Fanout,
    metrics: Arc<LogMetrics>,
    history: Arc<ReleaseHistory>,
    runtime: Arc<StatefulRuntime<LogFollower>>,
}

impl TraceLogs {
    pub(super) fn new(common: &SharedState, outputs: LogOutputs) -> Self {
        let ctx = &common.ctx;
        let history: Arc<ReleaseHistory> = ctx.reload_state();
        let untraced = if outputs.observes {
            outputs.sampled.clone()
        } else {
            outputs.other.clone()
        };
        let path = OutputPath::new(ctx, Arc::new(outputs.sampled.clone()));
        let follower = LogFollower::new(common, outputs, history.clone());
        let runtime = StatefulRuntime::new(ctx, follower, common.backlog.clone(), path);
        Self {
            ctx: ctx.clone(),
            untraced,
            metrics: common.log_metrics.clone(),
            history,
            runtime: Arc::new(runtime),
        }
    }

    /// Stages the records with a trace ID in the queue, and forwards the others.
    pub(super) async fn accept(&self, mut batch: Batch) -> Result<StagedWrites, Refusal> {
        let body = batch.payload.otlp_body()?;
        if trace_ids(&body).all(|id| id.is_none()) {
            return self.forward_untraced(batch).await;
        }
        if trace_ids(&body).all(|id| id.is_some()) {
            return self.stage(batch).await;
        }

        let memory = self.ctx.working_memory(&batch);
        memory.attach(&mut batch.context, body.len())?;
        let has_id = |record: &[u8]| u64::from(log_trace_id(LogRecord::new(record)).is_some());
        let mut staged = StagedWrites::nothing();
        for part in protos::split(Signal::Logs, &body, SplitGranularity::Entry, has_id) {
            let logs = Batch {
                context: batch.context.clone(),
                payload: OtlpPayload::plain(Signal::Logs, part.items, part.body).into(),
            };
            staged.add_part(match part.bucket {
                0 => self.forward_untraced(logs).await?,
                _ => self.stage(logs).await?,
            });
        }
        Ok(staged)
    }

    async fn stage(&self, batch: Batch) -> Result<StagedWrites, Refusal> {
        // A reload can add the block below a remote configuration, which is not checked again.
        if self.ctx.services().shared_log().get().is_some() {
            let id = self.ctx.id();
            let message = format!("other_logs_to of {id} cannot be used while kafka_log runs");
            return Err(Refusal::unavailable("unsupported", message));
        }
        self.runtime.backlog().consume(batch).await
    }

    async fn forward_untraced(&self, batch: Batch) -> Result<StagedWrites, Refusal> {
        let items = batch.items();
        let mut staged = StagedWrites::nothing();
        if self.untraced.is_empty_for(&batch.context) {
            let (id, tenant) = (self.ctx.id(), &batch.context.tenant);
            let effects = &mut staged.effects;
            effects.dropped(id, Signal::Logs, tenant, NOT_SAMPLED, items);
        } else {
            staged = self.untraced.consume(batch).await?;
        }
        staged.effects.add(&self.metrics.no_trace_id, items);
        Ok(staged)
    }

    /// Runs the worker of a tenant's log queue.
    pub(super) async fn run_queue(
        &self,
        key: QueueKey,
        queue: wal::Queue,
        stop: CancellationToken,
        idle: CancellationToken,
    ) -> Result<(), ComponentError> {
        Box::pin(self.runtime.clone().run_queue(key, queue, stop, idle)).await
    }

    /// Reports where the logs of a trace went, for as long as the component runs.
    pub(super) async fn respond_to_queries(&self) -> Infallible {
        let tracker = self.ctx.services().trace_tracker();
        let mut queries = tracker.register_sampler(self.ctx.id());
        while let Some(query) = queries.recv().await {
            // The caller may have stopped waiting.
            let _ = query.reply.send(self.history.describe(&query.trace));
        }
        pending().await
    }
}

/// The trace ID of each record of a request, in order.
fn trace_ids(body: &Bytes) -> impl Iterator<Item = Option<TraceId>> {
    let scopes = protos::resources(body).flat_map(|resource| resource.scopes());
    let records = scopes.flat_map(|scope| scope.entries());
    records.map(|record| log_trace_id(LogRecord::new(record)))
}
