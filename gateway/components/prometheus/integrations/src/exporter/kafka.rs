//! Collects topic metrics and consumer group lag from a Kafka cluster. Compatible with
//! `kafka_exporter`.
//!
//! ```alloy
//! prometheus.exporter.kafka "events" {
//!     kafka_uris = ["localhost:9092"]
//! }
//!
//! prometheus.scrape "events" {
//!     targets    = prometheus.exporter.kafka.events.targets
//!     forward_to = [prometheus.remote_write.mimir.receiver]
//! }
//!
//! prometheus.remote_write "mimir" {
//!     endpoint {
//!         url = "http://127.0.0.1:9009/api/v1/push"
//!     }
//! }
//! ```
//!
//! As in Alloy, the lag in records is `kafka_consumergroup_uncommitted_offsets`, which
//! `kafka_exporter` calls `kafka_consumergroup_lag`. It is never negative. The lag in time is
//! `kafka_consumer_lag_millis`. Scrapes fail while no broker responds.

use std::time::Duration;

use collectors::kafka::{KafkaCollector, KafkaOptions, Matches};
use engine::{
    graph::{ComponentContext, ComponentError},
    relabel::search,
    telemetry::ScrapeQuery,
};
use kafka::ClusterSettings;
use kafka_support::{check_brokers, tls_provider, with_password};
use protos::prometheus::exposition::Exposition;
use regex::Regex;
use support::{ArgumentError, blocks::http_client::TlsConfig};
use syntax::Secret;

use super::MetricsSource;

/// Timeout for each broker request. Two requests fit within the default scrape timeout.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Arguments of `prometheus.exporter.kafka`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Allows brokers to create topics that Alloy requests metadata for.
    #[attr(
        default = false,
        unused = "only existing topics are requested, so none is created"
    )]
    allow_auto_topic_creation: bool,
    /// Whether each concurrent scrape queries the brokers separately.
    #[attr(
        default = true,
        unused = "concurrent scrapes always share one collection"
    )]
    allow_concurrency: bool,
    /// Path to the CA certificates to verify brokers with. Defaults to the system's CAs.
    #[attr(file, default)]
    ca_file: String,
    /// Path to the client certificate.
    #[attr(file, default)]
    cert_file: String,
    /// Regular expression for consumer groups to exclude.
    #[attr(default = "^$")]
    groups_exclude_regex: String,
    /// Regular expression for consumer groups to include.
    #[attr(default = ".*")]
    groups_filter_regex: String,
    /// Kerberos authentication type.
    #[attr(default, unused = "Kerberos is not supported")]
    gssapi_kerberos_auth_type: String,
    /// Path to the Kerberos configuration.
    #[attr(default, unused = "Kerberos is not supported")]
    gssapi_kerberos_config_path: String,
    /// Path to the Kerberos keytab.
    #[attr(default, unused = "Kerberos is not supported")]
    gssapi_key_tab_path: String,
    /// Kerberos realm.
    #[attr(default, unused = "Kerberos is not supported")]
    gssapi_realm: String,
    /// Kerberos service name.
    #[attr(default, unused = "Kerberos is not supported")]
    gssapi_service_name: String,
    /// Disables verification of broker certificates. This allows man-in-the-middle attacks.
    #[attr(default = false)]
    insecure_skip_verify: bool,
    /// Value of the `instance` label. Required with several `kafka_uris`; with one, the broker
    /// address is used.
    #[attr(default)]
    instance: String,
    /// Labels to add to all metrics, such as `cluster=a,environment=production`.
    #[attr(default)]
    kafka_cluster_name: String,
    /// Bootstrap brokers, as `host:port`. The other brokers are discovered from them.
    #[attr(default)]
    kafka_uris: Vec<String>,
    /// Kafka protocol version.
    #[attr(
        default = "2.0.0",
        unused = "the protocol version is negotiated with each broker"
    )]
    kafka_version: String,
    /// Path to the private key of the client certificate.
    #[attr(file, default)]
    key_file: String,
    /// Number of end offsets to keep per partition, used to estimate the lag in time.
    #[attr(default = 1000)]
    max_offsets: u64,
    /// Interval between refreshes of the topic list.
    #[attr(default = "1m")]
    metadata_refresh_interval: Duration,
    /// Exposes offsets for all topics that a group has committed to, not only its current
    /// assignments.
    #[attr(default = true)]
    offset_show_all: bool,
    /// Interval at which Alloy prunes stored offsets, in seconds.
    #[attr(
        default = 30,
        unused = "offsets are pruned every metadata_refresh_interval"
    )]
    prune_interval_seconds: i64,
    /// Disables the Kerberos PA-FX-FAST extension.
    #[attr(default = false, unused = "Kerberos is not supported")]
    sasl_disable_pafx_fast: bool,
    /// SASL mechanism: `plain`, `scram-sha256` or `scram-sha512`.
    #[attr(default)]
    sasl_mechanism: String,
    /// SASL password. Required if `use_sasl` is `true`.
    #[attr]
    sasl_password: Option<Secret>,
    /// SASL username. Required if `use_sasl` is `true`.
    #[attr(default)]
    sasl_username: String,
    /// The name to verify broker certificates against. Defaults to each broker's host.
    #[attr(default)]
    tls_server_name: String,
    /// Number of topics that Alloy queries concurrently.
    #[attr(
        default = 100,
        unused = "each broker is queried for all its topics in one request"
    )]
    topic_workers: i64,
    /// Regular expression for topics to exclude.
    #[attr(default = "^$")]
    topics_exclude_regex: String,
    /// Regular expression for topics to include.
    #[attr(default = ".*")]
    topics_filter_regex: String,
    /// Sends a SASL handshake before authenticating.
    #[attr(
        default = true,
        unused = "the handshake is always sent, as required since Kafka 1.0"
    )]
    use_sasl_handshake: bool,
    /// Authenticates with SASL.
    #[attr(default = false)]
    use_sasl: bool,
    /// Connects with TLS.
    #[attr(default = false)]
    use_tls: bool,
    /// Reads consumer group offsets from ZooKeeper.
    #[attr(
        default = false,
        unused = "clients have not stored offsets in ZooKeeper since Kafka 0.9"
    )]
    use_zookeeper_lag: bool,
    /// Addresses of the ZooKeeper servers.
    #[attr(default, unused = "ZooKeeper is not queried")]
    zookeeper_uris: Vec<String>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        check_brokers(&self.kafka_uris).map_err(|why| ArgumentError::new("kafka_uris", why))?;
        if self.instance.is_empty() && self.kafka_uris.len() > 1 {
            let why = "must be set when kafka_uris has more than one broker";
            return Err(ArgumentError::new("instance", why));
        }
        if self.use_sasl && (self.sasl_username.is_empty() || self.password().is_empty()) {
            let why = "and sasl_password must be set with use_sasl";
            return Err(ArgumentError::new("sasl_username", why));
        }
        if self.cert_file.is_empty() != self.key_file.is_empty() {
            let why = "and key_file must be set together";
            return Err(ArgumentError::new("cert_file", why));
        }
        self.mechanism()
            .map_err(|why| ArgumentError::new("sasl_mechanism", why))?;
        for (name, pattern) in [
            ("groups_exclude_regex", &self.groups_exclude_regex),
            ("groups_filter_regex", &self.groups_filter_regex),
            ("topics_exclude_regex", &self.topics_exclude_regex),
            ("topics_filter_regex", &self.topics_filter_regex),
        ] {
            search(pattern).map_err(|why| ArgumentError::new(name, why))?;
        }
        Ok(())
    }

    fn password(&self) -> &str {
        self.sasl_password.as_ref().map_or("", Secret::expose)
    }

    fn mechanism(&self) -> Result<&'static str, String> {
        match self.sasl_mechanism.to_ascii_lowercase().as_str() {
            "" | "plain" => Ok("PLAIN"),
            "scram-sha256" | "scram-sha-256" => Ok("SCRAM-SHA-256"),
            "scram-sha512" | "scram-sha-512" => Ok("SCRAM-SHA-512"),
            other => Err(format!(
                "{other:?} is not supported: use \"plain\", \"scram-sha256\" or \"scram-sha512\""
            )),
        }
    }

    fn access(&self) -> Result<ClusterSettings, ComponentError> {
        let tls = TlsConfig {
            ca_file: self.ca_file.clone(),
            cert_file: self.cert_file.clone(),
            key_file: self.key_file.clone(),
            insecure_skip_verify: self.insecure_skip_verify,
            server_name: self.tls_server_name.clone(),
            ..TlsConfig::default()
        };
        let tls = self.use_tls.then(|| {
            let client = tls.client(&[])?;
            Ok::<_, ComponentError>(tls_provider(client, &tls.server_name))
        });
        let sasl = self.use_sasl.then(|| {
            let sasl = with_password(self.mechanism()?, &self.sasl_username, self.password())?;
            Ok::<_, ComponentError>(sasl)
        });
        Ok(ClusterSettings {
            tls: tls.transpose()?,
            sasl: sasl.transpose()?,
            timeout: TIMEOUT,
            ..ClusterSettings::new(&self.kafka_uris, "kafka_exporter")
        })
    }

    fn labels(&self) -> Vec<(String, String)> {
        let labels = self.kafka_cluster_name.split(',');
        let labels = labels.filter_map(|label| label.split_once('='));
        labels
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect()
    }
}

/// Builds a filter for names that match `filter` but not `exclude`.
fn name_filter(filter: &str, exclude: &str) -> Result<Matches, String> {
    let compile = |source: &str| -> Result<Regex, String> {
        search(source).map_err(|error| error.to_string())
    };
    let filter = compile(filter)?;
    let exclude = compile(exclude)?;
    Ok(Box::new(move |name| {
        filter.is_match(name) && !exclude.is_match(name)
    }))
}

/// Collects metrics from one Kafka cluster.
#[derive(Debug)]
pub struct KafkaSource {
    instance: String,
    kafka: KafkaCollector,
}

impl MetricsSource for KafkaSource {
    type Arguments = Arguments;

    const JOB: &'static str = "kafka";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        let options = KafkaOptions {
            topics: name_filter(
                &arguments.topics_filter_regex,
                &arguments.topics_exclude_regex,
            )?,
            groups: name_filter(
                &arguments.groups_filter_regex,
                &arguments.groups_exclude_regex,
            )?,
            labels: arguments.labels(),
            all_offsets: arguments.offset_show_all,
            refresh_interval: arguments.metadata_refresh_interval,
            ends_max: usize::try_from(arguments.max_offsets).unwrap_or(usize::MAX),
        };
        // As in Alloy, a single broker address takes precedence over `instance`.
        let instance = match &arguments.kafka_uris[..] {
            [only] => only.clone(),
            _ => arguments.instance.clone(),
        };
        Ok(Self {
            instance,
            kafka: KafkaCollector::new(arguments.access()?, options),
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn collect(&self, _: &ScrapeQuery, page: &mut Exposition) -> Result<(), ComponentError> {
        Ok(self.kafka.collect(page).await?)
    }
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    #[test]
    fn decodes_alloy_arguments() {
        let one = "kafka_uris = [\"a:9092\"]";
        let good = format!("{one}\nkafka_cluster_name = \"cluster=a,b\"\nuse_tls = true");
        let arguments = decode::<Arguments>(&good).unwrap();
        let label = ("cluster".to_owned(), "a".to_owned());
        assert_eq!(arguments.labels(), [label]);
        for (bad, part) in [
            ("", "at least one broker"),
            ("kafka_uris = [\"a\"]", "host:port"),
            ("kafka_uris = [\"a:1\", \"b:1\"]", "instance"),
            (&format!("{one}\nuse_sasl = true"), "sasl_password"),
            (&format!("{one}\ncert_file = \"/a\""), "key_file"),
            (
                &format!("{one}\nsasl_mechanism = \"gssapi\""),
                "scram-sha512",
            ),
            (
                &format!("{one}\ntopics_filter_regex = \"(\""),
                "topics_filter_regex",
            ),
        ] {
            let error = decode::<Arguments>(bad).unwrap_err();
            assert!(error.contains(part), "{bad}: {error}");
        }
    }
}
