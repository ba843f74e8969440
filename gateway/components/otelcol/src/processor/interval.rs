//! Hands on the latest value of each series at intervals, and nothing of what was in between.
//!
//! Only what says by itself how much there is can be left out: gauges, summaries, and cumulative sums and
//! histograms that never fall. Everything else goes on at once. What waits is in the log, so that a crash
//! loses none of it.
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
        Batch, ConsumeFuture, Consumer, Context, Otlp, Payload, QueueKey, QueueRole, Refusal,
        Staged,
    },
    delivery::{Backlog, Intake, body_of},
    graph::{self, ComponentContext},
};
use protos::{Latest, Metric, MetricKind, Signal, count_items, edit::edit, split_bytes};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};
use tokio_util::sync::CancellationToken;

use super::{
    super::{ConsumerHandle, DebugMetrics, Output, output::Outputs},
    edited::request,
};

/// Bytes of metrics in a request, which backends take by default.
const REQUEST_BYTES_MAX: usize = 2 << 20;

/// The pause after metrics were refused.
const RETRY: Duration = Duration::from_secs(1);

/// The reason under which values are counted that were not the latest.
const PASSED: &str = "not_latest";

/// When values are handed on, and which.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// How often the latest values are handed on.
    #[attr(default = "60s")]
    interval: Duration,
    /// What is handed on at once.
    #[block(default)]
    passthrough: Passthrough,
    /// Where metrics go.
    #[block]
    output: Output,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// What is handed on at once although it could wait.
#[derive(syntax::Arguments, Clone, Copy, Debug, PartialEq)]
pub struct Passthrough {
    /// Whether gauges are.
    #[attr(default = false)]
    gauge: bool,
    /// Whether summaries are.
    #[attr(default = false)]
    summary: bool,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        match self.interval.is_zero() {
            true => Err(("interval", "must be greater than 0".to_owned())),
            false => Ok(()),
        }
    }
}

impl Passthrough {
    /// Whether only the latest value of a metric counts.
    fn waits(self, metric: Metric<'_>) -> bool {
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

    /// The metrics of a request that wait, or those that do not. None if these are all.
    fn part(self, body: &[u8], waiting: bool) -> Option<Vec<u8>> {
        edit(Signal::Metrics, body, |resource| {
            resource.each(&mut |scope| {
                scope.each(&mut |metric| {
                    if self.waits(Metric::new(metric.bytes())) != waiting {
                        metric.remove();
                    }
                });
            });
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

/// Keeps metrics in the log, with a worker for each tenant that hands on the latest ones.
pub struct Component {
    ctx: ComponentContext,
    passthrough: Passthrough,
    backlog: Backlog,
    outlet: Arc<Outlet>,
}

/// Where the latest values go, and when.
struct Outlet {
    ctx: ComponentContext,
    interval: Duration,
    intake: Intake,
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
        let work = |key, queue| Worker::run(self.outlet.clone(), key, queue, stop.clone());
        self.backlog.run(stop.clone(), work).await
    }
}

impl Component {
    fn new(arguments: &Arguments, ctx: ComponentContext, output: Arc<dyn Consumer>) -> Self {
        Self {
            passthrough: arguments.passthrough,
            backlog: Backlog::new(ctx.clone()),
            outlet: Arc::new(Outlet {
                interval: arguments.interval,
                intake: Intake::behind_backlog(&ctx),
                output,
                ctx: ctx.clone(),
            }),
            ctx,
        }
    }

    async fn take(&self, mut batch: Batch) -> Result<Staged, Refusal> {
        let (signal, body) = request(&batch)?;
        if signal != Signal::Metrics {
            let message = format!("{} takes metrics, and no {signal}", self.ctx.id());
            return Err(Refusal::invalid("unsupported", message));
        }
        let part = |waiting| match self.passthrough.part(&body, waiting) {
            Some(part) => Bytes::from(part),
            None => body.clone(),
        };
        let (waiting, passing) = (part(true), part(false));
        let mut staged = Staged::nothing();
        if !waiting.is_empty() {
            let items = count_items(signal, &waiting);
            let context = &batch.context;
            staged = self
                .backlog
                .stage_as(signal.into(), context, waiting, items)
                .await?
                .with_role(&QueueRole::Rest);
        }
        if !passing.is_empty() {
            if passing.len() != body.len() {
                let items = count_items(signal, &passing);
                batch.payload = Payload::Otlp(Otlp::plain(signal, items, passing));
            }
            staged.merge(self.outlet.output.consume(batch).await?);
        }
        Ok(staged)
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.take(batch))
    }
}

/// Gathers the latest values of one tenant.
struct Worker {
    outlet: Arc<Outlet>,
    queue: wal::Queue,
    latest: Latest,
    /// Records of which something was read, with their values that were not the latest.
    records: Vec<(wal::Position, u64)>,
    /// Of the first record, with the metadata that all of them have.
    context: Context,
}

impl Worker {
    async fn run(
        outlet: Arc<Outlet>,
        key: QueueKey,
        queue: wal::Queue,
        stop: CancellationToken,
    ) -> Result<(), String> {
        let mut reader = queue.reader().map_err(|error| error.to_string())?;
        let mut ticks = interval_at(Instant::now() + outlet.interval, outlet.interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut worker = Self {
            outlet,
            queue,
            latest: Latest::default(),
            records: Vec::new(),
            context: Context::default(),
        };
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                _ = ticks.tick() => worker.forward(&stop).await,
                entry = reader.next() => {
                    let entry = entry.map_err(|error| error.to_string())?;
                    worker.take(&key, &entry)?;
                }
            }
        }
        while let Some(entry) = reader.try_next().map_err(|error| error.to_string())? {
            worker.take(&key, &entry)?;
        }
        // What nobody takes now stays in the log.
        worker.forward(&stop).await;
        Ok(())
    }

    fn take(&mut self, key: &QueueKey, entry: &wal::Entry) -> Result<(), String> {
        let (context, body) = body_of(key, &entry.record)?;
        if self.records.is_empty() {
            self.context = context;
        } else if self.context.metadata != context.metadata {
            self.context.metadata = self.context.metadata.in_common(&context.metadata);
        }
        let number = self.records.len();
        self.records.push((entry.position, 0));
        let records = &mut self.records;
        self.latest
            .take(number, &body, |record| records[record].1 += 1);
        Ok(())
    }

    /// Hands on what there is, and begins anew. Tries until it is taken, or it is told to stop.
    async fn forward(&mut self, stop: &CancellationToken) {
        let body = Bytes::from(self.latest.encode());
        let mut refused = None;
        for part in split_bytes(Signal::Metrics, &body, REQUEST_BYTES_MAX) {
            let otlp = Otlp::plain(Signal::Metrics, part.items, part.body);
            let batch = Batch {
                context: self.context.clone(),
                payload: Payload::Otlp(otlp),
            };
            let outlet = &self.outlet;
            while let Err(refusal) = outlet.intake.submit(&*outlet.output, batch.clone()).await {
                let component = outlet.ctx.id();
                if !refusal.is_retryable() {
                    tracing::error!(%component, "metrics are refused: {refusal}");
                    refused = Some(refusal.reason);
                    break;
                }
                tracing::warn!(%component, "metrics wait: {refusal}");
                if stop.run_until_cancelled(sleep(RETRY)).await.is_none() {
                    return;
                }
            }
        }
        self.latest = Latest::default();
        for (position, passed) in self.records.drain(..) {
            let dropped = [(PASSED, passed)];
            let outcome = match refused {
                Some(reason) => wal::Outcome::Dropped { reason },
                None if passed == 0 => wal::Outcome::Delivered,
                None => wal::Outcome::Mixed { dropped: &dropped },
            };
            self.queue.settle(position, outcome);
        }
    }
}

#[cfg(test)]
mod tests;
