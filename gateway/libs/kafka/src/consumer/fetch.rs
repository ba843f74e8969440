//! Fetches assigned partitions from all of their brokers concurrently.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use kafka_protocol::{
    ResponseError,
    messages::{
        FetchRequest, FetchResponse,
        fetch_request::{FetchPartition, FetchTopic},
        fetch_response::PartitionData,
    },
    protocol::StrBytes,
};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    RecordHandler,
    member::milliseconds,
    session::{ConsumerSession, PartitionProgress},
};
use crate::{
    KafkaError,
    cluster::{ClusterMetadata, PartitionId, TopicSelection, by_topic, lock, topic_name},
    records::{self, FetchedRecords},
    wire::BrokerClient,
};

/// The backoff before refreshing partition leaders.
const BACKOFF: Duration = Duration::from_millis(500);

/// The fetch result for one partition.
enum FetchOutcome {
    Read(FetchedRecords),
    /// Fetch from another broker: the preferred replica, or else the new leader.
    Elsewhere(Option<i32>),
    /// The requested offset is out of range.
    OutOfRange,
}

impl<R: RecordHandler> ConsumerSession<'_, R> {
    /// Fetches all partitions until `halt` is cancelled. Records already handed to the reader are
    /// processed completely.
    pub(super) async fn read(&self, halt: &CancellationToken) -> Result<(), KafkaError> {
        while !halt.is_cancelled() {
            let partitions: Vec<PartitionId> = lock(&self.places).keys().cloned().collect();
            if partitions.is_empty() {
                halt.cancelled().await;
                break;
            }
            let names = by_topic(&partitions).into_keys();
            let names: Vec<String> = names.map(|name| name.to_string()).collect();
            let metadata = tokio::select! {
                () = halt.cancelled() => break,
                metadata = self.member.cluster.metadata(TopicSelection::Named(&names), false) => metadata,
            };
            match metadata {
                Ok(metadata) => self.read_by_leader(&metadata, &partitions, halt).await?,
                // The heartbeats decide whether the session has failed.
                Err(error) => tracing::debug!("failed to fetch partition leaders: {error}"),
            }
            let _ = timeout(BACKOFF, halt.cancelled()).await;
        }
        Ok(())
    }

    /// Fetches until one of the partitions moves to another broker.
    async fn read_by_leader(
        &self,
        metadata: &ClusterMetadata,
        partitions: &[PartitionId],
        halt: &CancellationToken,
    ) -> Result<(), KafkaError> {
        let mut places: BTreeMap<&str, Vec<PartitionId>> = BTreeMap::new();
        let round = halt.child_token();
        let mut is_complete = true;
        for partition in partitions {
            let nearby = lock(&self.nearby).get(partition).copied();
            let nearby = nearby.and_then(|id| metadata.brokers.get(&id));
            match nearby.map(String::as_str).or(metadata.leader(partition)) {
                Some(place) => places.entry(place).or_default().push(partition.clone()),
                None => is_complete = false,
            }
        }
        let (session, round) = (self, &round);
        let reads = places.into_iter().map(|(place, partitions)| async move {
            let client = session.member.cluster.dedicated_client(place);
            let ended = session.read_from(&client, &partitions, round).await;
            if let Err(KafkaError::Broken(why) | KafkaError::Unreachable(why)) = &ended {
                // The other brokers' fetches continue during the backoff.
                let group = &*session.options().group;
                tracing::warn!(group, "failed to fetch from a broker, retrying: {why}");
                let _ = timeout(2 * BACKOFF, round.cancelled()).await;
            }
            round.cancel();
            match ended {
                Ok(()) | Err(KafkaError::Broken(_) | KafkaError::Unreachable(_)) => Ok(()),
                error => error,
            }
        });
        let all = join_all(reads);
        let ended = if is_complete {
            all.await
        } else {
            // End the round soon, to look up the partitions that have no leader.
            let look = async {
                sleep(2 * BACKOFF).await;
                round.cancel();
            };
            futures::join!(all, look).0
        };
        ended.into_iter().collect()
    }

    async fn read_from(
        &self,
        client: &BrokerClient,
        partitions: &[PartitionId],
        round: &CancellationToken,
    ) -> Result<(), KafkaError> {
        let fetch = &self.options().fetch;
        let limit = fetch.wait_max + Duration::from_secs(30);
        while !round.is_cancelled() {
            self.find_starts(client, partitions).await?;
            let request = self.request(partitions);
            let answer = tokio::select! {
                () = round.cancelled() => return Ok(()),
                answer = client.send_with_timeout(&request, limit) => answer?,
            };
            KafkaError::check(answer.error_code)?;
            let (read, has_moved) = self.sort(answer)?;
            if !read.is_empty() {
                let places = read.iter();
                let places = places.map(|(partition, read)| (partition.clone(), read.next));
                let places: Vec<(PartitionId, i64)> = places.collect();
                self.reader.handle_records(read).await;
                for (partition, next) in places {
                    self.set(&partition, Some(next));
                }
            }
            if has_moved {
                return Ok(());
            }
        }
        Ok(())
    }

    fn set(&self, partition: &PartitionId, next: Option<i64>) {
        if let Some(place) = lock(&self.places).get_mut(partition) {
            place.next = next;
        }
    }

    fn next(&self, partition: &PartitionId) -> Option<i64> {
        let places = lock(&self.places);
        places
            .get(partition)
            .and_then(|place: &PartitionProgress| place.next)
    }

    /// Resolves the start offset of partitions that have none.
    async fn find_starts(
        &self,
        client: &BrokerClient,
        partitions: &[PartitionId],
    ) -> Result<(), KafkaError> {
        let unknown = partitions.iter();
        let unknown = unknown.filter(|partition| self.next(partition).is_none());
        let unknown: Vec<PartitionId> = unknown.cloned().collect();
        if unknown.is_empty() {
            return Ok(());
        }
        let cluster = self.member.cluster;
        let ends = cluster
            .ends(client, &unknown, self.options().initial)
            .await?;
        for (partition, start) in ends {
            self.set(&partition, Some(start));
        }
        Ok(())
    }

    fn request(&self, partitions: &[PartitionId]) -> FetchRequest {
        let fetch = &self.options().fetch;
        let topics = by_topic(partitions).into_iter().map(|(topic, numbers)| {
            let partitions = numbers.into_iter().filter_map(|number| {
                let partition = PartitionId {
                    topic: topic.clone(),
                    number,
                };
                let from = self.next(&partition)?;
                Some(
                    FetchPartition::default()
                        .with_partition(number)
                        .with_current_leader_epoch(-1)
                        .with_last_fetched_epoch(-1)
                        .with_fetch_offset(from)
                        .with_log_start_offset(-1)
                        .with_partition_max_bytes(fetch.partition_bytes_max),
                )
            });
            FetchTopic::default()
                .with_topic(topic_name(&topic))
                .with_partitions(partitions.collect())
        });
        FetchRequest::default()
            .with_replica_id((-1).into())
            .with_max_wait_ms(milliseconds(fetch.wait_max))
            .with_min_bytes(fetch.bytes_min)
            .with_max_bytes(fetch.bytes_max)
            .with_session_epoch(-1)
            .with_topics(topics.collect())
            .with_rack_id(StrBytes::from_string(fetch.rack.clone()))
    }

    /// Returns the fetched records and whether any partition has moved.
    fn sort(
        &self,
        answer: FetchResponse,
    ) -> Result<(Vec<(PartitionId, FetchedRecords)>, bool), KafkaError> {
        let (mut read, mut has_moved) = (Vec::new(), false);
        for topic in answer.responses {
            for data in topic.partitions {
                let partition = PartitionId {
                    topic: (**topic.topic).into(),
                    number: data.partition_index,
                };
                let Some(from) = self.next(&partition) else {
                    continue;
                };
                match outcome(&partition, data, from)? {
                    FetchOutcome::Read(came) if came.next > from => read.push((partition, came)),
                    FetchOutcome::Read(_) => {}
                    FetchOutcome::Elsewhere(nearby) => {
                        has_moved = true;
                        let mut known = lock(&self.nearby);
                        match nearby {
                            Some(id) => known.insert(partition, id),
                            None => known.remove(&partition),
                        };
                    }
                    FetchOutcome::OutOfRange if lock(&self.nearby).remove(&partition).is_some() => {
                        // The leader may have records that the nearby replica lacks.
                        has_moved = true;
                    }
                    FetchOutcome::OutOfRange => {
                        let PartitionId { topic, number } = &partition;
                        tracing::warn!(
                            topic = &**topic,
                            partition = number,
                            offset = from,
                            "offset out of range; resetting to the {:?} record",
                            self.options().initial
                        );
                        self.set(&partition, None);
                    }
                }
            }
        }
        Ok((read, has_moved))
    }
}

fn outcome(
    partition: &PartitionId,
    data: PartitionData,
    from: i64,
) -> Result<FetchOutcome, KafkaError> {
    let PartitionId { topic, number } = partition;
    match KafkaError::check(data.error_code) {
        Ok(()) => {}
        Err(KafkaError::Answer(ResponseError::OffsetOutOfRange)) => {
            return Ok(FetchOutcome::OutOfRange);
        }
        Err(KafkaError::Answer(answer)) if answer.is_retriable() => {
            return Ok(FetchOutcome::Elsewhere(None));
        }
        Err(error) => {
            let why = format!("failed to read partition {number} of {topic}: {error}");
            return Err(match error {
                KafkaError::Answer(ResponseError::TopicAuthorizationFailed) => {
                    KafkaError::Unauthenticated(why)
                }
                _ => KafkaError::Unreadable(why),
            });
        }
    }
    if data.preferred_read_replica.0 >= 0 {
        let nearby = Some(data.preferred_read_replica.0);
        return Ok(FetchOutcome::Elsewhere(nearby));
    }
    let read = records::read(data.records.unwrap_or_default(), from);
    let read = read
        .map_err(|why| KafkaError::Unreadable(format!("partition {number} of {topic}: {why}")))?;
    Ok(FetchOutcome::Read(read))
}
