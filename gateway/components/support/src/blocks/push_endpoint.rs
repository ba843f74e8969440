//! The arguments shared by the `endpoint` blocks of `loki.write` and `pyroscope.write`.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use data_encoding::HEXLOWER;
use engine::{
    batch::Tenant,
    boxed,
    delivery::{
        AddressScope, BackendAddress, DeliveryVerdict, EndpointIdentity, EndpointSet, RetryPolicy,
    },
    graph::ComponentError,
    net::tenant::TENANT_HEADER,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, Uri};
use md5::{Digest, Md5};
use transport::backoff::{Backoff, Jitter};

use super::{
    http_client::{self, HttpClient, HttpClientArguments, RequestError, UrlError},
    link::LinkLimits,
    user,
};
use crate::ArgumentError;

/// A backend to push data to.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct PushEndpoint {
    /// URL to send data to. For Loki, the full URL, such as `http://loki:3100/loki/api/v1/push`.
    /// For Pyroscope, the base URL, such as `http://pyroscope:4040`.
    #[attr]
    pub url: String,
    #[squash]
    pub client: HttpClientArguments,
    /// The tenant to send as `X-Scope-OrgID` with data that has none, including data that is
    /// already queued. A configured header of that name takes precedence. Specific to Corten.
    #[attr(default)]
    pub default_tenant: String,
    /// Additional headers to send with every request.
    #[attr(default)]
    pub headers: BTreeMap<String, String>,
    /// Maximum backoff between retries.
    #[attr(default = "5m")]
    pub max_backoff_period: Duration,
    /// Number of retries after which data is dropped. 0 retries indefinitely. Alloy's default is
    /// 10, which loses data in an outage of a few minutes.
    #[attr(default = 0)]
    pub max_backoff_retries: u32,
    /// Initial backoff between retries. It doubles after each failure.
    #[attr(default = "500ms")]
    pub min_backoff_period: Duration,
    /// Name that identifies the endpoint's queue. Unnamed endpoints are identified by their URL.
    #[attr(default)]
    pub name: String,
    /// Timeout for each request.
    #[attr(default = "10s")]
    pub remote_timeout: Duration,
    /// Whether to retry after an HTTP 429 response. If `false`, the data is dropped and counted.
    #[attr(default = true)]
    pub retry_on_http_429: bool,
    /// Bandwidth limit and priorities for a slow or metered network link.
    #[block(default)]
    pub link: LinkLimits,
}

/// Maximum response size. Responses contain only a short error message.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// Backoff multiplier. Matches Alloy.
const BACKOFF_MULTIPLIER: f64 = 2.0;

/// Backoff jitter as a fraction, so that nodes do not retry in lockstep.
const BACKOFF_JITTER: f64 = 0.2;

/// An invalid entry of `headers`. The message reads on from the argument's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// The name is invalid.
    #[error("contains {0:?}, which is not a valid HTTP header name")]
    Name(String),
    /// The value of the named header is invalid.
    #[error("contains {0:?}, whose value is not a valid HTTP header value")]
    Value(String),
}

impl PushEndpoint {
    fn check(&self) -> Result<(), ArgumentError> {
        default_tenant_header(&self.default_tenant)?;
        self.header_map()
            .map_err(|message| ArgumentError::new("headers", message))?;
        for (argument, time) in [
            ("min_backoff_period", self.min_backoff_period),
            ("max_backoff_period", self.max_backoff_period),
            ("remote_timeout", self.remote_timeout),
        ] {
            if time.is_zero() {
                return Err(ArgumentError::new(argument, "must be greater than 0"));
            }
        }
        Ok(())
    }

    /// An invalid URL is only a warning, so that an unset environment variable does not break the
    /// rest of the configuration.
    fn warnings(&self) -> Option<(&'static str, String)> {
        let why = self.url().err()?;
        Some((
            "url",
            format!("{why}; data is queued until the URL is fixed"),
        ))
    }

    /// Returns the URL without credentials.
    ///
    /// # Errors
    /// Fails unless it is an HTTP or HTTPS URL with a host.
    pub fn url(&self) -> Result<Uri, UrlError> {
        http_client::url(&self.shown_url())
    }

    /// Returns the URL's host and port, for use as a metric label.
    pub fn host(&self) -> String {
        let url = self.url().unwrap_or_default();
        let host = url.authority().map_or("", |authority| authority.as_str());
        host.to_owned()
    }

    /// Returns the URL without credentials, for display.
    pub fn shown_url(&self) -> String {
        user::split(&self.url).0
    }

    /// Returns the client arguments, including credentials from the URL.
    fn client(&self) -> HttpClientArguments {
        let mut client = self.client.clone();
        if !client.has_credentials() {
            client.basic_auth = user::split(&self.url).1;
        }
        client
    }

    /// Identifies the endpoint by its URL and username, without the password.
    fn identity(&self) -> String {
        match user::split(&self.url) {
            (url, Some(account)) => format!("{}@{url}", account.username),
            (url, None) => url,
        }
    }

    /// Returns the configured headers.
    ///
    /// # Errors
    /// Fails if a name or value is invalid.
    pub fn header_map(&self) -> Result<HeaderMap, HeaderError> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            let header = HeaderName::from_bytes(name.as_bytes())
                .map_err(|_| HeaderError::Name(name.clone()))?;
            let value =
                HeaderValue::from_str(value).map_err(|_| HeaderError::Value(name.clone()))?;
            headers.insert(header, value);
        }
        Ok(headers)
    }

    /// Whether `headers` or `http_headers` sets the tenant header.
    pub fn names_tenant(&self) -> bool {
        let mut names = self.headers.keys().chain(self.client.header_names());
        names.any(|name| name.eq_ignore_ascii_case(TENANT_HEADER.as_str()))
    }

    /// Returns the retry policy.
    pub fn retry(&self) -> RetryPolicy {
        RetryPolicy {
            enabled: true,
            initial: self.min_backoff_period,
            max: self.max_backoff_period.max(self.min_backoff_period),
            multiplier: BACKOFF_MULTIPLIER,
            randomization: BACKOFF_JITTER,
            max_elapsed: self.retry_deadline(),
        }
    }

    /// Converts `max_backoff_retries` to a time limit: the sum of the backoffs.
    fn retry_deadline(&self) -> Option<Duration> {
        if self.max_backoff_retries == 0 {
            return None;
        }

        let longest = self.max_backoff_period.max(self.min_backoff_period);
        let mut backoff = Backoff::new(self.min_backoff_period, longest)
            .with_multiplier(BACKOFF_MULTIPLIER)
            .with_jitter(Jitter::None);
        let mut total = Duration::ZERO;
        for remaining in (1..=self.max_backoff_retries).rev() {
            let delay = backoff.next_delay();
            if delay == longest {
                return Some(total.saturating_add(delay.saturating_mul(remaining)));
            }
            total = total.saturating_add(delay);
        }
        Some(total)
    }
}

/// Converts a `default_tenant` argument to a header value, or to `None` if it is empty.
///
/// # Errors
/// Fails if it is not a valid tenant name.
pub fn default_tenant_header(name: &str) -> Result<Option<HeaderValue>, ArgumentError> {
    let tenant = Tenant::new(name)
        .map_err(|error| ArgumentError::new("default_tenant", format!("is invalid: {error}")))?;
    // Tenant IDs contain only characters that are valid in a header.
    Ok(tenant
        .header_value()
        .and_then(|name| HeaderValue::from_str(name).ok()))
}

/// Identifies a backend by its URL, user name and tenant header. Other headers can differ between
/// nodes that write to the same place. Unless `names_tenant` is set, the tenant in `headers` is the
/// `default_tenant`.
pub fn backend_address(
    url: Option<Uri>,
    client: &HttpClientArguments,
    headers: &HeaderMap,
    names_tenant: bool,
) -> BackendAddress {
    let account = client
        .basic_auth
        .clone()
        .map(|login| login.into_account_name());
    let tenant = headers
        .get(TENANT_HEADER)
        .map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
    let tenant = tenant.unwrap_or_default();
    let mut address = BackendAddress::new(url, vec![account.unwrap_or_default(), tenant.clone()]);
    address.set_headers(headers);
    if !names_tenant {
        address.set_header(TENANT_HEADER.as_str(), b"");
        address.set(AddressScope::Tenant, "default_tenant", tenant);
    }
    client.add_to_address(&mut address);
    address
}

/// Sends requests to an endpoint.
pub struct PushClient {
    pub address: BackendAddress,
    client: HttpClient,
    url: Result<Uri, ArgumentError>,
    headers: HeaderMap,
    timeout: Duration,
}

impl PushClient {
    /// Creates a client without connecting.
    ///
    /// # Errors
    /// The message names the invalid argument.
    pub fn new(endpoint: &PushEndpoint) -> Result<Self, ComponentError> {
        let mut headers = endpoint.header_map()?;
        if !endpoint.names_tenant()
            && let Some(value) = default_tenant_header(&endpoint.default_tenant)?
        {
            headers.insert(TENANT_HEADER, value);
        }

        Ok(Self {
            address: backend_address(
                endpoint.url().ok(),
                &endpoint.client(),
                &headers,
                endpoint.names_tenant(),
            ),
            client: HttpClient::new(&endpoint.client())?,
            url: endpoint
                .url()
                .map_err(|error| ArgumentError::new("url", error)),
            headers,
            timeout: endpoint.remote_timeout,
        })
    }

    /// Returns the endpoint's URL.
    ///
    /// # Errors
    /// Fails if the configured URL is invalid.
    pub fn url(&self) -> Result<&Uri, ArgumentError> {
        self.url.as_ref().map_err(Clone::clone)
    }

    /// Makes one attempt to send `body` on behalf of `tenant`.
    ///
    /// # Errors
    /// Returns the verdict for a request that got no response.
    #[boxed]
    pub async fn post(
        &self,
        url: Uri,
        (content, attempt): (HeaderMap, u32),
        tenant: &Tenant,
        body: Bytes,
    ) -> Result<Response<Bytes>, DeliveryVerdict> {
        let mut private = self.headers.clone();
        // Tenant IDs contain only characters that are valid in a header.
        if let Some(name) = tenant.header_value()
            && let Ok(value) = HeaderValue::from_str(name)
        {
            private.insert(TENANT_HEADER, value);
        }
        retry_attempt(attempt, &mut private);
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = url;
        *request.headers_mut() = content;
        let timeout = self.timeout;
        let bytes_max = RESPONSE_BYTES_MAX;
        let response = self.client.deliver(request, &private, timeout, bytes_max);
        match response.await {
            Ok(response) => Ok(response),
            Err(error) => Err(no_response(&self.client, error).await),
        }
    }
}

/// Classifies a request that got no response. If credentials are unavailable, it was never sent.
#[boxed]
pub async fn no_response(client: &HttpClient, error: RequestError) -> DeliveryVerdict {
    match (client.check_credentials().await, error) {
        (Ok(()), RequestError::NoResponse(error)) => DeliveryVerdict::no_response(&error),
        (Ok(()), error) => DeliveryVerdict::unanswered(error.to_string()),
        (Err(error), _) => DeliveryVerdict::unready(error.to_string()),
    }
}

/// Sets the `Retry-Attempt` header, from which Mimir computes `Retry-After`.
pub fn retry_attempt(attempt: u32, headers: &mut HeaderMap) {
    if attempt > 0 {
        headers.insert(RETRY_ATTEMPT, attempt.into());
    }
}

const RETRY_ATTEMPT: HeaderName = HeaderName::from_static("retry-attempt");

/// Builds the queue descriptors of a component, one per endpoint. Each endpoint comes with its
/// `tenant_id`.
///
/// # Errors
/// Fails if two endpoints are identical.
pub fn endpoints<'e>(
    component: &Arc<str>,
    endpoints: impl Iterator<Item = (&'e PushEndpoint, &'e str)>,
) -> Result<Arc<EndpointSet>, engine::graph::ComponentError> {
    let endpoints: Vec<_> = endpoints.collect();
    let identities = endpoints
        .iter()
        .map(|(endpoint, tenant)| match endpoint.name.as_str() {
            "" => {
                let account = endpoint.client().basic_auth;
                let account = account.map(|account| account.into_account_name());
                let rest = format!(
                    "{tenant} {account:?} {:?}{}",
                    endpoint.headers, endpoint.default_tenant
                );
                (short_hash(&endpoint.identity()), rest)
            }
            name => (name.to_owned(), String::new()),
        });

    let keys = keys(&identities.collect::<Vec<_>>());
    let duplicate = (1..keys.len()).find(|at| keys[..*at].contains(&keys[*at]));
    if let Some(host) = duplicate.map(|at| endpoints[at].0.host()) {
        return Err(format!("at {host} is duplicated; give each endpoint a unique name").into());
    }

    let identities = keys.into_iter().zip(&endpoints);
    let identities = identities.map(|(key, (endpoint, tenant))| EndpointIdentity {
        key,
        is_named: !endpoint.name.is_empty(),
        target: {
            let account = endpoint
                .client()
                .basic_auth
                .map(|account| account.into_account_name());
            format!(
                "{} {tenant} {account:?} {:?}{}",
                endpoint.url, endpoint.headers, endpoint.default_tenant
            )
        },
    });
    Ok(EndpointSet::new(component, identities.collect())?)
}

/// Computes a queue key for each endpoint. Endpoints that share a URL, such as tenants of one
/// backend, get a hash of their other settings as a suffix.
pub fn keys(endpoints: &[(String, String)]) -> Vec<String> {
    let key = |(identity, rest): &(String, String)| {
        let there = endpoints.iter().filter(|(other, _)| other == identity);
        match there.count() {
            1 => identity.clone(),
            _ => format!("{identity}~{}", short_hash(rest)),
        }
    };
    endpoints.iter().map(key).collect()
}

fn short_hash(text: &str) -> String {
    let digest = Md5::digest(text.as_bytes());
    HEXLOWER.encode(&digest[..3])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode_endpoint(text: &str) -> Result<PushEndpoint, String> {
        crate::testing::decode(text)
    }

    #[test]
    fn defaults_match_alloy_except_unlimited_retries() {
        let endpoint =
            decode_endpoint(r#"url = "http://user@loki:3100/loki/api/v1/push""#).unwrap();
        let retry = endpoint.retry();
        assert_eq!(retry.initial, Duration::from_millis(500));
        assert_eq!(retry.max, Duration::from_secs(300));
        assert_eq!(retry.max_elapsed, None);
        assert_eq!(endpoint.host(), "loki:3100");
    }

    #[test]
    fn url_credentials_are_sent_but_not_displayed() {
        let endpoint = decode_endpoint(r#"url = "http://me:key@loki:3100/push""#).unwrap();
        assert_eq!(endpoint.url().unwrap(), "http://loki:3100/push");
        assert_eq!(endpoint.shown_url(), "http://loki:3100/push");
        assert_eq!(endpoint.identity(), "me@http://loki:3100/push");
        let account = endpoint.client().basic_auth.unwrap();
        assert_eq!(account.username, "me");
        assert_eq!(account.password.unwrap().expose(), "key");
    }

    #[test]
    fn max_retries_becomes_sum_of_backoffs() {
        let text = "url = \"http://a\"\nmax_backoff_retries = 4\nmax_backoff_period = \"2s\"";
        let retry_deadline = decode_endpoint(text).unwrap().retry().max_elapsed;
        let pauses = Duration::from_millis(500 + 1000 + 2000 + 2000);
        assert_eq!(retry_deadline, Some(pauses));
    }

    #[test]
    fn duplicate_endpoints_are_rejected() {
        let of = |texts: &[&str]| {
            let all: Vec<_> = texts
                .iter()
                .map(|text| decode_endpoint(text).unwrap())
                .collect();
            endpoints(&"a.b.c".into(), all.iter().map(|one| (one, "")))
                .map(drop)
                .map_err(|error| error.to_string())
        };
        let one = r#"url = "http://a""#;
        let named = "url = \"http://a\"\nname = \"b/d\"";
        assert_eq!(of(&[one, named, r#"url = "http://c""#]), Ok(()));
        let tenant = "url = \"http://a\"\nheaders = {\"X-Scope-OrgID\" = \"b\"}";
        assert_eq!(of(&[one, tenant]), Ok(()));
        for twice in [[one, one], [named, named]] {
            let error = of(&twice).unwrap_err();
            assert!(error.contains("at a is duplicated"), "{error}");
        }
    }

    #[test]
    fn invalid_url_is_only_a_warning() {
        for url in ["", "loki:3100/push", "<URL>"] {
            let text = format!("url = {url:?}");
            let warnings = crate::testing::warnings::<PushEndpoint>(&text);
            assert!(warnings[0].contains("data is queued"), "{warnings:?}");
            let pusher = PushClient::new(&decode_endpoint(&text).unwrap()).unwrap();
            assert!(
                pusher
                    .url()
                    .unwrap_err()
                    .to_string()
                    .contains("expected http://")
            );
        }
    }

    #[test]
    fn warning_omits_the_password_of_an_invalid_url() {
        for url in ["me:p4ss@loki:3100/push", "http://me:p4ss /x@loki/push"] {
            let warnings = crate::testing::warnings::<PushEndpoint>(&format!("url = {url:?}"));
            assert!(!warnings[0].contains("p4ss"), "{warnings:?}");
        }
    }

    #[test]
    fn errors_name_the_invalid_argument() {
        for (text, argument) in [
            ("url = \"http://a\"\nheaders = {\"a b\" = \"c\"}", "headers"),
            (
                "url = \"http://a\"\nremote_timeout = \"0s\"",
                "remote_timeout",
            ),
        ] {
            let error = decode_endpoint(text).unwrap_err();
            assert!(error.contains(argument), "{text}: {error}");
        }
    }
}
