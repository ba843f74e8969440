//! Collects Kafka topic metrics and consumer group lag. Names and labels match Alloy's fork of
//! `kafka_exporter`, which calls the lag `uncommitted_offsets`.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    fmt,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use ::kafka::{
    ClusterClient, ClusterSettings, KafkaError, PartitionEnd, PartitionId,
    cluster::{ClusterMetadata, ConsumerGroup},
};
use futures::{StreamExt, future::join_all, stream};
use parking_lot::Mutex;
use protos::prometheus::exposition::Exposition;
use tokio::time::Instant;

use crate::{log_once::LogOnce, page::ExpositionWriter};

/// Number of groups that are queried concurrently. Each query opens its own connections.
const CONCURRENT_GROUPS: usize = 16;

/// A filter on names.
pub type Matches = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// Options of the Kafka collector.
pub struct KafkaOptions {
    /// Selects topics.
    pub topics: Matches,
    /// Selects consumer groups.
    pub groups: Matches,
    /// Labels added to all metrics.
    pub labels: Vec<(String, String)>,
    /// Whether to expose all committed offsets of a group, not only those of its current
    /// assignments.
    pub all_offsets: bool,
    /// How long topic metadata is cached.
    pub refresh_interval: Duration,
    /// Number of end offsets kept per partition, to estimate the lag in time.
    pub ends_max: usize,
}

impl fmt::Debug for KafkaOptions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "KafkaOptions({:?})", self.labels)
    }
}

/// The Kafka collector.
#[derive(Debug)]
pub struct KafkaCollector {
    cluster: ClusterClient,
    options: KafkaOptions,
    known: Mutex<Option<(Instant, Arc<ClusterMetadata>)>>,
    history: Mutex<BTreeMap<PartitionId, History>>,
    error_log: LogOnce,
}

/// A partition's end offsets over time, as Unix milliseconds and offset. Both increase.
type History = VecDeque<(f64, i64)>;

/// The committed offsets of a consumer group.
struct GroupOffsets {
    group: ConsumerGroup,
    offsets: BTreeMap<PartitionId, i64>,
}

impl KafkaCollector {
    /// Creates the collector.
    pub fn new(settings: ClusterSettings, options: KafkaOptions) -> Self {
        Self {
            cluster: ClusterClient::new(settings),
            options,
            known: Mutex::default(),
            history: Mutex::default(),
            error_log: LogOnce::default(),
        }
    }

    /// Collects and writes all metrics.
    ///
    /// # Errors
    /// Fails if no broker responds.
    pub async fn collect(&self, exposition: &mut Exposition) -> Result<(), kafka::KafkaError> {
        let metadata = self.metadata().await?;
        let topics = metadata.topics.iter();
        let topics = topics.filter(|(name, _)| (self.options.topics)(name));
        let partitions = topics.flat_map(|(topic, partitions)| {
            partitions.iter().map(|partition| PartitionId {
                topic: topic.clone(),
                number: partition.number,
            })
        });
        let partitions: Vec<PartitionId> = partitions.collect();

        // Fetch committed offsets first, so that they cannot exceed the end offsets.
        let group_offsets = self.group_offsets(&partitions).await;
        let ends = self.ends(&metadata, &partitions).await;

        let labels = self.options.labels.iter();
        let labels = labels.map(|(name, value)| (name.as_str(), value.as_str()));
        let mut metrics_group = MetricGroup {
            page: ExpositionWriter::new(exposition),
            common: labels.collect(),
        };
        metrics_group.topics(&metadata, &self.options.topics, &ends);

        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.unwrap_or_default().as_secs_f64() * 1000.0;
        let mut history = self.history.lock();
        history.retain(|partition, _| ends.latest.contains_key(partition));
        for (partition, end) in &ends.latest {
            let known = history.entry(partition.clone()).or_default();
            record_end_offset(known, now, *end, self.options.ends_max);
        }

        for reading in &group_offsets {
            metrics_group.group(reading, &ends, &history, now);
        }
        Ok(())
    }

    async fn metadata(&self) -> Result<Arc<ClusterMetadata>, KafkaError> {
        let known = self.known.lock().clone();
        if let Some((at, metadata)) = known
            && at.elapsed() < self.options.refresh_interval
        {
            return Ok(metadata);
        }
        let metadata = Arc::new(self.cluster.metadata().await?);
        *self.known.lock() = Some((Instant::now(), metadata.clone()));
        Ok(metadata)
    }

    /// Logs an error once, and invalidates the metadata because leadership may have
    /// changed.
    fn report_failure(&self, part: &str, error: Option<&KafkaError>) {
        if error.is_some() {
            *self.known.lock() = None;
        }
        self.error_log.failed(part, error);
    }

    async fn group_offsets(&self, partitions: &[PartitionId]) -> Vec<GroupOffsets> {
        let groups = self.cluster.groups().await;
        self.report_failure("the list of consumer groups", groups.as_ref().err());
        let mut queries = Vec::new();
        for group in groups.unwrap_or_default() {
            if (self.options.groups)(&group.name) {
                queries.push(self.offsets_of(group, partitions));
            }
        }
        let results: Vec<_> = stream::iter(queries)
            .buffer_unordered(CONCURRENT_GROUPS)
            .collect()
            .await;
        self.report_failure(
            "a consumer group",
            results.iter().find_map(|result| result.as_ref().err()),
        );
        results.into_iter().flatten().collect()
    }

    async fn offsets_of(
        &self,
        group: ConsumerGroup,
        partitions: &[PartitionId],
    ) -> Result<GroupOffsets, KafkaError> {
        let mut wanted = partitions.to_vec();
        wanted.retain(|partition| self.options.all_offsets || group.reads.contains(partition));
        let offsets = self.cluster.committed(&group.name, &wanted).await?;
        Ok(GroupOffsets { group, offsets })
    }

    async fn ends(
        &self,
        metadata: &ClusterMetadata,
        partitions: &[PartitionId],
    ) -> PartitionOffsets {
        let leaders = metadata.by_leader(partitions).into_iter();
        let requests = leaders.map(async |(address, partitions)| {
            let (latest, earliest) = tokio::join!(
                self.cluster.ends(&partitions, PartitionEnd::Latest),
                self.cluster.ends(&partitions, PartitionEnd::Earliest)
            );
            self.report_failure(
                &format!("broker {address}"),
                latest.as_ref().err().or(earliest.as_ref().err()),
            );
            (latest.unwrap_or_default(), earliest.unwrap_or_default())
        });
        let mut ends = PartitionOffsets::default();
        for (latest, earliest) in join_all(requests).await {
            ends.latest.extend(latest);
            ends.earliest.extend(earliest);
        }
        ends
    }
}

/// The oldest and newest offsets of partitions.
#[derive(Default)]
struct PartitionOffsets {
    latest: HashMap<PartitionId, i64>,
    earliest: HashMap<PartitionId, i64>,
}

/// Writes metrics with the common labels.
struct MetricGroup<'s> {
    page: ExpositionWriter<'s>,
    common: Vec<(&'s str, &'s str)>,
}

impl MetricGroup<'_> {
    fn gauge(&mut self, name: &str, help: &str, labels: &[(&str, &str)], value: f64) {
        let labels = [labels, &self.common].concat();
        self.page
            .gauge(&format!("kafka_{name}"), help, &labels, value);
    }

    fn topics(&mut self, metadata: &ClusterMetadata, is_wanted: &Matches, ends: &PartitionOffsets) {
        let count = metadata.brokers.len() as f64;
        self.gauge("brokers", "Number of brokers in the cluster.", &[], count);
        for (id, address) in &metadata.brokers {
            let labels = [("id", &*id.to_string()), ("address", address)];
            self.gauge("broker_info", "ID and address of a broker.", &labels, 1.0);
        }

        for (topic, partitions) in &metadata.topics {
            if !is_wanted(topic) {
                continue;
            }
            let count = partitions.len() as f64;
            let help = "Number of partitions of the topic.";
            self.gauge("topic_partitions", help, &[("topic", topic)], count);
            for replicas in partitions {
                let partition = PartitionId {
                    topic: topic.clone(),
                    number: replicas.number,
                };
                let is_preferred =
                    replicas.leader.is_some() && replicas.leader == replicas.all.first().copied();
                let is_short = replicas.in_sync.len() < replicas.all.len();
                let number = replicas.number.to_string();
                let offset = |offsets: &HashMap<PartitionId, i64>| {
                    offsets.get(&partition).map(|at| *at as f64)
                };
                for (name, help, value) in [
                    (
                        "current_offset",
                        "End offset of the partition.",
                        offset(&ends.latest),
                    ),
                    (
                        "oldest_offset",
                        "Oldest retained offset of the partition.",
                        offset(&ends.earliest),
                    ),
                    (
                        "leader",
                        "ID of the partition's leader.",
                        replicas.leader.map(f64::from),
                    ),
                    (
                        "replicas",
                        "Number of replicas of the partition.",
                        Some(replicas.all.len() as f64),
                    ),
                    (
                        "in_sync_replica",
                        "Number of in-sync replicas of the partition.",
                        Some(replicas.in_sync.len() as f64),
                    ),
                    (
                        "leader_is_preferred",
                        "Whether the partition's leader is its preferred replica.",
                        Some(f64::from(u8::from(is_preferred))),
                    ),
                    (
                        "under_replicated_partition",
                        "Whether the partition has replicas that are not in sync.",
                        Some(f64::from(u8::from(is_short))),
                    ),
                ] {
                    let labels = [("topic", &**topic), ("partition", &number)];
                    if let Some(value) = value {
                        self.gauge(&format!("topic_partition_{name}"), help, &labels, value);
                    }
                }
            }
        }
    }

    fn group(
        &mut self,
        reading: &GroupOffsets,
        ends: &PartitionOffsets,
        history: &BTreeMap<PartitionId, History>,
        now: f64,
    ) {
        let GroupOffsets { group, offsets } = reading;
        let name = ("consumergroup", group.name.as_str());
        let members = group.members as f64;
        self.gauge(
            "consumergroup_members",
            "Number of members of the consumer group.",
            &[name],
            members,
        );

        // If every partition with a committed offset is offline, the lag is unknown, not zero.
        let topics: BTreeSet<&Arc<str>> = offsets
            .keys()
            .filter(|partition| ends.latest.contains_key(*partition))
            .map(|partition| &partition.topic)
            .collect();
        for topic in topics {
            let mut offset_sum = 0;
            let mut lag_sum = 0;
            // A partition without a committed offset is reported as -1.
            let mut partitions: Vec<&PartitionId> = ends.latest.keys().collect();
            partitions.retain(|partition| {
                partition.topic == *topic
                    && (offsets.contains_key(*partition)
                        || group.reads.is_empty()
                        || group.reads.contains(*partition))
            });
            partitions.sort();
            for partition in partitions {
                let number = partition.number.to_string();
                let labels = [name, ("topic", &**topic), ("partition", &number)];
                let offset = offsets.get(partition).copied();
                let lag = offset.map(|offset| (ends.latest[partition] - offset).max(0));
                offset_sum += offset.unwrap_or(-1);
                lag_sum += lag.unwrap_or_default();

                self.gauge(
                    "consumergroup_current_offset",
                    "Committed offset of the consumer group for the partition.",
                    &labels,
                    offset.unwrap_or(-1) as f64,
                );
                self.gauge(
                    "consumergroup_uncommitted_offsets",
                    "Consumer group lag for the partition, in records.",
                    &labels,
                    lag.unwrap_or(-1) as f64,
                );

                let known = history.get(partition).zip(offset);
                if let Some((read_at, method)) = known.and_then(|(known, at)| time_of(known, at)) {
                    let help = "Estimated consumer group lag for the partition, in milliseconds.";
                    let late = (now - read_at).max(0.0);
                    self.gauge("consumer_lag_millis", help, &labels, late);
                    let labels = [&labels[..], &self.common].concat();
                    let help = "Method used to estimate the lag in milliseconds.";
                    let name = format!("kafka_consumer_lag_{method}");
                    self.page.counter(&name, help, &labels, 1.0);
                }
            }
            let labels = [name, ("topic", &**topic)];
            self.gauge(
                "consumergroup_current_offset_sum",
                "Sum of the consumer group's committed offsets for the topic.",
                &labels,
                offset_sum as f64,
            );
            self.gauge(
                "consumergroup_uncommitted_offsets_sum",
                "Consumer group lag for the topic, in records.",
                &labels,
                lag_sum as f64,
            );
        }
    }
}

/// Records the current end offset of a partition.
fn record_end_offset(history: &mut History, now: f64, end: i64, ends_max: usize) {
    match history.back_mut() {
        // The partition was recreated, so its history is invalid.
        Some((_, last)) if *last > end => history.clear(),
        Some((at, last)) if *last == end => {
            *at = now;
            return;
        }
        _ => {}
    }
    history.push_back((now, end));
    if history.len() > ends_max.max(2) {
        history.pop_front();
    }
}

/// Estimates when the record at `offset` was written, and returns the method used.
fn time_of(history: &History, offset: i64) -> Option<(f64, &'static str)> {
    let first = history.front()?;
    let last = history.back()?;
    let on_line = |(at, from): (f64, i64), (until, to): (f64, i64)| {
        until - (to - offset) as f64 * (until - at) / (to - from) as f64
    };
    if history.len() < 2 {
        return None;
    }
    if offset < first.1 {
        return Some((on_line(*first, *last), "extrapolation"));
    }
    let next = history.partition_point(|(_, end)| *end < offset);
    let next = next.clamp(1, history.len() - 1);
    let time = on_line(history[next - 1], history[next]);
    Some((time.min(last.0), "interpolation"))
}

#[cfg(test)]
mod tests {
    use rdkafka::mocking::MockCluster;

    use super::*;

    #[test]
    fn estimates_lag_in_time_from_offsets() {
        let mut history = History::new();
        for (now, end) in [(0.0, 100), (1000.0, 200), (2000.0, 200), (3000.0, 400)] {
            record_end_offset(&mut history, now, end, 3);
        }
        assert_eq!(history, [(0.0, 100), (2000.0, 200), (3000.0, 400)]);
        for (offset, expected) in [
            (400, (3000.0, "interpolation")),
            (300, (2500.0, "interpolation")),
            (150, (1000.0, "interpolation")),
            (100, (0.0, "interpolation")),
            (0, (-1000.0, "extrapolation")),
        ] {
            assert_eq!(time_of(&history, offset), Some(expected), "{offset}");
        }
        record_end_offset(&mut history, 4000.0, 500, 3);
        assert_eq!(history.len(), 3);
        record_end_offset(&mut history, 5000.0, 1, 3);
        assert_eq!((history.len(), time_of(&history, 0)), (1, None));
    }

    #[test]
    fn lag_is_omitted_if_all_committed_partitions_are_offline() {
        let partition = |topic: &str| PartitionId {
            topic: topic.into(),
            number: 0,
        };
        let committed = GroupOffsets {
            group: ConsumerGroup::default(),
            offsets: [(partition("online"), 4), (partition("offline"), 4)].into(),
        };
        let mut ends = PartitionOffsets::default();
        ends.latest.insert(partition("online"), 10);

        let mut page = Exposition::new();
        MetricGroup {
            page: ExpositionWriter::new(&mut page),
            common: Vec::new(),
        }
        .group(&committed, &ends, &BTreeMap::new(), 0.0);

        let text = page.finish();
        assert!(text.contains(r#"topic="online"} 6"#), "{text}");
        assert!(!text.contains(r#"topic="offline""#), "{text}");
    }

    #[tokio::test]
    async fn exposes_selected_topics() {
        let mock = MockCluster::new(1).unwrap();
        mock.create_topic("events", 2, 1).unwrap();
        mock.create_topic("secret", 1, 1).unwrap();
        let settings = ClusterSettings::new(&[mock.bootstrap_servers()], "test");
        let options = KafkaOptions {
            topics: Box::new(|name| name != "secret"),
            groups: Box::new(|_| true),
            labels: vec![("cluster".to_owned(), "a".to_owned())],
            all_offsets: true,
            refresh_interval: Duration::from_secs(60),
            ends_max: 1000,
        };
        let kafka = KafkaCollector::new(settings, options);
        let mut page = Exposition::new();
        kafka.collect(&mut page).await.unwrap();
        let text = page.finish();
        for line in [
            r#"kafka_brokers{cluster="a"} 1"#,
            r#"kafka_topic_partitions{topic="events",cluster="a"} 2"#,
            r#"kafka_topic_partition_leader{topic="events",partition="1",cluster="a"} 1"#,
            r#"kafka_topic_partition_current_offset{topic="events",partition="1",cluster="a"} 0"#,
        ] {
            assert!(text.contains(line), "{line} is missing in\n{text}");
        }
        assert!(!text.contains("secret"), "{text}");
    }
}
