//! Tests with cumulative sums that have no start time.

use engine::{
    batch::{MemoryBudget, Payload},
    services::Services,
    telemetry::LogHandle,
};
use support::testing::decode;

use super::{
    super::points::{CUMULATIVE, gauge, metrics, point, sum},
    *,
};

const SECOND: u64 = 1_000_000_000;

/// Records the start time in seconds and the value of each sum.
#[derive(Default)]
struct RecordingOutput(parking_lot::Mutex<Vec<(u64, f64)>>);

impl Consumer for RecordingOutput {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        let Payload::Otlp(otlp) = &batch.payload else {
            panic!("{batch:?}");
        };
        let body = otlp.bytes().unwrap();
        let scopes = resources(&body).flat_map(Resource::scopes);
        for metric in scopes.flat_map(Scope::entries).map(Metric::new) {
            for point in metric.points().filter(|_| metric.is_monotonic()) {
                let start = point.start_time_unix_nano() / SECOND;
                self.0.lock().push((start, point.number().unwrap()));
            }
        }
        Box::pin(async { Ok(StagedWrites::nothing()) })
    }
}

/// Sends the values 10, 15 and 25 at 100, 200 and 300 seconds, along with a start time metric.
async fn send_points(arguments: &str, start: &str) -> Vec<(u64, f64)> {
    let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
    let ctx = ComponentContext::alone("otelcol.processor.metric_start_time.x", services);
    let output = Arc::<RecordingOutput>::default();
    let arguments: Arguments = decode(&format!("{arguments}\noutput {{ }}")).unwrap();
    for (value, second) in [(10, 100), (15, 200), (25, 300)] {
        // A new instance each time simulates a reload.
        let component = Component::new(&arguments, ctx.clone(), output.clone()).unwrap();
        let time = second * SECOND;
        let batch = metrics(vec![
            sum("a", CUMULATIVE, true, vec![point(&[], value, time)]),
            gauge(start, vec![point(&[], 50, time)]),
        ]);
        component.consume(batch).await.unwrap();
    }
    std::mem::take(&mut *output.0.lock())
}

#[tokio::test]
async fn start_time_follows_the_strategy() {
    let name = "process_start_time_seconds";
    let all = [(100, 10.0), (100, 15.0), (100, 25.0)];
    assert_eq!(send_points("", name).await, all);
    let subtracted = send_points("strategy = \"subtract_initial_point\"", name).await;
    assert_eq!(subtracted, [(100, 5.0), (100, 15.0)]);
    let stated = [(50, 10.0), (50, 15.0), (50, 25.0)];
    let by_metric = "strategy = \"start_time_metric\"";
    assert_eq!(send_points(by_metric, name).await, stated);
    let pattern = format!("{by_metric}\nstart_time_metric_regex = \"^begun_.*\"");
    assert_eq!(send_points(&pattern, "begun_at").await, stated);
    // No metric matches, and the points are older than the process.
    assert_eq!(send_points(by_metric, "begun_at").await, all);
}

#[test]
fn invalid_arguments_are_rejected() {
    for (arguments, expected) in [
        ("gc_interval = \"0s\"", "gc_interval must be greater than 0"),
        (
            "start_time_metric_regex = \"(\"",
            "start_time_metric_regex is invalid",
        ),
        ("strategy = \"none\"", "true_reset_point"),
    ] {
        let error = decode::<Arguments>(&format!("{arguments}\noutput {{ }}")).unwrap_err();
        assert!(error.contains(expected), "{arguments}: {error}");
    }
}
