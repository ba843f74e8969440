//! A session between two rebalances: fetching, heartbeats and offset commits.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use kafka_protocol::{
    ResponseError,
    messages::{
        HeartbeatRequest, OffsetCommitRequest, OffsetFetchRequest,
        offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_fetch_request::OffsetFetchRequestTopic,
    },
    protocol::StrBytes,
};
use tokio::time::{Instant, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{ConsumerOptions, Layout, RecordHandler, layout, member::ConsumerMember};
use crate::{
    KafkaError,
    cluster::{PartitionId, by_topic, lock, topic_name},
};

/// How often to look for new topics and partitions, as in Alloy.
const LAYOUT_INTERVAL: Duration = Duration::from_secs(30);

/// The reason a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SessionEnd {
    /// The consumer was stopped.
    Stopped,
    /// The group is rebalancing, or the topics changed.
    Changed,
    /// The group has evicted this member.
    Forgotten,
}

/// The progress in a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PartitionProgress {
    /// The next offset, or `None` until it is resolved.
    pub(super) next: Option<i64>,
    /// The committed offset.
    committed: Option<i64>,
}

pub(super) struct ConsumerSession<'s, R> {
    pub(super) member: &'s ConsumerMember<'s>,
    pub(super) reader: &'s R,
    /// The topics and partitions at the time of joining.
    layout: Layout,
    pub(super) places: Mutex<BTreeMap<PartitionId, PartitionProgress>>,
    /// The preferred read replica of each partition.
    pub(super) nearby: Mutex<BTreeMap<PartitionId, i32>>,
}

impl<'s, R: RecordHandler> ConsumerSession<'s, R> {
    /// Starts a session at the committed offsets.
    pub(super) async fn new(
        member: &'s ConsumerMember<'s>,
        reader: &'s R,
        layout: Layout,
        partitions: Vec<PartitionId>,
    ) -> Result<Self, KafkaError> {
        let committed = committed(member, &partitions).await?;
        let places = partitions.into_iter().map(|partition| {
            let committed = committed.get(&partition).copied();
            let next = reader.start(&partition, committed);
            (partition, PartitionProgress { next, committed })
        });
        Ok(Self {
            member,
            reader,
            layout,
            places: Mutex::new(places.collect()),
            nearby: Mutex::default(),
        })
    }

    pub(super) fn options(&self) -> &'s ConsumerOptions {
        self.member.options
    }

    /// Consumes until the session ends.
    pub(super) async fn run(&self, stop: &CancellationToken) -> Result<SessionEnd, KafkaError> {
        let halt = CancellationToken::new();
        let reading = self.read(&halt);
        tokio::pin!(reading);
        let ended = tokio::select! {
            error = &mut reading => return Err(error.err().unwrap_or_else(|| {
                KafkaError::Broken("the fetch loop ended unexpectedly".to_owned())
            })),
            ended = self.maintain(stop) => ended,
        };
        halt.cancel();
        // Keep sending heartbeats, so that the group waits for the records in flight.
        let finishing = async {
            tokio::select! {
                finished = &mut reading => finished,
                never = self.keep_alive() => match never {},
            }
        };
        let limit = self.options().rebalance_timeout;
        match timeout(limit, finishing).await {
            Ok(finished) => finished?,
            Err(_) => tracing::warn!(
                group = &*self.options().group,
                "records were not processed within {limit:?}; other group members may consume \
                 them again"
            ),
        }
        if ended != Ok(SessionEnd::Forgotten)
            && let Err(error) = self.commit().await
        {
            let group = &*self.options().group;
            tracing::warn!(group, "failed to commit offsets: {error}");
        }
        ended
    }

    /// Sends heartbeats and commits offsets until the session must end.
    async fn maintain(&self, stop: &CancellationToken) -> Result<SessionEnd, KafkaError> {
        let options = self.options();
        let mut beats = interval(options.heartbeat_interval);
        let mut commits = interval(options.commit_interval);
        let mut looks = interval(LAYOUT_INTERVAL);
        looks.reset();
        let mut heard = Instant::now();
        loop {
            tokio::select! {
                () = stop.cancelled() => return Ok(SessionEnd::Stopped),
                _ = looks.tick() => {
                    // Treat a failed metadata request as no change.
                    let found = layout(self.member.cluster, &options.wanted).await;
                    if found.is_ok_and(|found| found != self.layout) {
                        return Ok(SessionEnd::Changed);
                    }
                }
                _ = commits.tick() => {
                    if let Err(error) = self.commit().await {
                        tracing::debug!("failed to commit offsets: {error}");
                    }
                }
                _ = beats.tick() => match self.heartbeat().await {
                    Ok(()) => heard = Instant::now(),
                    Err(KafkaError::Answer(ResponseError::RebalanceInProgress)) => {
                        return Ok(SessionEnd::Changed);
                    }
                    Err(KafkaError::Answer(
                        ResponseError::UnknownMemberId | ResponseError::IllegalGeneration,
                    )) => return Ok(SessionEnd::Forgotten),
                    Err(KafkaError::Answer(answer)) if !answer.is_retriable() => {
                        return Err(KafkaError::Answer(answer));
                    }
                    // The coordinator may have moved, in which case the membership is still valid.
                    Err(error) => {
                        self.member.reset_coordinator();
                        if heard.elapsed() > options.session_timeout {
                            return Err(error);
                        }
                    }
                },
            }
        }
    }

    /// Keeps sending heartbeats, ignoring errors.
    async fn keep_alive(&self) -> std::convert::Infallible {
        loop {
            sleep(self.options().heartbeat_interval).await;
            if let Err(error) = self.heartbeat().await {
                tracing::debug!("heartbeat failed while finishing records: {error}");
            }
        }
    }

    async fn heartbeat(&self) -> Result<(), KafkaError> {
        let member = self.member;
        let request = HeartbeatRequest::default()
            .with_group_id(member.group.clone())
            .with_generation_id(member.generation)
            .with_member_id(member.id.clone())
            .with_group_instance_id(member.instance());
        KafkaError::check(member.send(&request).await?.error_code)
    }

    /// Commits the offsets that have changed.
    async fn commit(&self) -> Result<(), KafkaError> {
        let news = {
            let places = lock(&self.places);
            let news = places.iter().filter_map(|(partition, place)| {
                let next = place.next.filter(|next| place.committed != Some(*next));
                Some((partition.clone(), next?))
            });
            news.collect::<BTreeMap<PartitionId, i64>>()
        };
        if news.is_empty() {
            return Ok(());
        }
        let partitions: Vec<PartitionId> = news.keys().cloned().collect();
        let topics = by_topic(&partitions).into_iter().map(|(topic, numbers)| {
            let partitions = numbers.into_iter().map(|number| {
                let partition = PartitionId {
                    topic: topic.clone(),
                    number,
                };
                OffsetCommitRequestPartition::default()
                    .with_partition_index(number)
                    .with_committed_offset(news[&partition])
                    .with_committed_metadata(Some(StrBytes::default()))
            });
            OffsetCommitRequestTopic::default()
                .with_name(topic_name(&topic))
                .with_partitions(partitions.collect())
        });
        let member = self.member;
        let request = OffsetCommitRequest::default()
            .with_group_id(member.group.clone())
            .with_generation_id_or_member_epoch(member.generation)
            .with_member_id(member.id.clone())
            .with_group_instance_id(member.instance())
            .with_topics(topics.collect());
        let answer = member.send(&request).await?;
        let mut result = Ok(());
        for topic in &answer.topics {
            for answered in &topic.partitions {
                let partition = PartitionId {
                    topic: (**topic.name).into(),
                    number: answered.partition_index,
                };
                match (KafkaError::check(answered.error_code), news.get(&partition)) {
                    (Ok(()), Some(next)) => {
                        if let Some(place) = lock(&self.places).get_mut(&partition) {
                            place.committed = Some(*next);
                        }
                        self.reader.committed(&partition, *next);
                    }
                    (Ok(()), None) => {}
                    (Err(error), _) => result = Err(error),
                }
            }
        }
        result
    }
}

/// Fetches the committed offsets of `partitions`.
async fn committed(
    member: &ConsumerMember<'_>,
    partitions: &[PartitionId],
) -> Result<BTreeMap<PartitionId, i64>, KafkaError> {
    if partitions.is_empty() {
        return Ok(BTreeMap::new());
    }
    let topics = by_topic(partitions).into_iter().map(|(topic, numbers)| {
        OffsetFetchRequestTopic::default()
            .with_name(topic_name(&topic))
            .with_partition_indexes(numbers)
    });
    let request = OffsetFetchRequest::default()
        .with_group_id(member.group.clone())
        .with_topics(Some(topics.collect()));
    let answer = member.send(&request).await?;
    KafkaError::check(answer.error_code)?;
    let mut committed = BTreeMap::new();
    for topic in &answer.topics {
        for partition in &topic.partitions {
            KafkaError::check(partition.error_code)?;
            if partition.committed_offset >= 0 {
                let topic = (**topic.name).into();
                let number = partition.partition_index;
                committed.insert(PartitionId { topic, number }, partition.committed_offset);
            }
        }
    }
    Ok(committed)
}
