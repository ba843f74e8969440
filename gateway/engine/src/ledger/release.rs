//! Removes the counts of components that no longer exist.

use std::collections::HashSet;

use super::{Ledger, labels_of};

/// The component or endpoint whose items this persistent counter counts, if it is part of the ledger.
pub(crate) fn ledger_counter_owner(counter: &str) -> Option<String> {
    labels_of(counter).map(|labels| labels.component)
}

impl Ledger {
    /// Removes the series of these components and endpoints, whose queues must have been retired.
    pub(crate) fn release_components(&self, names: &HashSet<String>) {
        let Some(wal) = self.shared.wal.get() else {
            return;
        };
        self.remove_from_history(names, || {
            let _consistent = self.shared.retiring();
            let is_released = |component: &str| names.contains(component);
            self.shared
                .counters
                .write()
                .retain(|key, _| !is_released(&key.component));

            for counter in wal.counters() {
                if ledger_counter_owner(counter.name()).is_some_and(|owner| is_released(&owner)) {
                    let name = counter.name().to_owned();
                    drop(counter);
                    wal.remove_counter(&name, None);
                }
            }
            self.shared.offsets.lock().remove_components(names);
            self.shared.incidents.lock().remove_components(names);
        });
    }
}
