//! Tests of the aggregation machinery, with a connector that only counts requests.

use std::sync::{
    atomic::{AtomicBool, Ordering},
    mpsc,
};

use bytes::Bytes;
use engine::{
    batch::{ConsumeFuture, MemoryBudget, OtlpPayload, Refusal, StagedWrites, Tenant},
    graph::Fanout,
    ingest::Intake,
    services::Services,
    telemetry::LogHandle,
};
use futures::FutureExt;
use parking_lot::Mutex;
use protos::Signal;
use protos::otlp::{
    ExportMetricsServiceRequest, Message,
    metrics::v1::{
        Gauge, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics, metric::Data,
        number_data_point,
    },
};
use tokio::{
    sync::Notify,
    task::{JoinHandle, spawn_blocking},
};

use super::*;

const INTERVAL: Duration = Duration::from_secs(60);

/// Counts the requests since the last flush, in a metric with a configurable name.
struct RequestCounter {
    name: Arc<String>,
    count: i64,
    charge: protos::StateCharge,
}

impl SpanAggregator for RequestCounter {
    type Settings = String;

    fn new(name: Arc<String>, _now: u64) -> Self {
        Self {
            name,
            count: 0,
            charge: protos::StateCharge::default(),
        }
    }

    fn charge(&mut self) -> &mut protos::StateCharge {
        &mut self.charge
    }

    fn ingest(&mut self, _body: &[u8], _now: u64) {
        self.count += 1;
    }

    fn is_empty(&self) -> bool {
        self.count == 0
    }

    fn flush(&mut self, _now: u64) -> Vec<u8> {
        if self.count == 0 {
            return Vec::new();
        }
        let point = NumberDataPoint {
            value: Some(number_data_point::Value::AsInt(mem::take(&mut self.count))),
            ..NumberDataPoint::default()
        };
        let metric = Metric {
            name: (*self.name).to_owned(),
            data: Some(Data::Gauge(Gauge {
                data_points: vec![point],
            })),
            ..Metric::default()
        };
        let request = ExportMetricsServiceRequest {
            resource_metrics: vec![ResourceMetrics {
                scope_metrics: vec![ScopeMetrics {
                    metrics: vec![metric],
                    ..ScopeMetrics::default()
                }],
                ..ResourceMetrics::default()
            }],
        };
        request.encode_to_vec()
    }
}

/// Records the tenant, headers, metric name and count of each batch.
#[derive(Default)]
struct RecordingOutput {
    is_full: AtomicBool,
    taken: Mutex<Vec<String>>,
    came: Notify,
}

impl Consumer for RecordingOutput {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            self.came.notify_one();
            if self.is_full.load(Ordering::Relaxed) {
                return Err(Refusal::unavailable("queue_full", "full"));
            }
            let body = batch.payload.otlp()?.bytes().unwrap();
            let request = ExportMetricsServiceRequest::decode(body).unwrap();
            let metric = &request.resource_metrics[0].scope_metrics[0].metrics[0];
            let Some(Data::Gauge(gauge)) = &metric.data else {
                panic!("{metric:?}");
            };
            let Some(number_data_point::Value::AsInt(count)) = gauge.data_points[0].value else {
                panic!("{gauge:?}");
            };
            let headers: Vec<_> = batch
                .context
                .metadata
                .iter()
                .map(|(name, _)| name)
                .collect();
            let tenant = &batch.context.tenant;
            let headers = headers.join(",");
            let taken = format!("{tenant}|{headers}|{}={count}", metric.name);
            self.taken.lock().push(taken);
            Ok(StagedWrites::nothing())
        })
    }
}

impl RecordingOutput {
    /// Returns the batches received since the last call, sorted by tenant.
    fn taken(&self) -> Vec<String> {
        let mut taken = mem::take(&mut *self.taken.lock());
        taken.sort();
        taken
    }
}

/// A component context that successive instances share.
struct AggregationFixture {
    ctx: ComponentContext,
    output: Arc<RecordingOutput>,
    folder: tempfile::TempDir,
}

impl AggregationFixture {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self {
            ctx: test_context(&directory),
            output: Arc::default(),
            folder: directory,
        }
    }

    /// Simulates a crash and restart.
    async fn crash(&mut self, instance: TestInstance) {
        instance.running.abort();
        assert!(instance.running.await.unwrap_err().is_cancelled());
        self.ctx.services().wal().clone().close();
        self.ctx = test_context(&self.folder);
    }

    /// Advances the clock until the next flush.
    async fn until_due(&self) {
        // Give the worker time to aggregate durable spans first.
        while self.output.came.notified().now_or_never().is_none() {
            tokio::time::advance(INTERVAL / 4).await;
            spawn_blocking(|| std::thread::sleep(Duration::from_millis(5)))
                .await
                .unwrap();
        }
    }

    fn instance(&self, name: &'static str) -> TestInstance {
        self.instance_with(name, INTERVAL)
    }

    fn instance_with(&self, name: &'static str, interval: Duration) -> TestInstance {
        let output = self.output.clone();
        let aggregation = Arc::new(SpanAggregation::new(
            &self.ctx,
            name.to_owned(),
            interval,
            output,
        ));
        let stop = CancellationToken::new();
        let running = tokio::spawn({
            let aggregation = aggregation.clone();
            let stop = stop.clone();
            async move { aggregation.run(stop).await }
        });
        TestInstance {
            input: aggregation,
            intake: Intake::new(&self.ctx),
            stop,
            running,
        }
    }
}

fn test_context(directory: &tempfile::TempDir) -> ComponentContext {
    let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
    services.open(wal::Wal::open(wal::Options::new(directory.path())).unwrap());
    ComponentContext::alone("otelcol.connector.requests.x", services)
}

struct TestInstance {
    input: Arc<SpanAggregation<RequestCounter>>,
    intake: Intake,
    stop: CancellationToken,
    running: JoinHandle<Result<(), ComponentError>>,
}

fn tenant_batch(tenant: &str, headers: &[(&str, &str)]) -> Batch {
    let headers = headers.iter();
    let headers = headers.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let otlp = OtlpPayload::plain(Signal::Traces, 1, Bytes::from_static(b"\x0a\x00"));
    let context = BatchContext {
        tenant: Tenant::new(tenant).unwrap(),
        metadata: RequestMetadata::new(headers),
        ..BatchContext::default()
    };
    let payload = Payload::Otlp(otlp);
    Batch { context, payload }
}

impl TestInstance {
    /// Submits a request and waits until it is durable.
    async fn count(&self, tenant: &str, headers: &[(&str, &str)]) {
        let taken = self
            .intake
            .submit(&*self.input, tenant_batch(tenant, headers));
        taken.await.unwrap();
    }

    async fn stop(self) {
        self.stop.cancel();
        self.running.await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn only_durable_spans_are_counted_and_flushed_on_stop() {
    let fixture = AggregationFixture::new();
    let exporter = ComponentContext::alone("exporter", fixture.ctx.services().clone());
    for name in ["x-one", "x-two"] {
        exporter.declare_header(Some(name));
    }
    let _link = Fanout::new([exporter.input()]).for_component(&fixture.ctx);
    let instance = fixture.instance("requests");
    // A batch that is staged but never committed.
    drop(
        instance
            .input
            .consume(tenant_batch("a", &[]))
            .await
            .unwrap(),
    );
    instance.count("a", &[]).await;
    instance.count("b", &[("x-one", "1"), ("x-two", "2")]).await;
    instance.count("b", &[("x-one", "1"), ("x-two", "3")]).await;
    instance.stop().await;
    assert_eq!(
        fixture.output.taken(),
        ["a||requests=1", "b|x-one|requests=2"]
    );
}

#[tokio::test(start_paused = true)]
async fn refused_metrics_are_retried() {
    let fixture = AggregationFixture::new();
    // A blocking task stops the paused clock from auto-advancing.
    let (_stands_still, end) = mpsc::channel::<()>();
    spawn_blocking(move || end.recv());
    let instance = fixture.instance("requests");
    instance.count("", &[]).await;
    fixture.output.is_full.store(true, Ordering::Relaxed);
    fixture.until_due().await;
    instance.count("", &[]).await;
    fixture.output.is_full.store(false, Ordering::Relaxed);
    // A second tick may have been refused too. Its notification must not count as the retry.
    let _ = fixture.output.came.notified().now_or_never();
    fixture.until_due().await;
    instance.stop().await;
    assert_eq!(fixture.output.taken(), ["||requests=1", "||requests=1"]);
}

#[tokio::test(start_paused = true)]
async fn crash_neither_loses_nor_double_counts_spans() {
    let mut fixture = AggregationFixture::new();
    let (_stands_still, end) = mpsc::channel::<()>();
    spawn_blocking(move || end.recv());
    let instance = fixture.instance("requests");
    instance.count("", &[]).await;
    fixture.until_due().await;
    assert_eq!(fixture.output.taken(), ["||requests=1"]);
    instance.count("", &[]).await;
    instance.count("", &[]).await;
    fixture.crash(instance).await;
    let instance = fixture.instance_with("requests", Duration::ZERO);
    fixture.output.came.notified().await;
    instance.stop().await;
    assert_eq!(fixture.output.taken(), ["||requests=2"]);
    fixture.instance("requests").stop().await;
    assert_eq!(fixture.output.taken(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn flushes_resume_after_a_silence() {
    let fixture = AggregationFixture::new();
    let (_stands_still, end) = mpsc::channel::<()>();
    spawn_blocking(move || end.recv());
    let instance = fixture.instance("requests");
    for _ in 0..2 {
        instance.count("", &[]).await;
        fixture.until_due().await;
        assert_eq!(fixture.output.taken(), ["||requests=1"]);
        for _ in 0..5 {
            tokio::time::advance(INTERVAL).await;
        }
    }
    instance.stop().await;
}

#[tokio::test]
async fn reload_loses_no_metrics() {
    let fixture = AggregationFixture::new();
    let before = fixture.instance("old");
    before.count("", &[]).await;
    // The output refuses the metrics, so the next instance sends them.
    fixture.output.is_full.store(true, Ordering::Relaxed);
    before.stop().await;
    assert_eq!(fixture.output.taken(), [""; 0]);
    fixture.output.is_full.store(false, Ordering::Relaxed);
    fixture.instance("old").stop().await;
    assert_eq!(fixture.output.taken(), ["||old=1"]);
    let after = fixture.instance_with("new", Duration::ZERO);
    after.count("", &[]).await;
    // The notification may be left over from an earlier batch.
    while fixture.output.taken.lock().is_empty() {
        fixture.output.came.notified().await;
    }
    after.stop().await;
    assert_eq!(fixture.output.taken(), ["||new=1"]);
}

#[tokio::test]
async fn zero_interval_flushes_after_every_batch() {
    let fixture = AggregationFixture::new();
    let instance = fixture.instance_with("requests", Duration::ZERO);
    for _ in 0..2 {
        instance.count("", &[]).await;
        fixture.output.came.notified().await;
    }
    instance.stop().await;
    assert_eq!(fixture.output.taken(), ["||requests=1", "||requests=1"]);
}
