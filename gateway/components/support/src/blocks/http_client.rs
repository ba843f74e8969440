//! The arguments of the Prometheus HTTP client, as used by `discovery.http` and
//! `prometheus.scrape`.
//!
//! As in Alloy, password and token files are read on every request, so changes take effect
//! immediately.

mod assertion;
mod authorization;
mod client;
mod credential;
mod error;
mod oauth2;
mod tls;
mod url;

pub use assertion::OAuth2Grant;
pub use authorization::{Authorization, BasicAuth};
pub use client::{HttpClient, resolve};
pub use error::{CredentialsError, HttpClientError, RequestError, TokenError};
pub use oauth2::{OAuth2, OAuth2TokenSource};
pub use tls::{TlsConfig, TlsConfigError};
pub use url::{UrlError, url};

use std::{collections::BTreeMap, sync::Arc};

use credential::{CredentialSource, non_empty};
use engine::{
    delivery::BackendAddress,
    net::{
        client::{ClientSettings, PooledClient},
        dial,
        proxy::{ProxyConfig, ProxyUrlError},
        tls::ClientTls,
    },
};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use syntax::Secret;

use crate::ArgumentError;

/// HTTP client settings: authentication, proxy and TLS.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct HttpClientArguments {
    /// Bearer token to send in the `Authorization` header.
    #[attr]
    pub bearer_token: Option<Secret>,
    /// File containing the bearer token. It is read on every request.
    #[attr(file, default)]
    pub bearer_token_file: String,
    /// Whether to offer HTTP/2 on TLS connections. Defaults to `true`, except in
    /// `prometheus.remote_write`.
    #[attr]
    pub enable_http2: Option<bool>,
    /// Whether to follow redirects, up to ten. Credentials and `http_headers` are sent only to the
    /// original host and its subdomains, and never after a redirect from HTTPS to HTTP.
    #[attr(default = true)]
    pub follow_redirects: bool,
    /// Additional headers, each with the files that contain its values. The files are read on every
    /// request.
    #[attr(file, default)]
    pub http_header_files: BTreeMap<String, Vec<String>>,
    /// Additional headers to send with every request.
    #[attr(default)]
    pub http_headers: BTreeMap<String, Vec<Secret>>,
    /// Comma-separated IP addresses, CIDR ranges and domains that bypass the proxy. An entry with a
    /// port matches only that port. If set, requests to the local host also bypass the proxy.
    #[attr(default)]
    pub no_proxy: String,
    /// Headers to send to the proxy in `CONNECT` requests.
    #[attr(default)]
    pub proxy_connect_header: BTreeMap<String, Vec<Secret>>,
    /// Whether to use the proxy configured by the `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`
    /// environment variables.
    #[attr(default = false)]
    pub proxy_from_environment: bool,
    /// Proxy to send requests through: `http://host:port` or `socks5://host:port`.
    #[attr(default)]
    pub proxy_url: String,
    /// Sets an `Authorization` header with a custom scheme.
    #[block]
    pub authorization: Option<Authorization>,
    /// Configures HTTP basic authentication.
    #[block]
    pub basic_auth: Option<BasicAuth>,
    /// Configures OAuth 2.0 authentication.
    #[block]
    pub oauth2: Option<OAuth2>,
    /// Configures TLS: trusted CAs and the client certificate.
    #[block]
    pub tls_config: Option<TlsConfig>,
}

/// The proxy arguments, shared with the `oauth2` block.
#[derive(Clone, Copy, Debug)]
struct ProxyArguments<'a> {
    url: &'a str,
    no_proxy: &'a str,
    from_environment: bool,
    headers: &'a BTreeMap<String, Vec<Secret>>,
}

impl Default for HttpClientArguments {
    /// The same values as an empty block.
    fn default() -> Self {
        Self {
            bearer_token: None,
            bearer_token_file: String::new(),
            enable_http2: None,
            follow_redirects: true,
            http_header_files: BTreeMap::new(),
            http_headers: BTreeMap::new(),
            no_proxy: String::new(),
            proxy_connect_header: BTreeMap::new(),
            proxy_from_environment: false,
            proxy_url: String::new(),
            authorization: None,
            basic_auth: None,
            oauth2: None,
            tls_config: None,
        }
    }
}

impl HttpClientArguments {
    /// Returns the names of the arguments that are set, for components that warn about ignoring
    /// them.
    pub fn set(&self) -> Vec<&'static str> {
        let Self {
            enable_http2,
            follow_redirects,
            http_headers,
            tls_config,
            ..
        } = self;
        let others = [
            ("enable_http2", enable_http2.is_some()),
            ("follow_redirects", !follow_redirects),
            ("http_header_files", !self.http_header_files.is_empty()),
            ("http_headers", !http_headers.is_empty()),
            ("proxy_from_environment", self.proxy_from_environment),
            ("proxy_url", !self.proxy_url.is_empty()),
            ("tls_config", tls_config.is_some()),
        ];
        let others = others.into_iter().filter(|(_, is_set)| *is_set);
        self.credentials()
            .chain(others.map(|(name, _)| name))
            .collect()
    }

    /// Returns a client that uses the proxy and TLS settings, but adds no headers and follows no
    /// redirects.
    ///
    /// # Errors
    /// See [`HttpClient::new`].
    pub fn plain_client(&self) -> Result<PooledClient, HttpClientError> {
        client_settings(self.proxy(), self.tls_config.as_ref(), false).map(PooledClient::new)
    }

    /// Whether any authentication method is configured.
    pub fn has_credentials(&self) -> bool {
        self.credentials().next().is_some()
    }

    /// Returns a copy without authentication, for requests that carry their own credentials.
    pub fn without_credentials(&self) -> Self {
        Self {
            authorization: None,
            basic_auth: None,
            bearer_token: None,
            bearer_token_file: String::new(),
            oauth2: None,
            ..self.clone()
        }
    }

    /// Returns the names of the authentication arguments that are set.
    pub fn credentials(&self) -> impl Iterator<Item = &'static str> {
        let given = [
            ("authorization", self.authorization.is_some()),
            ("basic_auth", self.basic_auth.is_some()),
            (
                "bearer_token",
                non_empty(self.bearer_token.as_ref()).is_some(),
            ),
            ("bearer_token_file", !self.bearer_token_file.is_empty()),
            ("oauth2", self.oauth2.is_some()),
        ];
        given
            .into_iter()
            .filter_map(|(name, is_given)| is_given.then_some(name))
    }

    /// # Errors
    /// Fails if arguments conflict or a header is invalid.
    pub fn check(&self) -> Result<(), ArgumentError> {
        let mut given = self.credentials();
        if let (Some(first), Some(second)) = (given.next(), given.next()) {
            return Err(ArgumentError::new(
                second,
                format!("and {first} are mutually exclusive; set only one"),
            ));
        }
        self.proxy().check()?;
        self.parse_header_files()?;
        parse_headers("http_headers", &self.http_headers).map(drop)
    }

    /// Returns the names of the additional headers.
    pub fn header_names(&self) -> impl Iterator<Item = &String> {
        self.http_headers
            .keys()
            .chain(self.http_header_files.keys())
    }

    /// Adds the tenant and the user that these arguments select to an exporter's address.
    pub fn add_to_address(&self, address: &mut BackendAddress) {
        for (name, values) in &self.http_headers {
            let values: Vec<&str> = values.iter().map(Secret::expose).collect();
            address.set_header(name, values.join(",").as_bytes());
        }
        for (name, files) in &self.http_header_files {
            // A backend reads the first of several values.
            if let Some(file) = files.first() {
                address.set_header_file(name, file);
            }
        }
        match (&self.basic_auth, &self.oauth2) {
            (Some(login), _) if login.username_file.is_empty() => address.set_user(&login.username),
            (Some(login), _) => address.set_user_file(&login.username_file),
            (None, Some(oauth2)) => address.set_user(&oauth2.client_id),
            (None, None) => {}
        }
    }

    fn parse_header_files(&self) -> Result<Vec<(HeaderName, CredentialSource)>, ArgumentError> {
        let mut headers = Vec::new();
        for (name, files) in &self.http_header_files {
            let name = parse_header_name("http_header_files", name)?;
            for file in files {
                headers.push((name.clone(), CredentialSource::new(None, file)));
            }
        }
        Ok(headers)
    }

    fn proxy(&self) -> ProxyArguments<'_> {
        ProxyArguments {
            url: &self.proxy_url,
            no_proxy: &self.no_proxy,
            from_environment: self.proxy_from_environment,
            headers: &self.proxy_connect_header,
        }
    }
}

impl ProxyArguments<'_> {
    fn check(&self) -> Result<(), ArgumentError> {
        let without = |argument, needs: &str| {
            Err(ArgumentError::new(
                argument,
                format!("has no effect without {needs}"),
            ))
        };

        if self.from_environment && !self.url.is_empty() {
            return Err(ArgumentError::new(
                "proxy_url",
                "and proxy_from_environment are mutually exclusive; set only one",
            ));
        }
        if self.from_environment && !self.no_proxy.is_empty() {
            return Err(ArgumentError::new(
                "no_proxy",
                "and proxy_from_environment are mutually exclusive; use the NO_PROXY \
                 environment variable",
            ));
        }

        if self.url.is_empty() && !self.no_proxy.is_empty() {
            return without("no_proxy", "proxy_url");
        }
        if self.url.is_empty() && !self.from_environment && !self.headers.is_empty() {
            return without(
                "proxy_connect_header",
                "proxy_url or proxy_from_environment",
            );
        }
        parse_headers("proxy_connect_header", self.headers).map(drop)
    }

    fn proxy(&self) -> Result<ProxyConfig, ProxyUrlError> {
        match (self.url, self.from_environment) {
            ("", true) => Ok(ProxyConfig::from_environment()),
            ("", false) => Ok(ProxyConfig::none()),
            (url, _) => ProxyConfig::explicit_except(url, self.no_proxy),
        }
    }
}

/// Builds client settings from the proxy and TLS arguments.
fn client_settings(
    proxy: ProxyArguments<'_>,
    tls: Option<&TlsConfig>,
    http2: bool,
) -> Result<ClientSettings, HttpClientError> {
    let protocols: &[&str] = if http2 {
        &["h2", "http/1.1"]
    } else {
        &["http/1.1"]
    };
    let proxy_headers = parse_headers("proxy_connect_header", proxy.headers);
    Ok(ClientSettings {
        dial: dial::DialSettings {
            tls: client_tls(tls, protocols)?,
            proxy: Some(proxy.proxy()?),
            proxy_headers: proxy_headers?,
            server_name: tls.and_then(TlsConfig::server_name),
            ..dial::DialSettings::default()
        },
        idle_per_host: IDLE_PER_HOST,
        idle_timeout: Some(IDLE_TIMEOUT),
        ping_interval: Some(PING_INTERVAL),
        ping_timeout: PING_TIMEOUT,
        cookies: false,
    })
}

/// Builds the client's TLS configuration. Without a block, the system CAs are used. If the system
/// has none, only plain HTTP works.
fn client_tls(
    tls: Option<&TlsConfig>,
    protocols: &'static [&'static str],
) -> Result<Option<Arc<ClientTls>>, TlsConfigError> {
    match tls {
        Some(tls) => tls.client(protocols).map(Some),
        None => Ok(TlsConfig::default().client(protocols).ok()),
    }
}

/// Maximum idle connections per host. Matches Prometheus: one exporter may serve a thousand
/// targets.
const IDLE_PER_HOST: usize = 1000;

/// Idle time before an HTTP/2 keepalive ping, and the timeout for its response. Both match
/// Prometheus and Go.
const PING_INTERVAL: std::time::Duration = std::time::Duration::from_secs(60);
const PING_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(15);

/// How long an idle connection stays open. Matches Prometheus, and exceeds most scrape intervals.
const IDLE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(300);

/// Headers that the client sets itself and that users cannot override.
const RESERVED: [HeaderName; 5] = [
    header::AUTHORIZATION,
    header::CONTENT_LENGTH,
    header::CONNECTION,
    header::TRANSFER_ENCODING,
    header::PROXY_AUTHORIZATION,
];

/// Converts a header argument to a map. Values are marked sensitive so that they are never logged.
fn parse_headers(
    argument: &'static str,
    given: &BTreeMap<String, Vec<Secret>>,
) -> Result<HeaderMap, ArgumentError> {
    let mut headers = HeaderMap::new();
    for (name, values) in given {
        let invalid = |why: &str| ArgumentError::new(argument, format!("contains {name:?}, {why}"));
        let header = parse_header_name(argument, name)?;
        for value in values {
            let mut value = HeaderValue::from_str(value.expose())
                .map_err(|_| invalid("whose value is not a valid HTTP header value"))?;
            value.set_sensitive(true);
            headers.append(header.clone(), value);
        }
    }
    Ok(headers)
}

fn parse_header_name(argument: &'static str, name: &str) -> Result<HeaderName, ArgumentError> {
    let invalid = |why: &str| ArgumentError::new(argument, format!("contains {name:?}, {why}"));
    let header = HeaderName::from_bytes(name.as_bytes())
        .map_err(|_| invalid("which is not a valid HTTP header name"))?;
    if argument != "proxy_connect_header" && RESERVED.contains(&header) {
        return Err(invalid(
            "which is reserved and set by the client; use the authentication blocks for \
                 credentials",
        ));
    }
    Ok(header)
}
