//! Exposes a HashiCorp Vault secret to other components.
//!
//! The secret is read from a KV version 2 secrets engine. The component logs in once and renews
//! its token. It logs in again when the token has expired or Vault denies access.
//!
//! As in Vault's own clients, these environment variables configure the connection: `VAULT_CACERT`,
//! `VAULT_CACERT_BYTES`, `VAULT_CAPATH`, `VAULT_CLIENT_CERT`, `VAULT_CLIENT_KEY`,
//! `VAULT_TLS_SERVER_NAME`, `VAULT_SKIP_VERIFY`, `VAULT_NAMESPACE`, `VAULT_PROXY_ADDR`,
//! `VAULT_HTTP_PROXY`, `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`.
//!
//! ```alloy
//! remote.vault "credentials" {
//!     server = "https://vault.example:8200"
//!     path   = "secret"
//!     key    = "corten/mimir"
//!
//!     auth.token {
//!         token = sys.env("TOKEN")
//!     }
//! }
//! ```

mod auth;
mod environment;
mod lease;
mod redirect;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ::url::Url;
use arc_swap::ArcSwapOption;
use auth::{AuthMethod, Login};
use bytes::Bytes;
use engine::graph::{self, ComponentContext, ComponentError};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use lease::Lease;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value as Json;
use support::{
    ArgumentError,
    blocks::{
        http_client::{HttpClient, url},
        polled_url::poll_timer,
    },
};
use syntax::Secret;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use transport::backoff::Backoff;

use super::CachedValue;

/// Maximum response size. Vault limits a secret to 1 MiB.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

const REDIRECTS_MAX: usize = 10;

const TOKEN: HeaderName = HeaderName::from_static("x-vault-token");
const NAMESPACE: HeaderName = HeaderName::from_static("x-vault-namespace");

/// The secret to read and how to authenticate.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// The name of the secret. If unset, `path` must end with the name.
    #[attr(default)]
    key: String,
    /// The Vault Enterprise namespace. Defaults to the environment variable `VAULT_NAMESPACE`.
    #[attr(default)]
    namespace: String,
    /// The mount path of the secrets engine.
    #[attr]
    path: String,
    /// How often to reread the secret. `"0s"` disables rereading.
    #[attr(default = "0s")]
    reread_frequency: Duration,
    /// The URL of the server.
    #[attr]
    server: String,
    /// Timeout and retry settings.
    #[block(default)]
    client_options: ClientOptions,
    /// The authentication method. Exactly one is required.
    #[stages(prefix = "auth")]
    auth: Vec<AuthMethod>,
}

/// Timeout and retry settings.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct ClientOptions {
    /// Maximum number of retries after a server error.
    #[attr(default = 2)]
    max_retries: u32,
    /// Maximum backoff between retries.
    #[attr(default = "1500ms")]
    max_retry_wait: Duration,
    /// Initial backoff between retries.
    #[attr(default = "1s")]
    min_retry_wait: Duration,
    /// Request timeout.
    #[attr(default = "60s")]
    timeout: Duration,
}

/// The exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// The secret's string values, by key.
    #[attr]
    data: BTreeMap<String, Secret>,
}

type Data = BTreeMap<String, Secret>;

impl ClientOptions {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.timeout.is_zero() {
            Err(ArgumentError::new("timeout", "must be above zero"))
        } else {
            Ok(())
        }
    }
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.auth.len() != 1 {
            let count = self.auth.len();
            return Err(ArgumentError::new(
                "server",
                format!("requires exactly one auth block, found {count}"),
            ));
        }
        self.secret_path()
            .map_err(|why| ArgumentError::new("path", why))?;
        url(&self.server)
            .map(drop)
            .map_err(|why| ArgumentError::new("server", why))
    }

    /// The path of the secret in the server's API.
    fn secret_path(&self) -> Result<String, String> {
        let (mount, name) = match self.key.as_str() {
            "" => self
                .path
                .split_once('/')
                .ok_or("must have the form mount/secret if key is not set")?,
            key => (self.path.trim_matches('/'), key),
        };
        Ok(format!("{mount}/data/{name}"))
    }
}

/// Reads the secret periodically.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    client: HttpClient,
    data: CachedValue<Data>,
    namespace: String,
    /// Reused for every read, because a secret ID or wrapping token may be valid only once.
    login: ArcSwapOption<Login>,
    login_changed: Notify,
}

/// Vault returns 412 while a standby catches up, and 429 when a rate limit is exceeded.
fn is_retryable(status: StatusCode) -> bool {
    matches!(status.as_u16(), 412 | 429 | 500 | 502..=599)
}

/// Why a request to Vault failed.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("{path} returned {status} {errors}")]
    Status {
        path: String,
        status: StatusCode,
        errors: String,
    },
    #[error("the response from {0} is not valid JSON")]
    InvalidJson(String),
    #[error("{0}")]
    Transport(ComponentError),
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let variable = |name: &str| std::env::var(name).unwrap_or_default();
        let namespace = match arguments.namespace.as_str() {
            "" => variable("VAULT_NAMESPACE"),
            namespace => namespace.to_owned(),
        };
        Ok(Self {
            client: HttpClient::new(&environment::http_client(variable)?)?,
            arguments,
            data: CachedValue::new(ctx),
            namespace,
            login: ArcSwapOption::empty(),
            login_changed: Notify::new(),
        })
    }

    fn exports(&self) -> Exports {
        let data = self.data.get();
        Exports { data }
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let frequency = self.arguments.reread_frequency;
        if frequency.is_zero() {
            stop.cancelled().await;
            return Ok(());
        }
        let polls = poll_timer(frequency);
        let exports = || self.exports();
        tokio::select! {
            () = self.data.follow(polls, &stop, || self.read(), exports) => {}
            () = self.keep_token_renewed() => {}
        }
        Ok(())
    }
}

impl graph::FetchExports for Component {
    async fn fetch(&self) -> Result<(), ComponentError> {
        self.data.set(self.read().await?);
        Ok(())
    }
}

impl Component {
    /// Logs in, and stores the token for later reads.
    async fn log_in(&self) -> Result<Arc<Login>, ComponentError> {
        let auth = self.arguments.auth.first().ok_or("no auth block is set")?;
        let login = Arc::new(auth.log_in(self).await?);
        self.login.store(Some(login.clone()));
        self.login_changed.notify_one();
        Ok(login)
    }

    /// Renews the current token before it expires. Never returns.
    async fn keep_token_renewed(&self) {
        loop {
            let login = self.login.load_full();
            let delay = login
                .as_ref()
                .and_then(|login| login.lease?.renewal_delay());
            let Some((login, delay)) = login.zip(delay) else {
                self.login_changed.notified().await;
                continue;
            };
            let changed = tokio::time::timeout(delay, self.login_changed.notified());
            if changed.await.is_ok() {
                continue;
            }
            let renewal = self.request(Method::PUT, "auth/token/renew-self", &login.token, None);
            match renewal.await {
                Ok(response) => {
                    let renewed = Login {
                        token: login.token.clone(),
                        lease: Lease::from_response(&response),
                    };
                    // A read may have logged in again in the meantime.
                    self.login
                        .compare_and_swap(&Some(login), Some(Arc::new(renewed)));
                }
                Err(error) => tracing::warn!("failed to renew the Vault token: {error}"),
            }
        }
    }

    /// Requests the secret with the current token, or with a new one if that has become invalid.
    async fn request_secret(&self, path: &str) -> Result<Json, ComponentError> {
        let is_valid = |login: &Arc<Login>| !login.lease.is_some_and(|lease| lease.has_expired());
        if let Some(login) = self.login.load_full().filter(is_valid) {
            match self.request(Method::GET, path, &login.token, None).await {
                Err(RequestError::Status {
                    status: StatusCode::FORBIDDEN,
                    ..
                }) => {}
                response => return Ok(response?),
            }
        }
        let login = self.log_in().await?;
        Ok(self.request(Method::GET, path, &login.token, None).await?)
    }

    /// Reads the secret's string values.
    async fn read(&self) -> Result<Data, ComponentError> {
        let path = self.arguments.secret_path()?;
        let response = self.request_secret(&path).await?;
        let Some(data) = response["data"]["data"].as_object() else {
            return Err(format!(
                "{path} has no data: check that the secrets engine is KV version 2"
            )
            .into());
        };
        let text = |(name, value): (&String, &Json)| match value.as_str() {
            Some(value) => Some((name.clone(), Secret::new(value))),
            None => {
                tracing::warn!("skipping {name:?} in {path}: the value is not a string");
                None
            }
        };
        Ok(data.iter().filter_map(text).collect())
    }

    /// Sends a request to a path under `/v1`, retrying transient failures.
    async fn request(
        &self,
        method: Method,
        path: &str,
        token: &Secret,
        body: Option<&Json>,
    ) -> Result<Json, RequestError> {
        let options = &self.arguments.client_options;
        let mut backoff = Backoff::new(
            options.min_retry_wait,
            options.max_retry_wait.max(options.min_retry_wait),
        );
        let mut retries = options.max_retries;
        loop {
            let error = match self.send(method.clone(), path, token, body).await {
                Ok(response) if response.status().is_success() => {
                    return serde_json::from_slice(response.body())
                        .map_err(|_| RequestError::InvalidJson(path.to_owned()));
                }
                Ok(response) if is_retryable(response.status()) => status_error(path, &response),
                Ok(response) => return Err(status_error(path, &response)),
                Err(error) => RequestError::Transport(error),
            };
            if retries == 0 {
                return Err(error);
            }
            retries -= 1;
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        token: &Secret,
        body: Option<&Json>,
    ) -> Result<Response<Bytes>, ComponentError> {
        let server = self.arguments.server.trim_end_matches('/');
        let mut location = Url::parse(&format!("{server}/v1/{}", encode_path(path)))
            .map_err(|_| format!("{path:?} is not a valid path"))?;
        let timeout = self.arguments.client_options.timeout;

        for _ in 0..=REDIRECTS_MAX {
            let mut request =
                Request::new(body.map_or_else(Bytes::new, |body| body.to_string().into()));
            *request.method_mut() = method.clone();
            *request.uri_mut() = location
                .as_str()
                .parse()
                .map_err(|_| format!("the URL of {path} is not valid"))?;
            *request.headers_mut() = self.build_headers(token)?;

            let response = self
                .client
                .send_whole(request, timeout, RESPONSE_BYTES_MAX)
                .await?;
            match redirect::find_location(&location, &response)? {
                Some(next) => location = next,
                None => return Ok(response),
            }
        }
        Err(format!("{path} was redirected more than {REDIRECTS_MAX} times").into())
    }

    /// A login request has an empty `token`.
    fn build_headers(&self, token: &Secret) -> Result<HeaderMap, ComponentError> {
        let login_namespace = self
            .arguments
            .auth
            .first()
            .and_then(AuthMethod::login_namespace);
        let namespace = login_namespace
            .filter(|_| token.expose().is_empty())
            .unwrap_or(&self.namespace);

        let mut headers = HeaderMap::new();
        // Vault Agent and Vault Proxy can require this header.
        headers.insert("x-vault-request", HeaderValue::from_static("true"));
        for (name, value) in [(TOKEN, token.expose()), (NAMESPACE, namespace)] {
            if !value.is_empty() {
                let mut value = HeaderValue::from_str(value.trim())
                    .map_err(|_| format!("the value of {name} is not a valid HTTP header value"))?;
                value.set_sensitive(true);
                headers.insert(name, value);
            }
        }
        Ok(headers)
    }
}

/// Reads Vault's error response.
fn status_error(path: &str, response: &Response<Bytes>) -> RequestError {
    let body: Json = serde_json::from_slice(response.body()).unwrap_or_default();
    let errors = body["errors"].as_array().into_iter().flatten();
    let errors: Vec<&str> = errors.filter_map(Json::as_str).collect();
    RequestError::Status {
        path: path.to_owned(),
        status: response.status(),
        errors: errors.join("; "),
    }
}

/// Cleans and escapes a path like Vault's own client. The server rejects empty segments.
fn encode_path(path: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'_')
        .remove(b'.')
        .remove(b'~');

    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => {
                segments.pop();
            }
            name => segments.push(utf8_percent_encode(name, ESCAPED).to_string()),
        }
    }
    segments.join("/")
}

#[cfg(test)]
mod tests {
    #[test]
    fn paths_are_cleaned_and_escaped() {
        assert_eq!(
            super::encode_path("kv//./x/../my app?#%é/"),
            "kv/my%20app%3F%23%25%C3%A9"
        );
    }
}
