//! Converts delta metrics to cumulative ones.

mod prometheus;

use prost::{DecodeError, Message};
use xxhash_rust::xxh3::xxh3_64;

use super::point::{ParsedPoint, TIME, copy_without};
use super::point_value::PointValue;
use super::transfer::{EncodedSeries, EncodedState, KeyedSeries, MovableState, select_series};
use super::undo_log::UndoLog;
use super::{
    CUMULATIVE, Converted, DELTA, ExpiringState, PointOutcome, TOO_MANY_SERIES, UndoableState,
    charge_series, convert, follows_clock_error, series_bytes,
};
use crate::StateCharge;
use crate::field::write_fixed64;
use crate::metric::{Metric, MetricKind};
use crate::series_map::SeriesMap;

/// Number of recent points per series that are checked for duplicates.
const KNOWN: usize = 8;

/// Nanoseconds by which an out-of-order total is moved past the previous one. Backends accept one
/// sample per millisecond.
const STEP: u64 = 1_000_000;

/// The running total of each series.
#[derive(Debug, Default)]
pub struct RunningTotals {
    series: SeriesMap<Box<SeriesTotal>>,
    charge: StateCharge,
    requires_order: bool,
    /// The ring key of the current request.
    ring_key: Option<u64>,
    /// The attribute of the series that start with a zero.
    zero_attribute: Option<&'static str>,
    /// See [`RunningTotals::set_source_hash`].
    source_hash: u64,
}

#[derive(Debug)]
struct SeriesTotal {
    ring_key: Option<u64>,
    /// The memory that is charged for the series.
    bytes: usize,
    /// The start time.
    start: u64,
    total: PointValue,
    /// The part of the total that came from refused requests. It is not added again on retry.
    refused: Option<PointValue>,
    /// The number of refused points that have not been retried. A retry is out of order, but valid.
    retries: usize,
    /// The time of the latest point.
    latest: u64,
    /// The time of the last total that was sent.
    sent: u64,
    /// Hashes of the most recent points.
    known: Vec<u64>,
    /// When the last point was received.
    seen: u64,
    /// Increases whenever the total changes or is sent.
    version: u32,
}

/// How the total after one delta is sent.
#[derive(Clone, Copy)]
struct SendRules {
    /// Identifies the delta in a retry.
    hash: u64,
    /// Whether a new total starts with a zero, regardless of its attributes.
    starts_with_zero: bool,
    /// Whether the request has a further delta for the series, whose total can replace this one.
    is_followed: bool,
    /// The latest timestamp that the total can get if the delta is out of order.
    time_max: u64,
}

/// How a delta has changed its total.
#[derive(Clone, Copy, PartialEq)]
enum Addition {
    Whole,
    /// The total already included refused deltas.
    Remainder,
    /// The delta has other buckets, and starts a new total.
    Restart,
}

/// The deltas that a request added, to be undone if it is refused.
#[derive(Debug, Default)]
pub struct AppliedDeltas(UndoLog<AppliedDelta>);

#[derive(Debug)]
struct AppliedDelta {
    amount: PointValue,
    hash: u64,
    /// The `sent` time before and after this point.
    sent: (u64, u64),
    /// The version after this point, if all of it was added.
    version: Option<u32>,
    /// The total's [`PointValue::sum`] before this point.
    previous_sum: Option<f64>,
}

impl ExpiringState for RunningTotals {
    fn forget(&mut self, before: u64) {
        self.retain(|series| series.seen >= before);
    }

    fn is_empty(&self) -> bool {
        self.series.is_empty()
    }
}

impl UndoableState for RunningTotals {
    type Parts = AppliedDeltas;

    /// Totals must not decrease, so refused deltas stay in them and are skipped on retry.
    fn take_back(&mut self, applied: AppliedDeltas) {
        applied.0.undo(&mut self.series, SeriesTotal::refuse);
    }

    fn discard_duplicate(&mut self, applied: AppliedDeltas) {
        applied.0.undo(&mut self.series, SeriesTotal::subtract);
    }
}

impl MovableState for RunningTotals {
    fn set_ring_key(&mut self, ring_key: Option<u64>) {
        self.ring_key = ring_key;
    }

    fn select_series(&self, is_selected: impl Fn(u64) -> bool) -> Vec<KeyedSeries> {
        let all = self.series.iter().map(|(id, state)| (id, state.ring_key));
        select_series(all, is_selected)
    }

    fn export(&self, series: &KeyedSeries, encoded: &mut Vec<u8>) {
        let Some(state) = self.series.get(&series.identity) else {
            return;
        };
        let refused = state.refused.as_ref().map(PointValue::encode);
        let exported = EncodedSeries {
            latest: state.latest,
            charged_bytes: state.bytes as u64,
            start: state.start,
            sent: state.sent,
            seen: state.seen,
            known: state.known.clone(),
            refused: refused.unwrap_or_default(),
            retries: state.retries as u64,
            ..EncodedSeries::new(series, &state.total)
        };
        exported.append_to(encoded);
    }

    fn remove(&mut self, series: &[KeyedSeries]) {
        let removed = series
            .iter()
            .filter_map(|series| self.series.swap_remove(&series.identity));
        self.charge
            .replace(removed.map(|state| state.bytes).sum(), 0);
    }

    fn import(&mut self, encoded: &[u8]) -> Result<(), DecodeError> {
        for series in EncodedState::decode(encoded)?.series {
            let local = self.series.get(&*series.identity);
            if local.is_some_and(|local| (local.latest, local.sent) >= (series.latest, series.sent))
            {
                continue;
            }
            let Some(total) = PointValue::decode(&series.total) else {
                continue;
            };

            let state = SeriesTotal {
                ring_key: Some(series.ring_key),
                bytes: series.charged_bytes as usize,
                start: series.start,
                total,
                refused: PointValue::decode(&series.refused),
                retries: series.retries as usize,
                latest: series.latest,
                sent: series.sent,
                known: series.known,
                seen: series.seen,
                version: 0,
            };
            self.charge
                .replace(local.map_or(0, |local| local.bytes), state.bytes);
            self.series.insert(series.identity.into(), Box::new(state));
        }
        Ok(())
    }

    fn forget_unkeyed(&mut self, before: u64) {
        self.retain(|series| series.ring_key.is_some() || series.seen >= before);
    }
}

impl RunningTotals {
    /// The memory of all series. A series that does not fit is not tracked.
    pub fn charge(&mut self) -> &mut StateCharge {
        &mut self.charge
    }

    /// Selects whether a point is dropped, as in the Collector, if it starts before its series or is
    /// not newer than the last point. By default, it is added.
    pub fn require_order(&mut self, requires_order: bool) {
        self.requires_order = requires_order;
    }

    /// Makes new series with this attribute start with a zero, one millisecond before their first
    /// point. Prometheus does not count the first value of a series as an increase.
    pub fn start_with_zero(&mut self, attribute: Option<&'static str>) {
        self.zero_attribute = attribute;
    }

    /// Identifies the data from which the following requests were derived, or is 0. Identical deltas
    /// are a retry only if their sources are identical too.
    pub fn set_source_hash(&mut self, hash: u64) {
        self.source_hash = hash;
    }

    /// Replaces each delta with the running total. At most `series_max` series are tracked. Times
    /// are in Unix nanoseconds. The body must have passed [`check`](crate::check()).
    pub fn convert(
        &mut self,
        body: &[u8],
        series_max: usize,
        now: u64,
    ) -> (Converted, AppliedDeltas) {
        let mut applied = AppliedDeltas(UndoLog::for_request(body));
        let is_delta = |metric: Metric<'_>| metric.temporality() == DELTA;
        let converted = convert(body, Some(CUMULATIVE), is_delta, |point, series| {
            let rules = SendRules {
                hash: xxh3_64(point.encoded.bytes()) ^ self.source_hash,
                starts_with_zero: false,
                is_followed: false,
                time_max: now,
            };
            self.point(point, series, rules, (series_max, now), &mut applied)
        });
        (converted, applied)
    }

    fn retain(&mut self, is_kept: impl Fn(&SeriesTotal) -> bool) {
        self.series.retain_states(|series| is_kept(series));
        self.charge
            .set(self.series.values().map(|series| series.bytes).sum());
    }

    fn point(
        &mut self,
        point: ParsedPoint<'_>,
        key: &[u8],
        rules: SendRules,
        (series_max, now): (usize, u64),
        applied: &mut AppliedDeltas,
    ) -> PointOutcome {
        let Some(amount) = point.read_value().filter(|_| point.has_value) else {
            let known = self.series.find(key);
            let total = known.and_then(|known| known.repeat_sum(point, now));
            return total.map_or(PointOutcome::Dropped("no_value"), PointOutcome::Changed);
        };

        let is_full = self.series.len() >= series_max;
        let existing = self.series.find(key);
        let is_new = existing.is_none();
        if is_new && is_full {
            return PointOutcome::Dropped(TOO_MANY_SERIES);
        }
        let charged = existing.as_ref().map(|series| series.bytes);
        let needed = series_bytes::<SeriesTotal>(key, &amount) + KNOWN * size_of::<u64>();
        let Some(bytes) = charge_series(&mut self.charge, charged, needed) else {
            return PointOutcome::Dropped(TOO_MANY_SERIES);
        };

        let series = match existing {
            Some(series) => series,
            None => self
                .series
                .find_or_insert(key, || Box::new(SeriesTotal::new(point, &amount))),
        };
        series.follow_corrected_clock(point, now);
        series.seen = now;
        series.bytes = bytes;
        series.ring_key = self.ring_key;

        let hash = rules.hash;
        if point.is_interval() && series.known.contains(&hash) {
            // A retry after a lost acknowledgement.
            return if point.time == series.latest {
                series.next_version();
                series.replace_point(point)
            } else {
                PointOutcome::Dropped("repeated")
            };
        }
        if !is_new && self.requires_order && !series.admit(point) {
            return PointOutcome::Dropped("out_of_order");
        }
        let (addition, previous_sum) = if is_new {
            (Addition::Whole, amount.sum().map(|_| 0.0))
        } else {
            let previous_sum = series.total.sum();
            let Some(addition) = series.add(point, &amount) else {
                return PointOutcome::Dropped("bucket_mismatch");
            };
            (addition, previous_sum)
        };
        series.next_version();
        let before = series.sent;
        let outcome = series.send(point, rules);
        applied.0.push(
            key,
            AppliedDelta {
                amount,
                hash,
                sent: (before, series.sent),
                version: (addition == Addition::Whole).then_some(series.version),
                previous_sum,
            },
        );
        let has_time_for_zero = before == 0
            || addition == Addition::Restart && series.sent.saturating_sub(before) >= 2 * STEP;
        let has_attribute = |name: &str| point.encoded.attributes().any(|it| it.key == name);
        if has_time_for_zero
            && (rules.starts_with_zero || self.zero_attribute.is_some_and(has_attribute))
            && let Some(zero) = series.start_at_zero(point)
        {
            return PointOutcome::AfterZero(zero, series.write(point, series.sent));
        }
        // The first point is its own total, and keeps its empty buckets as in the Collector.
        if is_new { PointOutcome::Kept } else { outcome }
    }
}

impl SeriesTotal {
    fn new(point: ParsedPoint<'_>, amount: &PointValue) -> Self {
        Self {
            ring_key: None,
            start: point.start,
            total: amount.clone(),
            refused: None,
            retries: 0,
            latest: 0,
            sent: 0,
            known: Vec::with_capacity(KNOWN),
            seen: 0,
            bytes: 0,
            version: 0,
        }
    }

    fn next_version(&mut self) {
        self.version = self.version.wrapping_add(1);
    }

    /// Continues the total at a point's time, if the previous points were from the far future.
    fn follow_corrected_clock(&mut self, point: ParsedPoint<'_>, now: u64) {
        if follows_clock_error(self.latest.max(self.sent), point.time, now) {
            self.latest = point.time.saturating_sub(1);
            self.sent = self.sent.min(self.latest);
            if self.start > point.time {
                self.start = point.start.min(point.time);
            }
        }
    }

    /// Whether a point is in order, or can be the retry of a refused one.
    fn admit(&mut self, point: ParsedPoint<'_>) -> bool {
        if point.start >= self.start && point.time > self.latest {
            return true;
        }
        let is_retry = self.retries > 0;
        self.retries -= usize::from(is_retry);
        is_retry
    }

    /// Adds a point. Returns `None` if its buckets do not match the total.
    fn add(&mut self, point: ParsedPoint<'_>, amount: &PointValue) -> Option<Addition> {
        if self.refused.is_none() && self.total.add_in_place(amount) {
            return Some(Addition::Whole);
        }

        let Some(more) = self.without_refused(amount) else {
            return Some(Addition::Remainder);
        };
        match self.total.with(&more) {
            Some(total) => {
                self.total = total;
                Some(Addition::Remainder)
            }
            // Newer points with different buckets reset the series.
            None if point.time > self.latest => {
                *self = Self {
                    ring_key: self.ring_key,
                    sent: self.sent,
                    seen: self.seen,
                    bytes: self.bytes,
                    version: self.version,
                    ..Self::new(point, amount)
                };
                Some(Addition::Restart)
            }
            None => None,
        }
    }

    /// Returns the total that replaces an added point.
    fn send(&mut self, point: ParsedPoint<'_>, rules: SendRules) -> PointOutcome {
        if self.known.len() == KNOWN {
            self.known.remove(0);
        }
        self.known.push(rules.hash);
        let time = point.time;
        self.latest = self.latest.max(time);
        if time > self.sent || self.sent == 0 {
            self.sent = time;
        } else if rules.is_followed {
            return PointOutcome::Merged;
        } else {
            // The point is out of order, so its own timestamp cannot be used.
            let next = self.sent.saturating_add(STEP);
            if next > rules.time_max {
                // No timestamp is left. The next total includes this delta.
                return PointOutcome::Dropped("late");
            }
            self.sent = next;
        }
        self.replace_point(point)
    }

    /// Replaces a point with the last total that was sent.
    #[inline]
    fn replace_point(&self, point: ParsedPoint<'_>) -> PointOutcome {
        if self.sent == point.time {
            point.replace_value(&self.total, self.start)
        } else {
            PointOutcome::Changed(self.write(point, self.sent))
        }
    }

    /// Returns the unchanged total for a sum's point that has no value, as the Collector does.
    fn repeat_sum(&mut self, point: ParsedPoint<'_>, now: u64) -> Option<Vec<u8>> {
        const FLAGS: u32 = 8;
        let time = point.time;
        if point.encoded.kind() != MetricKind::Sum || time <= self.sent {
            return None;
        }
        self.sent = time;
        self.seen = now;
        self.next_version();
        Some(copy_without(&self.write(point, time), &[FLAGS]))
    }

    /// Returns the part of a delta that is not already in the total.
    fn without_refused(&mut self, amount: &PointValue) -> Option<PointValue> {
        let Some(refused) = self.refused.take() else {
            return Some(amount.clone());
        };
        if let Ok(more) = amount.since(&refused) {
            return Some(more);
        }
        let left = refused.since(amount).ok();
        let is_in_total = left.is_some();
        self.refused = Some(left.unwrap_or(refused));
        (!is_in_total).then(|| amount.clone())
    }

    /// Removes a duplicate from the total. If another request has sent a total that includes it, the
    /// next deltas are reduced instead.
    fn subtract(&mut self, part: AppliedDelta) {
        if part.version != Some(self.version)
            || !self.total.undo_addition(&part.amount, part.previous_sum)
        {
            return self.refuse(part);
        }
        self.version = self.version.wrapping_sub(1);
        self.sent = part.sent.0;
        self.known.retain(|hash| *hash != part.hash);
    }

    fn refuse(&mut self, part: AppliedDelta) {
        self.retries += 1;
        self.refused = match &self.refused {
            None => Some(part.amount),
            Some(refused) => refused.with(&part.amount).or(Some(part.amount)),
        };
        self.known.retain(|hash| *hash != part.hash);
        let (before, sent) = part.sent;
        if self.sent == sent {
            self.sent = before;
        }
    }

    /// Encodes the zero that precedes the first point. The total starts no later than that.
    fn start_at_zero(&mut self, point: ParsedPoint<'_>) -> Option<Vec<u8>> {
        let time = point.time.checked_sub(STEP)?;
        let nothing = self.total.since(&self.total).ok()?;
        self.start = self.start.min(time);
        let zero = Self {
            start: self.start,
            ..Self::new(point, &nothing)
        };
        Some(zero.write(point, time))
    }

    /// Encodes `point` with the total as its value.
    fn write(&self, point: ParsedPoint<'_>, time: u64) -> Vec<u8> {
        let total = self.total.write(point.encoded, self.start);
        if time == point.time {
            return total;
        }
        let mut out = copy_without(&total, &[TIME]);
        write_fixed64(&mut out, TIME, time);
        out
    }
}
