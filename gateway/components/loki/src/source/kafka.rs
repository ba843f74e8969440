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

pub(super) mod records;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::{
    graph::{self, ComponentContext, ComponentError, TenantRole},
    relabel::RelabelRules,
};
use kafka::{
    ClusterSettings, PartitionEnd,
    consumer::{self, AssignmentStrategy, ConsumerOptions, FetchLimits},
    sasl::SaslMechanism,
};
use kafka_support::{
    check_brokers, keep_reading, strategy_warning, tls_provider, tls_warnings, wanted,
    with_password,
};
use records::{ConverterSettings, RecordConverter, RecordLine};
use support::{
    ArgumentError, ArgumentWarning, blocks::http_client::TlsConfig, component_metrics::counter,
};
use syntax::Secret;
use tokio_util::sync::CancellationToken;

use super::{super::LogsReceiver, labeler::EntryLabeler, source_output::SourceOutput};
use crate::source::azure_event_hubs::azure_tokens;

/// Maximum fetch size. It is the only bound on the memory that librdkafka needs to decompress a
/// response.
const FETCH_BYTES: i32 = 1 << 20;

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
        parse_assignor(&self.assignor).map(drop)
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        let mut warnings = self.authentication.tls().map_or_else(Vec::new, |tls| {
            tls_warnings(
                "authentication",
                &tls.server_name,
                &tls.min_version,
                &tls.max_version,
            )
        });
        if let Ok(strategy) = parse_assignor(&self.assignor) {
            warnings.extend(strategy_warning("assignor", &[strategy]));
        }
        warnings
    }

    fn options(&self) -> Result<ConsumerOptions, ComponentError> {
        consumer_options(&self.group_id, &self.topics, &self.assignor)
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

/// Parses the `assignor` argument.
pub(super) fn parse_assignor(assignor: &str) -> Result<AssignmentStrategy, ArgumentError> {
    let strategy = match assignor {
        "" => Some(AssignmentStrategy::Range),
        name => AssignmentStrategy::named(name),
    };
    strategy.ok_or_else(|| {
        let why = format!(
            "is {assignor:?}, expected \"range\", \"roundrobin\" or \"cooperative-sticky\""
        );
        ArgumentError::new("assignor", why)
    })
}

/// Returns the options of a group member that starts at the oldest records.
pub(super) fn consumer_options(
    group_id: &str,
    topics: &[String],
    assignor: &str,
) -> Result<ConsumerOptions, ComponentError> {
    let group = match group_id {
        "" => "promtail",
        group => group,
    };
    Ok(ConsumerOptions {
        group: group.to_owned(),
        instance: None,
        wanted: wanted(topics)?,
        strategies: vec![parse_assignor(assignor)?],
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

/// The `loki.source.kafka` component.
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        // Load the certificates now, so that invalid ones fail the reload.
        arguments.access()?;
        Ok(Self { arguments, ctx })
    }

    fn tenant_role(arguments: &Arguments) -> TenantRole {
        let header = arguments.tenant_header.as_ref();
        TenantRole::of_receiver(header.is_some_and(|name| !name.is_empty()))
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
    /// Consumes until cancelled or until the client fails permanently.
    async fn read(&self, stop: &CancellationToken) -> Result<(), ComponentError> {
        let cluster = self.arguments.access()?;
        let mut options = self.arguments.options()?;
        options
            .fetch
            .fit_budget(self.ctx.services().memory().plan().kafka_fetch);
        let Self { arguments, ctx } = self;
        let rules = arguments.relabel_rules.clone();
        let settings = ConverterSettings {
            output: SourceOutput::new(ctx, &arguments.forward_to),
            labeler: EntryLabeler::with_job(ctx, &arguments.labels, rules),
            keeps_time: arguments.use_incoming_timestamp,
            tenant_header: arguments.tenant_header.clone(),
            split: Box::new(|value, lines| {
                lines.push(RecordLine::plain(value));
                0
            }),
            entries: counter(
                ctx,
                "loki_source_kafka_entries",
                "Kafka records ingested as log entries",
            ),
        };
        let lines = RecordConverter::new(ctx, &options.group, settings).await?;
        let ended = consumer::run(&cluster, &options, &lines, stop).await;
        Ok(ended.map_err(|error| error.to_string())?)
    }
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    fn check_arguments(more: &str) -> Result<(), String> {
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
            assert_eq!(check_arguments(good), Ok(()), "{good}");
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
            let error = check_arguments(bad).unwrap_err();
            assert!(error.contains(part), "{bad}: {error}");
        }

        let error = decode::<Arguments>("brokers = [\"a\"]\nforward_to = []\ntopics = [\"a\"]");
        assert!(error.unwrap_err().contains("host:port"));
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
