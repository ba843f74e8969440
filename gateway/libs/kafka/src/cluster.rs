//! A cluster: its brokers, and which of them has what.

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

use crate::{Error, boxed, dial::Dialer, sasl::Sasl, wire::Line};

/// How often it is asked who keeps a group, while nobody does.
const ATTEMPTS: u32 = 20;

/// The pause before that.
const PAUSE: Duration = Duration::from_millis(250);

/// How a cluster is reached.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Brokers that are asked first, `host:port`.
    pub brokers: Vec<String>,
    /// What we call ourselves, for the brokers' logs and quotas.
    pub client_id: String,
    /// Who makes connections.
    pub dialer: Dialer,
    /// Who we are, if brokers ask.
    pub sasl: Option<Sasl>,
    /// How long a connection, and each answer, may take.
    pub timeout: Duration,
    /// After which silence a connection is not used again: brokers end it after ten minutes.
    pub idle_timeout: Duration,
}

/// A partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Partition {
    /// The topic.
    pub topic: Arc<str>,
    /// Its number.
    pub number: i32,
}

/// What a cluster says of itself.
#[derive(Clone, Debug, Default)]
pub struct Metadata {
    /// Where brokers are, by their ids.
    pub brokers: BTreeMap<i32, String>,
    /// The topics that were asked for and are there.
    pub topics: BTreeMap<Arc<str>, Vec<Replicas>>,
}

/// Who has a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replicas {
    /// Its number.
    pub number: i32,
    /// The broker that is asked for it; nothing while there is none.
    pub leader: Option<i32>,
    /// Those that have it, the preferred leader first.
    pub all: Vec<i32>,
    /// Those that have all of it.
    pub in_sync: Vec<i32>,
}

/// An end of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The first record that is still there.
    Earliest,
    /// Behind the last one.
    Latest,
}

/// Which topics are meant.
#[derive(Clone, Copy, Debug)]
pub enum Topics<'a> {
    /// All that we may see.
    All,
    /// These.
    Named(&'a [String]),
}

/// A cluster. Connections are made when they are needed.
#[derive(Debug)]
pub struct Cluster {
    settings: Arc<Settings>,
    lines: Mutex<HashMap<String, Arc<Line>>>,
    /// Where brokers were when somebody last asked.
    known: Mutex<BTreeSet<String>>,
}

impl Cluster {
    /// The cluster that is reached so.
    pub fn new(settings: Settings) -> Self {
        Self {
            settings: Arc::new(settings),
            lines: Mutex::default(),
            known: Mutex::default(),
        }
    }

    /// The line to a host and port that all have in common.
    pub fn line(&self, place: &str) -> Arc<Line> {
        let mut lines = lock(&self.lines);
        if let Some(line) = lines.get(place) {
            return line.clone();
        }
        let line = Arc::new(self.own_line(place));
        lines.insert(place.to_owned(), line.clone());
        line
    }

    /// A line that nobody else uses: for requests that brokers answer when they have something.
    pub fn own_line(&self, place: &str) -> Line {
        Line::new(place.to_owned(), self.settings.clone())
    }

    /// Asks any broker, one after the other.
    async fn ask_any<R: Request>(&self, request: &R) -> Result<R::Response, Error> {
        let known = lock(&self.known).clone();
        let first = self.settings.brokers.iter().cloned();
        let mut last = Error::Unreachable("there is no broker to ask".to_owned());
        let mut asked = BTreeSet::new();
        for place in first.chain(known) {
            if !asked.insert(place.clone()) {
                continue;
            }
            match self.line(&place).ask(request).await {
                Ok(answer) => return Ok(answer),
                // Another one would refuse us, too.
                Err(refused @ Error::Unauthenticated(_)) => return Err(refused),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// What the cluster says of itself and of topics; whether those that are not there are made, if it allows that.
    ///
    /// # Errors
    /// If no broker answers.
    pub async fn metadata(&self, topics: Topics<'_>, create: bool) -> Result<Metadata, Error> {
        let topics = match topics {
            Topics::All => None,
            Topics::Named(names) => Some(names.iter().map(|name| topic(name)).collect()),
        };
        let request = MetadataRequest::default()
            .with_topics(topics)
            .with_allow_auto_topic_creation(create);
        self.describe(request).await
    }

    #[boxed]
    async fn describe(&self, request: MetadataRequest) -> Result<Metadata, Error> {
        let metadata = Metadata::read(&self.ask_any(&request).await?);
        let places = metadata.brokers.values().cloned().collect();
        *lock(&self.known) = places;
        Ok(metadata)
    }

    /// A line to the broker that keeps a group, for one member alone.
    ///
    /// # Errors
    /// If there is none at the moment.
    #[boxed]
    pub async fn coordinator(&self, group: &GroupId) -> Result<Line, Error> {
        let request = FindCoordinatorRequest::default().with_key(group.0.clone());
        let mut attempt = 1;
        loop {
            let answer = self.ask_any(&request).await?;
            match Error::check(answer.error_code) {
                Ok(()) => return Ok(self.own_line(&place(&answer.host, answer.port))),
                // The first group of a cluster waits until there is a place to note offsets.
                Err(Error::Answer(answer)) if answer.is_retriable() && attempt < ATTEMPTS => {
                    sleep(PAUSE).await;
                    attempt += 1;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// An end of partitions that one broker leads. Those are missing that it does not know.
    ///
    /// # Errors
    /// If it does not answer.
    #[boxed]
    pub async fn ends(
        &self,
        line: &Line,
        partitions: &[Partition],
        end: End,
    ) -> Result<HashMap<Partition, i64>, Error> {
        let timestamp = match end {
            End::Earliest => -2,
            End::Latest => -1,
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
        let answer = line.ask(&request).await?;
        let mut ends = HashMap::new();
        for topic in &answer.topics {
            let name: Arc<str> = Arc::from(&**topic.name);
            for partition in &topic.partitions {
                if Error::check(partition.error_code).is_ok() {
                    let (topic, number) = (name.clone(), partition.partition_index);
                    ends.insert(Partition { topic, number }, partition.offset);
                }
            }
        }
        Ok(ends)
    }
}

impl Metadata {
    fn read(answer: &MetadataResponse) -> Self {
        let brokers = answer.brokers.iter();
        let topics = answer.topics.iter().filter_map(|topic| {
            let is_there = Error::check(topic.error_code).is_ok()
                || Error::check(topic.error_code)
                    == Err(Error::Answer(ResponseError::LeaderNotAvailable));
            let name = topic.name.as_ref().filter(|_| is_there)?;
            let partitions = topic.partitions.iter().map(|partition| Replicas {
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

    /// Where the broker is that is asked for a partition.
    pub fn leader(&self, partition: &Partition) -> Option<&str> {
        let partitions = self.topics.get(&partition.topic)?;
        let found = partitions
            .iter()
            .find(|known| known.number == partition.number)?;
        Some(self.brokers.get(&found.leader?)?)
    }

    /// Partitions by the place of who is asked for them; by nothing where there is nobody.
    pub fn by_leader<'p>(
        &self,
        partitions: impl IntoIterator<Item = &'p Partition>,
    ) -> BTreeMap<Option<String>, Vec<Partition>> {
        let mut leaders: BTreeMap<Option<String>, Vec<Partition>> = BTreeMap::new();
        for partition in partitions {
            let leader = self.leader(partition).map(str::to_owned);
            leaders.entry(leader).or_default().push(partition.clone());
        }
        leaders
    }
}

/// Partitions, each topic once.
pub(crate) fn by_topic(partitions: &[Partition]) -> BTreeMap<Arc<str>, Vec<i32>> {
    let mut topics: BTreeMap<Arc<str>, Vec<i32>> = BTreeMap::new();
    for Partition { topic, number } in partitions {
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

/// A host with its port: an address of IPv6 stands in brackets.
fn place(host: &str, port: i32) -> String {
    match host.contains(':') && !host.starts_with('[') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
