//! Queues the data of all destinations in Kafka, so that it survives the loss of a node's disk.
//!
//! ```alloy
//! kafka_log {
//!     brokers = ["kafka-0:9092", "kafka-1:9092", "kafka-2:9092"]
//! }
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use engine::graph::{self, ComponentContext, ComponentError};
use kafka::{IDLE_TIMEOUT, sasl::SaslMechanism};
use kafka_log::{
    KafkaLog, KafkaLogSettings, LocalFallback, MESSAGE_BYTES_MIN, WRITE_TIMEOUT_MAX, is_topic_name,
};
use kafka_support::{
    blocks::{AuthenticationBlock, access, tls_warnings},
    check_brokers,
};
use otelcol_shared::blocks::ClientTlsBlock;
use support::{ArgumentError, ArgumentWarning};
use syntax::ByteSize;
use tokio_util::sync::CancellationToken;

/// Arguments of the `kafka_log` block.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Bootstrap brokers, as `host:port`.
    #[attr]
    brokers: Vec<String>,
    /// The client ID, which brokers use in logs and for quotas.
    #[attr(default = "corten")]
    client_id: String,
    /// The compression of Kafka batches: `none`, `gzip`, `snappy`, `lz4` or `zstd`.
    #[attr(default = "none")]
    compression: String,
    /// Creates missing topics and checks their configuration. If disabled, only the number of
    /// replicas is checked.
    #[attr(default = true)]
    manage_topics: bool,
    /// The maximum size of a Kafka message. Larger records are written in chunks. With
    /// `manage_topics`, a lower limit of the topic takes precedence.
    #[attr(default = "960KiB")]
    max_message_size: ByteSize,
    /// The `min.insync.replicas` of new topics. Corten does not write to a topic with a lower value.
    #[attr(default = 2)]
    min_insync_replicas: u16,
    /// The handling of data that cannot be written to Kafka. If unset, clients get a retryable error,
    /// and the data of sources that cannot wait is queued locally until Kafka returns.
    #[attr]
    on_unavailable: Option<UnavailablePolicy>,
    /// Splits OTLP traces by trace ID and OTLP logs by resource, so that one node delivers each.
    /// This costs CPU time. Metrics and Loki streams are always split, because their order matters.
    #[attr(default = false)]
    partition_logs_and_traces: bool,
    /// The number of partitions of new topics, which limits how many nodes deliver to a destination.
    #[attr(default = 12)]
    partitions: u16,
    /// The replication factor of new topics.
    #[attr(default = 3)]
    replication_factor: u16,
    /// The retention of new topics. Without `manage_topics`, the lag metrics assume this value.
    #[attr(default = "72h")]
    retention: Duration,
    /// How long after a node's last heartbeat other nodes take over its partitions.
    #[attr(default = "30s")]
    session_timeout: Duration,
    /// The start of the names of topics and consumer groups. Each tier needs its own.
    #[attr(default = "corten")]
    topic_prefix: String,
    /// Topic names that replace the default ones, by destination.
    #[attr(default)]
    topics: BTreeMap<String, String>,
    /// The amount of undelivered data that a node copies from Kafka per destination, signal and tenant.
    #[attr(default = "32MiB")]
    window_size: ByteSize,
    /// How long a request waits for the in-sync replicas.
    #[attr(default = "8s")]
    write_timeout: Duration,
    /// Authentication with the brokers.
    #[block(default)]
    authentication: AuthenticationBlock,
    /// TLS settings. Without this block, connections are not encrypted.
    #[block]
    tls: Option<ClientTlsBlock>,
}

/// The handling of data that cannot be written to Kafka.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnavailablePolicy {
    /// Refuses the data with a retryable error.
    #[keyword("backpressure")]
    Backpressure,
    /// Queues the data in the local WAL, where it is not replicated.
    #[keyword("local_wal")]
    LocalWal,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        check_brokers(&self.brokers).map_err(|error| ArgumentError::new("brokers", error))?;
        let require = |argument: &'static str, is_valid: bool, message: &str| {
            is_valid
                .then_some(())
                .ok_or_else(|| ArgumentError::new(argument, message))
        };

        let second = Duration::from_secs(1);
        require(
            "compression",
            matches!(
                &*self.compression,
                "none" | "gzip" | "snappy" | "lz4" | "zstd"
            ),
            "must be \"none\", \"gzip\", \"snappy\", \"lz4\" or \"zstd\"",
        )?;
        require(
            "max_message_size",
            (MESSAGE_BYTES_MIN as u64..=8 << 20).contains(&self.max_message_size.bytes()),
            "must be between 16KiB and 8MiB",
        )?;
        require(
            "min_insync_replicas",
            (1..=self.replication_factor).contains(&self.min_insync_replicas),
            "must be between 1 and replication_factor",
        )?;
        require("partitions", self.partitions > 0, "must be at least 1")?;
        require("retention", self.retention >= second, "must be at least 1s")?;
        require(
            "session_timeout",
            self.session_timeout >= second,
            "must be at least 1s",
        )?;
        require(
            "topic_prefix",
            is_topic_name(&self.topic_prefix) && !self.topic_prefix.contains('.'),
            "must consist of ASCII letters, digits, \"_\" and \"-\"",
        )?;

        let mut names = BTreeSet::new();
        for name in self.topics.values() {
            require(
                "topics",
                is_topic_name(name),
                &format!("has the invalid topic name {name:?}"),
            )?;
            require(
                "topics",
                names.insert(name),
                &format!("uses {name:?} for two destinations"),
            )?;
        }

        require(
            "window_size",
            self.window_size.bytes() > 0,
            "must be greater than 0",
        )?;
        require(
            "write_timeout",
            (second..=WRITE_TIMEOUT_MAX).contains(&self.write_timeout),
            "must be between 1s and 30s",
        )
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        tls_warnings(&self.authentication, self.tls.as_ref())
    }
}

/// Makes Kafka the log of this process while it exists.
pub struct Component {
    log: Arc<KafkaLog>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let cluster = access(
            &arguments.brokers,
            &arguments.client_id,
            &arguments.authentication,
            arguments.tls.as_ref(),
            IDLE_TIMEOUT,
        )?;
        if arguments.manage_topics && matches!(cluster.sasl, Some(SaslMechanism::Token(_))) {
            return Err(
                "topics cannot be managed with IAM authentication; create them, and set \
                        manage_topics = false"
                    .into(),
            );
        }

        let settings = KafkaLogSettings {
            cluster,
            topic_prefix: arguments.topic_prefix,
            topics: arguments.topics,
            manages_topics: arguments.manage_topics,
            partitions: arguments.partitions,
            replication_factor: arguments.replication_factor,
            min_insync_replicas: arguments.min_insync_replicas,
            retention: arguments.retention,
            message_bytes_max: arguments.max_message_size.bytes() as usize,
            compression: arguments.compression,
            splits_unordered: arguments.partition_logs_and_traces,
            write_timeout: arguments.write_timeout,
            session_timeout: arguments.session_timeout,
            fallback: match arguments.on_unavailable {
                None => LocalFallback::Outbox,
                Some(UnavailablePolicy::Backpressure) => LocalFallback::Never,
                Some(UnavailablePolicy::LocalWal) => LocalFallback::Deliver,
            },
            window_bytes: arguments.window_size.bytes(),
        };
        Ok(Self {
            log: Arc::new(KafkaLog::new(ctx, settings)),
        })
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    fn install(&self) {
        self.log.install();
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        self.log.clone().run(stop).await;
        Ok(())
    }
}
