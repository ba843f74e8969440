//! Copies a topic's messages to the queues of its destination.

use std::{sync::Arc, time::Duration};

use engine::{
    batch::{QueueKey, QueueLocation},
    delivery::PayloadFamily,
};
use kafka::{
    KafkaError, PartitionEnd, PartitionId,
    consumer::{
        self, AssignmentStrategy, ConsumerOptions, DeliveryWindow, FetchLimits, FetchedRecords,
        RecordHandler, TopicSubscription,
    },
};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    KafkaLog, copies,
    envelope::{Envelope, EnvelopeError},
    lock,
    topic::LogTopic,
};

/// The backoff after a failure.
const BACKOFF: Duration = Duration::from_secs(1);

/// How long removing the copies of revoked partitions may delay reading.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);

/// A member of a destination's consumer group.
pub(crate) struct TopicReader {
    pub(crate) log: Arc<KafkaLog>,
    pub(crate) topic: Arc<LogTopic>,
    pub(crate) destination: Arc<str>,
    pub(crate) family: PayloadFamily,
    pub(crate) stop: CancellationToken,
}

struct DecodedMessage {
    partition: PartitionId,
    offset: i64,
    tag: u64,
    key: QueueKey,
    record: wal::Record,
}

#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error("failed to open a local queue: {0}")]
    Open(#[from] wal::Error),
    #[error("failed to write to the local WAL: {0}")]
    Commit(#[from] wal::CommitError),
}

impl TopicReader {
    /// Checks and reads the topic until `stop` is cancelled.
    pub(crate) async fn run(self) {
        tokio::select! {
            () = self.topic.watch(&self.log) => {}
            () = self.consume(&self.stop) => {}
        }
    }

    async fn consume(&self, stop: &CancellationToken) {
        let (cluster, options) = (&self.log.settings.cluster, self.options());
        stop.run_until_cancelled(self.topic.until_checked(&self.log))
            .await;
        while !stop.is_cancelled() {
            let exists = lock(&self.topic.state).exists;
            if exists && let Err(error) = consumer::run(cluster, &options, self, stop).await {
                self.failed(&error);
            }
            stop.run_until_cancelled(sleep(BACKOFF)).await;
        }
    }

    fn options(&self) -> ConsumerOptions {
        let (topic, session_timeout) = (self.topic.name.clone(), self.log.settings.session_timeout);
        ConsumerOptions {
            group: topic.clone(),
            instance: None,
            wanted: TopicSubscription {
                names: Some(vec![topic.clone()]),
                matches: Arc::new(move |name| name == topic),
            },
            strategies: vec![AssignmentStrategy::CooperativeSticky],
            session_timeout,
            heartbeat_interval: session_timeout / 10,
            rebalance_timeout: Duration::from_secs(60),
            // Short, because the data after the last commit is sent again if this node is lost.
            commit_interval: Duration::from_millis(250),
            initial: PartitionEnd::Earliest,
            // Large fetches need fewer requests and WAL commits.
            fetch: FetchLimits {
                bytes_min: 1 << 20,
                wait_max: Duration::from_millis(200),
                bytes_max: 8 << 20,
                partition_bytes_max: 1 << 20,
                rack: String::new(),
            },
        }
    }

    fn decode(
        &self,
        read: Vec<(PartitionId, FetchedRecords)>,
    ) -> Result<Vec<DecodedMessage>, EnvelopeError> {
        let (window, mut decoded) = (&self.topic.window, Vec::new());
        let mut assemblers = lock(&window.chunks);
        for (partition, fetched) in read {
            let chunks = assemblers.entry(partition.clone()).or_default();
            for message in fetched.records {
                let (key, envelope) = match Envelope::read(&message, self.family) {
                    Err(error @ EnvelopeError::Invalid) => {
                        if (self.topic.counters.invalid.inc() + 1).is_power_of_two() {
                            let (topic, offset) = (self.topic.name.as_str(), message.offset);
                            tracing::warn!(
                                topic,
                                partition = partition.number,
                                offset,
                                "skipping a Kafka message: {error}"
                            );
                        }
                        continue;
                    }
                    result => result?,
                };
                let (mut offset, mut payload) = (message.offset, message.value.unwrap_or_default());
                if let Some(id) = envelope.chunk {
                    let Some(joined) = chunks.add(id, offset, payload) else {
                        continue;
                    };
                    (offset, payload) = joined;
                    lock(&window.copying).push((partition.clone(), offset));
                }
                let mut record = envelope.into_record(payload, message.timestamp);
                decoded.push(DecodedMessage {
                    partition: partition.clone(),
                    offset,
                    key,
                    tag: copies::tag(&mut record),
                    record,
                });
            }
            chunks.position = fetched.next;
        }
        Ok(decoded)
    }

    async fn copy(&self, messages: &[DecodedMessage]) -> Result<(), CopyError> {
        let (mut queues, mut appends) = (Vec::new(), Vec::new());
        for message in messages {
            // The window is the limit. The queue's own could drop data that is safe in Kafka.
            let queue = self.queue(&message.key).await?.unlimited();
            appends.push(wal::Append {
                queues: (&queue).into(),
                record: message.record.clone(),
            });
            queues.push(queue);
        }
        let wal = self.log.ctx.services().wal();
        wal.commit_sharing(None, appends, Vec::new()).await?;
        for (message, queue) in messages.iter().zip(queues) {
            let (partition, record) = (message.partition.clone(), &message.record);
            let bytes = (record.payload.len() + record.attributes.len()) as u64;
            self.topic
                .window
                .add(queue, partition, message.offset, message.tag, bytes);
            self.topic.counters.read.inc_by(record.items);
        }
        Ok(())
    }

    /// Returns a queue of the destination. It is new if only other nodes have seen the tenant.
    async fn queue(&self, key: &QueueKey) -> Result<wal::Queue, wal::Error> {
        let services = self.log.ctx.services();
        let name = key.queue_name(&self.destination, QueueLocation::First);
        if let Some(queue) = services.wal().find_queue(&name) {
            return Ok(queue);
        }
        let log = services.wal().clone();
        let create = move || log.queue(&name, wal::QueueLimits::default());
        let queue = tokio::task::spawn_blocking(create)
            .await
            .unwrap_or(Err(wal::Error::Closed))?;
        queue.join_pool(wal::Pool::Destination(self.destination.clone()))?;
        services.queues().rescan();
        Ok(queue)
    }

    fn report(&self, error: Option<String>) {
        lock(&self.topic.state).read_error = error;
    }
}

impl RecordHandler for TopicReader {
    fn assigned(&self, _: &str, partitions: &[PartitionId]) {
        let (topic, partitions) = (self.topic.name.as_str(), partitions.len());
        tracing::info!(topic, partitions, "Kafka partitions assigned");
        self.report(None);
    }

    fn failed(&self, error: &KafkaError) {
        // One unreachable broker is not a failure, and the topic's check detects an outage.
        if !error.is_unreachable() {
            self.report(Some(format!("failed to read: {error}")));
        }
    }

    fn window(&self) -> Option<Arc<dyn DeliveryWindow>> {
        Some(self.topic.window.clone())
    }

    async fn revoked(&self, partitions: Vec<PartitionId>) {
        let services = self.log.ctx.services();
        // After a reload, the topic may have no reader on any node.
        if self.stop.is_cancelled() && !services.listeners().is_shutting_down() {
            return;
        }
        let removal = async {
            for (queue, tags) in self.topic.window.tags_of(&partitions) {
                if let Err(error) = copies::remove(services, &queue, tags).await {
                    tracing::warn!(
                        queue = queue.name(),
                        "failed to remove copies of Kafka messages: {error}"
                    );
                }
            }
        };
        // Copies that remain are only duplicates.
        let _ = timeout(REMOVAL_TIMEOUT, removal).await;
    }

    async fn handle_records(&self, read: Vec<(PartitionId, FetchedRecords)>) {
        let messages = match self.decode(read) {
            Ok(messages) => messages,
            Err(error) => {
                // Skipping would lose data. This member times out, and other nodes take over.
                self.report(Some(error.to_string()));
                std::future::pending().await
            }
        };
        let (mut rest, mut batch) = (&messages[..], messages.len());
        while !rest.is_empty() {
            batch = batch.min(rest.len());
            match self.copy(&rest[..batch]).await {
                Ok(()) => rest = &rest[batch..],
                // A small or nearly full WAL can still admit a part.
                Err(_) if batch > 1 => batch /= 2,
                Err(error) => {
                    self.report(Some(error.to_string()));
                    sleep(BACKOFF).await;
                }
            }
        }
        lock(&self.topic.window.copying).clear();
        self.report(None);
    }
}
