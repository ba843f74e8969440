//! A mock broker for tests: a single node that keeps topics and groups in memory.

use std::{
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::{
    ResponseError,
    messages::{
        ApiKey, ApiVersionsResponse, DescribeGroupsResponse, FetchResponse,
        FindCoordinatorResponse, HeartbeatResponse, JoinGroupResponse, LeaveGroupResponse,
        ListGroupsResponse, ListOffsetsResponse, MetadataResponse, OffsetCommitResponse,
        OffsetFetchResponse, ProduceResponse, RequestHeader, RequestKind, ResponseHeader,
        SaslAuthenticateResponse, SaslHandshakeResponse, SyncGroupResponse,
        api_versions_response::ApiVersion,
        describe_groups_response::{DescribedGroup, DescribedGroupMember},
        fetch_response::{FetchableTopicResponse, PartitionData},
        join_group_response::JoinGroupResponseMember,
        list_groups_response::ListedGroup,
        list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse},
        metadata_response::{
            MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
        },
        offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic},
        offset_fetch_response::{OffsetFetchResponsePartition, OffsetFetchResponseTopic},
        produce_response::{PartitionProduceResponse, TopicProduceResponse},
    },
    protocol::{Decodable, Encodable, StrBytes},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
    time::sleep,
};

use crate::{
    boxed,
    cluster::{PartitionId, lock, topic_name},
    compression::CompressionMethod,
    producer::{ProducerMessage, batch},
    records,
};

/// A broker that listens on loopback until it is dropped.
#[derive(Debug)]
pub struct MockBroker {
    address: SocketAddr,
    state: Arc<Mutex<BrokerState>>,
    task: JoinHandle<()>,
}

/// The broker's state.
#[derive(Debug, Default)]
struct BrokerState {
    /// The batches of each partition, as produced.
    topics: BTreeMap<Arc<str>, Vec<Vec<Bytes>>>,
    /// The committed offsets of the only group.
    committed: HashMap<PartitionId, i64>,
    member: Option<(StrBytes, Bytes)>,
    assignment: Bytes,
    /// The required credentials, if any.
    user: Option<(String, String)>,
    /// The received requests and their API keys, without length prefixes.
    requests: Vec<(ApiKey, Bytes)>,
    /// Whether heartbeats announce a rebalance.
    rebalances: bool,
}

impl MockBroker {
    /// Starts a broker with these topics and partition counts.
    ///
    /// # Panics
    /// If it cannot listen.
    #[boxed]
    pub async fn start(topics: &[(&str, usize)]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.expect("failed to bind a loopback port");
        let address = listener.local_addr().expect("a listener has an address");
        let topics = topics.iter();
        let topics = topics.map(|(name, count)| (Arc::from(*name), vec![Vec::new(); *count]));
        let state = Arc::new(Mutex::new(BrokerState {
            topics: topics.collect(),
            ..BrokerState::default()
        }));
        let served = state.clone();
        let task = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(serve(stream, served.clone(), address));
            }
        });
        Self {
            address,
            state,
            task,
        }
    }

    /// Returns the broker's address.
    pub fn place(&self) -> String {
        self.address.to_string()
    }

    /// Requires these credentials from now on.
    pub fn admit(&self, user: &str, password: &str) {
        lock(&self.state).user = Some((user.to_owned(), password.to_owned()));
    }

    /// Appends records to a partition.
    ///
    /// # Panics
    /// If the partition does not exist.
    pub fn write(&self, topic: &str, number: i32, values: &[&str]) {
        let messages = values.iter().map(|value| ProducerMessage {
            key: None,
            value: Bytes::copy_from_slice(value.as_bytes()),
            headers: Vec::new(),
        });
        let messages: Vec<ProducerMessage> = messages.collect();
        let batch =
            batch(&messages, CompressionMethod::default()).expect("failed to encode records");
        lock(&self.state).keep(&partition(topic, number), &batch);
    }

    /// Returns the committed offset of a partition.
    pub fn committed(&self, topic: &str, number: i32) -> Option<i64> {
        let topic = topic.into();
        let partition = PartitionId { topic, number };
        lock(&self.state).committed.get(&partition).copied()
    }

    /// Sets the committed offset of a partition.
    pub fn commit(&self, topic: &str, number: i32, offset: i64) {
        let topic = topic.into();
        let partition = PartitionId { topic, number };
        lock(&self.state).committed.insert(partition, offset);
    }

    /// Returns the keys and values in a partition.
    ///
    /// # Panics
    /// If they cannot be decoded.
    pub fn values(&self, topic: &str, number: usize) -> Vec<(Option<Bytes>, Bytes)> {
        let state = lock(&self.state);
        let batches = state.topics[topic][number].concat();
        let read = records::read(batches.into(), 0).expect("failed to decode batches");
        let records = read.records.into_iter();
        records
            .map(|record| (record.key, record.value.unwrap_or_default()))
            .collect()
    }

    /// Returns the received requests of one kind, including their headers.
    pub fn requests(&self, of: ApiKey) -> Vec<Bytes> {
        let state = lock(&self.state);
        let requests = state.requests.iter();
        requests
            .filter(|(key, _)| *key == of)
            .map(|(_, request)| request.clone())
            .collect()
    }

    /// Triggers one rebalance.
    pub fn rebalance(&self) {
        lock(&self.state).rebalances = true;
    }
}

impl Drop for MockBroker {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(mut stream: TcpStream, state: Arc<Mutex<BrokerState>>, address: SocketAddr) {
    let mut is_known = lock(&state).user.is_none();
    while let Ok(length) = stream.read_u32().await {
        let mut request = vec![0; length as usize];
        if stream.read_exact(&mut request).await.is_err() {
            return;
        }
        let request = Bytes::from(request);
        let mut rest = request.clone();
        let (key, version) = (rest.slice(..2).get_i16(), rest.slice(2..4).get_i16());
        let key = ApiKey::try_from(key).expect("unknown API key");
        let header = RequestHeader::decode(&mut rest, key.request_header_version(version));
        let header = header.expect("invalid request header");
        let asked = RequestKind::decode(key, &mut rest, version);
        let asked = asked.expect("invalid request");
        assert!(rest.is_empty(), "trailing bytes after the request");
        lock(&state).requests.push((key, request));
        if !is_known && !matches!(key, ApiKey::ApiVersions | ApiKey::SaslHandshake) {
            let RequestKind::SaslAuthenticate(said) = &asked else {
                return;
            };
            let user = lock(&state).user.clone().unwrap_or_default();
            is_known = said.auth_bytes == format!("\0{}\0{}", user.0, user.1);
        }
        let mut answer = BytesMut::from(&[0; 4][..]);
        let head = ResponseHeader::default().with_correlation_id(header.correlation_id);
        let written = head.encode(&mut answer, key.response_header_version(version));
        written.expect("failed to encode the response header");
        if !respond(asked, &state, address, is_known, version, &mut answer).await {
            continue;
        }
        let length = u32::try_from(answer.len() - 4).unwrap_or_default();
        answer[..4].copy_from_slice(&length.to_be_bytes());
        if stream.write_all(&answer).await.is_err() {
            return;
        }
    }
}

/// Writes the response and returns whether there is one.
async fn respond(
    asked: RequestKind,
    state: &Mutex<BrokerState>,
    address: SocketAddr,
    is_known: bool,
    version: i16,
    answer: &mut BytesMut,
) -> bool {
    if let RequestKind::Fetch(request) = &asked {
        // Long-poll for new records.
        for _ in 0..20 {
            if lock(state).has_new_records(request) {
                break;
            }
            sleep(Duration::from_millis(5)).await;
        }
    }
    if let RequestKind::Produce(request) = &asked
        && request.acks == 0
    {
        lock(state).produce(request);
        return false;
    }
    let mut state = lock(state);
    let group = || StrBytes::from_static_str("group");
    let written = match asked {
        RequestKind::ApiVersions(_) => {
            // The versions that Kafka 2.1 to 4 have in common.
            let versions = [
                (ApiKey::Produce, 3, 7),
                (ApiKey::Fetch, 4, 10),
                (ApiKey::ListOffsets, 1, 4),
                (ApiKey::Metadata, 0, 7),
                (ApiKey::OffsetCommit, 2, 6),
                (ApiKey::OffsetFetch, 1, 5),
                (ApiKey::FindCoordinator, 0, 2),
                (ApiKey::JoinGroup, 2, 4),
                (ApiKey::Heartbeat, 0, 2),
                (ApiKey::LeaveGroup, 0, 2),
                (ApiKey::SyncGroup, 0, 2),
                (ApiKey::DescribeGroups, 0, 2),
                (ApiKey::ListGroups, 0, 2),
                (ApiKey::SaslHandshake, 0, 1),
                (ApiKey::ApiVersions, 0, 2),
                (ApiKey::SaslAuthenticate, 0, 0),
            ];
            let versions = versions.map(|(key, min, max)| {
                ApiVersion::default()
                    .with_api_key(key as i16)
                    .with_min_version(min)
                    .with_max_version(max)
            });
            let versions = ApiVersionsResponse::default().with_api_keys(versions.into());
            versions.encode(answer, version)
        }
        RequestKind::SaslHandshake(request) => {
            let knows = request.mechanism.as_str() == "PLAIN";
            SaslHandshakeResponse::default()
                .with_error_code(if knows { 0 } else { 33 })
                .with_mechanisms(vec![StrBytes::from_static_str("PLAIN")])
                .encode(answer, version)
        }
        RequestKind::SaslAuthenticate(_) => SaslAuthenticateResponse::default()
            .with_error_code(if is_known { 0 } else { 58 })
            .encode(answer, version),
        RequestKind::Metadata(request) => {
            let all = || state.topics.keys().cloned().collect::<Vec<Arc<str>>>();
            let names = request.topics.map_or_else(all, |topics| {
                let names = topics.iter().filter_map(|topic| topic.name.clone());
                names.map(|name| Arc::from(&**name)).collect()
            });
            let topics = names.iter().map(|name| {
                let topic = MetadataResponseTopic::default().with_name(Some(topic_name(name)));
                let Some(partitions) = state.topics.get(name) else {
                    return topic.with_error_code(ResponseError::UnknownTopicOrPartition.code());
                };
                let partitions = (0..).zip(partitions).map(|(number, _)| {
                    MetadataResponsePartition::default()
                        .with_partition_index(number)
                        .with_leader_id(1.into())
                        .with_replica_nodes(vec![1.into()])
                        .with_isr_nodes(vec![1.into()])
                });
                topic.with_partitions(partitions.collect())
            });
            let broker = MetadataResponseBroker::default()
                .with_node_id(1.into())
                .with_host(StrBytes::from_string(address.ip().to_string()))
                .with_port(address.port().into());
            MetadataResponse::default()
                .with_brokers(vec![broker])
                .with_topics(topics.collect())
                .encode(answer, version)
        }
        RequestKind::FindCoordinator(_) => FindCoordinatorResponse::default()
            .with_node_id(1.into())
            .with_host(StrBytes::from_string(address.ip().to_string()))
            .with_port(address.port().into())
            .encode(answer, version),
        RequestKind::JoinGroup(request) if request.member_id.is_empty() => {
            JoinGroupResponse::default()
                .with_error_code(ResponseError::MemberIdRequired.code())
                .with_member_id(StrBytes::from_static_str("member"))
                .encode(answer, version)
        }
        RequestKind::JoinGroup(request) => {
            state.rebalances = false;
            let protocol = request.protocols[0].clone();
            state.member = Some((request.member_id.clone(), protocol.metadata.clone()));
            let member = JoinGroupResponseMember::default()
                .with_member_id(request.member_id.clone())
                .with_metadata(protocol.metadata);
            JoinGroupResponse::default()
                .with_generation_id(1)
                .with_protocol_name(Some(protocol.name))
                .with_leader(request.member_id.clone())
                .with_member_id(request.member_id)
                .with_members(vec![member])
                .encode(answer, version)
        }
        RequestKind::SyncGroup(request) => {
            state.assignment = request.assignments[0].assignment.clone();
            SyncGroupResponse::default()
                .with_assignment(state.assignment.clone())
                .encode(answer, version)
        }
        RequestKind::Heartbeat(_) => HeartbeatResponse::default()
            .with_error_code(if state.rebalances {
                ResponseError::RebalanceInProgress.code()
            } else {
                0
            })
            .encode(answer, version),
        RequestKind::LeaveGroup(_) => {
            state.member = None;
            LeaveGroupResponse::default().encode(answer, version)
        }
        RequestKind::ListGroups(_) => ListGroupsResponse::default()
            .with_groups(vec![ListedGroup::default().with_group_id(group().into())])
            .encode(answer, version),
        RequestKind::DescribeGroups(_) => {
            let members = state.member.iter().map(|(id, _)| {
                DescribedGroupMember::default()
                    .with_member_id(id.clone())
                    .with_member_assignment(state.assignment.clone())
            });
            let described = DescribedGroup::default()
                .with_group_id(group().into())
                .with_members(members.collect());
            DescribeGroupsResponse::default()
                .with_groups(vec![described])
                .encode(answer, version)
        }
        RequestKind::OffsetCommit(request) => {
            let topics = request.topics.iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|asked| {
                    let partition = partition(&topic.name, asked.partition_index);
                    state.committed.insert(partition, asked.committed_offset);
                    OffsetCommitResponsePartition::default()
                        .with_partition_index(asked.partition_index)
                });
                OffsetCommitResponseTopic::default()
                    .with_name(topic.name.clone())
                    .with_partitions(partitions.collect())
            });
            OffsetCommitResponse::default()
                .with_topics(topics.collect())
                .encode(answer, version)
        }
        RequestKind::OffsetFetch(request) => {
            let topics = request.topics.unwrap_or_default();
            let topics = topics.iter().map(|topic| {
                let partitions = topic.partition_indexes.iter().map(|number| {
                    let known = state.committed.get(&partition(&topic.name, *number));
                    OffsetFetchResponsePartition::default()
                        .with_partition_index(*number)
                        .with_committed_offset(known.copied().unwrap_or(-1))
                });
                OffsetFetchResponseTopic::default()
                    .with_name(topic.name.clone())
                    .with_partitions(partitions.collect())
            });
            OffsetFetchResponse::default()
                .with_topics(topics.collect())
                .encode(answer, version)
        }
        RequestKind::ListOffsets(request) => {
            let topics = request.topics.iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|asked| {
                    let end = state.end(&partition(&topic.name, asked.partition_index));
                    ListOffsetsPartitionResponse::default()
                        .with_partition_index(asked.partition_index)
                        .with_offset(if asked.timestamp == -2 { 0 } else { end })
                });
                ListOffsetsTopicResponse::default()
                    .with_name(topic.name.clone())
                    .with_partitions(partitions.collect())
            });
            ListOffsetsResponse::default()
                .with_topics(topics.collect())
                .encode(answer, version)
        }
        RequestKind::Fetch(request) => {
            let topics = request.topics.iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|asked| {
                    let partition = partition(&topic.topic, asked.partition);
                    let data = PartitionData::default().with_partition_index(asked.partition);
                    if asked.fetch_offset > state.end(&partition) {
                        data.with_error_code(ResponseError::OffsetOutOfRange.code())
                    } else {
                        data.with_records(Some(state.from(&partition, asked.fetch_offset)))
                    }
                });
                FetchableTopicResponse::default()
                    .with_topic(topic.topic.clone())
                    .with_partitions(partitions.collect())
            });
            FetchResponse::default()
                .with_responses(topics.collect())
                .encode(answer, version)
        }
        RequestKind::Produce(request) => {
            state.produce(&request);
            let topics = request.topic_data.iter().map(|topic| {
                let partitions = topic.partition_data.iter();
                let partitions = partitions
                    .map(|data| PartitionProduceResponse::default().with_index(data.index));
                TopicProduceResponse::default()
                    .with_name(topic.name.clone())
                    .with_partition_responses(partitions.collect())
            });
            ProduceResponse::default()
                .with_responses(topics.collect())
                .encode(answer, version)
        }
        other => panic!("unsupported request {other:?}"),
    };
    written.expect("failed to encode the response");
    true
}

fn partition(topic: &str, number: i32) -> PartitionId {
    let topic = topic.into();
    PartitionId { topic, number }
}

impl BrokerState {
    fn batches(&self, partition: &PartitionId) -> &[Bytes] {
        let number = usize::try_from(partition.number).unwrap_or(usize::MAX);
        let partitions = self.topics.get(&partition.topic);
        let batches = partitions.and_then(|partitions| partitions.get(number));
        batches.map_or(&[], Vec::as_slice)
    }

    fn end(&self, partition: &PartitionId) -> i64 {
        self.batches(partition).last().map_or(0, end_of)
    }

    /// Returns the batches from the one that contains `offset` on.
    fn from(&self, partition: &PartitionId, offset: i64) -> Bytes {
        let batches = self.batches(partition).iter();
        let wanted = batches.filter(|batch| end_of(batch) > offset);
        wanted.cloned().collect::<Vec<Bytes>>().concat().into()
    }

    fn has_new_records(&self, request: &kafka_protocol::messages::FetchRequest) -> bool {
        request.topics.iter().any(|topic| {
            let mut asked = topic.partitions.iter();
            asked.any(|asked| {
                self.end(&partition(&topic.topic, asked.partition)) != asked.fetch_offset
            })
        })
    }

    /// Stores the produced batches and assigns their offsets.
    fn produce(&mut self, request: &kafka_protocol::messages::ProduceRequest) {
        for topic in &request.topic_data {
            for data in &topic.partition_data {
                let records = data.records.clone().unwrap_or_default();
                self.keep(&partition(&topic.name, data.index), &records);
            }
        }
    }

    fn keep(&mut self, partition: &PartitionId, batch: &[u8]) {
        let end = self.end(partition);
        let mut batch = BytesMut::from(batch);
        batch[..8].copy_from_slice(&end.to_be_bytes());
        let partitions = self.topics.get_mut(&partition.topic);
        let number = usize::try_from(partition.number).unwrap_or(usize::MAX);
        let kept = partitions.and_then(|partitions| partitions.get_mut(number));
        kept.expect("unknown partition").push(batch.freeze());
    }
}

/// Returns the offset after a batch.
fn end_of(batch: &Bytes) -> i64 {
    batch.slice(..8).get_i64() + i64::from(batch.slice(23..27).get_i32()) + 1
}
