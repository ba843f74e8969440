//! Identifies the series that OTLP data points become in Prometheus and Mimir.
//!
//! Those backends also derive one `target_info` sample per request from a resource. All series of
//! such a resource share that series, so they are ordered together.

use std::ops::RangeInclusive;

use protos::{Attribute, DataPoint, Metric, Resource};
use xxhash_rust::{xxh3::xxh3_64, xxh64::xxh64};

/// The resource attributes that become the `job` and `instance` labels.
const INSTANCE: &str = "service.instance.id";
const IDENTIFYING: [&str; 3] = ["service.namespace", "service.name", INSTANCE];

/// Set in the identity of a series whose resource has a `target_info`.
const HAS_TARGET_INFO: u64 = 1 << 63;

/// The bits of such an identity that tell the series of one resource apart.
const SERIES_BITS: u64 = (1 << 36) - 1;

/// The data points of a request in item order, each with the identity of its series.
pub(crate) fn points(body: &[u8]) -> impl Iterator<Item = (u64, DataPoint<'_>)> {
    protos::resources(body).flat_map(|resource| points_of(resource, hash_resource(resource)))
}

/// A uniformly distributed hash of each point's series. The identities of one resource share their
/// high bits.
pub(crate) fn uniform_hashes(body: &[u8]) -> Vec<u64> {
    Vec::from_iter(points(body).map(|(series, _)| xxh3_64(&series.to_le_bytes())))
}

/// The order keys of a request. Resources with a `target_info` need no look at their points.
pub(crate) fn order_keys(body: &[u8]) -> Vec<u64> {
    let mut keys = Vec::new();
    for resource in protos::resources(body) {
        let identity = hash_resource(resource);
        if identity & HAS_TARGET_INFO == 0 {
            keys.extend(points_of(resource, identity).map(|(series, _)| series));
        } else {
            keys.push(order_key(identity));
        }
    }
    keys
}

/// The identity of each resource that has points, with their oldest and newest time.
pub(crate) fn time_ranges(body: &[u8]) -> impl Iterator<Item = (u64, RangeInclusive<u64>)> {
    protos::resources(body).filter_map(|resource| {
        let metrics = resource.scopes().flat_map(|scope| scope.entries());
        let points = metrics.flat_map(|metric| Metric::new(metric).points());
        let (oldest, newest) = points
            .map(DataPoint::time_unix_nano)
            .fold((u64::MAX, 0), |(oldest, newest), time| {
                (oldest.min(time), newest.max(time))
            });
        (oldest <= newest).then(|| (hash_resource(resource), oldest..=newest))
    })
}

/// The key that two series share if their samples must not overtake each other.
pub(crate) fn order_key(series: u64) -> u64 {
    if series & HAS_TARGET_INFO == 0 {
        series
    } else {
        series & !SERIES_BITS
    }
}

fn points_of(resource: Resource<'_>, identity: u64) -> impl Iterator<Item = (u64, DataPoint<'_>)> {
    let metrics = resource.scopes().flat_map(|scope| scope.entries());
    metrics.map(Metric::new).flat_map(move |metric| {
        let seed = xxh64(metric.name().as_bytes(), identity);
        metric.points().map(move |point| {
            let hash = hash_attributes(point.attributes(), seed);
            if identity & HAS_TARGET_INFO == 0 {
                (hash & !HAS_TARGET_INFO, point)
            } else {
                (order_key(identity) | hash & SERIES_BITS, point)
            }
        })
    })
}

/// Hashes a resource. If it has an instance ID, its other attributes may change without changing
/// its series.
pub(crate) fn hash_resource(resource: Resource<'_>) -> u64 {
    let mut has_identifying = false;
    let mut has_others = false;
    let mut has_instance = false;
    let identifying = resource.attributes().filter(|attribute| {
        let is_identifying = IDENTIFYING.contains(&attribute.key);
        has_identifying |= is_identifying;
        has_others |= !is_identifying;
        has_instance |= attribute.key == INSTANCE;
        is_identifying
    });
    let mut hash = hash_attributes(identifying, 0);
    if has_others && !has_instance {
        hash = hash_attributes(resource.attributes(), 0);
    }

    if has_identifying && has_others {
        hash | HAS_TARGET_INFO
    } else {
        hash & !HAS_TARGET_INFO
    }
}

/// Hashes attributes regardless of their order, which clients need not keep.
pub(crate) fn hash_attributes<'a>(
    attributes: impl Iterator<Item = Attribute<'a>>,
    seed: u64,
) -> u64 {
    let hash = |attribute: Attribute<'_>| {
        let key = xxh64(attribute.key.as_bytes(), 0);
        xxh64(attribute.value.to_text().as_bytes(), key)
    };
    let sum = attributes.map(hash).fold(0, u64::wrapping_add);
    xxh64(&sum.to_le_bytes(), seed)
}

#[cfg(test)]
pub(crate) mod tests {
    use protos::otlp::{
        ExportMetricsServiceRequest, Message,
        common::v1::{AnyValue, KeyValue, any_value},
        metrics::v1 as metrics,
        resource::v1::Resource,
    };

    use super::*;

    type Pairs<'a> = &'a [(&'a str, &'a str)];

    fn to_attributes(pairs: Pairs<'_>) -> Vec<KeyValue> {
        let attribute = |(key, value): &(&str, &str)| {
            let mut attribute = KeyValue::default();
            (*key).clone_into(&mut attribute.key);
            attribute.value = Some(AnyValue {
                value: Some(any_value::Value::StringValue((*value).to_owned())),
            });
            attribute
        };
        pairs.iter().map(attribute).collect()
    }

    /// A request with one gauge point.
    pub(crate) fn gauge(resource: Pairs<'_>, labels: Pairs<'_>, time: u64, value: f64) -> Vec<u8> {
        let data_points = vec![metrics::NumberDataPoint {
            attributes: to_attributes(labels),
            time_unix_nano: time,
            value: Some(metrics::number_data_point::Value::AsDouble(value)),
            ..Default::default()
        }];
        let metric = metrics::Metric {
            name: "load".to_owned(),
            data: Some(metrics::metric::Data::Gauge(metrics::Gauge { data_points })),
            ..Default::default()
        };
        let resource_metrics = vec![metrics::ResourceMetrics {
            resource: Some(Resource {
                attributes: to_attributes(resource),
                ..Default::default()
            }),
            scope_metrics: vec![metrics::ScopeMetrics {
                metrics: vec![metric],
                ..Default::default()
            }],
            ..Default::default()
        }];
        ExportMetricsServiceRequest { resource_metrics }.encode_to_vec()
    }

    /// The attributes of a resource and of its data point.
    type Point<'a> = [Pairs<'a>; 2];

    #[test]
    fn points_are_ordered_together_if_the_backend_shares_a_series_between_them() {
        let a = ("a", "1");
        let b = ("b", "2");
        let shop = ("service.name", "shop");
        let cart = ("service.name", "cart");
        let pod = (INSTANCE, "p");
        let table: [(Point<'_>, Point<'_>, (bool, bool)); 5] = [
            ([&[shop], &[a, b]], [&[shop], &[b, a]], (true, true)),
            ([&[shop], &[a]], [&[shop], &[b]], (false, false)),
            ([&[shop, a], &[a]], [&[cart, a], &[a]], (false, false)),
            ([&[shop, a], &[a]], [&[a, shop], &[b]], (false, true)),
            ([&[shop, pod, a], &[]], [&[shop, pod, b], &[]], (true, true)),
        ];
        for (one, other, expected) in table {
            let [found, found_other] = [one, other].map(|[resource, labels]| {
                let body = gauge(resource, labels, 1, 1.0);
                let series = points(&body).next().unwrap().0;
                assert_eq!(order_keys(&body), [order_key(series)]);
                (series, order_key(series))
            });
            let same = (found.0 == found_other.0, found.1 == found_other.1);
            assert_eq!(same, expected, "{one:?} {other:?}");
        }
    }
}
