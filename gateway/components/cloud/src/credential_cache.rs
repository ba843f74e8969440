//! Caches credentials and refreshes them before they expire.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;

/// Credentials are refreshed this long before they expire, or halfway through a shorter lifetime.
const MARGIN: Duration = Duration::from_secs(300);

/// Interval between attempts to refresh credentials that are still valid.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Caches a token or key. If a refresh fails, it stays in use until it expires.
pub struct CredentialCache<T> {
    entry: Mutex<Option<CachedCredentials<T>>>,
    /// Lets one request at a time fetch credentials.
    fetch_lock: tokio::sync::Mutex<()>,
}

struct CachedCredentials<T> {
    credentials: T,
    fetched_at: SystemTime,
    expiry: Option<SystemTime>,
    refresh_at: Option<SystemTime>,
}

impl<T> Default for CredentialCache<T> {
    fn default() -> Self {
        Self {
            entry: Mutex::default(),
            fetch_lock: tokio::sync::Mutex::default(),
        }
    }
}

impl<T> fmt::Debug for CredentialCache<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("CredentialCache")
    }
}

impl<T: Clone> CredentialCache<T> {
    /// Returns credentials that are valid at `now`. `fetch` yields new ones with their expiry, and
    /// is awaited only if a refresh is due.
    ///
    /// # Errors
    /// Fails if `fetch` does and no valid credentials are cached.
    pub async fn get<E: fmt::Display>(
        &self,
        now: SystemTime,
        fetch: impl Future<Output = Result<(T, Option<SystemTime>), E>>,
    ) -> Result<T, E> {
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
            (Ok((credentials, expiry)), _) => {
                let refresh_at = expiry.map(|expiry| {
                    let lifetime = expiry.duration_since(now).unwrap_or_default();
                    expiry - MARGIN.min(lifetime / 2)
                });
                *self.entry.lock() = Some(CachedCredentials {
                    credentials: credentials.clone(),
                    fetched_at: now,
                    expiry,
                    refresh_at,
                });
                Ok(credentials)
            }
            (Err(error), Some(credentials)) => {
                tracing::warn!(
                    "failed to refresh cloud credentials; using the current ones until they expire: {error}"
                );
                Ok(credentials)
            }
            (Err(error), None) => Err(error),
        }
    }

    fn fresh(&self, now: SystemTime) -> Option<T> {
        let entry = self.entry.lock();
        let entry = entry.as_ref()?;
        // An expiry that was computed while the clock was ahead is too late.
        let is_set_back = now + MARGIN < entry.fetched_at;
        let is_fresh = entry.refresh_at.is_none_or(|at| now < at && !is_set_back);
        is_fresh.then(|| entry.credentials.clone())
    }

    /// Schedules the next attempt and returns the cached credentials, unless they have expired.
    fn postpone_refresh(&self, now: SystemTime) -> Option<T> {
        let mut entry = self.entry.lock();
        let entry = entry.as_mut()?;
        let expiry = entry.expiry.filter(|expiry| now < *expiry)?;
        entry.fetched_at = entry.fetched_at.min(now);
        entry.refresh_at = Some(expiry.min(now + RETRY_INTERVAL));
        Some(entry.credentials.clone())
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
            (100, Some("set back"), Some("set back")),
        ] {
            let fetched = available.map(|key| (key, Some(at(now + 3600))));
            let fetch = std::future::ready(fetched.ok_or("unavailable"));
            assert_eq!(cache.get(at(now), fetch).await.ok(), expected, "{now}");
        }
    }
}
