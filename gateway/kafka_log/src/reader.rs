//! Copies a topic's messages to the queues of its destination.

use std::{collections::HashSet, sync::Arc, time::Duration};

use engine::{
    batch::{QueueKey, QueueLocation},
    delivery::PayloadFamily,
};
use kafka::{
    KafkaError, PartitionEnd, PartitionId,
    consumer::{
        self, AssignmentStrategy, ConsumerOptions, DeliveryWindow, FetchLimits, FetchedRecords,
        OffsetReader, RecordHandler, TopicSubscription,
    },
};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    KafkaLog, copies,
    cursor::ReadPass,
    envelope::{Envelope, EnvelopeError},
    lock,
    topic::LogTopic,
    window::PartitionBatch,
};

/// The backoff after a failure.
const BACKOFF: Duration = Duration::from_secs(1);

/// How long removing the copies of revoked partitions may delay reading.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);

/// How often deferred queues are checked for space.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(100);

/// How long catching up stays with the oldest or the newest deferred queues.
const CATCH_UP_TURN: Duration = Duration::from_secs(1);

/// How long an unused catch-up consumer keeps its connections and buffers.
const CATCH_UP_IDLE: Duration = Duration::from_secs(60);

/// A member of a destination's consumer group.
pub(crate) struct TopicReader {
    pub(crate) log: Arc<KafkaLog>,
    pub(crate) topic: Arc<LogTopic>,
    pub(crate) destination: Arc<str>,
    pub(crate) family: PayloadFamily,
    pub(crate) stop: CancellationToken,
    /// Held from selecting records until they are in the WAL, which keeps them in order. It has the
    /// tags of the copies that an earlier reader left, until their messages are read again.
    pub(crate) copying: Mutex<HashSet<u64>>,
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
            if exists {
                self.topic.window.clear();
                self.find_leftovers().await;
                tokio::select! {
                    result = consumer::run(cluster, &options, self, stop) => {
                        if let Err(error) = result {
                            self.failed(&error);
                        }
                    }
                    () = Box::pin(self.catch_up()) => {}
                }
            }
            stop.run_until_cancelled(sleep(BACKOFF)).await;
        }
    }

    async fn find_leftovers(&self) {
        let wal = self.log.ctx.services().wal().clone();
        let destination = self.destination.clone();
        let found =
            tokio::task::spawn_blocking(move || copies::find_pending(&wal, &destination)).await;

        match found.unwrap_or(Err(wal::Error::Closed)) {
            Ok(tags) => *self.copying.lock().await = tags,
            Err(error) => tracing::warn!(
                topic = self.topic.name,
                "failed to find local copies of Kafka messages, which may be delivered twice: {error}"
            ),
        }
    }

    /// Reads the messages of deferred queues whenever they have space.
    async fn catch_up(&self) {
        loop {
            sleep(CATCH_UP_INTERVAL).await;
            if !self.topic.window.catch_up_offsets(true).is_empty()
                && let Err(error) = self.read_deferred().await
            {
                tracing::warn!(topic = self.topic.name, "failed to read a backlog: {error}");
                self.failed(&error);
                sleep(BACKOFF).await;
            }
        }
    }

    /// Alternates between the oldest queues, which lets the others join one scan, and the newest,
    /// which must not wait for a long backlog.
    async fn read_deferred(&self) -> Result<(), KafkaError> {
        let mut options = self.options();
        // Waiting for a large fetch would keep this consumer behind the group member.
        options.fetch.bytes_min = 1;
        let mut reader = OffsetReader::start(&self.log.settings.cluster, &options)?;
        let (mut oldest, mut turn_start) = (true, Instant::now());
        while turn_start.elapsed() < CATCH_UP_IDLE {
            let from = self.topic.window.catch_up_offsets(oldest);
            if from.is_empty() {
                sleep(CATCH_UP_INTERVAL).await;
                continue;
            }
            let mut read;
            (reader, read) = reader.read(from.clone()).await?;
            read.retain(|(id, _)| from.contains_key(id));
            self.store(read, |id| ReadPass::CatchUp(from[id])).await;
            if turn_start.elapsed() >= CATCH_UP_TURN {
                (oldest, turn_start) = (!oldest, Instant::now());
            }
        }
        Ok(())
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
        partition: PartitionId,
        fetched: FetchedRecords,
        pass: ReadPass,
    ) -> Result<PartitionBatch, EnvelopeError> {
        let mut messages = Vec::with_capacity(fetched.records.len());
        for message in fetched.records {
            match Envelope::read(&message, self.family) {
                Ok((key, envelope)) => messages.push((key, envelope, message)),
                Err(error @ EnvelopeError::Invalid) => {
                    let is_new = matches!(pass, ReadPass::Head);
                    if is_new && (self.topic.counters.invalid.inc() + 1).is_power_of_two() {
                        let (topic, offset) = (self.topic.name.as_str(), message.offset);
                        tracing::warn!(
                            topic,
                            partition = partition.number,
                            offset,
                            "skipping a Kafka message: {error}"
                        );
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(PartitionBatch {
            partition,
            pass,
            messages,
            end: fetched.next,
        })
    }

    /// Copies the messages that the window selects, and retries until all are in the WAL.
    async fn store(
        &self,
        read: Vec<(PartitionId, FetchedRecords)>,
        pass_of: impl Fn(&PartitionId) -> ReadPass,
    ) {
        let mut leftovers = self.copying.lock().await;
        let mut batches = Vec::new();
        for (partition, fetched) in read {
            let pass = pass_of(&partition);
            match self.decode(partition, fetched, pass) {
                Ok(batch) => batches.push(batch),
                Err(error) => {
                    // Skipping would lose data. This member times out, and other nodes take over.
                    self.report(Some(error.to_string()));
                    std::future::pending::<()>().await;
                }
            }
        }
        let records = self.topic.window.select(batches);
        let (mut rest, mut batch) = (&records[..], records.len());
        while !rest.is_empty() {
            batch = batch.min(rest.len());
            match self.copy(&rest[..batch], &mut leftovers).await {
                Ok(()) => rest = &rest[batch..],
                // A small or nearly full WAL can still admit a part.
                Err(_) if batch > 1 => batch /= 2,
                Err(error) => {
                    self.report(Some(error.to_string()));
                    sleep(BACKOFF).await;
                }
            }
        }
        self.report(None);
    }

    async fn copy(
        &self,
        records: &[(QueueKey, wal::Record)],
        leftovers: &mut HashSet<u64>,
    ) -> Result<(), CopyError> {
        let (mut queues, mut appends) = (Vec::new(), Vec::new());
        for (key, record) in records {
            // The window is the limit. The queue's own could drop data that is safe in Kafka.
            let queue = self.queue(key).await?.unlimited();
            if copies::read_tag(record).is_none_or(|tag| !leftovers.contains(&tag)) {
                appends.push(wal::Append {
                    queues: (&queue).into(),
                    record: record.clone(),
                });
            }
            queues.push(queue);
        }
        let wal = self.log.ctx.services().wal();
        wal.commit_sharing(None, appends, Vec::new()).await?;
        for ((key, record), queue) in records.iter().zip(queues) {
            if let Some(tag) = copies::read_tag(record) {
                leftovers.remove(&tag);
            }
            self.topic.window.copied(key, queue);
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
        let _copying = self.copying.lock().await;
        let undelivered = self.topic.window.revoke(&partitions);
        // After a reload, the topic may have no reader on any node.
        if self.stop.is_cancelled() && !services.listeners().is_shutting_down() {
            return;
        }
        let removal = async {
            for (queue, tags) in undelivered {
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
        self.store(read, |_| ReadPass::Head).await;
    }
}
