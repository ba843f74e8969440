//! Tests with an output that is sometimes full.

use std::sync::atomic::Ordering;

use engine::{
    batch::{BatchContext, MemoryBudget, SeriesTakeover, Tenant},
    ingest::Intake,
    services::Services,
    telemetry::LogHandle,
};
use support::{clock, testing::decode};

use super::{
    super::points::{
        CUMULATIVE, DELTA, RecordingOutput, exponential_histogram, gauge, metrics, point, sum,
    },
    *,
};

/// A component with its output and WAL directory.
struct Fixture {
    ctx: ComponentContext,
    output: Arc<RecordingOutput>,
    component: Component,
    folder: tempfile::TempDir,
}

impl Fixture {
    fn new(arguments: &str) -> Self {
        Self::over(tempfile::tempdir().unwrap(), arguments)
    }

    fn over(directory: tempfile::TempDir, arguments: &str) -> Self {
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        services.open(wal::Wal::open(wal::Options::new(directory.path())).unwrap());
        let ctx = ComponentContext::alone("otelcol.processor.cumulativetodelta.x", services);
        let output = Arc::<RecordingOutput>::default();
        Self {
            component: build_component(arguments, &ctx, &output),
            ctx,
            output,
            folder: directory,
        }
    }

    /// Simulates a restart.
    fn again(self, arguments: &str) -> Self {
        self.ctx.services().wal().clone().close();
        Self::over(self.folder, arguments)
    }

    async fn send(&self, batch: Batch) -> Result<String, Refusal> {
        let intake = Intake::new(&self.ctx);
        intake.submit(&self.component, batch).await?;
        Ok(self.output.taken.lock().drain(..).collect())
    }
}

fn build_component(
    arguments: &str,
    ctx: &ComponentContext,
    output: &Arc<RecordingOutput>,
) -> Component {
    let arguments: Arguments = decode(&format!("{arguments}\noutput {{ }}")).unwrap();
    Component::new(&arguments, ctx.clone(), output.clone()).unwrap()
}

fn total_batch(name: &str, value: i64, time: u64) -> Batch {
    metrics(vec![sum(
        name,
        CUMULATIVE,
        true,
        vec![point(&[], value, time)],
    )])
}

#[tokio::test]
async fn refused_increase_is_included_in_next_delta() {
    let mut fixture = Fixture::new("");
    assert_eq!(fixture.send(total_batch("a", 3, 1)).await.unwrap(), "");
    assert_eq!(
        fixture.send(total_batch("a", 5, 2)).await.unwrap(),
        "a{}=+2@2"
    );
    fixture.output.is_full.store(true, Ordering::Relaxed);
    fixture.send(total_batch("a", 9, 3)).await.unwrap_err();
    fixture.output.is_full.store(false, Ordering::Relaxed);
    assert_eq!(
        fixture.send(total_batch("a", 10, 4)).await.unwrap(),
        "a{}=+5@4"
    );
    // Tenants have separate baselines.
    let mut other = total_batch("a", 20, 5);
    other.context = BatchContext {
        tenant: Tenant::new("other").unwrap(),
        ..BatchContext::default()
    };
    assert_eq!(fixture.send(other).await.unwrap(), "");
    // Baselines survive a reload, until they expire.
    fixture.component = build_component("initial_value = \"keep\"", &fixture.ctx, &fixture.output);
    assert_eq!(
        fixture.send(total_batch("a", 11, 6)).await.unwrap(),
        "a{}=+1@6"
    );
    fixture.component.state.tenants.forget(7);
    assert!(fixture.component.state.tenants.tenants().is_empty());
    assert_eq!(
        fixture.send(total_batch("a", 12, 8)).await.unwrap(),
        "a{}=+12@8"
    );
}

#[tokio::test]
async fn restart_neither_loses_nor_double_counts() {
    let fixture = Fixture::new("");
    assert_eq!(fixture.send(total_batch("a", 3, 1)).await.unwrap(), "");
    let fixture = fixture.again("");
    assert_eq!(
        fixture.send(total_batch("a", 5, 2)).await.unwrap(),
        "a{}=+2@2"
    );
    // A refused value does not become the baseline.
    fixture.output.is_full.store(true, Ordering::Relaxed);
    fixture.send(total_batch("a", 9, 3)).await.unwrap_err();
    let fixture = fixture.again("");
    assert_eq!(
        fixture.send(total_batch("a", 10, 4)).await.unwrap(),
        "a{}=+5@4"
    );
    // A series that started later cannot have been counted before.
    let begun = clock::nanoseconds();
    let fixture = fixture.again("");
    let mut first = point(&[], 7, begun + 1);
    first.start_time_unix_nano = begun;
    let new = metrics(vec![sum("b", CUMULATIVE, true, vec![first])]);
    assert_eq!(
        fixture.send(new).await.unwrap(),
        format!("b{{}}=+7@{}", begun + 1)
    );
}

#[tokio::test]
async fn only_selected_metrics_are_converted() {
    let names = "metrics = [\"^a\"]\nmatch_type = \"regexp\"";
    for (arguments, expected) in [
        (String::new(), "a{}=+1@1 b{}=+2@1"),
        (format!("include {{ {names}\n}}"), "a{}=+1@1 b{}=2@1"),
        (format!("exclude {{ {names}\n}}"), "a{}=1@1 b{}=+2@1"),
        (
            "include { metric_types = [\"histogram\"] }".to_owned(),
            "a{}=1@1 b{}=2@1",
        ),
        (
            "exclude { metric_types = [\"sum\"] }".to_owned(),
            "a{}=1@1 b{}=2@1",
        ),
    ] {
        let fixture = Fixture::new(&format!("initial_value = \"keep\"\n{arguments}"));
        let sent = metrics(vec![
            sum("a", CUMULATIVE, true, vec![point(&[], 1, 1)]),
            sum("b", CUMULATIVE, true, vec![point(&[], 2, 1)]),
            sum("level", CUMULATIVE, false, vec![point(&[], 3, 1)]),
            sum("part", DELTA, true, vec![point(&[], 4, 1)]),
            gauge("now", vec![point(&[], 5, 1)]),
        ]);
        let expected = format!("{expected} level{{}}=3@1 part{{}}=+4@1 now{{}}=5@1");
        assert_eq!(fixture.send(sent).await.unwrap(), expected, "{arguments}");
    }
}

#[tokio::test]
async fn exponential_histograms_are_selected_by_their_own_type() {
    for (filter, metric_type, expected) in [
        ("include", "exponentialhistogram", "a{}=5@2 b{}=+2@2"),
        ("exclude", "exponentialhistogram", "a{}=+2@2 b{}=5@2"),
        ("include", "histogram", "a{}=5@2 b{}=5@2"),
    ] {
        let arguments = format!("{filter} {{ metric_types = [{metric_type:?}] }}");
        let fixture = Fixture::new(&arguments);
        let totals = |count: u32, time| {
            metrics(vec![
                sum("a", CUMULATIVE, true, vec![point(&[], count.into(), time)]),
                exponential_histogram("b", count.into(), time),
            ])
        };
        fixture.send(totals(3, 1)).await.unwrap();
        let output = fixture.send(totals(5, 2)).await.unwrap();
        assert_eq!(output, expected, "{arguments}");
    }
}

#[test]
fn invalid_arguments_are_rejected() {
    for (arguments, expected) in [
        ("include { metrics = [\"a\"] }", "match_type must be set"),
        ("include { match_type = \"strict\" }", "metrics must be set"),
        (
            "exclude { metrics = [\"(\"]\nmatch_type = \"regexp\" }",
            "is not a regular expression",
        ),
        ("exclude { metric_types = [\"gauge\"] }", "histogram"),
        ("initial_value = \"none\"", "auto"),
    ] {
        let error = decode::<Arguments>(&format!("{arguments}\noutput {{ }}")).unwrap_err();
        assert!(error.contains(expected), "{arguments}: {error}");
    }
}

#[tokio::test]
async fn increase_on_another_node_is_not_counted_again() {
    let fixture = Fixture::new("");
    fixture.send(total_batch("first", 1, 1)).await.unwrap();
    let start = clock::nanoseconds();
    let send = async |name: &str, value: i64, time: u64, takeover: SeriesTakeover| {
        let mut point = point(&[], value, start + time);
        point.start_time_unix_nano = start;
        let mut batch = metrics(vec![sum(name, CUMULATIVE, true, vec![point])]);
        batch.context.takeover = takeover;
        let output = fixture.send(batch).await.unwrap();
        output.split('@').next().unwrap().to_owned()
    };
    let none = SeriesTakeover::default();
    assert_eq!(send("returns", 3, 1, none).await, "returns{}=+3");
    assert_eq!(send("stays", 3, 3, none).await, "stays{}=+3");
    let takeover = SeriesTakeover {
        time: start + 4,
        stale_before: start + 2,
        key_changed_at: 0,
    };
    assert_eq!(send("stays", 4, 5, takeover).await, "stays{}=+1");
    for name in ["returns", "arrives"] {
        assert_eq!(send(name, 100, 5, takeover).await, "");
        assert_eq!(send(name, 102, 6, takeover).await, format!("{name}{{}}=+2"));
    }
    // A sender that lags behind loses its baseline only once.
    assert_eq!(send("lags", 1, 0, takeover).await, "");
    assert_eq!(send("lags", 2, 1, takeover).await, "lags{}=+1");
}

#[tokio::test]
async fn increase_under_another_routing_key_is_not_counted_again() {
    let fixture = Fixture::new("");
    fixture.send(total_batch("first", 1, 1)).await.unwrap();
    let start = clock::nanoseconds();
    let send = async |value: i64, time: u64, key_changed_at: u64| {
        let mut point = point(&[], value, start + time);
        point.start_time_unix_nano = start;
        let mut batch = metrics(vec![sum("returns", CUMULATIVE, true, vec![point])]);
        let key = engine::cluster::RingKey::from_hash(1);
        batch.context.routing = engine::batch::BatchRouting::Key(key);
        batch.context.takeover = SeriesTakeover {
            time: key_changed_at,
            stale_before: 0,
            key_changed_at,
        };
        let output = fixture.send(batch).await.unwrap();
        output.split('@').next().unwrap().to_owned()
    };
    assert_eq!(send(3, 1, 0).await, "returns{}=+3");
    assert_eq!(send(100, 5, start + 4).await, "");
    assert_eq!(send(102, 6, start + 4).await, "returns{}=+2");
}

#[tokio::test]
async fn tenant_at_its_memory_limit_recovers_without_max_staleness() {
    let fixture = Fixture::new("");
    let now = clock::nanoseconds();
    fixture.ctx.services().state_budget().set_limit(20_000);
    fixture.send(total_batch("active", 3, now)).await.unwrap();
    let mut id = 0;
    while fixture
        .send(total_batch(&format!("old{id}"), 1, 1))
        .await
        .is_ok()
    {
        assert!(id < 100);
        id += 1;
    }
    let mixed = |name| sum(name, CUMULATIVE, true, vec![point(&[], 5, now + 1)]);
    let mixed = metrics(vec![mixed("active"), mixed("new")]);
    let refusal = fixture.send(mixed.clone()).await.unwrap_err();
    assert!(refusal.is_retryable() && refusal.reason == "state_memory");
    fixture.component.state.evict_over_limit();
    assert_eq!(
        fixture.send(mixed).await.unwrap(),
        format!("active{{}}=+2@{}", now + 1)
    );
}

#[tokio::test]
async fn imported_baseline_survives_a_restart_unless_it_has_moved_on() {
    let mut previous_owner = DeltaState::default();
    previous_owner.set_ring_key(Some(1));
    let request = total_batch("a", 10, 2).payload.otlp_body().unwrap();
    previous_owner.convert(&request, FirstPointPolicy::Dropped, |_| true);
    let mut encoded = Vec::new();
    previous_owner.export(&previous_owner.select_series(|_| true)[0], &mut encoded);

    let node = Fixture::new("");
    let chunk = StateChunk::new(Tenant::default(), encoded.into());
    node.component.import(chunk).await.unwrap();
    let node = node.again("");
    assert_eq!(
        node.send(total_batch("a", 13, 3)).await.unwrap(),
        "a{}=+3@3"
    );

    node.component.state.journals.mark_stale(&Tenant::default());
    let node = node.again("");
    assert_eq!(node.send(total_batch("a", 90, 4)).await.unwrap(), "");
}
