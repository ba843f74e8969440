//! Shows the metrics of a cluster of Kafka, as `kafka_exporter` does: topics, and how far groups are behind.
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
//! As in Alloy, the records that a group has not read yet are `kafka_consumergroup_uncommitted_offsets`, where the
//! original calls them `kafka_consumergroup_lag`; they are never below zero. How late that is stands in
//! `kafka_consumer_lag_millis`. While no broker answers, scrapes fail.

use std::time::Duration;

use collectors::kafka::{Kafka, Matches, Options};
use common::{
    blocks::http_client::TlsConfig,
    kafka::{Access, check_brokers, with_password},
};
use engine::{graph::ComponentContext, relabel::search, telemetry::Query};
use protos::prometheus::exposition::Exposition;
use regex::Regex;
use syntax::Secret;

use super::MetricsSource;

/// How long a broker may take: two answers are less than a scrape usually has.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Which cluster is asked, and for what.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Has no effect: no topic is asked for that is not there.
    #[attr(
        default = false,
        unused = "no topic is asked for that is not there, so none is made"
    )]
    allow_auto_topic_creation: bool,
    /// Needs no setting: scrapes at the same time share their answer.
    #[attr(default = true)]
    allow_concurrency: bool,
    /// Path of a file with the authorities that may vouch for brokers; the system's if none is set.
    #[attr(file, default)]
    ca_file: String,
    /// Path of the certificate that is shown to brokers.
    #[attr(file, default)]
    cert_file: String,
    /// Pattern of groups that are not shown.
    #[attr(default = "^$")]
    groups_exclude_regex: String,
    /// Pattern of groups that are shown.
    #[attr(default = ".*")]
    groups_filter_regex: String,
    /// How Kerberos knows who we are.
    #[attr(default, unused = "Kerberos is not supported")]
    gssapi_kerberos_auth_type: String,
    /// Path of the configuration of Kerberos.
    #[attr(default, unused = "Kerberos is not supported")]
    gssapi_kerberos_config_path: String,
    /// Path of a key for Kerberos.
    #[attr(default, unused = "Kerberos is not supported")]
    gssapi_key_tab_path: String,
    /// Realm of Kerberos.
    #[attr(default, unused = "Kerberos is not supported")]
    gssapi_realm: String,
    /// Name of the service in Kerberos.
    #[attr(default, unused = "Kerberos is not supported")]
    gssapi_service_name: String,
    /// Whether any broker is believed to be the right one: whoever is on the way can then read and change what is
    /// sent.
    #[attr(default = false)]
    insecure_skip_verify: bool,
    /// What the label `instance` says; without it, the one broker.
    #[attr(default)]
    instance: String,
    /// Labels of all metrics: `cluster=a,environment=production`.
    #[attr(default)]
    kafka_cluster_name: String,
    /// Brokers that are asked first, `host:port`; the others are found by them.
    #[attr(default)]
    kafka_uris: Vec<String>,
    /// Needs no setting: what is spoken is agreed on with each broker.
    #[attr(default = "2.0.0")]
    kafka_version: String,
    /// Path of the certificate's key.
    #[attr(file, default)]
    key_file: String,
    /// Ends of each partition that are remembered, by which a lag in records becomes one in time.
    #[attr(default = 1000)]
    max_offsets: u64,
    /// How long it is believed which topics there are.
    #[attr(default = "1m")]
    metadata_refresh_interval: Duration,
    /// Whether groups are shown with all topics that they have read, and not only with what they read now.
    #[attr(default = true)]
    offset_show_all: bool,
    /// Has no effect.
    #[attr(default = 30, unused = "metadata_refresh_interval counts")]
    prune_interval_seconds: i64,
    /// Whether Kerberos goes without an extension.
    #[attr(default = false, unused = "Kerberos is not supported")]
    sasl_disable_pafx_fast: bool,
    /// `plain`, `scram-sha256` or `scram-sha512`.
    #[attr(default)]
    sasl_mechanism: String,
    /// The password, if `use_sasl` is set.
    #[attr]
    sasl_password: Option<Secret>,
    /// The name, if `use_sasl` is set.
    #[attr(default)]
    sasl_username: String,
    /// The name that certificates of brokers must carry, if not their host.
    #[attr(default)]
    tls_server_name: String,
    /// Has no effect.
    #[attr(
        default = 100,
        unused = "each broker is asked for all of its topics at once"
    )]
    topic_workers: i64,
    /// Pattern of topics that are not shown.
    #[attr(default = "^$")]
    topics_exclude_regex: String,
    /// Pattern of topics that are shown.
    #[attr(default = ".*")]
    topics_filter_regex: String,
    /// Whether brokers are told which mechanism of SASL is used: all of them want to hear it.
    #[attr(
        default = true,
        unused = "the mechanism is always told, as all brokers since Kafka 1.0 want it"
    )]
    use_sasl_handshake: bool,
    /// Whether brokers ask who we are.
    #[attr(default = false)]
    use_sasl: bool,
    /// Whether connections are encrypted.
    #[attr(default = false)]
    use_tls: bool,
    /// Whether offsets of groups are read from ZooKeeper.
    #[attr(
        default = false,
        unused = "no client keeps offsets in ZooKeeper since Kafka 0.9"
    )]
    use_zookeeper_lag: bool,
    /// Where ZooKeeper is.
    #[attr(default, unused = "ZooKeeper is not asked")]
    zookeeper_uris: Vec<String>,
}

type Wrong = (&'static str, String);

impl Arguments {
    fn check(&self) -> Result<(), Wrong> {
        check_brokers(&self.kafka_uris).map_err(|why| ("kafka_uris", why))?;
        if self.instance.is_empty() && self.kafka_uris.len() > 1 {
            let why = "must be set, as kafka_uris names several brokers";
            return Err(("instance", why.to_owned()));
        }
        if self.use_sasl && (self.sasl_username.is_empty() || self.password().is_empty()) {
            let why = "and sasl_password must be set with use_sasl";
            return Err(("sasl_username", why.to_owned()));
        }
        if self.cert_file.is_empty() != self.key_file.is_empty() {
            let why = "and key_file belong together, set both or none";
            return Err(("cert_file", why.to_owned()));
        }
        self.mechanism().map_err(|why| ("sasl_mechanism", why))?;
        for (name, pattern) in [
            ("groups_exclude_regex", &self.groups_exclude_regex),
            ("groups_filter_regex", &self.groups_filter_regex),
            ("topics_exclude_regex", &self.topics_exclude_regex),
            ("topics_filter_regex", &self.topics_filter_regex),
        ] {
            search(pattern).map_err(|why| (name, why.to_string()))?;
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

    fn access(&self) -> Result<Access, String> {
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
            Ok::<_, String>((client, tls.server_name()))
        });
        let sasl = self
            .use_sasl
            .then(|| with_password(self.mechanism()?, &self.sasl_username, self.password()));
        Ok(Access {
            tls: tls.transpose()?,
            sasl: sasl.transpose()?,
            timeout: TIMEOUT,
            ..Access::new(&self.kafka_uris, "kafka_exporter")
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

/// What one pattern finds and the other does not.
fn matches(filter: &str, exclude: &str) -> Result<Matches, String> {
    let compile = |source: &str| -> Result<Regex, String> {
        search(source).map_err(|error| error.to_string())
    };
    let (filter, exclude) = (compile(filter)?, compile(exclude)?);
    Ok(Box::new(move |name| {
        filter.is_match(name) && !exclude.is_match(name)
    }))
}

/// A cluster.
#[derive(Debug)]
pub struct Server {
    instance: String,
    kafka: Kafka,
}

impl MetricsSource for Server {
    type Arguments = Arguments;

    const JOB: &'static str = "kafka";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, String> {
        let options = Options {
            topics: matches(
                &arguments.topics_filter_regex,
                &arguments.topics_exclude_regex,
            )?,
            groups: matches(
                &arguments.groups_filter_regex,
                &arguments.groups_exclude_regex,
            )?,
            labels: arguments.labels(),
            all_offsets: arguments.offset_show_all,
            refresh_interval: arguments.metadata_refresh_interval,
            ends_max: usize::try_from(arguments.max_offsets).unwrap_or(usize::MAX),
        };
        // As in Alloy, one broker is the instance, whatever the argument says.
        let instance = match &arguments.kafka_uris[..] {
            [only] => only.clone(),
            _ => arguments.instance.clone(),
        };
        Ok(Self {
            instance,
            kafka: Kafka::new(arguments.access()?.cluster(), options),
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn collect(&self, _: &Query, page: &mut Exposition) -> Result<(), String> {
        self.kafka.collect(page).await
    }
}

#[cfg(test)]
mod tests {
    use common::testing::decode;

    use super::*;

    #[test]
    fn arguments_are_those_of_alloy() {
        let one = "kafka_uris = [\"a:9092\"]";
        let good = format!("{one}\nkafka_cluster_name = \"cluster=a,b\"\nuse_tls = true");
        let arguments = decode::<Arguments>(&good).unwrap();
        let label = ("cluster".to_owned(), "a".to_owned());
        assert_eq!(arguments.labels(), [label]);
        for (bad, part) in [
            ("", "names no broker"),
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
