//! Releases the series, empty queues and counters of removed components and endpoints.
//!
//! They are found by their names in the WAL, so it does not matter which run removed them. They stay
//! for the idle timeout, in which their final counts are scraped and discovery can restore a `foreach`
//! item.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use tokio::time::{Instant, sleep};

use crate::{
    batch::{QueueKey, QueueKind, component_of, revisions_name},
    cluster::BLOCK_HASH,
    delivery::{earlier_account_owner, endpoint_history_owner},
    ledger::ledger_counter_owner,
    services::Services,
};

/// Precedes a queue's name in the name of its progress counter.
pub(crate) const PROGRESS_PREFIX: &str = "counted:";

/// Precedes a stateful component's ID in the name of the counter for its sources that can wait.
pub(crate) const WAITING_INPUT_PREFIX: &str = "waiting:";

/// What the WAL has of one removed component or endpoint.
#[derive(Default)]
struct Leftovers {
    /// The component, and its endpoints.
    destinations: HashSet<String>,
    queues: Vec<String>,
    /// The counters that are not part of the ledger.
    counters: Vec<String>,
    /// Whether it has queued data or dead letters.
    has_data: bool,
    /// The sum of its counts, which changes while it is in use.
    activity: u64,
}

/// The destinations and stateful components that are running.
struct RunningNames {
    destinations: HashSet<Arc<str>>,
    components: HashSet<String>,
}

impl Services {
    /// Runs for the lifetime of the process. A component `is_awaited` if a configuration that has not
    /// been loaded yet may contain it.
    pub async fn release_removed_components(&self, is_awaited: impl Fn(&str) -> bool) {
        let mut unused_since: HashMap<String, (u64, Instant)> = HashMap::new();
        loop {
            sleep(self.sweep_interval()).await;
            let services = self.clone();
            // It is cancelled only when the runtime shuts down.
            let Ok(mut removed) = wal::spawn_blocking(move || services.find_leftovers()).await
            else {
                return;
            };
            // An empty outbox would prevent a rollback for as long as its owner has dead letters.
            let queues = removed.values().flat_map(|leftovers| &leftovers.queues);
            for name in queues {
                if QueueKind::parse(name).location().is_outbox() {
                    self.ledger().retire_queue(name).await;
                }
            }

            removed.retain(|name, leftovers| !leftovers.has_data && !is_awaited(name));
            unused_since.retain(|name, (activity, _)| {
                let leftovers = removed.get(name);
                leftovers.is_some_and(|leftovers| leftovers.activity == *activity)
            });

            let timeout = self.tenants().idle_timeout();
            removed.retain(|name, leftovers| {
                let entry = unused_since.entry(name.clone());
                let (_, since) = entry.or_insert_with(|| (leftovers.activity, Instant::now()));
                since.elapsed() >= timeout
            });
            Box::pin(self.release_leftovers(removed)).await;
        }
    }

    fn running_names(&self) -> RunningNames {
        let mut names = self.queues().destinations();
        names.extend(self.queues().backlogs());
        let components = names.iter().map(|name| component_of(name).to_owned());
        RunningNames {
            components: components.collect(),
            destinations: names.into_iter().collect(),
        }
    }

    /// The removed component or endpoint that a destination belongs to, if any.
    fn removed_owner<'a>(&self, destination: &'a str, running: &RunningNames) -> Option<&'a str> {
        let component = component_of(destination);
        if running.components.contains(component) {
            let is_removed =
                destination != component && !running.destinations.contains(destination);
            is_removed.then_some(destination)
        } else {
            (!self.configured().contains(component)).then_some(component)
        }
    }

    fn find_leftovers(&self) -> HashMap<String, Leftovers> {
        let running = self.running_names();
        let mut removed: HashMap<String, Leftovers> = HashMap::new();
        let mut update = |destination: &str, update: &dyn Fn(&mut Leftovers)| {
            if let Some(owner) = self.removed_owner(destination, &running) {
                let leftovers = removed.entry(owner.to_owned()).or_default();
                leftovers.destinations.insert(destination.to_owned());
                update(leftovers);
            }
        };

        for stats in self.wal().iter_queues() {
            let name = &stats.name;
            let Some(destination) = QueueKind::parse(name).owner() else {
                continue;
            };
            update(destination, &|leftovers| {
                let unread = self
                    .shared_log()
                    .unread(name)
                    .map_or(0, |data| data.records);
                leftovers.has_data |= stats.records > 0 || unread > 0;
                leftovers.activity = leftovers.activity.wrapping_add(stats.accepted);
                leftovers.queues.push(name.clone());
            });
        }
        for counter in self.wal().counters() {
            let name = counter.name();
            let owner = [
                BLOCK_HASH,
                crate::batch::backend_account::ACCOUNT_COUNTER,
                WAITING_INPUT_PREFIX,
            ]
            .into_iter()
            .find_map(|prefix| name.strip_prefix(prefix))
            .or_else(|| earlier_account_owner(name));
            if let Some(owner) = owner.or_else(|| endpoint_history_owner(name)) {
                update(owner, &|leftovers| leftovers.counters.push(name.to_owned()));
            } else if let Some(owner) = ledger_counter_owner(name) {
                update(&owner, &|leftovers| {
                    leftovers.activity = leftovers.activity.wrapping_add(counter.get());
                });
            }
        }
        removed
    }

    /// The next sweep retries whatever is left.
    async fn release_leftovers(&self, removed: HashMap<String, Leftovers>) {
        let mut emptied = Vec::new();
        for (name, leftovers) in removed {
            if self.remove_queues(&name, &leftovers.queues).await {
                emptied.push((name, leftovers));
            }
        }

        // A reload may have restored a component while the queues of others were removed.
        let running = self.running_names();
        emptied.retain(|(name, _)| self.removed_owner(name, &running).is_some());
        let mut destinations = HashSet::new();
        let mut owners = Vec::new();
        for (name, leftovers) in emptied {
            let (wal, revisions) = (self.wal().clone(), revisions_name(&name));
            // Only a stateful component has this queue.
            let _ = wal::spawn_blocking(move || wal.remove_queue(&revisions)).await;
            for counter in &leftovers.counters {
                self.wal().remove_counter(counter, None);
            }
            destinations.extend(leftovers.destinations);
            owners.push(name);
        }
        if !destinations.is_empty() {
            let services = self.clone();
            let release = move || {
                services.queues().remove_addresses(&destinations);
                services.ledger().release_components(&destinations);
                // A load balancer's usage has its own ID, and its queues have its servers' names.
                destinations.extend(owners);
                services.tenants().release_destinations(&destinations);
            };
            // It is cancelled only when the runtime shuts down.
            let _ = wal::spawn_blocking(release).await;
        }
    }

    /// Returns whether all were removed. It stops if their owner or any data has returned.
    async fn remove_queues(&self, owner: &str, names: &[String]) -> bool {
        for name in names {
            if self.removed_owner(owner, &self.running_names()).is_none() {
                return false;
            }
            // The successor of an endpoint keeps reading its empty queues.
            let _stopped = self.queues().lock_of(name).preempt().await;
            if QueueKind::parse(name).is_dead_letters() {
                let (wal, name) = (self.wal().clone(), name.clone());
                let removed = wal::spawn_blocking(move || wal.remove_unused_queue(&name)).await;
                if !matches!(removed, Ok(Ok(Some(_)))) {
                    return false;
                }
            } else if self.ledger().retire_queue(name).await {
                self.ledger().clear_failure(name);
                remove_worker_state(self.wal(), name).await;
            } else {
                return false;
            }
        }
        true
    }
}

/// Removes the journal and the counters of a queue that was removed after its component.
async fn remove_worker_state(wal: &wal::Wal, queue: &str) {
    let Some((component, key)) = QueueKey::parse(queue) else {
        return;
    };
    wal.remove_counter(&format!("{PROGRESS_PREFIX}{queue}"), None);

    let name = key.journal_name(component);
    if let Some(journal) = wal.find_queue(&name).and_then(|queue| queue.reader().ok()) {
        remove_journal(wal, journal).await;
        wal.remove_counter(&name, None);
    }
}

/// Holding the only reader ensures that the component is not using the journal. After a failure,
/// the component's next sweep retries.
pub(crate) async fn remove_journal(wal: &wal::Wal, journal: wal::Reader) {
    let wal = wal.clone();
    let remove = move || wal.remove_queue(journal.queue().name());
    let _ = wal::spawn_blocking(remove).await;
}
