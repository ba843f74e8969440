//! Shards remote write requests by series.

use bytes::Bytes;
use engine::{
    batch::{Payload, PrometheusPayload, Refusal, Signal},
    cluster::{Ring, RingKey, Workload},
    graph::ComponentError,
    tenancy::SeriesIdentity,
};
use protos::{
    Budget,
    prometheus::{Labels, SeriesIndex, Version, accept_indexed, check_write},
};
use support::sharding::ShardFormat;

/// Assigns each series to one node, which then delivers all of its samples in order.
pub(crate) struct SeriesShards;

impl ShardFormat for SeriesShards {
    fn is_ordered(&self, _: Signal) -> bool {
        true
    }

    fn split(
        &self,
        payload: &Payload,
        ring: &Ring,
        _: &Workload,
    ) -> Result<Vec<(usize, Payload)>, Refusal> {
        let request = payload.prometheus()?;
        let owner_of = |key| ring.owner_index(key).unwrap_or_default();
        let mut scratch = Vec::new();
        Ok(request.partition(
            |labels| owner_of(series_key(labels, &mut scratch)),
            |family| owner_of(RingKey::from_identity(family.as_bytes())),
        ))
    }

    fn series_key(&self, series: SeriesIdentity<'_>) -> Option<RingKey> {
        match series {
            SeriesIdentity::Prometheus(labels) => Some(series_key(labels, &mut Vec::new())),
            _ => None,
        }
    }

    fn size(&self, payload: &Payload) -> u64 {
        payload
            .prometheus()
            .map_or(0, |request| request.body().len() as u64)
    }

    fn encode(&self, payload: &Payload) -> Result<(Signal, Bytes), Refusal> {
        Ok((Signal::Metrics, payload.prometheus()?.body().clone()))
    }

    fn decode(&self, _: Signal, body: Bytes) -> Result<Payload, ComponentError> {
        let budget = Budget::for_bodies(body.len() as u64);
        let (accepted, mut index) = accept_indexed(Version::V1, &body, &budget)?;
        // The sending node has decided which series are valid, so the body is kept as it is.
        if accepted.body.is_some() {
            check_write(Version::V1, &body, &budget)?;
            index = SeriesIndex::new(&body);
        }
        Ok(Payload::Prometheus(PrometheusPayload::indexed(body, index)))
    }
}

/// The ring key of a series. It is part of the protocol between nodes and must not change.
///
/// The series of a classic histogram or summary share a key, so that a downstream component can
/// still assemble them into one data point.
fn series_key(labels: Labels<'_>, scratch: &mut Vec<u8>) -> RingKey {
    // Never occurs in UTF-8.
    const SEPARATOR: u8 = 0xff;
    scratch.clear();
    for (name, mut value) in labels.iter_bytes() {
        match name {
            b"le" | b"quantile" => continue,
            b"__name__" => {
                // Repeated, because a summary's own name may end in one of the suffixes.
                while let Some(stem) = ["_bucket", "_count", "_created", "_sum"]
                    .into_iter()
                    .find_map(|suffix| value.strip_suffix(suffix.as_bytes()))
                {
                    value = stem;
                }
            }
            _ => {}
        }
        for text in [name, value] {
            scratch.extend_from_slice(text);
            scratch.push(SEPARATOR);
        }
    }
    RingKey::from_identity(scratch)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use protos::prometheus::{self, LabelSet, Metadata, SeriesWriter, Written};

    use super::*;

    fn encode_labels(pairs: &[(&str, &str)]) -> Vec<u8> {
        let mut set = LabelSet::new();
        let mut encoded = Vec::new();
        for (name, value) in pairs {
            set.push(name, value);
        }
        set.encode(&mut encoded).unwrap();
        encoded
    }

    #[test]
    fn series_of_a_histogram_share_a_stable_key() {
        let key = |pairs: &[(&str, &str)]| {
            series_key(Labels::new(&encode_labels(pairs)), &mut Vec::new())
        };
        let expected = RingKey::from_identity(b"__name__\xfflatency\xffpod\xffa\xff");
        for (name, extra) in [
            ("latency_bucket", Some(("le", "1"))),
            ("latency", Some(("quantile", "0.5"))),
            ("latency_sum", None),
            ("latency_count", None),
        ] {
            let pairs = [("__name__", name), ("pod", "a")].into_iter().chain(extra);
            assert_eq!(key(&pairs.collect::<Vec<_>>()), expected, "{name}");
        }
        assert_ne!(key(&[("__name__", "latency"), ("pod", "b")]), expected);
    }

    #[test]
    fn split_keeps_each_series_on_one_node_with_its_metadata() {
        let mut writer = SeriesWriter::new();
        for timestamp in [1000, 2000] {
            for pod in 0..30 {
                let labels = encode_labels(&[("__name__", "load"), ("pod", &pod.to_string())]);
                writer.sample(&labels, 1.0, timestamp, Some(500));
            }
        }
        for family in ["load", "absent"] {
            writer.metadata(&Metadata {
                family,
                help: "help",
                ..Metadata::default()
            });
        }

        let (body, written) = writer.take();
        let request = Payload::Prometheus(PrometheusPayload::new(body.into(), written));
        let ring = Ring::new(["a", "b", "c"].map(str::to_owned));
        let shards = SeriesShards.split(&request, &ring, &Workload::default());

        let mut total = Written::default();
        let mut samples: BTreeMap<(String, usize), Vec<i64>> = BTreeMap::new();
        for (owner, shard) in shards.unwrap() {
            let (signal, body) = SeriesShards.encode(&shard).unwrap();
            let received = SeriesShards.decode(signal, body).unwrap();
            let received = received.prometheus().unwrap();
            assert_eq!(received, shard.prometheus().unwrap());
            total += received.written();
            assert!(prometheus::metadata(received.body()).any(|it| it.family == "load"));
            for series in prometheus::series(received.body()) {
                let times = samples.entry((series.labels().to_string(), owner));
                times
                    .or_default()
                    .extend(series.samples().map(|it| it.timestamp));
            }
        }

        assert_eq!(
            total,
            Written {
                metadata: 4,
                ..written
            }
        );
        assert_eq!(samples.len(), 30);
        assert!(samples.values().all(|times| *times == [1000, 2000]));
        let truncated = Bytes::from_static(b"\x0a\x05x");
        SeriesShards.decode(Signal::Metrics, truncated).unwrap_err();
    }
}
