//! Chooses the queued data that can serve as probes.
//!
//! A probe that succeeds because an outage has just ended must not make older data undeliverable.
//! Only a probe that [overtakes](ProbeKind::Overtaking) can, so it is the last resort.

use std::{
    collections::{HashSet, VecDeque},
    ops::Range,
    time::Duration,
};

use protos::Signal;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    batch::log_times::read_timestamps,
    delivery::{
        PayloadFormat,
        consumer::{
            attempt::progress::RequestProgress,
            window::{
                merged_request::{MergedRequest, items_within},
                order::LEAD_MAX,
            },
        },
    },
};

/// The records at the front of the queue, from which single items may be taken, and which may
/// overtake older data whatever their timestamps.
pub(super) const FRONT_RECORDS: usize = 8;

/// These limit the memory of a failing queue to a few megabytes.
const CANDIDATES_MAX: usize = 1024;
const ORIGINS_MAX: usize = 100_000;

/// What a probe can show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeKind {
    /// A record that shares no origin with older ones shows that only some clients fail.
    OtherClient,
    /// One item shows that only a part of a record fails.
    Item,
    /// A record that overtakes older data of its origins shows that only some records fail.
    Overtaking,
}

/// Data that can serve as a probe.
#[derive(Clone, Debug)]
pub(super) struct ProbeCandidate {
    pub(super) record: wal::Position,
    /// The items, counted from the start of the record.
    pub(super) items: Range<u64>,
    /// The uncompressed size of the request that must be read to send them.
    pub(super) request_bytes: u64,
    /// Whether the backend could reject older pending data as too old once it has these items.
    pub(super) is_far_ahead: bool,
}

/// The candidates in the part of a queue that has been scanned, oldest first. They are tried in turn,
/// because data that has failed may succeed later.
#[derive(Debug, Default)]
pub(super) struct ProbeCandidates {
    other_clients: VecDeque<ProbeCandidate>,
    items: VecDeque<ProbeCandidate>,
    overtaking: VecDeque<ProbeCandidate>,
    /// The order keys and the oldest timestamp of the pending items.
    origins: HashSet<u64>,
    oldest: Option<Duration>,
    /// The records with pending items, and the number of the next one to add to `overtaking`.
    records: usize,
    next_overtaking: usize,
    scan_position: wal::Position,
}

impl ProbeCandidates {
    /// The position at which the scan continues, unless it has found enough.
    pub(super) fn scan_position(&self) -> Option<wal::Position> {
        let has_room =
            self.origins.len() < ORIGINS_MAX && self.other_clients.len() < CANDIDATES_MAX;
        has_room.then_some(self.scan_position)
    }

    /// The number of candidates of a kind.
    pub(super) fn count(&mut self, kind: ProbeKind) -> usize {
        self.list(kind).len()
    }

    /// The candidate of a kind whose turn it is.
    pub(super) fn next(&mut self, kind: ProbeKind) -> Option<ProbeCandidate> {
        let list = self.list(kind);
        let candidate = list.pop_front()?;
        list.push_back(candidate.clone());
        Some(candidate)
    }

    /// Gives the turn to the oldest candidate of a kind.
    pub(super) fn rewind(&mut self, kind: ProbeKind) {
        let list = self.list(kind).make_contiguous();
        list.sort_by_key(|candidate| candidate.record);
    }

    fn list(&mut self, kind: ProbeKind) -> &mut VecDeque<ProbeCandidate> {
        match kind {
            ProbeKind::OtherClient => &mut self.other_clients,
            ProbeKind::Item => &mut self.items,
            ProbeKind::Overtaking => &mut self.overtaking,
        }
    }

    /// Adds the candidates of the next request. Newer data passes a queue that `is_parked` anyway, so
    /// its probes need not be near the front.
    pub(super) fn scan(
        &mut self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        is_parked: bool,
    ) {
        let format = request.payload_format;
        let order = request.ensure_order(progress);
        let key_of = |item: &u64| format.order_key(order.origin_of(*item));
        let timestamps = item_timestamps(request);
        let time_of = |item: &u64| timestamps.get(*item as usize).copied().flatten();

        // Later items must not pass those that are about to be parked.
        for (sub, _) in progress.parking() {
            self.origins
                .extend(order.items(&sub.range).iter().map(key_of));
        }
        let pending = progress.pending().flat_map(|sub| order.items(&sub.range));
        let mut pending: Vec<u64> = pending.copied().collect();
        pending.sort_unstable();
        // The retry tests these items, so a probe of exactly them would add nothing.
        let retried = progress.pending().next().filter(|_| self.records == 0);
        let retried = retried.map_or(&[][..], |sub| order.items(&sub.range));

        for (record, span) in request.positions() {
            let items = items_within(&pending, &span);
            if items.is_empty() {
                continue;
            }
            self.records += 1;
            let oldest = items.iter().filter_map(time_of).chain(self.oldest).min();
            self.oldest = oldest;
            let is_near = |item: &u64| time_of(item) <= oldest.map(|oldest| oldest + LEAD_MAX);
            // A sample that is far ahead makes the backlog of every series too old, and a line that of
            // its own stream.
            let may_lead = |item: &u64| is_parked || !format.has_series() || is_near(item);
            let is_front = self.records <= FRONT_RECORDS;

            let is_other_client = items
                .iter()
                .all(|item| !self.origins.contains(&key_of(item)));
            // Each failed probe of several profiles could store the valid ones once more.
            let end = if format.adds_duplicates() {
                items[0] + 1
            } else {
                span.end
            };
            let whole = ProbeCandidate {
                record,
                items: 0..end - span.start,
                request_bytes: request.plain_bytes(),
                is_far_ahead: !is_parked && !is_other_client && !items.iter().all(is_near),
            };
            // Without the exception for the front, samples that fail for their age would block the rest.
            let may_overtake =
                is_front || self.overtaking.len() < CANDIDATES_MAX && items.iter().all(is_near);
            let is_harmless = is_other_client && items.iter().all(may_lead);
            let is_new = items != retried;
            if is_new && is_harmless {
                self.other_clients.push_back(whole);
            } else if is_new && may_overtake && self.records >= self.next_overtaking {
                // The gaps grow, so that a long run of bad records takes few probes to pass. Samples
                // in a gap would be out of order afterwards.
                if !format.has_series() {
                    self.next_overtaking = self.records + self.records / FRONT_RECORDS + 1;
                }
                self.overtaking.push_back(whole);
            }

            // Every parked record may have a bad item, so that only single items can pass an older one.
            let may_reorder = if is_parked {
                !format.has_series()
            } else {
                is_front && !format.is_ordered()
            };
            // The failed shard of a Loki request can fill the front with the lines of one stream.
            let has_items =
                is_front || is_parked || is_other_client || format == PayloadFormat::Loki;
            let mut single_items = Vec::new();
            for item in items {
                let is_oldest = self.origins.insert(key_of(item));
                let may_pass = may_reorder && is_near(item);
                if items.len() > 1 && has_items && (is_oldest || may_pass) && may_lead(item) {
                    single_items.push(item - span.start);
                }
            }
            // Neighbouring items tend to fail alike.
            single_items.sort_by_key(|item| xxh3_64(&item.to_le_bytes()));
            single_items.truncate(CANDIDATES_MAX / FRONT_RECORDS);
            single_items.truncate(CANDIDATES_MAX - self.items.len());
            let mut single_items = single_items.into_iter().map(|item| ProbeCandidate {
                record,
                items: item..item + 1,
                request_bytes: request.plain_bytes(),
                is_far_ahead: false,
            });
            // All items of the first record may be bad, so the others need not wait for each of them.
            if is_front
                && !is_parked
                && let Some(item) = single_items.next()
            {
                self.items.push_front(item);
            }
            self.items.extend(single_items);
        }
        self.scan_position = wal::Position::from_sequence(request.first_position().sequence() + 1);
    }
}

/// The timestamps of a request's samples or lines by item number, as times since the Unix epoch.
fn item_timestamps(request: &MergedRequest) -> Vec<Option<Duration>> {
    let samples = request.samples().iter();
    let samples = samples.map(|sample| Some(Duration::from_millis(sample.time.max(0) as u64)));
    let lines = line_timestamps(request).into_iter();
    let lines = lines.map(|time| time.map(Duration::from_nanos));
    samples.chain(lines).collect()
}

/// The timestamps of a request's lines by item number, in Unix nanoseconds. Empty for other signals.
fn line_timestamps(request: &MergedRequest) -> Vec<Option<u64>> {
    let mut timestamps = Vec::new();
    if request.payload_format.signal() != Signal::Logs {
        return timestamps;
    }

    for (record, span) in request.spans() {
        let body = record.plain().unwrap_or_default();
        let is_loki = request.payload_format == PayloadFormat::Loki;
        read_timestamps(is_loki, &body, &mut timestamps);
        timestamps.resize(span.end as usize, None);
    }
    timestamps
}
