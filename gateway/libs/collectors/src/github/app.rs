//! GitHub App authentication, which exchanges a signed JWT for an installation token.

use std::{
    fmt,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use http::{HeaderValue, Request, StatusCode, header};
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use parking_lot::Mutex;
use rustls::pki_types::{PrivateKeyDer, pem::PemObject};
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use super::ApiError;
use crate::web::HttpTransport;

/// How long a token is reused. It expires after an hour.
const TOKEN_CACHE_TIME: Duration = Duration::from_secs(50 * 60);

/// The private key of an App is invalid. The message follows the name of the argument.
#[derive(Debug, thiserror::Error)]
pub enum AppKeyError {
    #[error("contains no PEM private key")]
    NotPem,
    #[error("contains an invalid key: {0}")]
    Invalid(#[source] jsonwebtoken::errors::Error),
    #[error("is not an RSA key, as issued by GitHub")]
    NotRsa,
}

/// An installation of a GitHub App.
pub struct GitHubApp {
    id: i64,
    installation: i64,
    key: EncodingKey,
    /// The cached token and the time it was issued.
    token: Mutex<Option<(HeaderValue, Instant)>>,
}

#[derive(Deserialize)]
struct TokenResponse {
    token: String,
}

impl GitHubApp {
    /// Creates the authenticator from the App's PEM private key.
    ///
    /// # Errors
    /// Fails unless the key is an RSA private key.
    pub fn new(id: i64, installation: i64, key: &[u8]) -> Result<Self, AppKeyError> {
        PrivateKeyDer::from_pem_slice(key).map_err(|_| AppKeyError::NotPem)?;
        let key = EncodingKey::from_rsa_pem(key).map_err(|_| AppKeyError::NotRsa)?;
        // The key's numbers are only validated when it is used.
        encode(&Header::new(Algorithm::RS256), &(), &key).map_err(AppKeyError::Invalid)?;
        Ok(Self {
            id,
            installation,
            key,
            token: Mutex::default(),
        })
    }

    /// Returns the `Authorization` header, fetching a new token if needed.
    pub(super) async fn token(&self, web: &HttpTransport) -> Result<HeaderValue, ApiError> {
        if let Some(token) = self.cached_token() {
            return Ok(token);
        }
        let path = format!("/app/installations/{}/access_tokens", self.installation);
        let request = Request::post(&path)
            .header(header::AUTHORIZATION, format!("Bearer {}", self.signed()?))
            .body(Bytes::new());
        let response = web.send(request?).await?;
        if response.status() != StatusCode::CREATED {
            return Err(ApiError::TokenStatus(response.status()));
        }
        let issued: TokenResponse = super::decode_json(&path, response.body())?;
        let token = HeaderValue::from_str(&format!("token {}", issued.token));
        let mut token = token.map_err(|_| ApiError::InvalidToken)?;
        token.set_sensitive(true);
        let mut cached = self.token.lock();
        *cached = Some((token.clone(), Instant::now()));
        Ok(token)
    }

    /// Discards a token that GitHub rejected.
    pub(super) fn forget(&self) {
        let mut cached = self.token.lock();
        *cached = None;
    }

    fn cached_token(&self) -> Option<HeaderValue> {
        let cached = self.token.lock();
        let (token, since) = cached.as_ref()?;
        (since.elapsed() < TOKEN_CACHE_TIME).then(|| token.clone())
    }

    /// Creates a JSON Web Token that identifies the App.
    fn signed(&self) -> Result<String, ApiError> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.unwrap_or_default().as_secs();
        // Allow for clock skew. GitHub accepts a lifetime of at most ten minutes.
        let claims = json!({"iat": now - 60, "exp": now + 480, "iss": self.id.to_string()});
        encode(&Header::new(Algorithm::RS256), &claims, &self.key).map_err(|_| ApiError::Signing)
    }
}

impl fmt::Debug for GitHubApp {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "GitHubApp({})", self.id)
    }
}
