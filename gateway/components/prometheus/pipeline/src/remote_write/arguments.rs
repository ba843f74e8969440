//! The arguments of `prometheus.remote_write`.

use std::{collections::BTreeMap, time::Duration};

use cloud::sigv4::Sigv4;
use engine::{
    batch::MergeSettings,
    delivery::{CatchUp, OnFull, QueueBudget, QueueSettings, QueueSize, RetryPolicy},
    graph::ComponentError,
};
use http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use support::{
    ArgumentError, ArgumentWarning,
    blocks::{
        http_client::{HttpClientArguments, url},
        link::LinkLimits,
        push_endpoint,
        rule::RuleBlock,
        user,
    },
};
use syntax::OptionalSecret;

use super::{
    super::receive_http::ProtobufMessage,
    identity::{AzureAd, GoogleIam},
    metrics::QueueSizes,
};

/// The arguments of `prometheus.remote_write`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Labels to add to every series that does not already have them.
    #[attr(default)]
    pub(super) external_labels: BTreeMap<String, String>,
    /// An endpoint to send series to. Each endpoint gets all series.
    #[block(name = "endpoint")]
    pub(super) endpoints: Vec<EndpointBlock>,
    /// Retention of queued samples.
    #[block]
    pub(super) wal: Option<WalBlock>,
}

/// An endpoint to send series to.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct EndpointBlock {
    /// The full URL. Credentials in it are used for basic authentication, unless others are set.
    #[attr]
    pub(super) url: String,
    #[squash]
    pub(super) client: HttpClientArguments,
    /// The tenant to send as `X-Scope-OrgID` with data that has none, including data that is
    /// already queued. A configured header of that name takes precedence. Specific to Corten.
    #[attr(default)]
    pub(super) default_tenant: String,
    /// The label that names the cluster of a Prometheus HA pair, as configured in Mimir or Cortex.
    #[attr(default = "cluster")]
    pub(super) ha_cluster_label: String,
    /// The label that names the replica of a Prometheus HA pair. Series of different replicas never
    /// share a request, because Mimir and Cortex accept or discard a request by its first series.
    #[attr(default = "__replica__")]
    pub(super) ha_replica_label: String,
    /// Whether the backend accepts samples that are older than the newest of their series. Series that
    /// move between cluster nodes are then sent at once, without waiting for their previous node.
    #[attr(default = false)]
    pub(super) accepts_out_of_order: bool,
    /// Headers to send with every request. They are not forwarded to another host on a redirect,
    /// and cannot override the headers of the protocol.
    #[attr(default)]
    pub(super) headers: BTreeMap<String, OptionalSecret>,
    /// Client headers to forward with the samples of their request. They are stored in the WAL, and
    /// need `include_metadata` in the `otelcol` receiver. Configured headers take precedence.
    /// Specific to Corten.
    #[attr(default)]
    pub(super) include_metadata_keys: Vec<String>,
    /// The name of the endpoint in metrics, and of its queue. Queued samples follow the name.
    /// Without one they follow the URL, or a new URL that replaces it.
    #[attr(default)]
    pub(super) name: String,
    /// The protobuf message: `prometheus.WriteRequest`, or `io.prometheus.write.v2.Request`, which
    /// falls back to the former if the endpoint does not support it.
    #[attr(default = ProtobufMessage::V1)]
    pub(super) protobuf_message: ProtobufMessage,
    /// Timeout of each request.
    #[attr(default = "30s")]
    pub(super) remote_timeout: Duration,
    /// Whether requests rotate over the addresses of the host.
    #[attr(default = false, unused = "a connection is kept to one address")]
    pub(super) round_robin_dns: bool,
    /// Whether exemplars are sent.
    #[attr(default = true)]
    pub(super) send_exemplars: bool,
    /// Whether native histograms are sent. If the backend rejects them, they become capped dead
    /// letters, and the float samples of their requests are still delivered. Alloy's default is `false`.
    #[attr(default = true)]
    pub(super) send_native_histograms: bool,
    /// Bandwidth limit and priorities for a slow or metered network link.
    #[block(default)]
    pub(super) link: LinkLimits,
    /// Settings for metric metadata.
    #[block(default)]
    pub(super) metadata_config: MetadataConfig,
    /// Settings for batching, concurrency and retries.
    #[block(default)]
    pub(super) queue_config: QueueConfig,
    /// Authenticates with a Microsoft Entra token, for Azure Monitor.
    #[block]
    pub(super) azuread: Option<AzureAd>,
    /// Authenticates with a Google Cloud token.
    #[block]
    pub(super) google_iam: Option<GoogleIam>,
    /// Signs requests with AWS Signature Version 4.
    #[block]
    pub(super) sigv4: Option<Sigv4>,
    /// Relabelling rules for the series sent to this endpoint. Of an edit, only appended rules apply to
    /// samples that are already queued.
    #[block(name = "write_relabel_config")]
    pub(super) write_relabel_configs: Vec<RuleBlock>,
}

/// Settings for batching, concurrency and retries.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct QueueConfig {
    /// How long a request waits for more samples. The default is `"5s"`, or `"250ms"` in a cluster.
    #[attr]
    pub(super) batch_send_deadline: Option<Duration>,
    /// Number of samples buffered in memory per shard.
    #[attr(
        default = 10000,
        unused = "samples are queued on disk, and max_samples_per_send limits a request"
    )]
    pub(super) capacity: u64,
    /// Maximum backoff between retries.
    #[attr(default = "5s")]
    pub(super) max_backoff: Duration,
    /// Maximum number of samples per request.
    #[attr(default = 2000)]
    pub(super) max_samples_per_send: u64,
    /// Maximum number of requests in flight. Requests that share a series are never sent
    /// concurrently.
    #[attr(default = 50)]
    pub(super) max_shards: u64,
    /// Initial backoff between retries. It doubles with each failure.
    #[attr(default = "30ms")]
    pub(super) min_backoff: Duration,
    /// Minimum number of shards.
    #[attr(
        default = 1,
        unused = "concurrency adapts to the load, up to max_shards"
    )]
    pub(super) min_shards: u64,
    /// Whether requests are retried after a 429 response. If not, their samples are dropped and
    /// counted.
    #[attr(default = true)]
    pub(super) retry_on_http_429: bool,
    /// Samples older than this are dropped and counted; zero is unlimited.
    #[attr(default = "0s")]
    pub(super) sample_age_limit: Duration,
}

/// Settings for metric metadata: type, unit and HELP.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct MetadataConfig {
    /// Maximum number of metadata entries per remote write 1.0 request.
    #[attr(default = 2000)]
    pub(super) max_samples_per_send: u64,
    /// Whether metadata is sent.
    #[attr(default = true)]
    pub(super) send: bool,
    /// How often a metric's metadata is sent with remote write 1.0. Version 2.0 sends it with every
    /// request.
    #[attr(default = "1m")]
    pub(super) send_interval: Duration,
}

/// Retention of queued samples. By default they stay in the WAL until the endpoint accepts them,
/// also across restarts.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct WalBlock {
    /// Queued samples older than this are dropped and counted. Unlimited by default (8 hours in
    /// Alloy).
    #[attr]
    pub(super) max_keepalive_time: Option<Duration>,
    /// How long Alloy keeps samples in its WAL after sending them.
    #[attr(unused = "samples are removed from the WAL as soon as they are sent")]
    pub(super) min_keepalive_time: Option<Duration>,
    /// How often Alloy truncates its WAL.
    #[attr(unused = "the WAL frees space continuously")]
    pub(super) truncate_frequency: Option<Duration>,
}

/// Headers that the protocol sets, and that cannot be overridden.
const RESERVED: [HeaderName; 13] = [
    header::ACCEPT_ENCODING,
    header::CONNECTION,
    header::CONTENT_ENCODING,
    header::CONTENT_LENGTH,
    header::CONTENT_TYPE,
    header::HOST,
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    header::TRANSFER_ENCODING,
    header::WWW_AUTHENTICATE,
    HeaderName::from_static("x-amz-date"),
    HeaderName::from_static("x-amz-security-token"),
    HeaderName::from_static("x-prometheus-remote-write-version"),
];

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if let Some(name) = self.external_labels.keys().find(|name| name.is_empty()) {
            return Err(ArgumentError::new(
                "external_labels",
                format!("has the invalid label name {name:?}"),
            ));
        }
        let keys = self.keys();
        let twice = (1..keys.len()).find(|at| keys[..*at].contains(&keys[*at]));
        match twice {
            Some(at) => Err(ArgumentError::new(
                "endpoint",
                format!(
                    "{:?} is duplicated; give each endpoint a unique name",
                    keys[at]
                ),
            )),
            None => Ok(()),
        }
    }

    /// The queue key of each endpoint.
    pub(super) fn keys(&self) -> Vec<String> {
        let endpoints = self.endpoints.iter().map(EndpointBlock::queue_identity);
        push_endpoint::keys(&endpoints.collect::<Vec<_>>())
    }
}

impl EndpointBlock {
    /// Its name or URL, and the settings that tell it from others with the same URL.
    fn queue_identity(&self) -> (String, String) {
        if !self.name.is_empty() {
            return (self.name.clone(), String::new());
        }
        let account = self.client().basic_auth;
        let account = account.map(|account| account.into_account_name());
        let rules = &self.write_relabel_configs;
        let rest = format!(
            "{account:?} {:?} {rules:?}{}",
            self.headers, self.default_tenant
        );
        (self.address(), rest)
    }

    /// Where its data ends up, whatever its name is.
    pub(super) fn target(&self) -> String {
        let account = self
            .client()
            .basic_auth
            .map(|account| account.into_account_name());
        format!(
            "{} {account:?} {:?}{}",
            self.address(),
            self.headers,
            self.default_tenant
        )
    }

    /// The URL without credentials.
    pub(super) fn address(&self) -> String {
        user::split(&self.url).0
    }

    /// The HTTP client settings, including credentials from the URL.
    pub(super) fn client(&self) -> HttpClientArguments {
        let mut client = self.client.clone();
        if self.clouds().next().is_none() && !client.has_credentials() {
            client.basic_auth = user::split(&self.url).1;
        }
        client
    }

    /// The names of the cloud authentication blocks that are set.
    fn clouds(&self) -> impl Iterator<Item = &'static str> {
        let blocks = [
            ("azuread", self.azuread.is_some()),
            ("google_iam", self.google_iam.is_some()),
            ("sigv4", self.sigv4.is_some()),
        ];
        let given = blocks.into_iter().filter(|(_, is_given)| *is_given);
        given.map(|(name, _)| name)
    }

    fn check(&self) -> Result<(), ArgumentError> {
        self.header_map()?;
        let forwarded = self.forwarded_headers()?;
        push_endpoint::default_tenant_header(&self.default_tenant)?;
        let mut clouds = self.clouds();
        let cloud = clouds.next();
        if let Some(block) = cloud
            && (clouds.next().is_some() || self.client.has_credentials())
        {
            let why = "and other credentials are both set; keep one of them";
            return Err(ArgumentError::new(block, why));
        }
        let has_header = self
            .headers
            .keys()
            .any(|name| name.eq_ignore_ascii_case("authorization"));
        let has_credentials = cloud.is_some() || self.client.has_credentials();
        if has_header && has_credentials {
            let why = "sets Authorization, and other credentials are also set; keep one of them";
            return Err(ArgumentError::new("headers", why));
        }
        if forwarded.contains(&header::AUTHORIZATION) && has_credentials {
            let why = "has Authorization, and other credentials are also set; keep one of them";
            return Err(ArgumentError::new("include_metadata_keys", why));
        }
        if self.remote_timeout.is_zero() {
            Err(ArgumentError::new(
                "remote_timeout",
                "must be greater than zero",
            ))
        } else {
            Ok(())
        }
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        let is_reserved = |name: &&String| {
            let header = HeaderName::from_bytes(name.as_bytes());
            header.is_ok_and(|header| RESERVED.contains(&header))
        };
        let names = self.headers.keys().filter(is_reserved);
        let why = "which has no effect: the remote write protocol sets it";
        let names = names.map(|name| ("headers", format!("has {name:?}, {why}")));
        // An unset environment variable must not stop the other components.
        let url_warning = self.uri().err();
        let url_warning = url_warning.map(|why| {
            (
                "url",
                format!("{why}; samples stay queued until it is fixed"),
            )
        });
        names.chain(url_warning).collect()
    }

    /// Parses the URL.
    ///
    /// # Errors
    /// Returns why it is invalid.
    pub(super) fn uri(&self) -> Result<Uri, ComponentError> {
        Ok(url(&self.address())?)
    }

    /// The names in `include_metadata_keys`, sorted.
    pub(super) fn forwarded_headers(&self) -> Result<Vec<HeaderName>, ArgumentError> {
        let mut headers = Vec::new();
        for name in &self.include_metadata_keys {
            let invalid = |why: &str| {
                ArgumentError::new("include_metadata_keys", format!("has {name:?}, {why}"))
            };
            let header = HeaderName::from_bytes(name.as_bytes())
                .map_err(|_| invalid("which is not a valid HTTP header name"))?;
            if RESERVED.contains(&header) || header == header::USER_AGENT {
                return Err(invalid("which the remote write protocol sets"));
            }
            headers.push(header);
        }
        headers.sort_by(|a, b| a.as_str().cmp(b.as_str()));
        headers.dedup();
        Ok(headers)
    }

    /// The headers of each request.
    pub(super) fn header_map(&self) -> Result<HeaderMap, ArgumentError> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            let invalid = |why: &str| ArgumentError::new("headers", format!("has {name:?}, {why}"));
            let header = HeaderName::from_bytes(name.as_bytes())
                .map_err(|_| invalid("which is not a valid HTTP header name"))?;
            if RESERVED.contains(&header) {
                continue;
            }
            let mut value = HeaderValue::from_str(value.expose())
                .map_err(|_| invalid("whose value is not a valid HTTP header value"))?;
            value.set_sensitive(true);
            headers.insert(header, value);
        }
        Ok(headers)
    }
}

/// Alloy's default.
const SEND_DEADLINE: Duration = Duration::from_secs(5);

/// Other members overtake the samples that a crash leaves unsent, and the backend then rejects them.
const CLUSTER_SEND_DEADLINE: Duration = Duration::from_millis(250);

impl QueueConfig {
    fn check(&self) -> Result<(), ArgumentError> {
        let positive = [
            ("capacity", self.capacity > 0),
            ("max_samples_per_send", self.max_samples_per_send > 0),
            ("max_shards", self.max_shards > 0),
            ("min_shards", self.min_shards > 0),
            ("min_backoff", !self.min_backoff.is_zero()),
        ];
        if let Some((argument, _)) = positive.iter().find(|(_, is_positive)| !is_positive) {
            return Err(ArgumentError::new(argument, "must be greater than zero"));
        }
        if self.min_shards > self.max_shards {
            return Err(ArgumentError::new(
                "min_shards",
                "must not be greater than max_shards",
            ));
        }
        if self.min_backoff > self.max_backoff {
            return Err(ArgumentError::new(
                "min_backoff",
                "must not be greater than max_backoff",
            ));
        }
        Ok(())
    }

    pub(super) fn sizes(&self) -> QueueSizes {
        QueueSizes {
            shards_max: self.max_shards,
            shards_min: self.min_shards,
            capacity: self.capacity,
            samples_per_send: self.max_samples_per_send,
        }
    }

    /// The queue and batch settings.
    pub(super) fn queue(&self, age_max: Option<Duration>, is_clustered: bool) -> QueueSettings {
        let default = if is_clustered {
            CLUSTER_SEND_DEADLINE
        } else {
            SEND_DEADLINE
        };
        let wait = self.batch_send_deadline.unwrap_or(default).as_millis();
        QueueSettings {
            size: QueueSize::Unbounded,
            consumers: usize::try_from(self.max_shards).unwrap_or(usize::MAX),
            consumers_argument: "max_shards",
            size_argument: Some("max_samples_per_send"),
            block_on_overflow: false,
            merging: Some(MergeSettings {
                items: self.max_samples_per_send,
                items_max: self.max_samples_per_send,
                wait_milliseconds: u64::try_from(wait).unwrap_or(u64::MAX),
            }),
            // Expired samples are dropped, as in Prometheus. Without an age limit, nothing is.
            budget: QueueBudget {
                age: age_max,
                on_full: age_max.map_or(OnFull::Refuse, |_| OnFull::DropOldest),
                ..QueueBudget::default()
            },
            // Samples must arrive in order.
            catch_up: CatchUp::InOrder,
            ..QueueSettings::default()
        }
    }

    pub(super) fn retry(&self) -> RetryPolicy {
        RetryPolicy {
            enabled: true,
            initial: self.min_backoff,
            max: self.max_backoff,
            multiplier: 2.0,
            // Prometheus has no jitter. It keeps nodes from retrying in step.
            randomization: 0.1,
            max_elapsed: None,
        }
    }
}

impl MetadataConfig {
    fn check(&self) -> Result<(), ArgumentError> {
        match self.max_samples_per_send {
            0 => Err(ArgumentError::new(
                "max_samples_per_send",
                "must be greater than zero",
            )),
            _ => Ok(()),
        }
    }
}

/// Alloy's defaults.
const MIN_KEEPALIVE: Duration = Duration::from_secs(5 * 60);
const MAX_KEEPALIVE: Duration = Duration::from_secs(8 * 3600);

impl WalBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.truncate_frequency.is_some_and(|time| time.is_zero()) {
            return Err(ArgumentError::new("truncate_frequency", "must not be 0"));
        }
        let min = self.min_keepalive_time.unwrap_or(MIN_KEEPALIVE);
        if self.max_keepalive_time.unwrap_or(MAX_KEEPALIVE) <= min {
            let why = "must be smaller than max_keepalive_time";
            return Err(ArgumentError::new("min_keepalive_time", why));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use support::testing::{decode, warnings};

    use super::*;

    fn decode_endpoint(text: &str) -> Result<EndpointBlock, String> {
        decode(&format!("url = \"http://mimir/push\"\n{text}"))
    }

    #[test]
    fn unset_send_deadline_is_short_in_a_cluster() {
        let explicit = "queue_config { batch_send_deadline = \"5s\" }";
        for (text, is_clustered, expected) in [
            ("", false, 5000),
            ("", true, 250),
            ("queue_config { max_shards = 2 }", true, 250),
            (explicit, true, 5000),
        ] {
            let config = decode_endpoint(text).unwrap().queue_config;
            let merging = config.queue(None, is_clustered).merging.unwrap();
            assert_eq!(merging.wait_milliseconds, expected, "{text}");
        }
    }

    #[test]
    fn accepts_any_name_and_header() {
        let text =
            "name = \"prod/mimir#1\"\nheaders = {\"User-Agent\" = \"x\", \"X-Scope-OrgID\" = 12}";
        let headers = decode_endpoint(text).unwrap().header_map().unwrap();
        assert_eq!(headers["x-scope-orgid"], "12");
        assert_eq!(headers[header::USER_AGENT], "x");
        let text = "url = \"http://mimir/push\"\nheaders = {\"Content-Type\" = \"x\"}";
        let expected = "headers has \"Content-Type\", which has no effect: the remote write protocol sets \
             it";
        assert_eq!(warnings::<EndpointBlock>(text), [expected]);
    }

    #[test]
    fn allows_only_one_kind_of_credentials() {
        let azuread = |inner: &str| format!("azuread {{\n{inner}\n}}");
        let machine = azuread("managed_identity {\nclient_id = \"a\"\n}");
        for good in [
            machine.as_str(),
            "google_iam { }",
            &azuread("cloud = \"AzureChina\"\nsdk { }"),
            &azuread("oauth {\nclient_id = \"a\"\nclient_secret = \"b\"\ntenant_id = \"c\"\n}"),
            &azuread("workload_identity {\nclient_id = \"a\"\ntenant_id = \"c\"\n}"),
        ] {
            assert!(
                decode_endpoint(good).is_ok(),
                "{good}: {:?}",
                decode_endpoint(good)
            );
        }
        for (bad, words) in [
            (format!("{machine}\ngoogle_iam {{ }}"), "azuread and other"),
            (
                format!("{machine}\nbearer_token = \"a\""),
                "azuread and other",
            ),
            (azuread(""), "must be set"),
            (azuread("sdk { }\nmanaged_identity { }"), "exactly one"),
        ] {
            let error = decode_endpoint(&bad).unwrap_err();
            assert!(error.contains(words), "{bad}: {error}");
        }
    }
}
