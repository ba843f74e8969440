//! Finds targets by a key, for components that copy their labels.

use std::{collections::HashMap, hash::Hash, sync::Arc};

use engine::discovery::Target;
use tokio::time::Instant;

use super::feed::RETENTION_MAX;

/// Targets by key. Like a [`super::TargetFeed`], it retains them while new discovery is pending.
#[derive(Debug)]
pub struct TargetLookup<K> {
    listed: Arc<HashMap<K, Target>>,
    /// The targets from before discovery became pending, and when they expire.
    retained: Option<(Arc<HashMap<K, Target>>, Instant)>,
}

impl<K: Eq + Hash> TargetLookup<K> {
    pub fn new(targets: HashMap<K, Target>) -> Self {
        Self {
            listed: Arc::new(targets),
            retained: None,
        }
    }

    /// Returns the next version.
    #[must_use]
    pub fn updated(&self, targets: HashMap<K, Target>, is_pending: bool) -> Self {
        let retain = || (self.listed.clone(), Instant::now() + RETENTION_MAX);
        Self {
            listed: Arc::new(targets),
            retained: is_pending.then(|| self.retained.clone().unwrap_or_else(retain)),
        }
    }

    pub fn get(&self, key: &K) -> Option<&Target> {
        self.listed.get(key).or_else(|| {
            let (retained, expiry) = self.retained.as_ref()?;
            retained.get(key).filter(|_| Instant::now() < *expiry)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn targets_are_retained_until_discovery_responds_or_time_is_up() {
        let only = |key: char| HashMap::from([(key, Target::new([("team", "shop")]))]);
        let found = |lookup: &TargetLookup<char>| -> String {
            ('a'..='d')
                .filter(|key| lookup.get(key).is_some())
                .collect()
        };
        let pending = TargetLookup::new(only('a'))
            .updated(only('b'), true)
            .updated(only('c'), true);
        assert_eq!(found(&pending), "ac");
        assert_eq!(found(&pending.updated(only('d'), false)), "d");

        tokio::time::sleep(RETENTION_MAX).await;
        assert_eq!(found(&pending.updated(only('d'), true)), "d");
    }
}
