//! The cluster members whose older samples each queue waits for.

use std::collections::{BTreeMap, BTreeSet};

use super::{Ledger, LedgerState, QueueLabels};

/// Lists a queue as waiting until it is dropped.
pub(crate) struct QueueWaitGuard<'a> {
    ledger: &'a Ledger,
    queue: &'a str,
}

impl Drop for QueueWaitGuard<'_> {
    fn drop(&mut self) {
        self.ledger.shared.awaited_members.lock().remove(self.queue);
    }
}

impl Ledger {
    pub(crate) fn record_wait<'a>(
        &'a self,
        queue: &'a str,
        members: BTreeSet<String>,
    ) -> QueueWaitGuard<'a> {
        let mut queues = self.shared.awaited_members.lock();
        queues.insert(queue.to_owned(), members);
        QueueWaitGuard {
            ledger: self,
            queue,
        }
    }
}

impl LedgerState {
    /// Adds the members that a queue waits for to those of its account.
    pub(super) fn add_awaited_members(
        &self,
        accounts: &mut BTreeMap<QueueLabels, BTreeSet<String>>,
        labels: &QueueLabels,
        queue: &str,
    ) {
        let members = self.awaited_members.lock().get(queue).cloned();
        if let Some(members) = members {
            accounts.entry(labels.clone()).or_default().extend(members);
        }
    }
}
