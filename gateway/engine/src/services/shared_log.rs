//! The hook for a replicated log that holds the queued data of all nodes instead of their WALs.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use arc_swap::ArcSwapOption;
use futures::future::BoxFuture;

use crate::batch::{Refusal, StagedWrites};

/// A log that all nodes of a tier write to and read from.
pub trait SharedLog: Send + Sync {
    /// Stores records durably and removes them from `staged`. The others go to the local WAL.
    ///
    /// # Errors
    /// If the client must retry. Some of the records may be stored.
    fn store<'a>(&'a self, staged: &'a mut StagedWrites) -> BoxFuture<'a, Result<(), Refusal>>;

    /// Whether the data of this WAL queue passes through the log.
    fn replicates(&self, queue: &str) -> bool;
}

/// Holds the shared log of the process, if one is configured.
#[derive(Debug, Default)]
pub struct SharedLogSlot {
    log: ArcSwapOption<Weak<dyn SharedLog>>,
    is_disabled: AtomicBool,
    shared_names: Mutex<HashMap<Arc<str>, Arc<str>>>,
}

impl SharedLogSlot {
    /// Uses a log until it is dropped or replaced.
    pub fn install(&self, log: Weak<dyn SharedLog>) {
        if !self.is_disabled.load(Ordering::Relaxed) {
            self.log.store(Some(Arc::new(log)));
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

    /// The name that a destination has on every node. An endpoint's local name can differ between
    /// nodes, because it depends on the earlier configurations that used the WAL.
    pub fn shared_name(&self, destination: &str) -> Arc<str> {
        let known = self.shared_names().get(destination).cloned();
        known.unwrap_or_else(|| destination.into())
    }

    pub(crate) fn set_shared_name(&self, destination: Arc<str>, name: Arc<str>) {
        self.shared_names().insert(destination, name);
    }

    fn shared_names(&self) -> MutexGuard<'_, HashMap<Arc<str>, Arc<str>>> {
        self.shared_names
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
