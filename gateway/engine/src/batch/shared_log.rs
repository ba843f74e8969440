//! The hook for a replicated log that holds the queued data of all nodes instead of their WALs.

use std::{
    collections::HashMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use arc_swap::ArcSwapOption;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::{Refusal, StagedWrites};

/// A log that all nodes of a tier write to and read from.
pub trait SharedLog: Send + Sync {
    /// Stores records durably and removes them from `staged`. The others go to the local WAL.
    /// `can_wait` is false if the data is lost when it is refused.
    ///
    /// # Errors
    /// If the client must retry. Some of the records may be stored.
    fn store<'a>(
        &'a self,
        staged: &'a mut StagedWrites,
        can_wait: bool,
    ) -> BoxFuture<'a, Result<(), Refusal>>;

    /// Whether a reload has removed the log, which takes some seconds to stop.
    fn is_removed(&self) -> bool;

    /// Whether the data of this WAL queue passes through the log.
    fn replicates(&self, queue: &str) -> bool;

    /// The data that this node has yet to copy to a WAL queue.
    fn unread(&self, queue: &str) -> Option<UnreadData>;

    /// Limits copying for a WAL queue to its present backlog, until the result is dropped.
    fn fence(&self, queue: &str) -> Option<Arc<dyn BacklogFence>>;

    /// Whether the tier was found to have no backlog for a component at some time after `since`.
    fn is_drained(&self, component: &str, since: Instant) -> bool;

    /// How many nodes with this node's share it takes to read all of a component's data.
    fn readers(&self, component: &str) -> Option<usize>;

    /// How long the log keeps a destination's data, if it has that data.
    fn retention(&self, destination: &str) -> Option<Duration>;
}

/// Keeps newer data out of a queue while an operator's command consumes its backlog.
pub trait BacklogFence: Send + Sync {
    /// Whether the whole backlog has been copied to the queue.
    fn is_reached(&self) -> bool;
}

/// The part of a queue that is only in the shared log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnreadData {
    /// The number of records.
    pub records: u64,
    /// The number of items.
    pub items: u64,
    /// The stored size.
    pub bytes: u64,
    /// When the oldest record was accepted.
    pub oldest: Option<SystemTime>,
}

impl UnreadData {
    pub(crate) fn add_to_pending(self, stats: &mut wal::QueueStats) {
        stats.records += self.records;
        stats.items += self.items;
        stats.bytes += self.bytes;
        stats.oldest = stats.oldest.into_iter().chain(self.oldest).min();
    }

    pub(crate) fn add_to_totals(self, stats: &mut wal::QueueStats) {
        self.add_to_pending(stats);
        stats.accepted += self.items;
    }
}

/// An endpoint as every node knows it. The name of its local queues can differ between nodes,
/// because it depends on the earlier configurations that used the WAL.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SharedEndpoint {
    /// `COMPONENT#NAME`, with the redacted URL in place of a missing name. It is `COMPONENT` for an
    /// exporter without `endpoint` blocks.
    pub name: String,
    /// Whether the configuration names it.
    pub is_named: bool,
    /// A hash of its URL, tenant and account.
    pub fingerprint: u64,
    /// The account that its data is meant for.
    pub account: super::backend_account::BackendAccount,
}

/// The endpoints of a component, and the index of one of them.
type EndpointInList = (Arc<[SharedEndpoint]>, usize);

/// Holds the shared log of the process, if one is configured.
#[derive(Debug, Default)]
pub struct SharedLogSlot {
    log: ArcSwapOption<Weak<dyn SharedLog>>,
    is_disabled: AtomicBool,
    endpoints: Mutex<HashMap<Arc<str>, EndpointInList>>,
    items_left: AtomicU64,
}

impl SharedLogSlot {
    /// Uses a log until it is dropped or replaced.
    pub fn install(&self, shared_log: Weak<dyn SharedLog>) {
        if !self.is_disabled.load(Ordering::Relaxed) {
            self.log.store(Some(Arc::new(shared_log)));
        }
    }

    /// Ignores all logs, so that `corten test` cannot write to the log of a running tier.
    pub(crate) fn disable(&self) {
        self.is_disabled.store(true, Ordering::Relaxed);
    }

    /// The installed log.
    pub fn get(&self) -> Option<Arc<dyn SharedLog>> {
        self.log.load().as_deref().and_then(Weak::upgrade)
    }

    /// Whether the data of this WAL queue passes through a log.
    pub fn replicates(&self, queue: &str) -> bool {
        self.get()
            .is_some_and(|shared_log| shared_log.replicates(queue))
    }

    /// Whether a log takes the records of the [outboxes](super::QueueLocation::OUTBOX).
    pub(crate) fn reads_outboxes(&self) -> bool {
        self.get()
            .is_some_and(|shared_log| !shared_log.is_removed())
    }

    pub(crate) fn unread(&self, queue: &str) -> Option<UnreadData> {
        self.get()?.unread(queue)
    }

    /// Writes records that move to a queue to the log, and returns those that belong in the WAL.
    pub(crate) async fn store_moved(
        &self,
        queue: &wal::Queue,
        records: Vec<wal::Record>,
    ) -> Result<Vec<wal::Record>, wal::CommitError> {
        let Some(shared_log) = self.get() else {
            return Ok(records);
        };

        let mut staged = StagedWrites::nothing();
        staged
            .appends
            .extend(records.into_iter().map(|record| (queue.clone(), record)));
        let stored = shared_log.store(&mut staged, true).await;
        stored.map_err(|refusal| wal::CommitError::Unavailable(refusal.to_string()))?;
        Ok(staged
            .appends
            .into_iter()
            .map(|(_, record)| record)
            .collect())
    }

    /// Counts undelivered items that this node leaves in the log as it shuts down.
    pub fn leave_items(&self, items: u64) {
        self.items_left.fetch_add(items, Ordering::Relaxed);
    }

    /// The total of [`SharedLogSlot::leave_items`], or `None` if no log was ever installed.
    pub fn items_left(&self) -> Option<u64> {
        self.log
            .load()
            .is_some()
            .then(|| self.items_left.load(Ordering::Relaxed))
    }

    /// The endpoints of a destination's component with its own index, if it is an exporter.
    pub fn endpoint(&self, destination: &str) -> Option<EndpointInList> {
        self.lock_endpoints().get(destination).cloned()
    }

    pub(crate) fn set_endpoint(&self, destination: Arc<str>, endpoint: EndpointInList) {
        self.lock_endpoints().insert(destination, endpoint);
    }

    fn lock_endpoints(&self) -> MutexGuard<'_, HashMap<Arc<str>, EndpointInList>> {
        self.endpoints.lock()
    }
}
