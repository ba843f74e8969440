//! Tests of `otelcol.processor.interval` with a real WAL.

use std::sync::atomic::Ordering;

use engine::{
    batch::{MemoryBudget, MetricUnit, RefusalKind},
    graph::ComponentError,
    ingest::Intake,
    services::Services,
    telemetry::LogHandle,
};
use support::testing::decode;
use tokio::time::sleep;

use super::{
    super::points::{CUMULATIVE, DELTA, RecordingOutput, gauge, metrics, point, shown, sum},
    *,
};

/// A running component.
struct Fixture {
    output: Arc<RecordingOutput>,
    intake: Intake,
    component: Arc<Component>,
    stop: CancellationToken,
    running: tokio::task::JoinHandle<Result<(), ComponentError>>,
}

impl Fixture {
    fn run(services: &Services, output: &Arc<RecordingOutput>, interval: &str) -> Self {
        Self::run_through(services, output.clone(), output, interval)
    }

    /// Runs the component in front of a consumer that forwards to `output`.
    fn run_through(
        services: &Services,
        next: Arc<dyn Consumer>,
        output: &Arc<RecordingOutput>,
        interval: &str,
    ) -> Self {
        let arguments: Arguments =
            decode(&format!("interval = \"{interval}\"\noutput {{ }}")).unwrap();
        let ctx = ComponentContext::alone("otelcol.processor.interval.x", services.clone());
        let component = Arc::new(Component::new(&arguments, ctx.clone(), next));
        let stop = CancellationToken::new();
        let running = graph::Component::run(component.clone(), stop.clone());
        Self {
            output: output.clone(),
            intake: Intake::new(&ctx),
            component,
            stop,
            running: tokio::spawn(running),
        }
    }

    async fn send(&self, batch: Batch) {
        self.intake.submit(&*self.component, batch).await.unwrap();
    }

    /// Waits for output and returns everything received since the last call.
    async fn arrived(&self) -> Vec<String> {
        loop {
            let taken = std::mem::take(&mut *self.output.taken.lock());
            if !taken.is_empty() {
                return taken;
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    async fn end(self) {
        self.stop.cancel();
        self.running.await.unwrap().unwrap();
    }
}

fn open_services(directory: &tempfile::TempDir) -> Services {
    let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
    let log = wal::Wal::open(wal::Options::new(directory.path()));
    services.open(log.unwrap());
    services
}

#[tokio::test]
async fn forwards_latest_points_across_restart() {
    let directory = tempfile::tempdir().unwrap();
    let services = open_services(&directory);
    let output = Arc::<RecordingOutput>::default();
    let fixture = Fixture::run(&services, &output, "15s");
    let total = |attributes: &[&str], value, time| {
        sum(
            "total",
            CUMULATIVE,
            true,
            vec![point(attributes, value, time)],
        )
    };

    fixture
        .send(metrics(vec![
            total(&["a", "b"], 4, 1),
            sum("part", DELTA, true, vec![point(&[], 7, 4)]),
        ]))
        .await;
    // Delta metrics pass through immediately.
    assert_eq!(fixture.arrived().await, ["part{}=+7@4"]);
    fixture
        .send(metrics(vec![total(&["b", "a"], 8, 3), total(&["a"], 1, 2)]))
        .await;
    fixture.send(metrics(vec![total(&["a", "b"], 5, 2)])).await;

    // The output is full on shutdown, so the data stays in the WAL.
    output.is_full.store(true, Ordering::Relaxed);
    fixture.end().await;
    assert!(output.taken.lock().is_empty());
    output.is_full.store(false, Ordering::Relaxed);
    let fixture = Fixture::run(&services, &output, "500ms");
    fixture
        .send(metrics(vec![gauge("now", vec![point(&[], 2, 10)])]))
        .await;
    let mut points = Vec::new();
    while points.len() < 3 {
        let arrived = fixture.arrived().await.join(" ");
        points.extend(arrived.split(' ').map(str::to_owned));
    }
    assert_eq!(points, ["total{b,a}=8@3", "total{a}=1@2", "now{}=2@10"]);
    fixture.end().await;
}

#[test]
fn passthrough_selects_held_metrics() {
    let all = metrics(vec![
        gauge("gauge", vec![point(&[], 1, 1)]),
        sum("total", CUMULATIVE, true, vec![point(&[], 1, 1)]),
        sum("level", CUMULATIVE, false, vec![point(&[], 1, 1)]),
        sum("part", DELTA, true, vec![point(&[], 1, 1)]),
    ]);
    let body = all.payload.otlp().unwrap().bytes().unwrap();
    for (gauge, waiting, passing) in [
        (false, "gauge{}=1@1 total{}=1@1", "level{}=1@1 part{}=+1@1"),
        (true, "total{}=1@1", "gauge{}=1@1 level{}=1@1 part{}=+1@1"),
    ] {
        let passthrough = PassthroughMetricTypes {
            gauge,
            summary: false,
        };
        assert_eq!(shown(&passthrough.part(&body, true).unwrap()), waiting);
        assert_eq!(shown(&passthrough.part(&body, false).unwrap()), passing);
    }
    let error = decode::<Arguments>("interval = \"0s\"\noutput { }").unwrap_err();
    assert!(error.contains("interval must be greater than 0"), "{error}");
}

#[tokio::test]
async fn last_point_before_a_counter_reset_is_forwarded() {
    let directory = tempfile::tempdir().unwrap();
    let output = Arc::<RecordingOutput>::default();
    let fixture = Fixture::run(&open_services(&directory), &output, "1h");
    for (start, value, time) in [(1, 100, 2), (1, 200, 3), (4, 1, 5), (4, 2, 6)] {
        let mut point = point(&[], value, time);
        point.start_time_unix_nano = start;
        let total = sum("total", CUMULATIVE, true, vec![point.clone()]);
        fixture
            .send(metrics(vec![total, gauge("now", vec![point])]))
            .await;
    }
    fixture.end().await;

    let forwarded = output.taken.lock().concat();
    assert_eq!(forwarded, "total{}=200@3 total{}=2@6 now{}=2@6");
}

/// Refuses batches of more than one item as too large.
struct SingleItemLimit(Arc<RecordingOutput>);

impl Consumer for SingleItemLimit {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        if batch.items() == 1 {
            return self.0.consume(batch);
        }
        Box::pin(std::future::ready(Err(Refusal {
            kind: RefusalKind::TooLarge,
            reason: "too_large",
            cause: None,
            message: "more than one item".into(),
        })))
    }
}

#[tokio::test]
async fn batch_that_is_too_large_for_the_output_is_split() {
    let directory = tempfile::tempdir().unwrap();
    let services = open_services(&directory);
    let output = Arc::<RecordingOutput>::default();
    let limit = Arc::new(SingleItemLimit(output.clone()));
    let fixture = Fixture::run_through(&services, limit, &output, "100ms");
    let gauges = ["a", "b", "c"].map(|name| gauge(name, vec![point(&[], 1, 1)]));
    fixture.send(metrics(gauges.into())).await;
    while services.wal().queues().iter().any(|queue| queue.items > 0) {
        sleep(Duration::from_millis(20)).await;
    }
    fixture.end().await;
    assert_eq!(*output.taken.lock(), ["a{}=1@1", "b{}=1@1", "c{}=1@1"]);
}

/// Permanently refuses the metric named `bad`.
struct NameFilter(Arc<RecordingOutput>);

impl Consumer for NameFilter {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        let points = shown(&batch.payload.otlp_body().unwrap());
        let refusal = match batch.items() {
            1 if !points.starts_with("bad") => return self.0.consume(batch),
            1 => Refusal::invalid("bad_name", "invalid name"),
            _ => Refusal {
                kind: RefusalKind::TooLarge,
                ..Refusal::invalid("too_large", "more than one item")
            },
        };
        Box::pin(std::future::ready(Err(refusal)))
    }
}

#[tokio::test]
async fn only_the_refused_part_counts_as_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let services = open_services(&directory);
    let output = Arc::<RecordingOutput>::default();
    let filter = Arc::new(NameFilter(output.clone()));
    let fixture = Fixture::run_through(&services, filter, &output, "1h");
    for time in [1, 2] {
        let gauges = ["a", "bad", "c"].map(|name| gauge(name, vec![point(&[], 1, time)]));
        fixture.send(metrics(gauges.into())).await;
    }
    fixture.end().await;

    let queue = services.wal().queues().remove(0);
    assert_eq!(*output.taken.lock(), ["a{}=1@2", "c{}=1@2"]);
    assert_eq!(
        (
            queue.delivered,
            queue.dropped["bad_name"],
            queue.dropped[SUPERSEDED]
        ),
        (2, 1, 3)
    );
}

/// Stands for a processor that sums the points of a resource.
struct PointCombiner;

impl Consumer for PointCombiner {
    fn consume(&self, _: Batch) -> ConsumeFuture<'_> {
        Box::pin(std::future::ready(Ok(StagedWrites::nothing())))
    }

    fn metric_unit(&self) -> MetricUnit {
        MetricUnit::Resource
    }
}

#[tokio::test]
async fn points_are_not_forwarded_early_to_a_combining_component() {
    let directory = tempfile::tempdir().unwrap();
    let services = open_services(&directory);
    let output = Arc::<RecordingOutput>::default();
    let fixture = Fixture::run(&services, &output, "1h");
    let next = ComponentContext::alone("otelcol.processor.transform.x", services.clone()).input();
    next.set_consumer(Some(Arc::new(PointCombiner)));
    let _link = graph::Fanout::new([next]).for_component(&fixture.component.ctx);

    let name_bytes = services.memory().plan().interval_points as usize / 2;
    for letter in ["a", "b", "c"] {
        let metric = gauge(&letter.repeat(name_bytes), vec![point(&[], 1, 1)]);
        fixture.send(metrics(vec![metric])).await;
    }
    fixture.end().await;

    let taken = output.taken.lock();
    let sizes: Vec<_> = taken
        .iter()
        .map(|points| points.split(' ').count())
        .collect();
    assert_eq!(sizes, [3]);
}
