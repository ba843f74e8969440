//! Converts metrics from cumulative to delta temporality.
//!
//! A value becomes the new baseline only once its request is durable. If a request is refused, the
//! next delta includes the missed increase. Baselines are stored in the WAL, so conversion
//! continues across restarts. In a cluster, they move to the new owner of their series.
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

use std::{collections::HashSet, sync::Arc, time::Duration};

use bytes::Bytes;
use engine::{
    batch::{Batch, ConsumeFuture, Consumer, Refusal, StagedWrites, Tenant},
    cluster::{KeyedState, StateChunk, StateExport, StateTransfer},
    graph::{self, ComponentContext, ComponentError, InputSignals},
};
use futures::future::{BoxFuture, join};
use otelcol_shared::{ConsumerHandle, DebugMetrics, OutputBlock, output::SignalRouter};
use parking_lot::Mutex;
use protos::{
    DeltaState, ExpiringState, FirstPointPolicy, Metric, MetricKind, MovableState, totals,
};
use support::{ArgumentError, clock};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::journal::TenantJournals;
use super::{
    matching::{MatchType, StringMatcher},
    series::{PendingChange, SWEEP, SeriesLimit, TenantStates, convert, forward, transfer},
};

/// Arguments of `otelcol.processor.cumulativetodelta`. Only monotonic cumulative sums and
/// cumulative histograms are converted.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// How long a series is tracked after its last data point. `"0s"` tracks it until the process
    /// exits; series of the last hour also survive a restart. A tenant that reaches its memory limit
    /// keeps only those series.
    #[attr(default = "0s")]
    max_staleness: Duration,
    /// What to do with the first data point of a series.
    #[attr(default = InitialValue::Auto)]
    initial_value: InitialValue,
    /// Converts only matching metrics. By default, all are converted.
    #[block]
    include: Option<MetricFilter>,
    /// Skips matching metrics. Takes precedence over `include`.
    #[block]
    exclude: Option<MetricFilter>,
    /// Where to send the metrics.
    #[block]
    output: OutputBlock,
    /// Configures the component's own metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// What to do with the first data point of a series.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialValue {
    /// Send it only if the series started after the component first ran, so that it cannot have
    /// been counted before.
    #[keyword("auto")]
    Auto,
    /// Send it unchanged.
    #[keyword("keep")]
    Keep,
    /// Drop it, and use it only as the baseline.
    #[keyword("drop")]
    Drop,
}

/// Selects metrics by name, type or both.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct MetricFilter {
    /// Metric names, or unanchored regular expressions.
    #[attr(default)]
    metrics: Vec<String>,
    /// How `metrics` is interpreted: `strict` or `regexp`.
    #[attr]
    match_type: Option<MatchType>,
    /// Metric types to match.
    #[attr(default)]
    metric_types: Vec<MetricType>,
}

/// A metric type that can be converted.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricType {
    /// Sums.
    #[keyword("sum")]
    Sum,
    /// Histograms with explicit buckets.
    #[keyword("histogram")]
    Histogram,
    /// Exponential histograms.
    #[keyword("exponentialhistogram")]
    ExponentialHistogram,
}

impl MetricFilter {
    fn check(&self) -> Result<(), ArgumentError> {
        self.names().map(drop)
    }

    fn names(&self) -> Result<Option<StringMatcher>, ArgumentError> {
        match (self.match_type, &self.metrics[..]) {
            (None, []) => Ok(None),
            (None, _) => {
                let reason = "must be set together with metrics: strict for names, regexp for regular \
                     expressions";
                Err(ArgumentError::new("match_type", reason))
            }
            (Some(_), []) => Err(ArgumentError::new(
                "metrics",
                "must be set together with match_type",
            )),
            (Some(by), metrics) => {
                let names = StringMatcher::new(by, metrics);
                let invalid = |error| ArgumentError::new("metrics", format!("is invalid: {error}"));
                names.map(Some).map_err(invalid)
            }
        }
    }
}

/// A compiled metric selector.
#[derive(Debug, Default)]
struct MetricMatcher {
    names: Option<StringMatcher>,
    types: Vec<MetricType>,
}

impl MetricMatcher {
    fn new(filter: Option<&MetricFilter>) -> Result<Self, ArgumentError> {
        let Some(filter) = filter else {
            return Ok(Self::default());
        };
        Ok(Self {
            names: filter.names()?,
            types: filter.metric_types.clone(),
        })
    }

    /// Returns whether the name and the type match. Each is `None` if it is not configured.
    fn has(&self, metric: Metric<'_>) -> (Option<bool>, Option<bool>) {
        let is_of = |of: &MetricType| match of {
            MetricType::Sum => metric.kind() == Some(MetricKind::Sum),
            MetricType::Histogram => metric.kind() == Some(MetricKind::Histogram),
            MetricType::ExponentialHistogram => {
                metric.kind() == Some(MetricKind::ExponentialHistogram)
            }
        };
        let names = self.names.as_ref();
        let is_typed = !self.types.is_empty();
        (
            names.map(|names| names.matches(metric.name())),
            is_typed.then(|| self.types.iter().any(is_of)),
        )
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts metrics.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.processor.cumulativetodelta` component.
pub struct Component {
    ctx: ComponentContext,
    max_staleness: Duration,
    initial_value: InitialValue,
    /// The include and exclude selectors.
    matchers: Arc<(MetricMatcher, MetricMatcher)>,
    state: Arc<ReloadState>,
    transfer: StateTransfer,
    output: Arc<dyn Consumer>,
}

/// State that is kept across reloads.
#[derive(Default)]
struct ReloadState {
    tenants: TenantStates<DeltaState>,
    journals: TenantJournals,
    /// The tenants that have reached their memory limit, until they have no series left.
    over_limit: Mutex<HashSet<Tenant>>,
}

impl ReloadState {
    /// Evicts the series that a restart would lose, for tenants at their limit. Without
    /// `max_staleness`, these tenants could otherwise never add a series again.
    fn evict_over_limit(&self) {
        let before = clock::cutoff(journal::RETENTION);
        let tenants = self.over_limit.lock().clone();
        for tenant in tenants {
            let deltas = self.tenants.for_tenant(&tenant);
            let mut series = deltas.lock();
            series.forget(before);
            if series.is_empty() {
                self.over_limit.lock().remove(&tenant);
            }
        }
    }
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    const INPUT_SIGNALS: InputSignals = InputSignals::METRICS;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let outputs: SignalRouter = arguments.output.outputs(&ctx);
        Ok(Self::new(&arguments, ctx, Arc::new(outputs))?)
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
        let age = Some(self.max_staleness).filter(|age| !age.is_zero());
        let journals = self.state.journals.merge(&self.ctx, age, stop.clone());
        let sweep = async {
            match age {
                Some(age) => self.state.tenants.sweep(age, stop).await,
                None => {
                    while stop.run_until_cancelled(sleep(SWEEP)).await.is_some() {
                        self.state.evict_over_limit();
                    }
                }
            }
        };
        tokio::select! {
            _ = join(journals, sweep) => {}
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
        let on_release = |tenant: &Tenant| {
            // With "keep", a stale baseline overcounts less than a missing one.
            if self.initial_value != InitialValue::Keep {
                self.state.journals.mark_stale(tenant);
            }
        };
        Box::pin(async move { transfer::export(&self.state.tenants, &export, on_release).await })
    }

    fn import(&self, chunk: StateChunk) -> BoxFuture<'_, Result<(), Refusal>> {
        Box::pin(async move {
            let tenant = &chunk.tenant;
            let deltas = self.state.tenants.for_tenant(tenant);
            let journal = self
                .state
                .journals
                .for_tenant(&self.ctx, tenant, &deltas)
                .await?;
            journal
                .append(chunk.body.clone())
                .await
                .map_err(|error| Refusal::unavailable("log_unavailable", error.to_string()))?;

            self.ctx.limit_state(deltas.lock().charge(), tenant);
            transfer::import(deltas, chunk).await
        })
    }
}

impl Component {
    fn new(
        arguments: &Arguments,
        ctx: ComponentContext,
        output: Arc<dyn Consumer>,
    ) -> Result<Self, ArgumentError> {
        let include = MetricMatcher::new(arguments.include.as_ref())?;
        let exclude = MetricMatcher::new(arguments.exclude.as_ref())?;
        Ok(Self {
            max_staleness: arguments.max_staleness,
            initial_value: arguments.initial_value,
            matchers: Arc::new((include, exclude)),
            state: ctx.reload_state(),
            transfer: transfer::create(&ctx),
            output,
            ctx,
        })
    }

    async fn accept(&self, batch: Batch) -> Result<StagedWrites, Refusal> {
        let ring_key = transfer::admit(&self.transfer, &batch.context).await?;
        let tenant = batch.context.tenant.clone();
        let deltas = self.state.tenants.for_tenant(&tenant);
        let journal = self
            .state
            .journals
            .for_tenant(&self.ctx, &tenant, &deltas)
            .await?;
        // With "keep", an evicted series would send its whole total again.
        if self.initial_value != InitialValue::Keep {
            self.state.tenants.forget_moved(&batch.context);
            self.state.tenants.forget_rekeyed(&batch.context);
        }

        // Other members may have owned any key before this process started.
        let begun = ring_key.map_or(journal.begun(), |_| journal.opened());
        let tracked_since = begun.max(batch.context.takeover.time);
        let first = match self.initial_value {
            InitialValue::Auto => FirstPointPolicy::Since(tracked_since),
            InitialValue::Keep => FirstPointPolicy::Kept,
            InitialValue::Drop => FirstPointPolicy::Dropped,
        };

        let matchers = self.matchers.clone();
        let state = self.state.clone();
        let owner = tenant.clone();
        let limit = SeriesLimit::new(&self.ctx, &batch);
        let converted = convert(&self.ctx, &batch, move |body| {
            let is_selected = |metric: Metric<'_>| is_selected(&matchers, metric);
            let totals = totals(&body, is_selected).map_or(body.clone(), Bytes::from);
            let mut series = deltas.lock();
            limit.begin(series.charge());
            series.set_ring_key(ring_key);
            series.set_time(clock::activity_time());
            let (converted, parts) = series.convert(&body, first, is_selected);
            let checked = limit.check(series.charge());
            if series.charge().is_over_limit() {
                state.over_limit.lock().insert(owner);
            }
            drop(series);
            // The guard is created here so that the change is rolled back if the caller is
            // cancelled.
            let change = PendingChange::new(deltas, parts);
            checked.map(|()| (totals, converted, change))
        });

        let (totals, converted, pending_change) = converted.await??;
        let mut staged = forward(&self.ctx, &*self.output, batch, converted).await?;
        staged.merge(journal.stage(totals));
        staged
            .effects
            .on_commit(move |outcome| pending_change.commit(outcome));
        Ok(staged)
    }
}

fn is_selected((include, exclude): &(MetricMatcher, MetricMatcher), metric: Metric<'_>) -> bool {
    let (named, typed) = include.has(metric);
    let is_included = named != Some(false) && typed != Some(false);
    is_included && !matches!(exclude.has(metric), (Some(true), _) | (_, Some(true)))
}

#[cfg(test)]
mod tests;
