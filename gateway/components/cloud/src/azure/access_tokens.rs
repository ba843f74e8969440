//! Caches Microsoft Entra ID access tokens.

use std::{fmt, time::SystemTime};

use http::{HeaderMap, HeaderValue, header::AUTHORIZATION};

use super::{AzureError, AzureTokenSource};
use crate::credential_cache::CredentialCache;

/// Caches an access token and renews it shortly before it expires.
pub struct AccessTokens {
    source: AzureTokenSource,
    cached: CredentialCache<HeaderMap>,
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
            cached: CredentialCache::default(),
        }
    }

    /// Returns the `Authorization` header for a request that is sent now.
    pub(crate) async fn authorization(&self) -> Result<HeaderMap, AzureError> {
        self.cached
            .get(SystemTime::now(), self.fetch_headers())
            .await
    }

    async fn fetch_headers(&self) -> Result<(HeaderMap, Option<SystemTime>), AzureError> {
        let token = self.source.token().await?;
        let value = HeaderValue::from_str(&format!("Bearer {}", token.text));
        let mut value = value.map_err(|_| AzureError::InvalidToken)?;
        value.set_sensitive(true);
        let headers = HeaderMap::from_iter([(AUTHORIZATION, value)]);
        Ok((headers, Some(token.until)))
    }
}
