//! Shards remote write requests by target or by series.

use std::collections::HashMap;

use bytes::Bytes;
use engine::{
    batch::{Payload, PrometheusPayload, Refusal, Signal},
    cluster::{RingKey, WantedKey},
    graph::ComponentError,
    tenancy::SeriesIdentity,
};
use protos::{
    Budget,
    prometheus::{Labels, SeriesIndex, Version, accept_indexed, check_write},
};
use support::sharding::{ShardFormat, SplitContext};

/// Never occurs in UTF-8.
const SEPARATOR: u8 = 0xff;

/// Assigns each series to one node, which then delivers all of its samples in order.
#[derive(Default)]
pub(crate) struct SeriesShards {
    /// The configured labels of the key, sorted.
    pub(super) series_by: Vec<String>,
}

impl ShardFormat for SeriesShards {
    fn is_ordered(&self, _: Signal) -> bool {
        true
    }

    fn wanted_key(&self) -> Option<WantedKey> {
        Some(WantedKey {
            names: self.series_by.clone(),
            is_by_target: !self.series_by.is_empty(),
        })
    }

    fn split(
        &self,
        payload: &Payload,
        context: SplitContext<'_>,
    ) -> Result<Vec<(usize, Payload)>, Refusal> {
        let request = payload.prometheus()?;
        let owner_of = |key| context.ring.owner_index(key).unwrap_or_default();
        let agreed = context.routing_key.unwrap_or_default();
        let mut keys = TargetKeys::new(agreed, context);
        // The load under a new key is measured before that key applies.
        let is_measuring = self.series_by != agreed && context.workload.is_counting();
        let mut next_keys = is_measuring.then(|| TargetKeys::new(&self.series_by, context));

        let mut label_bytes = 0;
        let shards = request.partition(
            |labels| {
                label_bytes += labels.encoded().len() as u64;
                if let Some(next_keys) = &mut next_keys {
                    next_keys.count_target(labels);
                }
                owner_of(keys.ring_key(labels))
            },
            // Metadata without samples needs no order, and would make a request reach every node.
            |family| match agreed {
                [] => owner_of(RingKey::from_identity(family.as_bytes())),
                _ => context.local,
            },
        );

        let body_bytes = request.body().len() as u64;
        let targets = [keys].into_iter().chain(next_keys);
        let targets = targets.flat_map(TargetKeys::into_label_bytes);
        let costs = targets.map(|(key, bytes)| (key, body_bytes * bytes / label_bytes.max(1)));
        context.workload.record_targets(costs);
        Ok(shards)
    }

    fn series_key(&self, series: SeriesIdentity<'_>, context: SplitContext<'_>) -> Option<RingKey> {
        match series {
            SeriesIdentity::Prometheus(labels) => {
                let agreed = context.routing_key.unwrap_or_default();
                Some(TargetKeys::new(agreed, context).ring_key(labels))
            }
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

/// Splits a request into one part for each ring key. Metadata without samples has no key.
pub(super) fn split_by_key(
    request: &PrometheusPayload,
    context: SplitContext<'_>,
) -> Vec<(Option<RingKey>, Payload)> {
    let mut target_keys = TargetKeys::new(context.routing_key.unwrap_or_default(), context);
    let mut keys = Vec::new();
    let mut positions = HashMap::new();
    let position_of = |labels: Labels<'_>| {
        let key = target_keys.ring_key(labels);
        *positions.entry(key).or_insert_with(|| {
            keys.push(key);
            keys.len() - 1
        })
    };
    let parts = request.partition(position_of, |_| usize::MAX).into_iter();
    let with_key = |(position, part): (usize, Payload)| (keys.get(position).copied(), part);
    parts.map(with_key).collect()
}

/// Computes the ring keys of one request's series, and the sizes of its targets.
struct TargetKeys<'a> {
    series_by: &'a [String],
    context: SplitContext<'a>,
    scratch: Vec<u8>,
    /// The target of the previous series. The series of a target usually follow each other.
    last: Option<CountedTarget>,
    /// For the earlier targets.
    label_bytes: HashMap<RingKey, u64>,
}

struct CountedTarget {
    key: RingKey,
    is_spread: bool,
    label_bytes: u64,
}

impl<'a> TargetKeys<'a> {
    fn new(series_by: &'a [String], context: SplitContext<'a>) -> Self {
        Self {
            series_by,
            context,
            scratch: Vec::new(),
            last: None,
            label_bytes: HashMap::new(),
        }
    }

    fn ring_key(&mut self, labels: Labels<'_>) -> RingKey {
        match self.count_target(labels) {
            Some(target) if !target.is_spread => target.key,
            _ => series_key(labels, &mut self.scratch),
        }
    }

    fn count_target(&mut self, labels: Labels<'_>) -> Option<&CountedTarget> {
        let key = self.target_key(labels)?;
        if let Some(last) = self.last.take_if(|last| last.key != key) {
            *self.label_bytes.entry(last.key).or_default() += last.label_bytes;
        }
        let target = self.last.get_or_insert_with(|| CountedTarget {
            key,
            is_spread: self.context.ring.pins().is_spread(key),
            label_bytes: 0,
        });
        target.label_bytes += labels.encoded().len() as u64;
        Some(target)
    }

    /// The key of a series' target. It is part of the protocol between nodes and must not change.
    ///
    /// Series without `instance` have none. They come from recording rules and aggregation, and
    /// would all share a few keys.
    fn target_key(&mut self, labels: Labels<'_>) -> Option<RingKey> {
        let last_name = self.series_by.last()?.as_bytes();
        let identity = &mut self.scratch;
        identity.clear();
        // Local tenants share the backend's series, so they must share its owner.
        let tenant = self.context.tenant.header_value().unwrap_or_default();
        identity.extend_from_slice(tenant.as_bytes());

        let is_listed = |name: &[u8]| self.series_by.iter().any(|it| it.as_bytes() == name);
        let mut lacks_instance = is_listed(b"instance");
        // The receiver has sorted the labels.
        for (name, value) in labels.iter_bytes() {
            if !value.is_empty() && is_listed(name) {
                lacks_instance &= name != b"instance";
                for text in [name, value] {
                    identity.push(SEPARATOR);
                    identity.extend_from_slice(text);
                }
                if name == last_name {
                    break;
                }
            }
        }
        (!lacks_instance).then(|| RingKey::from_identity(identity))
    }

    fn into_label_bytes(self) -> impl Iterator<Item = (RingKey, u64)> {
        let last = self.last.map(|last| (last.key, last.label_bytes));
        self.label_bytes.into_iter().chain(last)
    }
}

/// The ring key of a series. It is part of the protocol between nodes and must not change.
///
/// The series of a classic histogram or summary share a key, so that a downstream component can
/// still assemble them into one data point.
fn series_key(labels: Labels<'_>, scratch: &mut Vec<u8>) -> RingKey {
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

    use engine::{batch::Tenant, cluster::Ring};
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

    fn key_by(series_by: &[&str], ring: &Ring, tenant: &str, pairs: &[(&str, &str)]) -> RingKey {
        let series_by: Vec<_> = series_by.iter().map(|it| (*it).to_owned()).collect();
        let tenant = Tenant::new(tenant).unwrap();
        TargetKeys::new(&series_by, SplitContext::new(ring, &tenant))
            .ring_key(Labels::new(&encode_labels(pairs)))
    }

    #[test]
    fn series_of_a_target_share_a_stable_key_until_it_is_spread() {
        const TARGET: &[&str] = &["cluster", "instance", "job"];
        let ring = Ring::new(["a", "b"].map(str::to_owned));
        let up = [("__name__", "up"), ("instance", "h:80"), ("job", "node")];
        let replica = [("__name__", "load"), ("__replica__", "1"), up[1], up[2]];
        let target = RingKey::from_identity(b"t\xffinstance\xffh:80\xffjob\xffnode");
        assert_eq!(key_by(TARGET, &ring, "t", &up), target);
        assert_eq!(key_by(TARGET, &ring, "t", &replica), target);
        assert_ne!(key_by(TARGET, &ring, "other", &up), target);

        let released =
            |pairs: &[_]| series_key(Labels::new(&encode_labels(pairs)), &mut Vec::new());
        let rule = [("__name__", "job:load:sum"), ("job", "node")];
        assert_eq!(key_by(TARGET, &ring, "t", &rule), released(&rule));
        assert_eq!(key_by(&[], &ring, "t", &up), released(&up));
        let by_job = |pairs: &[_]| key_by(&["job"], &ring, "t", pairs);
        assert_eq!(by_job(&rule), by_job(&up));

        let spread = ring
            .clone()
            .pinning(&format!("1\n{target}, *").parse().unwrap());
        assert_eq!(key_by(TARGET, &spread, "t", &up), released(&up));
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
        let format = SeriesShards::default();
        let shards = format.split(&request, SplitContext::new(&ring, &Tenant::default()));

        let mut total = Written::default();
        let mut samples: BTreeMap<(String, usize), Vec<i64>> = BTreeMap::new();
        for (owner, shard) in shards.unwrap() {
            let (signal, body) = format.encode(&shard).unwrap();
            let received = format.decode(signal, body).unwrap();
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
        format.decode(Signal::Metrics, truncated).unwrap_err();
    }
}
