//! Publishes the states of an exporter's queues that are stuck.

use std::sync::OnceLock;

use crate::graph::{ComponentContext, StateKind, StatePublisher};

/// The queues that cannot make progress without an operator.
#[derive(Debug, Default)]
pub(super) struct BlockedQueues(OnceLock<StatePublisher>);

impl BlockedQueues {
    /// Marks a queue as stuck, which makes the component unhealthy.
    pub(super) fn begin(&self, ctx: &ComponentContext, queue: &str, reason: String) {
        self.states(ctx).set(queue, StateKind::Failed, reason);
    }

    /// Clears the mark.
    pub(super) fn end(&self, ctx: &ComponentContext, queue: &str) {
        self.states(ctx).remove(queue);
    }

    fn states(&self, ctx: &ComponentContext) -> &StatePublisher {
        self.0.get_or_init(|| ctx.states().publisher())
    }
}
