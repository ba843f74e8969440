//! Creates a destination's topic, and checks that it can keep acknowledged data.

use std::{collections::BTreeMap, num::NonZeroU32, sync::Arc, time::Duration};

use kafka::{KafkaError, admin::TopicAdmin};
use parking_lot::Mutex;
use tokio::{
    sync::{OnceCell, Semaphore},
    time::{Instant, sleep},
};
use xxhash_rust::xxh64::xxh64;

use crate::{KafkaLog, MESSAGE_BYTES_MIN, metrics::TopicCounters, window::QueueWindow};

/// How often a working topic is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// How often a failing topic is checked.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The time that brokers usually need to learn of a new topic.
pub(crate) const PROPAGATION_DELAY: Duration = Duration::from_millis(500);

/// The outboxes that write to one topic at a time. It bounds their memory.
const OUTBOX_WRITES: usize = 4;

/// Why a topic cannot be written to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TopicError {
    #[error(transparent)]
    Kafka(#[from] KafkaError),
    #[error("Kafka has not responded yet")]
    Unchecked,
    #[error("the topic does not exist, or the Describe permission is missing")]
    Missing,
    #[error("failed to create the topic: {0}")]
    Create(KafkaError),
    #[error("cannot read {0}; grant DescribeConfigs, or set manage_topics = false")]
    Unreadable(&'static str),
    #[error("{name} is {value}, but must be {expected}")]
    Setting {
        name: &'static str,
        value: String,
        expected: String,
    },
    #[error("partition {0} has no leader or too few in-sync replicas")]
    Partition(i32),
    #[error("older data is still in the local outbox")]
    OutboxPending,
}

/// The properties of a topic that passed the checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TopicLayout {
    pub(crate) partitions: NonZeroU32,
    pub(crate) message_bytes_max: usize,
    pub(crate) retention: Duration,
    /// Whether Kafka can delete messages before `retention` because of their size.
    has_size_limit: bool,
    min_insync_replicas: usize,
}

#[derive(Default)]
pub(crate) struct TopicState {
    pub(crate) layout: Option<TopicLayout>,
    pub(crate) exists: bool,
    pub(crate) check_error: Option<TopicError>,
    /// Set from a failed write until a write or a check succeeds.
    pub(crate) write_error: Option<KafkaError>,
    pub(crate) read_error: Option<String>,
    /// The failures with parked records and dead letters, by action.
    pub(crate) held_errors: BTreeMap<&'static str, String>,
    /// The start of the last measurement that found no backlog.
    pub(crate) drained_at: Option<Instant>,
    /// Whether a sampler uses the local WAL, because its topic cannot be created.
    pub(crate) stays_local: bool,
}

impl TopicState {
    /// Whether the last check or the last write failed.
    pub(crate) fn is_unavailable(&self) -> bool {
        self.check_error.is_some() || self.write_error.is_some()
    }
}

/// The topic of one destination.
pub(crate) struct LogTopic {
    pub(crate) name: String,
    pub(crate) feeds_sampler: bool,
    pub(crate) counters: TopicCounters,
    pub(crate) window: Arc<QueueWindow>,
    pub(crate) state: Mutex<TopicState>,
    pub(crate) outbox_writes: Semaphore,
    first_check: OnceCell<()>,
}

impl LogTopic {
    pub(crate) fn new(log: &KafkaLog, name: &str, feeds_sampler: bool) -> Self {
        let ctx = &log.ctx;
        let hash = xxh64(
            name.as_bytes(),
            xxh64(log.settings.cluster.brokers.join(",").as_bytes(), 0),
        );
        // A sampler must see all spans within its waiting time, so only the WAL limits it.
        let window_bytes = if feeds_sampler {
            u64::MAX
        } else {
            log.settings.window_bytes
        };
        Self {
            feeds_sampler,
            name: name.to_owned(),
            counters: TopicCounters::new(ctx, name),
            window: Arc::new(QueueWindow::new(ctx.services().clone(), hash, window_bytes)),
            state: Mutex::default(),
            outbox_writes: Semaphore::new(OUTBOX_WRITES),
            first_check: OnceCell::new(),
        }
    }

    /// The current failure, as a message for the block's health.
    pub(crate) fn failure(&self) -> Option<String> {
        let state = self.state.lock();
        let error = state.check_error.as_ref().map(ToString::to_string);
        let error = error.or_else(|| state.write_error.as_ref().map(ToString::to_string));
        let error = error.or_else(|| state.read_error.clone());
        let error = error.or_else(|| state.held_errors.values().next().cloned())?;
        Some(format!("Kafka topic {:?}: {error}", self.name))
    }

    /// The layout from the last check that found the topic safe to write to.
    pub(crate) fn writable_layout(&self) -> Result<TopicLayout, TopicError> {
        let state = self.state.lock();
        let error = || state.check_error.clone().unwrap_or(TopicError::Unchecked);
        state.layout.ok_or_else(error)
    }

    /// Completes when the topic has been checked once.
    pub(crate) async fn until_checked(&self, log: &KafkaLog) {
        self.first_check
            .get_or_init(|| Box::pin(self.check(log)))
            .await;
    }

    /// Checks the topic periodically.
    pub(crate) async fn watch(&self, log: &KafkaLog) {
        self.until_checked(log).await;
        let mut checked = Instant::now();
        loop {
            sleep(RETRY_INTERVAL).await;
            let is_failing = self.state.lock().is_unavailable();
            if is_failing || checked.elapsed() >= CHECK_INTERVAL {
                self.check(log).await;
                checked = Instant::now();
            }
        }
    }

    async fn check(&self, log: &KafkaLog) {
        let result = self.refresh_layout(log).await;
        let mut state = self.state.lock();
        match &result {
            Ok(()) => state.write_error = None,
            Err(TopicError::Setting { .. }) => state.layout = None,
            // Writes can still succeed with the previous layout.
            Err(_) => {}
        }

        let cannot_exist = match &result {
            Err(TopicError::Missing) => !log.settings.manages_topics,
            Err(TopicError::Create(error)) => !error.is_unreachable(),
            _ => state.stays_local,
        };
        state.stays_local = self.feeds_sampler && !state.exists && cannot_exist;
        state.check_error = result.err();
        if state.stays_local
            && let Some(error) = state.check_error.take()
        {
            tracing::warn!(
                topic = self.name,
                "undecided traces stay in the local WAL and are not replicated: {error}"
            );
        }
    }

    async fn refresh_layout(&self, log: &KafkaLog) -> Result<(), TopicError> {
        let settings = &log.settings;
        let name = self.name.as_str();
        let mut partitions = log.cluster.metadata().await?.topics.remove(name);
        if partitions.is_none() && settings.manages_topics {
            self.create(log).await.map_err(TopicError::Create)?;
            sleep(PROPAGATION_DELAY).await;
            partitions = log.cluster.metadata().await?.topics.remove(name);
        }

        let partitions = partitions.unwrap_or_default();
        let mut layout = TopicLayout {
            partitions: NonZeroU32::new(partitions.len() as u32).ok_or(TopicError::Missing)?,
            message_bytes_max: settings.message_bytes_max,
            retention: settings.retention,
            has_size_limit: false,
            min_insync_replicas: settings.min_insync_replicas.into(),
        };
        self.state.lock().exists = true;
        if settings.manages_topics {
            let admin = TopicAdmin::start(&settings.cluster)?;
            layout = layout.with_config(&admin.config(name).await?)?;
        }

        let required = layout.min_insync_replicas;
        for partition in &partitions {
            at_least("the replication factor", partition.all.len(), required)?;
        }

        let previous = self.state.lock().layout.replace(layout);
        if layout.has_size_limit && previous != Some(layout) {
            tracing::warn!(
                topic = name,
                "retention.bytes is set, so Kafka can delete a backlog before the lag alert fires"
            );
        }

        for partition in &partitions {
            if partition.leader.is_none() || partition.in_sync.len() < required {
                return Err(TopicError::Partition(partition.number));
            }
        }
        Ok(())
    }

    async fn create(&self, log: &KafkaLog) -> Result<(), KafkaError> {
        let retention = log.settings.retention.as_millis().to_string();
        let config = [
            ("cleanup.policy", "delete"),
            ("retention.ms", retention.as_str()),
        ];
        log.create_topic(&self.name, log.settings.partitions, &config)
            .await
    }
}

impl KafkaLog {
    /// Creates a topic with the replication settings of the log, unless it exists.
    pub(crate) async fn create_topic(
        &self,
        name: &str,
        partitions: u16,
        config: &[(&str, &str)],
    ) -> Result<(), KafkaError> {
        let in_sync = self.settings.min_insync_replicas.to_string();
        let replication = [
            ("min.insync.replicas", in_sync.as_str()),
            ("unclean.leader.election.enable", "false"),
        ];
        let config = [config, &replication].concat();
        let admin = TopicAdmin::start(&self.settings.cluster)?;
        admin
            .create(
                name,
                partitions.into(),
                self.settings.replication_factor.into(),
                &config,
            )
            .await
    }
}

impl TopicLayout {
    /// Applies a topic's configuration, unless it could lose acknowledged data.
    fn with_config(self, config: &BTreeMap<String, String>) -> Result<Self, TopicError> {
        for (name, expected) in [
            ("cleanup.policy", "delete"),
            ("unclean.leader.election.enable", "false"),
        ] {
            if let Some(value) = config.get(name).filter(|value| *value != expected) {
                let value = value.clone();
                let expected = expected.to_owned();
                return Err(TopicError::Setting {
                    name,
                    value,
                    expected,
                });
            }
        }

        // Kafka reports an unlimited value as -1.
        let limit = |name: &str| config.get(name)?.parse::<u64>().ok();
        let require = |name: &'static str, minimum: usize| {
            at_least(
                name,
                limit(name).ok_or(TopicError::Unreadable(name))? as usize,
                minimum,
            )
        };
        Ok(Self {
            partitions: self.partitions,
            min_insync_replicas: require("min.insync.replicas", self.min_insync_replicas)?,
            message_bytes_max: require("max.message.bytes", MESSAGE_BYTES_MIN)?
                .min(self.message_bytes_max),
            retention: limit("retention.ms").map_or(Duration::MAX, Duration::from_millis),
            has_size_limit: limit("retention.bytes").is_some(),
        })
    }
}

fn at_least(name: &'static str, value: usize, least: usize) -> Result<usize, TopicError> {
    if value >= least {
        return Ok(value);
    }
    Err(TopicError::Setting {
        name,
        value: value.to_string(),
        expected: format!("at least {least}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout_with(name: &str, value: &str) -> Result<TopicLayout, TopicError> {
        let config = [
            ("min.insync.replicas", "2"),
            ("max.message.bytes", "50000"),
            (name, value),
        ];
        let config = config.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let layout = TopicLayout {
            partitions: NonZeroU32::MIN,
            message_bytes_max: 1_000_000,
            retention: Duration::ZERO,
            has_size_limit: false,
            min_insync_replicas: 2,
        };
        layout.with_config(&config.into_iter().collect())
    }

    #[test]
    fn topic_limits_apply() {
        let layout = layout_with("retention.ms", "-1").unwrap();
        assert_eq!(
            (layout.message_bytes_max, layout.retention),
            (50_000, Duration::MAX)
        );
    }

    #[test]
    fn settings_that_can_lose_data_are_errors() {
        for (name, value, expected) in [
            ("min.insync.replicas", "1", "at least 2"),
            ("cleanup.policy", "compact,delete", "delete"),
            ("unclean.leader.election.enable", "true", "false"),
        ] {
            let error = layout_with(name, value).unwrap_err().to_string();
            assert_eq!(error, format!("{name} is {value}, but must be {expected}"));
        }
    }
}
