//! Passes the pods' open log files to the instance that follows a reload, even if it has another ID.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use ::kubernetes::ServerArguments;
use engine::graph::{ADOPTION_TIMEOUT, ComponentContext};
use kube::core::DynamicObject;
use parking_lot::Mutex;
use support::files::RetainedFiles;

use super::Arguments;

/// A pod that has log receivers.
pub(super) struct PodLogs {
    /// A deleted pod is not listed again, but a new configuration must decide on its logs.
    pub(super) pod: Arc<DynamicObject>,
    /// By [`log_key`](super::annotations::ReceiverRequest::log_key).
    pub(super) files: HashMap<String, RetainedFiles>,
}

/// What a stopped instance leaves.
pub(super) struct LogHandover {
    /// By UID.
    pub(super) pods: BTreeMap<String, PodLogs>,
    pub(super) first_run: u64,
    pub(super) node: String,
    pub(super) client: ServerArguments,
}

/// The handovers that no instance has taken yet, by component ID.
#[derive(Default)]
struct LogHandovers(Mutex<HashMap<Arc<str>, Arc<HandoverSlot>>>);

type HandoverSlot = Mutex<Option<LogHandover>>;

impl LogHandover {
    /// Offers the files until no successor can want them.
    pub(super) fn offer(self, ctx: &ComponentContext) {
        let handovers: Arc<LogHandovers> = ctx.services().shared_state();
        let slot = Arc::new(Mutex::new(Some(self)));
        let id = ctx.id().clone();
        handovers.0.lock().insert(id.clone(), slot.clone());
        let gate = ctx.reload_gate().clone();
        engine::task::spawn(async move {
            // The timeout covers a successor that fails to start.
            let _ = tokio::time::timeout(ADOPTION_TIMEOUT, gate.adoptions_ended()).await;
            let mut slots = handovers.0.lock();
            if slots.get(&id).is_some_and(|it| Arc::ptr_eq(it, &slot)) {
                slots.remove(&id);
            }
        });
    }

    /// Takes what the previous instance has left, or else a component that this one replaces.
    pub(super) async fn take(ctx: &ComponentContext, arguments: &Arguments) -> Option<Self> {
        let predecessors = ctx.reload_gate().predecessors().await;
        let removed = predecessors.iter().flat_map(|removed| removed.ids());
        let handovers: Arc<LogHandovers> = ctx.services().shared_state();
        let slots = handovers.0.lock().clone();
        let own = slots.get(ctx.id()).and_then(|slot| slot.lock().take());
        let taken = own.or_else(|| {
            let mut slots = removed.filter_map(|id| slots.get(id));
            slots.find_map(|slot| slot.lock().take_if(|it| it.has_same_pods(arguments)))
        });
        ctx.reload_gate().end_adoption();
        taken
    }

    /// Whether `arguments` watch the same pods, so that a missing one must have been deleted.
    pub(super) fn has_same_pods(&self, arguments: &Arguments) -> bool {
        self.node == arguments.node && self.client.has_same_server(&arguments.client)
    }
}
