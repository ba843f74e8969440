//! Reads and writes one partition of a compacted topic, which keeps the last value of each key.

use std::ops::Range;

use bytes::Bytes;
use kafka::{
    KafkaError, PartitionEnd, PartitionId,
    consumer::{ConsumedRecord, OffsetReader},
    producer::ProducerMessage,
};
use tokio::time::sleep;

use crate::{KafkaLog, reader::FETCH_BYTES, topic::PROPAGATION_DELAY};

/// The size of the producer's largest batch of several messages, with its framing.
const BATCH_BYTES: usize = 1 << 20;

pub(crate) struct CompactedPartition<'a> {
    pub(crate) log: &'a KafkaLog,
    pub(crate) id: PartitionId,
    /// The consumer group that readers name. They never join it.
    pub(crate) group: String,
}

/// A read of a range of offsets.
pub(crate) struct PartitionScan {
    id: PartitionId,
    consumer: Option<OffsetReader>,
    offsets: Range<i64>,
}

impl CompactedPartition<'_> {
    pub(crate) async fn exists(&self) -> Result<bool, KafkaError> {
        let metadata = self.log.cluster.metadata().await?;
        Ok(metadata
            .topics
            .get(&self.id.topic)
            .is_some_and(|partitions| partitions.len() > self.id.number as usize))
    }

    /// Creates the topic. If that is not allowed, logs the `consequence` and returns false.
    pub(crate) async fn create(
        &self,
        partitions: u16,
        consequence: &str,
    ) -> Result<bool, KafkaError> {
        let topic = &*self.id.topic;
        let message_bytes = self
            .log
            .settings
            .message_bytes_max
            .max(BATCH_BYTES)
            .to_string();
        // Kafka compacts a segment only after it is closed.
        let config = [
            ("cleanup.policy", "compact"),
            ("max.message.bytes", message_bytes.as_str()),
            ("segment.bytes", "67108864"),
        ];

        let cause = if self.log.settings.manages_topics {
            match self.log.create_topic(topic, partitions, &config).await {
                Ok(()) => {
                    sleep(PROPAGATION_DELAY).await;
                    return Ok(true);
                }
                Err(error) if error.is_unreachable() => return Err(error),
                Err(error) => error.to_string(),
            }
        } else {
            "manage_topics is false".to_owned()
        };
        tracing::warn!(
            topic,
            partitions,
            "{consequence} until this topic exists with cleanup.policy=compact; cannot create it: {cause}"
        );
        Ok(false)
    }

    /// The offsets that the partition has.
    pub(crate) async fn offsets(&self) -> Result<Range<i64>, KafkaError> {
        let ids = std::slice::from_ref(&self.id);
        let start = self
            .log
            .cluster
            .ends(ids, PartitionEnd::Earliest)
            .await?
            .remove(&self.id);
        let end = self
            .log
            .cluster
            .ends(ids, PartitionEnd::Latest)
            .await?
            .remove(&self.id);
        let offsets = start.zip(end).map(|(start, end)| start..end);
        offsets.ok_or_else(|| {
            KafkaError::new(
                kafka::ErrorCode::LeaderNotAvailable,
                "the partition has no leader",
            )
        })
    }

    pub(crate) fn scan(&self, offsets: Range<i64>) -> Result<PartitionScan, KafkaError> {
        let consumer =
            (!offsets.is_empty()).then(|| self.log.start_offset_reader(&self.group, FETCH_BYTES));
        Ok(PartitionScan {
            id: self.id.clone(),
            consumer: consumer.transpose()?,
            offsets,
        })
    }

    /// The last value of a key.
    pub(crate) async fn read(&self, key: &str) -> Result<Option<Bytes>, KafkaError> {
        let mut scan = self.scan(self.offsets().await?)?;
        let mut value = None;
        while let Some(messages) = scan.next_batch().await? {
            let has_key = |message: &ConsumedRecord| message.key.as_deref() == Some(key.as_bytes());
            if let Some(last) = messages.into_iter().rfind(has_key) {
                value = last.value;
            }
        }
        Ok(value)
    }

    pub(crate) async fn write(&self, mut messages: Vec<ProducerMessage>) -> Result<(), KafkaError> {
        if messages.is_empty() {
            return Ok(());
        }

        for message in &mut messages {
            message.partition = Some(self.id.number);
        }
        self.log
            .producer
            .write(&[(self.id.topic.to_string(), messages)])
            .await
    }
}

impl PartitionScan {
    pub(crate) async fn next_batch(&mut self) -> Result<Option<Vec<ConsumedRecord>>, KafkaError> {
        let Some(consumer) = self.consumer.take().filter(|_| !self.offsets.is_empty()) else {
            return Ok(None);
        };

        let (consumer, batches) = consumer
            .read([(self.id.clone(), self.offsets.start)].into())
            .await?;
        self.consumer = Some(consumer);
        let mut messages = Vec::new();
        for (_, fetched) in batches {
            messages.extend(
                fetched
                    .records
                    .into_iter()
                    .filter(|message| self.offsets.contains(&message.offset)),
            );
            self.offsets.start = fetched.next;
        }
        Ok(Some(messages))
    }
}
