//! Keeps the latest data point of each series across requests.

use crate::field::{Field, Fields, write_bytes};
use crate::metric::{DataPoint, Metric, MetricKind, POINTS};
use crate::resource::{ENTRIES, RESOURCES, SCOPES, resources};
use crate::series_map::SeriesMap;
use crate::temporality::ParsedPoint;

/// Canonical bytes that identify a resource, scope, metric or series.
pub(crate) type Identity = Box<[u8]>;

/// The latest encoded data points, by resource, scope, metric and attributes.
#[derive(Debug, Default)]
pub struct LatestPoints {
    resources: SeriesMap<PointGroup<PointGroup<LatestSeries>>>,
    /// See [`LatestPoints::set_time`].
    now: u64,
}

/// A resource or scope with its children.
#[derive(Debug)]
struct PointGroup<T> {
    /// The message's fields other than its children.
    head: Vec<u8>,
    inside: SeriesMap<T>,
}

/// A metric.
#[derive(Debug)]
struct LatestSeries {
    /// The metric's fields other than its data.
    head: Vec<u8>,
    /// The number of the data field, and its fields other than the points.
    data: (u32, Vec<u8>),
    points: SeriesMap<LatestPoint>,
}

#[derive(Debug)]
struct LatestPoint {
    time: u64,
    /// The request that the point came from.
    request: usize,
    message: Box<[u8]>,
}

impl LatestPoints {
    /// Sets the current time in Unix nanoseconds, so that a point from the far future is superseded
    /// by the next one.
    pub fn set_time(&mut self, now: u64) {
        self.now = now;
    }

    /// Adds the points of metrics request number `request`. Calls `passed` with the request number
    /// of each superseded point.
    pub fn take(&mut self, request: usize, body: &[u8], mut passed: impl FnMut(usize)) {
        let mut attributes = Vec::new();
        let mut key = Vec::new();
        for resource in resources(body) {
            let scopes = self
                .resources
                .find_or_insert(&identity(resource.identity()), || {
                    PointGroup::new(resource.fields(), SCOPES)
                });
            for scope in resource.scopes() {
                let metrics = scopes
                    .inside
                    .find_or_insert(&identity(scope.identity()), || {
                        PointGroup::new(scope.fields(), ENTRIES)
                    });
                for metric in scope.entries().map(Metric::new) {
                    let Some(data) = metric.fields().filter(is_data).last() else {
                        continue;
                    };
                    let series = metrics.inside.find_or_insert(&metric_identity(metric), || {
                        LatestSeries::new(metric, data)
                    });
                    for point in metric.points() {
                        let time = write_point_key(point, &mut attributes, &mut key);
                        if let Some(request) =
                            series.add_point(request, &key, (time, self.now), point.bytes())
                        {
                            passed(request);
                        }
                    }
                }
            }
        }
    }

    /// Removes points older than `before`, in Unix nanoseconds.
    pub fn forget(&mut self, before: u64) {
        self.resources.retain(|_, resource| {
            resource.inside.retain(|_, scope| {
                scope.inside.retain(|_, series| {
                    series.points.retain(|_, point| point.time >= before);
                    !series.points.is_empty()
                });
                !scope.inside.is_empty()
            });
            !resource.inside.is_empty()
        });
    }

    /// Encodes all points as one request, which is empty if there are none.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for resource in self.resources.values() {
            let resource =
                resource.encode(SCOPES, |scope| scope.encode(ENTRIES, LatestSeries::encode));
            write_bytes(&mut out, RESOURCES, &resource);
        }
        out
    }
}

impl<T> PointGroup<T> {
    fn new(fields: Fields<'_>, inside: u32) -> Self {
        Self {
            head: concat_fields(fields.filter(|field| field.number != inside)),
            inside: SeriesMap::default(),
        }
    }

    fn encode(&self, number: u32, encode: impl Fn(&T) -> Vec<u8>) -> Vec<u8> {
        let mut out = self.head.clone();
        for part in self.inside.values() {
            write_bytes(&mut out, number, &encode(part));
        }
        out
    }
}

impl LatestSeries {
    /// Copies a metric without its points.
    fn new(metric: Metric<'_>, data: Field<'_>) -> Self {
        let data_fields = Fields::new(data.value.bytes().unwrap_or_default());
        let head = data_fields.filter(|field| field.number != POINTS);
        Self {
            head: concat_fields(metric.fields().filter(|field| !is_data(field))),
            data: (data.number, concat_fields(head)),
            points: SeriesMap::default(),
        }
    }

    /// Adds a point. If the series already has one, returns the request number of the superseded
    /// point.
    fn add_point(
        &mut self,
        request: usize,
        key: &[u8],
        (time, now): (u64, u64),
        message: &[u8],
    ) -> Option<usize> {
        let Some(latest) = self.points.find(key) else {
            let point = LatestPoint {
                time,
                request,
                message: message.into(),
            };
            self.points.insert(key.into(), point);
            return None;
        };
        if latest.time >= time && !crate::temporality::follows_clock_error(latest.time, time, now) {
            return Some(request);
        }

        latest.time = time;
        if latest.message.len() == message.len() {
            latest.message.copy_from_slice(message);
        } else {
            latest.message = message.into();
        }
        Some(std::mem::replace(&mut latest.request, request))
    }

    fn encode(&self) -> Vec<u8> {
        let number = self.data.0;
        let mut data = self.data.1.clone();
        for point in self.points.values() {
            write_bytes(&mut data, POINTS, &point.message);
        }
        let mut out = self.head.clone();
        write_bytes(&mut out, number, &data);
        out
    }
}

fn is_data(field: &Field<'_>) -> bool {
    MetricKind::from_field(field.number).is_some() && field.value.bytes().is_some()
}

/// Replaces `key` with the identity of a point within its metric, and returns the point's time.
fn write_point_key<'a>(
    point: DataPoint<'a>,
    attributes: &mut Vec<&'a [u8]>,
    key: &mut Vec<u8>,
) -> u64 {
    attributes.clear();
    let (parsed, _) = ParsedPoint::parse(point, attributes);

    key.clear();
    for attribute in attributes.iter() {
        key.extend_from_slice(attribute);
    }
    // A new start time is a counter reset. The last point before it must survive, or backends
    // never see the increase that led up to it.
    if point.kind() != MetricKind::Gauge {
        key.extend_from_slice(&parsed.start.to_le_bytes());
    }
    parsed.time
}

fn concat_fields<'a>(fields: impl Iterator<Item = Field<'a>>) -> Vec<u8> {
    fields.flat_map(|field| field.raw).copied().collect()
}

/// Concatenates fields in sorted order, so that attribute order does not affect identity.
fn sorted<'a>(fields: impl Iterator<Item = Field<'a>>) -> Identity {
    let mut fields: Vec<&[u8]> = fields.map(|field| field.raw).collect();
    fields.sort_unstable();
    fields.concat().into()
}

/// Identity of a resource or scope.
pub(crate) fn identity(message: &[u8]) -> Identity {
    sorted(Fields::new(message))
}

/// Identity of a metric within its scope, excluding its description.
pub(crate) fn metric_identity(metric: Metric<'_>) -> Identity {
    // Two tags, two short lengths and three bytes of type.
    const FIXED_BYTES: usize = 7;

    let name = metric.name();
    let unit = metric.unit();
    let mut identity = Vec::with_capacity(name.len() + unit.len() + FIXED_BYTES);
    write_bytes(&mut identity, 1, name.as_bytes());
    write_bytes(&mut identity, 2, unit.as_bytes());
    let kind = metric.kind().map_or(0, |kind| kind as u8);
    let temporality = metric.temporality() as u8;
    let is_monotonic = metric.is_monotonic();
    identity.extend([kind, temporality, u8::from(is_monotonic)]);
    identity.into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::otlp::Message;
    use crate::{Budget, Signal, arbitrary, check, merge};

    /// Reference implementation: the time and bytes of each series' latest point. The first point
    /// wins a tie.
    fn by_hand(body: &[u8]) -> BTreeMap<String, (u64, Vec<u8>)> {
        let mut latest = BTreeMap::new();
        for resource in resources(body) {
            for scope in resource.scopes() {
                for metric in scope.entries().map(Metric::new) {
                    for point in metric.points() {
                        let number = point.kind().attributes();
                        let attributes = point.fields().filter(|field| field.number == number);
                        let series = format!(
                            "{:?} {:?} {:?} {:?} {:?}",
                            identity(resource.identity()),
                            identity(scope.identity()),
                            metric_identity(metric),
                            sorted(attributes),
                            (point.kind() != MetricKind::Gauge)
                                .then(|| point.start_time_unix_nano())
                        );
                        let new = (point.time_unix_nano(), point.bytes().to_vec());
                        let known = latest.entry(series).or_insert_with(|| new.clone());
                        if known.0 < new.0 {
                            *known = new;
                        }
                    }
                }
            }
        }
        latest
    }

    proptest! {
        #[test]
        fn latest_point_of_each_series_is_kept(requests in prop::collection::vec(arbitrary::metrics(), 1..4)) {
            let bodies: Vec<bytes::Bytes> = requests.iter().map(|request| request.encode_to_vec().into()).collect();
            let mut latest = LatestPoints::default();
            let mut passed = 0;
            for (number, body) in bodies.iter().enumerate() {
                latest.take(number, body, |_| passed += 1);
            }
            let all = merge(&bodies);
            let left = latest.encode();
            let before = check(Signal::Metrics, &all, &Budget::UNLIMITED).unwrap().items;
            let after = check(Signal::Metrics, &left, &Budget::UNLIMITED).unwrap().items;
            prop_assert_eq!(before, after + passed);
            prop_assert_eq!(by_hand(&left), by_hand(&all));
            prop_assert_eq!(by_hand(&left).len() as u64, after);
        }
    }
}
