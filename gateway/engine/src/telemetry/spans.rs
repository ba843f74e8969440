//! Collects Corten's own spans in a bounded queue.
//!
//! The OpenTelemetry SDK is installed at startup, because layers cannot be added to a subscriber
//! later. Until tracing is configured, span call sites are disabled and cost one comparison.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwapOption;
use opentelemetry::{
    Context, KeyValue,
    trace::{Link, SpanKind, TraceId, TraceState, TracerProvider},
};
use opentelemetry_sdk::{
    Resource,
    error::OTelSdkResult,
    resource::{EnvResourceDetector, TelemetryResourceDetector},
    trace::{
        Sampler, SamplingDecision, SamplingResult, SdkTracerProvider, ShouldSample, Span, SpanData,
        SpanProcessor,
    },
};
use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::counter::ConstCounter,
};
use tokio::sync::mpsc;
use tracing::Metadata;
use tracing_subscriber::{
    Layer, Registry,
    filter::{LevelFilter, filter_fn},
    layer::Filter,
    reload,
};

use super::logs::is_own;

/// Maximum queued spans. A request produces a handful, and the queue is drained every second.
const QUEUE_SPANS_MAX: usize = 8192;

/// The `service.name` of Corten's own telemetry.
pub const SERVICE_NAME: &str = "corten";

/// Decides whether to sample a trace, given its ID and the name of its root span.
pub type Sampling = dyn Fn(TraceId, &str) -> bool + Send + Sync;

type SpanFilter = Box<dyn Filter<Registry> + Send + Sync>;

/// A handle to the process's spans. Cheap to clone.
#[derive(Clone)]
pub struct TracingHandle {
    shared: Arc<TracingState>,
    filter: reload::Handle<SpanFilter, Registry>,
}

#[derive(Default)]
struct TracingState {
    queue: ArcSwapOption<mpsc::Sender<SpanData>>,
    sampling: ArcSwapOption<Box<Sampling>>,
    dropped: AtomicU64,
    /// The number of the current subscription, so that a predecessor that ends later does not
    /// disable tracing.
    subscription: Mutex<u64>,
}

/// A subscription to spans.
pub struct SpanSubscription {
    queue: mpsc::Receiver<SpanData>,
    spans: TracingHandle,
    number: u64,
}

impl TracingHandle {
    /// Creates the handle and its tracing layer.
    pub(super) fn new() -> (Self, Box<dyn Layer<Registry> + Send + Sync>) {
        let shared = Arc::new(TracingState::default());
        let provider = SdkTracerProvider::builder()
            .with_sampler(Sampler::ParentBased(Box::new(RootSampler(shared.clone()))))
            .with_span_processor(QueueProcessor(shared.clone()))
            .build();

        let (filter, handle) = reload::Layer::new(span_filter(LevelFilter::OFF));
        let layer = tracing_opentelemetry::layer()
            .with_tracer(provider.tracer(SERVICE_NAME))
            .with_location(false)
            .with_threads(false)
            .with_target(false)
            .with_tracked_inactivity(false)
            .with_context_activation(false)
            .with_filter(filter);

        let spans = Self {
            shared,
            filter: handle,
        };
        (spans, layer.boxed())
    }

    /// Enables tracing with this sampler, replacing any previous subscription.
    pub fn subscribe(&self, sampling: Box<Sampling>) -> SpanSubscription {
        let (sender, queue) = mpsc::channel(QUEUE_SPANS_MAX);
        let mut subscription = self.subscription();
        *subscription += 1;
        self.shared.sampling.store(Some(Arc::new(sampling)));
        self.shared.queue.store(Some(Arc::new(sender)));
        self.set_level(LevelFilter::DEBUG);
        SpanSubscription {
            queue,
            spans: self.clone(),
            number: *subscription,
        }
    }

    /// Counts spans that could not be exported.
    pub fn lose(&self, spans: u64) {
        self.shared.dropped.fetch_add(spans, Ordering::Relaxed);
    }

    /// The collector for the number of dropped spans.
    pub fn collector(&self) -> Box<dyn Collector> {
        Box::new(DroppedCounter(self.shared.clone()))
    }

    fn set_level(&self, level: LevelFilter) {
        // This fails only if the subscriber is gone.
        let _ = self.filter.reload(span_filter(level));
    }

    fn subscription(&self) -> parking_lot::MutexGuard<'_, u64> {
        let number = &self.shared.subscription;
        number.lock()
    }
}

impl fmt::Debug for TracingHandle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Spans")
    }
}

impl SpanSubscription {
    /// Waits for spans and appends at most `limit`. Never returns once the subscription is replaced.
    pub async fn take(&mut self, spans: &mut Vec<SpanData>, limit: usize) {
        if self.queue.recv_many(spans, limit).await == 0 {
            std::future::pending::<()>().await;
        }
    }

    /// Disables tracing. Queued spans can still be read.
    pub fn end(&self) {
        let subscription = self.spans.subscription();
        if *subscription == self.number {
            self.spans.set_level(LevelFilter::OFF);
            self.spans.shared.queue.store(None);
            self.spans.shared.sampling.store(None);
        }
    }

    /// Returns the queued spans without waiting.
    pub fn rest(&mut self) -> Vec<SpanData> {
        let mut rest = Vec::new();
        while let Ok(span) = self.queue.try_recv() {
            rest.push(span);
        }
        rest
    }
}

impl fmt::Debug for SpanSubscription {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "SpanSubscription({})", self.number)
    }
}

impl Drop for SpanSubscription {
    fn drop(&mut self) {
        self.end();
    }
}

/// A filter for Corten's own spans at this level.
fn span_filter(level: LevelFilter) -> SpanFilter {
    if level == LevelFilter::OFF {
        return Box::new(level);
    }
    let ours = |metadata: &Metadata<'_>| metadata.is_span() && is_own(metadata.target());
    Box::new(filter_fn(ours).with_max_level_hint(level))
}

/// Whether a trace is in the sampled fraction, as OpenTelemetry SDKs decide it: by comparing the
/// last 63 bits of its ID with that fraction of their range.
pub fn is_sampled(trace: TraceId, fraction: f64) -> bool {
    if fraction >= 1.0 {
        return true;
    }
    let [.., a, b, c, d, e, f, g, h] = trace.to_bytes();
    let number = u64::from_be_bytes([a, b, c, d, e, f, g, h]) >> 1;
    number < (fraction.max(0.0) * (1_u64 << 63) as f64) as u64
}

/// The resource of Corten's own telemetry. `OTEL_SERVICE_NAME` and `OTEL_RESOURCE_ATTRIBUTES`
/// override the defaults.
pub fn resource() -> Resource {
    let ours = [
        KeyValue::new("service.name", SERVICE_NAME),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
    ];
    let name = std::env::var("OTEL_SERVICE_NAME").ok();
    let name = name.filter(|name| !name.is_empty());
    Resource::builder_empty()
        .with_attributes(ours)
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_detector(Box::new(EnvResourceDetector::new()))
        .with_attributes(name.map(|name| KeyValue::new("service.name", name)))
        .build()
}

/// Samples root spans.
#[derive(Clone)]
struct RootSampler(Arc<TracingState>);

impl fmt::Debug for RootSampler {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("RootSampler")
    }
}

impl ShouldSample for RootSampler {
    fn should_sample(
        &self,
        _: Option<&Context>,
        trace: TraceId,
        name: &str,
        _: &SpanKind,
        _: &[KeyValue],
        _: &[Link],
    ) -> SamplingResult {
        let sampling = self.0.sampling.load();
        let is_selected = sampling
            .as_ref()
            .is_some_and(|sampler| sampler(trace, name));
        SamplingResult {
            decision: if is_selected {
                SamplingDecision::RecordAndSample
            } else {
                SamplingDecision::Drop
            },
            attributes: Vec::new(),
            trace_state: TraceState::NONE,
        }
    }
}

/// Queues finished spans, and counts those that do not fit.
struct QueueProcessor(Arc<TracingState>);

impl fmt::Debug for QueueProcessor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("QueueProcessor")
    }
}

impl SpanProcessor for QueueProcessor {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        if span.span_context.is_sampled()
            && let Some(queue) = &*self.0.queue.load()
            && queue.try_send(span).is_err()
        {
            self.0.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

struct DroppedCounter(Arc<TracingState>);

impl fmt::Debug for DroppedCounter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("DroppedCounter")
    }
}

impl Collector for DroppedCounter {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let dropped = ConstCounter::new(self.0.dropped.load(Ordering::Relaxed));
        dropped.encode(encoder.encode_descriptor(
            "corten_tracing_spans_dropped",
            "Number of Corten's own spans that were recorded but not exported",
            None,
            prometheus_client::metrics::MetricType::Counter,
        )?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sampling_keeps_the_given_fraction() {
        let trace = |last: u64| TraceId::from(u128::from(last));
        for (number, fraction, expected) in [
            (0, 0.0, false),
            (0, -1.0, false),
            (u64::MAX, 1.0, true),
            (u64::MAX, 2.0, true),
            (0, 0.1, true),
            (u64::MAX / 10 - 10_000, 0.1, true),
            (u64::MAX / 10 + 10_000, 0.1, false),
            (u64::MAX / 2 + 10_000, 0.5, false),
        ] {
            assert_eq!(
                is_sampled(trace(number), fraction),
                expected,
                "{number} {fraction}"
            );
        }
    }
}
