//! Converts cumulative metrics to deltas.

use std::collections::HashMap;

use super::point_value::{Discontinuity, PointValue};
use super::{
    Converted, DELTA, ExpiringState, NO_VALUE, PointOutcome, UndoableState, convert, is_total,
};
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
    series: HashMap<Identity, SentTotal>,
}

#[derive(Debug)]
struct SentTotal {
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
        mut series: Vec<u8>,
        first: FirstPointPolicy,
        parts: &mut SentDeltas,
    ) -> PointOutcome {
        if point.flags() & NO_VALUE != 0 {
            return PointOutcome::Dropped("no_value");
        }
        let Some(total) = PointValue::read(point).filter(|total| !total.is_nan()) else {
            return PointOutcome::Kept;
        };
        let (start, time) = (point.start_time_unix_nano(), point.time_unix_nano());
        // A new start time makes a new series.
        write_fixed64(&mut series, 3, start);
        series.push(u8::from(matches!(total, PointValue::Int(_))));
        let series: Identity = series.into();
        let (before, changed, amount) = match self.series.get(&series) {
            None => {
                let counts = match first {
                    FirstPointPolicy::Since(begin) => start >= begin && time != start,
                    FirstPointPolicy::Kept => true,
                    FirstPointPolicy::Dropped => false,
                };
                if !counts {
                    self.series.insert(series, SentTotal { time, total });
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
            Some(sent) if time < sent.time => return PointOutcome::Dropped("older"),
            Some(sent) => match total.since(&sent.total) {
                Ok(amount) => (sent.time, amount.write(point, sent.time), amount),
                Err(why) => {
                    self.series.insert(series, SentTotal { time, total });
                    return PointOutcome::Dropped(match why {
                        Discontinuity::Reset => "reset",
                        Discontinuity::Buckets => "bucket_mismatch",
                    });
                }
            },
        };

        self.series
            .insert(series.clone(), SentTotal { time, total });
        parts.0.push(SentDelta {
            series,
            amount,
            times: (before, time),
        });
        PointOutcome::Changed(changed)
    }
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
