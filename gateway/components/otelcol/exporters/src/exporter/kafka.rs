//! Writes telemetry to Kafka topics.
//!
//! Each request becomes one Kafka record. By default, logs go to `otlp_logs`, metrics to
//! `otlp_metrics` and traces to `otlp_spans`. Requests stay in a disk queue until a broker
//! acknowledges them. Small requests are merged, up to `max_message_bytes`.
//!
//! ```alloy
//! otelcol.exporter.kafka "default" {
//!     brokers = ["localhost:9092"]
//! }
//! ```

mod messages;
mod resource_key;
mod spans;

use std::{path::PathBuf, sync::Arc, time::Duration};

use engine::{
    batch::{Codec, Consumer, MemoryBudget, offload},
    delivery::{
        AddressScope, BackendAddress, DeliverySettings, DeliveryVerdict, Destination,
        ExportRequest, QueueSender, RetryCause, SendFuture, admit,
    },
    graph::{self, ComponentContext, ComponentError, ConsumerHandle, TenantRole},
    net::tenant::TENANT_HEADER,
};
use kafka::{
    ErrorCode, IDLE_TIMEOUT, KafkaError,
    producer::{
        COMPRESSION_LEVEL_MAX, CompressionMethod, Partitioner, Producer, ProducerOptions,
        RequiredAcks,
    },
};
use kafka_support::{
    blocks::{AuthenticationBlock, MetadataBlock, access, add_default_ports, tls_warnings},
    check_brokers,
};
use messages::{MessageEncoding, RecordEncoder, SignalRoute};
use otelcol_shared::{
    DebugMetrics,
    blocks::{ClientTlsBlock, RetryOnFailure, SendingQueue},
    storage::queue_import::QueueImporter,
};
use protos::Signal;
use spans::SpanEncoding;
use support::{ArgumentError, ArgumentWarning};
use syntax::Secret;
use tokio_util::sync::CancellationToken;

use crate::item::working_memory;

/// Arguments of `otelcol.exporter.kafka`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Kafka protocol version.
    #[attr(
        default = "2.1.0",
        unused = "the protocol version is negotiated with each broker"
    )]
    protocol_version: String,
    /// Bootstrap brokers, as `host:port`. The default port is 9092.
    #[attr(default = vec!["localhost:9092".to_owned()])]
    brokers: Vec<String>,
    /// The client ID, which brokers use in logs and quotas.
    #[attr(default = "otel-collector")]
    client_id: String,
    /// How long a connection may be idle and still be reused.
    #[attr(default = "9m")]
    conn_idle_timeout: Duration,
    /// Message encoding for signals that have no block of their own.
    #[attr(default)]
    encoding: String,
    /// Client request headers to copy to record headers.
    #[attr(default)]
    include_metadata_keys: Vec<String>,
    /// Whether to partition logs by their resource attributes.
    #[attr(default = false)]
    partition_logs_by_resource_attributes: bool,
    /// Whether to partition logs by trace ID.
    #[attr(default = false)]
    partition_logs_by_trace_id: bool,
    /// Whether to partition metrics by their resource attributes.
    #[attr(default = false)]
    partition_metrics_by_resource_attributes: bool,
    /// Whether to partition spans by trace ID.
    #[attr(default = false)]
    partition_traces_by_id: bool,
    /// Has no effect.
    #[attr(
        default = false,
        unused = "broker names are resolved on each connection"
    )]
    resolve_canonical_bootstrap_servers_only: bool,
    /// Timeout of one attempt.
    #[attr(default = "5s")]
    timeout: Duration,
    /// The topic for signals that have no block of their own.
    #[attr(default)]
    topic: String,
    /// A resource attribute whose value selects the topic.
    #[attr(default)]
    topic_from_attribute: String,
    /// Authentication with the brokers.
    #[block(default)]
    authentication: AuthenticationBlock,
    /// Configures the component's own metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
    /// Topic and encoding for logs.
    #[block]
    logs: Option<SignalTopicBlock>,
    /// How cluster metadata is fetched.
    #[block]
    metadata: Option<MetadataBlock>,
    /// Topic and encoding for metrics.
    #[block]
    metrics: Option<SignalTopicBlock>,
    /// Producer settings.
    #[block(default)]
    producer: ProducerBlock,
    /// A header to add to every record.
    #[block]
    record_header: Vec<RecordHeaderBlock>,
    /// How records are assigned to partitions.
    #[block(default)]
    record_partitioner: RecordPartitioner,
    /// Configures retries of failed requests.
    #[block(default)]
    retry_on_failure: RetryOnFailure,
    /// Configures the exporter's queue.
    #[block(default)]
    sending_queue: SendingQueue,
    /// TLS settings. Without this block, connections are unencrypted.
    #[block]
    tls: Option<ClientTlsBlock>,
    /// Topic and encoding for traces.
    #[block]
    traces: Option<SignalTopicBlock>,
}

/// A header with a fixed value.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct RecordHeaderBlock {
    /// The name of the header.
    #[attr]
    name: String,
    /// The value of the header.
    #[attr]
    value: Option<Secret>,
}

/// The topic and encoding for one signal.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct SignalTopicBlock {
    /// Message encoding: `otlp_proto` or `otlp_json`. Logs also support `raw`, which writes only
    /// the body of each log record. Traces also support `zipkin_json`, `zipkin_proto` and
    /// `jaeger_proto`, which writes each span with its trace ID as the key.
    #[attr(default)]
    encoding: String,
    /// A client request header whose value becomes the record key.
    #[attr(default)]
    message_key_from_metadata_key: String,
    /// The topic to write to.
    #[attr(default)]
    topic: String,
    /// A client request header whose value selects the topic.
    #[attr(default)]
    topic_from_metadata_key: String,
}

/// Producer settings.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct ProducerBlock {
    /// Whether to create missing topics, if the cluster allows it.
    #[attr(default = true)]
    allow_auto_topic_creation: bool,
    /// `none`, `gzip`, `snappy`, `lz4` or `zstd`.
    #[attr(default = "none")]
    compression: String,
    /// Maximum number of records per produce request. 0 means no limit.
    #[attr(default = 10000)]
    flush_max_messages: u64,
    /// How long to wait for more records.
    #[attr(
        default = "10ms",
        unused = "queued requests are merged, and others are sent immediately"
    )]
    linger: Duration,
    /// Maximum size of one write to a broker.
    #[attr(
        default = 104857600,
        unused = "produce requests are limited by max_message_bytes instead"
    )]
    max_broker_write_bytes: u64,
    /// Maximum record size before compression. Larger requests are split.
    #[attr(default = 1000000)]
    max_message_bytes: u64,
    /// The acknowledgements required for a record to count as delivered: `-1` for all in-sync
    /// replicas, `1` for the partition leader only, or `0` for none. With `1` or `0`, a broker
    /// failure can lose records, and retries can duplicate them. Alloy's default is `1`.
    #[attr(default = -1)]
    required_acks: i64,
    /// Compression settings.
    #[block]
    compression_params: Option<CompressionParams>,
}

/// Compression settings.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct CompressionParams {
    /// The `gzip` or `zstd` compression level. 0 and -1 select the default level. Levels above 12
    /// are treated as 12.
    #[attr(default = 0)]
    level: i64,
}

/// How records are assigned to partitions.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct RecordPartitioner {
    /// Treated as `round_robin`.
    #[attr(default = false)]
    least_backup: bool,
    /// Cycles through the partitions.
    #[attr(default = false)]
    round_robin: bool,
    /// Chooses the partition by hashing the record key. This is the default.
    #[block]
    sticky_key: Option<StickyKey>,
}

/// Partitioning by record key.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct StickyKey {
    /// The hash function: `sarama_compat`, as in Go's Sarama client, or `murmur2`, as in the Java
    /// client.
    #[attr(default = "sarama_compat")]
    hasher: HasherName,
}

/// A partitioning hash function.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum HasherName {
    /// FNV-1a.
    #[keyword("sarama_compat")]
    Sarama,
    /// MurmurHash2.
    #[keyword("murmur2")]
    Murmur2,
}

impl RecordPartitioner {
    fn check(&self) -> Result<(), ArgumentError> {
        let given = [
            self.least_backup,
            self.round_robin,
            self.sticky_key.is_some(),
        ];
        match given.into_iter().filter(|is_given| *is_given).count() {
            0 | 1 => Ok(()),
            _ => {
                let why = "is mutually exclusive with least_backup and sticky_key; set only one";
                Err(ArgumentError::new("round_robin", why))
            }
        }
    }

    fn partitioner(&self) -> Partitioner {
        let hasher = self.sticky_key.as_ref().map(|key| key.hasher);
        match hasher {
            _ if self.round_robin || self.least_backup => Partitioner::RoundRobin,
            Some(HasherName::Murmur2) => Partitioner::Murmur2,
            _ => Partitioner::Fnv,
        }
    }
}

impl ProducerBlock {
    fn method(&self) -> Result<CompressionMethod, ArgumentError> {
        let codec = match self.compression.as_str() {
            "" => "none",
            codec @ ("none" | "gzip" | "snappy" | "lz4" | "zstd") => codec,
            other => {
                let why = format!(
                    "{other:?} is not supported; use \"none\", \"gzip\", \"snappy\", \"lz4\" \
                     or \"zstd\""
                );
                return Err(ArgumentError::new("compression", why));
            }
        };

        let level = self.compression_params.as_ref().map(|params| params.level);
        let level = level.filter(|level| !matches!(level, -1 | 0));
        let levels = match codec {
            "gzip" => 1..=9,
            "zstd" => 1..=22,
            _ => 0..=0,
        };
        let level = match level {
            Some(level) if !levels.contains(&level) => {
                let why = format!("does not support level {level}");
                return Err(ArgumentError::new("compression", why));
            }
            level => level.and_then(|level| i32::try_from(level).ok()),
        };
        Ok(CompressionMethod {
            codec: codec.to_owned(),
            level,
        })
    }

    fn acks(&self) -> Result<RequiredAcks, ArgumentError> {
        match self.required_acks {
            0 => Ok(RequiredAcks::None),
            1 => Ok(RequiredAcks::Leader),
            -1 => Ok(RequiredAcks::All),
            _ => Err(ArgumentError::new("required_acks", "must be 0, 1 or -1")),
        }
    }
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        check_brokers(&add_default_ports(&self.brokers))
            .map_err(|why| ArgumentError::new("brokers", why))?;
        let exclusive = |one: bool, other: bool, name, why: &str| {
            if one && other {
                Err(ArgumentError::new(name, why))
            } else {
                Ok(())
            }
        };

        exclusive(
            self.partition_logs_by_resource_attributes,
            self.partition_logs_by_trace_id,
            "partition_logs_by_trace_id",
            "and partition_logs_by_resource_attributes are mutually exclusive; set only one",
        )?;
        for signal in [Signal::Logs, Signal::Metrics, Signal::Traces] {
            let route = self
                .route(signal)
                .map_err(|why| ArgumentError::new(signal_name(signal), why))?;
            exclusive(
                !route.key_from_metadata.is_empty(),
                route.partition.is_some(),
                signal_name(signal),
                "sets message_key_from_metadata_key, which conflicts with the signal's \
                 partition_* argument",
            )?;
        }

        let producer = |error: ArgumentError| ArgumentError::new("producer", error);
        self.producer.method().map_err(producer)?;
        self.producer.acks().map(drop).map_err(producer)
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        let mut found = tls_warnings(&self.authentication, self.tls.as_ref());
        if self.record_partitioner.least_backup {
            let why = "sets least_backup, which is treated as round_robin";
            found.push(("record_partitioner", why.to_owned()));
        }
        if let Some(level) = self.producer.method().ok().and_then(|method| method.level)
            && level > COMPRESSION_LEVEL_MAX
        {
            let why = format!(
                "has compression level {level}, which is treated as {COMPRESSION_LEVEL_MAX}"
            );
            found.push(("producer", why));
        }
        if self.producer.required_acks == 0 {
            let why =
                "has required_acks = 0: records that a broker fails to store are lost silently";
            found.push(("producer", why.to_owned()));
        }
        found
    }

    /// Returns the routing settings for a signal.
    fn route(&self, signal: Signal) -> Result<SignalRoute, messages::EncodingError> {
        let (block, default_topic) = match signal {
            Signal::Logs => (&self.logs, "otlp_logs"),
            Signal::Metrics => (&self.metrics, "otlp_metrics"),
            Signal::Traces => (&self.traces, "otlp_spans"),
        };
        // As in Alloy, the deprecated top-level arguments apply if the signal has no block.
        let old = SignalTopicBlock {
            encoding: self.encoding.clone(),
            topic: self.topic.clone(),
            ..SignalTopicBlock::default()
        };
        let block = block.as_ref().unwrap_or(&old);

        let encoding = MessageEncoding::named(signal, &block.encoding)?;
        let is_jaeger = encoding == MessageEncoding::Spans(SpanEncoding::JaegerProto);
        let partition = match signal {
            Signal::Logs if self.partition_logs_by_trace_id => Some(messages::PartitionKey::Trace),
            Signal::Logs if self.partition_logs_by_resource_attributes => {
                Some(messages::PartitionKey::Resource)
            }
            Signal::Metrics if self.partition_metrics_by_resource_attributes => {
                Some(messages::PartitionKey::Resource)
            }
            Signal::Traces if self.partition_traces_by_id => Some(messages::PartitionKey::Trace),
            Signal::Traces if is_jaeger && block.message_key_from_metadata_key.is_empty() => {
                Some(messages::PartitionKey::JaegerTrace)
            }
            _ => None,
        };
        let fixed_headers = self.record_header.iter().map(|header| {
            let value = header.value.as_ref().map_or("", Secret::expose);
            (header.name.clone(), bytes::Bytes::from(value.to_owned()))
        });

        Ok(SignalRoute {
            encoding,
            fixed_headers: fixed_headers.collect(),
            topic: match block.topic.as_str() {
                "" => default_topic.to_owned(),
                topic => topic.to_owned(),
            },
            topic_from_metadata: block.topic_from_metadata_key.clone(),
            topic_from_attribute: self.topic_from_attribute.clone(),
            key_from_metadata: block.message_key_from_metadata_key.clone(),
            headers: self.include_metadata_keys.clone(),
            partition,
        })
    }

    /// Creates the producer without connecting.
    fn writer(&self) -> Result<Producer, ComponentError> {
        let invalid = |error: ArgumentError| format!("producer.{error}");
        let access = access(
            &add_default_ports(&self.brokers),
            &self.client_id,
            &self.authentication,
            self.tls.as_ref(),
            match self.conn_idle_timeout {
                Duration::ZERO => IDLE_TIMEOUT,
                idle => idle,
            },
        )?;
        let refresh_interval = self.metadata.as_ref();
        let refresh_interval = refresh_interval.map(|metadata| metadata.refresh_interval);
        let producer = &self.producer;
        Ok(Producer::new(
            access,
            ProducerOptions {
                acks: producer.acks().map_err(invalid)?,
                compression: producer.method().map_err(invalid)?,
                partitioner: self.record_partitioner.partitioner(),
                timeout: otelcol_shared::blocks::limit(self.timeout),
                bytes_max: usize::try_from(producer.max_message_bytes).unwrap_or(usize::MAX),
                creates_topics: producer.allow_auto_topic_creation,
                refresh_interval: refresh_interval.unwrap_or(Duration::from_secs(600)),
                records_max: match producer.flush_max_messages {
                    0 => usize::MAX,
                    count => usize::try_from(count).unwrap_or(usize::MAX),
                },
            },
        ))
    }
}

fn signal_name(signal: Signal) -> &'static str {
    match signal {
        Signal::Logs => "logs",
        Signal::Metrics => "metrics",
        Signal::Traces => "traces",
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs, metrics and traces.
    #[attr]
    pub input: ConsumerHandle,
}

/// The `otelcol.exporter.kafka` component.
pub struct Component {
    ctx: ComponentContext,
    sender: Arc<QueueSender>,
    /// The directory that may hold a Collector's unsent queue.
    left_in: Option<PathBuf>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let signals = [Signal::Logs, Signal::Metrics, Signal::Traces];
        let mut routes = Vec::with_capacity(signals.len());
        for signal in signals {
            routes.push(arguments.route(signal)?);
        }
        let context_keys = routes.iter().flat_map(SignalRoute::context_keys).collect();
        let context_keys = arguments.sending_queue.context_keys(context_keys);

        let bytes_max = arguments.producer.max_message_bytes;
        let mut queue = arguments.sending_queue.settings();
        if let Some(queue) = &mut queue {
            queue.merge_bytes_max = queue.merge_bytes_max.min(bytes_max);
        }

        let cluster = KafkaDestination {
            address: backend_address(&arguments, &routes),
            writer: arguments.writer()?,
            budget: ctx.services().memory().clone(),
            has_retry_limit: !arguments.retry_on_failure.max_elapsed_time.is_zero(),
            has_dynamic_topics: routes.iter().any(|route| {
                !route.topic_from_attribute.is_empty() || !route.topic_from_metadata.is_empty()
            }),
            encoder: Arc::new(RecordEncoder {
                routes,
                bytes_max: usize::try_from(bytes_max).unwrap_or(usize::MAX),
            }),
        };
        admit(&ctx, &cluster)?;

        let settings = DeliverySettings {
            queue,
            retry: arguments.retry_on_failure.settings(),
            codec: Codec::Identity,
            context_keys,
        };
        let sender = Arc::new(QueueSender::new(ctx.clone(), settings, Arc::new(cluster)));
        Ok(Self {
            ctx,
            sender,
            left_in: arguments.sending_queue.left_in(),
        })
    }

    fn tenant_role(arguments: &Arguments) -> TenantRole {
        // A receiver can read the tenant from any header, so each forwarded one counts.
        let mut routes = Signal::ALL
            .into_iter()
            .filter_map(|signal| arguments.route(signal).ok());
        TenantRole::omits_unless(
            routes.any(|route| route.context_keys().next().is_some()),
            "add \"X-Scope-OrgID\" to include_metadata_keys",
        )
    }

    fn exports(&self) -> Exports {
        Exports {
            input: ConsumerHandle(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.sender.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let unsent = QueueImporter {
            ctx: &self.ctx,
            to: &*self.sender,
            folder: self.left_in.as_deref(),
            kinds: &["kafka"],
        };
        Ok(unsent.run_alongside(self.sender.run(stop)).await?)
    }
}

fn backend_address(arguments: &Arguments, routes: &[SignalRoute]) -> BackendAddress {
    let mut brokers = add_default_ports(&arguments.brokers);
    brokers.sort();
    let urls: Result<Vec<http::Uri>, _> = brokers.iter().map(|broker| broker.parse()).collect();
    let topics = routes.iter().flat_map(|route| {
        [
            &route.topic,
            &route.topic_from_attribute,
            &route.topic_from_metadata,
        ]
    });
    // A broker that cannot be parsed may be local, so the queues then stay on this node.
    let mut address = BackendAddress::new(urls.unwrap_or_default(), topics.cloned().collect());

    for header in &arguments.record_header {
        let value = header.value.as_ref().map_or("", Secret::expose);
        address.set_header(&header.name, value.as_bytes());
    }
    let mut forwarded = arguments.include_metadata_keys.clone();
    forwarded.sort();
    let has_tenant = |key: &String| key.eq_ignore_ascii_case(TENANT_HEADER.as_str());
    if forwarded.iter().any(has_tenant) {
        address.set(
            AddressScope::Tenant,
            "include_metadata_keys",
            TENANT_HEADER.as_str(),
        );
    }
    address.set_user(arguments.authentication.username().unwrap_or_default());

    let per_signal = |describe: fn(&SignalRoute) -> String| {
        routes.iter().map(describe).collect::<Vec<_>>().join(",")
    };
    address.with_storage([
        (
            "encoding",
            per_signal(|route| format!("{:?}", route.encoding)),
        ),
        (
            "the message key",
            per_signal(|route| format!("{:?} {}", route.partition, route.key_from_metadata)),
        ),
        (
            "record_partitioner",
            format!("{:?}", arguments.record_partitioner.partitioner()),
        ),
        ("include_metadata_keys", forwarded.join(",")),
    ])
}

/// The Kafka cluster as a delivery destination.
struct KafkaDestination {
    address: BackendAddress,
    writer: Producer,
    budget: MemoryBudget,
    /// Whether the data selects the topic.
    has_dynamic_topics: bool,
    /// Whether `max_elapsed_time` is set.
    has_retry_limit: bool,
    encoder: Arc<RecordEncoder>,
}

impl KafkaDestination {
    async fn attempt(&self, request: ExportRequest) -> DeliveryVerdict {
        let encoder = self.encoder.clone();
        let mut memory = working_memory(&self.budget, &request);
        let records = offload(request.frame.bytes.len(), move || {
            let records = encoder.record(&request, &mut memory);
            records.map(|records| (records, memory))
        })
        .await;
        let (records, _memory) = match records {
            Ok(Ok(encoded)) => encoded,
            Ok(Err(verdict)) => return verdict,
            // The process is shutting down. The request stays queued for the next run.
            Err(error) => {
                return DeliveryVerdict::retry(RetryCause::Busy, None, error.to_string());
            }
        };
        match self.writer.write(&records).await {
            Ok(()) => DeliveryVerdict::Delivered,
            // The limit does not apply while a destination is unready.
            Err(error) if error.is_unreachable() && self.has_retry_limit => {
                DeliveryVerdict::retry(RetryCause::Unreachable, None, error.to_string())
            }
            Err(error) => classify_error(&error, self.has_dynamic_topics),
        }
    }
}

impl Destination for KafkaDestination {
    fn address(&self) -> BackendAddress {
        self.address.clone()
    }

    fn send(&self, request: ExportRequest) -> SendFuture<'_> {
        Box::pin(self.attempt(request))
    }

    fn ready(&self) -> Result<(), ComponentError> {
        Ok(self.writer.ready()?)
    }
}

/// Maps a Kafka error to a delivery result.
fn classify_error(error: &KafkaError, has_dynamic_topics: bool) -> DeliveryVerdict {
    let after = None;
    let message = error.to_string();
    match error.code {
        ErrorCode::MessageSizeTooLarge | ErrorCode::MessageBatchTooLarge => {
            DeliveryVerdict::too_large(message)
        }
        // The records wait for the ACL without blocking other topics or becoming dead letters.
        ErrorCode::TopicAuthorizationFailed if has_dynamic_topics => {
            DeliveryVerdict::retry(RetryCause::Throttled, after, message)
        }
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed
        | ErrorCode::Authentication
        | ErrorCode::SaslAuthenticationFailed => DeliveryVerdict::denied(message),
        ErrorCode::InvalidTopic => DeliveryVerdict::rejected("invalid_topic", message),
        ErrorCode::InvalidRecord | ErrorCode::InvalidTimestamp => {
            DeliveryVerdict::rejected("invalid", message)
        }
        // One missing or failing topic must not block the others. Kafka defines these as retriable.
        ErrorCode::UnknownTopic
        | ErrorCode::UnknownTopicOrPartition
        | ErrorCode::InvalidMessage => DeliveryVerdict::unanswered(message),
        ErrorCode::PolicyViolation | ErrorCode::Unknown => {
            DeliveryVerdict::retry(RetryCause::Failed, after, message)
        }
        // After other verdicts, the sender splits a request that keeps failing. Its records are
        // still in the producer, which only avoids duplicates if the retry has the same records.
        _ if error.is_unreachable() => DeliveryVerdict::unready(message),
        _ => DeliveryVerdict::retry(RetryCause::Busy, after, message),
    }
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    #[test]
    fn address_consists_of_the_brokers_and_topics() {
        let address = |brokers: &str, topic: &str| {
            let text = format!("brokers = [{brokers}]\ntopic = {topic:?}");
            let arguments = decode::<Arguments>(&text).unwrap();
            let address = backend_address(&arguments, &[arguments.route(Signal::Logs).unwrap()]);
            assert_eq!(address.urls.len(), 2);
            address.digest(None)
        };
        let first = address(r#""a", "[::1]:1""#, "logs");
        assert_eq!(first, address(r#""[::1]:1", "a:9092""#, "logs"));
        assert_ne!(first, address(r#""b", "[::1]:1""#, "logs"));
        assert_ne!(first, address(r#""a", "[::1]:1""#, "audit"));
    }

    #[test]
    fn accepts_alloy_arguments() {
        let arguments = decode::<Arguments>("protocol_version = \"2.1.0\"").unwrap();
        let route = arguments.route(Signal::Traces).unwrap();
        assert_eq!(
            (&*route.topic, route.encoding),
            ("otlp_spans", MessageEncoding::Protobuf)
        );
        assert!(arguments.writer().is_ok());

        let old = "protocol_version = \"2.1.0\"\ntopic = \"all\"\nencoding = \"otlp_json\"\n\
                   logs {\ntopic = \"lines\"\nencoding = \"raw\"\n}";
        let old = decode::<Arguments>(old).unwrap();
        let routes = [Signal::Logs, Signal::Metrics].map(|signal| old.route(signal).unwrap());
        assert_eq!(
            (&*routes[0].topic, routes[0].encoding),
            ("lines", MessageEncoding::Raw)
        );
        assert_eq!(
            (&*routes[1].topic, routes[1].encoding),
            ("all", MessageEncoding::Json)
        );

        for (bad, part) in [
            ("brokers = []", "at least one broker"),
            ("metrics {\nencoding = \"raw\"\n}", "otlp_json"),
            ("traces {\nencoding = \"jaeger_json\"\n}", "not supported"),
            ("producer {\ncompression = \"brotli\"\n}", "snappy"),
            ("producer {\nrequired_acks = 2\n}", "must be 0, 1 or -1"),
            (
                "partition_logs_by_trace_id = true\npartition_logs_by_resource_attributes = true",
                "only one",
            ),
            (
                "record_partitioner {\nround_robin = true\nleast_backup = true\n}",
                "only one",
            ),
            (
                "authentication {\nkerberos {\nusername = \"a\"\n}\n}",
                "not supported",
            ),
            (
                "authentication {\nsasl {\nusername = \"a\"\npassword = \"b\"\nmechanism = \"AWS_MSK_IAM_OAUTHBEARER\"\n}\n}",
                "aws_msk",
            ),
        ] {
            let error = decode::<Arguments>(&format!("protocol_version = \"2.1.0\"\n{bad}"));
            let error = error.unwrap_err();
            assert!(error.contains(part), "{bad}: {error}");
        }
    }

    #[test]
    fn waits_for_all_replicas_by_default() {
        for producer in ["", "producer { }"] {
            let text = format!("protocol_version = \"2.1.0\"\n{producer}");
            let arguments = decode::<Arguments>(&text).unwrap();
            assert!(matches!(arguments.producer.acks(), Ok(RequiredAcks::All)));
        }
    }

    #[test]
    fn classifies_broker_errors() {
        let of = |code| classify_error(&KafkaError::new(code, ""), false);
        let large = of(ErrorCode::MessageSizeTooLarge);
        assert!(matches!(large, DeliveryVerdict::TooLarge { .. }));
        let moved = of(ErrorCode::NotLeaderForPartition);
        assert_eq!(moved.retry_cause(), Some(RetryCause::Busy));
        let missing = of(ErrorCode::UnknownTopicOrPartition);
        assert_eq!(missing.retry_cause(), Some(RetryCause::Unanswered));
        let denied = of(ErrorCode::TopicAuthorizationFailed);
        assert_eq!(denied.retry_cause(), Some(RetryCause::Denied));
        let invalid = of(ErrorCode::InvalidRecord);
        assert!(matches!(invalid, DeliveryVerdict::Rejected(_)));
        let timeout = of(ErrorCode::OperationTimedOut);
        assert_eq!(timeout.retry_cause(), Some(RetryCause::Unready));
        let one_of_many = classify_error(
            &KafkaError::new(ErrorCode::TopicAuthorizationFailed, ""),
            true,
        );
        assert_eq!(one_of_many.retry_cause(), Some(RetryCause::Throttled));
    }

    #[test]
    fn warns_about_approximated_settings() {
        let warnings = |text: &str| {
            decode::<Arguments>(&format!("protocol_version = \"2.1.0\"\n{text}"))
                .unwrap()
                .warnings()
        };
        assert_eq!(warnings("tls { }"), []);
        for (text, part) in [
            (
                "record_partitioner {\nleast_backup = true\n}",
                "round_robin",
            ),
            (
                "producer {\ncompression = \"zstd\"\ncompression_params {\nlevel = 19\n}\n}",
                "as 12",
            ),
            ("tls {\nmin_version = \"1.3\"\n}", "TLS version"),
        ] {
            assert!(warnings(text)[0].1.contains(part), "{text}");
        }
    }

    #[test]
    fn insecure_disables_tls_and_warns_about_a_ca() {
        for (ca_file, warning_count) in [("", 0), ("ca.pem", 1)] {
            let text = format!("insecure = true\nca_file = {ca_file:?}");
            let tls = decode::<ClientTlsBlock>(&text).unwrap();
            let authentication = AuthenticationBlock::default();
            let cluster = access(&[], "", &authentication, Some(&tls), IDLE_TIMEOUT).unwrap();
            assert!(cluster.tls.is_none());
            assert_eq!(
                tls_warnings(&authentication, Some(&tls)).len(),
                warning_count
            );
        }
    }

    #[test]
    fn only_amazon_msk_needs_no_password() {
        for (mechanism, is_valid) in [("AWS_MSK_IAM_OAUTHBEARER", true), ("PLAIN", false)] {
            let text =
                format!("sasl {{\nmechanism = {mechanism:?}\naws_msk {{ region = \"a\" }}\n}}");
            assert_eq!(decode::<AuthenticationBlock>(&text).is_ok(), is_valid);
        }
    }
}
