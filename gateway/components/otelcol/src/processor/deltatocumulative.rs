//! Converts metrics from delta to cumulative temporality.
//!
//! The running totals are kept in memory. They survive a reload but not a restart, after which
//! backends see a counter reset.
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

use common::{ArgumentError, clock};
use engine::{
    batch::{Batch, ConsumeFuture, Consumer, Refusal, StagedWrites},
    graph::{self, ComponentContext, ComponentError},
};
use protos::RunningTotals;
use tokio_util::sync::CancellationToken;

use super::{
    super::{ConsumerHandle, DebugMetrics, OutputBlock, output::SignalRouter},
    series::{PendingChange, SeriesLimit, TenantStates, convert, forward, lock},
};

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
    output: Arc<dyn Consumer>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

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
        self.tenants.sweep(self.max_stale, stop).await;
        Ok(())
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.accept(batch))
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
            output,
            ctx,
        }
    }

    async fn accept(&self, batch: Batch) -> Result<StagedWrites, Refusal> {
        let (totals, series_max) = (self.tenants.of(&batch.context.tenant), self.series_max);
        self.tenants.forget_moved(&batch.context);
        let requires_order = self.requires_order;
        let limit = SeriesLimit::new(&self.ctx, &batch);
        let converted = convert(&self.ctx, &batch, move |body| {
            let mut series = lock(&totals);
            limit.begin(series.charge());
            series.require_order(requires_order);
            let (converted, applied) = series.convert(&body, series_max, clock::nanoseconds());
            let checked = limit.check(series.charge());
            drop(series);
            // The guard is created here so that the change is rolled back if the caller is
            // cancelled.
            let change = PendingChange::new(totals, applied);
            checked.map(|()| (converted, change))
        });
        let (converted, pending_change) = converted.await??;
        let mut staged = forward(&self.ctx, &*self.output, batch, converted).await?;
        staged.effects.then(move || pending_change.commit());
        Ok(staged)
    }
}

#[cfg(test)]
mod tests;
