//! Converts metrics between cumulative and delta temporality.

mod deltas;
mod point_value;
mod starts;
mod totals;
mod transfer;

use std::collections::BTreeMap;

pub use deltas::{DeltaState, FirstPointPolicy, SentDeltas};
pub use starts::{StartTimePolicy, StartTimes};
pub use totals::{AppliedDeltas, RunningTotals};
pub use transfer::{KeyedSeries, MovableState};

use crate::edit::edit;
use crate::field::{Fields, write_bytes, write_varint};
use crate::latest::{Identity, identity, metric_identity, sorted};
use crate::metric::{DataPoint, Metric, MetricKind, POINTS};
use crate::{Resource, Scope, Signal, StateCharge};

/// Field number and values of `aggregation_temporality`.
const TEMPORALITY: u32 = 2;
const DELTA: i32 = 1;
const CUMULATIVE: i32 = 2;

/// The "no recorded value" flag.
const NO_VALUE: u32 = 1;

/// Longer attributes are hashed, so that a limit on series also limits the memory of their keys.
const KEY_ATTRIBUTES_BYTES_MAX: usize = 256;

/// The drop reason for a point whose series exceeds a limit.
const TOO_MANY_SERIES: &str = "too_many_series";

/// Estimates the memory of a series in a hash table, which is less than half full after it has grown.
/// The values are boxed, so that empty slots and the copy of a growing table are small.
fn series_bytes<S>(key: &[u8], value: &point_value::PointValue) -> usize {
    3 * size_of::<(Identity, Box<S>)>() + size_of::<S>() + key.len() + 2 * value.heap_bytes()
}

/// Raises the charge for a series from `charged` to `needed` bytes, and returns its new size.
fn charge_series(charge: &mut StateCharge, charged: Option<usize>, needed: usize) -> Option<usize> {
    let charged = charged.unwrap_or_default();
    charge
        .grow(needed.saturating_sub(charged))
        .then_some(needed.max(charged))
}

/// Per-series state that can expire.
pub trait ExpiringState: Default {
    /// Evicts series last seen before `before`, in Unix nanoseconds.
    fn forget(&mut self, before: u64);

    /// Whether there are no series.
    fn is_empty(&self) -> bool;
}

/// State whose changes can be undone when a request is not accepted.
pub trait UndoableState: ExpiringState {
    /// The changes made by one request.
    type Parts: Default;

    /// Undoes the changes of a request that was not accepted.
    fn take_back(&mut self, parts: Self::Parts);
}

/// A converted request.
#[derive(Debug, Default)]
pub struct Converted {
    /// `None` if nothing needed converting; empty if all points were dropped.
    pub body: Option<Vec<u8>>,
    /// Number of dropped points by reason.
    pub dropped: BTreeMap<&'static str, u64>,
}

/// The outcome for one point.
enum PointOutcome {
    /// It is unchanged.
    Kept,
    Changed(Vec<u8>),
    /// A point with the value zero, and the changed point.
    AfterZero(Vec<u8>, Vec<u8>),
    Dropped(&'static str),
}

/// Converts the `chosen` metrics, setting their temporality to `to` if given. `point` is called
/// with each data point and its series key.
fn convert(
    body: &[u8],
    to: Option<i32>,
    chosen: impl Fn(Metric<'_>) -> bool,
    mut point: impl FnMut(DataPoint<'_>, Vec<u8>) -> PointOutcome,
) -> Converted {
    let mut dropped = BTreeMap::new();
    let body = edit(Signal::Metrics, body, |resource| {
        let around = identity(Resource::new(resource.bytes()).identity());
        resource.each(&mut |scope| {
            let inner = identity(Scope::new(scope.bytes()).identity());
            scope.each(&mut |entry| {
                let metric = Metric::new(entry.bytes());
                if metric.count_points() == 0 || !chosen(metric) {
                    return;
                }
                let place = hash([&around, &inner, &metric_identity(metric)]);
                let mut points = Vec::new();
                let mut all: Vec<DataPoint<'_>> = metric.points().collect();
                // Some clients send the newest point first.
                all.sort_by_key(|point| point.time_unix_nano());
                for found in all {
                    match point(found, series(&place, found)) {
                        PointOutcome::Kept => write_bytes(&mut points, POINTS, found.bytes()),
                        PointOutcome::Changed(changed) => {
                            write_bytes(&mut points, POINTS, &changed)
                        }
                        PointOutcome::AfterZero(zero, changed) => {
                            write_bytes(&mut points, POINTS, &zero);
                            write_bytes(&mut points, POINTS, &changed);
                        }
                        PointOutcome::Dropped(reason) => *dropped.entry(reason).or_default() += 1,
                    }
                }
                match (points.is_empty(), data(metric, to)) {
                    (false, Some((number, mut data))) => {
                        data.extend(points);
                        entry.set_message(number, data);
                    }
                    _ => entry.remove(),
                }
            });
        });
    });
    Converted { body, dropped }
}

/// Every series key starts with its resource, scope and metric, so these are hashed and not copied.
fn hash(parts: [&Identity; 3]) -> [u8; 16] {
    let mut joined = Vec::new();
    for part in parts {
        write_bytes(&mut joined, 1, part);
    }
    xxhash_rust::xxh3::xxh3_128(&joined).to_le_bytes()
}

/// The series key of a point, excluding its start time.
fn series(place: &[u8], point: DataPoint<'_>) -> Vec<u8> {
    let number = point.kind().attributes();
    let attributes = point.fields().filter(|field| field.number == number);
    let mut series = place.to_vec();
    let attributes = sorted(attributes);
    if attributes.len() > KEY_ATTRIBUTES_BYTES_MAX {
        write_bytes(
            &mut series,
            4,
            &xxhash_rust::xxh3::xxh3_128(&attributes).to_le_bytes(),
        );
    } else {
        write_bytes(&mut series, 2, &attributes);
    }
    series
}

/// Returns the number and content of a metric's data field without points, optionally with a new
/// temporality.
fn data(metric: Metric<'_>, temporality: Option<i32>) -> Option<(u32, Vec<u8>)> {
    let data = metric
        .fields()
        .filter(|field| MetricKind::from_field(field.number).is_some());
    let data = data.last()?;
    let rest = Fields::new(data.value.bytes()?);
    let rest = rest.filter(|field| field.number != POINTS);
    let rest = rest.filter(|field| temporality.is_none() || field.number != TEMPORALITY);
    let mut out: Vec<u8> = rest.flat_map(|field| field.raw).copied().collect();
    if let Some(temporality) = temporality {
        write_varint(&mut out, TEMPORALITY, temporality as u64);
    }
    Some((data.number, out))
}

/// Returns `delta` with the start time of `total` and the sum of both values, or `None` if their
/// types or buckets differ.
pub fn add_delta(total: DataPoint<'_>, delta: DataPoint<'_>) -> Option<Vec<u8>> {
    let read = point_value::PointValue::read;
    let sum = read(total)?.with(&read(delta)?)?;
    Some(sum.write(delta, total.start_time_unix_nano()))
}

/// Keeps only the `chosen` monotonic cumulative metrics. Returns `None` if nothing was removed.
pub fn totals(body: &[u8], chosen: impl Fn(Metric<'_>) -> bool) -> Option<Vec<u8>> {
    edit(Signal::Metrics, body, |resource| {
        resource.each(&mut |scope| {
            scope.each(&mut |entry| {
                let metric = Metric::new(entry.bytes());
                if !is_total(metric) || !chosen(metric) {
                    entry.remove();
                }
            });
        });
    })
}

/// Whether a metric is monotonic and cumulative.
fn is_total(metric: Metric<'_>) -> bool {
    let is_monotonic = match metric.kind() {
        Some(MetricKind::Sum) => metric.is_monotonic(),
        Some(MetricKind::Histogram | MetricKind::ExponentialHistogram) => true,
        Some(MetricKind::Gauge | MetricKind::Summary) | None => false,
    };
    is_monotonic && metric.temporality() == CUMULATIVE
}

#[cfg(test)]
mod tests;
