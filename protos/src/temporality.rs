//! Converts metrics between cumulative and delta temporality.

mod deltas;
mod point;
mod point_value;
mod starts;
mod totals;
mod transfer;
mod undo_log;

use std::collections::BTreeMap;

pub use deltas::{DeltaState, FirstPointPolicy, SentDeltas};
pub use starts::{StartTimePolicy, StartTimes};
pub use totals::{AppliedDeltas, RunningTotals};
pub use transfer::{KeyedSeries, MovableState};

pub(crate) use self::point::ParsedPoint;
use self::point::{copy_without, write_series_key};
use crate::edit::edit;
use crate::field::{write_bytes, write_varint};
use crate::latest::{Identity, identity, metric_identity};
use crate::metric::{DataPoint, Metric, MetricKind, POINTS};
use crate::{Resource, Scope, Signal, StateCharge};

/// Field number and values of `aggregation_temporality`.
const TEMPORALITY: u32 = 2;
const DELTA: i32 = 1;
const CUMULATIVE: i32 = 2;

/// The attribute that distinguishes the series of instances that write to the same backend.
pub const INSTANCE_ATTRIBUTE: &str = "collector.instance.id";

/// The drop reason for a point whose series exceeds a limit.
const TOO_MANY_SERIES: &str = "too_many_series";

/// How far a timestamp may be in the future, in nanoseconds, before backends reject it.
const AHEAD_MAX: u64 = 10 * 60 * 1_000_000_000;

/// Whether a point at `time` follows one at `previous` that was stamped by a clock far ahead. The
/// series would otherwise be out of order until that time. A time of 0 is unknown.
pub fn follows_clock_error(previous: u64, time: u64, now: u64) -> bool {
    previous > time.max(now).saturating_add(AHEAD_MAX)
        && now > 0
        && (1..=now.saturating_add(AHEAD_MAX)).contains(&time)
}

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

    /// Undoes the changes of a request that repeated an accepted one, and is not retried.
    fn discard_duplicate(&mut self, parts: Self::Parts) {
        self.take_back(parts);
    }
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
    /// Its start time and its number are overwritten in place.
    Patched {
        start: u64,
        number: [u8; 8],
    },
    /// A point with the value zero, and the changed point.
    AfterZero(Vec<u8>, Vec<u8>),
    /// A later point of the request includes it.
    Merged,
    Dropped(&'static str),
}

/// Converts the `chosen` metrics, setting their temporality to `to` if given. `convert_point` is
/// called with each data point and its series key.
fn convert(
    body: &[u8],
    to: Option<i32>,
    chosen: impl Fn(Metric<'_>) -> bool,
    mut convert_point: impl FnMut(ParsedPoint<'_>, &[u8]) -> PointOutcome,
) -> Converted {
    let mut dropped = BTreeMap::new();
    let mut points = Vec::new();
    let mut attributes = Vec::new();
    let mut key = Vec::new();

    let body = edit(Signal::Metrics, body, |resource| {
        let resource_identity = identity(Resource::new(resource.bytes()).identity());
        resource.each(&mut |scope| {
            let scope_identity = identity(Scope::new(scope.bytes()).identity());
            scope.each(&mut |entry| {
                let metric = Metric::new(entry.bytes());
                if metric.points().next().is_none() || !chosen(metric) {
                    return;
                }
                let Some((number, mut data)) = copy_data_header(metric, to) else {
                    return;
                };
                let header_bytes = data.len();
                let metric_hash = hash_identities(
                    [
                        &resource_identity,
                        &scope_identity,
                        &metric_identity(metric),
                    ],
                    &mut key,
                );

                attributes.clear();
                for point in metric.points() {
                    points.push(ParsedPoint::parse(point, &mut attributes));
                }
                // Some clients send the newest point first.
                if !points.is_sorted_by_key(|(point, _)| point.time) {
                    points.sort_by_key(|(point, _)| point.time);
                }

                for (point, range) in points.drain(..) {
                    write_series_key(&mut key, &metric_hash, &attributes[range]);
                    match convert_point(point, &key) {
                        PointOutcome::Kept => write_bytes(&mut data, POINTS, point.encoded.bytes()),
                        PointOutcome::Changed(changed) => write_bytes(&mut data, POINTS, &changed),
                        PointOutcome::Patched { start, number } => {
                            point.write_patched(&mut data, start, number)
                        }
                        PointOutcome::AfterZero(zero, changed) => {
                            write_bytes(&mut data, POINTS, &zero);
                            write_bytes(&mut data, POINTS, &changed);
                        }
                        PointOutcome::Merged => {}
                        PointOutcome::Dropped(reason) => *dropped.entry(reason).or_default() += 1,
                    }
                }

                if data.len() > header_bytes {
                    entry.set_message(number, data);
                } else {
                    entry.remove();
                }
            });
        });
    });
    Converted { body, dropped }
}

/// Every series key starts with its resource, scope and metric, so these are hashed and not copied.
fn hash_identities(identities: [&Identity; 3], buffer: &mut Vec<u8>) -> [u8; 16] {
    buffer.clear();
    for identity in identities {
        write_bytes(buffer, 1, identity);
    }
    xxhash_rust::xxh3::xxh3_128(buffer).to_le_bytes()
}

/// Returns the number and content of a metric's data field without points, optionally with a new
/// temporality.
fn copy_data_header(metric: Metric<'_>, temporality: Option<i32>) -> Option<(u32, Vec<u8>)> {
    let data = metric
        .fields()
        .filter(|field| MetricKind::from_field(field.number).is_some())
        .last()?;
    let Some(temporality) = temporality else {
        return Some((data.number, copy_without(data.value.bytes()?, &[POINTS])));
    };

    let mut header = copy_without(data.value.bytes()?, &[POINTS, TEMPORALITY]);
    write_varint(&mut header, TEMPORALITY, temporality as u64);
    Some((data.number, header))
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
    is_monotonic(metric) && metric.temporality() == CUMULATIVE
}

/// Whether a metric has deltas whose total never decreases, as Prometheus requires of a counter.
pub(crate) fn has_monotonic_deltas(metric: Metric<'_>) -> bool {
    metric.temporality() == DELTA && is_monotonic(metric)
}

fn is_monotonic(metric: Metric<'_>) -> bool {
    match metric.kind() {
        Some(MetricKind::Sum) => metric.is_monotonic(),
        Some(MetricKind::Histogram | MetricKind::ExponentialHistogram) => true,
        Some(MetricKind::Gauge | MetricKind::Summary) | None => false,
    }
}

#[cfg(test)]
mod tests;
