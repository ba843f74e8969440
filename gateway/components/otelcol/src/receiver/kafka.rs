//! Reads telemetry out of topics of Kafka, as a member of a consumer group.
//!
//! ```alloy
//! otelcol.receiver.kafka "default" {
//!     brokers          = ["localhost:9092"]
//!     protocol_version = "2.1.0"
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
//!
//! The group hears of an offset when all records before it are on disk. One that cannot be read is passed by, counted
//! and named in the log, and holds nobody up. A record's headers, and its `kafka.topic`, `kafka.partition`
//! and `kafka.offset`, are available as metadata to `otelcol.processor.attributes` and to exporters.

mod encoding;
mod group;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use common::kafka::{Access, IDLE_TIMEOUT, check_brokers, keep_reading, wanted};
use encoding::Encoding;
use engine::{
    batch::{self, Codec, RefusalKind, Tenant},
    graph::{self, ComponentContext, Health},
};
use futures::future::{join_all, try_join_all};
use group::{PerRecord, RecordGroup};
use kafka::{
    balance::Strategy,
    cluster::{End, Partition},
    consumer::{self, Fetch, Options, Reader, Wanted},
    records::{Read, Record},
};
use protos::{
    Budget, Signal,
    edit::{Encoded, edit},
};
use tokio_util::sync::CancellationToken;

use super::{
    super::{
        DebugMetrics, Output,
        exporter::blocks::ClientTlsBlock,
        kafka::{Authentication, Metadata, access},
    },
    admission::{Admission, Arrival, Form, INVALID},
    identity::Sender,
};

/// Bytes of records that are handed on together.
const BATCH_BYTES: usize = 1 << 20;

/// Estimated memory for the metadata of one record, which counts towards `BATCH_BYTES`.
const METADATA_BYTES: usize = 256;

/// Which topics are read, and where their records go.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Brokers that are asked first, `host:port`; the others are found by them.
    #[attr]
    brokers: Vec<String>,
    /// Needs no setting, but must be there: what is spoken is agreed on with each broker.
    #[attr]
    protocol_version: String,
    /// What we call ourselves, for the brokers' logs and quotas.
    #[attr(default = "otel-collector")]
    client_id: String,
    /// After which silence a connection is not used again.
    #[attr(default = "9m")]
    conn_idle_timeout: Duration,
    /// How messages are written.
    #[attr(
        default,
        unused = "set encoding in the blocks logs, metrics and traces"
    )]
    encoding: String,
    /// The group. Who reads in the same one shares the partitions.
    #[attr(default = "otel-collector")]
    group_id: String,
    /// A name in the group that stays over restarts, so that it waits for us instead of sharing out anew.
    #[attr(default)]
    group_instance_id: String,
    /// Ways to share partitions out, the best first: `range`, `roundrobin`, `sticky`, `cooperative-sticky`.
    #[attr(default)]
    group_rebalance_strategies: Vec<String>,
    /// The one way; `range`, if nothing is set.
    #[attr(default)]
    group_rebalance_strategy: String,
    /// How often the group hears that we are there.
    #[attr(default = "3s")]
    heartbeat_interval: Duration,
    /// Where to begin in a partition of which the group knows nothing: `latest` or `earliest`.
    #[attr(default = "latest")]
    initial_offset: String,
    /// The most bytes that a broker gives at once; 0 is no bound.
    #[attr(default = 1048576)]
    max_fetch_size: i32,
    /// How long a broker waits for `min_fetch_size`.
    #[attr(default = "250ms")]
    max_fetch_wait: Duration,
    /// The most bytes of each partition among them.
    #[attr(default = 1048576)]
    max_partition_fetch_size: i32,
    /// Bytes for which a broker waits.
    #[attr(default = 1)]
    min_fetch_size: i32,
    /// Where we stand: a broker nearby may have the same.
    #[attr(default)]
    rack_id: String,
    /// Has no effect.
    #[attr(
        default = false,
        unused = "names of brokers are looked up when they are connected to"
    )]
    resolve_canonical_bootstrap_servers_only: bool,
    /// After which silence the group takes us for gone.
    #[attr(default = "10s")]
    session_timeout: Duration,
    /// The record header that names the tenant. Each tenant has its own queues. If empty, records have no tenant.
    /// Specific to Corten.
    #[attr(default = "X-Scope-OrgID")]
    tenant_header: String,
    /// The topic of each signal for which its own block names none.
    #[attr(default)]
    topic: String,
    /// Needs no setting: a log that was cut off is noticed by its offsets, also where brokers know no epochs.
    #[attr(default = true)]
    use_leader_epoch: bool,
    /// How brokers know who we are.
    #[block(default)]
    authentication: Authentication,
    /// How often the group hears how far we are.
    #[block]
    autocommit: Option<Autocommit>,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
    /// What happens to records that are not taken.
    #[block]
    error_backoff: Option<ErrorBackoff>,
    /// Headers of records that become attributes.
    #[block]
    header_extraction: Option<HeaderExtraction>,
    /// Topics with logs.
    #[block(default)]
    logs: TopicsBlock,
    /// When a record counts as read.
    #[block]
    message_marking: Option<MessageMarking>,
    /// How it is found out which topics there are.
    #[block]
    metadata: Option<Metadata>,
    /// Topics with metrics.
    #[block(default)]
    metrics: TopicsBlock,
    /// Where records go. Topics of a signal for which there is nobody are not read.
    #[block]
    output: Output,
    /// Encryption. Without it there is none.
    #[block]
    tls: Option<ClientTlsBlock>,
    /// Topics with traces.
    #[block(default)]
    traces: TopicsBlock,
}

/// Topics with telemetry of a signal.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct TopicsBlock {
    /// How messages are written: `otlp_proto` or `otlp_json`; for traces also `jaeger_proto`, `zipkin_proto`,
    /// `zipkin_json` and `zipkin_thrift`; for logs `raw`, `text`, which may name an encoding as in `text_shift_jis`,
    /// and `json`.
    #[attr(default = "otlp_proto")]
    encoding: String,
    /// Patterns of topics that are not read, though one of `topics` matches them.
    #[attr(default)]
    exclude_topics: Vec<String>,
    /// The one topic, instead of `topics`.
    #[attr(default)]
    topic: String,
    /// The topics: `otlp_logs`, `otlp_metrics` or `otlp_spans`, if none is set. One that begins with `^` is a pattern.
    #[attr(default)]
    topics: Vec<String>,
}

/// How often the group hears how far we are.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Autocommit {
    /// Whether it does so by itself.
    #[attr(
        default = true,
        unused = "the group always hears how far is on disk, and never more"
    )]
    enable: bool,
    /// How often.
    #[attr(default = "1s")]
    interval: Duration,
}

/// What happens to records that are not taken.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct ErrorBackoff {
    /// Whether they are tried again.
    #[attr(
        default = false,
        unused = "records are offered again until they are taken"
    )]
    enabled: bool,
    /// The first pause.
    #[attr(default = "0s", unused = "whoever does not take them says when")]
    initial_interval: Duration,
    /// When they are given up.
    #[attr(default = "0s", unused = "they are never dropped")]
    max_elapsed_time: Duration,
    /// The longest pause.
    #[attr(default = "0s", unused = "whoever does not take them says when")]
    max_interval: Duration,
    /// By how much pauses grow.
    #[attr(default = 0.0, unused = "whoever does not take them says when")]
    multiplier: f64,
    /// By how much they differ.
    #[attr(default = 0.0, unused = "whoever does not take them says when")]
    randomization_factor: f64,
}

/// Headers of records that become attributes.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct HeaderExtraction {
    /// Whether they do.
    #[attr(default = false)]
    extract_headers: bool,
    /// Which ones. Each becomes the attribute `kafka.header.NAME` of the resource.
    #[attr(default)]
    headers: Vec<String>,
}

/// When a record counts as read.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct MessageMarking {
    /// Whether that is when it was handed on.
    #[attr(default = true, unused = "a record counts as read when it is on disk")]
    after_execution: bool,
    /// Whether one counts that was not taken.
    #[attr(
        default = false,
        unused = "records that cannot be read are skipped, and others are offered until they are taken"
    )]
    include_unsuccessful: bool,
}

type Wrong = (&'static str, String);

/// All signals, with the topics that they have where nothing is said.
const SIGNALS: [(Signal, &str, &str); 3] = [
    (Signal::Logs, "logs", "otlp_logs"),
    (Signal::Metrics, "metrics", "otlp_metrics"),
    (Signal::Traces, "traces", "otlp_spans"),
];

impl TopicsBlock {
    fn wanted(&self, usual: &str) -> Result<Wanted, String> {
        let topics = match (self.topic.as_str(), &self.topics[..]) {
            ("", []) => vec![usual.to_owned()],
            ("", topics) => topics.to_vec(),
            (topic, _) => vec![topic.to_owned()],
        };
        let wanted = wanted(&topics).map_err(|why| format!("topics {why}"))?;
        // Without a pattern nothing is to be left out, as in Alloy.
        if wanted.names.is_some() || self.exclude_topics.is_empty() {
            return Ok(wanted);
        }
        let patterns = self.exclude_topics.iter().map(|pattern| {
            let compiled = engine::relabel::search(pattern);
            compiled.map_err(|why| format!("exclude_topics {pattern:?}: {why}"))
        });
        let patterns = patterns.collect::<Result<Vec<_>, _>>()?;
        let matches = wanted.matches;
        Ok(Wanted {
            names: None,
            matches: Arc::new(move |name| {
                matches(name) && !patterns.iter().any(|pattern| pattern.is_match(name))
            }),
        })
    }
}

impl Arguments {
    fn check(&self) -> Result<(), Wrong> {
        check_brokers(&self.brokers).map_err(|why| ("brokers", why))?;
        if !self.group_rebalance_strategy.is_empty() && !self.group_rebalance_strategies.is_empty()
        {
            let why = "and group_rebalance_strategies are both set, keep the latter";
            return Err(("group_rebalance_strategy", why.to_owned()));
        }
        let strategies = self.strategies();
        strategies.map_err(|why| ("group_rebalance_strategies", why))?;
        self.initial().map_err(|why| ("initial_offset", why))?;
        if self.heartbeat_interval.is_zero() || self.heartbeat_interval >= self.session_timeout {
            let why = "must be above zero and below session_timeout";
            return Err(("heartbeat_interval", why.to_owned()));
        }
        for (signal, name, usual) in SIGNALS {
            let block = self.block(signal);
            let wanted = block.wanted(self.usual(usual));
            wanted.map_err(|why| (name, why))?;
            Encoding::named(signal, &block.encoding).map_err(|why| (name, why))?;
        }
        Ok(())
    }

    fn block(&self, signal: Signal) -> &TopicsBlock {
        match signal {
            Signal::Logs => &self.logs,
            Signal::Metrics => &self.metrics,
            Signal::Traces => &self.traces,
        }
    }

    /// The topic of a signal whose block names none.
    fn usual<'a>(&'a self, usual: &'a str) -> &'a str {
        match self.topic.as_str() {
            "" => usual,
            topic => topic,
        }
    }

    fn strategies(&self) -> Result<Vec<Strategy>, String> {
        let one = std::slice::from_ref(&self.group_rebalance_strategy);
        let names = match (
            &self.group_rebalance_strategies[..],
            &*self.group_rebalance_strategy,
        ) {
            ([], "") => return Ok(vec![Strategy::Range]),
            ([], _) => one,
            (several, _) => several,
        };
        let strategies = names.iter().map(|name| {
            Strategy::named(name).ok_or_else(|| {
                let known = "\"range\", \"roundrobin\", \"sticky\" or \"cooperative-sticky\"";
                format!("{name:?} is none: use {known}")
            })
        });
        strategies.collect()
    }

    fn initial(&self) -> Result<End, String> {
        match self.initial_offset.as_str() {
            "latest" => Ok(End::Latest),
            "earliest" => Ok(End::Earliest),
            other => Err(format!("{other:?} is neither \"latest\" nor \"earliest\"")),
        }
    }

    fn access(&self) -> Result<Access, String> {
        access(
            &self.brokers,
            &self.client_id,
            &self.authentication,
            self.tls.as_ref(),
            match self.conn_idle_timeout {
                Duration::ZERO => IDLE_TIMEOUT,
                idle => idle,
            },
        )
    }

    fn options(&self, signal: Signal, name: &str, usual: &str) -> Result<Options, String> {
        let instance = self.group_instance_id.as_str();
        let interval = self.autocommit.as_ref().map(|commit| commit.interval);
        let interval = interval.filter(|interval| !interval.is_zero());
        Ok(Options {
            group: self.group_id.clone(),
            // Each signal has a member of its own, and two of one name would drive each other out.
            instance: (!instance.is_empty()).then(|| format!("{instance}-{name}")),
            wanted: self.block(signal).wanted(self.usual(usual))?,
            strategies: self.strategies()?,
            session_timeout: self.session_timeout,
            heartbeat_interval: self.heartbeat_interval,
            rebalance_timeout: Duration::from_secs(60),
            commit_interval: interval.unwrap_or(Duration::from_secs(1)),
            initial: self.initial()?,
            fetch: Fetch {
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

/// It exports nothing.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// A member of a group, for each signal that somebody takes.
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        // Certificates are read here, so that a bad one changes nothing.
        arguments.access()?;
        Ok(Self { arguments, ctx })
    }

    fn exports(&self) -> Exports {
        Exports {}
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let read = || {
            let (component, stop) = (self.clone(), stop.clone());
            async move { component.read(&stop).await }
        };
        keep_reading(&self.ctx, &stop, read).await;
        Ok(())
    }
}

impl Component {
    /// Reads all signals until one of them fails.
    async fn read(&self, stop: &CancellationToken) -> Result<(), String> {
        let cluster = self.arguments.access()?.cluster();
        let admission = Arc::new(Admission::new(&self.ctx, &self.arguments.output));
        let all = stop.child_token();
        let members = SIGNALS.into_iter();
        let members = members.filter(|(signal, ..)| !admission.outputs.of(*signal).is_empty());
        let members = members.map(|(signal, name, usual)| {
            let (component, cluster, all) = (self, &cluster, &all);
            let admission = admission.clone();
            async move {
                let options = component.arguments.options(signal, name, usual)?;
                let intake = Records::new(component, signal, admission, all.clone())?;
                let ended = consumer::run(cluster, &options, &intake, all).await;
                ended.map_err(|error| format!("{name}: {error}"))
            }
        });
        let ended = try_join_all(members).await;
        all.cancel();
        ended?;
        stop.cancelled().await;
        Ok(())
    }
}

/// From records to requests.
struct Records {
    signal: Signal,
    encoding: Encoding,
    /// Headers that become attributes.
    headers: Vec<String>,
    tenant_header: String,
    admission: Arc<Admission>,
    ctx: ComponentContext,
    stop: CancellationToken,
    /// Whether it was said that records cannot be read.
    was_said: AtomicBool,
}

impl Records {
    fn new(
        component: &Component,
        signal: Signal,
        admission: Arc<Admission>,
        stop: CancellationToken,
    ) -> Result<Self, String> {
        let arguments = &component.arguments;
        let headers = arguments.header_extraction.as_ref();
        let headers = headers.filter(|extraction| extraction.extract_headers);
        Ok(Self {
            signal,
            encoding: Encoding::named(signal, &arguments.block(signal).encoding)?,
            headers: headers.map_or_else(Vec::new, |extraction| extraction.headers.clone()),
            tenant_header: arguments.tenant_header.clone(),
            admission,
            ctx: component.ctx.clone(),
            stop,
            was_said: AtomicBool::new(false),
        })
    }

    /// Translates a record to a valid OTLP request, and returns it with its number of items. Waits for memory if
    /// necessary.
    async fn translate(
        &self,
        tenant: &Tenant,
        record: &Record,
    ) -> Result<(Vec<u8>, u64), batch::Refusal> {
        let value = record.value.clone().unwrap_or_default();
        let time = record.timestamp.saturating_mul(1_000_000);
        let translated = loop {
            let share = self.admission.share(tenant);
            match self.encoding.request(self.signal, &value, time, share) {
                Err(refusal) if refusal.is_retryable() => {
                    tokio::time::sleep(batch::Refusal::RETRY_AFTER).await
                }
                result => break result?,
            }
        };
        let budget = Budget::for_bodies(translated.body.len() as u64);
        let accepted = protos::accept(self.signal, &translated.body, &budget)
            .map_err(|error| batch::Refusal::invalid("malformed", error.to_string()))?;
        let invalid = translated.dropped + accepted.rejected;
        self.admission
            .intake
            .refused(self.signal, tenant, INVALID, invalid);
        Ok((
            accepted.body.unwrap_or(translated.body),
            accepted.counts.items,
        ))
    }

    /// Returns the request for a record and its number of items, or `None` if the record is invalid or empty.
    async fn request(
        &self,
        tenant: &Tenant,
        partition: &Partition,
        record: &Record,
    ) -> Option<(Vec<u8>, u64)> {
        let (mut request, items) = match self.translate(tenant, record).await {
            Ok((_, 0)) => return None,
            Ok(translated) => translated,
            Err(refusal) => {
                if !self.was_said.swap(true, Ordering::Relaxed) {
                    tracing::warn!(
                        component = %self.ctx.id(),
                        topic = &*partition.topic,
                        partition = partition.number,
                        offset = record.offset,
                        "a record cannot be read and is skipped, as others will be without a word: {refusal}"
                    );
                }
                self.admission.refuse(self.signal, tenant, refusal);
                return None;
            }
        };
        let found = record.headers.iter();
        let found = found.filter(|(name, _)| self.headers.contains(name));
        let found = found.map(|(name, value)| {
            let value = String::from_utf8_lossy(value);
            (format!("kafka.header.{name}"), Encoded::from(&*value))
        });
        let found: Vec<(String, Encoded<'static>)> = found.collect();
        if !found.is_empty() {
            let edited = edit(self.signal, &request, |resource| {
                resource.attributes(|list| {
                    for (name, value) in &found {
                        list.set(name, value.lend());
                    }
                });
            });
            request = edited.unwrap_or(request);
        }
        Some((request, items))
    }

    /// Offers a request until it is taken, or refused for good.
    async fn forward(&self, tenant: Tenant, group: RecordGroup) {
        let body = bytes::Bytes::from(group.body);
        let consumer = PerRecord {
            parts: group.parts,
            next: self.admission.outputs.of(self.signal).clone(),
        };
        while !self.stop.is_cancelled() {
            let arrival = Arrival {
                signal: self.signal,
                sender: Sender {
                    tenant: tenant.clone(),
                    ..Sender::default()
                },
                codec: Codec::Identity,
                body: body.clone(),
                form: Form::Protobuf,
                plain_max: u64::MAX,
                share: self.admission.share(&tenant),
            };
            let pause = match self.admission.admit_to(&consumer, arrival).await {
                Ok(_) => return,
                Err(refusal) => match refusal.kind {
                    RefusalKind::Unavailable { retry_after }
                    | RefusalKind::Throttled { retry_after } => retry_after,
                    _ => {
                        tracing::error!("records are permanent error, dropped: {refusal}");
                        return;
                    }
                },
            };
            let pause = pause.max(Duration::from_millis(100));
            let _ = tokio::time::timeout(pause, self.stop.cancelled()).await;
        }
        // They were not taken: they must not count as such.
        std::future::pending::<()>().await;
    }

    /// Forwards the groups concurrently, so that they can share an fsync.
    async fn forward_all(&self, groups: BTreeMap<Tenant, RecordGroup>) {
        let groups = groups.into_iter();
        join_all(groups.map(|(tenant, group)| self.forward(tenant, group))).await;
    }
}

impl Reader for Records {
    fn assigned(&self, member: &str, partitions: &[Partition]) {
        let (signal, partitions) = (self.signal, partitions.len());
        tracing::info!(%signal, partitions, member, "reading as a member of the group");
        let health = Health::healthy("reads as a member of the group");
        self.ctx.report(health);
    }

    async fn take(&self, read: Vec<(Partition, Read)>) {
        let (mut groups, mut bytes) = (BTreeMap::<Tenant, RecordGroup>::new(), 0);
        for (partition, read) in &read {
            for record in &read.records {
                let tenant = group::tenant(record, &self.tenant_header);
                let Some((request, items)) = self.request(&tenant, partition, record).await else {
                    continue;
                };
                let metadata = group::metadata(partition, record);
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
    use common::testing::decode;

    use super::*;

    const USUAL: &str = "brokers = [\"a:9092\"]\nprotocol_version = \"2.1.0\"\noutput { }\n";

    #[test]
    fn arguments_are_those_of_alloy() {
        let arguments = decode::<Arguments>(USUAL).unwrap();
        let options = arguments.options(Signal::Traces, "traces", "otlp_spans");
        let options = options.unwrap();
        assert_eq!(options.wanted.names, Some(vec!["otlp_spans".to_owned()]));
        assert_eq!((options.initial, options.instance), (End::Latest, None));
        let shared = format!("{USUAL}topic = \"all\"\nlogs {{\ntopics = [\"mine\"]\n}}");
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
            let error = decode::<Arguments>(&format!("{USUAL}{bad}")).unwrap_err();
            assert!(error.contains(part), "{bad}: {error}");
        }
    }

    #[test]
    fn patterns_can_leave_topics_out() {
        let block = TopicsBlock {
            topics: vec!["^log-.*".to_owned()],
            exclude_topics: vec!["^log-test".to_owned()],
            ..TopicsBlock::default()
        };
        let wanted = block.wanted("otlp_logs").unwrap();
        let found = ["log-a", "log-test-b", "a"].map(|name| (wanted.matches)(name));
        assert_eq!(found, [true, false, false]);
    }
}
