//! The queues of a component ID, which all its instances share.
//!
//! An instance of an earlier revision still gets the lines of an upstream queue. It queues them
//! here, where the workers of the running instance find them.

use std::{
    collections::HashMap,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use engine::{
    batch::{QueueKey, Signal, Tenant},
    graph::ComponentContext,
    stateful::InputBacklog,
};
use parking_lot::Mutex;

/// Lines that may be joined with later ones.
pub(super) struct LineQueues {
    pub(super) backlog: Arc<InputBacklog>,
    /// Whether this process has used a queue.
    is_used: AtomicBool,
    /// Whether an earlier process left a queue. Lines can arrive before its worker has started.
    has_leftovers: OnceLock<bool>,
}

/// Reload state would not do: a rebuilt instance has its own port, and so has a component that is
/// added again while it drains.
#[derive(Default)]
struct LineQueueDirectory(Mutex<HashMap<Arc<str>, Weak<LineQueues>>>);

impl LineQueues {
    pub(super) fn for_component(ctx: &ComponentContext) -> Arc<Self> {
        let directory = ctx.services().shared_state::<LineQueueDirectory>();
        let mut by_id = directory.0.lock();
        if let Some(queues) = by_id.get(ctx.id()).and_then(Weak::upgrade) {
            return queues;
        }

        // Pruning only before the map grows keeps the cost per component constant.
        if by_id.len() == by_id.capacity() {
            by_id.retain(|_, queues| queues.strong_count() > 0);
        }
        let queues = Arc::new(Self {
            backlog: Arc::new(InputBacklog::new(ctx.clone())),
            is_used: AtomicBool::new(false),
            has_leftovers: OnceLock::new(),
        });
        by_id.insert(ctx.id().clone(), Arc::downgrade(&queues));
        queues
    }

    pub(super) fn mark_used(&self) {
        self.is_used.store(true, Ordering::Relaxed);
    }

    /// Whether a tenant has queued lines. Most pipelines have no queue, and skip the lookup.
    pub(super) fn has_pending(&self, ctx: &ComponentContext, tenant: &Tenant) -> bool {
        let find_leftovers = || {
            let is_own =
                |name: &str| QueueKey::parse(name).is_some_and(|(id, _)| *id == **ctx.id());
            let wal = ctx.services().opened_wal();
            wal.is_some_and(|wal| !wal.queue_names(is_own).is_empty())
        };
        (self.is_used.load(Ordering::Relaxed) || *self.has_leftovers.get_or_init(find_leftovers))
            && self.backlog.has_pending(Signal::Logs, tenant)
    }
}
