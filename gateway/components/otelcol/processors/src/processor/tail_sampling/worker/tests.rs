//! Tests of the component with a real WAL and a paused clock.

mod cluster;
mod logs;
mod observe;
mod stop;

use std::{
    collections::BTreeMap,
    sync::{atomic::AtomicBool, mpsc},
};

use engine::{
    batch::{
        Batch, BatchContext, ConsumeFuture, Consumer, MemoryBudget, OtlpPayload, Payload, Refusal,
        RefusalKind, RequestMetadata, StagedWrites,
    },
    graph::{Component as _, ComponentError},
    ingest::Intake,
    services::Services,
    telemetry::LogHandle,
    tenancy::{NamePatterns, TenantLimits, TenantPolicy},
};
use protos::{
    Signal, Span,
    otlp::{
        ExportTraceServiceRequest, Message,
        trace::v1::{ResourceSpans, ScopeSpans, Status},
    },
    resources,
};
use support::testing::decode;
use tokio::task::{JoinHandle, spawn_blocking, yield_now};

use self::logs::RecordedLogs;
use super::{
    super::{Component, arrival::HandoffInput},
    *,
};

const SAMPLER: &str = "otelcol.processor.tail_sampling.x";

/// Samples traces with an error.
const ERRORS: &str = "policy {
    name = \"errors\"
    type = \"status_code\"
    status_code { status_codes = [\"ERROR\"] }
}";

/// Counts the received spans per trace.
#[derive(Default)]
struct CountingOutput {
    is_full: AtomicBool,
    has_refused: AtomicBool,
    /// The batches that contain this trace get this refusal.
    refusal: Mutex<Option<(u64, Refusal)>>,
    spans: Mutex<BTreeMap<u64, u64>>,
    /// The trace state of each trace's last span.
    trace_states: Mutex<BTreeMap<u64, String>>,
}

impl Consumer for CountingOutput {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            if self.is_full.load(Ordering::Relaxed) {
                self.has_refused.store(true, Ordering::Relaxed);
                return Err(Refusal::unavailable("queue_full", "full"));
            }
            let body = batch.payload.otlp()?.bytes().unwrap();
            let scopes = resources(&body).flat_map(|resource| resource.scopes());
            let trace_of =
                |span: Span<'_>| u64::from_be_bytes(span.trace_id()[8..].try_into().unwrap());
            let received = Vec::from_iter(scopes.flat_map(|scope| scope.entries()).map(Span::new));
            if let Some((trace, refusal)) = &*self.refusal.lock()
                && received.iter().any(|span| trace_of(*span) == *trace)
            {
                self.has_refused.store(true, Ordering::Relaxed);
                return Err(refusal.clone());
            }

            let mut spans = self.spans.lock();
            for span in received {
                let trace = trace_of(span);
                *spans.entry(trace).or_default() += 1;
                self.trace_states
                    .lock()
                    .insert(trace, span.trace_state().to_owned());
            }
            Ok(StagedWrites::nothing())
        })
    }
}

/// A running component with its services.
struct Fixture {
    services: Services,
    component: Arc<Component>,
    output: Arc<CountingOutput>,
    logs: RecordedLogs,
    stop: CancellationToken,
    running: JoinHandle<Result<(), ComponentError>>,
    /// A blocking task stops the paused clock from auto-advancing.
    _stands_still: mpsc::Sender<()>,
}

fn open_services(directory: &tempfile::TempDir) -> Services {
    let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
    services.open(wal::Wal::open(wal::Options::new(directory.path().join("wal"))).unwrap());
    services
}

impl Fixture {
    fn new(directory: &tempfile::TempDir, blocks: &str) -> Self {
        Self::with_services(open_services(directory), blocks)
    }

    fn with_services(services: Services, blocks: &str) -> Self {
        let ctx = ComponentContext::alone(SAMPLER, services.clone());
        services
            .configured()
            .replace(&"".into(), [SAMPLER.into()].into());
        let output = Arc::new(CountingOutput::default());
        let mut arguments = decode(&format!("{blocks}\noutput {{ }}")).unwrap();
        let logs = RecordedLogs::default();
        let sampled_logs = logs.connect(&mut arguments, &services);
        let component = Component::new(&arguments, ctx, output.clone(), sampled_logs).unwrap();
        let component = Arc::new(component);
        let stop = CancellationToken::new();
        let running = tokio::spawn(component.clone().run(stop.clone()));
        let (stands_still, end) = mpsc::channel();
        spawn_blocking(move || end.recv());
        Self {
            services,
            component,
            output,
            logs,
            stop,
            running,
            _stands_still: stands_still,
        }
    }

    /// Submits one span per trace. A negative number gives the span an error status.
    async fn send(&self, traces: &[i64]) {
        let before = self.queue().map_or(0, |stats| stats.accepted);
        self.send_as("", traces).await;
        assert_eq!(self.queue().unwrap().accepted, before + traces.len() as u64);
    }

    async fn send_as(&self, tenant: &str, traces: &[i64]) {
        self.submit(&*self.component, tenant, traces).await;
    }

    async fn submit(&self, input: &dyn Consumer, tenant: &str, traces: &[i64]) {
        let context = BatchContext {
            tenant: engine::batch::Tenant::new(tenant).unwrap(),
            ..BatchContext::default()
        };
        self.submit_with(input, context, traces).await;
    }

    async fn submit_with(&self, input: &dyn Consumer, context: BatchContext, traces: &[i64]) {
        let span = |trace: &i64| {
            let code = if *trace < 0 { 2 } else { 0 };
            let mut trace_id = vec![0; 8];
            trace_id.extend(trace.unsigned_abs().to_be_bytes());
            protos::otlp::trace::v1::Span {
                trace_id,
                // Makes the trace ID the source of randomness.
                trace_state: "ot=th:0".to_owned(),
                status: Some(Status {
                    code,
                    ..Status::default()
                }),
                ..Default::default()
            }
        };

        let scope_spans = vec![ScopeSpans {
            spans: traces.iter().map(span).collect(),
            ..ScopeSpans::default()
        }];
        let resource_spans = vec![ResourceSpans {
            scope_spans,
            ..ResourceSpans::default()
        }];
        let request = ExportTraceServiceRequest { resource_spans };
        let body = request.encode_to_vec().into();
        let batch = Batch {
            context,
            payload: Payload::Otlp(OtlpPayload::plain(
                Signal::Traces,
                traces.len() as u64,
                body,
            )),
        };

        let intake = Intake::new(&ComponentContext::alone(
            "otelcol.receiver.otlp.x",
            self.services.clone(),
        ));
        intake.submit(input, batch).await.unwrap();
    }

    fn queue(&self) -> Option<wal::QueueStats> {
        let queues = self.services.wal().queues().into_iter();
        let mut spans = queues.filter(|stats| QueueKey::parse(&stats.name).is_some());
        spans.next()
    }

    /// The number of undecided traces.
    fn open(&self) -> usize {
        self.component.common.open.load(Ordering::Relaxed)
    }

    fn forwarded(&self) -> Vec<(u64, u64)> {
        let spans = self.output.spans.lock();
        spans
            .iter()
            .map(|(trace, spans)| (*trace, *spans))
            .collect()
    }

    /// Replaces the component and its output, as a reload does.
    async fn reload(self, blocks: &str) -> Self {
        self.stop.cancel();
        self.running.await.unwrap().unwrap();
        Self::with_services(self.services, blocks)
    }

    /// Stops the component gracefully, or simulates a crash.
    async fn end(self, is_graceful: bool) {
        if is_graceful {
            self.stop.cancel();
            self.running.await.unwrap().unwrap();
        } else {
            self.running.abort()
        }
        drop(self.component);
        let log = self.services.wal().clone();
        spawn_blocking(move || log.close()).await.unwrap();
    }
}

/// Waits for a condition without advancing the clock.
async fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    for _ in 0..20_000 {
        if condition() {
            return;
        }
        yield_now().await;
        std::thread::sleep(Duration::from_micros(500));
    }
    panic!("timed out waiting until {what}");
}

async fn wait(seconds: u64) {
    tokio::time::advance(Duration::from_secs(seconds)).await;
}

/// Advances the clock by a second at a time until a condition holds.
async fn advance_until(what: &str, condition: impl Fn() -> bool) {
    for _ in 0..1000 {
        if condition() {
            return;
        }
        wait(1).await;
        for _ in 0..10 {
            yield_now().await;
            std::thread::sleep(Duration::from_micros(500));
        }
    }
    panic!("timed out waiting until {what}");
}

#[tokio::test(start_paused = true)]
async fn sampled_traces_are_forwarded_and_the_rest_counted() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(&directory, ERRORS);
    fixture.send(&[1, 2, 2, 3]).await;
    fixture.send(&[-1, 3, 4]).await;
    wait_until("all are read", || fixture.open() == 4).await;
    wait(29).await;
    fixture.send(&[1, 2, 5]).await;
    wait_until("a further one is read", || fixture.open() == 5).await;
    assert_eq!(fixture.forwarded(), []);
    wait(2).await;
    wait_until("the trace is there", || fixture.forwarded() == [(1, 3)]).await;
    wait_until("two records are settled", || {
        fixture.queue().unwrap().items == 3
    })
    .await;
    advance_until("all is settled", || fixture.queue().unwrap().items == 0).await;
    let counters = fixture.queue().unwrap();
    assert!(counters.balances(), "{counters:?}");
    assert_eq!((counters.accepted, counters.delivered), (10, 3));
    assert_eq!(counters.dropped.get("not_sampled"), Some(&7));

    fixture.send(&[1, 2]).await;
    advance_until("a late span follows", || fixture.forwarded() == [(1, 4)]).await;
    wait_until("the other one, too", || fixture.queue().unwrap().items == 0).await;
    let metrics = fixture.services.metrics().encode().unwrap();
    for row in [
        "otelcol_processor_tail_sampling_global_count_traces_sampled_total{component_id=\"otelcol.processor.tail_sampling.x\",component_path=\"/\",sampled=\"true\",decision=\"sampled\"} 1",
        "policy=\"errors\",sampled=\"false\",decision=\"not_sampled\"} 4",
        "corten_ledger_items_total{component=\"otelcol.processor.tail_sampling.x\",signal=\"traces\",tenant=\"\",outcome=\"accepted\",reason=\"\"} 12",
    ] {
        assert!(metrics.contains(row), "{row} is not in {metrics}");
    }
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn crash_neither_loses_splits_nor_repeats_traces() {
    let directory = tempfile::tempdir().unwrap();
    // Sample traces without errors, so that a fragment of a failed trace would be sampled by
    // mistake.
    let fine = "policy {
        name = \"no-errors\"
        type = \"not\"
        not {
            not_sub_policy {
                name = \"errors\"
                type = \"status_code\"
                status_code { status_codes = [\"ERROR\"] }
            }
        }
    }";
    let fixture = Fixture::new(&directory, fine);
    fixture.send(&[-1, 2]).await;
    wait_until("both are read", || fixture.open() == 2).await;
    wait(20).await;
    // This record also has a trace that stays undecided for longer.
    fixture.send(&[1, 2, 3]).await;
    wait_until("all are read", || fixture.open() == 3).await;
    wait(11).await;
    wait_until("the first two are decided", || fixture.open() == 1).await;
    assert_eq!(fixture.forwarded(), [(2, 2)]);
    fixture.end(false).await;

    let fixture = Fixture::new(&directory, fine);
    wait_until("unsettled spans are read again", || fixture.open() == 1).await;
    fixture.send(&[3, 4]).await;
    wait_until("new spans are read", || fixture.open() == 2).await;
    advance_until("it is whole", || fixture.forwarded() == [(3, 2), (4, 1)]).await;
    wait_until("all is settled", || fixture.queue().unwrap().items == 0).await;
    fixture.end(true).await;

    let fixture = Fixture::new(&directory, fine);
    fixture.send(&[1, 2]).await;
    advance_until("decisions are remembered", || {
        fixture.queue().unwrap().items == 0
    })
    .await;
    assert_eq!(fixture.forwarded(), [(2, 1)]);
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn full_output_is_retried() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(&directory, ERRORS);
    fixture.output.is_full.store(true, Ordering::Relaxed);
    fixture.send(&[-1, 2]).await;
    wait_until("both are read", || fixture.open() == 2).await;
    wait(31).await;
    fixture.send(&[-1, 3]).await;
    assert_eq!(
        (fixture.forwarded(), fixture.queue().unwrap().items),
        (vec![], 4)
    );
    fixture.output.is_full.store(false, Ordering::Relaxed);
    advance_until("all is there", || fixture.forwarded() == [(1, 2)]).await;
    advance_until("all is settled", || fixture.queue().unwrap().items == 0).await;
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn only_the_refused_part_of_a_batch_counts_as_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(&directory, ERRORS);
    let too_large = Refusal {
        kind: RefusalKind::TooLarge,
        ..Refusal::unavailable("too_large", "one span is too large")
    };
    *fixture.output.refusal.lock() = Some((3, too_large));
    fixture.send(&[-1, -2]).await;
    fixture.send(&[-3, -4, 5]).await;
    wait_until("all are read", || fixture.open() == 5).await;
    advance_until("all are decided", || fixture.queue().unwrap().items == 0).await;

    let stats = fixture.queue().unwrap();
    assert_eq!(fixture.forwarded(), [(1, 1), (2, 1), (4, 1)]);
    assert_eq!((stats.delivered, stats.dropped["too_large"]), (3, 1));
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn spans_are_indexed_up_to_num_traces_while_a_round_is_forwarded() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(&directory, &format!("num_traces = 4\n{ERRORS}"));
    fixture.output.is_full.store(true, Ordering::Relaxed);
    fixture.send(&[-1]).await;
    wait_until("it is read", || fixture.open() == 1).await;
    advance_until("it is refused", || {
        fixture.output.has_refused.load(Ordering::Relaxed)
    })
    .await;

    for trace in [1, -2, -3, -4, -5, -6, -7] {
        fixture.send(&[trace]).await;
    }
    // One is being forwarded, and the last of the others exceeds the limit.
    wait_until("the table is full", || fixture.open() == 6).await;

    fixture.output.is_full.store(false, Ordering::Relaxed);
    advance_until("all is settled", || fixture.queue().unwrap().items == 0).await;
    let others = (2..=7).map(|trace| (trace, 1));
    assert_eq!(
        fixture.forwarded(),
        Vec::from_iter([(1, 2)].into_iter().chain(others))
    );
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn late_span_does_not_repeat_the_forwarded_spans_of_its_trace() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(&directory, ERRORS);
    fixture.output.is_full.store(true, Ordering::Relaxed);
    fixture.send(&[-1]).await;
    wait_until("it is read", || fixture.open() == 1).await;
    wait(10).await;
    fixture.send(&[1, -2]).await;
    wait_until("both are read", || fixture.open() == 2).await;
    advance_until("it is refused", || {
        fixture.output.has_refused.load(Ordering::Relaxed)
    })
    .await;

    // The next round has the late span and the second trace, whose record also has the first.
    fixture.send(&[1]).await;
    wait_until("the late span is read", || fixture.open() == 3).await;
    wait(30).await;
    fixture.output.is_full.store(false, Ordering::Relaxed);
    advance_until("all is settled", || fixture.queue().unwrap().items == 0).await;
    assert_eq!(fixture.forwarded(), [(1, 3), (2, 1)]);
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn overflow_decides_early_or_blocks() {
    for blocks in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let bound = format!("num_traces = 10\n block_on_overflow = {blocks}\n {ERRORS}");
        let fixture = Fixture::new(&directory, &bound);
        for trace in 1..=20 {
            fixture.send(&[-trace]).await;
        }
        let early = if blocks { 0 } else { 10 };
        wait_until("there are as many as there may be", || {
            fixture.open() == 10 && fixture.forwarded().len() == early
        })
        .await;
        if !blocks {
            assert_eq!(fixture.forwarded()[9], (10, 1), "the oldest");
        }
        advance_until("all are there", || fixture.forwarded().len() == 20).await;
        fixture.end(true).await;
    }
}

#[tokio::test(start_paused = true)]
async fn overflow_spares_tenants_below_their_share() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(&directory, &format!("num_traces = 100\n{ERRORS}"));
    fixture.send_as("noisy", &Vec::from_iter(1..=99)).await;
    wait_until("the flood is read", || fixture.open() == 99).await;

    fixture.send_as("quiet", &[101, 102, 103]).await;
    wait_until("ten traces are decided early", || fixture.open() == 92).await;

    fixture.send_as("quiet", &[-101, -102, -103]).await;
    let complete = [(101, 2), (102, 2), (103, 2)];
    advance_until("the errors are sampled", || fixture.forwarded() == complete).await;
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn error_that_is_handed_off_after_the_decision_is_sampled() {
    for crashes in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let mut fixture = Fixture::new(&directory, ERRORS);
        fixture.send(&[1, 2, 3]).await;
        advance_until("all are dropped", || fixture.queue().unwrap().items == 0).await;

        let handoff = HandoffInput(fixture.component.common.backlog.clone());
        fixture.submit(&handoff, "", &[1, -1, 2]).await;
        drop(handoff);
        if crashes {
            fixture.end(false).await;
            fixture = Fixture::new(&directory, ERRORS);
        }
        advance_until("both are decided", || fixture.queue().unwrap().items == 0).await;
        assert_eq!(fixture.forwarded(), [(1, 2)]);

        fixture.send(&[1, -2, -3]).await;
        advance_until("late spans follow", || fixture.queue().unwrap().items == 0).await;
        assert_eq!(fixture.forwarded(), [(1, 3)]);
        fixture.end(true).await;
    }
}

const ADAPTIVE: &str = "policy {
    name = \"budget\"
    type = \"adaptive\"
    adaptive { spans_per_second = 16 }
}";

/// Returns trace IDs with evenly spread randomness, and `group` in their lowest byte.
fn spread_traces(count: i64, group: i64) -> Vec<i64> {
    (0..count)
        .map(|index| (1 << 56) / count * index + group)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn each_tenant_has_its_own_adaptive_budget() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(&directory, ADAPTIVE);
    let mut policy = TenantPolicy::default();
    for (tenant, budget) in [("large", 64), ("unlimited", 0)] {
        let limits = TenantLimits {
            sampled_spans_per_second: Some(budget),
            ..TenantLimits::default()
        };
        policy
            .limits
            .overrides
            .push((NamePatterns(vec![tenant.to_owned()]), limits));
    }
    fixture.services.tenants().install(&Arc::new(policy));

    for (group, tenant, count) in [
        (0, "noisy", 1024),
        (1, "quiet", 8),
        (2, "large", 1024),
        (3, "unlimited", 1024),
    ] {
        fixture.send_as(tenant, &spread_traces(count, group)).await;
    }
    wait_until("all are read", || fixture.open() == 3080).await;
    advance_until("all are decided", || fixture.open() == 0).await;

    let mut sampled = [0; 4];
    for (trace, spans) in fixture.forwarded() {
        sampled[trace as usize % 256] += spans;
    }
    assert_eq!(sampled, [16, 8, 64, 1024]);
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn rates_and_thresholds_survive_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let traces = spread_traces(256, 1);
    let fixture = Fixture::new(&directory, ADAPTIVE);
    fixture.send(&traces).await;
    advance_until("all are decided", || fixture.queue().unwrap().items == 0).await;

    let keys = fixture.component.debug_info();
    let states = fixture.output.trace_states.lock().clone();
    assert_eq!(keys[0].1.get("probability"), Some(&0.0625.into()));
    assert_eq!(Vec::from_iter(states.values()), ["ot=th:f"; 16]);
    fixture.end(true).await;

    let fixture = Fixture::new(&directory, ADAPTIVE);
    wait_until("the rates are restored", || {
        fixture.component.debug_info() == keys
    })
    .await;
    fixture.send(&traces).await;
    advance_until("late spans follow", || fixture.queue().unwrap().items == 0).await;
    assert_eq!(*fixture.output.trace_states.lock(), states);
    fixture.end(true).await;
}
