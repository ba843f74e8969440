//! Shards OTLP requests by trace, resource or service, without decoding them.

use bytes::Bytes;
use engine::{
    batch::{self, OtlpPayload, OtlpProfilesPayload, Payload, Refusal},
    cluster::WantedKey,
    graph::ComponentError,
    tenancy::SeriesIdentity,
};
use protos::{Resource, Signal, Span, SplitGranularity};
use ring::RingKey;
pub use support::sharding::ShardRouter;
use support::sharding::{ShardFormat, SplitContext};
use xxhash_rust::xxh3::xxh3_64;

/// The names by which members gossip the key for metrics.
const SERVICE: &str = "service";
const RESOURCE: &str = "resource";

const SERVICE_ATTRIBUTES: [&str; 2] = ["service.namespace", "service.name"];
const TARGET_ATTRIBUTES: [&str; 3] = ["service.namespace", "service.name", "service.instance.id"];

/// The sharding key of each signal.
#[derive(Clone, Copy, Debug)]
pub struct ShardingKeys {
    /// The key for log records.
    pub logs: ShardingKey,
    /// The key for data points.
    pub metrics: ShardingKey,
    /// The key for spans.
    pub traces: ShardingKey,
    /// Whether only the attributes for Prometheus's `job` and `instance` identify a resource.
    pub is_by_target: bool,
}

/// Data with the same key is routed to the same node.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardingKey {
    /// All attributes of the resource.
    #[keyword("resource")]
    Resource,
    /// The attributes `service.name` and `service.namespace` of the resource.
    #[keyword("service")]
    Service,
    /// The trace ID.
    #[keyword("trace_id")]
    TraceId,
    /// No key: data stays on the node that received it.
    #[keyword("none")]
    Unrouted,
}

impl ShardingKeys {
    /// The keys of a component that needs whole traces.
    pub const BY_TRACE: Self = Self {
        logs: ShardingKey::Resource,
        metrics: ShardingKey::Resource,
        traces: ShardingKey::TraceId,
        is_by_target: false,
    };

    /// These keys with the one for metrics that the members have agreed on, if any.
    #[must_use]
    pub fn with_agreed(self, routing_key: Option<&[String]>) -> Self {
        let metrics = match routing_key {
            Some([name]) if name == SERVICE => ShardingKey::Service,
            Some(_) => ShardingKey::Resource,
            None => self.metrics,
        };
        Self { metrics, ..self }
    }

    /// The ring key of an encoded resource or span.
    pub fn ring_key(self, signal: Signal, piece: &[u8]) -> RingKey {
        match self.for_signal(signal) {
            ShardingKey::Resource if self.is_by_target => attributes_key(piece, &TARGET_ATTRIBUTES),
            key => key.ring_key(piece),
        }
    }

    fn for_signal(self, signal: Signal) -> ShardingKey {
        match signal {
            Signal::Logs => self.logs,
            Signal::Metrics => self.metrics,
            Signal::Traces => self.traces,
        }
    }
}

impl ShardingKey {
    fn grain(self) -> SplitGranularity {
        match self {
            Self::Resource | Self::Service | Self::Unrouted => SplitGranularity::Resource,
            Self::TraceId => SplitGranularity::Entry,
        }
    }

    /// The ring key of an encoded resource or span.
    pub fn ring_key(self, piece: &[u8]) -> RingKey {
        match self {
            Self::Resource | Self::Unrouted => RingKey::from_hash(resource(piece)),
            Self::Service => attributes_key(piece, &SERVICE_ATTRIBUTES),
            Self::TraceId => RingKey::from_identity(Span::new(piece).trace_id()),
        }
    }
}

/// Hashes the attributes of an encoded resource. Their order is ignored, because SDKs store them in
/// maps.
pub fn resource(piece: &[u8]) -> u64 {
    let identity = Resource::new(piece).identity();
    let attributes = protos::Fields::new(identity).filter(|field| field.number == 1);
    let sum = attributes
        .filter_map(|field| field.value.bytes())
        .fold(0_u64, |sum, attribute| sum.wrapping_add(xxh3_64(attribute)));
    xxh3_64(&sum.to_be_bytes())
}

fn attributes_key(piece: &[u8], names: &[&str]) -> RingKey {
    let resource = Resource::new(piece);
    let texts = names.iter().map(|name| {
        let value = resource.attribute(name);
        value.and_then(|value| value.as_str()).unwrap_or_default()
    });
    RingKey::from_identity(texts.collect::<Vec<_>>().join("\0").as_bytes())
}

impl ShardFormat for ShardingKeys {
    fn is_ordered(&self, signal: batch::Signal) -> bool {
        signal == batch::Signal::Metrics
    }

    fn is_routed(&self, signal: batch::Signal) -> bool {
        let key = signal.otlp().map(|signal| self.for_signal(signal));
        key != Some(ShardingKey::Unrouted)
    }

    fn wanted_key(&self) -> Option<WantedKey> {
        let name = match self.metrics {
            ShardingKey::Service => SERVICE,
            _ => RESOURCE,
        };
        Some(WantedKey {
            names: vec![name.to_owned()],
            is_by_target: false,
        })
    }

    fn split(
        &self,
        payload: &Payload,
        context: SplitContext<'_>,
    ) -> Result<Vec<(usize, Payload)>, Refusal> {
        let SplitContext { ring, workload, .. } = context;
        let (signal, body) = self.encode(payload)?;
        let Some(signal) = signal.otlp() else {
            // Profiles stay together, because each shard would repeat much of the dictionary.
            let first = protos::resources(&body).next().map(Resource::bytes);
            let position = ShardingKey::Resource.ring_key(first.unwrap_or_default());
            workload.record_costs(vec![(position, body.len() as u64)]);
            let owner = ring.owner_index(position).unwrap_or_default();
            return Ok(vec![(owner, payload.clone())]);
        };

        let keys = self.with_agreed(context.routing_key);
        let key = keys.for_signal(signal);
        let mut costs = Vec::new();
        let hash_of = |piece: &[u8]| {
            let ring_key = keys.ring_key(signal, piece);
            // No single trace is heavy enough to pin.
            if key != ShardingKey::TraceId {
                costs.push((ring_key, piece.len() as u64));
            }
            ring_key.position()
        };
        let owner = |hash| {
            ring.owner_index(RingKey::from_hash(hash))
                .unwrap_or_default() as u64
        };

        let parts = protos::split_mapped(signal, &body, key.grain(), hash_of, owner);
        workload.record_costs(costs);
        let shards = parts.into_iter().map(|part| {
            let otlp = OtlpPayload::shard(signal, part.items, part.body);
            (part.bucket as usize, Payload::Otlp(otlp))
        });
        Ok(shards.collect())
    }

    fn series_key(&self, series: SeriesIdentity<'_>, context: SplitContext<'_>) -> Option<RingKey> {
        let keys = self.with_agreed(context.routing_key);
        match (series, keys.metrics) {
            (
                SeriesIdentity::OtlpResource(resource),
                ShardingKey::Resource | ShardingKey::Service,
            ) => Some(keys.ring_key(Signal::Metrics, resource)),
            _ => None,
        }
    }

    fn size(&self, payload: &Payload) -> u64 {
        payload.uncompressed_bytes()
    }

    fn encode(&self, payload: &Payload) -> Result<(batch::Signal, Bytes), Refusal> {
        let signal = match payload {
            Payload::OtlpProfiles(_) => batch::Signal::Profiles,
            other => other.otlp()?.signal().into(),
        };
        Ok((signal, payload.otlp_body()?))
    }

    fn decode(&self, signal: batch::Signal, body: Bytes) -> Result<Payload, ComponentError> {
        let budget = protos::Budget::for_bodies(body.len() as u64);
        let Some(signal) = signal.otlp() else {
            let counts = protos::profiles::check(&body, &budget)?;
            return Ok(OtlpProfilesPayload::plain(counts.items, body).into());
        };
        let counts = protos::check(signal, &body, &budget)?;
        Ok(Payload::Otlp(OtlpPayload::shard(
            signal,
            counts.items,
            body,
        )))
    }
}

#[cfg(test)]
mod tests {
    use protos::otlp::{
        ExportTraceServiceRequest, Message,
        common::v1::{AnyValue, KeyValue, any_value},
        resource,
        trace::v1::{ResourceSpans, ScopeSpans, Span},
    };

    use super::*;

    fn text_attribute(key: &str, value: &str) -> KeyValue {
        KeyValue {
            key: key.to_owned(),
            value: Some(AnyValue {
                value: Some(any_value::Value::StringValue(value.to_owned())),
            }),
            ..KeyValue::default()
        }
    }

    fn resource_spans(attributes: &[(&str, &str)], traces: &[u8]) -> ResourceSpans {
        let attributes = attributes
            .iter()
            .map(|(key, value)| text_attribute(key, value));
        let span = |trace: &u8| Span {
            trace_id: vec![*trace; 16],
            span_id: vec![1; 8],
            ..Span::default()
        };
        ResourceSpans {
            resource: Some(resource::v1::Resource {
                attributes: attributes.collect(),
                ..resource::v1::Resource::default()
            }),
            scope_spans: vec![ScopeSpans {
                spans: traces.iter().map(span).collect(),
                ..ScopeSpans::default()
            }],
            ..ResourceSpans::default()
        }
    }

    #[test]
    fn resource_key_ignores_attribute_order() {
        let one = resource_spans(&[("a", "1"), ("b", "2")], &[]).encode_to_vec();
        let turned = resource_spans(&[("b", "2"), ("a", "1")], &[]).encode_to_vec();
        let other = resource_spans(&[("a", "2"), ("b", "1")], &[]).encode_to_vec();
        let key = |piece: &[u8]| ShardingKey::Resource.ring_key(piece);
        assert_eq!(key(&one), key(&turned));
        assert_ne!(key(&one), key(&other));
        let pod =
            |name| resource_spans(&[("service.name", "s"), ("pod", name)], &[]).encode_to_vec();
        assert_eq!(
            ShardingKey::Service.ring_key(&pod("a")),
            ShardingKey::Service.ring_key(&pod("b"))
        );
        assert_ne!(
            ShardingKey::Service.ring_key(&pod("a")),
            ShardingKey::Service.ring_key(&one)
        );
    }

    #[test]
    fn target_key_ignores_the_attributes_from_target_info() {
        let keys = ShardingKeys {
            is_by_target: true,
            ..ShardingKeys::BY_TRACE
        };
        let key = |attributes: &[(&str, &str)]| {
            keys.ring_key(
                Signal::Metrics,
                &resource_spans(attributes, &[]).encode_to_vec(),
            )
        };
        let target = ("service.instance.id", "a:80");
        assert_eq!(key(&[target]), key(&[target, ("os.type", "linux")]));
        assert_ne!(key(&[target]), key(&[("service.instance.id", "b:80")]));
    }

    #[test]
    fn a_trace_is_not_split_between_owners() {
        let request = ExportTraceServiceRequest {
            resource_spans: vec![
                resource_spans(&[("a", "1")], &[1, 2, 3, 4, 1]),
                resource_spans(&[("b", "2")], &[3, 1]),
            ],
        };
        let body = Bytes::from(request.encode_to_vec());
        let ring = ring::Ring::new(["a", "b", "c"].map(str::to_owned));
        let key = ShardingKey::TraceId;
        let parts = protos::split(Signal::Traces, &body, key.grain(), |piece| {
            ring.owner_index(key.ring_key(piece)).unwrap() as u64
        });
        assert_eq!(parts.iter().map(|part| part.items).sum::<u64>(), 7);
        let mut owners = std::collections::BTreeMap::new();
        for part in parts {
            let request = ExportTraceServiceRequest::decode(part.body).unwrap();
            let resources = request.resource_spans.into_iter();
            for span in resources
                .flat_map(|resource| resource.scope_spans)
                .flat_map(|scope| scope.spans)
            {
                let owner = *owners.entry(span.trace_id).or_insert(part.bucket);
                assert_eq!(owner, part.bucket);
            }
        }
    }
}
