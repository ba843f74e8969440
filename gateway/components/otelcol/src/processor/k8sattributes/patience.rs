//! Briefly delays telemetry that arrives before the watch event for its pod.

use std::{
    collections::{HashMap, HashSet},
    net::IpAddr,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::{Instant, timeout};

use super::table::Table;

/// Maximum wait. The kubelet reports pod addresses about once per second.
const LIMIT: Duration = Duration::from_secs(2);

/// After a client's wait times out, its requests skip the wait for this long, so that clients with
/// much non-pod data are barely slowed down.
const PAUSE: Duration = Duration::from_secs(20);

/// Maximum number of unmatched keys to remember. Above it, the cache is cleared.
const STRANGERS_MAX: usize = 10_000;

/// Remembers the keys and clients whose wait timed out.
#[derive(Debug, Default)]
pub(super) struct Patience(Mutex<Vain>);

#[derive(Debug, Default)]
struct Vain {
    /// Lookup keys that matched no pod.
    strangers: HashSet<Box<str>>,
    /// When each client's last wait timed out.
    clients: HashMap<Option<IpAddr>, Instant>,
}

impl Patience {
    /// Waits until every key has a pod, unless a recent wait for it timed out.
    pub(super) async fn wait<'k>(
        &self,
        table: &Table,
        keys: impl IntoIterator<Item = &'k str>,
        client: Option<IpAddr>,
    ) {
        let mut unknown = table.unknown(keys);
        if unknown.is_empty() {
            return;
        }
        {
            let mut vain = self.vain();
            vain.clients.retain(|_, since| since.elapsed() < PAUSE);
            unknown.retain(|key| !vain.strangers.contains(*key));
            if unknown.is_empty() || vain.clients.contains_key(&client) {
                return;
            }
        }
        let mut changes = table.changes();
        let news = async {
            loop {
                unknown = table.unknown(unknown.drain());
                // An error means that the table was dropped.
                if unknown.is_empty() || changes.changed().await.is_err() {
                    return;
                }
            }
        };
        if timeout(LIMIT, news).await.is_err() {
            let mut vain = self.vain();
            if vain.strangers.len() + unknown.len() > STRANGERS_MAX {
                vain.strangers.clear();
            }
            vain.strangers
                .extend(unknown.into_iter().take(STRANGERS_MAX).map(Box::from));
            vain.clients.insert(client, Instant::now());
        }
    }

    fn vain(&self) -> MutexGuard<'_, Vain> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
