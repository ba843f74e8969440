//! Reads secrets and caches access tokens for providers that have their own authentication.

use std::time::Duration;

use engine::graph::{ComponentError, ErrorContext};
use parking_lot::Mutex;
use syntax::Secret;
use tokio::time::Instant;

/// Limits the lifetime that a server can specify.
const LIFETIME_MAX: Duration = Duration::from_secs(3600);

/// Returns the value of an optional secret, or an empty string.
pub(super) fn expose_or_empty(secret: &Option<Secret>) -> &str {
    secret.as_ref().map_or("", Secret::expose)
}

/// Returns the trimmed contents of the file that `argument` specifies, or `inline` if there is none.
pub(super) async fn read_secret(
    inline: &str,
    argument: &str,
    path: &str,
) -> Result<String, ComponentError> {
    let content = match path {
        "" => inline.to_owned(),
        path => tokio::fs::read_to_string(path)
            .await
            .with_context(|| format!("failed to read {argument} {path}"))?,
    };
    Ok(content.trim_start_matches('\u{feff}').trim().to_owned())
}

/// Keeps a token for half of its lifetime, so that it does not expire during a refresh. Unlike
/// `CredentialCache`, it drops the token after a failure.
#[derive(Debug)]
pub(super) struct TokenCache<T>(Mutex<Option<(T, Instant)>>);

impl<T: Clone> TokenCache<T> {
    pub(super) fn empty() -> Self {
        Self(Mutex::new(None))
    }

    /// Returns the cached token, or awaits `fetch` for a new one and its lifetime.
    pub(super) async fn get(
        &self,
        fetch: impl Future<Output = Result<(T, Duration), ComponentError>>,
    ) -> Result<T, ComponentError> {
        let cached = self.0.lock().clone();
        if let Some((token, renewal)) = cached
            && Instant::now() < renewal
        {
            return Ok(token);
        }
        let (token, lifetime) = fetch.await?;
        let renewal = Instant::now() + lifetime.min(LIFETIME_MAX) / 2;
        *self.0.lock() = Some((token.clone(), renewal));
        Ok(token)
    }

    /// Discards the token after a failure, in case it was revoked.
    pub(super) fn clear(&self) {
        *self.0.lock() = None;
    }
}
