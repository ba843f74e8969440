//! What stands in the block: Alloy's arguments.

use std::{collections::BTreeMap, time::Duration};

use common::{
    blocks::{
        http_client::{HttpClientArguments, url},
        push_endpoint,
        rule::RuleBlock,
        user,
    },
    sigv4::Sigv4,
};
use engine::{
    batch::Merging,
    delivery::{Budget, CatchUp, OnFull, QueueSettings, QueueSize, Retry},
};
use http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use syntax::OptionalSecret;

use super::{
    super::receive_http::Message,
    identity::{AzureAd, GoogleIam},
    meters::Sizes,
};

/// Where series go.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Labels for all series that do not have them.
    #[attr(default)]
    pub(super) external_labels: BTreeMap<String, String>,
    /// Where series go; each endpoint gets all of them.
    #[block(name = "endpoint")]
    pub(super) endpoints: Vec<Endpoint>,
    /// What becomes of what waits.
    #[block]
    pub(super) wal: Option<Wal>,
}

/// An endpoint that takes series.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Endpoint {
    /// The whole URL. A user and a password in it are sent as basic authentication, unless other
    /// credentials are set.
    #[attr]
    pub(super) url: String,
    #[squash]
    pub(super) client: HttpClientArguments,
    /// Headers of each request. They go to no other host, and those of remote write itself stay as they
    /// are.
    #[attr(default)]
    pub(super) headers: BTreeMap<String, OptionalSecret>,
    /// The endpoint's name in metrics, and of its queue: what is owed follows the name. Without it,
    /// what is owed follows the URL, and a new URL in its place.
    #[attr(default)]
    pub(super) name: String,
    /// The message: `prometheus.WriteRequest`, or `io.prometheus.write.v2.Request` with the former for
    /// endpoints that do not know it.
    #[attr(default = Message::V1)]
    pub(super) protobuf_message: Message,
    /// How long a request may take.
    #[attr(default = "30s")]
    pub(super) remote_timeout: Duration,
    /// Whether requests go to the addresses of the host in turn.
    #[attr(default = false, unused = "a connection is kept to one address")]
    pub(super) round_robin_dns: bool,
    /// Whether exemplars are sent.
    #[attr(default = true)]
    pub(super) send_exemplars: bool,
    /// Whether native histograms are sent.
    #[attr(default = false)]
    pub(super) send_native_histograms: bool,
    /// What is said about families.
    #[block(default)]
    pub(super) metadata_config: MetadataConfig,
    /// How samples wait, and in how many requests they go.
    #[block(default)]
    pub(super) queue_config: QueueConfig,
    /// Shows a token of Microsoft Entra, as Azure Monitor wants it.
    #[block]
    pub(super) azuread: Option<AzureAd>,
    /// Shows a token of Google Cloud.
    #[block]
    pub(super) google_iam: Option<GoogleIam>,
    /// Signs requests for Amazon Web Services.
    #[block]
    pub(super) sigv4: Option<Sigv4>,
    /// Rules for the labels of series, and for which series are sent.
    #[block(name = "write_relabel_config")]
    pub(super) write_relabel_configs: Vec<RuleBlock>,
}

/// How samples wait, and in how many requests they go.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct QueueConfig {
    /// How long samples may wait for others to join them.
    #[attr(default = "5s")]
    pub(super) batch_send_deadline: Duration,
    /// Samples in memory for each request that may be under way.
    #[attr(
        default = 10000,
        unused = "what waits is on disk, and max_samples_per_send bounds a request"
    )]
    pub(super) capacity: u64,
    /// The longest pause before a request is sent again.
    #[attr(default = "5s")]
    pub(super) max_backoff: Duration,
    /// Samples that a request may have.
    #[attr(default = 2000)]
    pub(super) max_samples_per_send: u64,
    /// Requests that may be under way at once. Two with samples of the same series never are.
    #[attr(default = 50)]
    pub(super) max_shards: u64,
    /// The first pause before a request is sent again; each is twice as long as the one before.
    #[attr(default = "30ms")]
    pub(super) min_backoff: Duration,
    /// Least requests that may be under way at once.
    #[attr(
        default = 1,
        unused = "there are as many as there is work for, up to max_shards"
    )]
    pub(super) min_shards: u64,
    /// Whether what is answered with 429 is sent again. If not, it is given up and counted.
    #[attr(default = true)]
    pub(super) retry_on_http_429: bool,
    /// Age beyond which samples are given up and counted; zero is any age.
    #[attr(default = "0s")]
    pub(super) sample_age_limit: Duration,
}

/// What is said about families: types, units and helps.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct MetadataConfig {
    /// Families that are described in one request, if it is of 1.0.
    #[attr(default = 2000)]
    pub(super) max_samples_per_send: u64,
    /// Whether families are described at all.
    #[attr(default = true)]
    pub(super) send: bool,
    /// How often a family is described in requests of 1.0; those of 2.0 always say what is known.
    #[attr(default = "1m")]
    pub(super) send_interval: Duration,
}

/// What becomes of what waits. It stays in the log until the endpoint has it, also after a restart.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Wal {
    /// Age beyond which what waits is given up and counted. Without it, any age (in Alloy: 8 hours).
    #[attr]
    pub(super) max_keepalive_time: Option<Duration>,
    /// Time for which samples stay in Alloy's log after they were sent.
    #[attr(unused = "samples leave the WAL as soon as they are sent")]
    pub(super) min_keepalive_time: Option<Duration>,
    /// How often Alloy's log is cleaned.
    #[attr(unused = "the WAL gives space back at once")]
    pub(super) truncate_frequency: Option<Duration>,
}

type Wrong = (&'static str, String);

/// Headers that requests have anyway, and which would not be remote write with others.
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
    fn check(&self) -> Result<(), Wrong> {
        if let Some(name) = self.external_labels.keys().find(|name| name.is_empty()) {
            return Err((
                "external_labels",
                format!("has a label of the name {name:?}"),
            ));
        }
        let keys = self.keys();
        let twice = (1..keys.len()).find(|at| keys[..*at].contains(&keys[*at]));
        match twice {
            Some(at) => Err((
                "endpoint",
                format!("{:?} is there twice: give each a name of its own", keys[at]),
            )),
            None => Ok(()),
        }
    }

    /// What each endpoint is known by, if it is not the only one.
    pub(super) fn keys(&self) -> Vec<String> {
        let endpoints = self.endpoints.iter().map(Endpoint::place);
        push_endpoint::keys(&endpoints.collect::<Vec<_>>())
    }
}

impl Endpoint {
    /// Where it writes, and what tells it from others that write there.
    fn place(&self) -> (String, String) {
        if !self.name.is_empty() {
            return (self.name.clone(), String::new());
        }
        let account = self.client().basic_auth;
        let account = account.map(|account| account.username);
        let rules = &self.write_relabel_configs;
        let rest = format!("{account:?} {:?} {rules:?}", self.headers);
        (self.address(), rest)
    }

    /// Where its data ends up, whatever its name is.
    pub(super) fn target(&self) -> String {
        let account = self.client().basic_auth.map(|account| account.username);
        format!("{} {account:?} {:?}", self.address(), self.headers)
    }

    /// The URL without a user.
    pub(super) fn address(&self) -> String {
        user::split(&self.url).0
    }

    /// How requests are sent: also in whose name.
    pub(super) fn client(&self) -> HttpClientArguments {
        let mut client = self.client.clone();
        if self.clouds().next().is_none() && !client.has_credentials() {
            client.basic_auth = user::split(&self.url).1;
        }
        client
    }

    /// The blocks by which a cloud knows who writes.
    fn clouds(&self) -> impl Iterator<Item = &'static str> {
        let blocks = [
            ("azuread", self.azuread.is_some()),
            ("google_iam", self.google_iam.is_some()),
            ("sigv4", self.sigv4.is_some()),
        ];
        let given = blocks.into_iter().filter(|(_, is_given)| *is_given);
        given.map(|(name, _)| name)
    }

    fn check(&self) -> Result<(), Wrong> {
        self.header_map()?;
        let mut clouds = self.clouds();
        let cloud = clouds.next();
        if let Some(block) = cloud
            && (clouds.next().is_some() || self.client.has_credentials())
        {
            let why = "and other credentials are both set, keep one of them";
            return Err((block, why.to_owned()));
        }
        let has_header = self
            .headers
            .keys()
            .any(|name| name.eq_ignore_ascii_case("authorization"));
        if has_header && (cloud.is_some() || self.client.has_credentials()) {
            let why = "has Authorization, and other credentials are set, keep one of them";
            return Err(("headers", why.to_owned()));
        }
        match self.remote_timeout.is_zero() {
            true => Err(("remote_timeout", "must be above zero".to_owned())),
            false => Ok(()),
        }
    }

    fn warnings(&self) -> Vec<Wrong> {
        let is_reserved = |name: &&String| {
            let header = HeaderName::from_bytes(name.as_bytes());
            header.is_ok_and(|header| RESERVED.contains(&header))
        };
        let names = self.headers.keys().filter(is_reserved);
        let why = "which has no effect: it belongs to remote write itself";
        let names = names.map(|name| ("headers", format!("has {name:?}, {why}")));
        // A variable that is not set must not keep everything else from working.
        let place = self.uri().err();
        let place = place.map(|why| ("url", format!("{why}; without it what comes waits")));
        names.chain(place).collect()
    }

    /// Where requests go.
    ///
    /// # Errors
    /// What the argument lacks.
    pub(super) fn uri(&self) -> Result<Uri, String> {
        url(&self.address())
    }

    /// The headers of each request.
    pub(super) fn header_map(&self) -> Result<HeaderMap, Wrong> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            let wrong = |why: &str| ("headers", format!("has {name:?}, {why}"));
            let header = HeaderName::from_bytes(name.as_bytes())
                .map_err(|_| wrong("which is no name of a header"))?;
            if RESERVED.contains(&header) {
                continue;
            }
            let mut value = HeaderValue::from_str(value.expose())
                .map_err(|_| wrong("whose value cannot stand in a header"))?;
            value.set_sensitive(true);
            headers.insert(header, value);
        }
        Ok(headers)
    }
}

impl QueueConfig {
    fn check(&self) -> Result<(), Wrong> {
        let positive = [
            ("capacity", self.capacity > 0),
            ("max_samples_per_send", self.max_samples_per_send > 0),
            ("max_shards", self.max_shards > 0),
            ("min_shards", self.min_shards > 0),
            ("min_backoff", !self.min_backoff.is_zero()),
        ];
        if let Some((argument, _)) = positive.iter().find(|(_, is_positive)| !is_positive) {
            return Err((argument, "must be above zero".to_owned()));
        }
        if self.min_shards > self.max_shards {
            return Err(("min_shards", "must not be above max_shards".to_owned()));
        }
        if self.min_backoff > self.max_backoff {
            return Err(("min_backoff", "must not be above max_backoff".to_owned()));
        }
        Ok(())
    }

    pub(super) fn sizes(&self) -> Sizes {
        Sizes {
            shards_max: self.max_shards,
            shards_min: self.min_shards,
            capacity: self.capacity,
            samples_per_send: self.max_samples_per_send,
        }
    }

    /// The queue, and how its records become requests.
    pub(super) fn queue(&self, age_max: Option<Duration>) -> QueueSettings {
        let wait = self.batch_send_deadline.as_millis();
        QueueSettings {
            size: QueueSize::Unbounded,
            consumers: usize::try_from(self.max_shards).unwrap_or(usize::MAX),
            block_on_overflow: false,
            merging: Some(Merging {
                items: self.max_samples_per_send,
                items_max: self.max_samples_per_send,
                wait_milliseconds: u64::try_from(wait).unwrap_or(u64::MAX),
            }),
            // Samples that the operator no longer wants make room, as in Prometheus.
            budget: Budget {
                age: age_max,
                on_full: OnFull::DropOldest,
                ..Budget::default()
            },
            // Series are sent in the order of their samples.
            catch_up: CatchUp::InOrder,
            ..QueueSettings::default()
        }
    }

    pub(super) fn retry(&self) -> Retry {
        Retry {
            enabled: true,
            initial: self.min_backoff,
            max: self.max_backoff,
            multiplier: 2.0,
            // Prometheus has none; with it, nodes do not come back in step.
            randomization: 0.1,
            max_elapsed: None,
        }
    }
}

impl MetadataConfig {
    fn check(&self) -> Result<(), Wrong> {
        match self.max_samples_per_send {
            0 => Err(("max_samples_per_send", "must be above zero".to_owned())),
            _ => Ok(()),
        }
    }
}

/// What Alloy's log does when nothing is set.
const MIN_KEEPALIVE: Duration = Duration::from_secs(5 * 60);
const MAX_KEEPALIVE: Duration = Duration::from_secs(8 * 3600);

impl Wal {
    fn check(&self) -> Result<(), Wrong> {
        if self.truncate_frequency.is_some_and(|time| time.is_zero()) {
            return Err(("truncate_frequency", "must not be 0".to_owned()));
        }
        let min = self.min_keepalive_time.unwrap_or(MIN_KEEPALIVE);
        if self.max_keepalive_time.unwrap_or(MAX_KEEPALIVE) <= min {
            let why = "must be smaller than max_keepalive_time";
            return Err(("min_keepalive_time", why.to_owned()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use common::testing::{decode, warnings};

    use super::*;

    fn endpoint(text: &str) -> Result<Endpoint, String> {
        decode(&format!("url = \"http://mimir/push\"\n{text}"))
    }

    #[test]
    fn any_name_and_header_is_taken() {
        let text =
            "name = \"prod/mimir#1\"\nheaders = {\"User-Agent\" = \"x\", \"X-Scope-OrgID\" = 12}";
        let headers = endpoint(text).unwrap().header_map().unwrap();
        assert_eq!(headers["x-scope-orgid"], "12");
        assert_eq!(headers[header::USER_AGENT], "x");
        let text = "url = \"http://mimir/push\"\nheaders = {\"Content-Type\" = \"x\"}";
        let expected =
            "headers has \"Content-Type\", which has no effect: it belongs to remote write itself";
        assert_eq!(warnings::<Endpoint>(text), [expected]);
    }

    #[test]
    fn one_cloud_says_who_writes() {
        let azuread = |inner: &str| format!("azuread {{\n{inner}\n}}");
        let machine = azuread("managed_identity {\nclient_id = \"a\"\n}");
        for good in [
            machine.as_str(),
            "google_iam { }",
            &azuread("cloud = \"AzureChina\"\nsdk { }"),
            &azuread("oauth {\nclient_id = \"a\"\nclient_secret = \"b\"\ntenant_id = \"c\"\n}"),
            &azuread("workload_identity {\nclient_id = \"a\"\ntenant_id = \"c\"\n}"),
        ] {
            assert!(endpoint(good).is_ok(), "{good}: {:?}", endpoint(good));
        }
        for (bad, words) in [
            (format!("{machine}\ngoogle_iam {{ }}"), "azuread and other"),
            (
                format!("{machine}\nbearer_token = \"a\""),
                "azuread and other",
            ),
            (azuread(""), "is needed"),
            (azuread("sdk { }\nmanaged_identity { }"), "only one"),
        ] {
            let error = endpoint(&bad).unwrap_err();
            assert!(error.contains(words), "{bad}: {error}");
        }
    }
}
