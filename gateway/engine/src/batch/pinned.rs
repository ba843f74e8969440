//! Lets queued data pass through the processors that were configured when it was queued.

use std::{fmt, sync::Arc};

use super::Consumer;

/// The consumers that receive a batch instead of the running components with the same IDs.
#[derive(Default)]
pub struct PinnedConsumers(Vec<(Arc<str>, Arc<dyn Consumer>)>);

impl PinnedConsumers {
    /// Sends the batches for `component` to `consumer`.
    pub fn pin(&mut self, component: &Arc<str>, consumer: Arc<dyn Consumer>) {
        self.0.push((component.clone(), consumer));
    }

    /// The consumer that is pinned for a component.
    pub fn find(&self, component: &str) -> Option<&Arc<dyn Consumer>> {
        let pinned = self.0.iter().find(|(id, _)| **id == *component);
        pinned.map(|(_, consumer)| consumer)
    }
}

impl fmt::Debug for PinnedConsumers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids = self.0.iter().map(|(id, _)| id);
        formatter.debug_list().entries(ids).finish()
    }
}
