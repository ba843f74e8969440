//! Chooses the items that can serve as probes.
//!
//! A probe that succeeds because an outage has just ended must not make older data undeliverable. A
//! sample therefore qualifies only as the oldest of its series, and a log line only if it is close to
//! the oldest of its stream.

use std::{
    collections::HashMap,
    time::{Duration, SystemTime},
};

use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use crate::delivery::{
    bisect::progress::RequestProgress,
    consumer::{log_times::line_timestamps, merged_request::MergedRequest},
    payload_format::PayloadFormat,
};

/// How far a probe may be ahead of pending data. Backends accept data that is up to an hour behind.
const LEAD_MAX: Duration = Duration::from_secs(30 * 60);

/// A later line may still pass this many lines that are known to fail. Otherwise one bad line would
/// stop a quiet stream permanently.
const FAILING_LINES_MAX: u64 = 16;

/// The candidates of one request that are not the oldest item of their origin.
const LATER_ITEMS_PER_REQUEST: usize = 4;

/// After this many probes, an item that has failed on its own is a candidate again. Only the first
/// failed request is retried, so nothing else would notice that a later one has recovered.
const RETEST_AFTER_PROBES: u64 = 64;

/// These limit the memory of a failing queue to a few megabytes.
const CANDIDATES_MAX: usize = 4096;
const ORIGINS_MAX: usize = 100_000;

/// How often a complete scan is repeated, because an item that has failed may succeed by now.
const RESCAN_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// An item that can serve as a probe.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProbeCandidate {
    /// The first record of its request, and its number counted from there.
    pub(super) request: wal::Position,
    pub(super) item: u64,
    /// The order key of its series, stream or resource.
    pub(super) origin: u64,
    /// Whether it is a line that would pass older lines of its stream.
    reorders: bool,
}

/// The untried candidates in the part of a queue that has been scanned.
#[derive(Debug, Default)]
pub(super) struct ProbeCandidates {
    untried: Vec<ProbeCandidate>,
    /// The oldest timestamp and the number of pending items of each origin.
    origins: HashMap<u64, (u64, u64)>,
    scan_position: wal::Position,
    scan_started: Option<Instant>,
    is_scan_interrupted: bool,
    oldest_accepted: Option<SystemTime>,
    popped: u64,
    /// The state of a generator that is the same in every run, so that a simulation is repeatable.
    random_state: u64,
}

impl ProbeCandidates {
    /// The position at which the scan continues.
    pub(super) fn resume_scan(&mut self) -> wal::Position {
        let is_complete = !std::mem::take(&mut self.is_scan_interrupted);
        let is_outdated = self
            .scan_started
            .is_none_or(|start| start.elapsed() >= RESCAN_INTERVAL);
        if is_complete && (is_outdated || self.untried.is_empty()) {
            *self = Self {
                scan_started: Some(Instant::now()),
                popped: self.popped,
                random_state: self.random_state,
                ..Self::default()
            };
        }
        self.scan_position
    }

    /// Records that the scan stopped before the end of the queue.
    pub(super) fn interrupt_scan(&mut self) {
        self.is_scan_interrupted = true;
    }

    /// Whether the scan may include a record that was accepted at this time. A sample that is far
    /// ahead makes the backlog of every series too old, unless newer samples are passing it anyway.
    pub(super) fn may_scan(
        &mut self,
        accepted: SystemTime,
        format: PayloadFormat,
        is_parked: bool,
    ) -> bool {
        let is_near = accepted <= *self.oldest_accepted.get_or_insert(accepted) + LEAD_MAX;
        let is_only_origin_failing = self.origins.len() <= 1;
        self.origins.len() < ORIGINS_MAX
            && (is_near || is_parked || is_only_origin_failing || !format.has_series())
    }

    /// Adds the candidates of the next request.
    pub(super) fn scan(
        &mut self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        is_parked: bool,
    ) {
        let format = request.payload_format;
        let order = request.ensure_order(progress, None);
        let timestamps = line_timestamps(request);
        let mut later_items = Vec::new();
        let mut oldest_items = Vec::new();
        let is_retried = self.origins.is_empty();

        // Later samples must not pass those that are about to be parked.
        for (sub, _) in progress.parking().iter().filter(|_| format.has_series()) {
            for origin in order.origins(&sub.range) {
                self.origins.entry(format.order_key(origin)).or_default().1 += 1;
            }
        }

        for sub in progress.pending() {
            let has_failed_alone = sub.items() == 1
                && (sub.retries > 0 || sub.failures > 0)
                && (is_retried || self.popped < RETEST_AFTER_PROBES);

            for item in order.items(&sub.range) {
                let origin = format.order_key(order.origin_of(item));
                let time = timestamps.get(item as usize).copied().unwrap_or_default();
                let failing_lines_max = match self.origins.len() {
                    _ if is_parked => FAILING_LINES_MAX,
                    1 => 1,
                    _ => 0,
                };
                let (oldest, older_items) = self.origins.entry(origin).or_insert((time, 0));
                *oldest = time.min(*oldest);

                let may_overtake = !format.has_series()
                    && (Duration::from_nanos(time - *oldest) <= LEAD_MAX
                        || *older_items <= failing_lines_max);
                let request = request.first_position();
                let candidate = ProbeCandidate {
                    request,
                    item,
                    origin,
                    reorders: format.is_ordered() && *older_items > 0,
                };
                if !has_failed_alone && *older_items == 0 {
                    oldest_items.push(candidate);
                } else if !has_failed_alone && may_overtake {
                    later_items.push(candidate);
                }
                *older_items += 1;
            }
        }

        for _ in 0..LATER_ITEMS_PER_REQUEST.min(later_items.len()) {
            let index = self.random_index(later_items.len());
            self.push(later_items.swap_remove(index));
        }
        for candidate in oldest_items {
            self.push(candidate);
        }
        self.scan_position = wal::Position::from_sequence(request.last().sequence() + 1);
    }

    /// Alternates between the newest candidate, which is furthest from the failing data, and an
    /// arbitrary one.
    pub(super) fn pop(&mut self, may_reorder: bool) -> Option<ProbeCandidate> {
        if !may_reorder {
            let index = self
                .untried
                .iter()
                .rposition(|candidate| !candidate.reorders)?;
            return Some(self.untried.remove(index));
        }

        let newest = self.untried.len().checked_sub(1)?;
        let index = if self.popped.is_multiple_of(2) {
            newest
        } else {
            self.random_index(newest + 1)
        };
        self.popped += 1;
        Some(self.untried.remove(index))
    }

    fn push(&mut self, candidate: ProbeCandidate) {
        if self.untried.len() >= CANDIDATES_MAX {
            let index = self.random_index(self.untried.len());
            self.untried.swap_remove(index);
        }
        self.untried.push(candidate);
    }

    fn random_index(&mut self, length: usize) -> usize {
        self.random_state = xxh3_64(&self.random_state.to_le_bytes());
        self.random_state as usize % length
    }
}
