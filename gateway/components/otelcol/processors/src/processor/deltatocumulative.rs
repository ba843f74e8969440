//! Converts metrics from delta to cumulative temporality.
//!
//! The running totals are kept in memory. They survive a reload but not a restart, after which
//! backends see a counter reset. In a cluster, they move to the new owner of their series.
//!
//! ```alloy
//! otelcol.processor.deltatocumulative "default" {
//!     max_stale = "10m"
//!
//!     output {
//!         metrics = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

use std::{sync::Arc, time::Duration};

use engine::{
    batch::{Batch, ConsumeFuture, Consumer, Refusal, StagedWrites},
    cluster::{KeyedState, StateChunk, StateExport, StateTransfer},
    graph::{self, ComponentContext, ComponentError, InputSignals},
};
use futures::future::BoxFuture;
use otelcol_shared::{ConsumerHandle, DebugMetrics, OutputBlock, output::SignalRouter};
use protos::{MovableState, RunningTotals};
use support::{ArgumentError, clock};
use tokio_util::sync::CancellationToken;

use super::series::{PendingChange, SeriesLimit, TenantStates, convert, forward, transfer};

/// Arguments of `otelcol.processor.deltatocumulative`. Cumulative metrics pass through unchanged.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Whether to add a data point that starts before its series, or is not newer than the previous
    /// one. Alloy does not have this argument, and always drops such data points.
    #[attr(default = true)]
    accept_out_of_order: bool,
    /// How long a series is tracked after its last data point.
    #[attr(default = "5m")]
    max_stale: Duration,
    /// Maximum number of series per tenant. Data points of further series are dropped. `0` means no
    /// limit.
    #[attr(default = 9_223_372_036_854_775_807)]
    max_streams: u64,
    /// Where to send the metrics.
    #[block]
    output: OutputBlock,
    /// Configures the component's own metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.max_stale.is_zero() {
            Err(ArgumentError::new("max_stale", "must be greater than 0"))
        } else {
            Ok(())
        }
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts metrics.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.processor.deltatocumulative` component.
pub struct Component {
    ctx: ComponentContext,
    max_stale: Duration,
    series_max: usize,
    requires_order: bool,
    tenants: Arc<TenantStates<RunningTotals>>,
    transfer: StateTransfer,
    output: Arc<dyn Consumer>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    const INPUT_SIGNALS: InputSignals = InputSignals::METRICS;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let outputs: SignalRouter = arguments.output.outputs(&ctx);
        Ok(Self::new(&arguments, ctx, Arc::new(outputs)))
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
        tokio::select! {
            () = self.tenants.sweep(self.max_stale, stop) => {}
            () = self.transfer.run(self.clone()) => {}
        }
        Ok(())
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.accept(batch))
    }
}

impl KeyedState for Component {
    fn export(&self, export: StateExport) -> BoxFuture<'_, ()> {
        Box::pin(async move { transfer::export(&self.tenants, &export, |_| {}).await })
    }

    fn import(&self, chunk: StateChunk) -> BoxFuture<'_, Result<(), Refusal>> {
        let totals = self.tenants.for_tenant(&chunk.tenant);
        self.ctx.limit_state(totals.lock().charge(), &chunk.tenant);
        Box::pin(transfer::import(totals, chunk))
    }
}

impl Component {
    fn new(arguments: &Arguments, ctx: ComponentContext, output: Arc<dyn Consumer>) -> Self {
        let series_max = match arguments.max_streams {
            0 => usize::MAX,
            most => usize::try_from(most).unwrap_or(usize::MAX),
        };
        Self {
            max_stale: arguments.max_stale,
            requires_order: !arguments.accept_out_of_order,
            series_max,
            tenants: ctx.reload_state(),
            transfer: transfer::create(&ctx),
            output,
            ctx,
        }
    }

    async fn accept(&self, batch: Batch) -> Result<StagedWrites, Refusal> {
        let ring_key = transfer::admit(&self.transfer, &batch.context).await?;
        let totals = self.tenants.for_tenant(&batch.context.tenant);
        let order = self.tenants.commit_order(&batch.context.tenant);
        let series_max = self.series_max;
        if ring_key.is_none() {
            self.tenants.forget_moved(&batch.context);
        }
        self.tenants.forget_rekeyed(&batch.context);
        // A connector's series are per node, so they begin again at every restart and scale-out.
        let is_per_node = ring_key.is_none() && self.ctx.services().cluster().is_clustered();
        let requires_order = self.requires_order;
        let source_hash = batch.context.source_hash;
        let limit = SeriesLimit::new(&self.ctx, &batch);
        let converted = convert(&self.ctx, &batch, move |body| {
            let mut series = totals.lock();
            limit.begin(series.charge());
            series.set_ring_key(ring_key);
            series.set_source_hash(source_hash);
            series.require_order(requires_order);
            series.start_with_zero(is_per_node.then_some(connectors::INSTANCE));
            let (converted, applied) = series.convert(&body, series_max, clock::activity_time());
            let checked = limit.check(series.charge());
            let turn = order.take_turn();
            drop(series);
            // The guard is created here so that the change is rolled back if the caller is
            // cancelled.
            let change = PendingChange::new(totals, applied);
            checked.map(|()| (converted, change, turn))
        });
        let (converted, pending_change, turn) = converted.await??;
        let mut staged = forward(&self.ctx, &*self.output, batch, converted).await?;
        staged
            .effects
            .on_commit(move |outcome| pending_change.commit(outcome));
        staged.turns.push(turn);
        Ok(staged)
    }
}

#[cfg(test)]
mod tests;
