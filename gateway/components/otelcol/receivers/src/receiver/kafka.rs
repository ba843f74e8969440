//! Consumes telemetry from Kafka topics as a member of a consumer group.
//!
//! An offset is committed once all records before it are on disk. An invalid record is skipped,
//! counted and logged, and does not block its partition. A record's headers, and its `kafka.topic`,
//! `kafka.partition` and `kafka.offset`, are available as metadata to
//! `otelcol.processor.attributes` and to exporters.
//!
//! ```alloy
//! otelcol.receiver.kafka "default" {
//!     brokers = ["localhost:9092"]
//!
//!     output {
//!         logs    = [otelcol.exporter.otlphttp.default.input]
//!         metrics = [otelcol.exporter.otlphttp.default.input]
//!         traces  = [otelcol.exporter.otlphttp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlphttp "default" {
//!     client {
//!         endpoint = "http://127.0.0.1:4318"
//!     }
//! }
//! ```

mod encoding;
mod group;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use encoding::RecordEncoding;
use engine::{
    batch::{self, Codec, RefusalKind, Tenant},
    graph::{
        self, ComponentContext, ComponentError, ErrorContext, Health, StateKind, StatePublisher,
        TargetState, TenantRole,
    },
};
use futures::future::{join_all, try_join_all};
use group::{RecordBatchSplitter, RecordGroup};
use kafka::{
    ClusterSettings, IDLE_TIMEOUT, KafkaError, PartitionEnd, PartitionId,
    consumer::{
        self, AssignmentStrategy, ConsumedRecord, ConsumerOptions, FetchLimits, FetchedRecords,
        RecordHandler, TopicSubscription,
    },
};
use kafka_support::{
    blocks::{AuthenticationBlock, MetadataBlock, access, add_default_ports, tls_warnings},
    check_brokers, keep_reading, record_tenant, strategy_warning, wanted,
};
use otelcol_shared::{DebugMetrics, OutputBlock, blocks::ClientTlsBlock};
use protos::{
    Budget, Signal,
    edit::{Encoded, edit},
};
use support::{ArgumentError, ArgumentWarning, identity::ClientIdentity};
use tokio_util::sync::CancellationToken;

use super::admission::{BodyFormat, INVALID, IncomingRequest, RequestAdmission};

/// Bytes of records that are forwarded together.
const BATCH_BYTES: usize = 1 << 20;

/// Estimated memory for the metadata of one record, which counts towards `BATCH_BYTES`.
const METADATA_BYTES: usize = 256;

/// Arguments of `otelcol.receiver.kafka`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Bootstrap brokers, as `host:port`. The default port is 9092. The other brokers are
    /// discovered through them.
    #[attr]
    brokers: Vec<String>,
    /// Kafka protocol version.
    #[attr(
        default = "2.1.0",
        unused = "the protocol version is negotiated with each broker"
    )]
    protocol_version: String,
    /// The client ID, which brokers use in logs and for quotas.
    #[attr(default = "otel-collector")]
    client_id: String,
    /// How long a connection may be idle before it is no longer reused.
    #[attr(default = "9m")]
    conn_idle_timeout: Duration,
    /// The message encoding.
    #[attr(
        default,
        unused = "set encoding in the logs, metrics and traces blocks instead"
    )]
    encoding: String,
    /// The consumer group. Its members share the partitions.
    #[attr(default = "otel-collector")]
    group_id: String,
    /// The ID for static group membership, which avoids a rebalance when the process restarts.
    #[attr(default)]
    group_instance_id: String,
    /// Partition assignment strategies, in order of preference: `range`, `roundrobin`, or
    /// `cooperative-sticky` alone. `sticky` alone is treated as `cooperative-sticky`.
    #[attr(default)]
    group_rebalance_strategies: Vec<String>,
    /// A single partition assignment strategy. The default is `range`.
    #[attr(default)]
    group_rebalance_strategy: String,
    /// How often to send a heartbeat to the group coordinator.
    #[attr(default = "3s")]
    heartbeat_interval: Duration,
    /// Where to start in a partition that has no committed offset: `latest` or `earliest`.
    #[attr(default = "latest")]
    initial_offset: String,
    /// Maximum bytes per fetch response, up to 64 MiB. 0 means 64 MiB.
    #[attr(default = 1048576)]
    max_fetch_size: i32,
    /// How long a broker waits for `min_fetch_size`.
    #[attr(default = "250ms")]
    max_fetch_wait: Duration,
    /// Maximum bytes per partition in a fetch response.
    #[attr(default = 1048576)]
    max_partition_fetch_size: i32,
    /// Minimum bytes that a broker collects before it responds to a fetch.
    #[attr(default = 1)]
    min_fetch_size: i32,
    /// The rack of this client, for fetching from the closest replica.
    #[attr(default)]
    rack_id: String,
    /// Has no effect.
    #[attr(default = false, unused = "broker names are resolved when connecting")]
    resolve_canonical_bootstrap_servers_only: bool,
    /// How long the group waits for a heartbeat before it removes this member.
    #[attr(default = "10s")]
    session_timeout: Duration,
    /// The record header that names the tenant. Each tenant has its own queues. If empty, records
    /// have no tenant. The default is `X-Scope-OrgID`, but without a `tenancy` block that default
    /// only separates queues, named `(local)NAME`, and is not sent to backends. Specific to Corten.
    #[attr]
    tenant_header: Option<String>,
    /// The topic for signals whose own block sets none.
    #[attr(default)]
    topic: String,
    /// Whether to detect log truncation with leader epochs.
    #[attr(
        default = true,
        unused = "leader epochs are used if the broker supports them"
    )]
    use_leader_epoch: bool,
    /// How to authenticate to the brokers.
    #[block(default)]
    authentication: AuthenticationBlock,
    /// How often offsets are committed.
    #[block]
    autocommit: Option<AutocommitBlock>,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
    /// How refused records are retried.
    #[block]
    error_backoff: Option<ErrorBackoff>,
    /// Copies record headers to resource attributes.
    #[block]
    header_extraction: Option<HeaderExtraction>,
    /// The topics to read logs from.
    #[block(default)]
    logs: TopicsBlock,
    /// When a record is marked as consumed.
    #[block]
    message_marking: Option<MessageMarking>,
    /// How topic metadata is fetched.
    #[block]
    metadata: Option<MetadataBlock>,
    /// The topics to read metrics from.
    #[block(default)]
    metrics: TopicsBlock,
    /// Where to send the data. The topics of a signal without consumers are not read.
    #[block]
    output: OutputBlock,
    /// TLS settings. Without this block, connections are not encrypted.
    #[block]
    tls: Option<ClientTlsBlock>,
    /// The topics to read traces from.
    #[block(default)]
    traces: TopicsBlock,
}

/// The topics of one signal.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct TopicsBlock {
    /// The message encoding: `otlp_proto` or `otlp_json`. Traces also support `jaeger_proto`,
    /// `zipkin_proto`, `zipkin_json` and `zipkin_thrift`. Logs also support `raw`, `json`, and
    /// `text` with an optional character set, as in `text_shift_jis`. With `key_value`, which is
    /// specific to Corten, the body is a map with the `key` and the `value`, each a string or null.
    #[attr(default = "otlp_proto")]
    encoding: String,
    /// Regular expressions for topics to skip even though a pattern in `topics` matches them.
    #[attr(default)]
    exclude_topics: Vec<String>,
    /// A single topic, instead of `topics`.
    #[attr(default)]
    topic: String,
    /// The topics to read; by default `otlp_logs`, `otlp_metrics` or `otlp_spans`. A name that
    /// starts with `^` is a regular expression.
    #[attr(default)]
    topics: Vec<String>,
}

/// How often offsets are committed.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct AutocommitBlock {
    /// Whether offsets are committed automatically.
    #[attr(
        default = true,
        unused = "offsets are always committed, and only for records that are on disk"
    )]
    enable: bool,
    /// The interval between commits.
    #[attr(default = "1s")]
    interval: Duration,
}

/// How refused records are retried.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct ErrorBackoff {
    /// Whether refused records are retried.
    #[attr(
        default = false,
        unused = "records are always retried until they are accepted"
    )]
    enabled: bool,
    /// The delay before the first retry.
    #[attr(
        default = "0s",
        unused = "the component that refuses the records sets the retry delay"
    )]
    initial_interval: Duration,
    /// How long to retry before records are dropped.
    #[attr(default = "0s", unused = "records are retried without a time limit")]
    max_elapsed_time: Duration,
    /// The maximum delay between retries.
    #[attr(
        default = "0s",
        unused = "the component that refuses the records sets the retry delay"
    )]
    max_interval: Duration,
    /// The factor by which the delay grows.
    #[attr(
        default = 0.0,
        unused = "the component that refuses the records sets the retry delay"
    )]
    multiplier: f64,
    /// The jitter applied to the delay.
    #[attr(
        default = 0.0,
        unused = "the component that refuses the records sets the retry delay"
    )]
    randomization_factor: f64,
}

/// Copies record headers to resource attributes.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct HeaderExtraction {
    /// Whether to copy headers.
    #[attr(default = false)]
    extract_headers: bool,
    /// The headers to copy. Each becomes the resource attribute `kafka.header.NAME`.
    #[attr(default)]
    headers: Vec<String>,
}

/// When a record is marked as consumed.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct MessageMarking {
    /// Whether a record is marked only after it has been forwarded.
    #[attr(
        default = true,
        unused = "a record is marked as consumed when it is on disk"
    )]
    after_execution: bool,
    /// Whether a refused record is marked too.
    #[attr(
        default = false,
        unused = "invalid records are skipped, and all others are retried until they are accepted"
    )]
    include_unsuccessful: bool,
}

/// Each signal, with its block name and default topic.
const SIGNALS: [(Signal, &str, &str); 3] = [
    (Signal::Logs, "logs", "otlp_logs"),
    (Signal::Metrics, "metrics", "otlp_metrics"),
    (Signal::Traces, "traces", "otlp_spans"),
];

impl TopicsBlock {
    fn wanted(&self, default_topic: &str) -> Result<TopicSubscription, String> {
        let topics = match (self.topic.as_str(), &self.topics[..]) {
            ("", []) => vec![default_topic.to_owned()],
            ("", topics) => topics.to_vec(),
            (topic, _) => vec![topic.to_owned()],
        };
        let wanted = wanted(&topics).map_err(|why| format!("topics {why}"))?;
        // As in Alloy, exclusions only apply to patterns.
        if wanted.names.is_some() || self.exclude_topics.is_empty() {
            return Ok(wanted);
        }
        // An empty pattern, as from an unset variable, would exclude every topic.
        let patterns = self
            .exclude_topics
            .iter()
            .filter(|pattern| !pattern.is_empty());
        let patterns = patterns.map(|pattern| {
            let compiled = engine::relabel::search(pattern);
            compiled.map_err(|why| format!("exclude_topics {pattern:?}: {why}"))
        });
        let patterns = patterns.collect::<Result<Vec<_>, _>>()?;
        let matches = wanted.matches;
        Ok(TopicSubscription {
            names: None,
            matches: Arc::new(move |name| {
                matches(name) && !patterns.iter().any(|pattern| pattern.is_match(name))
            }),
        })
    }
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        check_brokers(&add_default_ports(&self.brokers))
            .map_err(|why| ArgumentError::new("brokers", why))?;
        if !self.group_rebalance_strategy.is_empty() && !self.group_rebalance_strategies.is_empty()
        {
            let why = "and group_rebalance_strategies are both set; use only \
                 group_rebalance_strategies";
            return Err(ArgumentError::new("group_rebalance_strategy", why));
        }
        let strategies = self.strategies();
        strategies.map_err(|why| ArgumentError::new("group_rebalance_strategies", why))?;
        self.initial()
            .map_err(|why| ArgumentError::new("initial_offset", why))?;
        if self.heartbeat_interval.is_zero() || self.heartbeat_interval >= self.session_timeout {
            let why = "must be greater than zero and below session_timeout";
            return Err(ArgumentError::new("heartbeat_interval", why));
        }
        for (signal, name, default_topic) in SIGNALS {
            let block = self.block(signal);
            let wanted = block.wanted(self.default_topic(default_topic));
            wanted.map_err(|why| ArgumentError::new(name, why))?;
            RecordEncoding::named(signal, &block.encoding)
                .map_err(|why| ArgumentError::new(name, why))?;
        }
        Ok(())
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        let mut warnings = tls_warnings(&self.authentication, self.tls.as_ref());
        let argument = if self.group_rebalance_strategies.is_empty() {
            "group_rebalance_strategy"
        } else {
            "group_rebalance_strategies"
        };
        if let Ok(strategies) = self.strategies() {
            warnings.extend(strategy_warning(argument, &strategies));
        }
        warnings
    }

    fn block(&self, signal: Signal) -> &TopicsBlock {
        match signal {
            Signal::Logs => &self.logs,
            Signal::Metrics => &self.metrics,
            Signal::Traces => &self.traces,
        }
    }

    /// Returns the topic for a signal whose block sets none.
    fn default_topic<'a>(&'a self, default_topic: &'a str) -> &'a str {
        match self.topic.as_str() {
            "" => default_topic,
            topic => topic,
        }
    }

    fn strategies(&self) -> Result<Vec<AssignmentStrategy>, String> {
        let one = std::slice::from_ref(&self.group_rebalance_strategy);
        let names = match (
            &self.group_rebalance_strategies[..],
            &*self.group_rebalance_strategy,
        ) {
            ([], "") => return Ok(vec![AssignmentStrategy::Range]),
            ([], _) => one,
            (several, _) => several,
        };
        let strategies = names.iter().map(|name| {
            AssignmentStrategy::named(name).ok_or_else(|| {
                let known = "\"range\", \"roundrobin\", \"sticky\" or \"cooperative-sticky\"";
                format!("unknown strategy {name:?}: expected {known}")
            })
        });
        strategies.collect()
    }

    fn initial(&self) -> Result<PartitionEnd, String> {
        match self.initial_offset.as_str() {
            "latest" => Ok(PartitionEnd::Latest),
            "earliest" => Ok(PartitionEnd::Earliest),
            other => Err(format!(
                "invalid value {other:?}: expected \"latest\" or \"earliest\""
            )),
        }
    }

    fn access(&self) -> Result<ClusterSettings, ComponentError> {
        access(
            &add_default_ports(&self.brokers),
            &self.client_id,
            &self.authentication,
            self.tls.as_ref(),
            match self.conn_idle_timeout {
                Duration::ZERO => IDLE_TIMEOUT,
                idle => idle,
            },
        )
    }

    fn options(
        &self,
        signal: Signal,
        name: &str,
        default_topic: &str,
    ) -> Result<ConsumerOptions, String> {
        let instance = self.group_instance_id.as_str();
        let interval = self.autocommit.as_ref().map(|commit| commit.interval);
        let interval = interval.filter(|interval| !interval.is_zero());

        Ok(ConsumerOptions {
            group: self.group_id.clone(),
            // Each signal is a separate group member, and members with the same instance ID would
            // fence each other.
            instance: (!instance.is_empty()).then(|| format!("{instance}-{name}")),
            wanted: self
                .block(signal)
                .wanted(self.default_topic(default_topic))?,
            strategies: self.strategies()?,
            session_timeout: self.session_timeout,
            heartbeat_interval: self.heartbeat_interval,
            rebalance_timeout: Duration::from_secs(60),
            commit_interval: interval.unwrap_or(Duration::from_secs(1)),
            initial: self.initial()?,
            fetch: FetchLimits {
                bytes_min: self.min_fetch_size,
                wait_max: self.max_fetch_wait,
                bytes_max: match self.max_fetch_size {
                    ..=0 => i32::MAX,
                    bytes => bytes,
                },
                partition_bytes_max: self.max_partition_fetch_size,
                rack: self.rack_id.clone(),
            },
        })
    }
}

/// Runs one group member for each signal that has consumers.
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        // Load the certificates now, so that an invalid one fails the reload.
        arguments.access()?;
        Ok(Self { arguments, ctx })
    }

    fn tenant_role(arguments: &Arguments) -> TenantRole {
        match &arguments.tenant_header {
            Some(name) => TenantRole::of_receiver(!name.is_empty()),
            None => TenantRole::ImplicitRecordHeader,
        }
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let read = || {
            let component = self.clone();
            let stop = stop.clone();
            async move { component.read(&stop).await }
        };
        keep_reading(&self.ctx, &stop, read).await;
        Ok(())
    }
}

impl Component {
    /// Consumes all signals until one of them fails.
    async fn read(&self, stop: &CancellationToken) -> Result<(), ComponentError> {
        let cluster = self.arguments.access()?;
        let admission = Arc::new(RequestAdmission::new(&self.ctx, &self.arguments.output));
        let all = stop.child_token();
        let members = SIGNALS.into_iter();
        let members =
            members.filter(|(signal, ..)| !admission.outputs.for_signal(*signal).is_empty());
        let members = members.map(|(signal, name, default_topic)| {
            let component = self;
            let cluster = &cluster;
            let all = &all;
            let admission = admission.clone();
            async move {
                let mut options = component.arguments.options(signal, name, default_topic)?;
                options
                    .fetch
                    .fit_budget(admission.memory.plan().kafka_fetch);
                let intake = RecordForwarder::new(component, signal, admission, all.clone())?;
                let ended = consumer::run(cluster, &options, &intake, all).await;
                ended.context(name)
            }
        });
        let ended = try_join_all(members).await;
        all.cancel();
        ended?;
        stop.cancelled().await;
        Ok(())
    }
}

/// Converts records to OTLP requests and forwards them.
struct RecordForwarder {
    topic_states: StatePublisher,
    signal: Signal,
    encoding: RecordEncoding,
    /// The headers to copy to resource attributes.
    headers: Vec<String>,
    tenant_header: Option<String>,
    admission: Arc<RequestAdmission>,
    ctx: ComponentContext,
    stop: CancellationToken,
    /// Whether an invalid record has been logged.
    has_warned: AtomicBool,
    /// The size of the translated records that are being forwarded, for all partitions.
    forwarding_bytes: AtomicUsize,
    forwarding_waiters: batch::MemoryWaiters,
}

impl RecordForwarder {
    fn new(
        component: &Component,
        signal: Signal,
        admission: Arc<RequestAdmission>,
        stop: CancellationToken,
    ) -> Result<Self, ComponentError> {
        let arguments = &component.arguments;
        let headers = arguments.header_extraction.as_ref();
        let headers = headers.filter(|extraction| extraction.extract_headers);
        Ok(Self {
            signal,
            encoding: RecordEncoding::named(signal, &arguments.block(signal).encoding)?,
            headers: headers.map_or_else(Vec::new, |extraction| extraction.headers.clone()),
            tenant_header: arguments.tenant_header.clone(),
            admission,
            ctx: component.ctx.clone(),
            topic_states: component.ctx.states().publisher(),
            stop,
            has_warned: AtomicBool::new(false),
            forwarding_bytes: AtomicUsize::new(0),
            forwarding_waiters: batch::MemoryWaiters::default(),
        })
    }

    /// Translates a record to a valid OTLP request, and returns it with its number of items. Waits
    /// for memory if necessary.
    async fn translate(
        &self,
        tenant: &Tenant,
        record: &ConsumedRecord,
    ) -> Result<(Vec<u8>, u64), batch::Refusal> {
        let time = record.timestamp.saturating_mul(1_000_000);
        let translated = loop {
            let reservation = self.admission.new_reservation(tenant);
            match self.encoding.request(
                self.signal,
                record.key.as_deref(),
                record.value.as_deref(),
                time,
                reservation,
            ) {
                Err(refusal) if refusal.is_retryable() => {
                    tokio::time::sleep(batch::Refusal::RETRY_AFTER).await
                }
                result => break result?,
            }
        };
        let budget = Budget::for_bodies(translated.body.len() as u64);
        let accepted = protos::accept(self.signal, &translated.body, &budget)
            .map_err(|error| batch::Refusal::malformed(error.to_string()))?;
        self.check_header_copies(record, accepted.counts.resources)?;
        let invalid = translated.dropped + accepted.rejected;
        self.admission
            .intake
            .refused(self.signal, tenant, INVALID, invalid);
        Ok((
            accepted.body.unwrap_or(translated.body),
            accepted.counts.items,
        ))
    }

    /// Refuses a record whose extracted headers are too large to copy to each of its resources.
    fn check_header_copies(
        &self,
        record: &ConsumedRecord,
        resources: u32,
    ) -> Result<(), batch::Refusal> {
        let extracted = select_headers(record, &self.headers);
        let sizes =
            extracted.map(|(name, value)| name.len() + String::from_utf8_lossy(value).len());
        let bytes = sizes.sum::<usize>() as u64 * u64::from(resources);
        let bytes_max = self.admission.memory.plan().kafka_headers;
        if bytes <= bytes_max {
            return Ok(());
        }
        let message = format!(
            "copying the record's headers to its {resources} resources needs more than \
             {bytes_max} bytes: extract fewer headers, or {}",
            batch::MemoryBudget::RAISE_REQUEST_MAX
        );
        Err(batch::Refusal::invalid("too_large", message))
    }

    /// Returns the request for a record and its number of items, or `None` if the record is invalid
    /// or empty.
    async fn request(
        &self,
        tenant: &Tenant,
        partition: &PartitionId,
        record: &ConsumedRecord,
    ) -> Option<(Vec<u8>, u64)> {
        let (mut request, items) = match self.translate(tenant, record).await {
            Ok((_, 0)) => return None,
            Ok(translated) => translated,
            Err(refusal) => {
                if !self.has_warned.swap(true, Ordering::Relaxed) {
                    tracing::warn!(
                        component = %self.ctx.id(),
                        topic = &*partition.topic,
                        partition = partition.number,
                        offset = record.offset,
                        "skipping an invalid record; further ones are counted but not logged: \
                         {refusal}"
                    );
                }
                self.admission.refuse(self.signal, tenant, refusal);
                return None;
            }
        };

        let headers = select_headers(record, &self.headers);
        let headers = headers.map(|(name, value)| {
            let value = String::from_utf8_lossy(value);
            (format!("kafka.header.{name}"), Encoded::from(&*value))
        });
        let headers: Vec<(String, Encoded<'static>)> = headers.collect();
        if !headers.is_empty() {
            let edited = edit(self.signal, &request, |resource| {
                resource.attributes(|list| {
                    for (name, value) in &headers {
                        list.set(name, value.lend());
                    }
                });
            });
            request = edited.unwrap_or(request);
        }
        Some((request, items))
    }

    /// Retries a group of records until it is accepted or permanently refused.
    async fn forward(&self, tenant: Tenant, group: RecordGroup) {
        let body = bytes::Bytes::from(group.body);
        let consumer = RecordBatchSplitter {
            parts: group.parts,
            next: self.admission.guarded.clone(),
        };

        while !self.stop.is_cancelled() {
            let incoming = IncomingRequest {
                signal: self.signal.into(),
                sender: ClientIdentity {
                    tenant: tenant.clone(),
                    ..ClientIdentity::default()
                },
                codec: Codec::Identity,
                body: body.clone(),
                format: BodyFormat::Protobuf,
                plain_max: u64::MAX,
                reservation: self.admission.new_reservation(&tenant),
            };
            let pause = match self.admission.admit_to(&consumer, incoming).await {
                Ok(_) => return,
                Err(refusal) => match refusal.kind {
                    RefusalKind::Unavailable { retry_after }
                    | RefusalKind::Throttled { retry_after } => retry_after,
                    _ => {
                        tracing::error!("dropping records after a permanent error: {refusal}");
                        return;
                    }
                },
            };
            let pause = pause.max(Duration::from_millis(100));
            let _ = tokio::time::timeout(pause, self.stop.cancelled()).await;
        }

        // The records were not accepted. Returning would commit their offsets.
        std::future::pending::<()>().await;
    }

    /// Forwards the groups concurrently, so that they can share an fsync.
    async fn forward_all(&self, groups: BTreeMap<Tenant, RecordGroup>) {
        let bytes = groups.values().map(|group| group.body.len()).sum();
        self.forwarding_bytes.fetch_add(bytes, Ordering::Relaxed);
        let groups = groups.into_iter();
        join_all(groups.map(|(tenant, group)| self.forward(tenant, group))).await;
        self.forwarding_bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.forwarding_waiters.wake();
    }

    /// Records can expand, so the partitions that run concurrently share a limit on translated bytes.
    async fn until_below_limit(&self) {
        let bytes_max = self.admission.memory.plan().kafka_records;
        let is_below = || self.forwarding_bytes.load(Ordering::Relaxed) as u64 <= bytes_max;
        self.forwarding_waiters.wait(0, is_below).await;
    }
}

/// Returns the first header with each of the names.
fn select_headers<'a>(
    record: &'a ConsumedRecord,
    names: &'a [String],
) -> impl Iterator<Item = &'a (String, bytes::Bytes)> {
    names
        .iter()
        .filter_map(|wanted| record.headers.iter().find(|(name, _)| name == wanted))
}

impl RecordHandler for RecordForwarder {
    fn assigned(&self, member: &str, partitions: &[PartitionId]) {
        let signal = self.signal;
        let partitions = partitions.len();
        tracing::info!(%signal, partitions, member, "joined the consumer group");
        let health = Health::healthy("consuming as a member of the group");
        self.ctx.report(health);
    }

    fn missing_topics(&self, message: Option<String>) {
        let state = message.map(|message| TargetState::new("topics", StateKind::NoMatch, message));
        self.topic_states.replace(Vec::from_iter(state));
    }

    fn failed(&self, error: &KafkaError) {
        self.ctx.report(Health::unhealthy(error.to_string()));
    }

    fn tenant_header(&self) -> &str {
        self.tenant_header.as_deref().unwrap_or("X-Scope-OrgID")
    }

    async fn handle_records(&self, read: Vec<(PartitionId, FetchedRecords)>) {
        let mut groups = BTreeMap::<Tenant, RecordGroup>::new();
        let mut bytes = 0;
        for (partition, read) in &read {
            for record in &read.records {
                self.until_below_limit().await;
                let mut tenant = record_tenant(record, self.tenant_header());
                if self.tenant_header.is_none() && !self.ctx.services().tenants().has_policy() {
                    tenant = tenant.to_local();
                }
                let Some((request, items)) = self.request(&tenant, partition, record).await else {
                    continue;
                };
                let metadata = group::record_metadata(partition, record);
                groups
                    .entry(tenant)
                    .or_default()
                    .push(&request, items, metadata);
                bytes += request.len() + METADATA_BYTES;
                if bytes >= BATCH_BYTES {
                    self.forward_all(std::mem::take(&mut groups)).await;
                    bytes = 0;
                }
            }
        }
        self.forward_all(groups).await;
    }
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    const BASE_CONFIG: &str = "brokers = [\"a:9092\"]\nprotocol_version = \"2.1.0\"\noutput { }\n";

    #[test]
    fn arguments_match_alloy() {
        let arguments = decode::<Arguments>(BASE_CONFIG).unwrap();
        let options = arguments.options(Signal::Traces, "traces", "otlp_spans");
        let options = options.unwrap();
        assert_eq!(options.wanted.names, Some(vec!["otlp_spans".to_owned()]));
        assert_eq!(
            (options.initial, options.instance),
            (PartitionEnd::Latest, None)
        );

        let shared = format!("{BASE_CONFIG}topic = \"all\"\nlogs {{\ntopics = [\"mine\"]\n}}");
        let shared = decode::<Arguments>(&shared).unwrap();
        for (signal, name, topic) in [
            (Signal::Logs, "logs", "mine"),
            (Signal::Traces, "traces", "all"),
        ] {
            let wanted = shared.options(signal, name, "usual").unwrap().wanted;
            assert_eq!(wanted.names, Some(vec![topic.to_owned()]));
        }

        for (bad, part) in [
            ("initial_offset = \"first\"", "earliest"),
            ("group_rebalance_strategy = \"fair\"", "roundrobin"),
            (
                "group_rebalance_strategy = \"range\"\ngroup_rebalance_strategies = [\"range\"]",
                "both set",
            ),
            ("session_timeout = \"3s\"", "below session_timeout"),
            ("metrics {\nencoding = \"text\"\n}", "otlp_json"),
            ("logs {\ntopics = [\"^(\"]\n}", "^("),
        ] {
            let error = decode::<Arguments>(&format!("{BASE_CONFIG}{bad}")).unwrap_err();
            assert!(error.contains(part), "{bad}: {error}");
        }
    }

    #[test]
    fn exclude_topics_filters_pattern_matches() {
        let block = TopicsBlock {
            topics: vec!["^log-.*".to_owned()],
            exclude_topics: vec!["^log-test".to_owned(), String::new()],
            ..TopicsBlock::default()
        };
        let wanted = block.wanted("otlp_logs").unwrap();
        let found = ["log-a", "log-test-b", "a"].map(|name| (wanted.matches)(name));
        assert_eq!(found, [true, false, false]);
    }

    #[test]
    fn first_value_of_a_repeated_header_is_extracted() {
        let headers = [("other", "a"), ("team", "b"), ("team", "c")];
        let record = ConsumedRecord {
            headers: headers
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value.into()))
                .collect(),
            ..ConsumedRecord::default()
        };

        let names = ["team".to_owned(), "absent".to_owned()];
        let selected: Vec<_> = select_headers(&record, &names).collect();
        assert_eq!(selected, [&record.headers[1]]);
    }
}
