//! Tells failing data from a failing backend, by sending other queued data as a probe.
//!
//! Without probes, an outage would move the whole backlog to a parked queue.

mod candidates;

use std::{
    collections::{HashSet, VecDeque},
    time::Duration,
};

use tokio::time::Instant;

use self::candidates::{FRONT_RECORDS, ProbeCandidate, ProbeCandidates, ProbeKind};
use super::{
    policy::is_suspicious,
    retry::RetryState,
    retryable::{FailureScope, RetryableFailure},
};
use crate::{
    batch::offload,
    delivery::{
        DeliveryVerdict, RetryCause,
        consumer::{
            QueueConsumer,
            attempt::{progress::RequestProgress, request_sender::AttemptResult},
            window::merged_request::MergedRequest,
        },
        parking::patience,
    },
};

/// Rounds are a quarter of the outage apart, within these limits, and at most one per backoff.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(30);

/// The most probes of one kind in a round. In a parked queue most data is known to fail, and a
/// round has as many as the front has records.
const PROBES_MAX: usize = 3;

/// How much further each round reads into the queue.
const SCAN_BYTES: u64 = 4 << 20;

/// The probes of one run of failures.
#[derive(Debug, Default)]
pub(crate) struct BackendProber {
    rounds: usize,
    last_round: Option<Instant>,
    /// The rounds that overtook older samples, and for how long requests had failed at the last one.
    overtaking_rounds: usize,
    overtook_after: Duration,
    candidates: ProbeCandidates,
}

/// When a round of probes is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeTiming {
    /// Directly after a failure, when an outage is unlikely to have ended since.
    AfterFailure,
    /// After the backoff, during which an outage usually ends.
    BeforeRetry,
}

/// The outcome of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProbeResult {
    Accepted,
    /// It failed, and other data might not.
    Failed,
    /// It failed as any data would.
    BackendFailed,
}

/// Reads a queue without dispatching its records.
struct QueuePeeker {
    queue: wal::Queue,
    next: Option<wal::Position>,
    records: VecDeque<(wal::Position, wal::Record)>,
}

impl BackendProber {
    /// Whether requests have failed for long enough to suspect their data.
    pub(super) fn is_warranted(failure: &RetryableFailure, state: &RetryState) -> bool {
        state.saved_requests() > 0 && is_suspicious(failure, state.failing())
    }

    pub(super) fn is_due(&self, state: &RetryState) -> bool {
        let interval = (state.failing().elapsed / 4).clamp(INTERVAL_MIN, INTERVAL_MAX);
        self.last_round
            .is_none_or(|last| last.elapsed() >= interval)
    }

    pub(super) fn make_due(&mut self) {
        self.last_round = None;
    }

    /// The timing of the next round. It alternates, because a probe that follows a request which
    /// crashes the backend fails too. A plain sender would not wait for the delay that comes with an
    /// error that it does not retry.
    pub(super) fn timing(&self, failure: &RetryableFailure) -> ProbeTiming {
        let may_crash = failure.cause.patience().is_none();
        if may_crash && (failure.requested_delay().is_some() || !self.rounds.is_multiple_of(2)) {
            ProbeTiming::BeforeRetry
        } else {
            ProbeTiming::AfterFailure
        }
    }

    /// Whether the next round may overtake older samples. That loses them if an outage ends just then,
    /// so it happens rarely, and only after a plain sender would have dropped them.
    pub(super) fn may_overtake(&mut self, failure: &RetryableFailure, state: &RetryState) -> bool {
        let failing = state.failing();
        let is_used_up = |patience| patience::is_used_up(patience, failing);
        failure.scope == FailureScope::Items
            && failure.cause.patience().is_some_and(is_used_up)
            && failing.elapsed >= 2 * self.overtook_after
            && self.candidates.count(ProbeKind::Overtaking) > 0
    }

    /// How many probes of this round may overtake older samples. Each such round starts at the front,
    /// so a probe passes only records that have just failed.
    fn overtaking_probes(&mut self, failure: &RetryableFailure, state: &RetryState) -> usize {
        if !self.may_overtake(failure, state) {
            return 0;
        }
        self.overtook_after = state.failing().elapsed;
        self.overtaking_rounds += 1;
        self.candidates.rewind(ProbeKind::Overtaking);
        FRONT_RECORDS * self.overtaking_rounds
    }
}

impl QueuePeeker {
    fn new(queue: &wal::Queue, from: wal::Position) -> Self {
        Self {
            queue: queue.clone(),
            next: Some(from),
            records: VecDeque::new(),
        }
    }

    /// The next pending record. A read error ends the reading; the retry reports it.
    async fn next(&mut self) -> Option<wal::Entry> {
        while self.records.is_empty() {
            let from = self.next?;
            let queue = self.queue.clone();
            let peek = move || queue.peek_with_positions(from, wal::READ_CHUNK_BYTES_MIN);
            let (records, next) = wal::spawn_blocking(peek).await.ok()?.ok()?;
            self.records = records.into();
            self.next = next;
        }

        let (position, record) = self.records.pop_front()?;
        Some(wal::Entry {
            position,
            record,
            replayed: false,
        })
    }
}

impl QueueConsumer {
    /// Sends a round of probes, and returns whether the backend accepted one.
    pub(super) async fn probe(
        &self,
        prober: &mut BackendProber,
        state: &mut RetryState,
        failure: &RetryableFailure,
    ) -> bool {
        let timing = prober.timing(failure);
        prober.last_round = Some(Instant::now());
        prober.rounds += 1;
        state.retain_pending(&self.queue);
        // All the data that could have served as a probe has been accepted already.
        if state.passed_records() >= self.queue.pending_records().max(1) {
            self.blame_failed_data(state);
            return true;
        }
        self.find_candidates(prober, state).await;

        let format = self.sender.payload_format;
        let probes = if self.slot.location.is_parked() {
            FRONT_RECORDS
        } else {
            prober.rounds.min(PROBES_MAX)
        };
        let is_about_items = failure.scope == FailureScope::Items;
        let item_probes = if is_about_items { probes } else { 0 };
        let overtaking = if !is_about_items {
            0
        } else if format.has_series() {
            prober.overtaking_probes(failure, state)
        } else if timing == ProbeTiming::AfterFailure || !format.is_ordered() {
            probes
        } else {
            0
        };

        // The longer after the failure a probe overtakes older data, the likelier it ends an outage.
        for (kind, probes) in [
            (ProbeKind::OtherClient, probes),
            (ProbeKind::Overtaking, overtaking),
            (ProbeKind::Item, item_probes),
        ] {
            for _ in 0..probes.min(prober.candidates.count(kind)) {
                let Some(candidate) = prober.candidates.next(kind) else {
                    break;
                };
                // An outage usually ends during the backoff, and older lines would then be too old.
                let is_after_backoff = timing == ProbeTiming::BeforeRetry;
                if candidate.is_far_ahead && is_after_backoff && !format.has_series() {
                    continue;
                }
                match self.send_probe(kind, candidate, state).await {
                    Some(ProbeResult::Accepted) => return true,
                    Some(ProbeResult::BackendFailed) => return false,
                    Some(ProbeResult::Failed) | None => {}
                }
            }
        }
        false
    }

    /// Reads further into the queue. It stops at a record that cannot be read, or has to wait.
    async fn find_candidates(&self, prober: &mut BackendProber, state: &RetryState) {
        let _scanning = self.sender.permits.acquire_scan().await;
        let Some(from) = prober.candidates.scan_position() else {
            return;
        };
        let mut peeker = QueuePeeker::new(&self.queue, from);
        let is_parked = self.slot.location.is_parked();
        let mut bytes = 0;

        while bytes < SCAN_BYTES && prober.candidates.scan_position().is_some() {
            let Some(first) = peeker.next().await else {
                break;
            };
            if state
                .request_start(first.position)
                .is_some_and(|start| start < first.position)
            {
                continue;
            }
            if self.lacks_turn(&first) {
                break;
            }

            let Some((request, mut progress)) = self.peek_request(&first, state).await else {
                break;
            };
            self.divert_held_origins(&request, &mut progress);
            bytes += request.plain_bytes();

            let mut candidates = std::mem::take(&mut prober.candidates);
            let scanned = offload(request.plain_bytes() as usize, move || {
                candidates.scan(&request, &mut progress, is_parked);
                candidates
            });
            let Ok(candidates) = scanned.await else {
                break;
            };
            prober.candidates = candidates;
        }
    }

    /// Whether a record has to wait for older data in another queue.
    fn lacks_turn(&self, entry: &wal::Entry) -> bool {
        let order = self.order.as_ref();
        order.is_some_and(|order| order.must_wait(&entry.record))
    }

    /// The failed request that starts with this record, or else the record as a request of its own.
    async fn peek_request(
        &self,
        first: &wal::Entry,
        state: &RetryState,
    ) -> Option<(MergedRequest, RequestProgress)> {
        let mut request = self.start_request(first).ok()?;
        let Some(progress) = state.saved(first.position) else {
            let progress = self
                .sender
                .plan(&request, state.initial_state(first.position));
            return Some((request, progress));
        };

        if progress.records.len() > 1 {
            request = self.reread(progress).await?;
        }
        (request.items() == progress.request_items()).then(|| (request, progress.clone()))
    }

    /// Sends a probe. Returns `None` if its data is no longer pending, or must wait for a requested delay.
    async fn send_probe(
        &self,
        kind: ProbeKind,
        candidate: ProbeCandidate,
        state: &mut RetryState,
    ) -> Option<ProbeResult> {
        let sender = &self.sender;
        let format = sender.payload_format;
        let start = state
            .request_start(candidate.record)
            .unwrap_or(candidate.record);
        if state.retry_at(start) > Some(Instant::now()) {
            return None;
        }
        let _permit = sender.permits.acquire(candidate.request_bytes).await;

        let mut peeker = QueuePeeker::new(&self.queue, start);
        // Another node may have reported a backlog since the candidate was found.
        let first = peeker
            .next()
            .await
            .filter(|first| !self.lacks_turn(first))?;
        let (request, mut saved) = self.peek_request(&first, state).await?;
        let (_, span) = request
            .positions()
            .find(|(record, _)| *record == candidate.record)?;
        let mut items = span.start + candidate.items.start..span.start + candidate.items.end;
        if self.is_probe_far_ahead(&request, &items) {
            return None;
        }
        request.ensure_order(&mut saved);
        let held = self.take_far_ahead(&request, &mut saved);
        self.divert_held_origins(&request, &mut saved);
        self.separate_old_streams(&request, &mut saved);
        sender.separate_streams(&request, &mut saved);

        let (mut progress, sub, response) = loop {
            let mut progress = saved.clone();
            let is_probed = |item, _| items.contains(&item);
            let sub = progress.extract_pending(1, is_probed).pop()?;
            match sender.attempt(&request, &progress, &sub).await {
                AttemptResult::Sent(response) => break (progress, sub, response),
                // A record above the size limit is represented by its first part.
                AttemptResult::TooLarge(boundaries) => {
                    let first_part = sub.range.start..*boundaries.first()?;
                    items.end = progress.items(&first_part).last()? + 1;
                }
                AttemptResult::Unreadable(_) => return None,
            }
        };

        let order = request.ensure_order(&mut progress);
        let may_pass = kind == ProbeKind::Overtaking || !format.has_series();
        let passed = order.origins(&sub.range).filter(|_| may_pass);
        let passed: HashSet<u64> = passed.map(|origin| format.order_key(origin)).collect();

        if response.verdict.retry_cause().is_some() {
            sender.update_marks(&response.verdict, &request, &progress, &sub);
        }

        // A backend validates a request before it stores it, so it rejects and drops data during an
        // outage of its storage too.
        let (is_accepted, is_final) = match &response.verdict {
            DeliveryVerdict::Retry { cause, .. } if sender.parks_without_probe(*cause) => {
                (true, false)
            }
            DeliveryVerdict::Retry { cause, .. } => return Some(probe_failure(*cause)),
            DeliveryVerdict::Itemized(outcomes) => {
                let has_advanced = (outcomes.remaining.len() as u64) < sub.items();
                (has_advanced, has_advanced)
            }
            DeliveryVerdict::Dropped { items, .. } => (*items < sub.items(), true),
            verdict => {
                let is_accepted = verdict.reached_storage();
                (is_accepted, is_accepted && verdict.may_have_stored())
            }
        };

        // Any other response recurs when the data has its turn, as does a failure of remaining items.
        if is_final {
            let _ = sender.handle_response(response, &request, &mut progress, sub);
            for sub in held {
                progress.put_back(sub);
            }
            progress.records = request.record_positions();
            state.record_reached(request.last());
            state.save(first.position, progress);
        } else if is_accepted {
            sender.record_accepted(&mut progress, false);
        }
        if !is_accepted {
            return Some(ProbeResult::Failed);
        }
        sender.health.record_probe(candidate.record, passed);
        Some(ProbeResult::Accepted)
    }
}

fn probe_failure(cause: RetryCause) -> ProbeResult {
    match cause {
        RetryCause::Unready | RetryCause::Unreachable | RetryCause::Busy => {
            ProbeResult::BackendFailed
        }
        _ => ProbeResult::Failed,
    }
}
