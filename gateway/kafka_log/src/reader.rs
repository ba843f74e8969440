//! Copies a topic's messages to the queues of its destination.

mod checkpoints;
mod leftovers;

use std::{collections::HashSet, sync::Arc, time::Duration};

use engine::{
    batch::{QueueKey, QueueLocation},
    delivery::{PayloadFamily, compress_records},
    services::SharedLog,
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

use self::{checkpoints::CheckpointWriter, leftovers::LeftoverCopies};
use crate::{
    KafkaLog, copies,
    cursor::{QueueHash, ReadPass},
    envelope::{Envelope, EnvelopeError},
    order::{MessageTime, is_ordered},
    progress,
    revisions::RevisionImporter,
    topic::LogTopic,
    window::{LogMessage, PartitionBatch},
};

/// The most that one fetch returns for a partition.
pub(crate) const FETCH_BYTES: i32 = 1 << 20;

/// How long the group member waits for a new assignment to be prepared, before it defers messages.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(1);

/// How often leftover copies are checked.
const LEFTOVER_INTERVAL: Duration = Duration::from_secs(2);

/// How long a stopping reader may take to update its parked records and dead letters in Kafka.
const FINISH_TIMEOUT: Duration = Duration::from_secs(3);

/// The backoff after a failure.
pub(crate) const BACKOFF: Duration = Duration::from_secs(1);

/// How long removing the copies of revoked partitions may delay reading.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);

/// How often the window is checked for changes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long catching up stays with the oldest or the newest deferred queues.
const CATCH_UP_TURN: Duration = Duration::from_secs(1);

/// How long an unused catch-up consumer keeps its connections and buffers.
const CATCH_UP_IDLE: Duration = Duration::from_secs(60);

/// A member of a destination's consumer group.
pub(crate) struct TopicReader {
    pub(crate) log: Arc<KafkaLog>,
    pub(crate) topic: Arc<LogTopic>,
    pub(crate) destination: Arc<str>,
    /// The account that the topic's data is meant for.
    account: engine::services::BackendAccount,
    pub(crate) family: PayloadFamily,
    pub(crate) stop: CancellationToken,
    /// When it last received an assignment.
    assigned_at: parking_lot::Mutex<Option<Instant>>,
    /// Held from selecting records until they are in the WAL, which keeps them in order.
    copying: Mutex<LeftoverCopies>,
    revisions: RevisionImporter,
}

/// Why records cannot be copied between Kafka and the WAL.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error("failed to access a local queue: {0}")]
    Queue(#[from] wal::Error),
    #[error("failed to write to the local WAL: {0}")]
    Commit(#[from] wal::CommitError),
    #[error(transparent)]
    Kafka(#[from] KafkaError),
    #[error(transparent)]
    Envelope(#[from] EnvelopeError),
    #[error(transparent)]
    Revision(#[from] engine::batch::Refusal),
}

impl KafkaLog {
    fn consumer_options(&self, topic: &str) -> ConsumerOptions {
        let topic = topic.to_owned();
        let session_timeout = self.settings.session_timeout;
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
                partition_bytes_max: FETCH_BYTES,
                rack: String::new(),
            },
        }
    }

    /// Starts a consumer for messages that are already written, so it does not wait for more.
    pub(crate) fn start_offset_reader(
        &self,
        group: &str,
        fetch_bytes: i32,
    ) -> Result<OffsetReader, KafkaError> {
        let mut options = self.consumer_options(group);
        options.fetch.bytes_min = 1;
        options.fetch.wait_max = Duration::from_millis(50);
        options.fetch.partition_bytes_max = fetch_bytes;
        OffsetReader::start(&self.settings.cluster, &options)
    }
}

impl TopicReader {
    pub(crate) fn new(
        log: Arc<KafkaLog>,
        topic: Arc<LogTopic>,
        destination: Arc<str>,
        account: engine::services::BackendAccount,
        family: PayloadFamily,
        stop: CancellationToken,
    ) -> Self {
        Self {
            log,
            topic,
            destination,
            account,
            family,
            stop,
            assigned_at: None.into(),
            copying: Mutex::default(),
            revisions: RevisionImporter::default(),
        }
    }

    /// Checks and reads the topic until `stop` is cancelled.
    pub(crate) async fn run(self) {
        tokio::select! {
            () = self.topic.watch(&self.log) => {}
            () = self.consume(&self.stop) => {}
        }
    }

    async fn consume(&self, stop: &CancellationToken) {
        stop.run_until_cancelled(self.topic.until_checked(&self.log))
            .await;
        while !stop.is_cancelled() {
            let exists = self.topic.state.lock().exists;
            if exists {
                Box::pin(self.run_member()).await;
            }
            stop.run_until_cancelled(sleep(BACKOFF)).await;
        }
    }

    async fn run_member(&self) {
        let topic = &self.topic.name;
        self.topic.window.clear();
        *self.assigned_at.lock() = None;
        *self.copying.lock().await = LeftoverCopies::find(self).await.unwrap_or_else(|error| {
            tracing::warn!(topic, "failed to find local copies of Kafka messages, which may be delivered twice: {error}");
            LeftoverCopies::default()
        });

        let options = self.log.consumer_options(topic);
        let checkpoints = CheckpointWriter::new(self);
        tokio::select! {
            result = consumer::run(&self.log.settings.cluster, &options, self, &self.stop) => {
                if let Err(error) = result {
                    self.failed(&error);
                }
            }
            () = Box::pin(self.catch_up()) => {}
            () = Box::pin(self.count_backlog()) => {}
            () = Box::pin(self.track_copies()) => {}
            () = Box::pin(progress::supply_snapshots(self)) => {}
            () = checkpoints.run() => {}
        }

        // A member that stops during a rebalance may not get to revoke its partitions.
        let remaining = self.topic.window.commits().into_keys().collect();
        let finish = async {
            self.revoked(remaining).await;
            checkpoints.finish().await
        };

        if !matches!(timeout(FINISH_TIMEOUT, Box::pin(finish)).await, Ok(Ok(()))) {
            tracing::warn!(
                topic,
                "failed to update parked data and dead letters in Kafka; some may be duplicated"
            );
        }
    }

    async fn until_joined(&self) {
        while self.assigned_at.lock().is_none() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether another reader gets the partitions that this one loses. After a reload, the topic may
    /// have none on any node.
    fn has_successor(&self) -> bool {
        !self.stop.is_cancelled()
            || self.log.ctx.services().listeners().is_shutting_down()
            || !self.log.is_removed() && self.log.is_in_use(&self.topic)
    }

    /// Finds the copies that finish out of order, and removes the leftovers of other partitions.
    async fn track_copies(&self) {
        self.until_joined().await;
        let mut next_removal = Instant::now();
        loop {
            let mut leftovers = self.copying.lock().await;
            let mut result = self.topic.window.remove_finished().await;
            if Instant::now() >= next_removal && !self.stop.is_cancelled() {
                next_removal = Instant::now() + LEFTOVER_INTERVAL;
                let removed = timeout(REMOVAL_TIMEOUT, leftovers.remove_unowned(self)).await;
                result = result.and(removed.unwrap_or(Ok(())));
            }
            drop(leftovers);

            if let Err(error) = result {
                tracing::warn!(
                    topic = self.topic.name,
                    "failed to check local copies of Kafka messages: {error}"
                );
                sleep(BACKOFF).await;
            }
            sleep(2 * POLL_INTERVAL).await;
        }
    }

    /// Counts the messages that the earlier owners of this node's partitions deferred.
    async fn count_backlog(&self) {
        loop {
            sleep(POLL_INTERVAL).await;
            if !self.topic.window.uncounted_offsets().is_empty()
                && let Err(error) = self.read_uncounted().await
            {
                tracing::warn!(
                    topic = self.topic.name,
                    "failed to measure a backlog: {error}"
                );
                sleep(10 * BACKOFF).await;
            }
        }
    }

    async fn read_uncounted(&self) -> Result<(), CopyError> {
        let mut consumer = self
            .log
            .start_offset_reader(&self.topic.name, FETCH_BYTES)?;
        loop {
            let from = self.topic.window.uncounted_offsets();
            if from.is_empty() {
                return Ok(());
            }

            let batches;
            (consumer, batches) = consumer.read(from.clone()).await?;
            for (id, fetched) in batches {
                if let Some(&offset) = from.get(&id) {
                    self.topic.window.count_inherited(&self.decode(
                        id,
                        fetched,
                        ReadPass::CatchUp(offset),
                    )?);
                }
            }
        }
    }

    /// Reads the messages of deferred queues whenever they have space.
    async fn catch_up(&self) {
        loop {
            sleep(POLL_INTERVAL).await;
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
        let mut reader = self
            .log
            .start_offset_reader(&self.topic.name, FETCH_BYTES)?;
        let mut oldest = true;
        let mut turn_start = Instant::now();
        while turn_start.elapsed() < CATCH_UP_IDLE {
            let from = self.topic.window.catch_up_offsets(oldest);
            if from.is_empty() {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            let mut read;
            (reader, read) = reader.read(from.clone()).await?;
            read.retain(|(id, _)| from.contains_key(id));
            self.store(read, |id| ReadPass::CatchUp(from[id])).await;
            if turn_start.elapsed() >= CATCH_UP_TURN {
                oldest = !oldest;
                turn_start = Instant::now();
            }
        }
        Ok(())
    }

    /// Whether the destination sends one request at a time. That is assumed while it restarts.
    pub(crate) fn is_sequential(&self) -> bool {
        let limits = self.log.ctx.services().queues().limits(&self.destination);
        limits.is_none_or(|limits| limits.is_sequential)
    }

    fn decode(
        &self,
        partition: PartitionId,
        fetched: FetchedRecords,
        pass: ReadPass,
    ) -> Result<PartitionBatch, EnvelopeError> {
        let is_sequential = self.is_sequential();
        let mut messages = Vec::with_capacity(fetched.records.len());
        for message in fetched.records {
            match Envelope::read(&message, self.family) {
                Ok((key, envelope)) => messages.push(LogMessage {
                    queue: QueueHash::from_key(&key),
                    time: MessageTime::from_message(
                        self.family,
                        is_sequential,
                        &key,
                        &envelope,
                        &message,
                    ),
                    is_ordered: is_ordered(key.signal),
                    offset: message.offset,
                    timestamp: message.timestamp,
                    payload: message.value.unwrap_or_default(),
                    key,
                    envelope,
                }),
                Err(error @ EnvelopeError::Invalid) => {
                    let is_new = matches!(pass, ReadPass::Head);
                    if is_new && (self.topic.counters.invalid.inc() + 1).is_power_of_two() {
                        let topic = self.topic.name.as_str();
                        let offset = message.offset;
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

        let mut records = self.topic.window.select(batches);
        let cache_bytes = self.log.ctx.services().memory().plan().plain_bodies;
        let copies = records.iter_mut().map(|(_, record)| record);
        compress_records(copies.collect(), cache_bytes).await;
        let mut rest = &records[..];
        let mut batch_size = records.len();
        while !rest.is_empty() {
            batch_size = batch_size.min(rest.len());
            match self.copy(&rest[..batch_size], &mut leftovers).await {
                Ok(()) => rest = &rest[batch_size..],
                // A small or nearly full WAL can still admit a part.
                Err(_) if batch_size > 1 => batch_size /= 2,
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
        leftovers: &mut LeftoverCopies,
    ) -> Result<(), CopyError> {
        let _writes = Box::pin(self.revisions.import(self, records)).await?;
        let mut queues = Vec::new();
        let mut appends = Vec::new();
        for (key, record) in records {
            let queue = self.open_queue(key, QueueLocation::First).await?;
            if leftovers.position_of(&queue, record).is_none() {
                appends.push(wal::Append {
                    queues: (&queue).into(),
                    record: record.clone(),
                });
            }
            queues.push(queue);
        }

        let wal = self.log.ctx.services().wal();
        let options = wal::CommitOptions {
            shares_payloads: true,
            ..wal::CommitOptions::default()
        };
        wal.commit_with(options, appends, Vec::new()).await?;
        for ((key, record), queue) in records.iter().zip(queues) {
            let position = leftovers.take(&queue, record);
            self.topic.window.copied(key, queue, position);
            self.topic.counters.read.inc_by(record.items);
        }
        Ok(())
    }

    /// Returns a queue of the destination. It is new if only other nodes have seen the tenant.
    pub(crate) async fn open_queue(
        &self,
        key: &QueueKey,
        location: QueueLocation,
    ) -> Result<wal::Queue, wal::Error> {
        let services = self.log.ctx.services();
        let name = key.queue_name(&self.destination, location);
        if self.log.has_left_account(&self.destination, self.account) {
            self.stop.cancel();
            return Err(wal::Error::NoQueue { queue: name });
        }
        if self.topic.feeds_sampler {
            return Ok(copies::open_queue(services, name, wal::Pool::Staging)
                .await?
                .for_transfer());
        }

        // The window is the limit. The queue's own could drop data that is safe in Kafka.
        let pool = wal::Pool::Destination(self.destination.clone());
        Ok(copies::open_queue(services, name, pool).await?.unlimited())
    }

    async fn remove_copies(
        &self,
        queue: &wal::Queue,
        tags: &HashSet<u64>,
    ) -> Result<(), wal::Error> {
        let mut pending = copies::find_pending(queue, queue.first_pending()).await?;
        pending.retain(|(_, origin)| tags.contains(&origin.tag));
        let positions = pending.into_iter().map(|(position, _)| position).collect();
        copies::remove_records(self.log.ctx.services(), queue, positions).await
    }

    fn report(&self, error: Option<String>) {
        self.topic.state.lock().read_error = error;
    }
}

impl RecordHandler for TopicReader {
    fn assigned(&self, _: &str, partitions: &[PartitionId]) {
        let topic = self.topic.name.as_str();
        let partitions = partitions.len();
        tracing::info!(topic, partitions, "Kafka partitions assigned");
        *self.assigned_at.lock() = Some(Instant::now());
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
        let items = self.topic.window.undelivered_items();
        let undelivered = self.topic.window.revoke(&partitions);

        if services.listeners().is_shutting_down() {
            services
                .shared_log()
                .leave_items(items.saturating_sub(self.topic.window.undelivered_items()));
        }
        if !self.has_successor() {
            return;
        }

        let removal = async {
            for (queue, tags) in undelivered {
                if let Err(error) = self.remove_copies(&queue, &tags).await {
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
        let deadline = self
            .assigned_at
            .lock()
            .map(|assigned_at| assigned_at + PREPARE_TIMEOUT);
        while Some(Instant::now()) < deadline && self.topic.window.is_preparing() {
            sleep(POLL_INTERVAL / 10).await;
        }
        self.store(read, |_| ReadPass::Head).await;
    }
}
