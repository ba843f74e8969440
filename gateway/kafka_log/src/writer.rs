//! Writes the staged records of a request to Kafka.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::{
    batch::{QueueKey, Refusal, RefusalKind, Signal, StagedWrites, offload},
    delivery::{PayloadFamily, compress_records, partition_record},
    services::SharedLog,
};
use futures::future::join_all;
use kafka::producer::{
    CompressionMethod, Partitioner, Producer, ProducerMessage, ProducerOptions, RequiredAcks,
};
use tokio::time::{Instant, sleep, timeout_at};
use xxhash_rust::xxh64::xxh64;

use crate::{
    KafkaLog, KafkaLogSettings, LocalFallback,
    copies::CopyOrigin,
    envelope::Envelope,
    log::{family_of, is_sampler},
    outbox, revisions,
    topic::{LogTopic, TopicError, TopicLayout},
};

/// The bytes at each end of an unsplit payload that select its partition.
const SAMPLE_BYTES: usize = 512;

/// How often a request checks whether the topic of its endpoint is known.
const RESOLVE_POLL: Duration = Duration::from_millis(20);

/// How long a source that cannot wait waits for Kafka, so that scrapes keep their interval.
const SOURCE_WAIT_MAX: Duration = Duration::from_millis(500);

/// The age of an outbox's oldest record above which new data joins it without waiting.
const OUTBOX_LAG_MAX: Duration = Duration::from_secs(2);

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
    pub(crate) async fn write_staged(
        &self,
        staged: &mut StagedWrites,
        can_wait: bool,
    ) -> Result<(), Refusal> {
        if self.is_removed() {
            return Ok(());
        }

        // A refused request is retried whole. Topics that are likely to fail are written first, so
        // that the others do not get a copy from each retry.
        let uses_outbox = !can_wait && self.settings.fallback == LocalFallback::Outbox;
        let destinations = self.take_records(staged).into_iter();
        let (failing, healthy) =
            destinations.partition(|(destination, _)| !uses_outbox && self.is_failing(destination));
        self.write_all(failing, staged, uses_outbox).await?;
        self.write_all(healthy, staged, uses_outbox).await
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
        uses_outbox: bool,
    ) -> Result<(), Refusal> {
        let mut writes = Vec::new();
        for (destination, records) in &destinations {
            writes.push(self.write(destination, records, uses_outbox));
        }
        let results = join_all(writes).await;

        let falls_back = uses_outbox || self.settings.fallback == LocalFallback::Deliver;
        for (result, (destination, group)) in results.into_iter().zip(destinations) {
            match result {
                Ok(true) => continue,
                Err(refusal) if !(falls_back && refusal.is_retryable()) => return Err(refusal),
                Ok(false) | Err(_) => {}
            }
            for (key, mut queue, record) in group.records {
                // A sampler decides these traces here, and its output waits for Kafka.
                if uses_outbox && !is_sampler(&destination)
                    || !outbox::find_pending(self, &destination, &key).is_empty()
                {
                    let opened = outbox::open(self, &destination, &key).await;
                    queue = opened.map_err(|error| {
                        Refusal::unavailable("log_unavailable", error.to_string())
                    })?;
                }
                staged.appends.push((queue, record));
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
    async fn write(
        &self,
        destination: &str,
        group: &DestinationRecords,
        uses_outbox: bool,
    ) -> Result<bool, Refusal> {
        let outboxes = group.records.iter();
        let outboxes = outboxes.flat_map(|(key, ..)| outbox::find_pending(self, destination, key));
        let outboxes: Vec<_> = outboxes.collect();
        // An outbox that is nearly written is awaited, because it would otherwise never get empty.
        let is_behind = |outbox: &wal::Queue| outbox.oldest_age_max() > Some(OUTBOX_LAG_MAX);
        let timeout = if !uses_outbox {
            self.settings.write_timeout
        } else if outboxes.iter().any(is_behind) {
            Duration::ZERO
        } else {
            SOURCE_WAIT_MAX
        };
        let deadline = Instant::now() + timeout;

        let topic = self
            .wait_for_topic(destination, deadline)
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
        let layout = topic.writable_layout().map_err(unavailable)?;
        // Data that can be queued locally must not wait for the timeout on every request.
        let write_error = topic.state.lock().write_error.clone();
        if let Some(error) = write_error
            && (uses_outbox || self.settings.fallback == LocalFallback::Deliver)
        {
            return Err(unavailable(error.into()));
        }
        for outbox in &outboxes {
            if !outbox::wait_until_written(outbox, deadline).await {
                return Err(unavailable(TopicError::OutboxPending));
            }
        }

        if topic.feeds_sampler {
            let records = group.records.iter().map(|(_, _, record)| record);
            let unpublished = revisions::find_unpublished(self, records);
            if !unpublished.is_empty() {
                let publish = Box::pin(revisions::publish(self, destination, unpublished));
                let deadline = deadline.max(Instant::now() + SOURCE_WAIT_MAX);
                let published = timeout_at(deadline, publish).await;
                let published = published.map_err(|_| kafka_unavailable())?;
                published.map_err(|error| unavailable(error.into()))?;
            }
        }

        let mut messages = Vec::new();
        for (key, _, record) in &group.records {
            let parts = self.encode(&topic, layout, group.family, key, record, uses_outbox);
            messages.extend(parts.await?);
        }
        let messages = [(topic.name.clone(), messages)];
        let timeout = timeout.max(SOURCE_WAIT_MAX);
        let result = self.producer.write_within(&messages, timeout).await;
        // A short timeout proves no failure. The outbox repeats the write with the full one.
        if !uses_outbox || is_sampler(destination) {
            topic.state.lock().write_error = result.clone().err();
        }
        result.map_err(|error| unavailable(error.into()))?;
        topic.counters.written.inc_by(items);
        Ok(true)
    }

    /// Splits a record over the partitions of a topic.
    pub(crate) async fn encode(
        &self,
        topic: &LogTopic,
        layout: TopicLayout,
        family: PayloadFamily,
        key: &QueueKey,
        record: &wal::Record,
        uses_outbox: bool,
    ) -> Result<Vec<ProducerMessage>, Refusal> {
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
        // Kafka's own compression does better on uncompressed records. But the WAL compresses an outbox,
        // and the producer recognises a repeated write only if its bytes are the same.
        if self.settings.compression == "none" || uses_outbox && parts.len() == 1 {
            compress_records(parts.iter_mut().map(|(_, part)| part).collect(), 0).await;
        }
        let mut messages = Vec::new();
        for (partition, part) in parts {
            messages.extend(encode_messages(family, key, &part, partition, layout)?);
        }
        Ok(messages)
    }

    /// Waits until the topic of a destination is known and has been checked once.
    async fn wait_for_topic(&self, destination: &str, deadline: Instant) -> Option<Arc<LogTopic>> {
        loop {
            if let Some(topic) = self.topic_of(destination) {
                // A timeout leaves the layout unset.
                let _ = timeout_at(deadline, topic.until_checked(self)).await;
                return Some(topic);
            }
            if Instant::now() >= deadline
                || self.settings.fallback == LocalFallback::Deliver
                    && self.endpoints_error.lock().is_some()
            {
                return None;
            }
            sleep(RESOLVE_POLL).await;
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
