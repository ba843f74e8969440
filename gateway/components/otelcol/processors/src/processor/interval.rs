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

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use engine::{
    batch::{
        Batch, BatchContext, ConsumeFuture, Consumer, OtlpPayload, Payload, QueueKey, Refusal,
        RefusalKind, StagedWrites,
    },
    delivery::body_of,
    graph::{self, ComponentContext, ComponentError, InputSignals, MetricConsumers},
    ingest::Intake,
    stateful::InputBacklog,
};
use otelcol_shared::{ConsumerHandle, DebugMetrics, OutputBlock, output::SignalRouter};
use protos::{LatestPoints, Metric, MetricKind, Signal, StateCharge, count_items, edit::edit};
use support::ArgumentError;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::edited::request;
use crate::ticker::WorkTicker;

/// Maximum size of a metrics request, within the default limits of backends.
const REQUEST_BYTES_MAX: usize = 2 << 20;

/// The memory of a series, without its attributes and value.
const SERIES_BYTES: u64 = 128;

/// Delay before retrying refused metrics.
const RETRY: Duration = Duration::from_secs(1);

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
    backlog: InputBacklog,
    shared: Arc<SharedState>,
}

/// State shared by the workers of all tenants.
struct SharedState {
    ctx: ComponentContext,
    interval: Duration,
    intake: Intake,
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
        let work = |key, queue, stop| IntervalWorker::run(self.shared.clone(), key, queue, stop);
        self.backlog.run(stop, work).await
    }
}

impl Component {
    fn new(arguments: &Arguments, ctx: ComponentContext, output: Arc<dyn Consumer>) -> Self {
        Self {
            passthrough: arguments.passthrough,
            backlog: InputBacklog::new(ctx.clone()),
            shared: Arc::new(SharedState {
                interval: arguments.interval,
                intake: Intake::behind_backlog(&ctx),
                output,
                ctx: ctx.clone(),
            }),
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
                .backlog
                .stage_as(signal.into(), context, waiting, items)
                .await?;
        }
        if !passing.is_empty() {
            if passing.len() != body.len() {
                let items = count_items(signal, &passing);
                batch.payload = Payload::Otlp(OtlpPayload::plain(signal, items, passing));
            }
            staged.add_part(self.shared.output.consume(batch).await?);
        }
        Ok(staged)
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.accept(batch))
    }
}

/// Collects the latest data points of one tenant.
struct IntervalWorker {
    shared: Arc<SharedState>,
    queue: wal::Queue,
    latest: LatestPoints,
    /// The estimated memory of `latest`.
    bytes: u64,
    charge: StateCharge,
    /// The records read so far, each with its number of superseded data points.
    records: Vec<(wal::Position, u64)>,
    /// The first record's context, reduced to the metadata that all records share.
    context: BatchContext,
}

impl IntervalWorker {
    async fn run(
        shared: Arc<SharedState>,
        key: QueueKey,
        queue: wal::Queue,
        stop: CancellationToken,
    ) -> Result<(), ComponentError> {
        let mut reader = queue.reader().map_err(|error| error.to_string())?;
        let mut ticks = WorkTicker::new(shared.interval);
        let services = shared.ctx.services().clone();
        let mut worker = Self {
            charge: shared.ctx.state_charge(&key.tenant),
            shared,
            queue,
            latest: LatestPoints::default(),
            bytes: 0,
            records: Vec::new(),
            context: BatchContext::default(),
        };

        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = ticks.tick(!worker.records.is_empty()) => worker.forward(&stop).await,
                entry = reader.next() => {
                    let entry = entry.map_err(|error| error.to_string())?;
                    worker.process_entry(&key, &entry)?;
                    if worker.is_full() {
                        let component = worker.shared.ctx.id();
                        let tenant = &key.tenant;
                        tracing::warn!(%component, %tenant, "forwarding metrics early because they have reached their memory limit; raise --memory.limit or --memory.budget");
                        worker.forward(&stop).await;
                    }
                }
                () = services.shutdown().flush_due(), if !worker.records.is_empty() => {
                    worker.forward(&stop).await;
                }
            }
        }

        while !worker.is_full()
            && let Some(entry) = reader.try_next().map_err(|error| error.to_string())?
        {
            worker.process_entry(&key, &entry)?;
        }
        // Data that the output refuses now stays in the WAL.
        worker.forward(&stop).await;
        Ok(())
    }

    fn is_full(&mut self) -> bool {
        let ctx = &self.shared.ctx;
        let plan = ctx.services().memory().plan();
        // An early flush would separate points that a downstream component combines.
        let is_combined = || MetricConsumers::of_component(ctx).find_combiner().is_some();
        self.bytes > plan.request_max
            || self.bytes > plan.interval_points && !is_combined()
            || !self.charge.resize(self.bytes as usize)
    }

    fn process_entry(&mut self, key: &QueueKey, entry: &wal::Entry) -> Result<(), ComponentError> {
        let (context, body) = body_of(key, &entry.record)?;
        self.context.owned_since = self.context.owned_since.max(context.owned_since);
        if self.records.is_empty() {
            self.context = context;
        } else if self.context.metadata != context.metadata {
            self.context.metadata = self.context.metadata.in_common(&context.metadata);
        }
        let number = self.records.len();
        self.records.push((entry.position, 0));
        let records = &mut self.records;
        let items = entry.record.items;
        let mut superseded = 0;
        self.latest.take(number, &body, |record| {
            records[record].1 += 1;
            superseded += 1;
        });
        // A new series stores its attributes both as its key and in its point.
        let series_bytes = SERIES_BYTES + 2 * body.len() as u64 / items.max(1);
        self.bytes += items.saturating_sub(superseded) * series_bytes;
        Ok(())
    }

    /// Forwards the pending data points, retrying until they are accepted or `stop` is cancelled.
    async fn forward(&mut self, stop: &CancellationToken) {
        let body = Bytes::from(self.latest.encode());
        let mut refused = None;
        let unit = MetricConsumers::of_component(&self.shared.ctx).unit();
        let mut parts = unit.split(&body, REQUEST_BYTES_MAX);
        parts.reverse();

        while let Some(part) = parts.pop() {
            let batch = Batch {
                context: self.context.clone(),
                payload: Payload::Otlp(part.clone()),
            };
            let shared = &self.shared;
            while let Err(refusal) = shared.intake.submit(&*shared.output, batch.clone()).await {
                let component = shared.ctx.id();
                if refusal.kind == RefusalKind::TooLarge
                    && let Some(halves) = unit.halve(&part)
                {
                    parts.extend(halves.into_iter().rev());
                    break;
                }
                if !refusal.is_retryable() {
                    tracing::error!(%component, "dropping metrics after a permanent error: {refusal}");
                    refused = Some(refusal.reason);
                    break;
                }
                if shared
                    .ctx
                    .services()
                    .outage_log()
                    .admits("retry", self.queue.name())
                {
                    tracing::warn!(%component, "failed to forward metrics; will retry: {refusal}");
                }
                if stop.run_until_cancelled(sleep(RETRY)).await.is_none() {
                    return;
                }
            }
        }

        self.latest = LatestPoints::default();
        self.bytes = 0;
        self.charge.set(0);
        for (position, superseded) in self.records.drain(..) {
            let dropped = [(SUPERSEDED, superseded)];
            let outcome = match refused {
                Some(reason) => wal::Outcome::Dropped { reason },
                None if superseded == 0 => wal::Outcome::Delivered,
                None => wal::Outcome::Mixed { dropped: &dropped },
            };
            self.queue.ack(position, outcome);
        }
    }
}

#[cfg(test)]
mod tests;
