//! Briefly delays telemetry that arrives before the watch event for its pod.

use std::{
    collections::{HashMap, HashSet},
    net::IpAddr,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout};

use super::table::PodTable;

/// Maximum wait. The kubelet reports pod addresses about once per second.
const LIMIT: Duration = Duration::from_secs(2);

/// After a client's wait times out, its requests skip the wait for this long, so that clients with
/// much non-pod data are barely slowed down.
const PAUSE: Duration = Duration::from_secs(20);

/// Maximum number of unmatched keys to remember. Above it, the cache is cleared.
const UNMATCHED_MAX: usize = 10_000;

/// Remembers the keys and clients whose wait timed out.
#[derive(Debug, Default)]
pub(super) struct MetadataWait(Mutex<NegativeCache>);

#[derive(Debug, Default)]
struct NegativeCache {
    /// Lookup keys that matched no pod.
    unmatched: HashSet<Box<str>>,
    /// When each client's last wait timed out.
    clients: HashMap<Option<IpAddr>, Instant>,
}

impl MetadataWait {
    /// Waits until every key has a pod, unless a recent wait for it timed out.
    pub(super) async fn wait<'k>(
        &self,
        table: &PodTable,
        keys: impl IntoIterator<Item = &'k str>,
        client: Option<IpAddr>,
    ) {
        let mut unknown = table.unknown(keys);
        if unknown.is_empty() {
            return;
        }
        {
            let mut negative_cache = self.negative_cache();
            negative_cache
                .clients
                .retain(|_, since| since.elapsed() < PAUSE);
            unknown.retain(|key| !negative_cache.unmatched.contains(*key));
            if unknown.is_empty() || negative_cache.clients.contains_key(&client) {
                return;
            }
        }

        let mut changes = table.changes();
        let discovered = async {
            loop {
                unknown = table.unknown(unknown.drain());
                // An error means that the table was dropped.
                if unknown.is_empty() || changes.changed().await.is_err() {
                    return;
                }
            }
        };

        if timeout(LIMIT, discovered).await.is_err() {
            let mut negative_cache = self.negative_cache();
            if negative_cache.unmatched.len() + unknown.len() > UNMATCHED_MAX {
                negative_cache.unmatched.clear();
            }
            negative_cache
                .unmatched
                .extend(unknown.into_iter().take(UNMATCHED_MAX).map(Box::from));
            negative_cache.clients.insert(client, Instant::now());
        }
    }

    fn negative_cache(&self) -> MutexGuard<'_, NegativeCache> {
        self.0.lock()
    }
}
