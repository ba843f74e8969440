//! The time between two sharings-out: partitions are read, the group hears that we are there and how far we are.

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

use super::{Layout, Options, Reader, layout, member::Member};
use crate::{
    Error,
    cluster::{Partition, by_topic, lock, topic_name},
};

/// How often it is looked for new topics and partitions, as in Alloy.
const LAYOUT_INTERVAL: Duration = Duration::from_secs(30);

/// Why a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ended {
    /// We were told to stop.
    Stopped,
    /// The group shares out anew, or there is something else to read.
    Changed,
    /// The group does not know us any more.
    Forgotten,
}

/// How far a partition was read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Place {
    /// The next record; nothing where that is still to be found out.
    pub(super) next: Option<i64>,
    /// What the group has noted.
    committed: Option<i64>,
}

pub(super) struct Session<'s, R> {
    pub(super) member: &'s Member<'s>,
    pub(super) reader: &'s R,
    /// What there was when we joined.
    layout: Layout,
    pub(super) places: Mutex<BTreeMap<Partition, Place>>,
    /// Brokers nearby that have the same as the one who leads.
    pub(super) nearby: Mutex<BTreeMap<Partition, i32>>,
}

impl<'s, R: Reader> Session<'s, R> {
    /// Begins where the group left off.
    pub(super) async fn new(
        member: &'s Member<'s>,
        reader: &'s R,
        layout: Layout,
        partitions: Vec<Partition>,
    ) -> Result<Self, Error> {
        let committed = committed(member, &partitions).await?;
        let places = partitions.into_iter().map(|partition| {
            let committed = committed.get(&partition).copied();
            let next = reader.start(&partition, committed);
            (partition, Place { next, committed })
        });
        Ok(Self {
            member,
            reader,
            layout,
            places: Mutex::new(places.collect()),
            nearby: Mutex::default(),
        })
    }

    pub(super) fn options(&self) -> &'s Options {
        self.member.options
    }

    /// Reads until something else is to be done.
    pub(super) async fn run(&self, stop: &CancellationToken) -> Result<Ended, Error> {
        let halt = CancellationToken::new();
        let reading = self.read(&halt);
        tokio::pin!(reading);
        let ended = tokio::select! {
            error = &mut reading => return Err(error.err().unwrap_or_else(|| {
                Error::Broken("reading ended by itself".to_owned())
            })),
            ended = self.attend(stop) => ended,
        };
        halt.cancel();
        // The group waits for what is under way, as long as it hears of us.
        let finishing = async {
            tokio::select! {
                finished = &mut reading => finished,
                never = self.stay() => match never {},
            }
        };
        let limit = self.options().rebalance_timeout;
        match timeout(limit, finishing).await {
            Ok(finished) => finished?,
            Err(_) => tracing::warn!(
                group = &*self.options().group,
                "what was read is not taken within {limit:?}: others of the group may read it again"
            ),
        }
        if ended != Ok(Ended::Forgotten)
            && let Err(error) = self.commit().await
        {
            let group = &*self.options().group;
            tracing::warn!(group, "the group did not hear how far was read: {error}");
        }
        ended
    }

    /// Says that we are there and how far we are, until there is something else to do.
    async fn attend(&self, stop: &CancellationToken) -> Result<Ended, Error> {
        let options = self.options();
        let mut beats = interval(options.heartbeat_interval);
        let mut commits = interval(options.commit_interval);
        let mut looks = interval(LAYOUT_INTERVAL);
        looks.reset();
        let mut heard = Instant::now();
        loop {
            tokio::select! {
                () = stop.cancelled() => return Ok(Ended::Stopped),
                _ = looks.tick() => {
                    // A cluster that does not answer has not changed.
                    let found = layout(self.member.cluster, &options.wanted).await;
                    if found.is_ok_and(|found| found != self.layout) {
                        return Ok(Ended::Changed);
                    }
                }
                _ = commits.tick() => {
                    if let Err(error) = self.commit().await {
                        tracing::debug!("the group did not hear how far was read: {error}");
                    }
                }
                _ = beats.tick() => match self.beat().await {
                    Ok(()) => heard = Instant::now(),
                    Err(Error::Answer(ResponseError::RebalanceInProgress)) => {
                        return Ok(Ended::Changed);
                    }
                    Err(Error::Answer(
                        ResponseError::UnknownMemberId | ResponseError::IllegalGeneration,
                    )) => return Ok(Ended::Forgotten),
                    Err(Error::Answer(answer)) if !answer.is_retriable() => {
                        return Err(Error::Answer(answer));
                    }
                    // The group may have moved to another broker, which knows us, too.
                    Err(error) => {
                        self.member.look_again();
                        if heard.elapsed() > options.session_timeout {
                            return Err(error);
                        }
                    }
                },
            }
        }
    }

    /// Says that we are still there, whatever the group answers.
    async fn stay(&self) -> std::convert::Infallible {
        loop {
            sleep(self.options().heartbeat_interval).await;
            if let Err(error) = self.beat().await {
                tracing::debug!("while reading is finished: {error}");
            }
        }
    }

    async fn beat(&self) -> Result<(), Error> {
        let member = self.member;
        let request = HeartbeatRequest::default()
            .with_group_id(member.group.clone())
            .with_generation_id(member.generation)
            .with_member_id(member.id.clone())
            .with_group_instance_id(member.instance());
        Error::check(member.ask(&request).await?.error_code)
    }

    /// Tells the group how far we are, where that is news.
    async fn commit(&self) -> Result<(), Error> {
        let news = {
            let places = lock(&self.places);
            let news = places.iter().filter_map(|(partition, place)| {
                let next = place.next.filter(|next| place.committed != Some(*next));
                Some((partition.clone(), next?))
            });
            news.collect::<BTreeMap<Partition, i64>>()
        };
        if news.is_empty() {
            return Ok(());
        }
        let partitions: Vec<Partition> = news.keys().cloned().collect();
        let topics = by_topic(&partitions).into_iter().map(|(topic, numbers)| {
            let partitions = numbers.into_iter().map(|number| {
                let partition = Partition {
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
        let answer = member.ask(&request).await?;
        let mut result = Ok(());
        for topic in &answer.topics {
            for answered in &topic.partitions {
                let partition = Partition {
                    topic: (**topic.name).into(),
                    number: answered.partition_index,
                };
                match (Error::check(answered.error_code), news.get(&partition)) {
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

/// What the group has noted of partitions.
async fn committed(
    member: &Member<'_>,
    partitions: &[Partition],
) -> Result<BTreeMap<Partition, i64>, Error> {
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
    let answer = member.ask(&request).await?;
    Error::check(answer.error_code)?;
    let mut committed = BTreeMap::new();
    for topic in &answer.topics {
        for partition in &topic.partitions {
            Error::check(partition.error_code)?;
            if partition.committed_offset >= 0 {
                let topic = (**topic.name).into();
                let number = partition.partition_index;
                committed.insert(Partition { topic, number }, partition.committed_offset);
            }
        }
    }
    Ok(committed)
}
