//! Consumer group membership: joining, assigning partitions as the leader, and leaving.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::{
    ResponseError,
    messages::{
        ConsumerProtocolAssignment, ConsumerProtocolSubscription, GroupId, JoinGroupRequest,
        JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
        consumer_protocol_assignment::TopicPartition, join_group_request::JoinGroupRequestProtocol,
        sync_group_request::SyncGroupRequestAssignment,
    },
    protocol::{Encodable, Request, StrBytes},
};
use tokio::time::sleep;

use super::{ConsumerOptions, Layout};
use crate::{
    ClusterClient, KafkaError,
    balance::{self, AssignmentStrategy, decode_sticky_data, encode_sticky_data},
    cluster::{PartitionId, TopicSelection, by_topic, lock, topic_name},
    wire::{BrokerClient, versioned},
};

/// The version used to encode subscriptions and assignments, which all clients understand.
const VERSION: i16 = 1;

/// The latest version that can be decoded.
const LATEST: i16 = 3;

/// The backoff after a retriable group error.
const BACKOFF: Duration = Duration::from_millis(250);

/// A member of a consumer group.
pub(super) struct ConsumerMember<'m> {
    pub(super) cluster: &'m ClusterClient,
    pub(super) options: &'m ConsumerOptions,
    pub(super) group: GroupId,
    /// The member ID, empty until the coordinator assigns one.
    pub(super) id: StrBytes,
    pub(super) generation: i32,
    /// The previous assignment.
    had: Vec<PartitionId>,
    coordinator: Mutex<Option<Arc<BrokerClient>>>,
}

impl<'m> ConsumerMember<'m> {
    pub(super) fn new(cluster: &'m ClusterClient, options: &'m ConsumerOptions) -> Self {
        Self {
            cluster,
            options,
            group: GroupId(StrBytes::from_string(options.group.clone())),
            id: StrBytes::default(),
            generation: -1,
            had: Vec::new(),
            coordinator: Mutex::default(),
        }
    }

    pub(super) fn instance(&self) -> Option<StrBytes> {
        let instance = self.options.instance.clone();
        instance.map(StrBytes::from_string)
    }

    /// Resets the member ID and generation after the group has evicted this member.
    pub(super) fn forget(&mut self) {
        self.id = StrBytes::default();
        self.generation = -1;
    }

    /// Sends a request to the coordinator, discovering it first if necessary.
    pub(super) async fn send<R: Request>(&self, request: &R) -> Result<R::Response, KafkaError> {
        self.send_with_timeout(request, None).await
    }

    async fn send_with_timeout<R: Request>(
        &self,
        request: &R,
        limit: Option<Duration>,
    ) -> Result<R::Response, KafkaError> {
        let known = lock(&self.coordinator).clone();
        let client = match known {
            Some(client) => client,
            None => {
                let client = Arc::new(self.cluster.coordinator(&self.group).await?);
                *lock(&self.coordinator) = Some(client.clone());
                client
            }
        };
        let answer = match limit {
            Some(limit) => client.send_with_timeout(request, limit).await,
            None => client.send(request).await,
        };
        if answer.is_err() {
            self.reset_coordinator();
        }
        answer
    }

    /// Discards the cached coordinator.
    pub(super) fn reset_coordinator(&self) {
        *lock(&self.coordinator) = None;
    }

    /// Joins the group and returns the assigned partitions.
    pub(super) async fn join(&mut self, layout: &Layout) -> Result<Vec<PartitionId>, KafkaError> {
        loop {
            let answer = self
                .send_with_timeout(&self.join_request(layout), Some(self.join_timeout()))
                .await?;
            match KafkaError::check(answer.error_code) {
                Ok(()) => {}
                // The first response only assigns a member ID.
                Err(KafkaError::Answer(ResponseError::MemberIdRequired)) => {
                    self.id = answer.member_id;
                    continue;
                }
                Err(KafkaError::Answer(ResponseError::UnknownMemberId)) => {
                    self.forget();
                    continue;
                }
                Err(error) => {
                    self.back_off(error).await?;
                    continue;
                }
            }
            self.id = answer.member_id.clone();
            self.generation = answer.generation_id;
            let assignments = if answer.leader == answer.member_id {
                self.assign_partitions(&answer).await?
            } else {
                Vec::new()
            };
            let request = SyncGroupRequest::default()
                .with_group_id(self.group.clone())
                .with_generation_id(self.generation)
                .with_member_id(self.id.clone())
                .with_group_instance_id(self.instance())
                .with_protocol_type(answer.protocol_type.clone())
                .with_protocol_name(answer.protocol_name.clone())
                .with_assignments(assignments);
            let synced = self
                .send_with_timeout(&request, Some(self.join_timeout()))
                .await?;
            match KafkaError::check(synced.error_code) {
                Ok(()) => {}
                Err(KafkaError::Answer(ResponseError::UnknownMemberId)) => {
                    self.forget();
                    continue;
                }
                Err(error) => {
                    self.back_off(error).await?;
                    continue;
                }
            }
            self.had = assignment(synced.assignment)?;
            return Ok(self.had.clone());
        }
    }

    /// Backs off after a retriable error, and returns any other.
    async fn back_off(&self, error: KafkaError) -> Result<(), KafkaError> {
        match error {
            KafkaError::Answer(
                ResponseError::RebalanceInProgress | ResponseError::IllegalGeneration,
            ) => {}
            KafkaError::Answer(ResponseError::InconsistentGroupProtocol) => {
                let why = format!(
                    "the other members of group {:?} support none of the assignment strategies \
                     {}",
                    self.options.group,
                    self.options
                        .strategies
                        .iter()
                        .map(|strategy| strategy.name())
                        .collect::<Vec<_>>()
                        .join(", "),
                );
                return Err(KafkaError::Unreadable(why));
            }
            KafkaError::Answer(answer) if answer.is_retriable() => self.reset_coordinator(),
            error => return Err(error),
        }
        sleep(BACKOFF).await;
        Ok(())
    }

    /// The timeout for joining, during which the coordinator waits for all members.
    fn join_timeout(&self) -> Duration {
        self.options.rebalance_timeout + self.options.session_timeout
    }

    fn join_request(&self, layout: &Layout) -> JoinGroupRequest {
        let topics = layout.keys();
        let topics = topics.map(|topic| StrBytes::from_string(topic.to_string()));
        let mut subscription =
            ConsumerProtocolSubscription::default().with_topics(topics.collect());
        let strategies = self.options.strategies.iter().map(|strategy| {
            subscription.user_data = match strategy {
                AssignmentStrategy::Sticky => Some(encode_sticky_data(&self.had, self.generation)),
                _ => None,
            };
            JoinGroupRequestProtocol::default()
                .with_name(StrBytes::from_static_str(strategy.name()))
                .with_metadata(written(&subscription))
        });
        let strategies = strategies.collect();
        JoinGroupRequest::default()
            .with_group_id(self.group.clone())
            .with_session_timeout_ms(milliseconds(self.options.session_timeout))
            .with_rebalance_timeout_ms(milliseconds(self.options.rebalance_timeout))
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance())
            .with_protocol_type(StrBytes::from_static_str("consumer"))
            .with_protocols(strategies)
    }

    /// Computes the assignment for all members.
    async fn assign_partitions(
        &self,
        joined: &JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>, KafkaError> {
        let name = joined.protocol_name.as_deref().unwrap_or_default();
        let strategy = AssignmentStrategy::named(name).ok_or_else(|| {
            KafkaError::Broken(format!(
                "the group selected the unsupported assignment strategy {name:?}"
            ))
        })?;
        let members = joined.members.iter().map(|member| {
            let read = versioned(member.metadata.clone(), LATEST);
            let subscription: ConsumerProtocolSubscription = read.unwrap_or_default();
            let said = subscription.user_data.as_deref().unwrap_or_default();
            let owned = subscription.owned_partitions.iter().flat_map(|owned| {
                let topic: Arc<str> = Arc::from(&**owned.topic);
                let numbers = owned.partitions.iter();
                numbers.map(move |number| PartitionId {
                    topic: topic.clone(),
                    number: *number,
                })
            });
            let owned: Vec<PartitionId> = owned.collect();
            let (had, generation) = match strategy {
                AssignmentStrategy::Sticky => decode_sticky_data(said).unwrap_or_default(),
                _ => (owned.clone(), subscription.generation_id),
            };
            let topics = subscription.topics.iter();
            balance::GroupMember {
                id: member.member_id.to_string(),
                topics: topics.map(|topic| Arc::from(&**topic)).collect(),
                had,
                generation,
                reads: owned,
            }
        });
        let members: Vec<balance::GroupMember> = members.collect();
        let names = members.iter().flat_map(|member| &member.topics);
        let names: BTreeSet<String> = names.map(ToString::to_string).collect();
        let names: Vec<String> = names.into_iter().collect();
        let metadata = self
            .cluster
            .metadata(TopicSelection::Named(&names), false)
            .await?;
        let topics = metadata.topics.into_iter().map(|(name, partitions)| {
            let numbers = partitions.iter().map(|partition| partition.number);
            (name, numbers.collect())
        });
        let assignments = strategy.share(&members, &topics.collect());
        let assignments = assignments.into_iter().map(|(id, share)| {
            let assigned = by_topic(&share).into_iter().map(|(topic, numbers)| {
                TopicPartition::default()
                    .with_topic(topic_name(&topic))
                    .with_partitions(numbers)
            });
            let assignment =
                ConsumerProtocolAssignment::default().with_assigned_partitions(assigned.collect());
            SyncGroupRequestAssignment::default()
                .with_member_id(StrBytes::from_string(id))
                .with_assignment(written(&assignment))
        });
        Ok(assignments.collect())
    }

    /// Leaves the group, unless this is a static member.
    pub(super) async fn leave(&self) {
        if self.id.is_empty() || self.options.instance.is_some() {
            return;
        }
        let request = LeaveGroupRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(self.id.clone());
        // On failure, the session timeout removes the member later.
        let limit = Some(Duration::from_secs(2));
        if let Err(error) = self.send_with_timeout(&request, limit).await {
            tracing::debug!("failed to leave the group: {error}");
        }
    }
}

/// Decodes a member's assignment.
pub(crate) fn assignment(told: Bytes) -> Result<Vec<PartitionId>, KafkaError> {
    if told.is_empty() {
        return Ok(Vec::new());
    }
    let assignment = versioned::<ConsumerProtocolAssignment>(told, LATEST);
    let assignment = assignment.map_err(|why| {
        KafkaError::Broken(format!("failed to decode the partition assignment: {why}"))
    })?;
    let partitions = assignment.assigned_partitions.iter().flat_map(|assigned| {
        let topic: Arc<str> = Arc::from(&**assigned.topic);
        let numbers = assigned.partitions.iter();
        numbers.map(move |number| PartitionId {
            topic: topic.clone(),
            number: *number,
        })
    });
    Ok(partitions.collect())
}

/// Encodes a consumer protocol message with its version prefix.
fn written(message: &impl Encodable) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(VERSION);
    // Encoding fails only above four gigabytes.
    if let Err(error) = message.encode(&mut bytes, VERSION) {
        tracing::error!("failed to encode a consumer protocol message: {error}");
    }
    bytes.freeze()
}

pub(super) fn milliseconds(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
