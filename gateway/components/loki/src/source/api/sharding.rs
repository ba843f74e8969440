//! Shards pushed log entries by stream.

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::{
    batch::{
        Batch, Consumer, Labels, LokiEntry, LokiPayload, LokiStream, Payload, Refusal, Signal,
    },
    cluster::RingKey,
    graph::ComponentError,
    ingest::{AcceptedBatch, Intake},
    tenancy::SeriesIdentity,
};
use prost::Message;
use support::sharding::{ShardFormat, ShardRouter, SplitContext};

/// Assigns each stream to one node, which then delivers all of its entries in order.
pub(super) struct StreamShards;

/// A shard between nodes. Unlike Loki's push request it needs no parsing of label strings.
#[derive(Message)]
struct WireShard {
    #[prost(message, repeated, tag = "1")]
    streams: Vec<WireStream>,
}

#[derive(Message)]
struct WireStream {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<WirePair>,
    #[prost(message, repeated, tag = "2")]
    entries: Vec<WireEntry>,
}

#[derive(Message)]
struct WireEntry {
    #[prost(sfixed64, tag = "1")]
    timestamp_nanoseconds: i64,
    #[prost(string, tag = "2")]
    line: String,
    #[prost(message, repeated, tag = "3")]
    metadata: Vec<WirePair>,
}

#[derive(Message)]
struct WirePair {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

/// Submits a batch to `consumer`, or through `router` to the owners of its streams.
///
/// `consumer` also counts the entries that relabeling dropped. The router bypasses it, so if there
/// are any (`has_dropped`), it receives an empty batch.
pub(super) async fn submit_batch(
    router: Option<&ShardRouter>,
    intake: &Intake,
    consumer: &dyn Consumer,
    batch: Batch,
    has_dropped: bool,
) -> Result<AcceptedBatch, Refusal> {
    let Some(router) = router.filter(|router| batch.items() > 0 && router.handles(Signal::Logs))
    else {
        return intake.submit(consumer, batch).await;
    };
    let context = batch.context.clone();
    let accepted = router.submit(batch).await?;
    if has_dropped {
        let payload = Payload::Loki(LokiPayload::new(Vec::new()));
        intake.submit(consumer, Batch { context, payload }).await?;
    }
    Ok(accepted)
}

impl ShardFormat for StreamShards {
    fn is_ordered(&self, _: Signal) -> bool {
        true
    }

    fn split(
        &self,
        payload: &Payload,
        SplitContext { ring, workload, .. }: SplitContext<'_>,
    ) -> Result<Vec<(usize, Payload)>, Refusal> {
        let mut shards: BTreeMap<usize, Vec<LokiStream>> = BTreeMap::new();
        let mut costs = Vec::new();
        let streams = payload.loki()?.streams().iter();
        for stream in streams.filter(|stream| !stream.entries.is_empty()) {
            let key = stream_key(&stream.labels);
            costs.push((key, line_bytes(stream)));
            let owner = ring.owner_index(key).unwrap_or_default();
            shards.entry(owner).or_default().push(stream.clone());
        }
        workload.record_costs(costs);
        let shard = |(owner, streams)| (owner, Payload::Loki(LokiPayload::new(streams)));
        Ok(shards.into_iter().map(shard).collect())
    }

    fn series_key(&self, series: SeriesIdentity<'_>, _: SplitContext<'_>) -> Option<RingKey> {
        match series {
            SeriesIdentity::Loki(labels) => Some(stream_key(labels)),
            _ => None,
        }
    }

    fn size(&self, payload: &Payload) -> u64 {
        let streams = payload.loki().map(LokiPayload::streams).unwrap_or_default();
        streams.iter().map(line_bytes).sum()
    }

    fn encode(&self, payload: &Payload) -> Result<(Signal, Bytes), Refusal> {
        let pair = |name: &str, value: &str| WirePair {
            name: name.to_owned(),
            value: value.to_owned(),
        };
        let entry = |entry: &LokiEntry| WireEntry {
            timestamp_nanoseconds: entry.timestamp_nanoseconds,
            line: entry.line.clone(),
            metadata: entry.metadata.iter().map(|(k, v)| pair(k, v)).collect(),
        };
        let stream = |stream: &LokiStream| WireStream {
            labels: stream.labels.iter().map(|(k, v)| pair(k, v)).collect(),
            entries: stream.entries.iter().map(entry).collect(),
        };
        let streams = payload.loki()?.streams().iter().map(stream).collect();
        Ok((Signal::Logs, WireShard { streams }.encode_to_vec().into()))
    }

    fn decode(&self, _: Signal, body: Bytes) -> Result<Payload, ComponentError> {
        let shard = WireShard::decode(body)?;
        let pair = |pair: WirePair| (pair.name, pair.value);
        let entry = |entry: WireEntry| LokiEntry {
            timestamp_nanoseconds: entry.timestamp_nanoseconds,
            line: entry.line,
            metadata: entry.metadata.into_iter().map(pair).collect(),
        };
        let stream = |stream: WireStream| LokiStream {
            labels: stream.labels.into_iter().map(pair).collect(),
            entries: stream.entries.into_iter().map(entry).collect(),
        };
        let streams = shard.streams.into_iter().map(stream).collect();
        Ok(Payload::Loki(LokiPayload::new(streams)))
    }
}

/// The ring key of a stream, whose labels include the tenant. It is part of the protocol between
/// nodes and must not change.
fn stream_key(labels: &Labels) -> RingKey {
    // Never occurs in UTF-8.
    const SEPARATOR: u8 = 0xff;
    let texts = labels.iter().flat_map(<[&str; 2]>::from);
    let identity: Vec<u8> = texts
        .flat_map(|text| text.bytes().chain([SEPARATOR]))
        .collect();
    RingKey::from_identity(&identity)
}

fn line_bytes(stream: &LokiStream) -> u64 {
    stream
        .entries
        .iter()
        .map(|entry| entry.line.len() as u64)
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod_stream(pod: u8, timestamp_nanoseconds: i64) -> LokiStream {
        LokiStream {
            labels: [("pod", pod.to_string())].into_iter().collect(),
            entries: vec![LokiEntry {
                timestamp_nanoseconds,
                line: format!("line \"{pod}\""),
                metadata: vec![("trace_id".to_owned(), "abc".to_owned())],
            }],
        }
    }

    #[test]
    fn stream_key_is_stable() {
        let labels = [("pod", "a"), ("job", "b")].into_iter().collect();
        assert_eq!(
            stream_key(&labels),
            RingKey::from_identity(b"job\xffb\xffpod\xffa\xff")
        );
    }

    #[test]
    fn split_keeps_each_stream_on_one_node_in_order() {
        let streams = [1, 2].map(|time| (0..30).map(move |pod| pod_stream(pod, time)));
        let request = Payload::Loki(LokiPayload::new(streams.into_iter().flatten().collect()));
        let ring = engine::cluster::Ring::new(["a", "b", "c"].map(str::to_owned));
        let shards = StreamShards.split(&request, SplitContext::new(&ring, &Default::default()));
        let shards = shards.unwrap();
        assert_eq!(shards.len(), 3);
        let mut times: BTreeMap<(Labels, usize), Vec<i64>> = BTreeMap::new();
        for (owner, shard) in shards {
            let (signal, body) = StreamShards.encode(&shard).unwrap();
            let received = StreamShards.decode(signal, body).unwrap();
            assert_eq!(received.loki().unwrap(), shard.loki().unwrap());
            for LokiStream { labels, entries } in received.loki().unwrap().streams() {
                let times = times.entry((labels.clone(), owner)).or_default();
                times.extend(entries.iter().map(|entry| entry.timestamp_nanoseconds));
            }
        }
        assert_eq!(times.len(), 30);
        assert!(times.values().all(|times| *times == [1, 2]));
    }
}
