//! Keeps the replicas of Prometheus HA pairs in separate requests.
//!
//! Mimir and Cortex accept or discard a whole request by the cluster and replica labels of its first
//! series. A replica is identified here by a string, which is empty unless a series has both labels.

use std::{borrow::Cow, collections::HashMap};

use bytes::Bytes;
use protos::{
    DataPoint, Metric, Resource,
    prometheus::{self, Labels},
};

use super::payload_format::PayloadFormat;
use crate::batch::{OtlpPayload, PrometheusPayload, RequestMetadata};

/// The record metadata that identifies the replica. Records with different metadata are not merged.
pub const HA_REPLICA: &str = ":replica";

/// The values of the cluster label and the replica label.
type LabelValues<'a> = [Cow<'a, str>; 2];

/// The names of the cluster label and the replica label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HaLabels {
    cluster: Cow<'static, str>,
    replica: Cow<'static, str>,
}

impl HaLabels {
    /// The defaults of Mimir and Cortex.
    pub(super) const DEFAULT: Self = Self {
        cluster: Cow::Borrowed("cluster"),
        replica: Cow::Borrowed("__replica__"),
    };

    /// Uses these label names.
    pub fn new(cluster: &str, replica: &str) -> Self {
        Self {
            cluster: cluster.to_owned().into(),
            replica: replica.to_owned().into(),
        }
    }

    /// The replica of all series in a write request, or `None` if they differ.
    pub fn find_only_series_replica(&self, body: &[u8]) -> Option<String> {
        self.find_only_replica(PayloadFormat::Prometheus, body)
    }

    /// The same for a write request or for OTLP metrics.
    pub(super) fn find_only_replica(&self, format: PayloadFormat, body: &[u8]) -> Option<String> {
        if memchr::memmem::find(body, self.replica.as_bytes()).is_none() {
            return Some(String::new());
        }
        if format == PayloadFormat::Prometheus {
            return identify_all(
                prometheus::series(body).map(|series| self.read_labels(series.labels())),
            );
        }

        identify_all(protos::resources(body).flat_map(|resource| {
            let metrics = resource.scopes().flat_map(|scope| scope.entries());
            let points = metrics.flat_map(|metric| Metric::new(metric).points());
            points.map(move |point| self.read_attributes(resource, point))
        }))
    }

    /// Splits a write request by replica, keeping the order within each.
    pub fn partition(&self, request: &PrometheusPayload) -> Vec<(String, PrometheusPayload)> {
        // Metadata without series belongs to no replica, so that it is not discarded.
        let mut replicas = vec![String::new()];
        let mut indexes = HashMap::from([(String::new(), 0)]);
        let find_index = |labels: Labels<'_>| {
            let entry = indexes.entry(identify_replica(self.read_labels(labels)));
            *entry.or_insert_with_key(|replica| {
                replicas.push(replica.clone());
                replicas.len() - 1
            })
        };

        let parts = request.partition(find_index, |_| 0).into_iter();
        parts
            .filter_map(|(index, part)| {
                Some((replicas[index].clone(), part.prometheus().ok()?.clone()))
            })
            .collect()
    }

    /// Splits OTLP metrics by replica. Returns `None` if they are all from one.
    pub(super) fn partition_otlp(&self, body: &Bytes) -> Option<Vec<OtlpPayload>> {
        let signal = protos::Signal::Metrics;
        if self
            .find_only_replica(PayloadFormat::Otlp(signal), body)
            .is_some()
        {
            return None;
        }

        let mut replicas = protos::resources(body).flat_map(|resource| {
            let metrics = resource.scopes().flat_map(|scope| scope.entries());
            let points = metrics.flat_map(|metric| Metric::new(metric).points());
            points.map(move |point| identify_replica(self.read_attributes(resource, point)))
        });
        let mut indexes = HashMap::new();
        let parts = protos::split(signal, body, protos::SplitGranularity::Item, |_| {
            let next_index = indexes.len() as u64;
            *indexes.entry(replicas.next()).or_insert(next_index)
        });
        Some(
            parts
                .into_iter()
                .map(|part| OtlpPayload::plain(signal, part.items, part.body))
                .collect(),
        )
    }

    fn read_labels<'a>(&self, labels: Labels<'a>) -> Option<LabelValues<'a>> {
        self.read_values(|name| Some(labels.get(name).into()))
    }

    /// A backend can promote resource attributes to labels. Those of the point take precedence.
    fn read_attributes<'a>(
        &self,
        resource: Resource<'a>,
        point: DataPoint<'a>,
    ) -> Option<LabelValues<'a>> {
        self.read_values(|name| {
            let mut attributes = point.attributes().chain(resource.attributes());
            Some(
                attributes
                    .find(|attribute| attribute.key == name)?
                    .value
                    .to_text(),
            )
        })
    }

    fn read_values<'a>(
        &self,
        get_value: impl Fn(&str) -> Option<Cow<'a, str>>,
    ) -> Option<LabelValues<'a>> {
        let get_non_empty = |name: &str| get_value(name).filter(|value| !value.is_empty());
        Some([get_non_empty(&self.cluster)?, get_non_empty(&self.replica)?])
    }
}

/// Whether a record's replica must be read from its body. OTLP metrics are queued without being
/// decoded, and earlier versions did not store the replica.
pub(super) fn is_only_in_body(format: PayloadFormat, metadata: &RequestMetadata) -> bool {
    format.has_series() && metadata.values(HA_REPLICA).next().is_none()
}

fn identify_replica(values: Option<LabelValues<'_>>) -> String {
    values.map_or_else(String::new, |[cluster, replica]| {
        format!("{cluster:?}/{replica:?}")
    })
}

fn identify_all<'a>(mut series: impl Iterator<Item = Option<LabelValues<'a>>>) -> Option<String> {
    let first = series.next().flatten();
    series
        .all(|other| other == first)
        .then(|| identify_replica(first))
}

#[cfg(test)]
mod tests {
    use protos::{
        Signal,
        prometheus::{LabelSet, SeriesWriter},
    };

    use super::*;
    use crate::{
        batch::{BatchContext, Codec, OtlpFrame},
        delivery::{
            consumer::window::merged_request::{MergeCandidate, MergeFit, MergedRequest},
            record,
        },
    };

    fn encode_series(replica: &str) -> Vec<u8> {
        let mut labels = LabelSet::new();
        labels.push("__replica__", replica);
        labels.push("cluster", "eu");
        let mut encoded = Vec::new();
        labels.encode(&mut encoded).unwrap();

        let mut writer = SeriesWriter::new();
        writer.sample(&encoded, 1.0, 1, None);
        writer.take().0
    }

    /// A gauge with the cluster in its resource and the replica in its point.
    fn encode_gauge(replica: &str) -> Vec<u8> {
        let nest = |fields: &[u32], content: &[u8]| {
            fields.iter().rfold(content.to_vec(), |inner, field| {
                let mut outer = Vec::new();
                prost::encoding::bytes::encode(*field, &inner, &mut outer);
                outer
            })
        };
        let attribute = |key: &str, value: &str| {
            [nest(&[1], key.as_bytes()), nest(&[2, 1], value.as_bytes())].concat()
        };

        let resource = nest(&[1, 1], &attribute("cluster", "eu"));
        let scope = nest(&[2, 2, 5, 1, 7], &attribute("__replica__", replica));
        nest(&[1], &[resource, scope].concat())
    }

    fn check_merging(format: PayloadFormat, encode: fn(&str) -> Vec<u8>) {
        let build_entry = |replicas: &str| {
            let body: Vec<u8> = replicas.split(',').flat_map(encode).collect();
            let frame = OtlpFrame {
                codec: Codec::Snappy,
                bytes: Codec::Snappy.compress(&body),
                plain_length: body.len() as u64,
            };
            wal::Entry {
                position: wal::Position::from_sequence(1),
                replayed: false,
                record: record::encode(
                    &frame,
                    1,
                    &RequestMetadata::default(),
                    &BatchContext::default(),
                ),
            }
        };

        for (first, next, is_merged) in [
            ("", "", true),
            ("a", "a,a", true),
            ("a", "b", false),
            ("a", "", false),
            ("", "a", false),
            ("a", "a,b", false),
            ("a,b", "b,a", false),
        ] {
            let mut request = MergedRequest::new(format, u64::MAX, &build_entry(first)).unwrap();
            let candidate =
                MergeCandidate::new(request.payload_format, &build_entry(next)).unwrap();
            let is_added = request.fit(&candidate, Codec::Identity, None) == MergeFit::Fits;
            assert_eq!(is_added, is_merged, "{first:?} and {next:?}");
        }
    }

    #[test]
    fn records_of_earlier_versions_are_merged_only_within_a_replica() {
        check_merging(PayloadFormat::Prometheus, encode_series);
    }

    #[test]
    fn otlp_metrics_are_merged_only_within_a_replica() {
        check_merging(PayloadFormat::Otlp(Signal::Metrics), encode_gauge);
    }
}
