//! Reads the topics, offsets and consumer group lag of a Kafka cluster, every minute by default.
//!
//! ```alloy
//! otelcol.receiver.kafkametrics "default" {
//!     brokers  = ["kafka:9092"]
//!     scrapers = ["brokers", "topics", "consumers"]
//!
//!     output {
//!         metrics = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

use std::{collections::BTreeMap, time::Duration};

use engine::{
    graph::{ComponentError, ErrorContext},
    relabel::search,
};
use futures::future::join_all;
use kafka::{
    ClusterClient, IDLE_TIMEOUT, PartitionEnd, PartitionId,
    cluster::{ClusterMetadata, ConsumerGroup},
};
use kafka_support::blocks::{AuthenticationBlock, access, tls_warnings};
use otelcol_shared::blocks::ClientTlsBlock;
use protos::otlp::common::v1::KeyValue;
use regex::Regex;
use support::{ArgumentWarning, sharding::ClusteringBlock};

use crate::polling::{
    otlp::{int_attribute, string_attribute},
    ownership::Ownership,
    scrape::{Scrape, ScrapedResource},
    scraper::{MetricsScraper, ScrapeArguments},
};

/// Each query for a group's offsets opens its own connections.
const CONCURRENT_GROUPS: usize = 16;

/// Kafka's offset for a partition without a commit.
const NO_OFFSET: i64 = -1;

type Offsets = BTreeMap<PartitionId, i64>;

/// Arguments of `otelcol.receiver.kafkametrics`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(warnings = Self::warnings)]
pub(crate) struct Arguments {
    /// Addresses of the bootstrap brokers.
    #[attr]
    brokers: Vec<String>,
    /// The groups of metrics to read.
    #[attr]
    scrapers: Vec<KafkaMetricGroup>,
    /// A regular expression that selects topics. The default omits internal topics.
    #[attr(default = "^[^_].*$")]
    topic_match: String,
    /// A regular expression that selects consumer groups.
    #[attr(default = ".*")]
    group_match: String,
    /// The client ID that is sent to the brokers.
    #[attr(default = "otel-metrics-receiver")]
    client_id: String,
    /// The value of the resource attribute `kafka.cluster.alias`, if that is enabled.
    #[attr(default)]
    cluster_alias: String,
    #[squash]
    scrape: ScrapeArguments,
    /// Authentication with the brokers.
    #[block(default)]
    authentication: AuthenticationBlock,
    /// Enables and configures TLS.
    #[block]
    tls: Option<ClientTlsBlock>,
    /// Runs the receiver on only one node of a Corten cluster.
    #[block]
    clustering: Option<ClusteringBlock>,
}

impl Arguments {
    fn warnings(&self) -> Vec<ArgumentWarning> {
        tls_warnings(&self.authentication, self.tls.as_ref())
    }
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum KafkaMetricGroup {
    /// The number of brokers.
    Brokers,
    /// The partitions, replicas and offsets of topics.
    Topics,
    /// The members, offsets and lag of consumer groups.
    Consumers,
}

pub(crate) struct KafkaScraper {
    cluster: ClusterClient,
    topics: Regex,
    groups: Regex,
    arguments: Arguments,
}

impl MetricsScraper for KafkaScraper {
    type Arguments = Arguments;
    type State = ();

    const CATALOG: &'static str = include_str!("../../catalog/kafkametrics.txt");
    const SCOPE: &'static str = "kafkametricsreceiver";
    const MONITORS_SERVICE: bool = true;
    const INTERVAL: Duration = Duration::from_secs(60);

    fn scrape_arguments(arguments: &Arguments) -> &ScrapeArguments {
        &arguments.scrape
    }

    fn scrape_arguments_mut(arguments: &mut Arguments) -> &mut ScrapeArguments {
        &mut arguments.scrape
    }

    fn ownership(arguments: &Arguments) -> Ownership {
        Ownership::from_clustering(arguments.clustering.as_ref())
    }

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        if arguments.brokers.is_empty() || arguments.scrapers.is_empty() {
            return Err("brokers and scrapers must not be empty".into());
        }
        let settings = access(
            &arguments.brokers,
            &arguments.client_id,
            &arguments.authentication,
            arguments.tls.as_ref(),
            IDLE_TIMEOUT,
        )?;
        Ok(Self {
            cluster: ClusterClient::new(settings),
            topics: search(&arguments.topic_match).context("invalid topic_match")?,
            groups: search(&arguments.group_match).context("invalid group_match")?,
            arguments,
        })
    }

    async fn scrape(&self, _: &mut (), scrape: &mut Scrape) -> Result<(), ComponentError> {
        let wants = |group: KafkaMetricGroup| self.arguments.scrapers.contains(&group);
        let alias = [("kafka.cluster.alias", self.arguments.cluster_alias.as_str())];
        let mut metadata = self.cluster.metadata().await?;
        metadata.topics.retain(|name, _| self.topics.is_match(name));

        if wants(KafkaMetricGroup::Brokers) {
            scrape
                .resource(&alias)
                .record("kafka.brokers", metadata.brokers.len(), &[]);
        }

        if wants(KafkaMetricGroup::Topics) {
            record_topics(scrape.resource(&alias), &metadata);
            for (metric, end) in [
                ("kafka.partition.current_offset", PartitionEnd::Latest),
                ("kafka.partition.oldest_offset", PartitionEnd::Earliest),
            ] {
                let offsets = self.ends(&metadata, end, scrape).await;
                let resource = scrape.resource(&alias);
                for (partition, offset) in offsets {
                    resource.record_typed(
                        metric,
                        offset.into(),
                        partition_attributes(&partition.topic, partition.number),
                    );
                }
            }
        }

        if wants(KafkaMetricGroup::Consumers) {
            // Committed offsets are read first, so that they do not exceed the end offsets.
            let partitions = all_partitions(&metadata);
            let groups = self.committed(&partitions, scrape).await?;
            let ends = self.ends(&metadata, PartitionEnd::Latest, scrape).await;
            for (group, committed) in groups {
                record_group(
                    scrape.resource(&alias),
                    &group,
                    &partitions,
                    &committed,
                    &ends,
                );
            }
        }
        Ok(())
    }
}

impl KafkaScraper {
    /// Queries each leader separately, so that a failed broker affects only its own partitions.
    async fn ends(
        &self,
        metadata: &ClusterMetadata,
        end: PartitionEnd,
        scrape: &mut Scrape,
    ) -> Offsets {
        let leaders = metadata.by_leader(&all_partitions(metadata));
        let queries: Vec<_> = leaders
            .values()
            .map(|partitions| self.cluster.ends(partitions, end))
            .collect();
        let mut offsets = Offsets::new();
        for result in join_all(queries).await {
            match result.context("failed to read partition offsets") {
                Ok(more) => offsets.extend(more),
                Err(error) => scrape.errors.push(error),
            }
        }
        offsets
    }

    async fn committed(
        &self,
        partitions: &[PartitionId],
        scrape: &mut Scrape,
    ) -> Result<Vec<(ConsumerGroup, Offsets)>, ComponentError> {
        let mut groups = self
            .cluster
            .groups()
            .await
            .context("failed to list consumer groups")?;
        groups.retain(|group| self.groups.is_match(&group.name));
        let mut committed = Vec::new();
        for chunk in groups.chunks(CONCURRENT_GROUPS) {
            let queries: Vec<_> = chunk
                .iter()
                .map(|group| self.cluster.committed(&group.name, partitions))
                .collect();
            let results = join_all(queries).await;
            for (group, result) in chunk.iter().zip(results) {
                match result
                    .with_context(|| format!("failed to read the offsets of group {}", group.name))
                {
                    Ok(offsets) => committed.push((group.clone(), offsets)),
                    Err(error) => scrape.errors.push(error),
                }
            }
        }
        Ok(committed)
    }
}

/// Returns all partitions, grouped by topic.
fn all_partitions(metadata: &ClusterMetadata) -> Vec<PartitionId> {
    let mut all = Vec::new();
    for (topic, partitions) in &metadata.topics {
        all.extend(partitions.iter().map(|partition| PartitionId {
            topic: topic.clone(),
            number: partition.number,
        }));
    }
    all
}

fn partition_attributes(topic: &str, number: i32) -> Vec<KeyValue> {
    vec![
        string_attribute("topic", topic),
        int_attribute("partition", number.into()),
    ]
}

fn record_topics(resource: &mut ScrapedResource, metadata: &ClusterMetadata) {
    for (topic, partitions) in &metadata.topics {
        let name = [("topic", &**topic)];
        resource.record("kafka.topic.partitions", partitions.len(), &name);
        if let Some(first) = partitions.first() {
            resource.record("kafka.topic.replication_factor", first.all.len(), &name);
        }
        for partition in partitions {
            let attributes = partition_attributes(topic, partition.number);
            resource.record_typed(
                "kafka.partition.replicas",
                partition.all.len().into(),
                attributes.clone(),
            );
            resource.record_typed(
                "kafka.partition.replicas_in_sync",
                partition.in_sync.len().into(),
                attributes,
            );
        }
    }
}

fn record_group(
    resource: &mut ScrapedResource,
    group: &ConsumerGroup,
    partitions: &[PartitionId],
    committed: &Offsets,
    ends: &Offsets,
) {
    let name = ("group", group.name.as_str());
    resource.record("kafka.consumer_group.members", group.members, &[name]);
    for topic in partitions.chunk_by(|one, other| one.topic == other.topic) {
        if !topic
            .iter()
            .any(|partition| committed.contains_key(partition))
        {
            continue;
        }

        let mut offset_sum = 0_i64;
        let mut lag_sum = 0_i64;
        for partition in topic {
            let offset = committed.get(partition).copied();
            let lag = offset
                .zip(ends.get(partition))
                .map(|(offset, end)| end.saturating_sub(offset));
            offset_sum = offset_sum.saturating_add(offset.unwrap_or(NO_OFFSET));
            lag_sum = lag_sum.saturating_add(lag.unwrap_or_default());
            let mut attributes = partition_attributes(&partition.topic, partition.number);
            attributes.push(string_attribute("group", &group.name));
            resource.record_typed(
                "kafka.consumer_group.offset",
                offset.unwrap_or(NO_OFFSET).into(),
                attributes.clone(),
            );
            resource.record_typed(
                "kafka.consumer_group.lag",
                lag.unwrap_or(NO_OFFSET).into(),
                attributes,
            );
        }

        let attributes = [name, ("topic", &*topic[0].topic)];
        resource.record("kafka.consumer_group.offset_sum", offset_sum, &attributes);
        // A partial sum would resolve alerts on lag while a broker is down.
        if topic
            .iter()
            .all(|partition| ends.contains_key(partition) || !committed.contains_key(partition))
        {
            resource.record("kafka.consumer_group.lag_sum", lag_sum, &attributes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::polling::testing::{assert_lines, build_scraper, format_scrape};

    #[test]
    fn lag_covers_only_topics_with_a_commit() {
        let (_, mut scrape) =
            build_scraper::<KafkaScraper>("brokers = [\"kafka:9092\"]\nscrapers = [\"consumers\"]")
                .unwrap();
        let partitions =
            [("a", 0), ("a", 1), ("unread", 0), ("offline", 0)].map(|(topic, number)| {
                PartitionId {
                    topic: topic.into(),
                    number,
                }
            });
        let ends: Offsets = partitions[..3].iter().map(|it| (it.clone(), 10)).collect();
        let committed = Offsets::from([(partitions[0].clone(), 4), (partitions[3].clone(), 4)]);
        let group = ConsumerGroup {
            name: "g".to_owned(),
            ..ConsumerGroup::default()
        };
        record_group(scrape.resource(&[]), &group, &partitions, &committed, &ends);
        let printed = format_scrape(scrape);
        assert_lines(
            &printed,
            &[
                "lag{topic=a,partition=IntValue(1),group=g} -1",
                "lag_sum{group=g,topic=a} 6",
            ],
        );
        assert!(!printed.contains("unread"));
        assert!(!printed.contains("lag_sum{group=g,topic=offline}"));
    }
}
