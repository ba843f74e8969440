//! Tells failing data from a failing backend, by sending one other queued item as a probe.
//!
//! Without probes, an outage would move the whole backlog to a parked queue. A successful probe only
//! permits parking; it never causes a drop.

mod candidates;

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use self::candidates::{ProbeCandidate, ProbeCandidates};
use super::{
    QueueConsumer, STALL_TIMEOUT,
    merged_request::MergedRequest,
    request_sender::RequestBody,
    retry::{RetryState, RetryableFailure},
};
use crate::{
    batch::offload,
    delivery::{
        DeliveryVerdict, bisect::progress::RequestProgress,
        classify::rejections::ValidItemsOutcome, payload_format::PayloadFormat,
    },
};

/// Probing starts after this many failures and this much time, so a brief outage causes none.
const FAILURES_MIN: u32 = 2;
const FAILING_MIN: Duration = Duration::from_secs(2);

/// Rounds are a quarter of the outage apart, within these limits, and at most one per backoff.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(30);

/// The probes of one round in a parked queue, where most data is known to fail.
const PARKED_PROBES: usize = 16;

/// The probes of one round once backoffs are long, so that an unlucky choice does not cost minutes.
const LONG_BACKOFF_PROBES: usize = 4;

/// Successive rounds read from 1 MiB to 32 MiB further into the queue.
const SCAN_BYTES_MIN: u64 = 1 << 20;
const SCAN_DOUBLINGS_MAX: u32 = 5;

/// How long requests must have failed before some probes precede the retry.
const LONG_FAILURE: Duration = Duration::from_secs(10);

/// The probes of one run of failures.
#[derive(Debug, Default)]
pub(super) struct BackendProber {
    rounds: u32,
    last_round: Option<Instant>,
    /// Whether the last probe found the backend unreachable.
    was_unreachable: bool,
    candidates: ProbeCandidates,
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
        let (failures, failing_for) = state.failing();
        failures >= FAILURES_MIN && (failure.fault.is_some() || failing_for >= FAILING_MIN)
    }

    pub(super) fn is_due(&self, state: &RetryState) -> bool {
        let interval = (state.failing().1 / 4).clamp(INTERVAL_MIN, INTERVAL_MAX);
        self.last_round
            .is_none_or(|last| last.elapsed() >= interval)
    }

    pub(super) fn make_due(&mut self) {
        self.last_round = None;
    }

    /// Whether the next probe should precede the retry. If the failing request crashes the backend,
    /// a probe that follows it fails too.
    pub(super) fn goes_first(&self, state: &RetryState) -> bool {
        self.was_unreachable || self.rounds % 3 == 2 && state.failing().1 >= LONG_FAILURE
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
    /// Sends a round of probes, and returns whether the backend processed one.
    pub(super) async fn probe(
        &self,
        prober: &mut BackendProber,
        state: &mut RetryState,
        follows_failure: bool,
    ) -> bool {
        prober.last_round = Some(Instant::now());
        self.find_candidates(prober, state).await;
        prober.rounds += 1;

        let probes = if self.sender.level > 0 {
            PARKED_PROBES
        } else if state.failing().1 >= INTERVAL_MAX {
            LONG_BACKOFF_PROBES
        } else {
            1
        };
        // An outage usually ends during the backoff, so the request after it should keep the order.
        let may_reorder = follows_failure
            || self.sender.payload_format != PayloadFormat::Loki
            || self.sender.level > 0
            || state.failing().1 >= STALL_TIMEOUT;

        for _ in 0..probes {
            let Some(candidate) = prober.candidates.pop(may_reorder) else {
                break;
            };
            let Some(verdict) = self.send_probe(candidate, state).await else {
                continue;
            };
            let is_known_rejection = matches!(&verdict, DeliveryVerdict::Refused(rejection) if rejection.valid_items != ValidItemsOutcome::Unknown);
            if verdict.reached_storage() || is_known_rejection {
                self.sender
                    .health
                    .record_probe(candidate.request, candidate.origin);
                return true;
            }

            prober.was_unreachable = verdict.is_unreachable();
            if !verdict.may_depend_on_data() {
                break;
            }
        }
        false
    }

    /// Reads further into the queue.
    async fn find_candidates(&self, prober: &mut BackendProber, state: &RetryState) -> Option<()> {
        let _scanning = self.sender.permits.acquire_scan().await;
        let mut peeker = QueuePeeker::new(&self.queue, prober.candidates.resume_scan());
        let mut bytes_left = SCAN_BYTES_MIN << prober.rounds.min(SCAN_DOUBLINGS_MAX);

        while bytes_left > 0 {
            let first = peeker.next().await?;
            let is_parked = self.sender.level > 0;
            let format = self.sender.payload_format;
            if self
                .order
                .as_ref()
                .is_some_and(|order| order.must_wait(&first.record))
                || !prober
                    .candidates
                    .may_scan(first.record.accepted_at, format, is_parked)
            {
                return None;
            }

            let (request, mut progress) = self.peek_request(&mut peeker, &first, state).await?;
            self.divert_held_origins(&request, &mut progress, true);
            bytes_left = bytes_left.saturating_sub(request.plain_bytes());

            let mut candidates = std::mem::take(&mut prober.candidates);
            let scanned = offload(request.plain_bytes() as usize, move || {
                candidates.scan(&request, &mut progress, is_parked);
                candidates
            });
            prober.candidates = scanned.await.ok()?;
        }
        prober.candidates.interrupt_scan();
        Some(())
    }

    /// The failed request that starts with this record, or else the record as a request of its own.
    async fn peek_request(
        &self,
        peeker: &mut QueuePeeker,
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

        while Some(request.last()) < progress.last {
            request.append(&peeker.next().await?).ok()?;
        }
        (request.items() == progress.request_items()).then(|| (request, progress.clone()))
    }

    /// Sends one item. Returns `None` if it is no longer pending.
    async fn send_probe(
        &self,
        candidate: ProbeCandidate,
        state: &mut RetryState,
    ) -> Option<DeliveryVerdict> {
        let sender = &self.sender;
        let _permit = sender.permits.acquire().await;

        let start = state.request_start(candidate.request);
        let mut peeker = QueuePeeker::new(&self.queue, start);
        let first = peeker.next().await?;
        let (request, mut progress) = self.peek_request(&mut peeker, &first, state).await?;
        let item = request.first_item_of(candidate.request)? + candidate.item;

        // An older item of the origin may have been parked since the scan.
        let holders = self
            .slot
            .pair
            .parked
            .holders(self.slot.location, &[candidate.origin]);
        request.ensure_order(&mut progress, None);
        if !holders.is_empty() || !progress.remove_item(item) {
            return None;
        }

        let body = RequestBody {
            preceding: Vec::new(),
            frame: request.frame_with(&[item], sender.codec).await.ok()?,
            items: 1,
            id: None,
        };
        let verdict = sender.transmit(&request, body, (false, 0)).await.verdict;

        // A rejection is handled when the item is sent with its request.
        if verdict == DeliveryVerdict::Delivered {
            progress.last = Some(request.last());
            state.save(first.position, progress);
        }
        Some(verdict)
    }
}
