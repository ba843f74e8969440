//! Exposes a HashiCorp Vault secret to other components.
//!
//! The secret is read from a KV version 2 secrets engine. As in Vault's own clients, the
//! `VAULT_CACERT` environment variable sets the CA file.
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

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use auth::AuthMethod;
use bytes::Bytes;
use common::{
    ArgumentError,
    blocks::{
        http_client::{HttpClient, HttpClientArguments, TlsConfig, url},
        polled_url::polls,
    },
};
use engine::graph::{self, ComponentContext, ComponentError};
use http::{HeaderName, HeaderValue, Method, Request, Response, Uri};
use serde_json::Value as Json;
use syntax::Secret;
use tokio_util::sync::CancellationToken;

use super::CachedValue;

/// Maximum response size. Vault limits a secret to 1 MiB.
const ANSWER_BYTES_MAX: usize = 4 << 20;

const TOKEN: HeaderName = HeaderName::from_static("x-vault-token");
const NAMESPACE: HeaderName = HeaderName::from_static("x-vault-namespace");

/// The secret to read and how to authenticate.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// The name of the secret. If unset, `path` must end with the name.
    #[attr(default)]
    key: String,
    /// The Vault Enterprise namespace.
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
                format!("needs one auth block, and has {count}"),
            ));
        }
        self.place()
            .map_err(|why| ArgumentError::new("path", why))?;
        url(&self.server)
            .map(drop)
            .map_err(|why| ArgumentError::new("server", why))
    }

    /// The path of the secret in the server's API.
    fn place(&self) -> Result<String, String> {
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
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let authorities = std::env::var("VAULT_CACERT").unwrap_or_default();
        let tls = TlsConfig {
            ca_file: authorities,
            ..TlsConfig::default()
        };
        let client = HttpClientArguments {
            tls_config: Some(tls).filter(|tls| !tls.ca_file.is_empty()),
            ..HttpClientArguments::default()
        };
        Ok(Self {
            client: HttpClient::new(&client)?,
            arguments,
            data: CachedValue::new(ctx),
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
        let (polls, exports) = (polls(frequency), || self.exports());
        self.data
            .follow(polls, &stop, || self.read(), exports)
            .await;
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
    /// Logs in and reads the secret.
    async fn read(&self) -> Result<Data, ComponentError> {
        let mut token = Secret::default();
        for auth in &self.arguments.auth {
            token = auth.token(self).await?;
        }
        let place = self.arguments.place()?;
        let answer = self.send_request(Method::GET, &place, &token, None).await?;
        let Some(data) = answer["data"]["data"].as_object() else {
            return Err(format!(
                "{place} has no data: check that the secrets engine is KV version 2"
            )
            .into());
        };
        let text = |(name, value): (&String, &Json)| match value.as_str() {
            Some(value) => Some((name.clone(), Secret::new(value))),
            None => {
                tracing::warn!("skipping {name:?} in {place}: the value is not a string");
                None
            }
        };
        Ok(data.iter().filter_map(text).collect())
    }

    /// Sends a request to a path under `/v1`, retrying transient failures.
    async fn send_request(
        &self,
        method: Method,
        path: &str,
        token: &Secret,
        body: Option<&Json>,
    ) -> Result<Json, String> {
        let options = &self.arguments.client_options;
        let mut pause = options.min_retry_wait;
        let mut retries = options.max_retries;
        loop {
            let asked = self.ask_once(method.clone(), path, token, body).await;
            let why = match asked {
                Ok(answer) if answer.status().is_success() => {
                    let answer = serde_json::from_slice(answer.body());
                    return answer
                        .map_err(|_| format!("the response from {path} is not valid JSON"));
                }
                Ok(answer) if answer.status().is_server_error() => {
                    format!("{path} returned {}", answer.status())
                }
                Ok(answer) => return Err(refusal(path, &answer)),
                Err(error) => error.to_string(),
            };
            if retries == 0 {
                return Err(why);
            }
            retries -= 1;
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(options.max_retry_wait);
        }
    }

    async fn ask_once(
        &self,
        method: Method,
        path: &str,
        token: &Secret,
        body: Option<&Json>,
    ) -> Result<Response<Bytes>, ComponentError> {
        let server = self.arguments.server.trim_end_matches('/');
        let place: Uri = format!("{server}/v1/{path}")
            .parse()
            .map_err(|_| format!("{path:?} is not a valid path"))?;
        let mut request =
            Request::new(body.map_or_else(Bytes::new, |body| body.to_string().into()));
        *request.method_mut() = method;
        *request.uri_mut() = place;
        for (name, value) in [
            (TOKEN, token.expose()),
            (NAMESPACE, &self.arguments.namespace),
        ] {
            if !value.is_empty() {
                let mut value = HeaderValue::from_str(value.trim())
                    .map_err(|_| format!("the value of {name} is not a valid HTTP header value"))?;
                value.set_sensitive(true);
                request.headers_mut().insert(name, value);
            }
        }
        let limit = self.arguments.client_options.timeout;
        Ok(self
            .client
            .send_whole(request, limit, ANSWER_BYTES_MAX)
            .await?)
    }
}

/// Formats Vault's error response.
fn refusal(path: &str, answer: &Response<Bytes>) -> String {
    let said: Json = serde_json::from_slice(answer.body()).unwrap_or_default();
    let errors = said["errors"].as_array().into_iter().flatten();
    let errors: Vec<&str> = errors.filter_map(Json::as_str).collect();
    format!("{path} returned {} {}", answer.status(), errors.join("; "))
}
