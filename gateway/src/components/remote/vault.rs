//! Exposes a secret of a HashiCorp Vault to other components.
//!
//! It is read from a key-value engine of version 2. The file of certificate authorities that `VAULT_CACERT`
//! names in the environment is honoured, as by Vault's own clients.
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

use auth::Auth;
use bytes::Bytes;
use common::blocks::{
    http_client::{HttpClient, HttpClientArguments, TlsConfig, url},
    polled_url::polls,
};
use http::{HeaderName, HeaderValue, Method, Request, Response, Uri};
use serde_json::Value as Json;
use syntax::Secret;
use tokio_util::sync::CancellationToken;

use super::Kept;
use crate::graph::{self, ComponentContext};

/// Bytes of an answer: a secret has at most 1 MiB in Vault.
const ANSWER_BYTES_MAX: usize = 4 << 20;

const TOKEN: HeaderName = HeaderName::from_static("x-vault-token");
const NAMESPACE: HeaderName = HeaderName::from_static("x-vault-namespace");

/// Which secret, and in whose name it is asked for.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// The secret's name. Without it, `path` ends with it.
    #[attr(default)]
    key: String,
    /// The namespace, in Vault Enterprise.
    #[attr(default)]
    namespace: String,
    /// Where the engine is mounted.
    #[attr]
    path: String,
    /// How often the secret is read again; `"0s"` is never.
    #[attr(default = "0s")]
    reread_frequency: Duration,
    /// The URL of the server.
    #[attr]
    server: String,
    /// How the server is asked.
    #[block(default)]
    client_options: ClientOptions,
    /// Who asks: there must be one of these.
    #[stages(prefix = "auth")]
    auth: Vec<Auth>,
}

/// How the server is asked.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct ClientOptions {
    /// How often a request is repeated that the server could not answer.
    #[attr(default = 2)]
    max_retries: u32,
    /// The longest pause before that.
    #[attr(default = "1500ms")]
    max_retry_wait: Duration,
    /// The first pause before that.
    #[attr(default = "1s")]
    min_retry_wait: Duration,
    /// How long an answer may take.
    #[attr(default = "60s")]
    timeout: Duration,
}

/// What can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// The texts in the secret by their names.
    #[attr]
    data: BTreeMap<String, Secret>,
}

type Data = BTreeMap<String, Secret>;

impl ClientOptions {
    fn check(&self) -> Result<(), (&'static str, String)> {
        match self.timeout.is_zero() {
            true => Err(("timeout", "must be above zero".to_owned())),
            false => Ok(()),
        }
    }
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        if self.auth.len() != 1 {
            let count = self.auth.len();
            return Err(("server", format!("needs one auth block, and has {count}")));
        }
        self.place().map_err(|why| ("path", why))?;
        url(&self.server).map(drop).map_err(|why| ("server", why))
    }

    /// The path of the secret in the server's API.
    fn place(&self) -> Result<String, String> {
        let (mount, name) = match self.key.as_str() {
            "" => self
                .path
                .split_once('/')
                .ok_or("must be that of an engine and a secret where there is no key")?,
            key => (self.path.trim_matches('/'), key),
        };
        Ok(format!("{mount}/data/{name}"))
    }
}

/// Reads the secret again and again.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    client: HttpClient,
    data: Kept<Data>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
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
            data: Kept::new(ctx),
        })
    }

    fn exports(&self) -> Exports {
        let data = self.data.get();
        Exports { data }
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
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

impl graph::Fetch for Component {
    async fn fetch(&self) -> Result<(), String> {
        self.data.set(self.read().await?);
        Ok(())
    }
}

impl Component {
    /// Logs in and reads the secret.
    async fn read(&self) -> Result<Data, String> {
        let mut token = Secret::default();
        for auth in &self.arguments.auth {
            token = auth.token(self).await?;
        }
        let place = self.arguments.place()?;
        let answer = self.ask(Method::GET, &place, &token, None).await?;
        let Some(data) = answer["data"]["data"].as_object() else {
            return Err(format!(
                "{place} has no data: is the engine one of version 2?"
            ));
        };
        let text = |(name, value): (&String, &Json)| match value.as_str() {
            Some(value) => Some((name.clone(), Secret::new(value))),
            None => {
                tracing::warn!("{place} has {name:?}, which is no text and is left out");
                None
            }
        };
        Ok(data.iter().filter_map(text).collect())
    }

    /// Asks for something below `/v1`, again if the server cannot answer now.
    async fn ask(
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
                    return answer.map_err(|_| format!("the answer to {path} is no JSON"));
                }
                Ok(answer) if answer.status().is_server_error() => {
                    format!("{path} was answered with {}", answer.status())
                }
                Ok(answer) => return Err(refusal(path, &answer)),
                Err(why) => why,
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
    ) -> Result<Response<Bytes>, String> {
        let server = self.arguments.server.trim_end_matches('/');
        let place: Uri = format!("{server}/v1/{path}")
            .parse()
            .map_err(|_| format!("{path:?} is no path"))?;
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
                    .map_err(|_| format!("the value of {name} cannot stand in a header"))?;
                value.set_sensitive(true);
                request.headers_mut().insert(name, value);
            }
        }
        let limit = self.arguments.client_options.timeout;
        self.client
            .send_whole(request, limit, ANSWER_BYTES_MAX)
            .await
    }
}

/// What the server says about a request that it does not take.
fn refusal(path: &str, answer: &Response<Bytes>) -> String {
    let said: Json = serde_json::from_slice(answer.body()).unwrap_or_default();
    let errors = said["errors"].as_array().into_iter().flatten();
    let errors: Vec<&str> = errors.filter_map(Json::as_str).collect();
    format!(
        "{path} was answered with {} {}",
        answer.status(),
        errors.join("; ")
    )
}
