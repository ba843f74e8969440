//! Adds up what has come of each series, for backends that want totals.
//!
//! The totals are in memory: they outlive a change of the component, and not the process. After that they begin
//! anew, as those of a program that was started again.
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

use common::clock;
use engine::{
    batch::{Batch, ConsumeFuture, Consumer, Refusal, Staged},
    graph::{self, ComponentContext},
};
use protos::Totals;
use tokio_util::sync::CancellationToken;

use super::{
    super::{ConsumerHandle, DebugMetrics, Output, output::Outputs},
    series::{Sending, Tenants, convert, forward, lock},
};

/// Which series are added up, and for how long. Metrics that are totals already go on as they are.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// How long a series is remembered of which nothing comes.
    #[attr(default = "5m")]
    max_stale: Duration,
    /// The most series that each tenant has. What comes of others is dropped. `0` is as many as there are.
    #[attr(default = 9_223_372_036_854_775_807)]
    max_streams: u64,
    /// Where metrics go.
    #[block]
    output: Output,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        match self.max_stale.is_zero() {
            true => Err(("max_stale", "must be greater than 0".to_owned())),
            false => Ok(()),
        }
    }
}

/// What can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Takes metrics.
    #[attr]
    input: ConsumerHandle,
}

/// Adds up and hands on.
pub struct Component {
    ctx: ComponentContext,
    max_stale: Duration,
    series_max: usize,
    tenants: Arc<Tenants<Totals>>,
    output: Arc<dyn Consumer>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        let outputs: Outputs = arguments.output.outputs(&ctx);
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

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        self.tenants.sweep(self.max_stale, stop).await;
        Ok(())
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.take(batch))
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
            series_max,
            tenants: ctx.reload_state(),
            output,
            ctx,
        }
    }

    async fn take(&self, batch: Batch) -> Result<Staged, Refusal> {
        let (totals, series_max) = (self.tenants.of(&batch.context.tenant), self.series_max);
        let converted = convert(&self.ctx, &batch, move |body| {
            let (converted, brought) =
                lock(&totals).convert(&body, series_max, clock::nanoseconds());
            // Nobody may be there any more to take this.
            (converted, Sending::new(totals, brought))
        });
        let (converted, sending) = converted.await?;
        let mut staged = forward(&self.ctx, &*self.output, batch, converted).await?;
        staged.effects.then(move || sending.arrive());
        Ok(staged)
    }
}

#[cfg(test)]
mod tests;
