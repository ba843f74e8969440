//! Consumer options, and their translation to librdkafka properties.

use std::{fmt, sync::Arc, time::Duration};

use rdkafka::{ClientConfig, config::RDKafkaLogLevel};

use crate::{PartitionEnd, settings::format_millis};

/// Fetching pauses while this many kilobytes of record values are queued.
const PREFETCH_KILOBYTES: u32 = 4096;

/// Fetching pauses while this many records are queued.
const PREFETCH_RECORDS: u32 = 20_000;

/// The upper limit for the size of a fetch response, a little above the brokers' default limit.
const FETCH_BYTES_MAX: i32 = 64 << 20;

/// The memory for a response limits it only below this size, which is the usual one.
const SMALL_FETCH_BYTES: i32 = 1 << 20;

/// Consumer options.
#[derive(Clone, Debug)]
pub struct ConsumerOptions {
    /// The group ID.
    pub group: String,
    /// The static member ID. It survives restarts, so the group waits for this member instead of
    /// rebalancing.
    pub instance: Option<String>,
    /// The topics to consume.
    pub wanted: TopicSubscription,
    /// Assignment strategies in order of preference. All members must have one in common.
    pub strategies: Vec<AssignmentStrategy>,
    /// How long without a heartbeat before the group evicts this member.
    pub session_timeout: Duration,
    /// The interval between heartbeats.
    pub heartbeat_interval: Duration,
    /// How long processing one batch may take before this member leaves the group.
    pub rebalance_timeout: Duration,
    /// The interval between offset commits.
    pub commit_interval: Duration,
    /// Where to start in a partition without a committed offset.
    pub initial: PartitionEnd,
    /// Fetch limits.
    pub fetch: FetchLimits,
}

/// The limits of a fetch request.
#[derive(Clone, Debug)]
pub struct FetchLimits {
    /// The number of bytes that a broker waits for before responding.
    pub bytes_min: i32,
    /// How long a broker waits for `bytes_min`.
    pub wait_max: Duration,
    /// Maximum bytes across all partitions. A single larger batch is still returned.
    pub bytes_max: i32,
    /// Maximum bytes per partition.
    pub partition_bytes_max: i32,
    /// The client's rack, which allows fetching from a nearby replica.
    pub rack: String,
}

impl FetchLimits {
    /// Shrinks responses for a small memory budget, because librdkafka decompresses each as a whole.
    /// Its only limit on the result, `receive.message.max.bytes`, would stall a partition instead.
    pub fn fit_budget(&mut self, response_bytes: u64) {
        if let Ok(bytes @ ..SMALL_FETCH_BYTES) = i32::try_from(response_bytes) {
            self.bytes_max = self.bytes_max.min(bytes);
            self.bytes_min = self.bytes_min.min(bytes);
        }
    }
}

/// A predicate on topic names.
pub type Matches = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// Selects the topics to consume.
#[derive(Clone)]
pub struct TopicSubscription {
    /// The topic names, if no patterns are used.
    pub names: Option<Vec<String>>,
    /// Whether a topic is selected.
    pub matches: Matches,
}

impl fmt::Debug for TopicSubscription {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "TopicSubscription({:?})", self.names)
    }
}

/// A partition assignment strategy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AssignmentStrategy {
    /// Consecutive partitions of each topic.
    Range,
    /// All partitions in rotation.
    RoundRobin,
    /// Moves few partitions. librdkafka only has the cooperative variant.
    Sticky,
    /// Moves few partitions, and keeps reading the others during a rebalance.
    CooperativeSticky,
}

impl AssignmentStrategy {
    /// Parses a strategy's name.
    pub fn named(name: &str) -> Option<Self> {
        let all = [
            Self::Range,
            Self::RoundRobin,
            Self::Sticky,
            Self::CooperativeSticky,
        ];
        all.into_iter().find(|strategy| strategy.name() == name)
    }

    /// The name in the group protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
            Self::Sticky => "sticky",
            Self::CooperativeSticky => "cooperative-sticky",
        }
    }

    /// Returns the nearest list that librdkafka supports. It cannot offer cooperative and eager
    /// strategies together.
    pub fn supported(strategies: &[Self]) -> Vec<Self> {
        let all = strategies.iter().copied();
        match all.clone().find(|strategy| *strategy != Self::Sticky) {
            None | Some(Self::CooperativeSticky) => vec![Self::CooperativeSticky],
            Some(_) => all
                .filter(|strategy| matches!(strategy, Self::Range | Self::RoundRobin))
                .collect(),
        }
    }
}

impl ConsumerOptions {
    pub(super) fn apply(&self, config: &mut ClientConfig) {
        let strategies = AssignmentStrategy::supported(&self.strategies);
        let strategies: Vec<_> = strategies
            .into_iter()
            .map(AssignmentStrategy::name)
            .collect();
        let poll_interval = self.rebalance_timeout.max(self.session_timeout);
        let fetch = &self.fetch;
        let bytes_max = fetch.bytes_max.clamp(1000, FETCH_BYTES_MAX).to_string();

        config
            .set("group.id", &self.group)
            .set("partition.assignment.strategy", strategies.join(","))
            .set(
                "session.timeout.ms",
                format_millis(self.session_timeout, 1..=3_600_000),
            )
            .set(
                "heartbeat.interval.ms",
                format_millis(self.heartbeat_interval, 1..=3_600_000),
            )
            .set(
                "max.poll.interval.ms",
                format_millis(poll_interval, 1..=86_400_000),
            )
            .set("enable.auto.commit", "false")
            .set("enable.auto.offset.store", "false")
            // Partitions are assigned with explicit offsets, so this only applies to an offset that
            // is out of range. The retained backlog must then be read, whatever `initial` is.
            .set("auto.offset.reset", "earliest")
            .set("isolation.level", "read_uncommitted")
            .set("check.crcs", "true")
            // Finds new topics and partitions, and the successor of an unresponsive leader.
            .set("topic.metadata.refresh.interval.ms", "5000")
            .set("metadata.max.age.ms", "900000")
            .set("client.rack", &fetch.rack)
            .set("fetch.min.bytes", fetch.bytes_min.max(0).to_string())
            .set(
                "fetch.wait.max.ms",
                format_millis(fetch.wait_max, 0..=300_000),
            )
            .set("fetch.max.bytes", &bytes_max)
            // librdkafka rejects a value above `fetch.max.bytes`.
            .set("message.max.bytes", bytes_max)
            .set(
                "max.partition.fetch.bytes",
                fetch
                    .partition_bytes_max
                    .clamp(1, FETCH_BYTES_MAX)
                    .to_string(),
            )
            .set("queued.max.messages.kbytes", PREFETCH_KILOBYTES.to_string())
            .set("queued.min.messages", PREFETCH_RECORDS.to_string())
            // The default of one second would limit throughput to one full queue per second.
            .set("fetch.queue.backoff.ms", "10")
            // For `CallbackContext::member_id` and `CallbackContext::take_recreated_topics`.
            .set("debug", "cgrp,topic")
            .set_log_level(RDKafkaLogLevel::Debug);
        if let Some(instance) = &self.instance {
            config.set("group.instance.id", instance);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        AssignmentStrategy::{self, *},
        Duration, FetchLimits,
    };

    #[test]
    fn strategies_map_to_one_rebalance_protocol() {
        let supported = AssignmentStrategy::supported;
        assert_eq!(supported(&[Sticky]), [CooperativeSticky]);
        assert_eq!(supported(&[Sticky, Range]), [Range]);
        assert_eq!(supported(&[CooperativeSticky, Range]), [CooperativeSticky]);
        assert_eq!(
            supported(&[RoundRobin, CooperativeSticky, Range]),
            [RoundRobin, Range]
        );
    }

    #[test]
    fn only_a_small_budget_shrinks_fetches() {
        for (budget, expected) in [
            (256 << 10, 256 << 10),
            (1 << 20, 8 << 20),
            (u64::MAX, 8 << 20),
        ] {
            let mut fetch = FetchLimits {
                bytes_min: 8 << 20,
                wait_max: Duration::ZERO,
                bytes_max: 8 << 20,
                partition_bytes_max: 1 << 20,
                rack: String::new(),
            };
            fetch.fit_budget(budget);
            assert_eq!((fetch.bytes_min, fetch.bytes_max), (expected, expected));
        }
    }
}
