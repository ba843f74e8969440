//! Authenticates exporters to Google Cloud with Application Default Credentials.
//!
//! ```alloy
//! otelcol.auth.google "backend" {
//!     project = "shop"
//! }
//!
//! otelcol.exporter.otlphttp "default" {
//!     client {
//!         endpoint = "https://otlp.example"
//!         auth     = otelcol.auth.google.backend.handler
//!     }
//! }
//! ```

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use cloud::{
    credential_cache::CredentialCache,
    google::{TokenKind, TokenSource},
};
use engine::{
    batch::RequestMetadata,
    delivery::{AddressScope, BackendAddress},
    graph::{self, ComponentContext, ComponentError},
};
use http::{HeaderMap, HeaderName, HeaderValue};
use otelcol_shared::{
    DebugMetrics,
    handler::{AuthHandler, ClientAuth, ClientAuthError, HandlerExports},
};
use parking_lot::Mutex;
use support::ArgumentError;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::CachedToken;

/// How often the token's expiry is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(4);

/// The headers for the billed project and the target project.
const QUOTA_PROJECT: HeaderName = HeaderName::from_static("x-goog-user-project");
const PROJECT: HeaderName = HeaderName::from_static("x-goog-project-id");

/// The arguments of `otelcol.auth.google`. Credentials come from the file in
/// `GOOGLE_APPLICATION_CREDENTIALS`, from `gcloud auth application-default login`, or from the
/// metadata server.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// The project that receives the telemetry. Defaults to `GOOGLE_CLOUD_PROJECT`, then to the
    /// project of the credentials.
    #[attr(default)]
    project: String,
    /// The project that is billed for quota. Defaults to the one in the credentials, if any.
    #[attr(default)]
    quota_project: String,
    /// `access_token` or `id_token`.
    #[attr(default = TokenType::Access)]
    token_type: TokenType,
    /// The audience of an `id_token`.
    #[attr(default)]
    audience: String,
    /// The OAuth scopes of an `access_token`.
    #[attr(default = [
        "https://www.googleapis.com/auth/cloud-platform",
        "https://www.googleapis.com/auth/logging.write",
        "https://www.googleapis.com/auth/monitoring.write",
        "https://www.googleapis.com/auth/trace.append"
    ])]
    scopes: Vec<String>,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// The type of token.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenType {
    /// An OAuth access token, for Google APIs.
    #[keyword("access_token")]
    Access,
    /// An OIDC ID token, for services that verify the caller's identity.
    #[keyword("id_token")]
    Id,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.token_type == TokenType::Id && self.audience.is_empty() {
            Err(ArgumentError::new(
                "audience",
                "must be set for an id_token",
            ))
        } else {
            Ok(())
        }
    }

    fn wanted(&self) -> TokenKind {
        match self.token_type {
            TokenType::Access => TokenKind::Access(self.scopes.clone()),
            TokenType::Id => TokenKind::Id(self.audience.clone()),
        }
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
        let token_source = TokenSource::new(|name| std::env::var(name).ok())?;
        let holder = Arc::new(TokenCache::new(arguments, token_source));
        let handler = AuthHandler::auth(ctx.id(), Some(holder.clone()), None);
        Ok(Self { holder, handler })
    }

    fn exports(&self) -> HandlerExports {
        HandlerExports {
            handler: self.handler.clone(),
        }
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let work = async {
            loop {
                self.holder.renew(SystemTime::now()).await;
                sleep(CHECK_INTERVAL).await;
            }
        };
        stop.run_until_cancelled(work).await;
        Ok(())
    }
}

/// The current token and project headers.
#[derive(Debug)]
struct TokenCache {
    arguments: Arguments,
    token_source: TokenSource,
    cache: CredentialCache<HeaderValue>,
    held: CachedToken,
    projects: Mutex<HeaderMap>,
}

impl TokenCache {
    fn new(arguments: Arguments, token_source: TokenSource) -> Self {
        Self {
            arguments,
            token_source,
            cache: CredentialCache::default(),
            held: CachedToken::default(),
            projects: Mutex::default(),
        }
    }

    /// Fetches the token and project headers if they are due for renewal.
    async fn renew(&self, now: SystemTime) {
        // The token must stay valid until the next check.
        let token = self
            .cache
            .get(now + CHECK_INTERVAL, self.fetch_token())
            .await;
        self.held.hold(token);
    }

    async fn fetch_token(&self) -> Result<(HeaderValue, Option<SystemTime>), ComponentError> {
        let credentials = self.token_source.find().await?;
        let given = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
        let project = match given(&self.arguments.project).or_else(|| self.token_source.project()) {
            Some(project) => project,
            None => self.token_source.project_of(&credentials).await?,
        };
        let quota_project =
            given(&self.arguments.quota_project).or_else(|| credentials.quota_project());
        let token = self
            .token_source
            .token(&credentials, &self.arguments.wanted())
            .await?;
        let value = |text: &str| {
            let value = HeaderValue::from_str(text);
            value.map_err(|_| "the token or project ID is not a valid header value".to_owned())
        };
        let mut projects = HeaderMap::from_iter([(PROJECT, value(&project)?)]);
        if let Some(project) = quota_project {
            projects.insert(QUOTA_PROJECT, value(&project)?);
        }
        *self.projects.lock() = projects;
        let mut header = value(&format!("Bearer {}", token.text.expose()))?;
        header.set_sensitive(true);
        Ok((header, Some(token.until)))
    }
}

impl ClientAuth for TokenCache {
    fn add_to_address(&self, address: &mut BackendAddress) {
        address.set(
            AddressScope::Tenant,
            "the Google Cloud project",
            &self.arguments.project,
        );
    }

    fn apply(
        &self,
        _metadata: &RequestMetadata,
        headers: &mut HeaderMap,
    ) -> Result<(), ClientAuthError> {
        self.held.apply(headers)?;
        let projects = self.projects.lock();
        headers.extend(projects.clone());
        Ok(())
    }

    fn is_secret(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests;
