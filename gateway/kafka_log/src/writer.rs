//! Writes the staged records of a request to Kafka.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::{
    batch::{QueueKey, Refusal, RefusalKind, Signal, StagedWrites, offload},
    delivery::{PayloadFamily, compress_records, partition_record},
};
use futures::future::join_all;
use kafka::producer::{
    CompressionMethod, Partitioner, Producer, ProducerMessage, ProducerOptions, RequiredAcks,
};
use tokio::time::{Instant, sleep, timeout_at};
use xxhash_rust::xxh64::xxh64;

use crate::{
    KafkaLog, KafkaLogSettings,
    copies::CopyOrigin,
    envelope::Envelope,
    log::family_of,
    topic::{LogTopic, TopicError, TopicLayout},
};

/// The bytes at each end of an unsplit payload that select its partition.
const SAMPLE_BYTES: usize = 512;

/// How often a request checks whether the topic of its endpoint is known.
const RESOLVE_POLL: Duration = Duration::from_millis(20);

/// Creates the producer that all requests share, so that their messages are batched.
pub(crate) fn create_producer(settings: &KafkaLogSettings) -> Producer {
    let options = ProducerOptions {
        acks: RequiredAcks::All,
        compression: CompressionMethod {
            codec: settings.compression.clone(),
            level: None,
        },
        // Every message specifies its partition.
        partitioner: Partitioner::Murmur2,
        timeout: settings.write_timeout,
        creates_topics: false,
        refresh_interval: Duration::from_secs(10),
        records_max: usize::MAX,
        bytes_max: settings.message_bytes_max,
    };
    Producer::new(settings.cluster.clone(), options).with_tombstones()
}

/// The records of one request for one destination.
struct DestinationRecords {
    family: PayloadFamily,
    records: Vec<(QueueKey, wal::Queue, wal::Record)>,
}

impl KafkaLog {
    /// Writes the records that belong in Kafka, and removes them from `staged`.
    pub(crate) async fn write_staged(&self, staged: &mut StagedWrites) -> Result<(), Refusal> {
        if self.is_removed() {
            return Ok(());
        }

        // A refused request is retried whole. Topics that are likely to fail are written first, so
        // that the others do not get a copy from each retry.
        let destinations = self.take_records(staged).into_iter();
        let (failing, healthy) =
            destinations.partition(|(destination, _)| self.is_failing(destination));
        self.write_all(failing, staged).await?;
        self.write_all(healthy, staged).await
    }

    fn is_failing(&self, destination: &str) -> bool {
        let Some(topic) = self.topic_of(destination) else {
            return true;
        };
        let state = topic.state.lock();
        state.layout.is_none() || state.write_error.is_some()
    }

    /// Writes to the topics concurrently. Records that fall back to the local WAL return to `staged`.
    async fn write_all(
        &self,
        destinations: BTreeMap<String, DestinationRecords>,
        staged: &mut StagedWrites,
    ) -> Result<(), Refusal> {
        let mut writes = Vec::new();
        for (destination, records) in &destinations {
            writes.push(self.write(destination, records));
        }
        let results = join_all(writes).await;

        for (result, group) in results.into_iter().zip(destinations.into_values()) {
            let is_written = match result {
                Err(refusal) if self.settings.falls_back && refusal.is_retryable() => false,
                result => result?,
            };
            if !is_written {
                staged.appends.extend(
                    group
                        .records
                        .into_iter()
                        .map(|(_, queue, record)| (queue, record)),
                );
            }
        }
        Ok(())
    }

    /// Removes the records that belong in Kafka, and groups them by destination.
    fn take_records(&self, staged: &mut StagedWrites) -> BTreeMap<String, DestinationRecords> {
        let mut destinations = BTreeMap::<String, DestinationRecords>::new();
        staged.appends.retain_mut(|(queue, record)| {
            let Some((owner, key)) = QueueKey::parse(queue.name()) else {
                return true;
            };
            let Some(family) = family_of(owner) else {
                if self.local_components.lock().insert(owner.to_owned()) {
                    tracing::warn!(
                        component = owner,
                        "this component holds data in the local WAL, which kafka_log does not replicate"
                    );
                }
                return true;
            };
            CopyOrigin::erase(record);
            let empty = DestinationRecords { family, records: Vec::new() };
            let group = destinations.entry(owner.to_owned()).or_insert(empty);
            group.records.push((key, queue.clone(), record.clone()));
            false
        });
        destinations
    }

    /// Returns false if the records belong in the local WAL.
    async fn write(&self, destination: &str, group: &DestinationRecords) -> Result<bool, Refusal> {
        let topic = self
            .wait_for_topic(destination)
            .await
            .ok_or_else(kafka_unavailable)?;
        if topic.state.lock().stays_local {
            return Ok(false);
        }

        let items: u64 = group.records.iter().map(|entry| entry.2.items).sum();
        let unavailable = |error: TopicError| {
            topic.counters.failed.inc_by(items);
            tracing::debug!(topic = topic.name, "failed to write to Kafka: {error}");
            kafka_unavailable()
        };
        let layout = self.writable_layout(&topic).map_err(unavailable)?;
        let family = group.family;
        let mut messages = Vec::new();
        for (key, _, record) in &group.records {
            let mut parts = if key.signal == Signal::Metrics
                || family == PayloadFamily::Loki
                || topic.feeds_sampler
                || self.settings.splits_unordered
            {
                split_record(family, key.signal, record.clone(), layout).await?
            } else {
                vec![(
                    sample_hash(&record.payload) % layout.partitions,
                    record.clone(),
                )]
            };
            // Kafka's own compression does better on uncompressed records.
            if self.settings.compression == "none" {
                compress_records(parts.iter_mut().map(|(_, part)| part).collect(), 0).await;
            }
            for (partition, part) in parts {
                messages.extend(encode_messages(family, key, &part, partition, layout)?);
            }
        }
        let result = self.producer.write(&[(topic.name.clone(), messages)]).await;
        topic.state.lock().write_error = result.clone().err();
        result.map_err(|error| unavailable(error.into()))?;
        topic.counters.written.inc_by(items);
        Ok(true)
    }

    /// Waits until the topic of a destination is known and has been checked once.
    async fn wait_for_topic(&self, destination: &str) -> Option<Arc<LogTopic>> {
        let deadline = Instant::now() + self.settings.write_timeout;
        loop {
            if let Some(topic) = self.topic_of(destination) {
                // A timeout leaves the layout unset.
                let _ = timeout_at(deadline, topic.until_checked(self)).await;
                return Some(topic);
            }
            if Instant::now() >= deadline
                || self.settings.falls_back && self.endpoints_error.lock().is_some()
            {
                return None;
            }
            sleep(RESOLVE_POLL).await;
        }
    }

    fn writable_layout(&self, topic: &LogTopic) -> Result<TopicLayout, TopicError> {
        let state = topic.state.lock();
        match (&state.write_error, state.layout) {
            // Clients must not wait for the timeout on every request during an outage.
            (Some(error), _) if self.settings.falls_back => Err(error.clone().into()),
            (_, Some(layout)) => Ok(layout),
            (_, None) => Err(state.check_error.clone().unwrap_or(TopicError::Unchecked)),
        }
    }
}

fn kafka_unavailable() -> Refusal {
    // The cause names brokers and backends, which clients should not see.
    let message = "failed to write to Kafka; see the health of the kafka_log block";
    Refusal::unavailable("kafka_unavailable", message)
}

async fn split_record(
    family: PayloadFamily,
    signal: Signal,
    record: wal::Record,
    layout: TopicLayout,
) -> Result<Vec<(u32, wal::Record)>, Refusal> {
    let parts = offload(record.payload.len(), move || {
        partition_record(family, signal, &record, layout.partitions)
    });
    parts
        .await
        .map_err(|error| Refusal::unavailable("log_unavailable", error.to_string()))?
        .map_err(|error| Refusal::malformed(error.to_string()))
}

fn encode_messages(
    family: PayloadFamily,
    key: &QueueKey,
    record: &wal::Record,
    partition: u32,
    layout: TopicLayout,
) -> Result<Vec<ProducerMessage>, Refusal> {
    let mut envelope = Envelope::new(family, key, record);
    envelope.partitions = layout.partitions.get();
    envelope
        .into_messages(&record.payload, partition, layout.message_bytes_max)
        .ok_or_else(|| Refusal {
            kind: RefusalKind::TooLarge,
            reason: "too_large",
            cause: None,
            message: "request headers exceed half of Kafka's message size limit".into(),
        })
}

/// Spreads payloads over partitions. A retried request gets the same one, so the producer can
/// recognise it.
fn sample_hash(payload: &[u8]) -> u32 {
    let sample = payload.len().min(SAMPLE_BYTES);
    let head = xxh64(&payload[..sample], payload.len() as u64);
    xxh64(&payload[payload.len() - sample..], head) as u32
}
