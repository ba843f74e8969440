//! Enumerates and filters the metric series or log streams in a payload.

use std::rc::Rc;

use protos::{Attribute, DataPoint, Metric, SplitGranularity, prometheus};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::ha_replicas::{HaLabels, ReplicaId};
use crate::batch::{Labels, LokiPayload, Payload, Refusal, otlp_series};

/// The number of series that are hashed ahead. It bounds their memory, and how long a request holds
/// the tenant's lock.
const CHUNK_SERIES: usize = 512;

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

/// A Prometheus series, OTLP data point or Loki stream.
pub(super) struct HashedSeries<'a> {
    pub(super) hash: u64,
    pub(super) replica: Option<ReplicaId>,
    pub(super) identity: SeriesIdentity<'a>,
    /// Set for OTLP, whose identity lacks most labels.
    point: Option<PointLabels<'a>>,
}

struct PointLabels<'a> {
    point: DataPoint<'a>,
    name: (&'a str, u64),
    resource: Rc<[(&'a str, u64)]>,
}

impl HashedSeries<'_> {
    pub(super) fn with_labels<T>(&self, read: impl FnOnce(HashedLabels<'_, '_>) -> T) -> T {
        match (&self.point, self.identity) {
            (Some(labels), _) => {
                let own = labels.point.attributes().map(hash_attribute);
                read(
                    &mut own
                        .chain([labels.name])
                        .chain(labels.resource.iter().copied()),
                )
            }
            (None, SeriesIdentity::Prometheus(labels)) => read(&mut labels.iter().map(hash_label)),
            (None, SeriesIdentity::Loki(labels)) => read(&mut labels.iter().map(hash_label)),
            (None, SeriesIdentity::OtlpResource(_)) => read(&mut std::iter::empty()),
        }
    }
}

/// Hashes the series of a payload, and calls `visit` with one chunk after another. The caller then
/// needs the tenant's lock only for lookups.
pub(super) fn hash_in_chunks(
    payload: &Payload,
    ha_labels: Option<&HaLabels>,
    visit: impl FnMut(&[HashedSeries<'_>]),
) -> Result<(), Refusal> {
    match payload {
        Payload::Prometheus(request) => {
            let series = prometheus::series(request.body()).map(|series| {
                let labels = series.labels();
                HashedSeries {
                    hash: xxh3_64(labels.encoded()),
                    replica: ha_labels.and_then(|names| find_series_replica(names, labels)),
                    identity: SeriesIdentity::Prometheus(labels),
                    point: None,
                }
            });
            visit_chunks(series, visit);
        }
        Payload::Loki(loki) => {
            let streams = loki.streams().iter().map(|stream| {
                let parts = stream.labels.iter().flat_map(<[&str; 2]>::from);
                HashedSeries {
                    hash: parts.fold(0, |seed, part| xxh3_64_with_seed(part.as_bytes(), seed)),
                    replica: None,
                    identity: SeriesIdentity::Loki(&stream.labels),
                    point: None,
                }
            });
            visit_chunks(streams, visit);
        }
        Payload::Otlp(otlp) => {
            let body = otlp.bytes();
            let body = body.map_err(|error| Refusal::malformed(error.to_string()))?;
            let points = protos::resources(&body).flat_map(|it| hash_points(it, ha_labels));
            visit_chunks(points, visit);
        }
        Payload::OtlpProfiles(_) | Payload::Pyroscope(_) => {}
    }
    Ok(())
}

/// The hashes by which the sketches of received series identify those of a payload. They equal the
/// hashes of sent series, so that an unchanged series has the same effect on both estimates.
pub(super) fn sketch_hashes(payload: &Payload) -> Vec<u64> {
    match payload {
        Payload::Prometheus(request) => prometheus::SeriesIndex::new(request.body()).hashes,
        Payload::Otlp(otlp) if otlp.signal() == protos::Signal::Metrics => {
            let hashes = otlp.bytes().map(|body| otlp_series::uniform_hashes(&body));
            hashes.unwrap_or_default()
        }
        _ => Vec::new(),
    }
}

fn hash_points<'a>(
    resource: protos::Resource<'a>,
    ha_labels: Option<&'a HaLabels>,
) -> impl Iterator<Item = HashedSeries<'a>> {
    let seed = otlp_series::hash_resource(resource);
    let shared: Rc<[_]> = resource.attributes().map(hash_attribute).collect();
    let metrics = resource.scopes().flat_map(|scope| scope.entries());
    let points = metrics.map(Metric::new).flat_map(|metric| {
        let name = hash_label((prometheus::NAME, metric.name()));
        metric.points().map(move |point| (name, point))
    });
    points.map(move |(name, point)| HashedSeries {
        hash: otlp_series::hash_attributes(point.attributes(), seed ^ name.1),
        replica: ha_labels.and_then(|names| find_point_replica(names, point)),
        identity: SeriesIdentity::OtlpResource(resource.bytes()),
        point: Some(PointLabels {
            point,
            name,
            resource: shared.clone(),
        }),
    })
}

fn visit_chunks<'a>(
    series: impl Iterator<Item = HashedSeries<'a>>,
    mut visit: impl FnMut(&[HashedSeries<'_>]),
) {
    let mut series = series.fuse();
    let mut chunk = Vec::new();
    loop {
        chunk.extend(series.by_ref().take(CHUNK_SERIES));
        if chunk.is_empty() {
            return;
        }
        visit(&chunk);
        chunk.clear();
    }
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

/// Returns the part of a payload whose series are `admitted`, if there is any.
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

#[cfg(test)]
mod tests {
    use protos::prometheus::{LabelSet, SeriesWriter};

    use super::*;
    use crate::batch::PrometheusPayload;

    #[test]
    fn chunks_are_bounded_and_hold_every_series_in_order() {
        let mut writer = SeriesWriter::new();
        let mut expected = Vec::new();
        for pod in 0..=2 * CHUNK_SERIES {
            let (mut set, mut labels) = (LabelSet::new(), Vec::new());
            set.push("__name__", "load");
            set.push("pod", &pod.to_string());
            set.encode(&mut labels).unwrap();
            writer.sample(&labels, 1.0, 1000, None);
            expected.push(xxh3_64(pod.to_string().as_bytes()));
        }
        let (body, written) = writer.take();
        let payload = Payload::Prometheus(PrometheusPayload::new(body.into(), written));

        let (mut lengths, mut pods) = (Vec::new(), Vec::new());
        hash_in_chunks(&payload, None, |chunk| {
            lengths.push(chunk.len());
            for series in chunk {
                pods.push(series.with_labels(|labels| labels.nth(1).unwrap().1));
            }
        })
        .unwrap();
        assert_eq!(lengths, [CHUNK_SERIES, CHUNK_SERIES, 1]);
        assert_eq!(pods, expected);
    }
}
