//! Bearer token authentication. Exporters send the token, and receivers require it.
//!
//! ```alloy
//! otelcol.auth.bearer "backend" {
//!     token = sys.env("TOKEN")
//! }
//!
//! otelcol.exporter.otlphttp "default" {
//!     client {
//!         endpoint = "https://otlp.example"
//!         auth     = otelcol.auth.bearer.backend.handler
//!     }
//! }
//! ```

use std::sync::Arc;

use engine::{
    batch::{Refusal, RequestMetadata},
    graph::{self, ComponentContext, ComponentError},
};
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue};
use otelcol_shared::{
    DebugMetrics,
    handler::{AuthHandler, ClientAuth, ClientAuthError, HandlerExports, Identity, ServerAuth},
};
use syntax::Secret;

/// The arguments of `otelcol.auth.bearer`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// The token.
    #[attr]
    token: Secret,
    /// The HTTP header or gRPC metadata key that carries the token.
    #[attr(default = "Authorization")]
    header: String,
    /// The authentication scheme before the token. If empty, the header contains only the token.
    #[attr(default = "Bearer")]
    scheme: String,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// Exports the handler.
#[derive(Debug)]
pub struct Component {
    handler: AuthHandler,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = HandlerExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let token = Arc::new(BearerToken::new(&arguments)?);
        let handler = AuthHandler::auth(ctx.id(), Some(token.clone()), Some(token));
        Ok(Self { handler })
    }

    fn exports(&self) -> HandlerExports {
        HandlerExports {
            handler: self.handler.clone(),
        }
    }
}

struct BearerToken {
    header: HeaderName,
    scheme: String,
    token: Secret,
    value: HeaderValue,
}

impl BearerToken {
    fn new(arguments: &Arguments) -> Result<Self, String> {
        let Arguments {
            token,
            header,
            scheme,
            ..
        } = arguments;
        if token.expose().is_empty() {
            return Err("token is empty".to_owned());
        }
        let name = HeaderName::from_bytes(header.as_bytes())
            .map_err(|_| format!("header {header:?} is not a valid header name"))?;
        let token = token.expose().trim_start_matches('\u{feff}');
        let text = format!("{scheme} {token}");
        // A token that is read from a file usually ends with a newline.
        let mut value = HeaderValue::from_str(text.trim()).map_err(|_| {
            "token is not a valid header value: it contains a character such as a line break"
                .to_owned()
        })?;
        value.set_sensitive(true);
        let token = Secret::new(token.trim());
        Ok(Self {
            header: name,
            scheme: scheme.clone(),
            token,
            value,
        })
    }
}

impl ClientAuth for BearerToken {
    fn apply(
        &self,
        _metadata: &RequestMetadata,
        headers: &mut HeaderMap,
    ) -> Result<(), ClientAuthError> {
        headers.insert(self.header.clone(), self.value.clone());
        Ok(())
    }

    fn is_secret(&self) -> bool {
        true
    }
}

impl ServerAuth for BearerToken {
    fn authenticate<'a>(
        &'a self,
        headers: &'a HeaderMap,
    ) -> BoxFuture<'a, Result<Identity, Refusal>> {
        let sent = super::header_credentials(headers, &self.header, &self.scheme);
        let known =
            |sent: &str| super::secrets_equal(sent.as_bytes(), self.token.expose().as_bytes());
        let identity = sent.is_some_and(known).then(Identity::new);
        Box::pin(async { identity.ok_or_else(super::invalid_credentials) })
    }

    fn header(&self) -> HeaderName {
        self.header.clone()
    }

    fn challenge(&self) -> &str {
        "Bearer"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bearer_token(token: &str, header: &str, scheme: &str) -> Result<BearerToken, String> {
        BearerToken::new(&Arguments {
            token: Secret::new(token),
            header: header.to_owned(),
            scheme: scheme.to_owned(),
            debug_metrics: None,
        })
    }

    #[tokio::test]
    async fn server_accepts_what_the_client_sends() {
        for (header, scheme, sent) in [
            ("Authorization", "Bearer", "Bearer sesame"),
            ("X-Key", "", "sesame"),
            ("X-Key", "Custom", "Custom sesame"),
        ] {
            let ours = bearer_token("sesame\n", header, scheme).unwrap();
            let mut headers = HeaderMap::new();
            ours.apply(&RequestMetadata::default(), &mut headers)
                .unwrap();
            assert_eq!(headers[header], sent);
            assert!(headers[header].is_sensitive());
            assert_eq!(ours.authenticate(&headers).await, Ok(Identity::new()));
        }
    }

    #[tokio::test]
    async fn invalid_tokens_are_refused() {
        let ours = bearer_token("sesame", "Authorization", "Bearer").unwrap();
        assert!(ours.authenticate(&HeaderMap::new()).await.is_err());
        for value in [
            "",
            "sesame",
            "Basic sesame",
            "Bearer",
            "Bearer sesam",
            "Bearer sesame2",
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("authorization", value.parse().unwrap());
            assert_eq!(
                ours.authenticate(&headers).await,
                Err(super::super::invalid_credentials()),
                "{value}"
            );
        }
        let mut headers = HeaderMap::new();
        headers.insert("authorization", "bEARER  sesame".parse().unwrap());
        assert!(
            ours.authenticate(&headers).await.is_ok(),
            "the scheme is case-insensitive"
        );
    }

    #[test]
    fn invalid_arguments_are_rejected_without_revealing_the_token() {
        for (secret, header) in [
            ("", "Authorization"),
            ("a\nb", "Authorization"),
            ("a", "a b"),
        ] {
            let refusal = bearer_token(secret, header, "Bearer").err().unwrap();
            assert!(!refusal.contains("a\nb"), "{refusal}");
        }
    }
}
