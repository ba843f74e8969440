//! Orders the shutdown of components, and keeps a component that a reload removed running until its
//! queue is delivered. Its data has been acknowledged, so renaming an exporter or removing a
//! processor must not strand it.

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use super::Nodes;
use crate::{
    batch::{QueueKey, component_of},
    graph::node::GraphNode,
    services::Services,
};

/// Maximum time a removed component keeps running: about the length of a recoverable outage. The
/// rest stays in the WAL until a component with that ID exists again.
const STAY_MAX: Duration = Duration::from_secs(60 * 60);

/// How often its queue is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A component's turn to stop, which comes after all components that reference it.
pub(super) struct StopPermit {
    users: Vec<CancellationToken>,
    stopped: CancellationToken,
    _guard: DropGuard,
}

impl StopPermit {
    /// Waits for the turn. The components that it references wait until this is dropped.
    pub(super) async fn wait(&self) {
        for user in &self.users {
            user.cancelled().await;
        }
    }
}

/// Pairs each node with its turn. Independent nodes stop concurrently.
pub(super) fn in_turn(nodes: Nodes) -> Vec<(Arc<str>, GraphNode, StopPermit)> {
    let stopped: HashMap<Arc<str>, CancellationToken> = nodes
        .keys()
        .map(|id| (id.clone(), CancellationToken::new()))
        .collect();
    let mut users: HashMap<Arc<str>, Vec<CancellationToken>> = HashMap::new();
    for node in nodes.values() {
        for needed in node.planned.needs() {
            let user = stopped[&node.planned.id].clone();
            users.entry(needed.clone()).or_default().push(user);
        }
    }
    let turns = nodes.into_iter().map(|(id, node)| {
        let turn = StopPermit {
            users: users.remove(&id).unwrap_or_default(),
            stopped: stopped[&id].clone(),
            _guard: stopped[&id].clone().drop_guard(),
        };
        (id, node, turn)
    });
    turns.collect()
}

/// The destinations of a component that have pending data in the WAL.
pub(super) fn pending_queues(services: &Services, component: &str) -> Vec<(String, u64)> {
    let queues = services.opened_wal().map(wal::Wal::queues);
    let pending = queues.iter().flatten().filter(|queue| queue.items > 0);
    let deliverable = pending.filter_map(|queue| {
        let (owner, _) = QueueKey::parse(&queue.name)?;
        let counts = component_of(owner) == component
            && !services.queues().is_stranded(&queue.name)
            && !services.shutdown().is_retained(queue);
        counts.then(|| (owner.to_owned(), queue.items))
    });
    deliverable.collect()
}

/// A removed component, or `None` once it has stopped.
type NodeSlot = Arc<Mutex<Option<GraphNode>>>;

/// The removed components that are still draining.
#[derive(Debug, Default)]
pub(super) struct DrainingComponents {
    slots: HashMap<Arc<str>, NodeSlot>,
    /// The nodes that they reference, each with a token that is cancelled when its user has stopped.
    /// A later reload must not stop these first.
    references: Vec<(Arc<str>, CancellationToken)>,
    /// Cancelled when draining must end.
    skip_wait: CancellationToken,
}

impl DrainingComponents {
    /// Drains and then stops these nodes, allowing each `stop_deadline` to stop.
    pub(super) fn dismiss(
        &mut self,
        nodes: Nodes,
        services: &Services,
        tasks: &TaskTracker,
        stop_deadline: Duration,
    ) {
        self.slots.retain(|_, slot| slot.lock().is_some());
        self.references.retain(|(_, user)| !user.is_cancelled());

        let mut earlier_users: HashMap<Arc<str>, Vec<CancellationToken>> = HashMap::new();
        for (needed, user) in &self.references {
            earlier_users
                .entry(needed.clone())
                .or_default()
                .push(user.clone());
        }

        for (id, node, mut turn) in in_turn(nodes) {
            turn.users
                .extend(earlier_users.remove(&id).unwrap_or_default());
            for needed in node.planned.needs() {
                self.references.push((needed.clone(), turn.stopped.clone()));
            }

            let slot = Arc::new(Mutex::new(Some(node)));
            self.slots.insert(id.clone(), slot.clone());
            let services = services.clone();
            let skip_wait = self.skip_wait.clone();
            tasks.spawn(async move {
                turn.wait().await;
                wait_until_drained(&services, &id, &slot, &skip_wait).await;
                let node = slot.lock().take();
                if let Some(node) = node {
                    node.stop(stop_deadline).await;
                }
                drop(turn);
            });
        }
    }

    /// Returns a draining component that has been added to the configuration again.
    pub(super) fn take_back(&mut self, id: &str) -> Option<GraphNode> {
        let slot = self.slots.remove(id)?;
        slot.lock().take()
    }

    /// Moves the draining components into `nodes`, so that at shutdown they stop before their
    /// outputs. Returns the IDs of those that forward data.
    pub(super) fn rejoin(self, nodes: &mut Nodes) -> Vec<Arc<str>> {
        let mut forwarding = Vec::new();
        for (id, slot) in self.slots {
            if !nodes.contains_key(&id)
                && let Some(node) = slot.lock().take()
            {
                if node.has_outputs() {
                    forwarding.push(id.clone());
                }
                nodes.insert(id, node);
            }
        }

        self.skip_wait.cancel();
        forwarding
    }

    /// The IDs of the draining components.
    pub(super) fn ids(&self) -> Vec<Arc<str>> {
        let slots = self.slots.iter();
        let present = slots.filter(|(_, slot)| slot.lock().is_some());
        present.map(|(id, _)| id.clone()).collect()
    }
}

/// Waits until a component has no pending data, is added again, or times out.
async fn wait_until_drained(
    services: &Services,
    id: &str,
    slot: &NodeSlot,
    skip_wait: &CancellationToken,
) {
    let pause = async || {
        tokio::select! {
            () = sleep(CHECK_INTERVAL) => {}
            () = skip_wait.cancelled() => {}
        }
    };

    // Requests in flight may still reach it.
    if slot.lock().as_ref().is_some_and(GraphNode::takes_data) {
        pause().await;
    }
    // There is no time limit, because a closed input would block the queue that holds it.
    let is_held = || slot.lock().as_ref().is_some_and(GraphNode::is_held);
    while is_held() && !skip_wait.is_cancelled() {
        pause().await;
    }
    if let Some(node) = &*slot.lock() {
        node.close();
    }

    let closed_at = Instant::now();
    let deadline = closed_at + STAY_MAX;
    let has_backlog = || {
        !pending_queues(services, id).is_empty()
            || services
                .shared_log()
                .get()
                .is_some_and(|log| !log.is_drained(id, closed_at))
    };

    let mut has_logged = false;
    // The order of the checks matters: a batch in flight becomes pending only when it is committed.
    let is_in_use = || slot.lock().as_ref().is_some_and(GraphNode::is_in_use);
    while (is_in_use() || has_backlog()) && slot.lock().is_some() {
        if skip_wait.is_cancelled() || Instant::now() > deadline {
            return;
        }
        if !std::mem::replace(&mut has_logged, true) {
            tracing::info!(
                component = id,
                "component was removed from the configuration; it keeps running until its queue is drained"
            );
        }
        pause().await;
    }
}
