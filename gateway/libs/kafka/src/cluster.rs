//! Queries a cluster's topics, offsets and consumer groups.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use decoders::kafka::{format_address, read_assignment};
use parking_lot::Mutex;
use rdkafka::{
    Offset,
    consumer::{BaseConsumer, Consumer},
    error::KafkaResult,
    metadata::Metadata,
};

use crate::{
    ClusterSettings, ErrorCode, KafkaError, PartitionEnd, PartitionId,
    consumer::OffsetCommit,
    context::CallbackContext,
    detached::{self, DetachedDrop},
    partition::{list_offsets, to_list},
    tls::TlsOptions,
    tunnel::BrokerTunnel,
};

/// How often a client's polling thread checks whether the client is still in use.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A cluster's metadata.
#[derive(Clone, Debug, Default)]
pub struct ClusterMetadata {
    /// Broker addresses by ID.
    pub brokers: BTreeMap<i32, String>,
    /// The topics that the client is authorized to see.
    pub topics: BTreeMap<Arc<str>, Vec<PartitionReplicas>>,
}

/// The replicas of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionReplicas {
    /// The partition number.
    pub number: i32,
    /// The leader's broker ID, or `None` during an election.
    pub leader: Option<i32>,
    /// All replicas, with the preferred leader first.
    pub all: Vec<i32>,
    /// The in-sync replicas.
    pub in_sync: Vec<i32>,
}

/// A consumer group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerGroup {
    /// The group ID.
    pub name: String,
    /// The number of members.
    pub members: usize,
    /// The partitions currently assigned to its members.
    pub reads: BTreeSet<PartitionId>,
}

/// A cluster client that connects on demand.
#[derive(Debug)]
pub struct ClusterClient {
    settings: ClusterSettings,
    group: Option<String>,
    shared: Mutex<Option<Arc<QueryClient>>>,
}

impl ClusterClient {
    /// Creates a client without connecting.
    pub fn new(settings: ClusterSettings) -> Self {
        Self {
            settings,
            group: None,
            shared: Mutex::default(),
        }
    }

    /// Creates a client for repeated calls of [`ClusterClient::commits`]. It never joins the group.
    pub fn for_group(settings: ClusterSettings, group: &str) -> Self {
        Self {
            group: Some(group.to_owned()),
            ..Self::new(settings)
        }
    }

    /// Fetches the commits of this client's group, omitting partitions that have none.
    ///
    /// # Errors
    /// If the group's coordinator does not respond.
    pub async fn commits(
        &self,
        partitions: &[PartitionId],
    ) -> Result<BTreeMap<PartitionId, OffsetCommit>, KafkaError> {
        let list = to_list(partitions, |_| Offset::Invalid);
        let commits = self.shared()?.query(|client, timeout| {
            let list = client.committed_offsets(list, timeout)?;
            let mut commits = BTreeMap::new();
            for element in list.elements() {
                element.error()?;
                if let Offset::Offset(offset) = element.offset() {
                    let metadata = element.metadata().to_owned();
                    commits.insert(
                        PartitionId::from_element(&element),
                        OffsetCommit { offset, metadata },
                    );
                }
            }
            Ok(commits)
        });
        commits.await
    }

    /// Fetches the metadata of the cluster and of all topics.
    ///
    /// # Errors
    /// If no broker responds.
    pub async fn metadata(&self) -> Result<ClusterMetadata, KafkaError> {
        let metadata = self
            .shared()?
            .query(|client, timeout| client.fetch_metadata(None, timeout));
        Ok(ClusterMetadata::read(
            &metadata.await?,
            self.settings.tunnel().as_deref(),
        ))
    }

    /// Fetches the earliest or latest offsets of partitions.
    ///
    /// # Errors
    /// If the leader of any partition does not respond.
    pub async fn ends(
        &self,
        partitions: &[PartitionId],
        end: PartitionEnd,
    ) -> Result<BTreeMap<PartitionId, i64>, KafkaError> {
        self.list_offsets(partitions, end.offset()).await
    }

    /// Fetches the offset of the first record since `time`, omitting partitions that have none.
    ///
    /// # Errors
    /// As [`ClusterClient::ends`].
    pub async fn offsets_since(
        &self,
        partitions: &[PartitionId],
        time: SystemTime,
    ) -> Result<BTreeMap<PartitionId, i64>, KafkaError> {
        let time = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        self.list_offsets(partitions, Offset::Offset(time.as_millis() as i64))
            .await
    }

    async fn list_offsets(
        &self,
        partitions: &[PartitionId],
        time: Offset,
    ) -> Result<BTreeMap<PartitionId, i64>, KafkaError> {
        let list = to_list(partitions, |_| time);
        let list = self
            .shared()?
            .query(|client, timeout| client.offsets_for_times(list, timeout));
        Ok(list_offsets(&list.await?))
    }

    /// Lists the consumer groups.
    ///
    /// # Errors
    /// If any broker does not respond.
    pub async fn groups(&self) -> Result<Vec<ConsumerGroup>, KafkaError> {
        let groups = self.shared()?.query(|client, timeout| {
            let list = client.fetch_group_list(None, timeout)?;
            let groups = list.groups().iter().map(|group| ConsumerGroup {
                name: group.name().to_owned(),
                members: group.members().len(),
                reads: group
                    .members()
                    .iter()
                    .filter_map(|member| decode_assignment(member.assignment()?))
                    .flatten()
                    .collect(),
            });
            Ok(groups.collect())
        });
        groups.await
    }

    /// Fetches a group's committed offsets, omitting partitions that have none.
    ///
    /// # Errors
    /// If the group's coordinator does not respond.
    pub async fn committed(
        &self,
        group: &str,
        partitions: &[PartitionId],
    ) -> Result<BTreeMap<PartitionId, i64>, KafkaError> {
        if partitions.is_empty() {
            return Ok(BTreeMap::new());
        }
        let list = to_list(partitions, |_| Offset::Invalid);
        // `rdkafka` only fetches the offsets of a client's own group. This client never joins it.
        let client = QueryClient::start(&self.settings, Some(group))?;
        let list = client.query(|client, timeout| client.committed_offsets(list, timeout));
        Ok(list_offsets(&list.await?))
    }

    fn shared(&self) -> Result<Arc<QueryClient>, KafkaError> {
        let tls = self.settings.current_tls()?;
        let mut shared = self.shared.lock();
        match &*shared {
            Some(client) if client.tls == tls => Ok(client.clone()),
            _ => Ok(shared
                .insert(QueryClient::start(&self.settings, self.group.as_deref())?)
                .clone()),
        }
    }
}

/// A consumer that is only used for queries.
struct QueryClient {
    consumer: DetachedDrop<BaseConsumer<CallbackContext<()>>>,
    tls: Option<Arc<TlsOptions>>,
    timeout: Duration,
}

impl QueryClient {
    fn start(settings: &ClusterSettings, group: Option<&str>) -> Result<Arc<Self>, KafkaError> {
        let tls = settings.current_tls()?;
        let mut config = settings.config(tls.as_deref());
        config
            .set("enable.auto.commit", "false")
            .set("isolation.level", "read_uncommitted");
        if let Some(group) = group {
            config.set("group.id", group);
        }
        let consumer = config.create_with_context(CallbackContext::new(settings, ()))?;
        let client = Arc::new(Self {
            consumer: DetachedDrop::new(consumer),
            tls,
            timeout: settings.timeout,
        });
        // Logs and errors are queued until they are polled.
        let weak = Arc::downgrade(&client);
        detached::spawn(move || {
            while let Some(client) = weak.upgrade() {
                client.consumer.poll(POLL_INTERVAL);
            }
        })?;
        Ok(client)
    }

    async fn query<T: Send + 'static>(
        self: Arc<Self>,
        query: impl FnOnce(&BaseConsumer<CallbackContext<()>>, Duration) -> KafkaResult<T>
        + Send
        + 'static,
    ) -> Result<T, KafkaError> {
        detached::run(move || {
            query(&self.consumer, self.timeout)
                .map_err(|error| self.consumer.context().with_cause(error))
        })
        .await
    }
}

impl fmt::Debug for QueryClient {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("QueryClient")
            .finish_non_exhaustive()
    }
}

impl ClusterMetadata {
    fn read(metadata: &Metadata, tunnel: Option<&BrokerTunnel>) -> Self {
        let brokers = metadata.brokers().iter().map(|broker| {
            let behind_tunnel = tunnel.and_then(|tunnel| tunnel.find_broker(broker.port()));
            (
                broker.id(),
                behind_tunnel.unwrap_or_else(|| format_address(broker.host(), broker.port())),
            )
        });

        let topics = metadata.topics().iter().filter(|topic| {
            matches!(
                topic.error().map(ErrorCode::from),
                None | Some(ErrorCode::LeaderNotAvailable)
            )
        });
        let topics = topics.map(|topic| {
            let partitions = topic
                .partitions()
                .iter()
                .map(|partition| PartitionReplicas {
                    number: partition.id(),
                    leader: Some(partition.leader()).filter(|id| *id >= 0),
                    all: partition.replicas().to_vec(),
                    in_sync: partition.isr().to_vec(),
                });
            let mut partitions: Vec<_> = partitions.collect();
            partitions.sort_by_key(|partition| partition.number);
            (topic.name().into(), partitions)
        });

        Self {
            brokers: brokers.collect(),
            topics: topics.collect(),
        }
    }

    fn leader(&self, partition: &PartitionId) -> Option<&String> {
        let partitions = self.topics.get(&partition.topic)?;
        let index = partitions.binary_search_by_key(&partition.number, |known| known.number);
        self.brokers.get(&partitions[index.ok()?].leader?)
    }

    /// Groups partitions by leader address, omitting those without a leader.
    pub fn by_leader(&self, partitions: &[PartitionId]) -> BTreeMap<String, Vec<PartitionId>> {
        let mut leaders = BTreeMap::<_, Vec<_>>::new();
        for partition in partitions {
            if let Some(leader) = self.leader(partition) {
                leaders
                    .entry(leader.clone())
                    .or_default()
                    .push(partition.clone());
            }
        }
        leaders
    }
}

/// Decodes a member's `ConsumerProtocolAssignment`, which `rdkafka` returns as bytes.
fn decode_assignment(bytes: &[u8]) -> Option<Vec<PartitionId>> {
    let partitions = read_assignment(bytes)?.into_iter();
    Some(
        partitions
            .map(|(topic, number)| PartitionId { topic, number })
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_only_complete_assignments() {
        let bytes = b"\0\x03\0\0\0\x01\0\x04logs\0\0\0\x02\0\0\0\x05\0\0\0\x07";
        let expected = [5, 7].map(|number| PartitionId {
            topic: "logs".into(),
            number,
        });
        assert_eq!(decode_assignment(bytes).unwrap(), expected);
        for length in 0..bytes.len() {
            assert_eq!(decode_assignment(&bytes[..length]), None);
        }
    }
}
