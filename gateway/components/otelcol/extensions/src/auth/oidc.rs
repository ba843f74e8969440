//! Makes receivers require a JWT from an OpenID Connect issuer.
//!
//! Processors can read the attributes `auth.subject`, `auth.membership` and `auth.claims.NAME`. To
//! take the tenant from a claim, use `from.jwt` in the `tenancy` block instead.
//!
//! ```alloy
//! otelcol.auth.oidc "default" {
//!     provider {
//!         issuer_url = "https://login.example"
//!         audience   = "corten"
//!     }
//! }
//! ```

use std::{sync::Arc, time::Duration};

use config::tenancy::{jwks::KeyCache, jwt::ClaimRules};
use engine::{
    batch::{Refusal, RefusalKind},
    graph::{self, ComponentContext, ComponentError, ErrorContext, Health},
};
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName};
use jsonwebtoken::dangerous::insecure_decode;
use serde_json::Value;
use support::{
    ArgumentError,
    blocks::http_client::{HttpClient, HttpClientArguments, url},
    handler::{AuthHandler, HandlerExports, Identity, ServerAuth, attribute_key},
    identity::unauthenticated,
};
use tokio_util::sync::CancellationToken;

const KEY_AGE_MAX: Duration = Duration::from_secs(300);

/// How often the age of the keys is checked, and a failed fetch is retried.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

const CLOCK_SKEW: Duration = Duration::from_secs(30);

/// Arguments of `otelcol.auth.oidc`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// The header that has the token, after a scheme such as `Bearer`.
    #[attr(default = "authorization")]
    attribute: String,
    /// A trusted issuer. At least one is required.
    #[block(name = "provider")]
    providers: Vec<OidcProvider>,
}

/// A trusted issuer.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
struct OidcProvider {
    /// The exact value of the token's `iss` claim.
    #[attr]
    issuer_url: String,
    /// The value that the token's `aud` claim must contain. Required unless `ignore_audience` is set.
    #[attr(default)]
    audience: String,
    /// Accepts tokens that the issuer created for any application.
    #[attr(default = false)]
    ignore_audience: bool,
    /// The URL of the signing keys. By default, it is discovered from `issuer_url`.
    #[attr]
    jwks_uri: Option<String>,
    /// A required claim that replaces `sub` as the attribute `subject`.
    #[attr]
    username_claim: Option<String>,
    /// A required claim that becomes the attribute `membership`.
    #[attr]
    groups_claim: Option<String>,
    /// Configures the HTTP client that fetches the keys.
    #[block(default)]
    client: HttpClientArguments,
}

impl OidcProvider {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.audience.is_empty() && !self.ignore_audience {
            return Err(ArgumentError::new(
                "audience",
                "or ignore_audience must be set",
            ));
        }
        let (argument, address) = match &self.jwks_uri {
            Some(address) => ("jwks_uri", address),
            None => ("issuer_url", &self.issuer_url),
        };
        url(address)
            .map(drop)
            .map_err(|error| ArgumentError::new(argument, error))
    }

    fn read_identity(&self, claims: &Value) -> Result<Identity, Refusal> {
        let mut required = self.username_claim.iter().chain(&self.groups_claim);
        if let Some(name) = required.find(|name| claims.get(name).is_none()) {
            return Err(unauthenticated(format!("the JWT has no claim {name:?}")));
        }

        let mut identity = Identity::new();
        let mut add_attribute = |name: &str, claim: &Value| {
            let values = claim
                .as_array()
                .map_or(std::slice::from_ref(claim), Vec::as_slice);
            identity.extend(
                values
                    .iter()
                    .filter_map(format_scalar)
                    .map(|value| (attribute_key(name), value)),
            );
        };
        add_attribute(
            "subject",
            &claims[self.username_claim.as_deref().unwrap_or("sub")],
        );
        if let Some(name) = &self.groups_claim {
            add_attribute("membership", &claims[name]);
        }
        for (name, claim) in claims.as_object().into_iter().flatten() {
            add_attribute(&format!("claims.{name}"), claim);
        }
        Ok(identity)
    }
}

fn format_scalar(claim: &Value) -> Option<String> {
    match claim {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(claim.to_string()),
        _ => None,
    }
}

struct OidcAuthenticator {
    header: HeaderName,
    providers: Vec<(OidcProvider, KeyCache)>,
}

impl OidcAuthenticator {
    async fn verify(&self, headers: &HeaderMap) -> Result<Identity, Refusal> {
        let (_, token) = headers
            .get(&self.header)
            .and_then(|value| value.to_str().ok()?.split_once(' '))
            .ok_or_else(|| unauthenticated("the request has no bearer token"))?;

        // The unverified claims only select the issuer.
        let unverified = insecure_decode::<Value>(token)
            .map_err(|_| unauthenticated("the bearer token is not a JWT"))?;

        // An issuer can have one provider for each audience.
        let mut refusal = unauthenticated("the JWT's issuer is not trusted");
        for (provider, keys) in &self.providers {
            if unverified.claims["iss"] != provider.issuer_url {
                continue;
            }

            let rules = ClaimRules {
                issuer: &provider.issuer_url,
                audience: (!provider.ignore_audience).then_some(&provider.audience),
                clock_skew: CLOCK_SKEW,
            };
            match rules.verify(keys, token, &unverified.header).await {
                Ok((claims, _)) => return provider.read_identity(&claims),
                Err(error) if refusal.kind == RefusalKind::Unauthenticated => refusal = error,
                // An earlier provider has no keys yet, so the client must retry.
                Err(_) => {}
            }
        }
        Err(refusal)
    }
}

impl ServerAuth for OidcAuthenticator {
    fn authenticate<'a>(
        &'a self,
        headers: &'a HeaderMap,
    ) -> BoxFuture<'a, Result<Identity, Refusal>> {
        Box::pin(self.verify(headers))
    }

    fn challenge(&self) -> &str {
        "Bearer"
    }

    fn header(&self) -> HeaderName {
        self.header.clone()
    }
}

/// The `otelcol.auth.oidc` component.
pub struct Component {
    authenticator: Arc<OidcAuthenticator>,
    handler: AuthHandler,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = HandlerExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        if arguments.providers.is_empty() {
            return Err("at least one provider block is required".into());
        }

        let mut providers = Vec::new();
        for provider in arguments.providers {
            let keys = KeyCache::new(
                HttpClient::new(&provider.client)?,
                provider.issuer_url.clone(),
                provider.jwks_uri.clone(),
                ctx.services().storage(),
            );
            providers.push((provider, keys));
        }

        let header = HeaderName::try_from(arguments.attribute).context("attribute")?;
        let authenticator = Arc::new(OidcAuthenticator { header, providers });
        Ok(Self {
            handler: AuthHandler::auth(ctx.id(), None, Some(authenticator.clone())),
            authenticator,
            ctx,
        })
    }

    fn exports(&self) -> HandlerExports {
        HandlerExports {
            handler: self.handler.clone(),
        }
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        stop.run_until_cancelled(self.refresh_keys()).await;
        Ok(())
    }
}

impl Component {
    async fn refresh_keys(&self) {
        loop {
            let mut health = Health::healthy("the signing keys are current");
            for (_, keys) in &self.authenticator.providers {
                if let Err(refusal) = keys.refresh(KEY_AGE_MAX).await {
                    health = Health::unhealthy(refusal);
                }
            }
            self.ctx.report(health);
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}
