//! In which order components stop, and how long one stays that a reload has taken out: until what it owes is
//! delivered. Its clients were told that their data is safe, and whoever gives an exporter another name, or takes a
//! processor out, changes nothing of that.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::{Instant, sleep};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use super::Nodes;
use crate::{
    batch::{QueueKey, component_of},
    graph::node::Node,
    services::Services,
};

/// How long a component stays at most that was taken out: as long as an outage that a backend comes back from. The
/// rest stays in the log, and is delivered when a component has that name again.
const STAY_MAX: Duration = Duration::from_secs(60 * 60);

/// How often is looked whether it still owes something.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// When a component may stop: after those that refer to it.
pub(super) struct Turn {
    users: Vec<CancellationToken>,
    _stopped: DropGuard,
}

impl Turn {
    /// Waits for it. Who refers to the component waits until this is dropped.
    pub(super) async fn come(&self) {
        for user in &self.users {
            user.cancelled().await;
        }
    }
}

/// Nodes that stop, each with its turn. Those that do not need each other stop at the same time.
pub(super) fn in_turn(nodes: Nodes) -> Vec<(Arc<str>, Node, Turn)> {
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
        let turn = Turn {
            users: users.remove(&id).unwrap_or_default(),
            _stopped: stopped[&id].clone().drop_guard(),
        };
        (id, node, turn)
    });
    turns.collect()
}

/// The destinations of a component to which the log owes something.
pub(super) fn owed(services: &Services, component: &str) -> Vec<(String, u64)> {
    let queues = services.opened_log().map(wal::Wal::queues);
    let pending = queues.iter().flatten().filter(|queue| queue.items > 0);
    let deliverable = pending.filter_map(|queue| {
        let (owner, _) = QueueKey::parse(&queue.name)?;
        let counts =
            component_of(owner) == component && !services.queues().is_stranded(&queue.name);
        counts.then(|| (owner.to_owned(), queue.items))
    });
    deliverable.collect()
}

/// A component that was taken out; nothing once it stops.
type Place = Arc<Mutex<Option<Node>>>;

fn lock(place: &Place) -> MutexGuard<'_, Option<Node>> {
    place.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The components that a reload has taken out and that are still there.
#[derive(Debug, Default)]
pub(super) struct Leaving {
    places: HashMap<Arc<str>, Place>,
    /// Cancelled when none may stay any longer.
    pub(super) hurry: CancellationToken,
}

impl Leaving {
    /// Lets these go, within this time once they are told to stop.
    pub(super) fn dismiss(
        &mut self,
        nodes: Nodes,
        services: &Services,
        tasks: &TaskTracker,
        stop_deadline: Duration,
    ) {
        self.places.retain(|_, place| lock(place).is_some());
        for (id, node, turn) in in_turn(nodes) {
            let place = Arc::new(Mutex::new(Some(node)));
            self.places.insert(id.clone(), place.clone());
            let (services, hurry) = (services.clone(), self.hurry.clone());
            tasks.spawn(async move {
                turn.come().await;
                stay(&services, &id, &place, &hurry).await;
                let node = lock(&place).take();
                if let Some(node) = node {
                    node.stop(stop_deadline).await;
                }
                drop(turn);
            });
        }
    }

    /// The component of that name, if it is still there: it is in the configuration again.
    pub(super) fn take_back(&mut self, id: &str) -> Option<Node> {
        let place = self.places.remove(id)?;
        lock(&place).take()
    }

    /// The names of those that are still there.
    pub(super) fn ids(&self) -> Vec<Arc<str>> {
        let places = self.places.iter();
        let present = places.filter(|(_, place)| lock(place).is_some());
        present.map(|(id, _)| id.clone()).collect()
    }
}

/// Waits until a component owes nothing, was taken back, or has had its time.
async fn stay(services: &Services, id: &str, place: &Place, hurry: &CancellationToken) {
    let pause = async || {
        tokio::select! {
            () = sleep(LOOK_EVERY) => {}
            () = hurry.cancelled() => {}
        }
    };
    // Requests that are under way still lead here.
    if lock(place).as_ref().is_some_and(Node::takes_data) {
        pause().await;
    }
    if let Some(node) = &*lock(place) {
        node.close();
    }
    let latest = Instant::now() + STAY_MAX;
    let mut is_told = false;
    // In this order: what they have brought is owed only when it is committed.
    let is_in_use = || lock(place).as_ref().is_some_and(Node::is_in_use);
    while (is_in_use() || !owed(services, id).is_empty()) && lock(place).is_some() {
        if hurry.is_cancelled() || Instant::now() > latest {
            return;
        }
        if !std::mem::replace(&mut is_told, true) {
            tracing::info!(
                component = id,
                "no longer in the configuration; it stays until its queue is delivered"
            );
        }
        pause().await;
    }
}
