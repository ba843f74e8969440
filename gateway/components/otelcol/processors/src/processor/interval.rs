//! Forwards only the latest data point of each series, at a fixed interval.
//!
//! This applies to gauges, summaries, monotonic cumulative sums and cumulative histograms. All
//! other metrics pass through immediately. Pending data points are stored in the WAL, so a crash
//! loses none of them.
//!
//! If the start time of a cumulative series changes, the last data point before the reset is
//! forwarded too. A tenant's data points are forwarded early if they reach their
//! memory limit, which is 64 MiB with a `--memory.limit` of 512 MiB or more.
//!
//! ```alloy
//! otelcol.processor.interval "default" {
//!     interval = "30s"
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

use std::{mem, sync::Arc, time::Duration};

use bytes::Bytes;
use engine::{
    batch::{
        Batch, BatchContext, ConsumeFuture, Consumer, OtlpPayload, Payload, QueueKey, Refusal,
        StagedWrites,
    },
    graph::{self, ComponentContext, ComponentError, InputSignals, MetricConsumers},
    stateful::{
        FlushCause, Flushed, InputBacklog, Output, OutputPath, QueuedRecord, StatefulProcessor,
        StatefulRuntime, Step, output_unit,
    },
};
use otelcol_shared::{ConsumerHandle, DebugMetrics, OutputBlock, output::SignalRouter};
use protos::{LatestPoints, Metric, MetricKind, Signal, StateCharge, count_items, edit::edit};
use support::ArgumentError;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::edited::request;
use crate::ticker::WorkTicker;

/// Maximum size of a metrics request, within the default limits of backends.
const REQUEST_BYTES_MAX: usize = 2 << 20;

/// The memory of a series, without its attributes and value.
const SERIES_BYTES: u64 = 128;

/// The ledger reason for superseded data points.
const SUPERSEDED: &str = "not_latest";

/// Arguments of `otelcol.processor.interval`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// How often to forward the latest data points.
    #[attr(default = "60s")]
    interval: Duration,
    /// Selects metric types to forward immediately.
    #[block(default)]
    passthrough: PassthroughMetricTypes,
    /// Where to send the metrics.
    #[block]
    output: OutputBlock,
    /// Configures the component's own metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// Selects metric types to forward immediately.
#[derive(syntax::Arguments, Clone, Copy, Debug, PartialEq)]
pub struct PassthroughMetricTypes {
    /// Whether to forward gauges immediately.
    #[attr(default = false)]
    gauge: bool,
    /// Whether to forward summaries immediately.
    #[attr(default = false)]
    summary: bool,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.interval.is_zero() {
            Err(ArgumentError::new("interval", "must be greater than 0"))
        } else {
            Ok(())
        }
    }
}

impl PassthroughMetricTypes {
    /// Whether a metric is held until the next interval.
    fn is_held(self, metric: Metric<'_>) -> bool {
        // `AggregationTemporality`.
        const CUMULATIVE: i32 = 2;
        match metric.kind() {
            Some(MetricKind::Gauge) => !self.gauge,
            Some(MetricKind::Summary) => !self.summary,
            Some(MetricKind::Sum) => metric.is_monotonic() && metric.temporality() == CUMULATIVE,
            Some(MetricKind::Histogram | MetricKind::ExponentialHistogram) => {
                metric.temporality() == CUMULATIVE
            }
            None => false,
        }
    }

    /// Returns either the held or the passed-through metrics of a request, or `None` if that is the
    /// whole request.
    fn part(self, body: &[u8], waiting: bool) -> Option<Vec<u8>> {
        edit(Signal::Metrics, body, |resource| {
            resource.each(&mut |scope| {
                scope.each(&mut |metric| {
                    if self.is_held(Metric::new(metric.bytes())) != waiting {
                        metric.remove();
                    }
                });
            });
        })
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts metrics.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.processor.interval` component. It queues metrics in the WAL and runs one worker per
/// tenant.
pub struct Component {
    ctx: ComponentContext,
    passthrough: PassthroughMetricTypes,
    output: Arc<dyn Consumer>,
    runtime: Arc<StatefulRuntime<PointSelector>>,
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
        self.runtime.run(stop).await
    }
}

impl Component {
    fn new(arguments: &Arguments, ctx: ComponentContext, output: Arc<dyn Consumer>) -> Self {
        let selector = PointSelector {
            ctx: ctx.clone(),
            interval: arguments.interval,
        };
        let backlog = Arc::new(InputBacklog::new(ctx.clone()));
        let path = OutputPath::new(&ctx, output.clone());
        Self {
            passthrough: arguments.passthrough,
            runtime: Arc::new(StatefulRuntime::new(&ctx, selector, backlog, path)),
            output,
            ctx,
        }
    }

    async fn accept(&self, mut batch: Batch) -> Result<StagedWrites, Refusal> {
        let (signal, body) = request(&batch)?;
        let part = |waiting| match self.passthrough.part(&body, waiting) {
            Some(part) => Bytes::from(part),
            None => body.clone(),
        };
        let waiting = part(true);
        let passing = part(false);
        let mut staged = StagedWrites::nothing();
        if !waiting.is_empty() {
            let items = count_items(signal, &waiting);
            let context = &batch.context;
            staged = self
                .runtime
                .backlog()
                .stage_as(signal.into(), context, waiting, items)
                .await?;
        }
        if !passing.is_empty() {
            if passing.len() != body.len() {
                let items = count_items(signal, &passing);
                batch.payload = Payload::Otlp(OtlpPayload::plain(signal, items, passing));
            }
            staged.add_part(self.output.consume(batch).await?);
        }
        Ok(staged)
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.accept(batch))
    }
}

/// Keeps the latest data point of each series until the next interval.
struct PointSelector {
    ctx: ComponentContext,
    interval: Duration,
}

/// The pending data points of one tenant.
struct HeldPoints {
    latest: LatestPoints,
    /// The estimated memory of `latest`.
    bytes: u64,
    charge: StateCharge,
    is_full: bool,
    records: Vec<HeldRecord>,
    /// The first record's context, reduced to the metadata that all records share.
    context: BatchContext,
    ticks: WorkTicker,
}

struct HeldRecord {
    position: wal::Position,
    points: u64,
    superseded: u64,
}

impl StatefulProcessor for PointSelector {
    type State = HeldPoints;

    async fn restore(&self, key: &QueueKey, _: &wal::Queue) -> Result<HeldPoints, ComponentError> {
        Ok(HeldPoints {
            latest: LatestPoints::default(),
            bytes: 0,
            charge: self.ctx.state_charge(&key.tenant),
            is_full: false,
            records: Vec::new(),
            context: BatchContext::default(),
            ticks: WorkTicker::new(self.interval),
        })
    }

    fn accepts_input(&self, held: &mut HeldPoints, step: &mut Step) -> bool {
        !held.is_full && step.refusal().is_none()
    }

    fn ingest(
        &self,
        held: &mut HeldPoints,
        record: QueuedRecord,
        step: &mut Step,
    ) -> Result<(), ComponentError> {
        let context = record.context;
        if !held.records.is_empty() && held.context.revision != context.revision {
            self.emit(held, step);
        }
        held.context.owned_since = held.context.owned_since.max(context.owned_since);
        if held.records.is_empty() {
            held.context = context;
            held.ticks.resume();
        } else if held.context.metadata != context.metadata {
            held.context.metadata = held.context.metadata.in_common(&context.metadata);
        }

        let (number, points) = (held.records.len(), record.entry.record.items);
        held.records.push(HeldRecord {
            position: record.entry.position,
            points,
            superseded: 0,
        });
        let mut superseded = 0;
        held.latest.take(number, &record.body, |earlier| {
            held.records[earlier].superseded += 1;
            superseded += 1;
        });
        // A new series stores its attributes both as its key and in its point.
        let series_bytes = SERIES_BYTES + 2 * record.body.len() as u64 / points.max(1);
        held.bytes += points.saturating_sub(superseded) * series_bytes;

        held.is_full = self.is_over_limit(held);
        if held.is_full {
            tracing::warn!(component = %self.ctx.id(), tenant = %step.key().tenant, "forwarding metrics early because they have reached their memory limit; raise --memory.limit or --memory.budget");
        }
        Ok(())
    }

    fn next_deadline(&self, held: &HeldPoints) -> Option<Instant> {
        if held.is_full {
            return Some(Instant::now());
        }
        (!held.records.is_empty()).then(|| held.ticks.deadline())
    }

    fn flush(
        &self,
        held: &mut HeldPoints,
        _: FlushCause,
        step: &mut Step,
    ) -> Result<Flushed, ComponentError> {
        held.ticks.advance();
        self.emit(held, step);
        Ok(Flushed::All)
    }
}

impl PointSelector {
    fn is_over_limit(&self, held: &mut HeldPoints) -> bool {
        let plan = self.ctx.services().memory().plan();
        // An early flush would separate points that a downstream component combines.
        let consumers = || MetricConsumers::of_component(&self.ctx);
        held.bytes > plan.request_max
            || held.bytes > plan.interval_points && consumers().find_combiner().is_none()
            || !held.charge.resize(held.bytes as usize)
    }

    fn emit(&self, held: &mut HeldPoints, step: &mut Step) {
        let context = mem::take(&mut held.context);
        let body = Bytes::from(mem::take(&mut held.latest).encode());
        let unit = output_unit(&self.ctx, &context);
        let parts = unit.split(&body, REQUEST_BYTES_MAX).into_iter();
        let charge = mem::replace(&mut held.charge, self.ctx.state_charge(&step.key().tenant));
        step.emit(Output::new(context, parts.map(Payload::Otlp)).with_charge(charge));

        for record in held.records.drain(..) {
            let forwarded = record.points.saturating_sub(record.superseded);
            step.ack(
                record.position,
                forwarded,
                &[(SUPERSEDED, record.superseded)],
            );
        }
        (held.bytes, held.is_full) = (0, false);
    }
}

#[cfg(test)]
mod tests;
