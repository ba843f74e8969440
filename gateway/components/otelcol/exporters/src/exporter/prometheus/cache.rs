//! Per-series state kept between requests.

use std::{collections::HashMap, time::Duration};

use engine::batch::Tenant;
use parking_lot::Mutex;
use protos::prometheus::from_otlp::SeriesState;
use tokio::time::Instant;
use xxhash_rust::xxh64::xxh64;

/// How long an inactive series is kept, as in Alloy.
const FORGET_AFTER: Duration = Duration::from_secs(5 * 60);

/// Minimum interval between info samples of a resource or scope, well within Prometheus's
/// five-minute lookback. Otherwise concurrent requests would each carry a sample, and backends
/// reject those that arrive out of order.
const INFO_INTERVAL: Duration = Duration::from_secs(30);

/// Maximum series per map, at about 40 bytes each. Beyond it, start times are not marked and info
/// samples are sent with every request.
const SERIES_MAX: usize = 2_000_000;

/// Series state by a hash of the tenant and the labels.
#[derive(Debug)]
pub(super) struct SeriesCache {
    /// The start time and last-seen time of each cumulative series. `None` if zero samples are
    /// disabled.
    starts: Option<Mutex<HashMap<u64, (i64, Instant)>>>,
    /// Creation time in Unix milliseconds. Series that started earlier may already have samples
    /// from a previous process, and backends reject a zero that precedes them.
    began: i64,
    /// When each info series was last written.
    described: Mutex<HashMap<u64, Instant>>,
}

/// One request's changes to the cache. They are rolled back unless [committed](Self::commit).
#[derive(Debug)]
pub(super) struct CacheTransaction<'c> {
    cache: &'c SeriesCache,
    now: Instant,
    /// The hash of the tenant. Tenants do not share series, even with equal labels.
    seed: u64,
    begun: HashMap<u64, i64>,
    described: Vec<u64>,
}

impl SeriesCache {
    pub(super) fn new(marks_starts: bool, began: i64) -> Self {
        Self {
            starts: marks_starts.then(Mutex::default),
            began,
            described: Mutex::default(),
        }
    }

    /// Starts a transaction.
    pub(super) fn begin(&self, tenant: &Tenant) -> CacheTransaction<'_> {
        CacheTransaction {
            cache: self,
            now: Instant::now(),
            seed: xxh64(tenant.as_str().as_bytes(), 0),
            begun: HashMap::new(),
            described: Vec::new(),
        }
    }

    /// Removes expired entries.
    pub(super) fn forget(&self) {
        let now = Instant::now();
        if let Some(starts) = &self.starts {
            starts
                .lock()
                .retain(|_, (_, seen)| now.duration_since(*seen) <= FORGET_AFTER);
        }
        self.described
            .lock()
            .retain(|_, at| now.duration_since(*at) < INFO_INTERVAL);
    }
}

impl SeriesState for CacheTransaction<'_> {
    fn begins(&mut self, labels: &[u8], start: i64) -> bool {
        let Some(starts) = &self.cache.starts else {
            return false;
        };
        let hash = xxh64(labels, self.seed);
        let known = self.begun.insert(hash, start);
        let known = known.or_else(|| starts.lock().get(&hash).map(|(before, _)| *before));
        known.map_or(start >= self.cache.began, |before| start > before)
    }

    fn tracks_starts(&self) -> bool {
        self.cache.starts.is_some()
    }

    fn is_due(&mut self, labels: &[u8]) -> bool {
        let hash = xxh64(labels, self.seed);
        let mut described = self.cache.described.lock();
        match described.get(&hash) {
            Some(last) if self.now.saturating_duration_since(*last) < INFO_INTERVAL => false,
            None if described.len() >= SERIES_MAX => true,
            _ => {
                described.insert(hash, self.now);
                self.described.push(hash);
                true
            }
        }
    }
}

impl CacheTransaction<'_> {
    /// Keeps the changes, once the series have been forwarded.
    pub(super) fn commit(mut self) {
        self.described.clear();
        let Some(starts) = &self.cache.starts else {
            return;
        };
        let mut known = starts.lock();
        for (hash, start) in self.begun.drain() {
            if known.len() < SERIES_MAX || known.contains_key(&hash) {
                known.insert(hash, (start, self.now));
            }
        }
    }
}

impl Drop for CacheTransaction<'_> {
    fn drop(&mut self) {
        if self.described.is_empty() {
            return;
        }
        let mut described = self.cache.described.lock();
        for hash in &self.described {
            if described.get(hash) == Some(&self.now) {
                described.remove(hash);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn expires_inactive_series() {
        let cache = SeriesCache::new(true, 10);
        let begins = |series: &[u8], start| {
            let mut transaction = cache.begin(&Tenant::default());
            let begins = transaction.begins(series, start);
            transaction.commit();
            begins
        };
        // `a` started before this process, and `b` after.
        assert_eq!((begins(b"a", 5), begins(b"b", 11)), (false, true));
        assert_eq!((begins(b"a", 5), begins(b"a", 6)), (false, true));
        tokio::time::advance(FORGET_AFTER - Duration::from_secs(1)).await;
        assert!(!begins(b"a", 6));
        tokio::time::advance(Duration::from_secs(2)).await;
        cache.forget();
        let starts = cache.starts.as_ref().unwrap();
        assert_eq!(starts.lock().len(), 1);
        assert!(
            !SeriesCache::new(false, 0)
                .begin(&Tenant::default())
                .begins(b"a", 1)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn info_series_are_rate_limited() {
        let cache = SeriesCache::new(false, 0);
        let mut first = cache.begin(&Tenant::default());
        let mut second = cache.begin(&Tenant::default());
        assert!(first.is_due(b"a") && second.is_due(b"b"));
        assert!(!second.is_due(b"a"));
        // The request was rejected, so the next one writes the info series.
        drop(first);
        second.commit();
        let mut third = cache.begin(&Tenant::default());
        assert!(third.is_due(b"a") && !third.is_due(b"b"));
        third.commit();
        tokio::time::advance(INFO_INTERVAL).await;
        assert!(cache.begin(&Tenant::default()).is_due(b"a"));
        cache.forget();
        assert!(cache.described.lock().is_empty());
    }

    #[test]
    fn each_tenant_gets_one_info_sample_and_one_zero() {
        let cache = SeriesCache::new(true, 0);
        for tenant in ["a", "b"] {
            let mut transaction = cache.begin(&Tenant::new(tenant).unwrap());
            for is_first in [true, false] {
                assert_eq!(transaction.is_due(b"info"), is_first);
                assert_eq!(transaction.begins(b"counter", 1), is_first);
            }
            transaction.commit();
        }
    }
}
