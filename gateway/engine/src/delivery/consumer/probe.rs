//! Tells a failing request from a failing backend, by sending one other queued item as a probe.
//!
//! A probe that succeeds because an outage has just ended must not make older data undeliverable.
//! So it is preferably the oldest pending item of its series or stream. An item that overtakes
//! others is used only after a longer run of failures, and directly after one of them.

use std::{
    collections::{HashMap, HashSet},
    time::{Duration, SystemTime},
};

use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    QueueConsumer, STALL_TIMEOUT,
    decision::POISON,
    merged_request::MergedRequest,
    request_builder::read_pending,
    request_sender::RequestBody,
    retry::{RetryState, RetryableFailure},
};
use crate::{
    batch::offload,
    delivery::{
        DeliveryVerdict,
        bisect::progress::RequestProgress,
        classify::rejections::ValidItemsOutcome,
        payload_format::{OvertakePolicy, PayloadFormat},
    },
};

/// Probing starts after this many failures and this much time, so a brief outage causes none.
const FAILURES_MIN: u32 = 2;
const FAILING_MIN: Duration = Duration::from_secs(2);

/// Probes are a quarter of the outage apart, within these limits, and at most one per backoff.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(60);

/// Successive probes read from 1 MiB to 32 MiB of the queue to find their item.
const SCAN_BYTES_MIN: u64 = 1 << 20;
const SCAN_DOUBLINGS: u32 = 6;

/// Failures after which a log line may overtake older lines of its stream.
const FAILURES_BEFORE_OVERTAKING: u32 = 4;

/// How long requests must have failed before a sample may overtake older samples of its series, and
/// before probes precede the retries.
const LONG_FAILURE: Duration = Duration::from_secs(10);

/// How far a log line may be ahead of the oldest pending one. Loki rejects lines that are more than
/// an hour behind the newest of their stream.
const LOG_LEAD_MAX: Duration = Duration::from_secs(30 * 60);

/// Up to this depth, each series is probed sample by sample, so that a probe overtakes only samples
/// that have failed on their own.
const STEPWISE_DEPTH: u64 = 2;

/// Failed probe items that are remembered, so that the next probes use others.
const TRIED_MAX: usize = 64;

/// The probes of one run of failures.
#[derive(Debug, Default)]
pub(super) struct BackendProber {
    sent: u32,
    /// How many of them overtook other items.
    overtook: u32,
    last: Option<Instant>,
    /// Whether the last probe found the backend unreachable.
    was_unreachable: bool,
    /// The failed probes.
    tried: HashSet<ItemId>,
    /// The failed probes after which another probe succeeded while requests kept failing. They are
    /// probably poison, so the items behind them can serve as probes without a delay.
    suspects: HashSet<ItemId>,
}

/// The first record of a request, and the number of an item in that request.
type ItemId = (wal::Position, u64);

/// An item that can serve as a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ProbeCandidate {
    /// The index of its request among those scanned.
    request: usize,
    id: ItemId,
    /// The number of older pending items of its series or stream, without the suspects.
    overtakes: u64,
    accepted_at: SystemTime,
}

type Scanned = Vec<(MergedRequest, RequestProgress)>;

impl BackendProber {
    /// Whether requests have failed for long enough to look for poison data.
    pub(super) fn is_warranted(failure: &RetryableFailure, state: &RetryState) -> bool {
        let (failures, failing_for) = state.failing();
        failures >= FAILURES_MIN && (failure.fault.is_some() || failing_for >= FAILING_MIN)
    }

    /// Starts a new run of failures. Each of a series of poison requests needs a successful probe,
    /// so while the queue `has_poison`, the items that have failed as probes are not tried again.
    pub(super) fn restart(&mut self, has_poison: bool) {
        let previous = std::mem::take(self);
        if has_poison {
            self.suspects.clone_from(&previous.tried);
            self.tried = previous.tried;
        }
    }

    fn forget_failed_probes(&mut self) {
        self.tried.clear();
        self.suspects.clear();
    }

    pub(super) fn is_due(&self, state: &RetryState) -> bool {
        let interval = (state.failing().1 / 4).clamp(INTERVAL_MIN, INTERVAL_MAX);
        self.last.is_none_or(|last| last.elapsed() >= interval)
    }

    pub(super) fn make_due(&mut self) {
        self.last = None;
    }

    /// Whether the next probe should precede the retry. If the failing request crashes the backend,
    /// a probe that follows it fails too.
    pub(super) fn goes_first(&self, state: &RetryState) -> bool {
        self.was_unreachable || self.sent % 3 == 2 && state.failing().1 >= LONG_FAILURE
    }

    /// Picks the next probe from the candidates, which are in queue order.
    fn choose(
        &mut self,
        all: &[ProbeCandidate],
        has_series: bool,
        may_overtake: bool,
    ) -> Option<ProbeCandidate> {
        let untried = all.iter().filter(|one| !self.tried.contains(&one.id));
        let (overtaking, safe): (Vec<ProbeCandidate>, Vec<ProbeCandidate>) =
            untried.partition(|one| one.overtakes > 0);
        let is_turn = safe.is_empty() || !has_series && self.sent % 2 == 1;
        if may_overtake && is_turn && !overtaking.is_empty() {
            let closest = overtaking.iter().min_by_key(|one| one.overtakes)?;
            if has_series && closest.overtakes <= STEPWISE_DEPTH {
                return Some(*closest);
            }
            self.overtook += 1;
            let oldest = all.first()?.accepted_at;
            let near = overtaking.partition_point(|one| one.accepted_at <= oldest + LOG_LEAD_MAX);
            if !has_series && near > 0 {
                return pick(&overtaking[..near], self.overtook - 1);
            }
            // The closer it is to the oldest item, the fewer items it can make undeliverable.
            let distance = 1 << ((self.overtook - 1) % 10);
            return Some(overtaking[overtaking.len().min(distance) - 1]);
        }
        if safe.is_empty() && (overtaking.is_empty() || self.sent % 16 == 15) {
            // An item that failed during an outage may succeed now.
            self.forget_failed_probes();
        }
        pick(&safe, self.sent - self.overtook.min(self.sent))
    }
}

/// Alternates between the newest candidate, which is furthest from a run of poison data, and an
/// arbitrary one.
fn pick(candidates: &[ProbeCandidate], round: u32) -> Option<ProbeCandidate> {
    let index = if round.is_multiple_of(2) {
        candidates.len().checked_sub(1)?
    } else {
        (xxh3_64(&round.to_le_bytes()) as usize).checked_rem(candidates.len())?
    };
    Some(candidates[index])
}

/// Lists the items that can serve as probes, and gives each request an item order.
fn candidates(
    format: PayloadFormat,
    scanned: &mut Scanned,
    accepted: u64,
    suspects: &HashSet<ItemId>,
) -> Vec<ProbeCandidate> {
    let is_order_free = format.passing() == OvertakePolicy::Always
        || matches!(format, PayloadFormat::OtlpProfiles | PayloadFormat::Profile);
    let (mut candidates, mut seen) = (Vec::new(), HashMap::<u64, u64>::new());
    for (index, (request, progress)) in scanned.iter_mut().enumerate() {
        let order = request.ensure_order(progress, None);
        for sub in progress
            .pending()
            .filter(|sub| !sub.is_proven_poison(accepted))
        {
            let has_failed = sub.retries > 0 || sub.failures.own > 0 || sub.rejection.is_some();
            let is_usable = !(sub.state.is_verifying() || has_failed && sub.items() == 1);
            for item in order.items(&sub.range) {
                let count = seen
                    .entry(format.order_key(order.origin_of(item)))
                    .or_default();
                let (id, older) = ((request.first_position(), item), *count);
                if !(is_usable && suspects.contains(&id)) {
                    *count += 1;
                }
                if is_usable {
                    candidates.push(ProbeCandidate {
                        request: index,
                        id,
                        overtakes: if is_order_free { 0 } else { older },
                        accepted_at: request.first().accepted_at,
                    });
                }
            }
        }
    }
    candidates
}

impl QueueConsumer {
    /// Sends a probe, and returns `Some` if the backend processed it. `failure` is the failure that
    /// directly precedes it, if any.
    pub(super) async fn probe(
        &self,
        prober: &mut BackendProber,
        state: &mut RetryState,
        failure: Option<&RetryableFailure>,
    ) -> Option<()> {
        let (sender, format) = (&self.context, self.context.payload_format);
        let _permit = sender.permits.acquire().await;
        prober.last = Some(Instant::now());
        let bytes = SCAN_BYTES_MIN << (prober.sent % SCAN_DOUBLINGS);
        let scanning = sender.permits.acquire_scan().await;
        let mut scanned = self.scan(state, bytes).await?;
        let bytes = scanned.iter().map(|(request, _)| request.plain_bytes());
        let (accepted, suspects) = (sender.health.accepted(), prober.suspects.clone());
        let listed = offload(bytes.sum::<u64>() as usize, move || {
            (
                candidates(format, &mut scanned, accepted, &suspects),
                scanned,
            )
        });
        let (all, mut scanned) = listed.await.ok()?;
        let is_stalled = state.failing().1 >= STALL_TIMEOUT;
        if all.is_empty() && is_stalled {
            drop(scanning);
            self.dead_letter_remainders(scanned, state).await;
            return None;
        }
        let may_overtake = failure.is_some_and(|failure| may_overtake(format, failure, state));
        let Some(chosen) = prober.choose(&all, format.has_series(), may_overtake) else {
            // Nothing was sent, but the next probe reads further.
            prober.sent += 1;
            return None;
        };
        let (request, mut progress) = scanned.swap_remove(chosen.request);
        drop((all, scanned, scanning));
        let (first, item) = chosen.id;
        let body = RequestBody {
            preceding: Vec::new(),
            frame: request.frame_with(&[item], sender.codec).await.ok()?,
            items: 1,
            id: None,
        };
        let verdict = sender.transmit(&request, body, (false, 0)).await.verdict;
        if !verdict.reached_storage() {
            prober.sent += 1;
            prober.was_unreachable = verdict.is_unreachable();
            if prober.tried.len() >= TRIED_MAX {
                prober.forget_failed_probes();
            }
            prober.tried.insert(chosen.id);
            // The only other items may be invalid ones, which no probe can deliver.
            if is_stalled
                && matches!(&verdict, DeliveryVerdict::Refused(rejection) if rejection.rest != ValidItemsOutcome::Unknown)
            {
                let scanned = self.scan(state, SCAN_BYTES_MIN).await?;
                self.dead_letter_remainders(scanned, state).await;
            }
            return None;
        }
        sender.health.record_accepted(false);
        sender.health.suspect_poison();
        if verdict != DeliveryVerdict::Delivered {
            // The rejection is handled when the item is sent with its request.
            return Some(());
        }
        if chosen.overtakes > 0 || !prober.suspects.is_empty() {
            sender.health.record_reordering();
        }
        progress.last = Some(request.last());
        progress.remove_item(item);
        state.record_probe(first);
        if progress.is_done() {
            self.complete(&request, &mut progress).await;
            state.forget(first);
            self.acknowledge(&request, &progress);
        } else {
            state.save(first, progress);
        }
        Some(())
    }

    /// Dead-letters the single failing items that remain of otherwise finished requests, or after
    /// probes have delivered the later ones. No probe can confirm that they are poison if their
    /// records fill a bounded queue, which would then refuse data indefinitely.
    async fn dead_letter_remainders(&self, scanned: Scanned, state: &mut RetryState) {
        let message = self.context.health.last_error().unwrap_or_default();
        for (request, mut progress) in scanned {
            let is_remainder = progress.pending_items() < progress.request_items()
                || state.is_overtaken(request.first_position());
            if is_remainder && progress.pending().all(|sub| sub.items() == 1) {
                progress.give_up(POISON, Some(&message));
                self.complete(&request, &mut progress).await;
                state.forget(request.first_position());
                self.acknowledge(&request, &progress);
            }
        }
    }

    /// Reads the failed requests, and about this many bytes of the records that follow or precede
    /// them, each as a request of its own.
    async fn scan(&self, state: &RetryState, bytes_max: u64) -> Option<Scanned> {
        let mut reader = self.queue.reader().ok()?;
        let (mut scanned, mut records, mut bytes) = (Vec::new(), 0, 0);
        let order = self.record_order();
        while records < self.queue.pending_records()
            && bytes < bytes_max
            && let Some(entry) = read_pending(&mut reader).await
            && order
                .as_ref()
                .is_none_or(|order| !order.must_wait(&entry.record))
        {
            let saved = state.saved(entry.position);
            let initial = state.initial_state(entry.position);
            let new = || RequestProgress::new(entry.record.items, initial);
            let progress = saved.cloned().unwrap_or_else(new);
            let Some(request) = self.reread(&mut reader, &entry, &progress).await else {
                break;
            };
            records += request.entries.len() as u64;
            if saved.is_none() {
                bytes += request.plain_bytes();
            }
            scanned.push((request, progress));
        }
        Some(scanned)
    }
}

/// Whether a probe that directly follows this failure may overtake older items.
fn may_overtake(format: PayloadFormat, failure: &RetryableFailure, state: &RetryState) -> bool {
    let (failures, failing_for) = state.failing();
    if format.has_series() {
        // The backend may have recovered while the request was waiting for its timeout.
        failing_for >= LONG_FAILURE && !failure.timed_out
    } else {
        !format.is_ordered() || failure.fault.is_some() || failures >= FAILURES_BEFORE_OVERTAKING
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Candidates numbered from 0, of which those in `safe` overtake nothing.
    fn queue(items: u64, safe: &[u64]) -> Vec<ProbeCandidate> {
        let candidate = |item| ProbeCandidate {
            request: 0,
            id: (wal::Position::default(), item),
            overtakes: if safe.contains(&item) { 0 } else { item + 1 },
            accepted_at: SystemTime::UNIX_EPOCH,
        };
        (0..items).map(candidate).collect()
    }

    #[test]
    fn probes_overtake_only_when_allowed_and_samples_as_little_as_possible() {
        for (safe, has_series, may_overtake, expected) in [
            (&[0, 4][..], true, true, Some(4)),
            (&[], true, false, None),
            (&[], true, true, Some(0)),
            (&[], false, true, Some(9)),
        ] {
            let chosen =
                BackendProber::default().choose(&queue(10, safe), has_series, may_overtake);
            assert_eq!(
                chosen.map(|chosen| chosen.id.1),
                expected,
                "{safe:?} {has_series}"
            );
        }
    }

    #[test]
    fn run_of_poison_in_one_series_does_not_make_probes_skip_samples_of_another() {
        let mut all = queue(20, &[]);
        for (depth, candidate) in (1..).zip(&mut all[12..]) {
            candidate.overtakes = depth;
        }
        let mut prober = BackendProber::default();
        let first = prober.choose(&all, true, true).unwrap();
        prober.tried.insert(first.id);
        assert_eq!(prober.choose(&all, true, true).unwrap().id.1, 12);
    }
}
