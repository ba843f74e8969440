//! Enumerates and filters the metric series or log streams in a payload.

use protos::{Attribute, DataPoint, Metric, SplitGranularity, prometheus};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::ha_replicas::{HaLabels, ReplicaId};
use crate::batch::{Labels, LokiPayload, Payload, Refusal, otlp_series};

/// The labels of a series, each with a hash of its value. They are computed only when read.
pub(super) type HashedLabels<'i, 'a> = &'i mut dyn Iterator<Item = (&'a str, u64)>;

/// The part of a series or stream from which its ring key is derived.
#[derive(Clone, Copy)]
pub enum SeriesIdentity<'a> {
    /// The labels of a Prometheus series.
    Prometheus(prometheus::Labels<'a>),
    /// The labels of a Loki stream.
    Loki(&'a Labels),
    /// The encoded resource of an OTLP data point.
    OtlpResource(&'a [u8]),
}

/// Calls `keep` with the hash, HA replica, identity and labels of each Prometheus series, OTLP data
/// point or Loki stream, and returns the results in order.
pub(super) fn classify(
    payload: &Payload,
    ha_labels: Option<&HaLabels>,
    mut keep: impl FnMut(u64, Option<ReplicaId>, SeriesIdentity<'_>, HashedLabels<'_, '_>) -> bool,
) -> Result<Vec<bool>, Refusal> {
    let mut admitted = Vec::new();
    match payload {
        Payload::Prometheus(request) => {
            for labels in prometheus::series(request.body()).map(|series| series.labels()) {
                let hash = xxh3_64(labels.encoded());
                let replica = ha_labels.and_then(|names| find_series_replica(names, labels));
                let identity = SeriesIdentity::Prometheus(labels);
                admitted.push(keep(
                    hash,
                    replica,
                    identity,
                    &mut labels.iter().map(hash_label),
                ));
            }
        }
        Payload::Loki(loki) => {
            for labels in loki.streams().iter().map(|stream| &stream.labels) {
                let parts = labels.iter().flat_map(<[&str; 2]>::from);
                let hash = parts.fold(0, |seed, part| xxh3_64_with_seed(part.as_bytes(), seed));
                let identity = SeriesIdentity::Loki(labels);
                admitted.push(keep(
                    hash,
                    None,
                    identity,
                    &mut labels.iter().map(hash_label),
                ));
            }
        }
        Payload::Otlp(otlp) => {
            let body = otlp.bytes();
            let body = body.map_err(|error| Refusal::malformed(error.to_string()))?;
            for resource in protos::resources(&body) {
                let identity = SeriesIdentity::OtlpResource(resource.bytes());
                let seed = otlp_series::hash_resource(resource);
                let shared: Vec<_> = resource.attributes().map(hash_attribute).collect();
                let metrics = resource.scopes().flat_map(|scope| scope.entries());
                for metric in metrics.map(Metric::new) {
                    let name = hash_label((prometheus::NAME, metric.name()));
                    for point in metric.points() {
                        let hash = otlp_series::hash_attributes(point.attributes(), seed ^ name.1);
                        let own = point.attributes().map(hash_attribute).chain([name]);
                        let replica = ha_labels.and_then(|names| find_point_replica(names, point));
                        let mut labels = own.chain(shared.iter().copied());
                        admitted.push(keep(hash, replica, identity, &mut labels));
                    }
                }
            }
        }
        Payload::OtlpProfiles(_) | Payload::Pyroscope(_) => {}
    }
    Ok(admitted)
}

/// The replica that sent a request. As in Mimir, the first series decides.
pub(super) fn find_request_replica(names: &HaLabels, payload: &Payload) -> Option<ReplicaId> {
    match payload {
        Payload::Prometheus(request) => {
            find_series_replica(names, prometheus::series(request.body()).next()?.labels())
        }
        Payload::Otlp(otlp) if otlp.signal() == protos::Signal::Metrics => {
            let body = otlp.bytes().ok()?;
            let (_, point) = otlp_series::points(&body).next()?;
            find_point_replica(names, point)
        }
        _ => None,
    }
}

fn find_series_replica(names: &HaLabels, labels: prometheus::Labels<'_>) -> Option<ReplicaId> {
    let hash_value = |name: &str| {
        let (_, value) = labels
            .iter_bytes()
            .find(|label| label.0 == name.as_bytes())?;
        Some(xxh3_64(value))
    };
    Some(ReplicaId {
        replica: hash_value(&names.replica)?,
        cluster: hash_value(&names.cluster)?,
    })
}

fn find_point_replica(names: &HaLabels, point: DataPoint<'_>) -> Option<ReplicaId> {
    let hash_value = |name: &str| {
        let attribute = point.attributes().find(|attribute| attribute.key == name)?;
        Some(hash_attribute(attribute).1)
    };
    Some(ReplicaId {
        replica: hash_value(&names.replica)?,
        cluster: hash_value(&names.cluster)?,
    })
}

/// Returns the part of a payload that [`classify`] kept, if there is any.
pub(super) fn retain(payload: &Payload, admitted: Vec<bool>) -> Result<Option<Payload>, Refusal> {
    const KEPT: usize = 1;
    let mut admitted = admitted.into_iter();
    let mut next_part = || admitted.next().map_or(KEPT, usize::from);
    let parts = match payload {
        Payload::Prometheus(request) => request.partition(|_| next_part(), |_| KEPT),
        Payload::Otlp(otlp) => otlp.partition(SplitGranularity::Item, |_| next_part())?,
        Payload::Loki(loki) => {
            let streams = loki.streams().iter().filter(|_| next_part() == KEPT);
            vec![(KEPT, LokiPayload::new(streams.cloned().collect()).into())]
        }
        Payload::OtlpProfiles(_) | Payload::Pyroscope(_) => vec![(KEPT, payload.clone())],
    };
    let mut parts = parts.into_iter();
    Ok(parts.find_map(|(part, payload)| (part == KEPT && !payload.is_empty()).then_some(payload)))
}

fn hash_label<'a>((name, value): (&'a str, &str)) -> (&'a str, u64) {
    (name, xxh3_64(value.as_bytes()))
}

fn hash_attribute(attribute: Attribute<'_>) -> (&str, u64) {
    hash_label((attribute.key, &attribute.value.to_text()))
}
