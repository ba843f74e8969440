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
    delivery::BackendAddress,
    graph::{self, ComponentContext, ComponentError, Health},
};
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue};
use otelcol_shared::{
    DebugMetrics,
    handler::{AuthHandler, ClientAuth, ClientAuthError, HandlerExports, Identity, ServerAuth},
};
use support::ArgumentError;
use syntax::Secret;
use tokio_util::sync::CancellationToken;

const NO_TOKEN: &str = "the token is empty or invalid, so receivers admit no client";

/// The arguments of `otelcol.auth.bearer`. Set exactly one of `token`, `tokens` and `content`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// The token.
    #[attr]
    token: Option<Secret>,
    /// Several tokens. Receivers accept each of them, and exporters send the first. Specific to
    /// Corten.
    #[attr]
    tokens: Option<Vec<Secret>>,
    /// Like `tokens`, as the content of a file with one token per line. A word that starts with `#`
    /// begins a comment. Invalid lines are skipped, and an empty file admits no client. Specific to
    /// Corten.
    #[attr]
    content: Option<Secret>,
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

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        match (&self.token, &self.tokens, &self.content) {
            (None, Some(tokens), None) if tokens.is_empty() => {
                Err(ArgumentError::new("tokens", "is empty"))
            }
            (Some(_), None, None) | (None, Some(_), None) | (None, None, Some(_)) => Ok(()),
            _ => Err(ArgumentError::new(
                "token",
                "or tokens or content must be set, and only one of them",
            )),
        }
    }
}

/// Exports the handler.
#[derive(Debug)]
pub struct Component {
    handler: AuthHandler,
    problems: Vec<String>,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = HandlerExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let tokens = Arc::new(BearerTokens::new(&arguments)?);
        Ok(Self {
            problems: tokens.problems.clone(),
            handler: AuthHandler::auth(ctx.id(), Some(tokens.clone()), Some(tokens)),
            ctx,
        })
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        for problem in &self.problems {
            tracing::warn!(component = %self.ctx.id(), "{problem}");
        }
        self.ctx.report(match self.problems.first() {
            Some(problem) => Health::unhealthy(problem),
            None => Health::healthy("the tokens are loaded"),
        });

        stop.cancelled().await;
        Ok(())
    }

    fn exports(&self) -> HandlerExports {
        HandlerExports {
            handler: self.handler.clone(),
        }
    }
}

struct BearerTokens {
    header: HeaderName,
    scheme: String,
    /// Each token, and the header value that carries it.
    entries: Vec<(Secret, HeaderValue)>,
    problems: Vec<String>,
}

impl BearerTokens {
    fn new(arguments: &Arguments) -> Result<Self, String> {
        let header = HeaderName::from_bytes(arguments.header.as_bytes())
            .map_err(|_| format!("header {:?} is not a valid header name", arguments.header))?;
        let mut tokens = Self {
            header,
            scheme: arguments.scheme.clone(),
            entries: Vec::new(),
            problems: Vec::new(),
        };

        for token in arguments
            .token
            .iter()
            .chain(arguments.tokens.iter().flatten())
        {
            tokens.add_token(super::trim_credential(token.expose()))?;
        }
        if let Some(content) = &arguments.content {
            tokens.add_lines(content.expose());
        }

        if tokens.entries.is_empty() {
            tokens.problems.push(NO_TOKEN.to_owned());
        }
        Ok(tokens)
    }

    /// Never fails, because an error would keep the previous tokens, including revoked ones.
    fn add_lines(&mut self, content: &str) {
        for (index, line) in content.lines().enumerate() {
            let token = strip_comment(super::trim_credential(line));
            if let Err(error) = self.add_token(token) {
                self.problems
                    .push(format!("content, line {}: {error}", index + 1));
            }
        }
    }

    fn add_token(&mut self, token: &str) -> Result<(), &'static str> {
        if token.is_empty() {
            return Ok(());
        }

        let text = format!("{} {token}", self.scheme);
        let mut value = HeaderValue::from_str(text.trim()).map_err(
            |_| "token is not a valid header value: it contains a character such as a line break",
        )?;
        value.set_sensitive(true);
        self.entries.push((Secret::new(token), value));
        Ok(())
    }
}

/// A `#` inside a word is part of the token.
fn strip_comment(line: &str) -> &str {
    line.match_indices('#')
        .map(|(index, _)| &line[..index])
        .find(|before| before.is_empty() || before.ends_with(char::is_whitespace))
        .map_or(line, str::trim_end)
}

impl ClientAuth for BearerTokens {
    fn add_to_address(&self, address: &mut BackendAddress) {
        if let Some((_, value)) = self.entries.first() {
            address.set_header(self.header.as_str(), value.as_bytes());
        }
    }

    fn apply(
        &self,
        _metadata: &RequestMetadata,
        headers: &mut HeaderMap,
    ) -> Result<(), ClientAuthError> {
        let value = match self.entries.first() {
            Some((_, value)) => value.clone(),
            // The backend may need no token. If it does, the request is retried.
            None => HeaderValue::from_str(self.scheme.trim())
                .map_err(|error| ClientAuthError::Token(error.into()))?,
        };
        headers.insert(self.header.clone(), value);
        Ok(())
    }

    fn is_secret(&self) -> bool {
        true
    }
}

impl ServerAuth for BearerTokens {
    fn authenticate<'a>(
        &'a self,
        headers: &'a HeaderMap,
    ) -> BoxFuture<'a, Result<Identity, Refusal>> {
        let sent = super::header_credentials(headers, &self.header, &self.scheme);
        let known = |sent: &str| {
            self.entries
                .iter()
                .any(|(token, _)| super::secrets_equal(sent.as_bytes(), token.expose().as_bytes()))
        };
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

    fn bearer_token(token: &str, header: &str, scheme: &str) -> Result<BearerTokens, String> {
        BearerTokens::new(&Arguments {
            token: Some(Secret::new(token)),
            tokens: None,
            content: None,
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
        for (secret, header) in [("a\nb", "Authorization"), ("a", "a b")] {
            let refusal = bearer_token(secret, header, "Bearer").err().unwrap();
            assert!(!refusal.contains("a\nb"), "{refusal}");
        }
    }

    #[tokio::test]
    async fn only_listed_tokens_are_accepted_and_the_first_is_sent() {
        for (text, accepted, problems) in [
            (r#"tokens = ["a", "b#c"]"#, &["a", "b#c"][..], 0),
            (
                r#"content = "\ufeff#d\r\na # shop\r\n\r\nb#c""#,
                &["a", "b#c"][..],
                0,
            ),
            (r#"content = "x\ry\na""#, &["a"][..], 1),
            (r#"content = "\n""#, &[][..], 1),
            (r#"token = "\n""#, &[][..], 1),
            (r#"token = """#, &[][..], 1),
        ] {
            let arguments: Arguments = support::testing::decode(text).unwrap();
            let tokens = BearerTokens::new(&arguments).unwrap();
            assert_eq!(tokens.problems.len(), problems, "{text}");

            let mut headers = HeaderMap::new();
            tokens
                .apply(&RequestMetadata::default(), &mut headers)
                .unwrap();
            let expected = if accepted.is_empty() {
                "Bearer"
            } else {
                "Bearer a"
            };
            assert_eq!(headers["authorization"], expected, "{text}");

            for token in ["", "a", "b", "b#c", "#d", "shop"] {
                headers.insert("authorization", format!("Bearer {token}").parse().unwrap());
                let is_accepted = tokens.authenticate(&headers).await.is_ok();
                assert_eq!(is_accepted, accepted.contains(&token), "{token} in {text}");
            }
        }
    }
}
