//! Tests of logs that follow their traces on one node.

use engine::{
    batch::{Codec, OtlpFrame, Tenant},
    graph::{ConsumerHandle, Fanout},
};
use protos::otlp::{
    ExportLogsServiceRequest,
    common::v1::{AnyValue, any_value::Value},
    logs::v1::{LogRecord, ResourceLogs, ScopeLogs},
};

use super::{super::super::Arguments, *};

/// The fixture connects a mock to this argument.
pub(super) const FOLLOWS: &str = "other_logs_to = []";

/// Leaves the sampled IDs as the only memory of most decisions.
pub(super) const NO_CACHE: &str =
    "decision_cache = {sampled_cache_size = 1, non_sampled_cache_size = 1}";

/// Records the batches that are committed.
#[derive(Default)]
pub(super) struct LogOutput {
    is_full: AtomicBool,
    has_refused: AtomicBool,
    batches: Arc<Mutex<Vec<Batch>>>,
}

impl Consumer for LogOutput {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            if self.is_full.load(Ordering::Relaxed) {
                self.has_refused.store(true, Ordering::Relaxed);
                return Err(Refusal::unavailable("queue_full", "full"));
            }
            let (mut staged, batches) = (StagedWrites::nothing(), self.batches.clone());
            let record = move || batches.lock().push(batch.clone());
            staged.effects.then(record);
            Ok(staged)
        })
    }
}

impl LogOutput {
    /// The trace of each line of a tenant, in order.
    pub(super) fn traces(&self, tenant: &str) -> Vec<u64> {
        let mut traces = Vec::new();
        for batch in self.batches.lock().iter() {
            let body = batch.payload.otlp_body().unwrap();
            let request = ExportLogsServiceRequest::decode(body).unwrap();
            let resources = request.resource_logs.into_iter();
            let scopes = resources.flat_map(|resource| resource.scope_logs);
            let records = Vec::from_iter(scopes.flat_map(|scope| scope.log_records));
            assert_eq!(records.len() as u64, batch.items());
            if batch.context.tenant.as_str() == tenant {
                traces.extend(records.iter().map(|record| record.time_unix_nano));
            }
        }
        traces
    }
}

#[derive(Default)]
pub(super) struct RecordedLogs {
    pub(super) sampled: Arc<LogOutput>,
    pub(super) other: Arc<LogOutput>,
}

impl RecordedLogs {
    /// Connects `other_logs_to` if it is set, and returns the output for sampled logs.
    pub(super) fn connect(&self, arguments: &mut Arguments, services: &Services) -> Fanout {
        let port = |id: &str, output: &Arc<LogOutput>| {
            let consumer: Arc<dyn Consumer> = output.clone();
            let ctx = ComponentContext::alone(id, services.clone());
            ctx.with_own_port(Some(consumer)).input()
        };
        if let Some(handles) = &mut arguments.other_logs_to {
            handles.push(ConsumerHandle(port("other", &self.other)));
        }
        Fanout::new([port("sampled", &self.sampled)])
    }

    pub(super) fn lines(&self, tenant: &str) -> [Vec<u64>; 2] {
        [self.sampled.traces(tenant), self.other.traces(tenant)]
    }

    pub(super) fn count(&self, tenant: &str) -> usize {
        self.lines(tenant).concat().len()
    }
}

/// One line for each trace, with the trace as its time. Trace 0 has an ID of zeros.
fn log_request(traces: &[u64], text: &[u8]) -> OtlpPayload {
    let record = |trace: &u64| LogRecord {
        time_unix_nano: *trace,
        trace_id: u128::from(*trace).to_be_bytes().to_vec(),
        body: Some(AnyValue {
            value: Some(Value::BytesValue(text.to_vec())),
        }),
        ..LogRecord::default()
    };
    let scope_logs = vec![ScopeLogs {
        log_records: traces.iter().map(record).collect(),
        ..ScopeLogs::default()
    }];
    let resource_logs = vec![ResourceLogs {
        scope_logs,
        ..ResourceLogs::default()
    }];
    let body = ExportLogsServiceRequest { resource_logs }.encode_to_vec();
    OtlpPayload::plain(Signal::Logs, traces.len() as u64, body.into())
}

impl Fixture {
    fn following(directory: &tempfile::TempDir, arguments: &str) -> Self {
        Self::new(directory, &format!("{FOLLOWS}\n{arguments}\n{ERRORS}"))
    }

    pub(super) async fn send_logs(&self, tenant: &str, traces: &[u64]) {
        let context = BatchContext {
            tenant: Tenant::new(tenant).unwrap(),
            ..BatchContext::default()
        };
        let sent = self.submit_logs(context, log_request(traces, b"line"));
        sent.await.unwrap();
    }

    async fn submit_logs(&self, context: BatchContext, logs: OtlpPayload) -> Result<(), Refusal> {
        let receiver = ComponentContext::alone("otelcol.receiver.otlp.x", self.services.clone());
        let intake = Intake::new(&receiver);
        let payload = logs.into();
        let submitted = intake.submit(&*self.component, Batch { context, payload });
        submitted.await.map(drop)
    }

    fn log_queue(&self) -> wal::QueueStats {
        let queue = self.services.wal().find_queue(&format!("{SAMPLER}/logs/"));
        queue.unwrap().stats().unwrap()
    }

    /// Adds up the records by decision: sampled, not sampled, undecided, and without an ID.
    pub(super) fn log_counts(&self) -> [u64; 4] {
        let metrics = &self.component.common.log_metrics;
        let counters = [
            &metrics.sampled,
            &metrics.not_sampled,
            &metrics.undecided,
            &metrics.no_trace_id,
        ];
        counters.map(|counter| counter.get())
    }

    async fn until_decided(&self, traces: &[i64]) {
        self.send_as("", traces).await;
        wait_until("the spans are read", || self.open() > 0).await;
        advance_until("the traces are decided", || self.open() == 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn logs_wait_and_follow_their_traces_in_order() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::following(&directory, "");
    let started = Instant::now();
    fixture.send_logs("", &[1, 2, 0, 1, 3]).await;
    fixture.send_logs("", &[4, 4]).await;
    fixture.send_logs("", &[2]).await;
    assert_eq!(fixture.logs.lines(""), [vec![], vec![0]]);

    fixture.until_decided(&[-1, 2, -4]).await;
    advance_until("a line leaves", || fixture.logs.count("") > 1).await;
    assert!(started.elapsed() >= Duration::from_secs(40));
    advance_until("all leave", || fixture.log_queue().items == 0).await;

    let expected = [vec![1, 1, 4, 4], vec![0, 2, 3, 2]];
    assert_eq!(fixture.logs.lines(""), expected);
    assert_eq!(fixture.log_counts(), [4, 3, 0, 1]);
    assert_eq!(fixture.log_queue().delivered, 7);

    // The logs of this trace have not decided it.
    fixture.until_decided(&[-3]).await;
    assert_eq!(fixture.forwarded(), [(1, 1), (3, 1), (4, 1)]);
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn open_trace_holds_back_its_logs_and_the_later_ones() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::following(&directory, "");
    fixture.send_logs("", &[1]).await;
    fixture.send_logs("", &[2]).await;
    let started = Instant::now();
    advance_until("the request has ended", || {
        started.elapsed().as_secs() >= 25
    })
    .await;

    fixture.send_as("", &[-1]).await;
    wait_until("the span is read", || fixture.open() == 1).await;
    advance_until("a line leaves", || fixture.logs.count("") > 0).await;
    assert!(started.elapsed() >= Duration::from_secs(55));
    advance_until("all leave", || fixture.log_queue().items == 0).await;
    assert_eq!(fixture.logs.lines(""), [[1], [2]]);
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn logs_leave_undecided_after_twice_the_wait() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::following(&directory, "");
    fixture.output.is_full.store(true, Ordering::Relaxed);
    fixture.send_as("", &[-1]).await;
    advance_until("the first round is blocked", || {
        fixture.output.has_refused.load(Ordering::Relaxed)
    })
    .await;

    fixture.send_as("", &[-2]).await;
    wait_until("the span is read", || fixture.open() == 2).await;
    let started = Instant::now();
    fixture.send_logs("", &[1, 2]).await;
    advance_until("all leave", || fixture.log_queue().items == 0).await;
    assert!(started.elapsed() >= Duration::from_secs(80));
    assert_eq!(fixture.logs.lines(""), [[1], [2]]);
    assert_eq!(fixture.log_counts(), [1, 0, 1, 0]);
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn decision_of_one_tenant_does_not_apply_to_another() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::following(&directory, "");
    fixture.send_as("a", &[-1, 2]).await;
    fixture.send_as("b", &[1, -2]).await;
    wait_until("all are read", || fixture.open() == 4).await;
    for tenant in ["a", "b", "c"] {
        fixture.send_logs(tenant, &[1, 2]).await;
    }

    let logs = &fixture.logs;
    advance_until("all leave", || {
        ["a", "b", "c"].map(|it| logs.count(it)) == [2; 3]
    })
    .await;
    assert_eq!(logs.lines("a"), [[1], [2]]);
    assert_eq!(logs.lines("b"), [[2], [1]]);
    assert_eq!(logs.lines("c"), [vec![], vec![1, 2]]);
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn sampled_ids_outlive_the_cache_and_a_restart_begins_the_wait_again() {
    for (is_graceful, idle_seconds) in [(false, 0), (true, 300)] {
        let directory = tempfile::tempdir().unwrap();
        let fixture = Fixture::following(&directory, NO_CACHE);
        for trace in 1..=6 {
            fixture.until_decided(&[-trace, 10 + trace]).await;
        }
        // After a few minutes, the IDs have been rewritten in the journal.
        let decided = Instant::now();
        advance_until("the time has passed", || {
            decided.elapsed().as_secs() >= idle_seconds
        })
        .await;
        fixture.send_logs("", &[1, 2, 11, 6]).await;
        wait(30).await;
        fixture.end(is_graceful).await;

        let restarted = Instant::now();
        let fixture = Fixture::following(&directory, NO_CACHE);
        advance_until("all leave", || fixture.log_queue().items == 0).await;
        assert!(restarted.elapsed() >= Duration::from_secs(40));
        assert_eq!(fixture.logs.lines(""), [vec![1, 2, 6], vec![11]]);
        fixture.end(true).await;
    }
}

#[tokio::test(start_paused = true)]
async fn logs_that_have_left_without_an_acknowledgement_are_not_repeated() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::following(&directory, "");
    fixture.send_logs("", &[1]).await;
    fixture.send_logs("", &[3]).await;
    let queue = fixture.services.wal().find_queue(&fixture.log_queue().name);
    let queue = queue.unwrap();
    let backlog = &fixture.component.common.backlog;
    let progress = backlog.open_progress(&queue).unwrap();
    let finished = queue.end().sequence() - 1;
    progress.add(finished);

    fixture.send_logs("", &[2]).await;
    advance_until("all leave", || fixture.log_queue().items == 0).await;
    assert_eq!(fixture.logs.lines(""), [vec![], vec![2]]);
    assert!(progress.get() > finished);
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn blocked_logs_delay_no_spans_and_a_reload_repeats_none() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::following(&directory, "");
    fixture.logs.other.is_full.store(true, Ordering::Relaxed);
    fixture.until_decided(&[-1, 2]).await;
    fixture.send_logs("", &[1, 2]).await;
    advance_until("the logs are refused", || {
        fixture.logs.other.has_refused.load(Ordering::Relaxed)
    })
    .await;

    fixture.until_decided(&[-3]).await;
    assert_eq!(fixture.forwarded(), [(1, 1), (3, 1)]);
    assert_eq!(fixture.logs.count(""), 0);

    let fixture = fixture.reload(&format!("{FOLLOWS}\n{ERRORS}")).await;
    advance_until("all leave", || fixture.log_queue().items == 0).await;
    assert_eq!(fixture.logs.lines(""), [[1], [2]]);
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn logs_that_fill_their_share_of_the_wal_leave_space_for_spans() {
    let directory = tempfile::tempdir().unwrap();
    let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
    let mut options = wal::Options::new(directory.path().join("wal"));
    options.budget_bytes = Some(16 << 20);
    services.open(wal::Wal::open(options).unwrap());
    let fixture = Fixture::with_services(services, &format!("{FOLLOWS}\n{ERRORS}"));

    let mut text = vec![0_u8; 128 << 10];
    let refusal = loop {
        rand::fill(&mut text[..]);
        let sent = fixture.submit_logs(BatchContext::default(), log_request(&[1], &text));
        if let Err(refusal) = sent.await {
            break refusal;
        }
    };
    assert_eq!(refusal.reason, "log_full");

    fixture.send_as("", &Vec::from_iter(-5000..0)).await;
    advance_until("all are sampled", || fixture.forwarded().len() == 5000).await;
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn requests_keep_their_headers_and_unsplit_ones_their_compression() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::following(&directory, "");
    fixture.until_decided(&[-1]).await;

    let plain = log_request(&[1], &[b'x'; 10_000]).frame().clone();
    let frame = OtlpFrame {
        codec: Codec::Gzip,
        bytes: Codec::Gzip.compress(&plain.bytes),
        ..plain
    };
    let compressed = OtlpPayload::new(Signal::Logs, 1, frame.clone(), None);
    // The queue stores a header with such a name although no component reads it.
    let metadata = |value: &str| RequestMetadata::new([(":team".to_owned(), value.to_owned())]);
    for (team, logs) in [("a", compressed), ("b", log_request(&[1], b"line"))] {
        let context = BatchContext {
            metadata: metadata(team),
            ..BatchContext::default()
        };
        fixture.submit_logs(context, logs).await.unwrap();
    }
    advance_until("all leave", || fixture.log_queue().items == 0).await;

    let batches = fixture.logs.sampled.batches.lock().clone();
    assert_eq!(batches[0].payload.otlp().unwrap().frame(), &frame);
    let headers = Vec::from_iter(batches.into_iter().map(|batch| batch.context.metadata));
    assert_eq!(headers, ["a", "b"].map(metadata));
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn shutdown_does_not_wait_for_logs() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::following(&directory, "decision_wait = \"1h\"");
    fixture.send_logs("", &[1]).await;
    let shutdown = fixture.services.shutdown();
    shutdown.begin_drain();
    advance_until("the queue is retained", || {
        shutdown.is_retained(&fixture.log_queue())
    })
    .await;
    assert_eq!((fixture.log_queue().items, fixture.logs.count("")), (1, 0));

    // A removed sampler has no next run.
    let configured = fixture.services.configured();
    configured.replace(&"".into(), Default::default());
    advance_until("the line leaves", || fixture.logs.count("") == 1).await;
    fixture.end(true).await;
}
