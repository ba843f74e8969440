//! Caches credentials and refreshes them before they expire.

use std::time::{Duration, SystemTime};

use aws_credential_types::Credentials;
use parking_lot::Mutex;

use super::error::AwsError;

/// Credentials are refreshed this long before they expire, or halfway through a shorter lifetime.
const MARGIN: Duration = Duration::from_secs(300);

/// Interval between attempts to refresh credentials that are still valid.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct CredentialCache {
    /// The credentials and their refresh time.
    entry: Mutex<Option<(Credentials, Option<SystemTime>)>>,
    /// Lets one request at a time fetch credentials.
    fetch_lock: tokio::sync::Mutex<()>,
}

impl CredentialCache {
    /// Returns credentials that are valid at `now`, and awaits `fetch` only if a refresh is due.
    pub(super) async fn get(
        &self,
        now: SystemTime,
        fetch: impl Future<Output = Result<Credentials, AwsError>>,
    ) -> Result<Credentials, AwsError> {
        if let Some(credentials) = self.fresh(now) {
            return Ok(credentials);
        }

        let _guard = self.fetch_lock.lock().await;
        if let Some(credentials) = self.fresh(now) {
            return Ok(credentials);
        }

        // Done first, so that a slow or cancelled refresh does not block other requests.
        let still_valid = self.postpone_refresh(now);
        match (fetch.await, still_valid) {
            (Ok(credentials), _) => {
                let refresh_at = credentials.expiry().map(|expiry| {
                    let lifetime = expiry.duration_since(now).unwrap_or_default();
                    expiry - MARGIN.min(lifetime / 2)
                });
                *self.entry.lock() = Some((credentials.clone(), refresh_at));
                Ok(credentials)
            }
            (Err(error), Some(credentials)) => {
                tracing::warn!(
                    "failed to refresh AWS credentials; using the current ones until they expire: {error}"
                );
                Ok(credentials)
            }
            (Err(error), None) => Err(error),
        }
    }

    fn fresh(&self, now: SystemTime) -> Option<Credentials> {
        let entry = self.entry.lock();
        let (credentials, refresh_at) = entry.as_ref()?;
        refresh_at
            .is_none_or(|at| now < at)
            .then(|| credentials.clone())
    }

    /// Schedules the next attempt and returns the cached credentials, unless they have expired.
    fn postpone_refresh(&self, now: SystemTime) -> Option<Credentials> {
        let mut entry = self.entry.lock();
        let (credentials, refresh_at) = entry.as_mut()?;
        let expiry = credentials.expiry().filter(|expiry| now < *expiry)?;
        *refresh_at = Some(expiry.min(now + RETRY_INTERVAL));
        Some(credentials.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn failed_refresh_keeps_credentials_until_they_expire() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let cache = CredentialCache::default();
        for (now, available, expected) in [
            (0, Some("first"), Some("first")),
            (3299, Some("too early"), Some("first")),
            (3300, None, Some("first")),
            (3329, Some("during backoff"), Some("first")),
            (3599, None, Some("first")),
            (3600, None, None),
            (3600, Some("second"), Some("second")),
            (6900, Some("third"), Some("third")),
        ] {
            let fetch = async {
                let key = available.ok_or(AwsError::NoSource)?;
                Ok(Credentials::new(
                    key,
                    "s",
                    None,
                    Some(at(now + 3600)),
                    "test",
                ))
            };

            let found = cache.get(at(now), fetch).await.ok();
            assert_eq!(
                found.as_ref().map(Credentials::access_key_id),
                expected,
                "{now}"
            );
        }
    }
}
