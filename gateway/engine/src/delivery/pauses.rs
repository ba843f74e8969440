//! Derives an exporter's health from the queues that are stuck, across all of its destinations.

use std::collections::HashMap;

use parking_lot::Mutex;

use crate::graph::{ComponentContext, Health};

/// The queues that cannot make progress without an operator, by name, with the reason.
#[derive(Debug, Default)]
pub struct BlockedQueues {
    reasons: Mutex<HashMap<String, String>>,
}

impl BlockedQueues {
    /// Marks a queue as stuck, and the component as unhealthy.
    pub(super) fn begin(&self, ctx: &ComponentContext, queue: &str, reason: String) {
        let mut reasons = self.reasons.lock();
        reasons.insert(queue.to_owned(), reason.clone());
        ctx.report(Health::unhealthy(reason));
    }

    /// Clears the mark. The component is healthy again when no other queue is stuck.
    pub(super) fn end(&self, ctx: &ComponentContext, queue: &str) {
        let mut reasons = self.reasons.lock();
        if reasons.remove(queue).is_some() {
            ctx.report(match reasons.values().next() {
                None => Health::healthy("delivering data"),
                Some(reason) => Health::unhealthy(reason.clone()),
            });
        }
    }
}
