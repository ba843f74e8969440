//! Infers start times for cumulative metrics that lack them.

use super::point::{ParsedPoint, START, copy_without};
use super::point_value::PointValue;
use super::{
    CUMULATIVE, Converted, ExpiringState, PointOutcome, TOO_MANY_SERIES, charge_series, convert,
    follows_clock_error, is_total, series_bytes,
};
use crate::StateCharge;
use crate::field::write_fixed64;
use crate::metric::{DataPoint, Metric, MetricKind};
use crate::series_map::SeriesMap;

/// A reset is assumed to have happened this many nanoseconds before the point that reveals it.
const BEFORE: u64 = 1_000_000;

/// How to choose the start time of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartTimePolicy {
    /// The time of its first point.
    AtFirst,
    /// The time of its first point, which is dropped and subtracted from later points.
    BehindFirst,
    /// This time, in Unix nanoseconds.
    At(u64),
}

/// The start time of each series.
#[derive(Debug, Default)]
pub struct StartTimes {
    series: SeriesMap<Box<SeriesStart>>,
    charge: StateCharge,
}

#[derive(Debug)]
struct SeriesStart {
    /// The memory that is charged for the series.
    bytes: usize,
    start: u64,
    /// The first point's value, if it is subtracted from later points.
    first: Option<PointValue>,
    /// The last point and its time.
    last: PointValue,
    time: u64,
    /// When the last point was received.
    seen: u64,
}

impl ExpiringState for StartTimes {
    fn forget(&mut self, before: u64) {
        self.series.retain_states(|series| series.seen >= before);
        self.charge
            .set(self.series.values().map(|series| series.bytes).sum());
    }

    fn is_empty(&self) -> bool {
        self.series.is_empty()
    }
}

impl StartTimes {
    /// The memory of all series. A series that does not fit is not tracked.
    pub fn charge(&mut self) -> &mut StateCharge {
        &mut self.charge
    }

    /// Sets the start time of points that lack one. Times are in Unix nanoseconds. The body must
    /// have passed [`check`](crate::check()).
    pub fn convert(&mut self, body: &[u8], begin: StartTimePolicy, now: u64) -> Converted {
        // Subtracting the first point would falsify a non-monotonic sum.
        let keeps_values = begin != StartTimePolicy::BehindFirst;
        let counts = |metric: Metric<'_>| {
            metric.kind() == Some(MetricKind::Summary)
                || is_total(metric)
                || keeps_values && metric.temporality() == CUMULATIVE
        };
        convert(body, None, counts, |point, series| {
            self.point(point, series, begin, now)
        })
    }

    fn point(
        &mut self,
        parsed: ParsedPoint<'_>,
        series: &[u8],
        begin: StartTimePolicy,
        now: u64,
    ) -> PointOutcome {
        let ParsedPoint {
            encoded: point,
            start,
            time,
            has_value,
            ..
        } = parsed;
        // A start time equal to the timestamp means unknown.
        if start != 0 && start != time {
            return PointOutcome::Kept;
        }
        if !has_value {
            let known = self.series.get(series);
            let known = known.filter(|known| known.start < time);
            return known.map_or(PointOutcome::Kept, |known| started(point, known.start));
        }
        let Some(total) = parsed.read_value() else {
            return PointOutcome::Kept;
        };
        let existing = self.series.find(series);
        let charged = existing.as_ref().map(|known| known.bytes);
        let needed = series_bytes::<SeriesStart>(series, &total);
        let Some(bytes) = charge_series(&mut self.charge, charged, needed) else {
            return match begin {
                StartTimePolicy::BehindFirst => PointOutcome::Dropped(TOO_MANY_SERIES),
                StartTimePolicy::AtFirst | StartTimePolicy::At(_) => PointOutcome::Kept,
            };
        };
        match existing {
            Some(known) => {
                if follows_clock_error(known.time, time, now) {
                    known.time = time.saturating_sub(BEFORE);
                    known.start = known.start.min(known.time);
                }
                known.seen = now;
                known.bytes = bytes;
                known.update(&total, time);
                known.outcome(point, &total, time)
            }
            None => {
                let start = match begin {
                    StartTimePolicy::At(start) => start.min(time),
                    StartTimePolicy::AtFirst | StartTimePolicy::BehindFirst => time,
                };
                let known = self.series.find_or_insert(series, || {
                    Box::new(SeriesStart {
                        bytes,
                        start,
                        first: (begin == StartTimePolicy::BehindFirst).then(|| total.clone()),
                        last: total.clone(),
                        time,
                        seen: now,
                    })
                });
                known.outcome(point, &total, time)
            }
        }
    }
}

impl SeriesStart {
    /// Records a newer point and detects resets.
    fn update(&mut self, total: &PointValue, time: u64) {
        if time <= self.time {
            return;
        }
        if total.since(&self.last).is_err() {
            self.start = time.saturating_sub(BEFORE);
            self.first = None;
        }
        self.last = total.clone();
        self.time = time;
    }

    fn outcome(&self, point: DataPoint<'_>, total: &PointValue, time: u64) -> PointOutcome {
        match &self.first {
            // This may be a retry of the first point.
            Some(_) if time <= self.start => PointOutcome::Dropped("initial"),
            Some(first) => match total.since(first) {
                Ok(amount) => PointOutcome::Changed(amount.write(point, self.start)),
                Err(_) => PointOutcome::Dropped("reset"),
            },
            None if time < self.start => PointOutcome::Kept,
            None => started(point, self.start),
        }
    }
}

/// Returns the point with a new start time.
fn started(point: DataPoint<'_>, start: u64) -> PointOutcome {
    let mut out = copy_without(point.bytes(), &[START]);
    write_fixed64(&mut out, START, start);
    PointOutcome::Changed(out)
}
