//! Consumes log lines from Kafka topics as a member of a consumer group.
//!
//! ```alloy
//! loki.source.kafka "events" {
//!     brokers    = ["localhost:9092"]
//!     topics     = ["events"]
//!     labels     = {component = "loki.source.kafka"}
//!     forward_to = [loki.write.default.receiver]
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://127.0.0.1:3100/loki/api/v1/push"
//!     }
//! }
//! ```
//!
//! Offsets are stored in the same WAL commit as the entries and only then committed to the group,
//! so a crash loses no lines, and duplicates them only if a batch has several tenants. While Kafka
//! is unreachable, the component is unhealthy
//! and keeps reconnecting. A new group starts at the oldest records. Kafka 2.1 and later,
//! Redpanda and Azure Event Hubs are supported.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use common::{
    ArgumentError, ArgumentWarning,
    blocks::http_client::TlsConfig,
    component_metrics::counter,
    kafka::{
        azure_tokens, check_brokers, keep_reading, record_tenant, strategy_warning, tls_provider,
        tls_warnings, wanted, with_password,
    },
};
use engine::{
    batch::{Labels, LokiEntry, LokiPayload, Tenant},
    graph::{self, ComponentContext, ComponentError, Health, TenantRole},
    relabel::RelabelRules,
};
use futures::future::join_all;
use kafka::{
    ClusterSettings, KafkaError, PartitionEnd, PartitionId,
    consumer::{
        self, AssignmentStrategy, ConsumedRecord, ConsumerOptions, FetchLimits, FetchedRecords,
        RecordHandler,
    },
    sasl::SaslMechanism,
};
use prometheus_client::metrics::counter::Counter;
use syntax::Secret;
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    super::LogsReceiver,
    UniqueTimestamps,
    labeler::EntryLabeler,
    positions::{PositionStore, TargetPosition},
    source_output::{AttachedState, Drops, PipelineRefused, SourceOutput},
};

/// Maximum fetch size.
const FETCH_BYTES: i32 = 4 << 20;

/// Stored in a position if the group has no committed offset.
const NONE: u64 = u64::MAX;

/// Arguments of `loki.source.kafka`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Bootstrap brokers, as `host:port`.
    #[attr]
    brokers: Vec<String>,
    /// Receivers to send log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Topics to consume. A name that starts with `^` is a regular expression.
    #[attr]
    topics: Vec<String>,
    /// Partition assignment strategy: `range`, `roundrobin` or `cooperative-sticky`. `sticky` is
    /// treated as `cooperative-sticky`.
    #[attr(default = "range")]
    assignor: String,
    /// Consumer group ID. Partitions are distributed among the members of the group.
    #[attr(default = "loki.source.kafka")]
    group_id: String,
    /// Labels to add to every entry. If there are no labels and no rules, `job` is set to the
    /// component ID.
    #[attr(default)]
    labels: BTreeMap<String, String>,
    /// Relabeling rules to apply to each entry. They see `__meta_kafka_topic`,
    /// `__meta_kafka_partition`, `__meta_kafka_group_id`, `__meta_kafka_member_id`,
    /// `__meta_kafka_message_offset` and `__meta_kafka_message_key`, which is `none` for records
    /// without a key.
    #[attr(default)]
    relabel_rules: RelabelRules,
    /// The record header that names the tenant. The default is `X-Scope-OrgID` with a `tenancy`
    /// block, and no header without one. If empty, no header is read. Specific to Corten.
    #[attr]
    tenant_header: Option<String>,
    /// Whether to use the record's timestamp instead of the time at which it is read.
    #[attr(default = false)]
    use_incoming_timestamp: bool,
    /// Kafka protocol version.
    #[attr(
        default = "2.2.1",
        unused = "the protocol version is negotiated with each broker"
    )]
    version: String,
    /// Configures authentication with the brokers.
    #[block(default)]
    authentication: AuthenticationBlock,
}

/// Configures authentication with the brokers.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct AuthenticationBlock {
    /// Authentication type: `none`, `ssl` or `sasl`.
    #[attr(default = "none")]
    r#type: String,
    /// Configures TLS for the type `ssl`.
    #[block(default)]
    tls_config: TlsConfig,
    /// Configures SASL for the type `sasl`.
    #[block(default)]
    sasl_config: SaslConfig,
}

/// Configures SASL authentication.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct SaslConfig {
    /// SASL mechanism: `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512` or `OAUTHBEARER`.
    #[attr(default = "PLAIN")]
    mechanism: String,
    /// SASL password.
    #[attr]
    password: Option<Secret>,
    /// Whether to encrypt the connection with TLS.
    #[attr(default = false)]
    use_tls: bool,
    /// SASL username.
    #[attr(default)]
    user: String,
    /// Configures the token provider for `OAUTHBEARER`.
    #[block]
    oauth_config: Option<OAuthConfig>,
    /// Configures TLS if `use_tls` is set.
    #[block(default)]
    tls_config: TlsConfig,
}

/// Configures the OAuth token provider.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct OAuthConfig {
    /// Scopes to request, such as `https://NAMESPACE.servicebus.windows.net/.default`.
    #[attr]
    scopes: Vec<String>,
    /// Token provider. Only `azure` is supported: Microsoft Entra ID, with credentials from the
    /// environment or a managed identity.
    #[attr]
    token_provider: String,
}

impl AuthenticationBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        match self.r#type.as_str() {
            "" | "none" | "ssl" => Ok(()),
            "sasl" => {
                let sasl = self.sasl_config.sasl();
                sasl.map(drop)
                    .map_err(|why| ArgumentError::new("sasl_config", why))
            }
            other => {
                let why = format!("is {other:?}, expected \"none\", \"ssl\" or \"sasl\"");
                Err(ArgumentError::new("type", why))
            }
        }
    }

    /// Returns the TLS settings if TLS is enabled.
    fn tls(&self) -> Option<&TlsConfig> {
        match self.r#type.as_str() {
            "ssl" => Some(&self.tls_config),
            "sasl" if self.sasl_config.use_tls => Some(&self.sasl_config.tls_config),
            _ => None,
        }
    }
}

impl SaslConfig {
    fn sasl(&self) -> Result<SaslMechanism, ComponentError> {
        let mechanism = match self.mechanism.as_str() {
            "" => "PLAIN",
            mechanism => mechanism,
        };
        if mechanism != "OAUTHBEARER" {
            let password = self.password.as_ref().map_or("", Secret::expose);
            let sasl = with_password(mechanism, &self.user, password);
            return Ok(sasl.map_err(|why| format!("mechanism {why}, or \"OAUTHBEARER\""))?);
        }
        match &self.oauth_config {
            Some(config) if config.token_provider == "azure" => {
                Ok(azure_tokens(&config.scopes).map(SaslMechanism::Token)?)
            }
            Some(config) => Err(format!(
                "oauth_config.token_provider {:?} is not supported: use \"azure\"",
                config.token_provider
            )
            .into()),
            None => Err("mechanism \"OAUTHBEARER\" requires an oauth_config block".into()),
        }
    }
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        check_brokers(&self.brokers).map_err(|why| ArgumentError::new("brokers", why))?;
        if self.topics.is_empty() {
            return Err(ArgumentError::new("topics", "must not be empty"));
        }
        wanted(&self.topics).map_err(|why| ArgumentError::new("topics", why))?;
        self.strategy()
            .map(drop)
            .map_err(|why| ArgumentError::new("assignor", why))
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        let mut warnings = self.authentication.tls().map_or_else(Vec::new, |tls| {
            tls_warnings("authentication", &tls.server_name, &tls.min_version, "")
        });
        if let Ok(strategy) = self.strategy() {
            warnings.extend(strategy_warning("assignor", &[strategy]));
        }
        warnings
    }

    fn strategy(&self) -> Result<AssignmentStrategy, String> {
        let strategy = match self.assignor.as_str() {
            "" => Some(AssignmentStrategy::Range),
            name => AssignmentStrategy::named(name),
        };
        strategy.ok_or_else(|| {
            let name = &self.assignor;
            format!("is {name:?}, expected \"range\", \"roundrobin\" or \"cooperative-sticky\"")
        })
    }

    fn options(&self) -> Result<ConsumerOptions, ComponentError> {
        let group = match self.group_id.as_str() {
            "" => "promtail",
            group => group,
        };
        Ok(ConsumerOptions {
            group: group.to_owned(),
            instance: None,
            wanted: wanted(&self.topics)?,
            strategies: vec![self.strategy()?],
            session_timeout: Duration::from_secs(10),
            heartbeat_interval: Duration::from_secs(3),
            rebalance_timeout: Duration::from_secs(60),
            commit_interval: Duration::from_secs(1),
            initial: PartitionEnd::Earliest,
            fetch: FetchLimits {
                bytes_min: 1,
                wait_max: Duration::from_millis(500),
                bytes_max: FETCH_BYTES,
                partition_bytes_max: 1 << 20,
                rack: String::new(),
            },
        })
    }

    fn access(&self) -> Result<ClusterSettings, ComponentError> {
        let authentication = &self.authentication;
        let tls = authentication.tls().map(|tls| {
            let client = tls.client(&[])?;
            Ok::<_, ComponentError>(tls_provider(client, &tls.server_name))
        });
        let sasl = match authentication.r#type.as_str() {
            "sasl" => Some(authentication.sasl_config.sasl()?),
            _ => None,
        };
        Ok(ClusterSettings {
            tls: tls.transpose()?,
            sasl,
            ..ClusterSettings::new(&self.brokers, "corten")
        })
    }
}

/// This component has no exports.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// The `loki.source.kafka` component.
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        // Load the certificates now, so that invalid ones fail the reload.
        arguments.access()?;
        Ok(Self { arguments, ctx })
    }

    fn tenant_role(arguments: &Arguments) -> TenantRole {
        let header = arguments.tenant_header.as_ref();
        TenantRole::of_receiver(header.is_some_and(|name| !name.is_empty()))
    }

    fn exports(&self) -> Exports {
        Exports {}
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let read = || {
            let (component, stop) = (self.clone(), stop.clone());
            async move { component.read(&stop).await }
        };
        keep_reading(&self.ctx, &stop, read).await;
        Ok(())
    }
}

impl Component {
    /// Consumes until cancelled or until the client fails permanently.
    async fn read(&self, stop: &CancellationToken) -> Result<(), ComponentError> {
        let cluster = self.arguments.access()?;
        let options = self.arguments.options()?;
        let lines = RecordConverter::new(self, &options.group).await?;
        let ended = consumer::run(&cluster, &options, &lines, stop).await;
        Ok(ended.map_err(|error| error.to_string())?)
    }
}

/// Converts records to entries.
struct RecordConverter {
    ctx: ComponentContext,
    group: String,
    outlet: SourceOutput,
    keeps_time: bool,
    tenant_header: Option<String>,
    positions: PositionStore<2>,
    state: Mutex<ConverterState>,
    entries: Counter,
}

struct ConverterState {
    labeler: EntryLabeler,
    times: UniqueTimestamps,
    /// This consumer's member ID.
    member: String,
    positions: BTreeMap<PartitionId, TargetPosition<2>>,
}

impl RecordConverter {
    async fn new(component: &Component, group: &str) -> Result<Self, ComponentError> {
        let Component { arguments, ctx } = component;
        let (labels, rules) = (&arguments.labels, arguments.relabel_rules.clone());
        let names = ["committed", "taken"];
        let positions = PositionStore::open(ctx.services().wal(), ctx.id(), names).await?;
        Ok(Self {
            ctx: ctx.clone(),
            group: group.to_owned(),
            outlet: SourceOutput::new(ctx, &arguments.forward_to),
            keeps_time: arguments.use_incoming_timestamp,
            tenant_header: arguments.tenant_header.clone(),
            positions,
            state: Mutex::new(ConverterState {
                labeler: EntryLabeler::with_job(ctx, labels, rules),
                times: UniqueTimestamps::default(),
                member: String::new(),
                positions: BTreeMap::new(),
            }),
            entries: counter(
                ctx,
                "loki_source_kafka_entries",
                "Kafka records ingested as log entries",
            ),
        })
    }

    fn state(&self) -> std::sync::MutexGuard<'_, ConverterState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the WAL metadata updates that move a partition's position to `next`.
    fn notes(&self, partition: &PartitionId, next: i64) -> Vec<(wal::PersistentCounter, u64)> {
        let state = self.state();
        let Some(position) = state.positions.get(partition) else {
            return Vec::new();
        };
        let committed = position.get().map_or(NONE, |[committed, _]| committed);
        position.to([committed, next.cast_unsigned()])
    }

    async fn forward(&self, tenant: Tenant, loki: LokiPayload, attached: AttachedState) {
        let (output, lines) = (self.outlet.for_tenant(tenant), loki.entries());
        let forwarded = output.forward(loki, attached).await;
        forwarded.unwrap_or_else(PipelineRefused::skip);
        self.entries.inc_by(lines);
    }

    fn gather(
        &self,
        read: Vec<(PartitionId, FetchedRecords)>,
    ) -> (Vec<(Tenant, LokiPayload)>, Drops) {
        let header = self.tenant_header();
        let mut state = self.state();
        let state = &mut *state;
        state.times.catch_up();
        let (mut lines, mut drops) = (BTreeMap::<Tenant, Vec<_>>::new(), Drops::new());
        for (partition, read) in read {
            for record in read.records {
                let Some(labels) = labels(state, &self.group, &partition, &record) else {
                    *drops.entry("relabel").or_default() += 1;
                    continue;
                };
                if labels.is_empty() {
                    *drops.entry("empty_labels").or_default() += 1;
                    continue;
                }
                let tenant = record_tenant(&record, header);
                let entry = LokiEntry {
                    timestamp_nanoseconds: if self.keeps_time {
                        record.timestamp.saturating_mul(1_000_000)
                    } else {
                        state.times.next()
                    },
                    line: String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned(),
                    metadata: Vec::new(),
                };
                lines.entry(tenant).or_default().push((labels, entry));
            }
        }
        let payloads = lines
            .into_iter()
            .map(|(tenant, lines)| (tenant, LokiPayload::gather(lines)));
        (payloads.collect(), drops)
    }
}

/// Returns an entry's labels, or `None` if relabeling drops it.
fn labels(
    state: &mut ConverterState,
    group: &str,
    partition: &PartitionId,
    record: &ConsumedRecord,
) -> Option<Arc<Labels>> {
    let has_rules = state.labeler.has_rules();
    let set = state.labeler.begin();
    if has_rules {
        let key = record.key.as_deref().unwrap_or_default();
        let key = match String::from_utf8_lossy(key) {
            key if key.is_empty() => "none".into(),
            key => key,
        };
        set.push("__meta_kafka_topic", &partition.topic);
        set.push("__meta_kafka_partition", &partition.number.to_string());
        set.push("__meta_kafka_member_id", &state.member);
        set.push("__meta_kafka_group_id", group);
        set.push("__meta_kafka_message_key", &key);
        set.push("__meta_kafka_message_offset", &record.offset.to_string());
    }
    state.labeler.finish()
}

impl RecordHandler for RecordConverter {
    fn assigned(&self, member: &str, partitions: &[PartitionId]) {
        self.state().member = member.to_owned();
        let partitions = partitions.len();
        tracing::info!(partitions, member, "joined the consumer group");
        self.ctx.report(Health::healthy(format!(
            "consuming {partitions} partitions as {member}"
        )));
    }

    fn start(&self, partition: &PartitionId, committed: Option<i64>) -> Option<i64> {
        let PartitionId { topic, number } = partition;
        let key = xxh3_64(format!("{}\0{topic}\0{number}", self.group).as_bytes());
        match self.positions.of(key.max(1)) {
            Ok(position) => {
                let start = resume(committed, position.get());
                self.state().positions.insert(partition.clone(), position);
                start
            }
            // Without a local position, a crash can cause duplicates.
            Err(error) => {
                tracing::warn!(
                    "failed to load the local position; relying on Kafka's committed offsets: \
                     {error}"
                );
                committed
            }
        }
    }

    fn failed(&self, error: &KafkaError) {
        self.ctx.report(Health::unhealthy(error.to_string()));
    }

    fn tenant_header(&self) -> &str {
        match &self.tenant_header {
            Some(name) => name,
            None if self
                .ctx
                .services()
                .tenants()
                .policy(self.ctx.id())
                .is_some() =>
            {
                "X-Scope-OrgID"
            }
            None => "",
        }
    }

    async fn handle_records(&self, read: Vec<(PartitionId, FetchedRecords)>) {
        let notes = read.iter();
        let notes = notes.flat_map(|(partition, read)| self.notes(partition, read.next));
        let notes: Vec<(wal::PersistentCounter, u64)> = notes.collect();
        let (mut payloads, drops) = self.gather(read);
        let Some((tenant, loki)) = payloads.pop() else {
            self.outlet.dropped(drops);
            for (tally, change) in notes {
                tally.add(change);
            }
            return;
        };
        // The position moves with the last tenant, once the lines of all others are durable.
        let mut others = Vec::new();
        for (tenant, loki) in payloads {
            others.push(self.forward(tenant, loki, AttachedState::default()));
        }
        join_all(others).await;
        let attached = AttachedState {
            notes,
            drops,
            ..AttachedState::default()
        };
        self.forward(tenant, loki, attached).await;
    }

    fn committed(&self, partition: &PartitionId, next: i64) {
        let state = self.state();
        if let Some(position) = state.positions.get(partition)
            && let Some([_, taken]) = position.get()
        {
            position.set([next.cast_unsigned(), taken]);
        }
    }
}

/// Chooses the offset to resume at. After a crash, the WAL may be ahead of the group's committed
/// offset. If that offset is not one that this node committed, another member has advanced it or an
/// operator has reset it, and it takes precedence.
fn resume(committed: Option<i64>, position: Option<[u64; 2]>) -> Option<i64> {
    let Some([noted, taken]) = position else {
        return committed;
    };
    let is_ours = match committed.map(i64::cast_unsigned) {
        None => noted == NONE,
        Some(committed) => (noted == NONE || noted <= committed) && committed <= taken,
    };
    if is_ours {
        Some(taken.cast_signed())
    } else {
        committed
    }
}

#[cfg(test)]
mod tests {
    use common::testing::decode;

    use super::*;

    fn check(more: &str) -> Result<(), String> {
        let text = format!("brokers = [\"a:9092\"]\nforward_to = []\n{more}");
        let arguments = decode::<Arguments>(&text)?;
        arguments.options().map_err(|error| error.to_string())?;
        arguments
            .access()
            .map(drop)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn accepts_alloy_arguments_and_rejects_invalid_ones() {
        let sasl = |block: &str| {
            format!(
                "topics = [\"a\"]\nauthentication {{\ntype = \"sasl\"\nsasl_config {{\n{block}\n}}\n}}"
            )
        };
        for good in [
            "topics = [\"a\", \"^b.*\"]\nassignor = \"sticky\"\nversion = \"2.8.0\"",
            &sasl("user = \"a\"\npassword = \"b\"\nmechanism = \"SCRAM-SHA-512\"\nuse_tls = true"),
            "topics = [\"a\"]\nauthentication {\ntype = \"ssl\"\ntls_config {\ninsecure_skip_verify = true\n}\n}",
        ] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for (bad, part) in [
            ("topics = []", "must not be empty"),
            ("topics = [\"\"]", "empty name"),
            ("topics = [\"^(\"]", "^("),
            ("topics = [\"a\"]\nassignor = \"fair\"", "roundrobin"),
            (
                "topics = [\"a\"]\nauthentication {\ntype = \"kerberos\"\n}",
                "\"sasl\"",
            ),
            (&sasl("mechanism = \"GSSAPI\""), "SCRAM-SHA-256"),
            (&sasl("mechanism = \"OAUTHBEARER\""), "oauth_config"),
        ] {
            let error = check(bad).unwrap_err();
            assert!(error.contains(part), "{bad}: {error}");
        }
        let error = decode::<Arguments>("brokers = [\"a\"]\nforward_to = []\ntopics = [\"a\"]");
        assert!(error.unwrap_err().contains("host:port"));
    }

    #[test]
    fn resumes_after_last_ingested_offset() {
        for (committed, position, expected) in [
            // First start.
            (None, None, None),
            (Some(5), None, Some(5)),
            // Killed before the first or the latest commit to the group.
            (None, Some([NONE, 7]), Some(7)),
            (Some(5), Some([5, 7]), Some(7)),
            (Some(6), Some([5, 7]), Some(7)),
            // Another member advanced the offset, or an operator reset it.
            (Some(9), Some([5, 7]), Some(9)),
            (Some(2), Some([7, 7]), Some(2)),
            // The group was removed.
            (None, Some([7, 7]), None),
        ] {
            assert_eq!(
                resume(committed, position),
                expected,
                "{committed:?} {position:?}"
            );
        }
    }

    #[test]
    fn topics_match_by_name_or_regex() {
        let names = wanted(&["a".to_owned(), "b.c".to_owned()]).unwrap();
        assert_eq!(names.names.map(|names| names.len()), Some(2));
        assert!((names.matches)("b.c") && !(names.matches)("b-c"));
        let patterns = wanted(&["a".to_owned(), "^log-.*".to_owned()]).unwrap();
        assert_eq!(patterns.names, None);
        let matching = ["a", "log-x", "my-log-x", "ab"].map(|name| (patterns.matches)(name));
        assert_eq!(matching, [true, true, false, false]);
    }
}
