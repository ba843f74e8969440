//! The `oauth2` block: fetches a token with the client credentials grant (RFC 6749, section 4.4)
//! or the JWT bearer grant, and caches it until it expires.

use std::{collections::BTreeMap, fmt, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use engine::net::client::{BackendResponse, PooledClient, USER_AGENT};
use http::{HeaderValue, Request, Uri, header};
use http_body_util::Full;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use syntax::Secret;
use tokio::time::Instant;

use super::{
    CredentialsError, HttpClientError, ProxyArguments, TlsConfig, TokenError,
    assertion::{AssertionSigner, JWT_BEARER, OAuth2Grant},
    client_settings,
    credential::{CredentialSource, check_exclusive},
    url,
};
use crate::{ArgumentError, ArgumentWarning};

/// Timeout for token requests.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long before expiry a token is renewed, so that it does not expire in flight. Capped at half
/// the token's lifetime.
const RENEWAL_MARGIN: Duration = Duration::from_secs(10);

/// Lifetime of a token without `expires_in`. A rejected token is renewed immediately.
const LIFETIME: Duration = Duration::from_secs(300);

/// If a token younger than this is rejected, a new one would be rejected too.
const MIN_AGE_FOR_RETRY: Duration = Duration::from_secs(10);

/// Maximum length of the server's error description in error messages.
const ERROR_CHARS_MAX: usize = 200;

/// Maximum token lifetime. Also prevents overflow from huge `expires_in` values.
const LIFETIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// Characters to percent-encode in a form.
const FORM: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// OAuth 2.0 authentication.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct OAuth2 {
    /// OAuth 2.0 client ID.
    #[attr(default)]
    pub client_id: String,
    /// OAuth 2.0 client secret. Set it to `""` for a client that has none.
    #[attr]
    pub client_secret: Option<Secret>,
    /// File containing the client secret. It is read on every token request.
    #[attr(file, default)]
    pub client_secret_file: String,
    /// Additional parameters for the token request. They override the built-in ones, such as
    /// `grant_type`.
    #[attr(default)]
    pub endpoint_params: BTreeMap<String, String>,
    /// Comma-separated IP addresses, CIDR ranges and domains that bypass the proxy.
    #[attr(default)]
    pub no_proxy: String,
    /// Headers to send to the proxy in `CONNECT` requests.
    #[attr(default)]
    pub proxy_connect_header: BTreeMap<String, Vec<Secret>>,
    /// Whether to use the proxy configured by the `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`
    /// environment variables.
    #[attr(default = false)]
    pub proxy_from_environment: bool,
    /// Proxy to send token requests through: `http://host:port` or `socks5://host:port`.
    #[attr(default)]
    pub proxy_url: String,
    /// Scopes to request.
    #[attr(default)]
    pub scopes: Vec<String>,
    /// URL of the token endpoint.
    #[attr(default)]
    pub token_url: String,
    /// The grant type and its settings.
    #[squash]
    pub grant: OAuth2Grant,
    /// Configures TLS for the token endpoint.
    #[block]
    pub tls_config: Option<TlsConfig>,
}

impl OAuth2 {
    fn check(&self) -> Result<(), ArgumentError> {
        let missing = |argument| Err(ArgumentError::new(argument, "is required"));
        if self.client_id.is_empty() {
            return missing("client_id");
        }
        self.grant.check()?;
        let has_secret = self.client_secret.is_some() || !self.client_secret_file.is_empty();
        if !has_secret && !self.grant.uses_assertion() {
            return missing("client_secret");
        }
        if self.token_url.is_empty() {
            return missing("token_url");
        }
        url(&self.token_url).map_err(|why| ArgumentError::new("token_url", why))?;
        check_exclusive(
            "client_secret",
            self.client_secret.as_ref(),
            &self.client_secret_file,
        )?;
        self.proxy().check()
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        self.grant.warnings()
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

/// Fetches and caches a client's token.
pub struct OAuth2TokenSource {
    client: PooledClient,
    url: Uri,
    id: String,
    secret: CredentialSource,
    signer: Option<AssertionSigner>,
    /// Parameters of the token request.
    form: BTreeMap<String, String>,
    /// The authentication style that the server accepts. `None` until a request succeeds.
    style: Mutex<Option<ClientAuthMethod>>,
    cached: Mutex<Option<CachedToken>>,
    /// Serializes token requests, so that concurrent callers share one result.
    refreshing: tokio::sync::Mutex<()>,
}

/// How the client ID and secret are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientAuthMethod {
    /// Basic authentication, which the RFC requires servers to support.
    Header,
    /// Form parameters, the only style that some servers support.
    Form,
    /// A signed JWT instead of both.
    Assertion,
}

/// A cached `Authorization` header value. Unlike `CredentialCache`, it is dropped when a server
/// rejects it, and its age decides whether the request is retried.
struct CachedToken {
    authorization: Secret,
    since: Instant,
    until: Instant,
}

impl fmt::Debug for OAuth2TokenSource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Token({})", self.url)
    }
}

/// A response from the token endpoint.
#[derive(Default)]
struct TokenResponse {
    access_token: String,
    token_type: String,
    /// Lifetime in seconds. Some servers send it as a string.
    expires_in: Option<serde_json::Value>,
    /// The error code. Some servers return it with a success status.
    error: String,
    error_description: String,
}

impl OAuth2TokenSource {
    /// Creates a source that has no token yet.
    ///
    /// # Errors
    /// Fails if the token URL, the TLS settings or the signing key are invalid.
    pub fn new(block: &OAuth2) -> Result<Self, HttpClientError> {
        let settings = client_settings(block.proxy(), block.tls_config.as_ref(), true)
            .map_err(|error| HttpClientError::OAuth2(Box::new(error)))?;
        let mut form = BTreeMap::from([("grant_type".to_owned(), "client_credentials".to_owned())]);
        if !block.scopes.is_empty() {
            form.insert("scope".to_owned(), block.scopes.join(" "));
        }
        let signer = if block.grant.uses_assertion() {
            form.insert("grant_type".to_owned(), JWT_BEARER.to_owned());
            Some(AssertionSigner::new(block)?)
        } else {
            None
        };
        form.extend(block.endpoint_params.clone());

        Ok(Self {
            client: PooledClient::new(settings),
            url: url(&block.token_url).map_err(HttpClientError::TokenUrl)?,
            id: block.client_id.clone(),
            secret: CredentialSource::new(block.client_secret.as_ref(), &block.client_secret_file),
            signer,
            form,
            style: Mutex::default(),
            cached: Mutex::default(),
            refreshing: tokio::sync::Mutex::new(()),
        })
    }

    /// The ID under which it requests tokens.
    pub fn client_id(&self) -> &str {
        &self.id
    }

    /// Returns the `Authorization` header value, fetching a token if needed.
    ///
    /// # Errors
    /// Fails if the token request fails.
    pub(super) async fn get(&self) -> Result<Secret, CredentialsError> {
        if let Some(authorization) = self.cached() {
            return Ok(authorization);
        }
        let _turn = self.refreshing.lock().await;
        if let Some(authorization) = self.cached() {
            return Ok(authorization);
        }
        let (authorization, lifetime) = self.fetch_token().await?;
        let since = Instant::now();
        *self.cached.lock() = Some(CachedToken {
            authorization: authorization.clone(),
            since,
            until: since + lifetime - RENEWAL_MARGIN.min(lifetime / 2),
        });
        Ok(authorization)
    }

    /// Bypasses the cache, and returns a new `Authorization` header value with its lifetime.
    ///
    /// # Errors
    /// Fails if the token request fails.
    pub async fn fetch_token(&self) -> Result<(Secret, Duration), CredentialsError> {
        let response = self
            .request_token()
            .await
            .map_err(|error| CredentialsError::Token {
                url: self.url.to_string(),
                source: Box::new(error),
            })?;
        Ok((response.authorization(), response.lifetime()))
    }

    /// Discards a rejected token. Returns true if it was old enough for a new one to help.
    pub(super) fn forget(&self) -> bool {
        let cached = self.cached.lock().take();
        cached.is_some_and(|cached| cached.since.elapsed() > MIN_AGE_FOR_RETRY)
    }

    fn cached(&self) -> Option<Secret> {
        let cached = self.cached.lock();
        let cached = cached
            .as_ref()
            .filter(|cached| Instant::now() < cached.until)?;
        Some(cached.authorization.clone())
    }

    /// Requests a token, detecting which authentication style the server accepts.
    async fn request_token(&self) -> Result<TokenResponse, TokenError> {
        if let Some(signer) = &self.signer {
            let assertion = signer.sign().await?;
            return self.post(&assertion, ClientAuthMethod::Assertion).await;
        }

        let secret = self.secret.read().await?;
        let known = *self.style.lock();
        let first = known.unwrap_or(ClientAuthMethod::Header);
        let mut given = self.post(&secret, first).await;
        let mut style = first;
        if known.is_none() && given.as_ref().is_err_and(TokenError::is_response) {
            style = ClientAuthMethod::Form;
            given = self.post(&secret, style).await;
        }
        match &given {
            Ok(_) => *self.style.lock() = Some(style),
            Err(error) if error.is_response() => *self.style.lock() = None,
            // Without a response, nothing is known about the style.
            Err(_) => {}
        }
        given
    }

    /// Sends one token request.
    async fn post(
        &self,
        secret: &Secret,
        style: ClientAuthMethod,
    ) -> Result<TokenResponse, TokenError> {
        transport::secrets::remember(secret.expose());
        let mut form = self.form.clone();
        let mut request = Request::post(self.url.clone())
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(header::ACCEPT, "application/json")
            .header(header::USER_AGENT, USER_AGENT);

        match style {
            ClientAuthMethod::Form => {
                form.insert("client_id".to_owned(), self.id.clone());
                if !secret.expose().is_empty() {
                    form.insert("client_secret".to_owned(), secret.expose().to_owned());
                }
            }
            ClientAuthMethod::Assertion => {
                form.insert("assertion".to_owned(), secret.expose().to_owned());
            }
            ClientAuthMethod::Header => {
                let name = form_encode(&self.id);
                let password = form_encode(secret.expose());
                let text = format!("Basic {}", STANDARD.encode(format!("{name}:{password}")));
                let mut value =
                    HeaderValue::from_str(&text).map_err(|_| TokenError::InvalidSecret)?;
                value.set_sensitive(true);
                request = request.header(header::AUTHORIZATION, value);
            }
        }

        let pairs = form.iter();
        let pairs =
            pairs.map(|(name, value)| format!("{}={}", form_encode(name), form_encode(value)));
        let form = pairs.collect::<Vec<_>>().join("&");
        let request = request.body(Full::new(Bytes::from(form)))?;
        TokenResponse::read(&self.client.send(request, TOKEN_TIMEOUT).await?)
    }
}

impl TokenResponse {
    /// Parses a token response.
    fn read(response: &BackendResponse) -> Result<Self, TokenError> {
        let token = match serde_json::from_slice(&response.body) {
            Ok(serde_json::Value::Object(fields)) => Self::from_json(&fields),
            _ => Self::from_form(&String::from_utf8_lossy(&response.body)),
        };
        let status = response.status;
        if status.is_success() && token.error.is_empty() && !token.access_token.is_empty() {
            return Ok(token);
        }
        let details: Vec<_> = [&*token.error, &*token.error_description]
            .into_iter()
            .filter(|details| !details.is_empty())
            .map(transport::secrets::hide)
            .map(|details| details.chars().take(ERROR_CHARS_MAX).collect::<String>())
            .collect();
        Err(match (details.is_empty(), status.is_success()) {
            (false, _) => TokenError::Rejected {
                status,
                reason: details.join(": "),
            },
            (true, true) => TokenError::NoToken,
            (true, false) => TokenError::Status(status),
        })
    }

    fn from_json(fields: &serde_json::Map<String, serde_json::Value>) -> Self {
        let text = |name| {
            let value = fields.get(name).and_then(serde_json::Value::as_str);
            value.unwrap_or_default().to_owned()
        };
        Self {
            access_token: text("access_token"),
            token_type: text("token_type"),
            expires_in: fields.get("expires_in").cloned(),
            error: text("error"),
            error_description: text("error_description"),
        }
    }

    /// Some servers respond with a URL-encoded form.
    fn from_form(text: &str) -> Self {
        let mut given = Self::default();
        for pair in text.trim().split('&') {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let value = value.replace('+', " ");
            let value = percent_decode_str(&value).decode_utf8_lossy().into_owned();
            match name {
                "access_token" => given.access_token = value,
                "token_type" => given.token_type = value,
                "expires_in" => given.expires_in = Some(value.into()),
                "error" => given.error = value,
                "error_description" => given.error_description = value,
                _ => {}
            }
        }
        given
    }

    fn lifetime(&self) -> Duration {
        let seconds = self.expires_in.as_ref().and_then(|value| match value {
            serde_json::Value::String(text) => text.parse().ok(),
            value => value.as_f64(),
        });
        match seconds {
            Some(seconds) if seconds > 0.0 => {
                Duration::from_secs_f64(seconds.min(LIFETIME_MAX.as_secs_f64()))
            }
            _ => LIFETIME,
        }
    }

    /// Returns the header value, using the token type from the response as the scheme.
    fn authorization(&self) -> Secret {
        let word = match self.token_type.to_ascii_lowercase().as_str() {
            "" | "bearer" => "Bearer",
            _ => &self.token_type,
        };
        Secret::new(format!("{word} {}", self.access_token))
    }
}

fn form_encode(text: &str) -> String {
    utf8_percent_encode(text, FORM).to_string()
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, StatusCode};

    use super::*;

    #[test]
    fn parses_json_and_form_token_responses() {
        let parse = |status, body: &str| {
            TokenResponse::read(&BackendResponse {
                status: StatusCode::from_u16(status).unwrap(),
                headers: HeaderMap::new(),
                body: Bytes::copy_from_slice(body.as_bytes()),
            })
        };

        for (status, body, authorization, seconds) in [
            (
                200,
                r#"{"access_token":"t","token_type":"bearer","expires_in":3600}"#,
                "Bearer t",
                3600,
            ),
            (
                201,
                r#"{"access_token":"t","expires_in":"7"}"#,
                "Bearer t",
                7,
            ),
            (
                200,
                r#"{"access_token":"t","token_type":"MAC","expires_in":null}"#,
                "MAC t",
                300,
            ),
            (
                200,
                "access_token=a%2Bb&expires_in=60&scope=x",
                "Bearer a+b",
                60,
            ),
        ] {
            let token = parse(status, body).unwrap();
            assert_eq!(token.authorization().expose(), authorization, "{body}");
            assert_eq!(token.lifetime(), Duration::from_secs(seconds), "{body}");
        }

        for (status, body, why) in [
            (
                400,
                r#"{"error":"invalid_client","error_description":"who?"}"#,
                "400 Bad Request: invalid_client: who?",
            ),
            (200, r#"{"error":"no","access_token":"t"}"#, "200 OK: no"),
            (200, "{}", "no access_token"),
            (500, "<html>", "500 Internal Server Error"),
        ] {
            let error = parse(status, body).err().unwrap().to_string();
            assert!(error.contains(why), "{error}");
        }
    }
}
