//! Says of totals since when they count, where their senders do not.
//!
//! When each series has begun is in memory: it outlives a change of the component, and not the process. After that
//! they begin anew.
//!
//! ```alloy
//! otelcol.processor.metric_start_time "default" {
//!     strategy = "true_reset_point"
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

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use common::clock;
use engine::{
    batch::{Batch, ConsumeFuture, Consumer, Refusal, Staged},
    graph::{self, ComponentContext},
    relabel::search,
};
use protos::{Begin, Metric, Resource, Scope, Starts, resources};
use regex::Regex;
use tokio_util::sync::CancellationToken;

use super::{
    super::{ConsumerHandle, DebugMetrics, Output, output::Outputs},
    series::{Tenants, convert, forward, lock},
};

/// How it is found out when series have begun. Points that say it themselves stay as they are, and so do metrics that
/// can fall or say what has come since the last time.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// `true_reset_point` counts from the first point that has come. `subtract_initial_point` does so, too, but
    /// does not send that point, and takes it off the others. `start_time_metric` believes the metric
    /// `process_start_time_seconds` in the same request, or counts since Corten has begun.
    #[attr(default = Strategy::TrueResetPoint)]
    strategy: Strategy,
    /// How long a series is remembered of which nothing comes.
    #[attr(default = "10m")]
    gc_interval: Duration,
    /// A pattern for the name of the metric that `start_time_metric` believes.
    #[attr(default)]
    start_time_metric_regex: String,
    /// Where metrics go.
    #[block]
    output: Output,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// How it is found out when series have begun.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// With their first point.
    #[keyword("true_reset_point")]
    TrueResetPoint,
    /// With their first point, which is taken off the others.
    #[keyword("subtract_initial_point")]
    SubtractInitialPoint,
    /// A metric says it.
    #[keyword("start_time_metric")]
    StartTimeMetric,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        if self.gc_interval.is_zero() {
            return Err(("gc_interval", "must be greater than 0".to_owned()));
        }
        let pattern = search(&self.start_time_metric_regex).map(drop);
        pattern.map_err(|error| {
            (
                "start_time_metric_regex",
                format!("cannot be used: {error}"),
            )
        })
    }
}

/// What can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Takes metrics.
    #[attr]
    input: ConsumerHandle,
}

/// Completes metrics and hands them on.
pub struct Component {
    ctx: ComponentContext,
    gc_interval: Duration,
    strategy: Strategy,
    /// The name of the metric that says when its sender has begun.
    name: Arc<Regex>,
    tenants: Arc<Tenants<Starts>>,
    output: Arc<dyn Consumer>,
}

/// When the first component of this kind was made, in nanoseconds since 1970.
static BEGUN: LazyLock<u64> = LazyLock::new(clock::nanoseconds);

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        let outputs: Outputs = arguments.output.outputs(&ctx);
        Self::new(&arguments, ctx, Arc::new(outputs))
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
        self.tenants.sweep(self.gc_interval, stop).await;
        Ok(())
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.take(batch))
    }
}

impl Component {
    fn new(
        arguments: &Arguments,
        ctx: ComponentContext,
        output: Arc<dyn Consumer>,
    ) -> Result<Self, String> {
        LazyLock::force(&BEGUN);
        let name = match &*arguments.start_time_metric_regex {
            "" => "^process_start_time_seconds$",
            pattern => pattern,
        };
        Ok(Self {
            gc_interval: arguments.gc_interval,
            strategy: arguments.strategy,
            name: Arc::new(search(name).map_err(|error| error.to_string())?),
            tenants: ctx.reload_state(),
            output,
            ctx,
        })
    }

    async fn take(&self, batch: Batch) -> Result<Staged, Refusal> {
        let starts = self.tenants.of(&batch.context.tenant);
        let (strategy, name) = (self.strategy, self.name.clone());
        // What was remembered stays so if the request is refused: when it comes again, it is recognised.
        let converted = convert(&self.ctx, &batch, move |body| {
            let begin = match strategy {
                Strategy::TrueResetPoint => Begin::AtFirst,
                Strategy::SubtractInitialPoint => Begin::BehindFirst,
                Strategy::StartTimeMetric => Begin::At(stated(&body, &name).unwrap_or(*BEGUN)),
            };
            lock(&starts).convert(&body, begin, clock::nanoseconds())
        });
        let converted = converted.await?;
        forward(&self.ctx, &*self.output, batch, converted).await
    }
}

/// When the sender of a request has begun, in nanoseconds since 1970, as a metric in it says in seconds.
fn stated(body: &[u8], name: &Regex) -> Option<u64> {
    let scopes = resources(body).flat_map(Resource::scopes);
    let mut metrics = scopes.flat_map(Scope::entries).map(Metric::new);
    let metric = metrics.find(|metric| name.is_match(metric.name()))?;
    let seconds = metric.points().next()?.number()?;
    (seconds > 0.0).then_some((seconds * 1e9) as u64)
}

#[cfg(test)]
mod tests;
