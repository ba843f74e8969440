//! Produces records and assigns them to partitions.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Mutex,
        atomic::{AtomicU32, AtomicUsize, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::{Bytes, BytesMut};
use futures::future::join_all;
use kafka_protocol::{
    ResponseError,
    messages::{
        ProduceRequest,
        produce_request::{PartitionProduceData, TopicProduceData},
    },
    protocol::StrBytes,
    records::{
        Compression, NO_PARTITION_LEADER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, Record,
        RecordBatchEncoder, RecordEncodeOptions, TimestampType,
    },
};
use tokio::time::{Instant, sleep};

use crate::{
    ClusterClient, KafkaError, boxed,
    cluster::{ClusterMetadata, PartitionId, TopicSelection, by_topic, lock, topic_name},
    compression::CompressionMethod,
};

/// Number of attempts after a retriable error. Leader elections take a second or two.
const ATTEMPTS: u32 = 4;

/// The backoff between attempts.
const BACKOFF: Duration = Duration::from_millis(250);

/// Producer options.
#[derive(Clone, Debug)]
pub struct ProducerOptions {
    /// The acknowledgements required for a write.
    pub acks: RequiredAcks,
    /// The compression of batches.
    pub compression: CompressionMethod,
    /// How records are assigned to partitions.
    pub partitioner: Partitioner,
    /// How long the leader may wait for replicas.
    pub timeout: Duration,
    /// Whether to create missing topics, if the cluster allows it.
    pub creates_topics: bool,
    /// How long partition leaders are cached.
    pub refresh_interval: Duration,
    /// Maximum number of records per partition in one request.
    pub records_max: usize,
}

/// The acknowledgements required for a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredAcks {
    /// None, so delivery is unconfirmed.
    None,
    /// The partition leader.
    Leader,
    /// All in-sync replicas.
    All,
}

/// Assigns records to partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Partitioner {
    /// By key hash. Records without a key that are written together share a partition.
    Key(KeyHasher),
    /// Each partition in rotation.
    RoundRobin,
    /// The partition with the fewest records in flight.
    LeastBackup,
}

/// The hash function for keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyHasher {
    /// FNV-1a, as in Go clients.
    Fnv,
    /// MurmurHash2, as in Java clients.
    Murmur2,
}

/// A record to produce.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducerMessage {
    /// The record key.
    pub key: Option<Bytes>,
    /// The record value.
    pub value: Bytes,
    /// The record headers.
    pub headers: Vec<(String, Bytes)>,
}

/// A Kafka producer.
#[derive(Debug)]
pub struct Producer {
    cluster: ClusterClient,
    options: ProducerOptions,
    known: Mutex<HashMap<String, (Instant, ClusterMetadata)>>,
    turn: AtomicUsize,
    /// Number of messages in flight per partition.
    in_flight: Mutex<HashMap<PartitionId, AtomicU32>>,
}

impl Producer {
    /// Creates a producer for `cluster`.
    pub fn new(cluster: ClusterClient, options: ProducerOptions) -> Self {
        Self {
            cluster,
            options,
            known: Mutex::default(),
            turn: AtomicUsize::new(0),
            in_flight: Mutex::default(),
        }
    }

    /// Writes messages to a topic and waits for the required acknowledgements.
    ///
    /// # Errors
    /// If any message fails. Others may have been written.
    #[boxed]
    pub async fn write(
        &self,
        topic: &str,
        messages: Vec<ProducerMessage>,
    ) -> Result<(), KafkaError> {
        let mut rest = messages;
        for attempt in 1.. {
            let metadata = self.metadata(topic).await?;
            let assignments = self.assign_partitions(topic, rest, &metadata)?;
            let writes = assignments.into_iter().map(|(partition, messages)| {
                let metadata = &metadata;
                async move {
                    let count = u32::try_from(messages.len()).unwrap_or(u32::MAX);
                    self.count(&partition, |now| now.wrapping_add(count));
                    let written = self.write_to(&partition, &messages, metadata).await;
                    self.count(&partition, |now| now.wrapping_sub(count));
                    (written, messages)
                }
            });
            let mut failed = None;
            rest = Vec::new();
            for (written, messages) in join_all(writes).await {
                match written {
                    Ok(()) => {}
                    Err(KafkaError::Answer(answer))
                        if answer.is_retriable() && attempt < ATTEMPTS =>
                    {
                        rest.extend(messages);
                    }
                    Err(error) => failed = Some(error),
                }
            }
            if failed.is_some() || !rest.is_empty() {
                lock(&self.known).remove(topic);
            }
            if let Some(error) = failed {
                return Err(error);
            }
            if rest.is_empty() {
                break;
            }
            sleep(BACKOFF * attempt).await;
        }
        Ok(())
    }

    fn count(&self, partition: &PartitionId, change: impl Fn(u32) -> u32) {
        let mut in_flight = lock(&self.in_flight);
        let count = in_flight.entry(partition.clone()).or_default();
        let now = count.load(Ordering::Relaxed);
        count.store(change(now), Ordering::Relaxed);
    }

    /// Returns the topic's metadata, from the cache if it is fresh.
    async fn metadata(&self, topic: &str) -> Result<ClusterMetadata, KafkaError> {
        let known = lock(&self.known).get(topic).cloned();
        if let Some((at, metadata)) = known
            && at.elapsed() < self.options.refresh_interval
        {
            return Ok(metadata);
        }
        let names = [topic.to_owned()];
        let mut attempt = 1;
        loop {
            let asked = self
                .cluster
                .metadata(TopicSelection::Named(&names), self.options.creates_topics);
            let metadata = asked.await?;
            let partitions = metadata.topics.get(topic);
            // A topic that is being created briefly has no leaders.
            let is_ready = partitions.is_some_and(|partitions| {
                partitions
                    .iter()
                    .any(|partition| partition.leader.is_some())
            });
            if is_ready {
                let known = (Instant::now(), metadata.clone());
                lock(&self.known).insert(topic.to_owned(), known);
                return Ok(metadata);
            }
            if attempt == ATTEMPTS {
                let missing = ResponseError::UnknownTopicOrPartition;
                return Err(KafkaError::Answer(missing));
            }
            sleep(BACKOFF * attempt).await;
            attempt += 1;
        }
    }

    fn assign_partitions(
        &self,
        topic: &str,
        messages: Vec<ProducerMessage>,
        metadata: &ClusterMetadata,
    ) -> Result<BTreeMap<PartitionId, Vec<ProducerMessage>>, KafkaError> {
        let partitions = metadata.topics.get(topic).map_or(&[][..], Vec::as_slice);
        let led = partitions.iter();
        let led = led.filter(|partition| partition.leader.is_some());
        let led: Vec<i32> = led.map(|partition| partition.number).collect();
        if led.is_empty() {
            return Err(KafkaError::Answer(ResponseError::LeaderNotAvailable));
        }
        let in_turn = || led[self.turn.fetch_add(1, Ordering::Relaxed) % led.len()];
        let together = in_turn();
        let mut assignments: BTreeMap<PartitionId, Vec<ProducerMessage>> = BTreeMap::new();
        for message in messages {
            let key = message.key.as_deref().filter(|key| !key.is_empty());
            let number = match (self.options.partitioner, key) {
                // A key always maps to the same partition, even while that is unavailable.
                (Partitioner::Key(hasher), Some(key)) => {
                    partitions[hasher.choose(key, partitions.len())].number
                }
                (Partitioner::Key(_), None) => together,
                (Partitioner::RoundRobin, _) => in_turn(),
                (Partitioner::LeastBackup, _) => {
                    let in_flight = lock(&self.in_flight);
                    let load = |number: &i32| {
                        let partition = PartitionId {
                            topic: topic.into(),
                            number: *number,
                        };
                        let sent = in_flight.get(&partition);
                        let sent = sent.map_or(0, |sent| sent.load(Ordering::Relaxed) as usize);
                        sent + assignments.get(&partition).map_or(0, Vec::len)
                    };
                    led.iter().copied().min_by_key(load).unwrap_or(together)
                }
            };
            let partition = PartitionId {
                topic: topic.into(),
                number,
            };
            assignments.entry(partition).or_default().push(message);
        }
        Ok(assignments)
    }

    async fn write_to(
        &self,
        partition: &PartitionId,
        messages: &[ProducerMessage],
        metadata: &ClusterMetadata,
    ) -> Result<(), KafkaError> {
        let leader = metadata.leader(partition);
        let leader = leader.ok_or(KafkaError::Answer(ResponseError::LeaderNotAvailable))?;
        let client = self.cluster.client(leader);
        for messages in messages.chunks(self.options.records_max.max(1)) {
            let records = batch(messages, self.options.compression)?;
            let request = self.request(partition, records);
            if self.options.acks == RequiredAcks::None {
                client.send_without_response(&request).await?;
                continue;
            }
            let answer = client.send(&request).await?;
            let answers = answer.responses.iter();
            for answer in answers.flat_map(|topic| &topic.partition_responses) {
                KafkaError::check(answer.error_code)?;
            }
        }
        Ok(())
    }

    fn request(&self, partition: &PartitionId, records: Bytes) -> ProduceRequest {
        let data = |number| {
            PartitionProduceData::default()
                .with_index(number)
                .with_records(Some(records.clone()))
        };
        let topics = by_topic(std::slice::from_ref(partition));
        let topics = topics.into_iter().map(|(topic, numbers)| {
            TopicProduceData::default()
                .with_name(topic_name(&topic))
                .with_partition_data(numbers.into_iter().map(data).collect())
        });
        let milliseconds = self.options.timeout.as_millis();
        ProduceRequest::default()
            .with_acks(match self.options.acks {
                RequiredAcks::None => 0,
                RequiredAcks::Leader => 1,
                RequiredAcks::All => -1,
            })
            .with_timeout_ms(i32::try_from(milliseconds).unwrap_or(i32::MAX))
            .with_topic_data(topics.collect())
    }
}

/// Encodes messages as a compressed record batch.
pub(crate) fn batch(
    messages: &[ProducerMessage],
    method: CompressionMethod,
) -> Result<Bytes, KafkaError> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.map_or(0, |now| i64::try_from(now.as_millis()).unwrap_or(i64::MAX));
    let records = messages.iter().zip(0..).map(|(message, offset)| {
        let headers = message.headers.iter();
        let headers =
            headers.map(|(name, value)| (StrBytes::from_string(name.clone()), Some(value.clone())));
        Record {
            transactional: false,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
            producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_PRODUCER_EPOCH,
            timestamp_type: TimestampType::Creation,
            offset,
            // The base sequence is -1, which means none.
            sequence: i32::try_from(offset).unwrap_or(i32::MAX) - 1,
            timestamp: now,
            key: message.key.clone(),
            value: Some(message.value.clone()),
            headers: headers.collect(),
        }
    });
    let records: Vec<Record> = records.collect();
    let options = RecordEncodeOptions {
        version: 2,
        compression: method.codec.number(),
    };
    let compress = |plain: &mut BytesMut, compressed: &mut BytesMut, _: Compression| {
        compressed.extend_from_slice(&method.compress(plain)?);
        Ok(())
    };
    let mut batch = BytesMut::new();
    RecordBatchEncoder::encode_with_custom_compression(
        &mut batch,
        &records,
        &options,
        Some(compress),
    )
    .map_err(|error| KafkaError::Unreadable(format!("failed to encode records: {error}")))?;
    Ok(batch.freeze())
}

impl KeyHasher {
    /// Maps `key` to one of `count` partitions.
    fn choose(self, key: &[u8], count: usize) -> usize {
        match self {
            Self::Fnv => {
                let hash = key.iter().fold(0x811c_9dc5_u32, |hash, byte| {
                    (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
                });
                // Take the absolute value of the remainder, as other clients do.
                let rest = i64::from(hash.cast_signed()) % i64::try_from(count).unwrap_or(i64::MAX);
                usize::try_from(rest.unsigned_abs()).unwrap_or_default()
            }
            Self::Murmur2 => (murmur2(key) & 0x7fff_ffff) as usize % count,
        }
    }
}

/// MurmurHash2 with the seed of Kafka's Java client.
fn murmur2(key: &[u8]) -> u32 {
    const MIX: u32 = 0x5bd1_e995;
    let mut hash = 0x9747_b28c ^ u32::try_from(key.len()).unwrap_or(u32::MAX);
    let (words, rest) = key.as_chunks::<4>();
    for word in words {
        let mut word = u32::from_le_bytes(*word).wrapping_mul(MIX);
        word ^= word >> 24;
        hash = hash.wrapping_mul(MIX) ^ word.wrapping_mul(MIX);
    }
    if !rest.is_empty() {
        let word = rest.iter().rev();
        hash ^= word.fold(0, |word, byte| word << 8 | u32::from(*byte));
        hash = hash.wrapping_mul(MIX);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(MIX);
    hash ^ hash >> 15
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_hashes_match_other_clients() {
        // Test vectors of Kafka's Java client.
        for (key, hash) in [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            ("abc", 479_470_107),
        ] {
            assert_eq!(murmur2(key.as_bytes()).cast_signed(), hash, "{key}");
        }
        // FNV-1a of "a" is 0xe40c292c, which is negative: -468965076 % 10.
        assert_eq!(KeyHasher::Fnv.choose(b"a", 10), 6);
        assert_eq!(KeyHasher::Murmur2.choose(b"abc", 10), 7);
    }
}
