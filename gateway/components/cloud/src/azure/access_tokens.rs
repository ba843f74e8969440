//! Caches Microsoft Entra ID access tokens.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use http::{HeaderMap, HeaderValue, header::AUTHORIZATION};
use tokio::sync::Mutex;

use super::{AzureError, AzureTokenSource};

/// How long before expiry a cached token is renewed.
const RENEWAL_MARGIN: Duration = Duration::from_secs(120);

/// Caches an access token and renews it shortly before it expires.
pub struct AccessTokens {
    source: AzureTokenSource,
    cached: Mutex<Option<(HeaderMap, SystemTime)>>,
}

impl fmt::Debug for AccessTokens {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("AccessTokens")
    }
}

impl AccessTokens {
    pub(super) fn new(source: AzureTokenSource) -> Self {
        Self {
            source,
            cached: Mutex::default(),
        }
    }

    /// Returns the `Authorization` header for a request that is sent now.
    pub(crate) async fn authorization(&self) -> Result<HeaderMap, AzureError> {
        let mut cached = self.cached.lock().await;
        if let Some((headers, until)) = &*cached
            && SystemTime::now() + RENEWAL_MARGIN < *until
        {
            return Ok(headers.clone());
        }
        let token = self.source.token().await?;
        let value = HeaderValue::from_str(&format!("Bearer {}", token.text));
        let mut value = value.map_err(|_| AzureError::InvalidToken)?;
        value.set_sensitive(true);
        let headers = HeaderMap::from_iter([(AUTHORIZATION, value)]);
        *cached = Some((headers.clone(), token.until));
        Ok(headers)
    }
}
