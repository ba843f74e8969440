//! Tracks the instances whose samples other nodes may have queued, because a target that returns with
//! another address or zone can have another owner.

use std::{collections::HashMap, time::Duration};

use tokio::time::Instant;

/// How long an instance is retained after its targets have disappeared. Pods often have new names, so
/// most never return.
const RETENTION: Duration = Duration::from_secs(6 * 3600);

/// By the hash of their `instance` label, when the targets of other nodes disappeared, if they have.
#[derive(Debug, Default)]
pub(super) struct RemoteInstances(HashMap<u64, Option<Instant>>);

impl RemoteInstances {
    pub(super) fn contains(&self, instance: u64) -> bool {
        self.0.contains_key(&instance)
    }

    /// Applies the instances of the current targets, each with whether this node owns the target.
    pub(super) fn update(&mut self, targets: impl Iterator<Item = (u64, bool)> + Clone) {
        let now = Instant::now();
        self.0
            .retain(|_, since| now - *since.get_or_insert(now) < RETENTION);
        for (instance, _) in targets.clone().filter(|(_, is_owned)| *is_owned) {
            self.0.remove(&instance);
        }
        let remote = targets.filter(|(_, is_owned)| !is_owned);
        self.0.extend(remote.map(|(instance, _)| (instance, None)));
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn instance_is_retained_until_it_moves_here_or_expires() {
        let mut remote = RemoteInstances::default();
        let known = |remote: &RemoteInstances| [1, 2, 3].map(|instance| remote.contains(instance));
        remote.update([(1, false), (2, false), (2, true), (3, true)].into_iter());
        advance(2 * RETENTION).await;
        remote.update(std::iter::empty());
        assert_eq!(known(&remote), [true, true, false]);

        remote.update([(2, true)].into_iter());
        assert_eq!(known(&remote), [true, false, false]);

        advance(RETENTION).await;
        remote.update(std::iter::empty());
        assert_eq!(known(&remote), [false; 3]);
    }
}
