//! Tests of decision timing, late spans and the decision cache.

use std::time::UNIX_EPOCH;

use engine::batch::RequestMetadata;
use protos::otlp::{
    ExportTraceServiceRequest, Message,
    trace::v1::{ResourceSpans, ScopeSpans, Span},
};

use super::*;

fn id(number: u64) -> TraceId {
    let mut id = TraceId::default();
    id[8..].copy_from_slice(&number.to_be_bytes());
    id
}

fn decision(number: u64, is_sampled: bool) -> (TraceId, TraceDecision) {
    (
        id(number),
        TraceDecision::new(is_sampled, DecisionReason::Unknown),
    )
}

fn at(sequence: u64) -> wal::Position {
    wal::Position::from_sequence(sequence)
}

/// A request with one span per trace. A negative number makes it a root span.
fn request(traces: &[i64]) -> Vec<u8> {
    let span = |trace: &i64| Span {
        trace_id: id(trace.unsigned_abs()).to_vec(),
        span_id: vec![1; 8],
        parent_span_id: if *trace < 0 { Vec::new() } else { vec![2; 8] },
        name: "GET /".to_owned(),
        ..Span::default()
    };
    let scope_spans = vec![ScopeSpans {
        spans: traces.iter().map(span).collect(),
        ..ScopeSpans::default()
    }];
    ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans {
            scope_spans,
            ..ResourceSpans::default()
        }],
    }
    .encode_to_vec()
}

const RULES: DecisionSettings = DecisionSettings {
    conditions: PolicyConditions::new(),
    records_probability: false,
    observes: false,
    wait: Duration::from_secs(30),
    wait_after_root: None,
    bytes_max: None,
    sampled_max: 10,
    not_sampled_max: 10,
};

/// A tracker with a fake clock and the last record's position.
struct Fixture {
    traces: TraceTable,
    now: Instant,
    last: u64,
}

impl Fixture {
    fn new(rules: DecisionSettings) -> Self {
        Self::after(rules, RecoveredDecisions::default())
    }

    fn after(rules: DecisionSettings, recovered: RecoveredDecisions) -> Self {
        let now = Instant::now();
        Self {
            traces: TraceTable::new(rules, recovered, now),
            now,
            last: 0,
        }
    }

    /// Adds a record. Returns its spans' outcomes if it needs no decision.
    fn ingest(&mut self, traces: &[i64]) -> Option<Vec<(SpanOutcome, u64)>> {
        self.last += 1;
        let settled = self.traces.ingest(
            at(self.last),
            &request(traces),
            SpanArrival::default(),
            self.now,
        )?;
        assert_eq!(settled.source.position, at(self.last));
        Some(settled.lost)
    }

    /// Advances the clock and returns the due traces by number.
    fn due(&mut self, seconds: u64) -> Vec<(u64, PendingTrace)> {
        self.now += Duration::from_secs(seconds);
        let due = self.traces.due(self.now).into_iter();
        let number = |id: TraceId| u64::from_be_bytes(id[8..].try_into().unwrap());
        let mut due: Vec<_> = due.map(|(id, trace)| (number(id), *trace)).collect();
        due.sort_by_key(|(number, _)| *number);
        due
    }

    fn numbers(&mut self, seconds: u64) -> Vec<u64> {
        self.due(seconds)
            .into_iter()
            .map(|(number, _)| number)
            .collect()
    }

    /// Completes traces and returns the records that can be acknowledged.
    fn end(
        &mut self,
        traces: Vec<(u64, PendingTrace)>,
        end: SpanOutcome,
    ) -> Vec<(u64, Vec<(SpanOutcome, u64)>)> {
        let mut settled = Vec::new();
        for (number, trace) in traces {
            for (record, spans) in trace.pieces {
                settled.extend(self.traces.end(record, spans, end));
            }
            self.traces.remember(
                id(number),
                TraceDecision::new(end == SpanOutcome::Forwarded, DecisionReason::Unknown),
                0,
            );
        }
        settled
            .into_iter()
            .map(|record| (record.source.position.sequence(), record.lost))
            .collect()
    }
}

#[test]
fn wait_starts_at_first_span() {
    let mut fixture = Fixture::new(RULES);
    assert_eq!(fixture.ingest(&[1, 1, 2]), None);
    assert!(fixture.due(10).is_empty());
    fixture.ingest(&[2, 3]);
    assert!(fixture.due(19).is_empty());
    let due = fixture.due(1);
    let found: Vec<_> = due
        .iter()
        .map(|(number, trace)| (*number, trace.summary.spans))
        .collect();
    assert_eq!(found, [(1, 2), (2, 2)]);
    assert_eq!(fixture.traces.len(), 1);
    assert_eq!(fixture.numbers(10), [3]);
}

#[test]
fn record_is_acknowledged_when_all_its_traces_are_decided() {
    let mut fixture = Fixture::new(RULES);
    fixture.ingest(&[1, 1, 2]);
    fixture.due(10);
    fixture.ingest(&[2, 3]);
    let mut due = fixture.due(20);
    let second = due.pop().unwrap();
    assert_eq!(fixture.end(due, SpanOutcome::Forwarded), []);
    assert_eq!(fixture.traces.cursor(), Some(at(1)));
    assert_eq!(
        fixture.end(vec![second], SpanOutcome::Dropped(0)),
        [(1, vec![(SpanOutcome::Dropped(0), 1)])]
    );
    assert_eq!(fixture.traces.cursor(), Some(at(2)));
    let due = fixture.due(10);
    let lost = vec![(SpanOutcome::Dropped(0), 1), (SpanOutcome::NotSampled, 1)];
    assert_eq!(fixture.end(due, SpanOutcome::NotSampled), [(2, lost)]);
    assert_eq!(
        (fixture.traces.cursor(), fixture.traces.records.len()),
        (None, 0)
    );
}

#[test]
fn root_span_can_shorten_the_wait() {
    let rules = DecisionSettings {
        wait_after_root: Some(Duration::from_secs(5)),
        ..RULES
    };
    let mut fixture = Fixture::new(rules);
    fixture.ingest(&[1, -2, 3]);
    assert_eq!(fixture.numbers(5), [2]);
    fixture.due(22);
    fixture.ingest(&[-1, 3]);
    // The remaining wait is already shorter.
    assert_eq!(fixture.numbers(3), [1, 3]);
    assert!(fixture.due(60).is_empty());
}

#[test]
fn late_spans_follow_the_decision() {
    let mut fixture = Fixture::new(RULES);
    fixture.ingest(&[1, 2]);
    let mut due = fixture.due(30);
    let second = due.pop().unwrap();
    fixture.end(due, SpanOutcome::Forwarded);
    fixture.end(vec![second], SpanOutcome::NotSampled);
    assert_eq!(
        fixture.ingest(&[2, 2]),
        Some(vec![(SpanOutcome::NotSampled, 2)])
    );
    assert_eq!(fixture.ingest(&[1, 2]), None);
    let due = fixture.due(0);
    assert_eq!(
        (due.len(), due[0].0, due[0].1.end),
        (1, 1, Some(SpanOutcome::Forwarded))
    );
    assert_eq!(
        fixture.end(due, SpanOutcome::Forwarded),
        [(3, vec![(SpanOutcome::NotSampled, 1)])]
    );
}

#[test]
fn decision_cache_is_bounded() {
    let mut fixture = Fixture::new(RULES);
    for number in 1..=100 {
        fixture.ingest(&[number]);
    }
    let due = fixture.due(30);
    fixture.end(due, SpanOutcome::NotSampled);
    assert!(fixture.ingest(&[100]).is_some() && fixture.ingest(&[91]).is_some());
    assert!(
        fixture.ingest(&[50]).is_none(),
        "evicted, so it is decided again"
    );
    assert_eq!(fixture.numbers(30), [50]);
}

#[test]
fn spans_forwarded_before_restart_are_not_repeated() {
    let recovered = || RecoveredDecisions {
        decisions: vec![decision(1, true), decision(2, false), decision(3, true)],
        done: at(2),
        undone: [id(3)].into(),
        ..RecoveredDecisions::default()
    };
    let mut fixture = Fixture::after(RULES, recovered());
    assert_eq!(
        fixture.ingest(&[1, 2, 1]),
        Some(vec![(SpanOutcome::NotSampled, 1)])
    );
    // The last decisions may not have been carried out.
    assert_eq!(fixture.ingest(&[1, 3]), None);
    let due = fixture.due(0);
    assert_eq!(
        (due.len(), due[0].0, due[0].1.end),
        (1, 3, Some(SpanOutcome::Forwarded))
    );
    assert_eq!(fixture.end(due, SpanOutcome::Forwarded), [(2, vec![])]);
    // Later records were not forwarded.
    assert_eq!(fixture.ingest(&[1]), None);
    assert_eq!(fixture.numbers(0), [1]);
}

#[test]
fn trace_that_is_sampled_during_a_replay_keeps_its_later_spans() {
    let recovered = RecoveredDecisions {
        done: at(2),
        ..RecoveredDecisions::default()
    };
    let mut fixture = Fixture::after(RULES, recovered);
    assert_eq!(fixture.ingest(&[1]), None);
    assert_eq!(fixture.numbers(30), [1]);
    fixture
        .traces
        .remember_round(&[decision(1, true)], at(1), 0);

    assert_eq!(fixture.ingest(&[1]), None);
    assert_eq!(fixture.numbers(0), [1]);
}

#[test]
fn oversized_trace_is_decided_immediately() {
    let rules = DecisionSettings {
        bytes_max: Some(200),
        ..RULES
    };
    let mut fixture = Fixture::new(rules);
    fixture.ingest(&[1, 1, 2, 1, 1, 1, 1]);
    let due = fixture.due(0);
    assert_eq!(
        (due.len(), due[0].0, due[0].1.end),
        (1, 1, Some(SpanOutcome::TooLarge))
    );
    assert_eq!(fixture.end(due, SpanOutcome::TooLarge), []);
    assert_eq!(
        fixture.ingest(&[1]),
        Some(vec![(SpanOutcome::NotSampled, 1)])
    );
}

#[test]
fn extra_wait_extends_both_decision_waits() {
    let mut fixture = Fixture::new(DecisionSettings {
        wait_after_root: Some(Duration::from_secs(5)),
        ..RULES
    });
    fixture.traces.extra_wait = Duration::from_secs(2);
    fixture.ingest(&[-1, 2]);
    let due_counts = [6, 1, 24, 1].map(|seconds| fixture.due(seconds).len());
    assert_eq!(due_counts, [0, 1, 0, 1]);
}

#[test]
fn oldest_traces_are_decided_early() {
    let mut fixture = Fixture::new(RULES);
    for number in 1..=5 {
        fixture.ingest(&[number]);
        fixture.due(1);
    }
    fixture.traces.expedite(2);
    assert_eq!(fixture.numbers(0), [1, 2]);
    fixture.traces.expedite(9);
    assert_eq!(fixture.numbers(0), [3, 4, 5]);
    assert!(fixture.due(60).is_empty());
}

#[test]
fn traces_can_be_removed_and_reinserted() {
    let mut fixture = Fixture::new(RULES);
    fixture.ingest(&[1, 2, 3]);
    let mut leaving = fixture.traces.leaving(|trace| *trace != id(1));
    assert_eq!((leaving.len(), fixture.traces.len()), (2, 1));
    let (back, trace) = leaving.pop().unwrap();
    fixture.traces.put_back(back, *trace);
    assert_eq!(fixture.due(30).len(), 2);
}

#[test]
fn handed_off_trace_keeps_its_decision_time_but_overtakes_no_older_trace() {
    let mut fixture = Fixture::new(RULES);
    let time = |second| UNIX_EPOCH + Duration::from_secs(second);
    let headers = RequestMetadata::default();

    // Trace 1 is recovered from this node's WAL, and the others are handed off to it.
    for (trace, arrived, accepted) in [(1, 85, 85), (2, 80, 100), (3, 90, 100)] {
        let metadata = SpanArrival::new(time(arrived), &headers).attach(&headers);
        let arrival = SpanArrival::new(time(accepted), &metadata);
        fixture
            .traces
            .ingest(at(1), &request(&[trace]), arrival, fixture.now);
    }

    let due_counts = [10, 19, 1].map(|seconds| fixture.due(seconds).len());
    assert_eq!(due_counts, [1, 0, 2]);
}

#[test]
fn burst_is_decided_in_bounded_rounds() {
    let mut fixture = Fixture::new(RULES);
    let numbers: Vec<u64> = (1..=ROUND_TRACES as u64 + 5).collect();
    fixture.ingest(&(1..=numbers.len() as i64).collect::<Vec<_>>());

    assert_eq!(fixture.numbers(30), numbers[..ROUND_TRACES]);
    assert_eq!(fixture.numbers(0), numbers[ROUND_TRACES..]);
}

#[test]
fn decision_does_not_cover_earlier_spans_that_it_has_not_evaluated() {
    for (reason, accepted, is_decided_again) in [
        (DecisionReason::NoPolicy, 99, true),
        (DecisionReason::OverBudget, 99, true),
        (DecisionReason::NoPolicy, 100, false),
        (DecisionReason::Policy(0), 99, false),
        (DecisionReason::TooLarge, 99, false),
    ] {
        let mut fixture = Fixture::new(RULES);
        fixture
            .traces
            .remember(id(1), TraceDecision::new(false, reason), 100);

        let accepted_at = UNIX_EPOCH + Duration::from_secs(accepted);
        let arrival = SpanArrival::new(accepted_at, &RequestMetadata::default());
        fixture
            .traces
            .ingest(at(1), &request(&[1]), arrival, fixture.now);
        assert_eq!(
            fixture.numbers(30) == [1],
            is_decided_again,
            "{reason:?} {accepted}"
        );
    }
}

#[test]
fn replay_separates_evaluated_spans_from_the_remainder() {
    let recovered = RecoveredDecisions {
        decisions: vec![decision(1, false)],
        evaluated: HashMap::from_iter([(id(1), (at(1), 100))]),
        evaluated_until: at(2),
        ..RecoveredDecisions::default()
    };
    let mut fixture = Fixture::after(RULES, recovered);
    assert_eq!(
        fixture.ingest(&[1]),
        Some(vec![(SpanOutcome::NotSampled, 1)])
    );
    assert_eq!(fixture.ingest(&[1]), None);
    assert_eq!(fixture.numbers(30), [1]);
}

#[test]
fn deferred_trace_is_due_again_only_after_another_span() {
    let mut fixture = Fixture::new(RULES);
    fixture.ingest(&[1, 2]);
    for (number, trace) in fixture.due(30) {
        fixture.traces.defer(id(number), trace);
    }
    assert!(!fixture.traces.has_scheduled());

    fixture.ingest(&[2, 3]);
    let due = fixture.due(30).into_iter();
    let spans = due.map(|(number, trace)| (number, trace.summary.spans));
    assert_eq!(Vec::from_iter(spans), [(2, 2), (3, 1)]);
    assert_eq!(fixture.traces.len(), 1);
}

#[test]
fn imported_decisions_apply_to_open_traces_and_never_revoke_sampling() {
    let mut fixture = Fixture::new(RULES);
    fixture
        .traces
        .remember_round(&[decision(4, true)], at(0), 0);
    fixture.ingest(&[1, 2, 3]);

    let imported = [
        (1, true, DecisionReason::Policy(1)),
        (2, false, DecisionReason::Policy(0)),
        (3, false, DecisionReason::NoPolicy),
        (4, false, DecisionReason::Policy(0)),
    ];
    let imported = imported.map(|(number, is_sampled, reason)| CachedDecision {
        id: id(number),
        decision: TraceDecision::new(is_sampled, reason),
        second: 100,
    });
    let (decisions, excluded) = fixture.traces.import(at(2), imported.into());
    assert_eq!((decisions.len(), excluded.len()), (3, 1));
    assert_eq!(excluded[0].0, id(2));

    fixture.ingest(&[4]);
    let due = fixture.due(0).into_iter();
    let ends = Vec::from_iter(due.map(|(number, trace)| (number, trace.end)));
    assert_eq!(
        ends,
        [1, 4].map(|number| (number, Some(SpanOutcome::Forwarded)))
    );
    let due = fixture.due(30);
    assert!(due[0].0 == 3 && due[0].1.summary.is_remainder);
}
