//! Turns totals into what has come since the last time, for backends that add up by themselves.
//!
//! A total counts as sent when its request is durable. If a request is refused, the next one has what it would
//! have brought. The last totals are in the log, so that a process that is started again goes on where the one
//! before has ended.
//!
//! ```alloy
//! otelcol.processor.cumulativetodelta "default" {
//!     max_staleness = "1h"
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

mod journal;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use engine::{
    batch::{Batch, ConsumeFuture, Consumer, Refusal, Staged},
    graph::{self, ComponentContext},
};
use protos::{Deltas, First, Metric, MetricKind, totals};
use tokio_util::sync::CancellationToken;

use self::journal::Journals;
use super::{
    super::{ConsumerHandle, DebugMetrics, Output, output::Outputs},
    matching::{MatchType, Texts},
    series::{Sending, Tenants, convert, forward, lock},
};

/// Which totals are converted, and how. Only those that never fall can be: cumulative sums that are monotonic, and
/// cumulative histograms.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// How long a series is remembered after its last point; `"0s"` is as long as the process runs. The next one still
    /// knows those of the last hour.
    #[attr(default = "0s")]
    max_staleness: Duration,
    /// What becomes of the first point of a series.
    #[attr(default = InitialValue::Auto)]
    initial_value: InitialValue,
    /// Which metrics are converted. All are without it.
    #[block]
    include: Option<Choice>,
    /// Which metrics are not, although they are included.
    #[block]
    exclude: Option<Choice>,
    /// Where metrics go.
    #[block]
    output: Output,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// What becomes of the first point of a series.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialValue {
    /// It is sent if the series has begun after the component was first there, so that nobody can have counted it
    /// before.
    #[keyword("auto")]
    Auto,
    /// It is sent as it is.
    #[keyword("keep")]
    Keep,
    /// It is not sent. What comes after it is counted from there.
    #[keyword("drop")]
    Drop,
}

/// Metrics by their names, their types or both.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Choice {
    /// Names of metrics, or patterns that are found in them.
    #[attr(default)]
    metrics: Vec<String>,
    /// Whether `metrics` are names (`strict`) or patterns (`regexp`).
    #[attr]
    match_type: Option<MatchType>,
    /// Types of metrics.
    #[attr(default)]
    metric_types: Vec<MetricType>,
}

/// A type of metrics that can be converted.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricType {
    /// Sums.
    #[keyword("sum")]
    Sum,
    /// Histograms with bounds of their own, and not exponential ones.
    #[keyword("histogram")]
    Histogram,
}

impl Choice {
    fn check(&self) -> Result<(), (&'static str, String)> {
        self.names().map(drop)
    }

    fn names(&self) -> Result<Option<Texts>, (&'static str, String)> {
        match (self.match_type, &self.metrics[..]) {
            (None, []) => Ok(None),
            (None, _) => {
                let reason = "must be set beside metrics: strict for names, regexp for patterns";
                Err(("match_type", reason.to_owned()))
            }
            (Some(_), []) => Err(("metrics", "must be set beside match_type".to_owned())),
            (Some(by), metrics) => {
                let names = Texts::new(by, metrics);
                let wrong = |error| ("metrics", format!("cannot be used: {error}"));
                names.map(Some).map_err(wrong)
            }
        }
    }
}

/// A choice that is ready to be looked at.
#[derive(Debug, Default)]
struct Chosen {
    names: Option<Texts>,
    types: Vec<MetricType>,
}

impl Chosen {
    fn new(choice: Option<&Choice>) -> Result<Self, String> {
        let Some(choice) = choice else {
            return Ok(Self::default());
        };
        let names = choice.names();
        Ok(Self {
            names: names.map_err(|(name, reason)| format!("{name} {reason}"))?,
            types: choice.metric_types.clone(),
        })
    }

    /// Whether the name of a metric is among those of the choice, and its type; none if it has none.
    fn has(&self, metric: Metric<'_>) -> (Option<bool>, Option<bool>) {
        let is_of = |of: &MetricType| match of {
            MetricType::Sum => metric.kind() == Some(MetricKind::Sum),
            MetricType::Histogram => metric.kind() == Some(MetricKind::Histogram),
        };
        let names = self.names.as_ref();
        let is_typed = !self.types.is_empty();
        (
            names.map(|names| names.matches(metric.name())),
            is_typed.then(|| self.types.iter().any(is_of)),
        )
    }
}

/// What can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Takes metrics.
    #[attr]
    input: ConsumerHandle,
}

/// Converts totals and hands them on.
pub struct Component {
    ctx: ComponentContext,
    max_staleness: Duration,
    initial_value: InitialValue,
    /// Included and excluded metrics.
    chosen: Arc<(Chosen, Chosen)>,
    kept: Arc<Kept>,
    output: Arc<dyn Consumer>,
}

/// What one instance leaves to the next one.
#[derive(Default)]
struct Kept {
    tenants: Tenants<Deltas>,
    journals: Journals,
}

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
        let age = Some(self.max_staleness).filter(|age| !age.is_zero());
        let journals = self.kept.journals.merge(&self.ctx, age, stop.clone());
        let sweep = async {
            match age {
                Some(age) => self.kept.tenants.sweep(age, stop).await,
                None => stop.cancelled().await,
            }
        };
        tokio::join!(journals, sweep);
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
        let include = Chosen::new(arguments.include.as_ref())?;
        let exclude = Chosen::new(arguments.exclude.as_ref())?;
        Ok(Self {
            max_staleness: arguments.max_staleness,
            initial_value: arguments.initial_value,
            chosen: Arc::new((include, exclude)),
            kept: ctx.reload_state(),
            output,
            ctx,
        })
    }

    async fn take(&self, batch: Batch) -> Result<Staged, Refusal> {
        let tenant = batch.context.tenant.clone();
        let deltas = self.kept.tenants.of(&tenant);
        let journal = self.kept.journals.of(&self.ctx, &tenant, &deltas).await?;
        let first = match self.initial_value {
            InitialValue::Auto => First::Since(journal.begun()),
            InitialValue::Keep => First::Kept,
            InitialValue::Drop => First::Dropped,
        };
        let chosen = self.chosen.clone();
        let converted = convert(&self.ctx, &batch, move |body| {
            let is_chosen = |metric: Metric<'_>| is_chosen(&chosen, metric);
            let totals = totals(&body, is_chosen).map_or(body.clone(), Bytes::from);
            let (converted, parts) = lock(&deltas).convert(&body, first, is_chosen);
            // Nobody may be there any more to take this.
            (totals, converted, Sending::new(deltas, parts))
        });
        let (totals, converted, sending) = converted.await?;
        let mut staged = forward(&self.ctx, &*self.output, batch, converted).await?;
        staged.merge(journal.note(&tenant, totals));
        staged.effects.then(move || sending.arrive());
        Ok(staged)
    }
}

fn is_chosen((include, exclude): &(Chosen, Chosen), metric: Metric<'_>) -> bool {
    let (named, typed) = include.has(metric);
    let is_included = named != Some(false) && typed != Some(false);
    is_included && !matches!(exclude.has(metric), (Some(true), _) | (_, Some(true)))
}

#[cfg(test)]
mod tests;
