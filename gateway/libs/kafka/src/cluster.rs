//! Cluster metadata: brokers, partition leaders and group coordinators.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use kafka_protocol::{
    ResponseError,
    messages::{
        FindCoordinatorRequest, GroupId, ListOffsetsRequest, MetadataRequest, MetadataResponse,
        TopicName,
        list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
        metadata_request::MetadataRequestTopic,
    },
    protocol::{Request, StrBytes},
};

use tokio::time::sleep;

use crate::{KafkaError, boxed, dial::Dialer, sasl::SaslMechanism, wire::BrokerClient};

/// Number of attempts to find a group coordinator.
const ATTEMPTS: u32 = 20;

/// The backoff between those attempts.
const BACKOFF: Duration = Duration::from_millis(250);

/// Connection settings for a cluster.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    /// Bootstrap brokers as `host:port`.
    pub brokers: Vec<String>,
    /// The client ID, used in the brokers' logs and quotas.
    pub client_id: String,
    /// Opens connections.
    pub dialer: Dialer,
    /// SASL credentials, if required.
    pub sasl: Option<SaslMechanism>,
    /// Timeout for connecting and for each response.
    pub timeout: Duration,
    /// A connection idle for longer is not reused. Brokers close idle connections after ten
    /// minutes.
    pub idle_timeout: Duration,
}

/// A partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionId {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition number.
    pub number: i32,
}

/// A cluster's metadata.
#[derive(Clone, Debug, Default)]
pub struct ClusterMetadata {
    /// Broker addresses by ID.
    pub brokers: BTreeMap<i32, String>,
    /// The requested topics that exist.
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

/// An end of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionEnd {
    /// The oldest retained record.
    Earliest,
    /// The offset after the newest record.
    Latest,
}

/// Selects topics for a metadata request.
#[derive(Clone, Copy, Debug)]
pub enum TopicSelection<'a> {
    /// All topics that the client is authorized to see.
    All,
    /// The named topics.
    Named(&'a [String]),
}

/// A cluster client that connects on demand.
#[derive(Debug)]
pub struct ClusterClient {
    settings: Arc<ClusterSettings>,
    clients: Mutex<HashMap<String, Arc<BrokerClient>>>,
    /// The broker addresses from the last metadata response.
    known: Mutex<BTreeSet<String>>,
}

impl ClusterClient {
    /// Creates a client without connecting.
    pub fn new(settings: ClusterSettings) -> Self {
        Self {
            settings: Arc::new(settings),
            clients: Mutex::default(),
            known: Mutex::default(),
        }
    }

    /// Returns the shared connection to a `host:port`.
    pub fn client(&self, place: &str) -> Arc<BrokerClient> {
        let mut clients = lock(&self.clients);
        if let Some(client) = clients.get(place) {
            return client.clone();
        }
        let client = Arc::new(self.dedicated_client(place));
        clients.insert(place.to_owned(), client.clone());
        client
    }

    /// Returns a dedicated connection, for long-polling requests.
    pub fn dedicated_client(&self, place: &str) -> BrokerClient {
        BrokerClient::new(place.to_owned(), self.settings.clone())
    }

    /// Sends a request to each known broker until one responds.
    async fn send_to_any<R: Request>(&self, request: &R) -> Result<R::Response, KafkaError> {
        let known = lock(&self.known).clone();
        let first = self.settings.brokers.iter().cloned();
        let mut last = KafkaError::Unreachable("no brokers are configured".to_owned());
        let mut asked = BTreeSet::new();
        for place in first.chain(known) {
            if !asked.insert(place.clone()) {
                continue;
            }
            match self.client(&place).send(request).await {
                Ok(answer) => return Ok(answer),
                // Other brokers would reject the credentials too.
                Err(refused @ KafkaError::Unauthenticated(_)) => return Err(refused),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Fetches the metadata of the cluster and of `topics`. With `create`, missing topics are
    /// created if the cluster allows it.
    ///
    /// # Errors
    /// If no broker responds.
    pub async fn metadata(
        &self,
        topics: TopicSelection<'_>,
        create: bool,
    ) -> Result<ClusterMetadata, KafkaError> {
        let topics = match topics {
            TopicSelection::All => None,
            TopicSelection::Named(names) => Some(names.iter().map(|name| topic(name)).collect()),
        };
        let request = MetadataRequest::default()
            .with_topics(topics)
            .with_allow_auto_topic_creation(create);
        self.describe(request).await
    }

    #[boxed]
    async fn describe(&self, request: MetadataRequest) -> Result<ClusterMetadata, KafkaError> {
        let metadata = ClusterMetadata::read(&self.send_to_any(&request).await?);
        let places = metadata.brokers.values().cloned().collect();
        *lock(&self.known) = places;
        Ok(metadata)
    }

    /// Returns a dedicated connection to the group's coordinator.
    ///
    /// # Errors
    /// If no coordinator is available.
    #[boxed]
    pub async fn coordinator(&self, group: &GroupId) -> Result<BrokerClient, KafkaError> {
        let request = FindCoordinatorRequest::default().with_key(group.0.clone());
        let mut attempt = 1;
        loop {
            let answer = self.send_to_any(&request).await?;
            match KafkaError::check(answer.error_code) {
                Ok(()) => return Ok(self.dedicated_client(&place(&answer.host, answer.port))),
                // The first group of a cluster must wait for the offsets topic to be created.
                Err(KafkaError::Answer(answer)) if answer.is_retriable() && attempt < ATTEMPTS => {
                    sleep(BACKOFF).await;
                    attempt += 1;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Fetches the earliest or latest offsets of partitions that one broker leads. Partitions that
    /// it does not know are omitted.
    ///
    /// # Errors
    /// If the broker does not respond.
    #[boxed]
    pub async fn ends(
        &self,
        client: &BrokerClient,
        partitions: &[PartitionId],
        end: PartitionEnd,
    ) -> Result<HashMap<PartitionId, i64>, KafkaError> {
        let timestamp = match end {
            PartitionEnd::Earliest => -2,
            PartitionEnd::Latest => -1,
        };
        let topics = by_topic(partitions).into_iter().map(|(name, numbers)| {
            let partition = |number| {
                ListOffsetsPartition::default()
                    .with_partition_index(number)
                    .with_timestamp(timestamp)
            };
            ListOffsetsTopic::default()
                .with_name(topic_name(&name))
                .with_partitions(numbers.into_iter().map(partition).collect())
        });
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_topics(topics.collect());
        let answer = client.send(&request).await?;
        let mut ends = HashMap::new();
        for topic in &answer.topics {
            let name: Arc<str> = Arc::from(&**topic.name);
            for partition in &topic.partitions {
                if KafkaError::check(partition.error_code).is_ok() {
                    let (topic, number) = (name.clone(), partition.partition_index);
                    ends.insert(PartitionId { topic, number }, partition.offset);
                }
            }
        }
        Ok(ends)
    }
}

impl ClusterMetadata {
    fn read(answer: &MetadataResponse) -> Self {
        let brokers = answer.brokers.iter();
        let topics = answer.topics.iter().filter_map(|topic| {
            let is_there = KafkaError::check(topic.error_code).is_ok()
                || KafkaError::check(topic.error_code)
                    == Err(KafkaError::Answer(ResponseError::LeaderNotAvailable));
            let name = topic.name.as_ref().filter(|_| is_there)?;
            let partitions = topic.partitions.iter().map(|partition| PartitionReplicas {
                number: partition.partition_index,
                leader: Some(partition.leader_id.0).filter(|id| *id >= 0),
                all: partition.replica_nodes.iter().map(|id| id.0).collect(),
                in_sync: partition.isr_nodes.iter().map(|id| id.0).collect(),
            });
            let mut partitions: Vec<_> = partitions.collect();
            partitions.sort_by_key(|partition| partition.number);
            Some((Arc::from(&***name), partitions))
        });
        Self {
            brokers: brokers
                .map(|broker| (broker.node_id.0, place(&broker.host, broker.port)))
                .collect(),
            topics: topics.collect(),
        }
    }

    /// Returns the address of a partition's leader.
    pub fn leader(&self, partition: &PartitionId) -> Option<&str> {
        let partitions = self.topics.get(&partition.topic)?;
        let found = partitions
            .iter()
            .find(|known| known.number == partition.number)?;
        Some(self.brokers.get(&found.leader?)?)
    }

    /// Groups partitions by leader address, with `None` for those without a leader.
    pub fn by_leader<'p>(
        &self,
        partitions: impl IntoIterator<Item = &'p PartitionId>,
    ) -> BTreeMap<Option<String>, Vec<PartitionId>> {
        let mut leaders: BTreeMap<Option<String>, Vec<PartitionId>> = BTreeMap::new();
        for partition in partitions {
            let leader = self.leader(partition).map(str::to_owned);
            leaders.entry(leader).or_default().push(partition.clone());
        }
        leaders
    }
}

/// Groups partition numbers by topic.
pub(crate) fn by_topic(partitions: &[PartitionId]) -> BTreeMap<Arc<str>, Vec<i32>> {
    let mut topics: BTreeMap<Arc<str>, Vec<i32>> = BTreeMap::new();
    for PartitionId { topic, number } in partitions {
        topics.entry(topic.clone()).or_default().push(*number);
    }
    topics
}

pub(crate) fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

fn topic(name: &str) -> MetadataRequestTopic {
    MetadataRequestTopic::default().with_name(Some(topic_name(name)))
}

/// Formats `host:port`, with brackets around an IPv6 address.
fn place(host: &str, port: i32) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
