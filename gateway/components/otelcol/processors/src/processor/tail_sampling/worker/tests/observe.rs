//! Tests of observe mode.

use super::{
    super::super::{
        journal::peek_journal,
        moved_decisions::encode_decisions,
        traces::{CachedDecision, TraceDecision},
    },
    logs::FOLLOWS,
    stop::drain,
    *,
};

pub(super) const OBSERVE: &str = "mode = \"observe\"";

/// Drops traces with three spans.
const DROP_LONG: &str = "policy {
    name = \"long\"
    type = \"drop\"
    drop {
        drop_sub_policy {
            name = \"spans\"
            type = \"span_count\"
            span_count { min_spans = 3 }
        }
    }
}";

fn observing(blocks: &str) -> String {
    format!("{OBSERVE}\n{blocks}")
}

fn id_of(trace: u64) -> TraceId {
    u128::from(trace).to_be_bytes()
}

impl Fixture {
    /// Reads `corten_tail_sampling_spans_total`.
    pub(super) fn decided_spans(&self, decision: &str) -> u64 {
        let metrics = self.services.metrics().encode().unwrap();
        let label = format!("decision=\"{decision}\"");
        let mut rows = metrics.lines().filter(|row| row.contains(&label));
        let row = rows.find(|row| row.starts_with("corten_tail_sampling_spans_total{"));
        row.unwrap().rsplit(' ').next().unwrap().parse().unwrap()
    }

    async fn until_empty(&self) {
        advance_until("the queue is empty", || {
            self.queue().unwrap().records == 0 && self.open() == 0
        })
        .await;
    }

    fn assert_no_loss(&self) {
        let stats = self.queue().unwrap();
        assert!(stats.dropped.is_empty(), "{stats:?}");
        assert_eq!(stats.delivered, stats.accepted);
    }

    /// What the *Why missing?* page gets for a trace.
    async fn findings(&self, trace: u64) -> Vec<SamplingDecision> {
        let history = self.services.trace_tracker().search(&id_of(trace)).await;
        let decisions = history.decisions.into_iter();
        decisions.filter_map(|(_, decision)| decision).collect()
    }

    /// Leaves one record pending, in which trace 1 is decided as not sampled, 2 as sampled, and 3 is
    /// undecided.
    async fn decide_part_of_a_record(&self) {
        self.send(&[1, -2]).await;
        wait_until("both are read", || self.open() == 2).await;
        wait(20).await;
        self.send(&[1, 2, 3]).await;
        wait_until("all are read", || self.open() == 3).await;
        wait(11).await;
        wait_until("two are decided", || self.open() == 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn observe_forwards_all_spans_and_counts_what_enforce_drops() {
    let blocks = format!("maximum_trace_size_bytes = 500\n{ERRORS}\n{DROP_LONG}");
    let expected = [
        ("not_sampled", 5),
        ("drop_policy: long", 3),
        ("trace_too_large", 40),
    ];
    for mode in ["", OBSERVE] {
        let directory = tempfile::tempdir().unwrap();
        let fixture = Fixture::new(&directory, &format!("{mode}\n{blocks}"));
        fixture.send(&[-1, 2, -3, 3, 3]).await;
        fixture.send(&[4; 40]).await;
        fixture.until_empty().await;
        // On its own, each of these late spans would get the opposite decision.
        fixture.send(&[1, -2, -3, -2, -4]).await;
        fixture.until_empty().await;

        assert_eq!(fixture.decided_spans("sampled"), 2, "{mode}");
        for (decision, spans) in expected {
            assert_eq!(fixture.decided_spans(decision), spans, "{decision} {mode}");
        }
        let finding = fixture.findings(3).await;
        if mode == OBSERVE {
            assert_eq!(fixture.forwarded(), [(1, 2), (2, 3), (3, 4), (4, 41)]);
            fixture.assert_no_loss();
            let text = "forwarded it in observe mode, but would drop it by the policy long";
            assert_eq!(finding, [SamplingDecision::Kept(text.to_owned())]);
        } else {
            let dropped = fixture.queue().unwrap().dropped;
            assert_eq!(expected.map(|(it, _)| (it, dropped[it])), expected);
            let text = "dropped it by the policy long";
            assert_eq!(finding, [SamplingDecision::Dropped(text.to_owned())]);
        }
        fixture.end(true).await;
    }
}

#[tokio::test(start_paused = true)]
async fn observe_predicts_an_adaptive_budget_and_records_no_threshold() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(&directory, &observing(ADAPTIVE));
    // The second time, they are late spans.
    for round in 1..=2 {
        fixture.send(&spread_traces(256, 1)).await;
        fixture.until_empty().await;
        let counts = ["sampled", "not_sampled"].map(|it| fixture.decided_spans(it));
        assert_eq!(counts, [16 * round, 240 * round]);
        let states = fixture.output.trace_states.lock().clone();
        assert_eq!(Vec::from_iter(states.values()), ["ot=th:0"; 256]);
    }
    fixture.assert_no_loss();
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn observe_forwards_the_traces_that_are_decided_early() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(
        &directory,
        &observing(&format!("num_traces = 10\n{ERRORS}")),
    );
    for trace in 1..=20 {
        fixture.send(&[trace]).await;
    }
    wait_until("ten leave early", || fixture.forwarded().len() == 10).await;
    fixture.until_empty().await;
    assert_eq!(fixture.decided_spans("not_sampled"), 20);
    fixture.assert_no_loss();
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn crash_in_observe_mode_repeats_no_forwarded_spans() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(&directory, &observing(ERRORS));
    fixture.decide_part_of_a_record().await;
    assert_eq!(fixture.forwarded(), [(1, 2), (2, 2)]);
    fixture.end(false).await;

    let fixture = Fixture::new(&directory, &observing(ERRORS));
    fixture.until_empty().await;
    assert_eq!(fixture.forwarded(), [(3, 1)]);
    assert_eq!(fixture.decided_spans("not_sampled"), 1);
    fixture.assert_no_loss();
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn crash_during_a_blocked_round_loses_no_unsampled_spans() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(&directory, &observing(ERRORS));
    fixture.output.is_full.store(true, Ordering::Relaxed);
    fixture.send(&[1, -2]).await;
    advance_until("the round is blocked", || {
        fixture.output.has_refused.load(Ordering::Relaxed)
    })
    .await;
    // An adoption would discard the spans that these decisions cover.
    let (_, key) = QueueKey::parse(&fixture.queue().unwrap().name).unwrap();
    let stored = peek_journal(fixture.services.wal(), &key.journal_name(SAMPLER)).unwrap();
    assert_eq!((stored.decisions.len(), stored.evaluated.len()), (1, 0));
    fixture.end(false).await;

    let fixture = Fixture::new(&directory, &observing(ERRORS));
    fixture.until_empty().await;
    assert_eq!(fixture.forwarded(), [(1, 1), (2, 1)]);
    fixture.assert_no_loss();
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn reload_to_enforce_drops_only_the_spans_that_still_wait() {
    let directory = tempfile::tempdir().unwrap();
    let blocks = format!("{FOLLOWS}\n{ERRORS}");
    let fixture = Fixture::new(&directory, &observing(&blocks));
    fixture.decide_part_of_a_record().await;
    fixture.send_logs("", &[2, 3]).await;

    let fixture = fixture.reload(&blocks).await;
    fixture.until_empty().await;
    let stats = fixture.queue().unwrap();
    assert_eq!(fixture.forwarded(), []);
    assert_eq!((stats.delivered, stats.dropped["not_sampled"]), (4, 1));
    advance_until("the logs leave", || fixture.logs.count("") == 2).await;
    assert_eq!(fixture.logs.lines(""), [[2], [3]]);
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn reload_to_observe_forwards_all_that_waits_or_is_late() {
    let directory = tempfile::tempdir().unwrap();
    let blocks = format!("{FOLLOWS}\n{ERRORS}");
    let fixture = Fixture::new(&directory, &blocks);
    fixture.decide_part_of_a_record().await;
    fixture.send_logs("", &[1, 2, 3]).await;

    let fixture = fixture.reload(&observing(&blocks)).await;
    fixture.send(&[1]).await;
    fixture.until_empty().await;
    assert_eq!(fixture.forwarded(), [(1, 2), (3, 1)]);
    // Only the first record was acknowledged before the reload.
    assert_eq!(fixture.queue().unwrap().dropped["not_sampled"], 1);
    advance_until("the logs leave", || fixture.logs.count("") == 3).await;
    assert_eq!(fixture.logs.lines(""), [vec![1, 2, 3], vec![]]);
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn shutdown_in_observe_mode_counts_no_trace_before_it_is_complete() {
    let directory = tempfile::tempdir().unwrap();
    let blocks = observing(&format!("decision_wait = \"1h\"\n{ERRORS}"));
    let fixture = Fixture::new(&directory, &blocks);
    fixture.send(&[-1, 2, 3]).await;
    drain(&fixture).await;
    assert_eq!(fixture.forwarded(), [(1, 1)]);
    assert_eq!(fixture.decided_spans("not_sampled"), 0);
    fixture.end(true).await;

    let fixture = Fixture::new(&directory, &observing(ERRORS));
    fixture.send(&[-2]).await;
    fixture.until_empty().await;
    assert_eq!(fixture.forwarded(), [(2, 2), (3, 1)]);
    assert_eq!(fixture.decided_spans("not_sampled"), 1);
    fixture.assert_no_loss();
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn observe_forwards_the_spans_that_a_previous_owner_has_excluded() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(&directory, &observing(&format!("{ERRORS}\n{DROP_LONG}")));
    fixture.send(&[-1]).await;
    wait_until("it is read", || fixture.open() == 1).await;

    let excluded = CachedDecision {
        id: id_of(1),
        decision: TraceDecision::new(false, DecisionReason::Policy(0)),
        second: 0,
    };
    let context = BatchContext::default();
    let chunk = encode_decisions(&context.tenant, &[excluded], &[]);
    let batch = Batch {
        context: BatchContext {
            metadata: chunk.metadata,
            ..context
        },
        payload: OtlpPayload::plain(Signal::Traces, 0, chunk.body).into(),
    };
    let common = &fixture.component.common;
    let input = HandoffInput(common.backlog.clone());
    common.intake.submit(&input, batch).await.unwrap();
    drop(input);

    fixture.until_empty().await;
    assert_eq!(fixture.forwarded(), [(1, 1)]);
    assert_eq!(fixture.decided_spans("not_sampled"), 1);
    fixture.assert_no_loss();
    fixture.end(true).await;
}

#[tokio::test(start_paused = true)]
async fn observe_sends_all_logs_to_output_logs_and_counts_their_decisions() {
    let directory = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(&directory, &observing(&format!("{FOLLOWS}\n{ERRORS}")));
    fixture.send(&[-1, 2]).await;
    fixture.send_logs("", &[2, 1, 0, 3, 1]).await;
    advance_until("all leave", || fixture.logs.count("") == 5).await;

    assert_eq!(fixture.logs.lines(""), [vec![0, 2, 1, 3, 1], vec![]]);
    assert_eq!(fixture.log_counts(), [2, 2, 0, 1]);
    let findings = fixture.findings(2).await;
    let spans = "forwarded it in observe mode, but would not sample it: no policy matched; \
                 its logs go to output.logs";
    let logs = SamplingDecision::Logs {
        text: "sent 1 log record to output.logs".to_owned(),
        are_kept: true,
    };
    assert!(findings.contains(&SamplingDecision::Kept(spans.to_owned())));
    assert!(findings.contains(&logs), "{findings:?}");
    fixture.end(true).await;
}
