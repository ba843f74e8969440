//! Converts cumulative metrics to deltas.

use hashbrown::{HashMap, HashSet};
use prost::{DecodeError, Message};

use super::point::{ParsedPoint, START, copy_without};
use super::point_value::{Discontinuity, PointValue};
use super::transfer::{EncodedSeries, EncodedState, KeyedSeries, MovableState, select_series};
use super::undo_log::UndoLog;
use super::{
    Converted, DELTA, ExpiringState, PointOutcome, TOO_MANY_SERIES, UndoableState, charge_series,
    convert, follows_clock_error, is_total, series_bytes,
};
use crate::StateCharge;
use crate::field::write_fixed64;
use crate::metric::{DataPoint, Metric, MetricKind};
use crate::series_map::SeriesMap;

/// How to handle the first point of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstPointPolicy {
    /// Keep it if the series started after this time, in Unix nanoseconds, so that it cannot have
    /// been counted before.
    Since(u64),
    /// Keep it.
    Kept,
    /// Drop it and use it only as the baseline.
    Dropped,
}

/// The cumulative value already sent for each series.
#[derive(Debug, Default)]
pub struct DeltaState {
    series: SeriesMap<Box<SentTotal>>,
    charge: StateCharge,
    /// The ring key of the current request.
    ring_key: Option<u64>,
    /// The time of [`FirstPointPolicy::Since`] for each ring key, which moves with its series.
    tracked_since: HashMap<u64, u64>,
    /// Another node may have continued the series whose last point is older than this.
    stale_before: u64,
    /// See [`DeltaState::set_time`].
    now: u64,
}

#[derive(Debug)]
struct SentTotal {
    ring_key: Option<u64>,
    /// The memory that is charged for the series.
    bytes: usize,
    /// Time of the last point.
    time: u64,
    total: PointValue,
}

/// The deltas that a request carries, to be undone if it is not accepted.
#[derive(Debug, Default)]
pub struct SentDeltas(UndoLog<SentDelta>);

#[derive(Debug)]
struct SentDelta {
    amount: PointValue,
    /// Times of the previous point and of this one.
    times: (u64, u64),
}

impl ExpiringState for DeltaState {
    fn forget(&mut self, before: u64) {
        self.retain(|sent| sent.time >= before);
    }

    fn is_empty(&self) -> bool {
        self.series.is_empty()
    }
}

impl UndoableState for DeltaState {
    type Parts = SentDeltas;

    /// The deltas of a refused request are added to the next points.
    fn take_back(&mut self, parts: SentDeltas) {
        parts.0.undo(&mut self.series, |sent, delta| {
            let (before, time) = delta.times;
            sent.total.without(&delta.amount);
            if sent.time == time {
                sent.time = before;
            }
        });
    }
}

impl MovableState for DeltaState {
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
        let tracked_since = self.tracked_since.get(&series.ring_key).copied();
        let exported = EncodedSeries {
            latest: state.time,
            charged_bytes: state.bytes as u64,
            tracked_since: tracked_since.filter(|_| series.is_last_of_key),
            ..EncodedSeries::new(series, &state.total)
        };
        exported.append_to(encoded);
    }

    fn remove(&mut self, series: &[KeyedSeries]) {
        for last in series.iter().filter(|series| series.is_last_of_key) {
            self.tracked_since.remove(&last.ring_key);
        }

        let removed = series
            .iter()
            .filter_map(|series| self.series.swap_remove(&series.identity));
        self.charge
            .replace(removed.map(|state| state.bytes).sum(), 0);
    }

    fn import(&mut self, encoded: &[u8]) -> Result<(), DecodeError> {
        for series in EncodedState::decode(encoded)?.series {
            if let Some(imported) = series.tracked_since {
                let since = self.tracked_since.entry(series.ring_key).or_default();
                *since = imported.max(*since);
            }

            let local = self.series.get(&*series.identity);
            let is_newer = |local: u64| {
                follows_clock_error(series.latest, local, self.now)
                    || local > series.latest && !follows_clock_error(local, series.latest, self.now)
            };
            if local.is_some_and(|local| is_newer(local.time)) {
                continue;
            }
            let Some(total) = PointValue::decode(&series.total) else {
                continue;
            };

            let state = SentTotal {
                ring_key: Some(series.ring_key),
                bytes: series.charged_bytes as usize,
                time: series.latest,
                total,
            };
            self.charge
                .replace(local.map_or(0, |local| local.bytes), state.bytes);
            self.series.insert(series.identity.into(), Box::new(state));
        }
        Ok(())
    }

    fn forget_unkeyed(&mut self, before: u64) {
        self.stale_before = before;
        self.retain(|sent| sent.ring_key.is_some() || sent.time >= before);
    }
}

impl DeltaState {
    /// The memory of all series. A series that does not fit is not tracked.
    pub fn charge(&mut self) -> &mut StateCharge {
        &mut self.charge
    }

    /// Sets the current time in Unix nanoseconds, so that a series continues after a point from the
    /// far future.
    pub fn set_time(&mut self, now: u64) {
        self.now = now;
    }

    /// Removes the ring keys of all series, because their state may be stale and must not move.
    pub fn clear_ring_keys(&mut self) {
        self.tracked_since.clear();
        for sent in self.series.values_mut() {
            sent.ring_key = None;
        }
    }

    /// Converts the `chosen` monotonic cumulative metrics. The body must have passed
    /// [`check`](crate::check()).
    pub fn convert(
        &mut self,
        body: &[u8],
        first: FirstPointPolicy,
        chosen: impl Fn(Metric<'_>) -> bool,
    ) -> (Converted, SentDeltas) {
        let mut parts = SentDeltas(UndoLog::for_request(body));
        let mut key = Vec::new();
        let chosen = |metric: Metric<'_>| is_total(metric) && chosen(metric);
        let converted = convert(body, Some(DELTA), chosen, |point, series| {
            series.clone_into(&mut key);
            self.point(point, &mut key, first, &mut parts)
        });
        (converted, parts)
    }

    fn retain(&mut self, is_kept: impl Fn(&SentTotal) -> bool) {
        self.series.retain_states(|sent| is_kept(sent));
        self.charge
            .set(self.series.values().map(|series| series.bytes).sum());

        let ring_keys: HashSet<_> = self
            .series
            .values()
            .filter_map(|sent| sent.ring_key)
            .collect();
        self.tracked_since.retain(|key, _| ring_keys.contains(key));
    }

    fn point(
        &mut self,
        parsed: ParsedPoint<'_>,
        key: &mut Vec<u8>,
        first: FirstPointPolicy,
        parts: &mut SentDeltas,
    ) -> PointOutcome {
        let ParsedPoint {
            encoded: point,
            start,
            time,
            has_value,
            ..
        } = parsed;
        if !has_value {
            return PointOutcome::Dropped("no_value");
        }
        let Some(mut total) = parsed.read_value() else {
            return PointOutcome::Kept;
        };

        // A new start time or value type makes a new series.
        write_fixed64(key, 3, start);
        key.push(u8::from(matches!(total, PointValue::Int(_))));
        let key = key.as_slice();
        let mut known = self.series.find(key);
        if let Some(sent) = known.as_mut().filter(|sent| time < sent.time) {
            // A lower value may be a retry from before the error.
            if !follows_clock_error(sent.time, time, self.now) || total.since(&sent.total).is_err()
            {
                return PointOutcome::Dropped("older");
            }
            sent.time = time.saturating_sub(1);
        }
        // A caller that persists the totals holds copies of each point while it compacts them. The
        // rounding leaves space for exemplars, which vary.
        let copies = 3 * point.bytes().len().next_multiple_of(256);
        let needed = series_bytes::<SentTotal>(key, &total) + copies;
        let Some(bytes) = charge_series(
            &mut self.charge,
            known.as_ref().map(|sent| sent.bytes),
            needed,
        ) else {
            return PointOutcome::Dropped(TOO_MANY_SERIES);
        };
        let ring_key = self.ring_key;
        let baseline = |total| SentTotal {
            ring_key,
            bytes,
            time,
            total,
        };
        let (before, outcome, amount) = match known {
            None => {
                let counts = match first {
                    FirstPointPolicy::Since(begin) => {
                        let of_key =
                            ring_key.map(|key| *self.tracked_since.entry(key).or_insert(begin));
                        start >= of_key.unwrap_or(begin) && time != start
                    }
                    FirstPointPolicy::Kept => true,
                    FirstPointPolicy::Dropped => false,
                };
                if !counts {
                    self.series.insert(key.into(), Box::new(baseline(total)));
                    return PointOutcome::Dropped("initial");
                }
                // The Collector reports a start time only if the policy has checked it.
                let start = if first == FirstPointPolicy::Kept {
                    0
                } else {
                    start
                };
                self.series
                    .insert(key.into(), Box::new(baseline(total.clone())));
                (
                    start,
                    PointOutcome::Changed(first_delta(point, start)),
                    total,
                )
            }
            // The baseline followed its old key, so another node may have counted the increase.
            Some(sent)
                if sent.time < self.stale_before
                    && sent
                        .ring_key
                        .zip(ring_key)
                        .is_some_and(|(old, new)| old != new) =>
            {
                **sent = baseline(total);
                return PointOutcome::Dropped("initial");
            }
            Some(sent) => match total.since(&sent.total) {
                Ok(mut amount) => {
                    amount.clear_unknown_sum(&sent.total);
                    total.inherit_sum(&sent.total);
                    let before = sent.time;
                    **sent = baseline(total);
                    (before, parsed.replace_value(&amount, before), amount)
                }
                Err(why) => {
                    **sent = baseline(total);
                    return PointOutcome::Dropped(match why {
                        Discontinuity::Reset => "reset",
                        Discontinuity::Buckets => "bucket_mismatch",
                    });
                }
            },
        };

        parts.0.push(
            key,
            SentDelta {
                amount,
                times: (before, time),
            },
        );
        outcome
    }
}

/// Encodes the first point of a series as a delta. Like later deltas, it has no minimum or maximum.
fn first_delta(point: DataPoint<'_>, start: u64) -> Vec<u8> {
    let removed: &[u32] = match point.kind() {
        MetricKind::Histogram => &[START, 11, 12],
        MetricKind::ExponentialHistogram => &[START, 12, 13],
        _ => &[START],
    };
    let mut out = copy_without(point.bytes(), removed);
    write_fixed64(&mut out, START, start);
    out
}
