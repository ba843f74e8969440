//! Keeps the latest data point of each series across requests.

use indexmap::IndexMap;
use indexmap::map::Entry;

use crate::field::{Field, Fields, write_bytes};
use crate::metric::{DataPoint, Metric, MetricKind, POINTS};
use crate::resource::{ENTRIES, RESOURCES, SCOPES, resources};

/// Canonical bytes that identify a resource, scope, metric or series.
pub(crate) type Identity = Box<[u8]>;

/// The latest encoded data points, by resource, scope, metric and attributes.
#[derive(Debug, Default)]
pub struct LatestPoints {
    resources: IndexMap<Identity, PointGroup<PointGroup<LatestSeries>>>,
}

/// A resource or scope with its children.
#[derive(Debug)]
struct PointGroup<T> {
    /// The message's fields other than its children.
    head: Vec<u8>,
    inside: IndexMap<Identity, T>,
}

/// A metric.
#[derive(Debug)]
struct LatestSeries {
    /// The metric's fields other than its data.
    head: Vec<u8>,
    /// The number of the data field, and its fields other than the points.
    data: (u32, Vec<u8>),
    points: IndexMap<Identity, LatestPoint>,
}

#[derive(Debug)]
struct LatestPoint {
    time: u64,
    /// The request that the point came from.
    request: usize,
    message: Box<[u8]>,
}

impl LatestPoints {
    /// Adds the points of metrics request number `request`. Calls `passed` with the request number
    /// of each superseded point.
    pub fn take(&mut self, request: usize, body: &[u8], mut passed: impl FnMut(usize)) {
        for resource in resources(body) {
            let around = self.resources.entry(identity(resource.identity()));
            let around = around.or_insert_with(|| PointGroup::new(resource.fields(), SCOPES));
            for scope in resource.scopes() {
                let around = around.inside.entry(identity(scope.identity()));
                let around = around.or_insert_with(|| PointGroup::new(scope.fields(), ENTRIES));
                for metric in scope.entries().map(Metric::new) {
                    let Some(series) = LatestSeries::new(metric) else {
                        continue;
                    };
                    let series = around
                        .inside
                        .entry(metric_identity(metric))
                        .or_insert(series);
                    for point in metric.points() {
                        if let Some(request) = series.take(request, point) {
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
            inside: IndexMap::new(),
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
    /// Copies a metric without its points. Returns `None` if it has no data.
    fn new(metric: Metric<'_>) -> Option<Self> {
        let is_data = |field: &Field<'_>| MetricKind::from_field(field.number).is_some();
        let data = metric.fields().filter(is_data).last()?;
        let data_fields = Fields::new(data.value.bytes()?);
        let head = data_fields.filter(|field| field.number != POINTS);
        Some(Self {
            head: concat_fields(metric.fields().filter(|field| !is_data(field))),
            data: (data.number, concat_fields(head)),
            points: IndexMap::new(),
        })
    }

    /// Adds a point. If the series already has one, returns the request number of the superseded
    /// point.
    fn take(&mut self, request: usize, point: DataPoint<'_>) -> Option<usize> {
        let number = point.kind().attributes();
        let attributes = point.fields().filter(|field| field.number == number);
        let new = LatestPoint {
            time: point.time_unix_nano(),
            request,
            message: point.bytes().into(),
        };
        let mut key = sorted(attributes).into_vec();
        // A new start time is a counter reset. The last point before it must survive, or backends
        // never see the increase that led up to it.
        if point.kind() != MetricKind::Gauge {
            key.extend(point.start_time_unix_nano().to_le_bytes());
        }
        match self.points.entry(key.into()) {
            Entry::Vacant(entry) => {
                entry.insert(new);
                None
            }
            Entry::Occupied(mut entry) if entry.get().time < new.time => {
                Some(entry.insert(new).request)
            }
            Entry::Occupied(_) => Some(request),
        }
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
    let mut identity = Vec::new();
    write_bytes(&mut identity, 1, metric.name().as_bytes());
    write_bytes(&mut identity, 2, metric.unit().as_bytes());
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
