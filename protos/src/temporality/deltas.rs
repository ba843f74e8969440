//! Converts cumulative metrics to deltas.

use std::collections::HashMap;

use super::point_value::{Discontinuity, PointValue};
use super::{
    Converted, DELTA, ExpiringState, NO_VALUE, PointOutcome, TOO_MANY_SERIES, UndoableState,
    charge_series, convert, is_total, series_bytes,
};
use crate::StateCharge;
use crate::field::write_fixed64;
use crate::latest::Identity;
use crate::metric::{DataPoint, Metric, MetricKind};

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
    series: HashMap<Identity, Box<SentTotal>>,
    charge: StateCharge,
}

#[derive(Debug)]
struct SentTotal {
    /// The memory that is charged for the series.
    bytes: usize,
    /// Time of the last point.
    time: u64,
    total: PointValue,
}

/// The deltas that a request carries, to be undone if it is not accepted.
#[derive(Debug, Default)]
pub struct SentDeltas(Vec<SentDelta>);

#[derive(Debug)]
struct SentDelta {
    series: Identity,
    amount: PointValue,
    /// Times of the previous point and of this one.
    times: (u64, u64),
}

impl ExpiringState for DeltaState {
    fn forget(&mut self, before: u64) {
        self.series.retain(|_, sent| sent.time >= before);
        self.series.shrink_to(2 * self.series.len());
        self.charge
            .set(self.series.values().map(|series| series.bytes).sum());
    }

    fn is_empty(&self) -> bool {
        self.series.is_empty()
    }
}

impl UndoableState for DeltaState {
    type Parts = SentDeltas;

    /// The deltas of a refused request are added to the next points.
    fn take_back(&mut self, parts: SentDeltas) {
        for SentDelta {
            series,
            amount,
            times: (before, time),
        } in parts.0
        {
            if let Some(sent) = self.series.get_mut(&series) {
                sent.total.without(&amount);
                if sent.time == time {
                    sent.time = before;
                }
            }
        }
    }
}

impl DeltaState {
    /// The memory of all series. A series that does not fit is not tracked.
    pub fn charge(&mut self) -> &mut StateCharge {
        &mut self.charge
    }

    /// Converts the `chosen` monotonic cumulative metrics. The body must have passed
    /// [`check`](crate::check()).
    pub fn convert(
        &mut self,
        body: &[u8],
        first: FirstPointPolicy,
        chosen: impl Fn(Metric<'_>) -> bool,
    ) -> (Converted, SentDeltas) {
        let mut parts = SentDeltas::default();
        let chosen = |metric: Metric<'_>| is_total(metric) && chosen(metric);
        let converted = convert(body, Some(DELTA), chosen, |point, series| {
            self.point(point, series, first, &mut parts)
        });
        (converted, parts)
    }

    fn point(
        &mut self,
        point: DataPoint<'_>,
        series: Vec<u8>,
        first: FirstPointPolicy,
        parts: &mut SentDeltas,
    ) -> PointOutcome {
        if point.flags() & NO_VALUE != 0 {
            return PointOutcome::Dropped("no_value");
        }
        let Some(mut total) = PointValue::read(point).filter(|total| !total.is_nan()) else {
            return PointOutcome::Kept;
        };
        let (start, time) = (point.start_time_unix_nano(), point.time_unix_nano());
        let series = series_key(series, point, &total);
        let known = self.series.get(&series);
        if known.is_some_and(|sent| time < sent.time) {
            return PointOutcome::Dropped("older");
        }
        // A caller that persists the totals holds copies of each point while it compacts them. The
        // rounding leaves space for exemplars, which vary.
        let copies = 3 * point.bytes().len().next_multiple_of(256);
        let needed = series_bytes::<SentTotal>(&series, &total) + copies;
        let Some(bytes) = charge_series(&mut self.charge, known.map(|sent| sent.bytes), needed)
        else {
            return PointOutcome::Dropped(TOO_MANY_SERIES);
        };
        let (before, changed, amount) = match known {
            None => {
                let counts = match first {
                    FirstPointPolicy::Since(begin) => start >= begin && time != start,
                    FirstPointPolicy::Kept => true,
                    FirstPointPolicy::Dropped => false,
                };
                if !counts {
                    self.series
                        .insert(series, Box::new(SentTotal { bytes, time, total }));
                    return PointOutcome::Dropped("initial");
                }
                // The Collector reports a start time only if the policy has checked it.
                let start = if first == FirstPointPolicy::Kept {
                    0
                } else {
                    start
                };
                (start, first_delta(point, start), total.clone())
            }
            Some(sent) => match total.since(&sent.total) {
                Ok(amount) => {
                    total.inherit_sum(&sent.total);
                    (sent.time, amount.write(point, sent.time), amount)
                }
                Err(why) => {
                    self.series
                        .insert(series, Box::new(SentTotal { bytes, time, total }));
                    return PointOutcome::Dropped(match why {
                        Discontinuity::Reset => "reset",
                        Discontinuity::Buckets => "bucket_mismatch",
                    });
                }
            },
        };

        self.series
            .insert(series.clone(), Box::new(SentTotal { bytes, time, total }));
        parts.0.push(SentDelta {
            series,
            amount,
            times: (before, time),
        });
        PointOutcome::Changed(changed)
    }
}

/// A new start time or value type makes a new series.
fn series_key(mut series: Vec<u8>, point: DataPoint<'_>, total: &PointValue) -> Identity {
    write_fixed64(&mut series, 3, point.start_time_unix_nano());
    series.push(u8::from(matches!(total, PointValue::Int(_))));
    series.into()
}

/// Encodes the first point of a series as a delta. Like later deltas, it has no minimum or maximum.
fn first_delta(point: DataPoint<'_>, start: u64) -> Vec<u8> {
    const START: u32 = 2;
    let removed: &[u32] = match point.kind() {
        MetricKind::Histogram => &[START, 11, 12],
        MetricKind::ExponentialHistogram => &[START, 12, 13],
        _ => &[START],
    };
    let rest = point
        .fields()
        .filter(|field| !removed.contains(&field.number));
    let mut out: Vec<u8> = rest.flat_map(|field| field.raw).copied().collect();
    write_fixed64(&mut out, START, start);
    out
}
