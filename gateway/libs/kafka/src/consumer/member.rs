//! The blocking loop of a group member: subscribing, polling, rebalancing and committing.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError},
    },
    time::{Duration, SystemTime},
};

use rdkafka::{
    Offset, TopicPartitionList,
    consumer::{CommitMode, Consumer},
};
use tokio::{sync::mpsc::UnboundedSender, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    ConsumerOptions, DeliveryWindow, FetchedRecords, OffsetCommit,
    initial_offsets::{StartPosition, fetch_initial_offsets},
    pending::PendingBatch,
    rebalance::{GroupConsumer, Rebalance, RebalanceSlot},
    records::poll_batch,
    unassigned::find_unassigned_topic,
};
use crate::{
    ClusterSettings, ErrorCode, KafkaError, PartitionEnd, PartitionId,
    context::CallbackContext,
    partition::{list_offsets, to_list},
    tls::TlsOptions,
};

/// How often to look for new topics that match a pattern, as in Alloy.
const TOPIC_INTERVAL: Duration = Duration::from_secs(30);

/// The same interval while no topic matches.
const TOPIC_WAIT_INTERVAL: Duration = Duration::from_secs(5);

/// How long after an assignment every topic must have a reader. A cooperative rebalance leaves
/// partitions without one until their previous owner has revoked them.
const ASSIGNMENT_CHECK_DELAY: Duration = Duration::from_secs(30);

/// How often to retry a failed lookup of initial offsets.
const INITIAL_OFFSET_INTERVAL: Duration = Duration::from_secs(2);

/// Timeout for counting partitions. It is short, because records and errors are not polled then.
const COUNT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the window may be full before fetching pauses, which discards prefetched records.
const PAUSE_DELAY: Duration = Duration::from_secs(1);

/// How long a revocation waits for deliveries, which the next owner would repeat. It exceeds the
/// default batch deadline of remote write.
const REVOKE_WAIT: Duration = Duration::from_secs(6);

/// The same wait for a member that leaves. It must fit in `STOP_TIMEOUT`.
const LEAVE_WAIT: Duration = Duration::from_secs(3);

/// How often a waiting member checks the window.
const WINDOW_INTERVAL: Duration = Duration::from_millis(10);

/// How long the records of a tenant may delay other partitions. Their own partitions then pause.
const BLOCK_DELAY: Duration = Duration::from_millis(500);

/// The size of the records of paused partitions above which the whole member waits.
const BLOCKED_BYTES_MAX: usize = 16 << 20;

/// Patterns do not select the brokers' own topics. `rdkafka` does not expose their metadata flag.
const INTERNAL_TOPICS: [&str; 3] = [
    "__consumer_offsets",
    "__share_group_state",
    "__transaction_state",
];

/// A call of the `RecordHandler`.
pub(super) enum MemberEvent {
    Assigned(String, Vec<PartitionId>),
    Failed(KafkaError),
    MissingTopics(Option<String>),
    Start(PartitionId, Option<i64>, mpsc::Sender<Option<i64>>),
    Records(
        BTreeMap<PartitionId, FetchedRecords>,
        mpsc::Sender<Vec<PendingBatch>>,
    ),
    Revoked(Vec<PartitionId>),
    Rewound(PartitionId),
    Committed(PartitionId, i64),
}

struct PartitionProgress {
    /// The offset after the last processed record.
    next: Option<i64>,
    committed: Option<OffsetCommit>,
    /// Whether librdkafka's position can still be one in a deleted topic.
    has_stale_position: bool,
}

/// Progress that could not be committed before its partition was revoked.
struct FailedCommit {
    previous: Option<OffsetCommit>,
    attempted: OffsetCommit,
}

pub(super) struct GroupMember {
    consumer: GroupConsumer,
    settings: ClusterSettings,
    options: ConsumerOptions,
    window: Option<Arc<dyn DeliveryWindow>>,
    is_paused: bool,
    tls: Option<Arc<TlsOptions>>,
    events: UnboundedSender<MemberEvent>,
    stop: CancellationToken,
    topics: Vec<String>,
    /// The number of partitions of each topic at the last subscription or assignment.
    partition_counts: BTreeMap<String, usize>,
    assigned: BTreeMap<PartitionId, PartitionProgress>,
    /// Assigned partitions that are paused until their latest offset is known. librdkafka's own lookup
    /// falls back to the earliest offset, and does not report a result that could be committed.
    unresolved: BTreeSet<PartitionId>,
    next_offset_lookup: Instant,
    /// Unresolved partitions start at this time, so that records written during the wait are read.
    created_at: SystemTime,
    /// Revoked partitions whose last commit failed. If one is assigned again and no other member has
    /// committed to it, the processed records are not read again.
    uncommitted: BTreeMap<PartitionId, FailedCommit>,
    /// Revoked partitions that had a commit. Kafka deletes it only together with the topic.
    once_committed: BTreeSet<PartitionId>,
    /// Topics that were recreated while this member ran, so that all their records are new.
    recreated: BTreeSet<String>,
    /// The batches that the member waits for.
    pending: Vec<PendingBatch>,
    /// The batches whose partitions are paused, so that the member need not wait for them.
    blocked: Vec<PendingBatch>,
    /// The partitions whose last batch exceeded [`BLOCK_DELAY`]. Their next one is not waited for.
    slow: BTreeSet<PartitionId>,
    /// Commits that the handler receives once it has finished the partition's batch.
    unreported: BTreeMap<PartitionId, i64>,
    commits_metadata: bool,
    has_joined: bool,
    has_failed: bool,
}

impl GroupMember {
    pub(super) fn new(
        settings: ClusterSettings,
        options: ConsumerOptions,
        window: Option<Arc<dyn DeliveryWindow>>,
        context: CallbackContext<RebalanceSlot>,
        events: UnboundedSender<MemberEvent>,
        stop: CancellationToken,
    ) -> Result<Self, KafkaError> {
        let tls = settings.current_tls()?;
        let mut config = settings.config(tls.as_deref());
        options.apply(&mut config);

        Ok(Self {
            consumer: config.create_with_context(context)?,
            settings,
            options,
            window,
            is_paused: false,
            tls,
            events,
            stop,
            topics: Vec::new(),
            partition_counts: BTreeMap::new(),
            assigned: BTreeMap::new(),
            unresolved: BTreeSet::new(),
            next_offset_lookup: Instant::now(),
            created_at: SystemTime::now(),
            uncommitted: BTreeMap::new(),
            once_committed: BTreeSet::new(),
            recreated: BTreeSet::new(),
            pending: Vec::new(),
            blocked: Vec::new(),
            slow: BTreeSet::new(),
            unreported: BTreeMap::new(),
            commits_metadata: true,
            has_joined: false,
            has_failed: false,
        })
    }

    /// Consumes until the member is stopped or must be replaced.
    pub(super) fn run(mut self) -> Result<(), KafkaError> {
        let result = self.consume();
        self.pending.append(&mut self.blocked);
        let result = result.and(self.wait_for_handler(true).map(drop));
        let partitions: Vec<_> = self.assigned.keys().cloned().collect();
        wait_until(LEAVE_WAIT, || self.drain(&partitions));
        self.commit();
        self.send(MemberEvent::Revoked(partitions));
        result
    }

    fn consume(&mut self) -> Result<(), KafkaError> {
        let mut last_commit = Instant::now();
        let mut next_lookup = Instant::now();
        let mut assigned_at = None;
        while !self.stop.is_cancelled()
            && !self.events.is_closed()
            && self.settings.current_tls()? == self.tls
        {
            self.apply_backpressure()?;
            let batch = self.poll();
            let is_rebalancing = self.consumer.context().role.is_pending();
            let recreated = self.consumer.context().take_recreated_topics();
            let needs_all = is_rebalancing || !recreated.is_empty();

            if !self.submit(batch) || !self.wait_for_handler(needs_all)? {
                break;
            }
            for topic in recreated {
                self.rewind_topic(topic)?;
            }

            // librdkafka keeps a partition paused across assignments.
            if is_rebalancing {
                self.set_paused(false)?;
            }
            match self.consumer.context().role.take() {
                Some(Rebalance::Assign(list)) => {
                    self.assign(&list)?;
                    assigned_at = Some(Instant::now());
                    // librdkafka has joined again for the new partitions, but only the group's leader can
                    // start a rebalance that way, and it may read other topics. Leaving starts one.
                    if self.refresh_partition_counts() {
                        break;
                    }
                }
                Some(Rebalance::Revoke(list)) => self.revoke(list)?,
                None => {}
            }
            self.start_unresolved_partitions()?;

            let settled = assigned_at.take_if(|at| at.elapsed() >= ASSIGNMENT_CHECK_DELAY);
            if settled.is_some() && self.has_unassigned_topic() {
                break;
            }
            if let Some((code, reason)) = self.consumer.client().fatal_error() {
                return Err(KafkaError::new(code, reason));
            }
            if self.has_failed
                && self.has_joined
                && self.consumer.context().recent_error().is_none()
            {
                self.report_assignment();
            }

            if last_commit.elapsed() >= self.options.commit_interval {
                if self.window.is_none() {
                    self.skip_transaction_markers()?;
                }
                self.commit();
                last_commit = Instant::now();
            }
            if Instant::now() >= next_lookup {
                self.subscribe()?;
                let interval = if self.topics.is_empty() {
                    TOPIC_WAIT_INTERVAL
                } else {
                    TOPIC_INTERVAL
                };
                next_lookup = Instant::now() + interval;
            }
        }
        Ok(())
    }

    /// Restarts the assigned partitions of a recreated topic at their first record.
    fn rewind_topic(&mut self, topic: String) -> Result<(), KafkaError> {
        tracing::warn!(
            topic,
            "Kafka topic was recreated; reading it from the start"
        );
        let assigned = self.assigned.keys().filter(|id| *id.topic == *topic);
        let partitions: Vec<_> = assigned.cloned().collect();
        self.uncommitted.retain(|id, _| *id.topic != *topic);
        self.recreated.insert(topic);
        if partitions.is_empty() {
            return Ok(());
        }

        for partition in &partitions {
            let progress = self.reset_progress(partition);
            self.assigned.insert(partition.clone(), progress);
        }
        // If seeking fails, the next member starts from this commit.
        self.commit();

        self.seek(&to_list(partitions.iter(), |_| Offset::Offset(0)))
    }

    fn reset_progress(&self, partition: &PartitionId) -> PartitionProgress {
        self.send(MemberEvent::Rewound(partition.clone()));
        self.open_window(partition, &OffsetCommit::at(0));

        PartitionProgress {
            next: Some(0),
            committed: None,
            has_stale_position: true,
        }
    }

    fn drain(&self, partitions: &[PartitionId]) -> bool {
        self.window
            .as_ref()
            .is_none_or(|window| window.drain(partitions))
    }

    fn apply_backpressure(&mut self) -> Result<(), KafkaError> {
        let Some(window) = &self.window else {
            return Ok(());
        };
        if !self.is_paused {
            wait_until(PAUSE_DELAY, || {
                !window.is_full() || self.stop.is_cancelled()
            });
        }
        let is_full = window.is_full();
        self.set_paused(is_full)
    }

    fn set_paused(&mut self, is_paused: bool) -> Result<(), KafkaError> {
        let was_paused = std::mem::replace(&mut self.is_paused, is_paused);
        if was_paused == is_paused || self.assigned.is_empty() {
            return Ok(());
        }
        let initial = self.options.initial.offset();
        let list = to_list(self.assigned.keys(), |id| {
            self.assigned[id].next.map_or(initial, Offset::Offset)
        });
        if is_paused {
            return Ok(self.consumer.pause(&list)?);
        }
        self.resume(&list)
    }

    fn resume(&self, list: &TopicPartitionList) -> Result<(), KafkaError> {
        // Pausing discards prefetched records, so the position is set explicitly.
        self.seek(list)?;
        Ok(self.consumer.resume(list)?)
    }

    fn seek(&self, list: &TopicPartitionList) -> Result<(), KafkaError> {
        let sought = self
            .consumer
            .seek_partitions(list.clone(), self.settings.timeout)?;
        for element in sought.elements() {
            element.error()?;
        }
        Ok(())
    }

    fn send(&self, event: MemberEvent) {
        // `consume` ends when the channel is closed.
        let _ = self.events.send(event);
    }

    /// Subscribes to the selected topics if they have changed. Patterns are matched here, because
    /// librdkafka's regular expressions have another syntax than Go's.
    fn subscribe(&mut self) -> Result<(), KafkaError> {
        let wanted = &self.options.wanted;
        let context = self.consumer.context();
        let mut topics = match &wanted.names {
            Some(names) => names.clone(),
            None => match self.consumer.fetch_metadata(None, self.settings.timeout) {
                Ok(metadata) => {
                    let names = metadata.topics().iter().map(|topic| topic.name());
                    names
                        .filter(|name| (wanted.matches)(name) && !INTERNAL_TOPICS.contains(name))
                        .map(str::to_owned)
                        .collect()
                }
                Err(error) => {
                    context.warn("topics", &format!("failed to list topics: {error}"));
                    return Ok(());
                }
            },
        };
        topics.sort();
        topics.dedup();

        if topics.is_empty() {
            context.warn("topics", "no matching topic exists yet");
            self.report_missing_topics();
        } else if topics != self.topics {
            self.consumer
                .subscribe(&topics.iter().map(String::as_str).collect::<Vec<_>>())?;
            self.topics = topics;
            self.refresh_partition_counts();
        }
        Ok(())
    }

    fn report_missing_topics(&self) {
        let topics = self.topics.iter().map(String::as_str);
        let missing: Vec<&str> = topics
            .filter(|topic| !self.partition_counts.contains_key(*topic))
            .collect();
        let message = if self.topics.is_empty() {
            Some("no Kafka topic matches the configured patterns".to_owned())
        } else {
            (!missing.is_empty())
                .then(|| format!("Kafka has no topic named {}", missing.join(" or ")))
        };
        self.send(MemberEvent::MissingTopics(message));
    }

    /// Returns whether a subscribed topic has gained partitions since the last call.
    fn refresh_partition_counts(&mut self) -> bool {
        let Ok(metadata) = self.consumer.fetch_metadata(None, COUNT_TIMEOUT) else {
            return false;
        };
        let mut has_grown = false;
        for topic in metadata.topics() {
            let count = topic.partitions().len();
            if count > 0 && (self.options.wanted.matches)(topic.name()) {
                let previous = self.partition_counts.insert(topic.name().to_owned(), count);
                has_grown |= previous.is_some_and(|previous| previous < count);
            }
        }
        self.report_missing_topics();
        has_grown
    }

    /// Returns whether the group must rebalance, because no member reads a subscribed topic.
    fn has_unassigned_topic(&self) -> bool {
        let mut candidates: BTreeSet<&str> = self.topics.iter().map(String::as_str).collect();
        for partition in self.assigned.keys() {
            candidates.remove(&*partition.topic);
        }

        let group = &self.options.group;
        match find_unassigned_topic(&self.consumer, group, candidates, COUNT_TIMEOUT) {
            Ok(None) => false,
            Ok(Some(topic)) => {
                tracing::warn!(
                    group,
                    topic,
                    "no group member reads this Kafka topic; joining again"
                );
                true
            }
            Err(error) => {
                tracing::warn!(
                    group,
                    "failed to check the Kafka group's assignment: {error}"
                );
                false
            }
        }
    }

    fn poll(&mut self) -> BTreeMap<PartitionId, FetchedRecords> {
        // One poll can report a topic's new ID, and then return a record from the old offset.
        let context = self.consumer.context();
        let (batch, error) = poll_batch(&self.consumer, |topic| context.is_recreated(topic));
        if let Some(error) = error {
            let error = context.recent_error().unwrap_or(error);
            // A topic may be created later.
            if error.code != ErrorCode::UnknownTopicOrPartition {
                self.has_failed = true;
                self.send(MemberEvent::Failed(error));
            } else {
                self.report_missing_topics();
            }
        }
        batch
    }

    /// Passes a batch to the handler. Returns false if the handler was dropped.
    fn submit(&mut self, batch: BTreeMap<PartitionId, FetchedRecords>) -> bool {
        if batch.is_empty() {
            return true;
        }
        let (reply, parts) = mpsc::channel();
        self.send(MemberEvent::Records(batch, reply));
        parts.recv().map(|parts| self.pending = parts).is_ok()
    }

    fn is_processing(&self, partition: &PartitionId) -> bool {
        let mut batches = self.pending.iter().chain(&self.blocked);
        batches.any(|batch| batch.ends.contains_key(partition))
    }

    /// Waits until each batch is processed or, unless `needs_all`, its partitions are paused. Returns
    /// false if the handler was dropped first.
    fn wait_for_handler(&mut self, needs_all: bool) -> Result<bool, KafkaError> {
        let mut last_commit = Instant::now();
        loop {
            while let Some(index) = self
                .blocked
                .iter()
                .position(|batch| batch.processed.try_recv().is_ok())
            {
                let batch = self.blocked.swap_remove(index);
                self.complete(&batch);
                self.resume(&batch.end_offsets())?;
            }

            match self.pending.pop() {
                Some(batch) if !needs_all && self.should_pause(&batch) => {
                    let partitions = batch.end_offsets();
                    self.blocked.push(batch);
                    self.consumer.pause(&partitions)?;
                }
                Some(batch) => match batch.processed.recv_timeout(WINDOW_INTERVAL) {
                    Ok(()) => self.complete(&batch),
                    Err(RecvTimeoutError::Timeout) => self.pending.insert(0, batch),
                    Err(RecvTimeoutError::Disconnected) => return Ok(false),
                },
                None if !needs_all || self.blocked.is_empty() => return Ok(true),
                None if self.events.is_closed() => return Ok(false),
                None => std::thread::sleep(WINDOW_INTERVAL),
            }

            // Batches that finished behind a slow one must not count as slow.
            while let Some(index) = self
                .pending
                .iter()
                .position(|batch| batch.processed.try_recv().is_ok())
            {
                let batch = self.pending.swap_remove(index);
                self.complete(&batch);
            }
            // Backpressure must not hold back the offsets of earlier batches.
            if last_commit.elapsed() >= Duration::from_secs(1) {
                self.commit();
                last_commit = Instant::now();
            }
        }
    }

    /// Pausing discards prefetched records, so it is done only if other tenants can benefit.
    fn should_pause(&self, batch: &PendingBatch) -> bool {
        let is_slow = batch.started.elapsed() >= BLOCK_DELAY
            || batch.ends.keys().all(|id| self.slow.contains(id));
        let blocked_bytes: usize = self.blocked.iter().map(|batch| batch.bytes).sum();
        is_slow
            && batch.has_tenant
            && batch.ends.len() < self.assigned.len()
            && blocked_bytes < BLOCKED_BYTES_MAX
    }

    fn complete(&mut self, batch: &PendingBatch) {
        for (partition, next) in &batch.ends {
            if let Some(progress) = self.assigned.get_mut(partition) {
                progress.next = Some(*next);
                progress.has_stale_position = false;
            }
            if let Some(committed) = self.unreported.remove(partition) {
                self.send(MemberEvent::Committed(partition.clone(), committed));
            }
            if batch.started.elapsed() >= BLOCK_DELAY {
                self.slow.insert(partition.clone());
            } else {
                self.slow.remove(partition);
            }
        }
    }

    /// Advances past markers, which would otherwise count as lag.
    fn skip_transaction_markers(&mut self) -> Result<(), KafkaError> {
        for (partition, position) in list_offsets(&self.consumer.position()?) {
            if !self.is_processing(&partition)
                && let Some(progress) = self.assigned.get_mut(&partition)
                && !progress.has_stale_position
            {
                progress.next = progress.next.max(Some(position));
            }
        }
        Ok(())
    }

    /// The progress of assigned partitions that differs from their last commit.
    fn due_commits(&self) -> BTreeMap<PartitionId, OffsetCommit> {
        let mut delivered = self.window.as_ref().map(|window| window.commits());
        let changed = self.assigned.iter().filter_map(|(id, progress)| {
            let mut commit = match &mut delivered {
                Some(delivered) => delivered.remove(id)?,
                None => OffsetCommit::at(progress.next?),
            };
            if !self.commits_metadata {
                commit.metadata.clear();
            }
            (Some(&commit) != progress.committed.as_ref()).then(|| (id.clone(), commit))
        });
        changed.collect()
    }

    /// Commits the offsets that have changed. It blocks, because `rdkafka` does not report the result
    /// of an asynchronous commit.
    fn commit(&mut self) {
        let changed = self.due_commits();
        if changed.is_empty() || self.consumer.assignment_lost() {
            return;
        }

        let list = to_list(changed.keys(), |id| Offset::Offset(changed[id].offset));
        for (mut element, commit) in list.elements().into_iter().zip(changed.values()) {
            if !commit.metadata.is_empty() {
                element.set_metadata(&commit.metadata);
            }
        }
        if let Err(error) = self.consumer.commit(&list, CommitMode::Sync) {
            if error.rdkafka_error_code() == Some(ErrorCode::OffsetMetadataTooLarge) {
                self.commits_metadata = false;
            }
            if error.rdkafka_error_code() != Some(ErrorCode::RebalanceInProgress) {
                self.consumer
                    .context()
                    .warn("commit", &format!("failed to commit offsets: {error}"));
            }
            return;
        }

        for (partition, commit) in changed {
            let next = commit.offset;
            if let Some(progress) = self.assigned.get_mut(&partition) {
                progress.committed = Some(commit);
            }
            if self.is_processing(&partition) {
                self.unreported.insert(partition, next);
            } else {
                self.send(MemberEvent::Committed(partition, next));
            }
        }
    }

    fn assign(&mut self, list: &TopicPartitionList) -> Result<(), KafkaError> {
        let starts = self.start_offsets(list);
        let initial = match self.options.initial {
            PartitionEnd::Earliest => Offset::Beginning,
            // A placeholder for a partition that is paused below. `Offset::End` would start
            // librdkafka's own lookup, whose result can override a later seek.
            PartitionEnd::Latest => Offset::Offset(0),
        };
        let list = match &starts {
            Ok(starts) => to_list(starts.keys(), |id| {
                starts[id].next.map_or(initial, Offset::Offset)
            }),
            // librdkafka cannot close during a rebalance.
            Err(_) => list.clone(),
        };
        Rebalance::Assign(list).apply(&self.consumer)?;
        self.assigned.extend(starts?);
        self.pause_unresolved_partitions()?;
        self.has_joined = true;
        self.report_assignment();
        Ok(())
    }

    fn pause_unresolved_partitions(&mut self) -> Result<(), KafkaError> {
        if self.options.initial == PartitionEnd::Earliest {
            return Ok(());
        }
        self.unresolved
            .extend(select_without_offset(&self.assigned));
        self.next_offset_lookup = Instant::now() + INITIAL_OFFSET_INTERVAL;
        Ok(self
            .consumer
            .pause(&to_list(&self.unresolved, |_| Offset::End))?)
    }

    fn start_unresolved_partitions(&mut self) -> Result<(), KafkaError> {
        if self.unresolved.is_empty() || Instant::now() < self.next_offset_lookup {
            return Ok(());
        }

        let started = Instant::now();
        let mut offsets =
            self.look_up_offsets(&self.unresolved, StartPosition::Since(self.created_at));
        // A lookup blocks polling, so an unreachable leader may take only a fifth of the time.
        self.next_offset_lookup =
            Instant::now() + INITIAL_OFFSET_INTERVAL.max(4 * started.elapsed());
        if offsets.is_empty() {
            return Ok(());
        }

        for (partition, offset) in &mut offsets {
            self.unresolved.remove(partition);
            if let Some(progress) = self.assigned.get_mut(partition) {
                // A topic that was recreated in the meantime keeps its offset of 0.
                *offset = *progress.next.get_or_insert(*offset);
            }
            self.open_window(partition, &OffsetCommit::at(*offset));
        }
        self.resume(&to_list(offsets.keys(), |id| Offset::Offset(offsets[id])))
    }

    fn look_up_offsets(
        &self,
        partitions: &BTreeSet<PartitionId>,
        start: StartPosition,
    ) -> BTreeMap<PartitionId, i64> {
        fetch_initial_offsets(&self.consumer, partitions, start, self.settings.timeout)
    }

    fn start_offsets(
        &mut self,
        list: &TopicPartitionList,
    ) -> Result<BTreeMap<PartitionId, PartitionProgress>, KafkaError> {
        let mut starts = BTreeMap::new();
        if list.count() == 0 {
            return Ok(starts);
        }
        let list = self
            .consumer
            .committed_offsets(list.clone(), self.settings.timeout)?;
        let committed = list_offsets(&list);
        for element in list.elements() {
            // An error must not be mistaken for a partition without a committed offset.
            element.error()?;
            let partition = PartitionId::from_element(&element);
            let committed = committed.get(&partition).copied();

            let (reply, start) = mpsc::channel();
            self.send(MemberEvent::Start(partition.clone(), committed, reply));
            let mut next = start.recv().unwrap_or(committed);

            let mut committed = committed.map(OffsetCommit::at);
            // The metadata of other groups is not read, because `rdkafka` panics unless it is UTF-8.
            if let (Some(commit), Some(_)) = (&mut committed, &self.window) {
                commit.metadata = element.metadata().to_owned();
            }

            let failed = self.uncommitted.remove(&partition);
            let was_committed = self.once_committed.remove(&partition);
            if committed.is_none() && (was_committed || self.recreated.contains(&*partition.topic))
            {
                let progress = self.reset_progress(&partition);
                starts.insert(partition, progress);
                continue;
            }
            let failed = failed.filter(|failed| failed.previous == committed);
            let attempted = failed.map(|failed| failed.attempted);
            next = next.max(attempted.as_ref().map(|commit| commit.offset));
            let commit = attempted.or_else(|| committed.clone()).unwrap_or_default();
            if let Some(head) = self.open_window(&partition, &commit) {
                next = next.and(Some(head));
            }

            starts.insert(
                partition,
                PartitionProgress {
                    next,
                    committed,
                    has_stale_position: false,
                },
            );
        }
        // An initial offset is resolved so that it can be committed. Otherwise a restart before the
        // first record would skip to the end again.
        let start = StartPosition::At(self.options.initial);
        for (partition, offset) in self.look_up_offsets(&select_without_offset(&starts), start) {
            self.open_window(&partition, &OffsetCommit::at(offset));
            starts
                .entry(partition)
                .and_modify(|progress| progress.next = Some(offset));
        }
        Ok(starts)
    }

    fn open_window(&self, partition: &PartitionId, commit: &OffsetCommit) -> Option<i64> {
        // Once the handler is dropped, the window can belong to another member.
        let window = self.window.as_ref().filter(|_| !self.events.is_closed())?;
        Some(window.open(partition, commit))
    }

    fn revoke(&mut self, list: TopicPartitionList) -> Result<(), KafkaError> {
        let revoked: Vec<_> = list
            .elements()
            .iter()
            .map(PartitionId::from_element)
            .collect();
        wait_until(REVOKE_WAIT, || {
            self.stop.is_cancelled() || self.drain(&revoked)
        });
        self.commit();

        let mut failed = self.due_commits();
        self.send(MemberEvent::Revoked(revoked.clone()));
        for partition in revoked {
            self.slow.remove(&partition);
            let Some(progress) = self.assigned.remove(&partition) else {
                continue;
            };
            if progress.committed.is_some() {
                self.once_committed.insert(partition.clone());
            }
            if let Some(attempted) = failed.remove(&partition) {
                let previous = progress.committed;
                self.uncommitted.insert(
                    partition,
                    FailedCommit {
                        previous,
                        attempted,
                    },
                );
            }
        }

        // librdkafka keeps a partition paused across assignments.
        let paused: Vec<_> = self
            .unresolved
            .extract_if(.., |id| !self.assigned.contains_key(id))
            .collect();
        let resumed = self.consumer.resume(&to_list(&paused, |_| Offset::End));

        self.has_joined = false;
        Ok(Rebalance::Revoke(list).apply(&self.consumer).and(resumed)?)
    }

    fn report_assignment(&mut self) {
        self.has_failed = false;
        let member = self.consumer.context().member_id();
        self.send(MemberEvent::Assigned(
            member,
            self.assigned.keys().cloned().collect(),
        ));
    }
}

fn select_without_offset(
    partitions: &BTreeMap<PartitionId, PartitionProgress>,
) -> BTreeSet<PartitionId> {
    partitions
        .iter()
        .filter(|(_, progress)| progress.next.is_none())
        .map(|(id, _)| id.clone())
        .collect()
}

/// Blocks until the condition is true or the timeout has passed.
fn wait_until(timeout: Duration, condition: impl Fn() -> bool) {
    let started = Instant::now();
    while !condition() && started.elapsed() < timeout {
        std::thread::sleep(WINDOW_INTERVAL);
    }
}

impl Drop for GroupMember {
    fn drop(&mut self) {
        self.consumer.context().role.close(&self.consumer);
    }
}
