//! Authenticates exporters with an OAuth 2.0 token, which is renewed before it expires.
//!
//! ```alloy
//! otelcol.auth.oauth2 "backend" {
//!     client_id     = "corten"
//!     client_secret = sys.env("PASSWORD")
//!     token_url     = "https://login.example/token"
//! }
//!
//! otelcol.exporter.otlphttp "default" {
//!     client {
//!         endpoint = "https://otlp.example"
//!         auth     = otelcol.auth.oauth2.backend.handler
//!     }
//! }
//! ```

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::{
    batch::RequestMetadata,
    delivery::BackendAddress,
    graph::{self, ComponentContext, ComponentError},
};
use http::{HeaderMap, HeaderValue};
use otelcol_shared::{
    DebugMetrics,
    blocks::ClientTlsBlock,
    handler::{AuthHandler, ClientAuth, ClientAuthError, HandlerExports},
};
use support::{
    ArgumentError, ArgumentWarning,
    blocks::http_client::{OAuth2, OAuth2Grant, OAuth2TokenSource, TlsConfig},
};
use syntax::Secret;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::CachedToken;

/// The delay after a failed token request.
const RETRY_INTERVAL: Duration = Duration::from_secs(4);

/// Keeps a token from expiring in flight.
const EXPIRY_BUFFER_MIN: Duration = Duration::from_secs(10);

/// A younger token is kept even if it is rejected, because issuers limit token requests.
const REJECTED_AGE_MIN: Duration = Duration::from_secs(30);

/// The arguments of `otelcol.auth.oauth2`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// The client ID.
    #[attr(default)]
    client_id: String,
    /// Path of a file that contains the client ID. Takes precedence over `client_id`.
    #[attr(file, default)]
    client_id_file: String,
    /// The client secret.
    #[attr]
    client_secret: Option<Secret>,
    /// Path of a file that contains the client secret, read for each token request. Takes
    /// precedence over `client_secret`.
    #[attr(file, default)]
    client_secret_file: String,
    /// The grant type and its settings.
    #[squash]
    grant: OAuth2Grant,
    /// The URL of the token endpoint.
    #[attr]
    token_url: String,
    /// Additional parameters for the token request.
    #[attr(default)]
    endpoint_params: BTreeMap<String, Vec<String>>,
    /// The scopes to request.
    #[attr(default)]
    scopes: Vec<String>,
    /// Timeout of a token request; zero means 10 s.
    #[attr(default = "0s")]
    timeout: Duration,
    /// How long before its expiry a token is renewed: at least 10 s, but at most half of its
    /// lifetime. A token that the backend rejects is renewed early.
    #[attr(default = "5m")]
    expiry_buffer: Duration,
    /// Configures TLS for the token endpoint.
    #[block]
    tls: Option<ClientTlsBlock>,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.client_id.is_empty() && self.client_id_file.is_empty() {
            return Err(ArgumentError::new(
                "client_id",
                "or client_id_file must be set",
            ));
        }
        self.grant.check()?;
        let has_secret = self.client_secret.as_ref();
        let has_secret = has_secret.is_some_and(|secret| !secret.expose().is_empty());
        if !has_secret && self.client_secret_file.is_empty() && !self.grant.uses_assertion() {
            return Err(ArgumentError::new(
                "client_secret",
                "or client_secret_file must be set",
            ));
        }
        if let Some((name, _)) = self.endpoint_params.iter().find(|(_, all)| all.len() > 1) {
            return Err(ArgumentError::new(
                "endpoint_params",
                format!("has two values for {name:?}"),
            ));
        }
        Ok(())
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        self.grant.warnings()
    }

    /// Converts the arguments to those of the Prometheus-style HTTP client.
    fn to_oauth2(&self) -> Result<OAuth2, String> {
        let client_id = match self.client_id_file.as_str() {
            "" => self.client_id.clone(),
            file => std::fs::read_to_string(file)
                .map(|text| super::trim_credential(&text).to_owned())
                .map_err(|error| format!("client_id_file: cannot read {file}: {error}"))?,
        };

        let params = self.endpoint_params.iter();
        let params = params.map(|(name, all)| (name.clone(), all.concat()));
        let secret = match self.client_secret_file.as_str() {
            "" => self.client_secret.clone(),
            _ => None,
        };

        Ok(OAuth2 {
            client_id,
            client_secret: secret,
            client_secret_file: self.client_secret_file.clone(),
            endpoint_params: params.collect(),
            no_proxy: String::new(),
            proxy_connect_header: BTreeMap::new(),
            proxy_from_environment: true,
            proxy_url: String::new(),
            scopes: self.scopes.clone(),
            token_url: self.token_url.clone(),
            grant: self.grant.clone(),
            tls_config: self.tls.as_ref().map(tls_config),
        })
    }
}

fn tls_config(tls: &ClientTlsBlock) -> TlsConfig {
    TlsConfig {
        ca_file: tls.ca_file.clone(),
        ca_pem: tls.ca_pem.clone(),
        cert_file: tls.cert_file.clone(),
        cert_pem: tls.cert_pem.clone(),
        insecure_skip_verify: tls.insecure_skip_verify,
        key_file: tls.key_file.clone(),
        key_pem: tls.key_pem.clone(),
        min_version: tls.min_version.clone(),
        max_version: tls.max_version.clone(),
        cipher_suites: tls.cipher_suites.clone(),
        curve_preferences: tls.curve_preferences.clone(),
        include_system_ca_certs_pool: tls.include_system_ca_certs_pool,
        server_name: tls.server_name.clone(),
    }
}

/// Exports the handler, and renews its token.
#[derive(Debug)]
pub struct Component {
    holder: Arc<TokenCache>,
    handler: AuthHandler,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = HandlerExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let cache = Arc::new(TokenCache::new(&arguments)?);
        let handler = AuthHandler::auth(ctx.id(), Some(cache.clone()), None);
        Ok(Self {
            holder: cache,
            handler,
        })
    }

    fn exports(&self) -> HandlerExports {
        HandlerExports {
            handler: self.handler.clone(),
        }
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let work = async {
            let mut expiry = Instant::now();
            loop {
                let delay = self.holder.renew(&mut expiry).await;
                self.holder.wait_for_renewal(delay).await;
            }
        };
        stop.run_until_cancelled(work).await;
        Ok(())
    }
}

/// The current token.
#[derive(Debug)]
struct TokenCache {
    source: OAuth2TokenSource,
    expiry_buffer: Duration,
    rejected: Notify,
    timeout: Duration,
    held: CachedToken,
}

impl TokenCache {
    fn new(arguments: &Arguments) -> Result<Self, ComponentError> {
        Ok(Self {
            source: OAuth2TokenSource::new(&arguments.to_oauth2()?)?,
            expiry_buffer: arguments.expiry_buffer.max(EXPIRY_BUFFER_MIN),
            rejected: Notify::new(),
            timeout: match arguments.timeout {
                Duration::ZERO => Duration::from_secs(10),
                timeout => timeout,
            },
            held: CachedToken::default(),
        })
    }

    /// Replaces the token and its `expiry`, and returns the delay until the next renewal.
    async fn renew(&self, expiry: &mut Instant) -> Duration {
        match self.fetch_header().await {
            Ok((value, lifetime)) => {
                self.held.hold(Ok(value));
                *expiry = Instant::now() + lifetime;
                lifetime - self.expiry_buffer.min(lifetime / 2)
            }
            Err(error) => {
                // The previous token stays in use while it is valid.
                if Instant::now() + EXPIRY_BUFFER_MIN >= *expiry {
                    self.held.hold(Err(error));
                }
                RETRY_INTERVAL
            }
        }
    }

    async fn fetch_header(&self) -> Result<(HeaderValue, Duration), ComponentError> {
        let (authorization, lifetime) =
            timeout(self.timeout, self.source.fetch_token())
                .await
                .map_err(|_| format!("the token request timed out after {:?}", self.timeout))??;

        let mut value = HeaderValue::from_str(authorization.expose())
            .map_err(|_| "the issued token is not a valid header value")?;
        value.set_sensitive(true);
        Ok((value, lifetime))
    }

    async fn wait_for_renewal(&self, delay: Duration) {
        let rejection = async {
            sleep(REJECTED_AGE_MIN).await;
            self.rejected.notified().await;
        };
        tokio::select! {
            () = sleep(delay) => {}
            () = rejection => {}
        }
    }
}

impl ClientAuth for TokenCache {
    fn add_to_address(&self, address: &mut BackendAddress) {
        address.set_user(self.source.client_id());
    }

    fn apply(
        &self,
        _metadata: &RequestMetadata,
        headers: &mut HeaderMap,
    ) -> Result<(), ClientAuthError> {
        self.held.apply(headers)
    }

    fn report_rejection(&self) {
        self.rejected.notify_waiters();
    }

    fn is_secret(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use axum::{Router, routing::post};
    use http::header;
    use support::testing::decode;

    use super::*;

    #[tokio::test]
    async fn requests_carry_the_issued_token() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let issue_token = |form: String| async move {
            assert!(form.contains("audience=x"), "{form}");
            r#"{"access_token":"sesame","token_type":"bearer","expires_in":3600}"#
        };
        let server = tokio::spawn(async move {
            let router = Router::new().route("/token", post(issue_token));
            axum::serve(listener, router).await.unwrap();
        });
        let arguments: Arguments = decode(&format!(
            "client_id = \"a\"\nclient_secret = \"b\"\ntoken_url = \"http://{address}/token\"\n\
             endpoint_params = {{ audience = [\"x\"] }}"
        ))
        .unwrap();
        let mut cache = TokenCache::new(&arguments).unwrap();
        let mut headers = HeaderMap::new();
        let error = cache.apply(&RequestMetadata::default(), &mut headers);
        assert!(matches!(error, Err(ClientAuthError::TokenPending)));

        let mut expiry = Instant::now();
        assert_eq!(cache.renew(&mut expiry).await, Duration::from_secs(3300));

        // A failed renewal keeps the token until it expires.
        let mut broken = arguments.to_oauth2().unwrap();
        broken.token_url.push_str("/missing");
        cache.source = OAuth2TokenSource::new(&broken).unwrap();
        assert_eq!(cache.renew(&mut expiry).await, RETRY_INTERVAL);
        cache
            .apply(&RequestMetadata::default(), &mut headers)
            .unwrap();
        assert_eq!(headers[header::AUTHORIZATION], "Bearer sesame");
        assert!(headers[header::AUTHORIZATION].is_sensitive());

        cache.renew(&mut Instant::now()).await;
        assert!(
            cache
                .apply(&RequestMetadata::default(), &mut headers)
                .is_err()
        );
        server.abort();
    }

    #[test]
    fn incomplete_arguments_are_rejected() {
        let secret = "client_secret = \"b\"\ntoken_url = \"http://a/token\"";
        for (arguments, name) in [
            (secret, "client_id"),
            (
                "client_id = \"a\"\ntoken_url = \"http://a/token\"",
                "client_secret",
            ),
            (
                &*format!("client_id = \"a\"\n{secret}\ngrant_type = \"urn:x\""),
                "grant_type",
            ),
        ] {
            let error = decode::<Arguments>(arguments).unwrap_err();
            assert!(error.contains(name), "{error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rejected_token_is_renewed_early_unless_it_is_new() {
        let arguments: Arguments =
            decode("client_id = \"a\"\nclient_secret = \"b\"\ntoken_url = \"http://a/token\"")
                .unwrap();
        let cache = TokenCache::new(&arguments).unwrap();

        for (rejected_after, renewed_after) in [(1, 3000), (100, 100)] {
            let start = Instant::now();
            let reject = async {
                sleep(Duration::from_secs(rejected_after)).await;
                cache.report_rejection();
            };
            tokio::join!(cache.wait_for_renewal(Duration::from_secs(3000)), reject);
            assert_eq!(start.elapsed().as_secs(), renewed_after);
        }
    }
}
