//! Loads configurations and keeps the graph running.

mod change;
mod detail;
mod follow;
mod leaving;
mod load;
mod values;
mod view;

use std::{sync::Arc, time::Duration};

use indexmap::IndexMap;
use syntax::{
    Diagnostics, SourceFile,
    stdlib::{Elsewhere, Environment, Library, System},
};
use tokio::{
    sync::{Mutex, Notify, mpsc},
    time::{Instant, sleep, sleep_until},
};
use tokio_util::task::TaskTracker;

pub use detail::NodeDetail;
pub use load::Reloaded;
pub use values::{NodeValues, Written};
pub use view::{NodeKind, NodeView};

use super::{
    ComponentRegistry, Part, Port, Stability, TestMode,
    draft::Draft,
    export::{Published, Publisher},
    meters::Meters,
    node::Node,
    plan::Rules,
    supervise::Start,
};
use crate::{batch::Consumer, boxed, services::Services};
use leaving::{Leaving, in_turn, owed};

/// How long a load waits to see whether what it started runs. A listener is open or refused well
/// within that.
const SETTLE_MAX: Duration = Duration::from_secs(5);

/// How long a component may take to let go of what it holds, unless said otherwise: as Alloy allows.
const STOP_DEADLINE: Duration = Duration::from_secs(600);

/// How often is looked whether a component still owes something.
const DRAIN_INTERVAL: Duration = Duration::from_millis(100);

/// A component graph.
///
/// A process may have several, each with a configuration of its own: what happens to one does not
/// touch the others. All but the first have ids that begin with a word of theirs.
#[derive(Debug)]
pub struct Engine {
    rules: Rules,
    /// What stands before the ids of its nodes; empty for the first of the process.
    prefix: Arc<str>,
    services: Services,
    state: Mutex<State>,
    /// Held while the graph is changed, over the time in which the state can be looked at.
    changing: Mutex<()>,
    /// Told when something waits for a change of the graph that no load asked for.
    changed: Notify,
    /// Components that a reload has taken out, while they stop.
    leaving: TaskTracker,
    stop_deadline: Duration,
    /// How long components that owe something go on sending it when everything stops.
    drain_timeout: Duration,
    /// How long the drain waits for a component that delivers nothing.
    stall_timeout: Option<Duration>,
    meters: Meters,
    publisher: Publisher,
    published: Mutex<mpsc::UnboundedReceiver<Published>>,
    /// Set if it is only tried out.
    test_mode: Option<TestMode>,
}

/// What runs, and what it was made of.
#[derive(Debug, Default)]
struct State {
    files: Arc<[SourceFile]>,
    nodes: Nodes,
    leaving: Leaving,
}

/// In dependency order: each behind all whose values it is made of.
pub(super) type Nodes = IndexMap<Arc<str>, Node>;

impl Engine {
    /// An engine that runs nothing yet.
    pub fn new(
        vocabulary: impl Into<ComponentRegistry>,
        stability: Stability,
        services: Services,
    ) -> Self {
        let rules = Rules {
            vocabulary: vocabulary.into(),
            stability,
            library: standard_library(),
        };
        let meters = Meters::new(services.metrics(), Arc::default());
        Self::of(rules, meters, services)
    }

    fn of(rules: Rules, meters: Meters, services: Services) -> Self {
        let (publisher, published) = Publisher::new(meters.waiting().clone());
        Self {
            rules,
            prefix: meters.graph().clone(),
            services,
            state: Mutex::default(),
            changing: Mutex::default(),
            changed: Notify::new(),
            leaving: TaskTracker::new(),
            stop_deadline: STOP_DEADLINE,
            drain_timeout: Duration::ZERO,
            stall_timeout: None,
            meters,
            publisher,
            published: Mutex::new(published),
            test_mode: None,
        }
    }

    /// Another engine for a configuration of its own, beside this one and with the same rules. The
    /// ids of its nodes begin with the prefix and a slash, so that its queues and metrics are told
    /// from others'. Configuration blocks, which are about the process, have no place in it.
    #[must_use]
    pub fn beside(&self, prefix: &str) -> Self {
        let (rules, services) = (self.rules.clone(), self.services.clone());
        let beside = Self::of(rules, self.meters.of(&prefix.into()), services);
        beside
            .stopping_within(self.stop_deadline)
            .draining_for(self.drain_timeout)
            .with_stall_timeout(self.stall_timeout)
    }

    /// The same for a graph that is only tried out.
    #[must_use]
    pub fn rehearsing(mut self, test_mode: TestMode) -> Self {
        self.rules.library = test_mode.library.clone();
        self.test_mode = Some(test_mode);
        self
    }

    /// Components have this long to stop before they are abandoned.
    #[must_use]
    pub fn stopping_within(mut self, deadline: Duration) -> Self {
        self.stop_deadline = deadline;
        self
    }

    /// When everything stops, components have this long to send what they owe.
    #[must_use]
    pub fn draining_for(mut self, timeout: Duration) -> Self {
        self.drain_timeout = timeout;
        self
    }

    /// Ends a component's drain early if it has delivered nothing for this long.
    #[must_use]
    pub fn with_stall_timeout(mut self, timeout: Option<Duration>) -> Self {
        self.stall_timeout = timeout;
        self
    }

    /// Finds what is wrong with a configuration: everything is built, which has no effects, and
    /// dropped again.
    ///
    /// What depends on a file or, with the [`checking_library`], on a variable that this machine does
    /// not have is not built, so that a configuration can be checked where it does not run: then
    /// only the kind of what it exports is known.
    pub fn check(
        vocabulary: impl Into<ComponentRegistry>,
        stability: Stability,
        library: &Library,
        files: &[SourceFile],
    ) -> Diagnostics {
        let rules = Rules {
            vocabulary: vocabulary.into(),
            stability,
            library: library.clone(),
        };
        let mut draft = Draft::new(&rules, None);
        draft.root("", files);
        draft.diagnostics
    }

    /// Waits until each component has started or failed to, for a while at most: one that waits
    /// for its predecessor may take longer, and its predecessor's listener is open until then.
    #[boxed]
    pub async fn settle(&self) {
        let watches: Vec<_> = {
            let state = self.state.lock().await;
            state.nodes.values().filter_map(Node::start_watch).collect()
        };
        let settled = watches.into_iter().map(|mut start| async move {
            // An error means that the component is gone.
            let _ = start.wait_for(|start| *start != Start::Pending).await;
        });
        let _ = tokio::time::timeout(SETTLE_MAX, futures::future::join_all(settled)).await;
    }

    /// Components that could not start, each with the reason; they go on trying.
    #[boxed]
    pub async fn not_started(&self) -> Vec<String> {
        let state = self.state.lock().await;
        let failed = |node: &Node| match &*node.start_watch()?.borrow() {
            Start::Failed(reason) => Some(format!("{}: {reason}", node.planned.id)),
            Start::Pending | Start::Done => None,
        };
        state.nodes.values().filter_map(failed).collect()
    }

    /// Stops everything, sources first, so that what they hold can still flow off: a component
    /// stops when all that refer to it have stopped and, if it is given time for that, when it owes
    /// nothing any more. Those that do not need each other stop at the same time. Components that a
    /// reload has taken out are waited for, too.
    #[boxed]
    pub async fn stop(&self) {
        let began = Instant::now();
        if !self.drain_timeout.is_zero() {
            self.services.shutdown().begin_drain();
        }
        let State { nodes, leaving, .. } = std::mem::take(&mut *self.state.lock().await);
        self.meters.running(Vec::new());
        let stops = in_turn(nodes)
            .into_iter()
            .map(|(id, node, turn)| async move {
                turn.come().await;
                self.drain(&id, began).await;
                node.stop(self.stop_deadline).await;
                drop(turn);
            });
        futures::future::join_all(stops.collect::<Vec<_>>()).await;
        self.leaving.close();
        let drained = began + self.stall_timeout.unwrap_or(self.drain_timeout);
        tokio::select! {
            () = self.leaving.wait() => {}
            () = sleep_until(drained) => {
                leaving.hurry.cancel();
                self.leaving.wait().await;
            }
        }
    }

    /// Waits until a component's queues are empty, apart from paused ones, or its drain timeout ends.
    async fn drain(&self, component: &str, began: Instant) {
        let (timeout, stall_timeout) = match self.services.shutdown().timeout_of(component) {
            Some(timeout) => (timeout, None),
            None => (self.drain_timeout, self.stall_timeout),
        };
        let paused = self.services.ledger().halted();
        let (mut least, mut progressed) = (u64::MAX, Instant::now());
        while began.elapsed() < timeout {
            let queues = owed(&self.services, component).into_iter();
            let running = queues.filter(|(destination, _)| paused.halt(destination).is_none());
            let pending: u64 = running.map(|(_, items)| items).sum();
            if pending < least {
                (least, progressed) = (pending, Instant::now());
            }
            if pending == 0 || stall_timeout.is_some_and(|limit| progressed.elapsed() >= limit) {
                return;
            }
            sleep(DRAIN_INTERVAL).await;
        }
    }

    /// Components that are no longer in the configuration and still deliver what they owe.
    #[boxed]
    pub async fn leaving(&self) -> Vec<Arc<str>> {
        self.state.lock().await.leaving.ids()
    }

    /// What the component of a node does.
    fn part(&self, node: &Node) -> Part {
        let test_mode = self.test_mode.as_ref();
        test_mode.map_or(Part::Runs, |it| (it.part)(&node.planned.name()))
    }

    /// Lets somebody else take the data of a component that only [`stands`](Part::Stands).
    #[boxed]
    pub async fn stand_in(&self, id: &str, consumer: Arc<dyn Consumer>) {
        let state = self.state.lock().await;
        let work = state.nodes.get(id).and_then(|node| node.work.as_ref());
        if let Some(work) = work {
            work.port.lead_to(Some(consumer));
        }
    }

    /// The way into a component, if it is there.
    #[boxed]
    pub async fn port(&self, id: &str) -> Option<Arc<Port>> {
        let state = self.state.lock().await;
        Some(state.nodes.get(id)?.work.as_ref()?.port.clone())
    }
}

/// What every expression can use on this machine.
pub fn standard_library() -> Library {
    library(System)
}

/// The same for a configuration that is checked here and may run on another machine.
pub fn checking_library() -> Library {
    library(Elsewhere)
}

fn library(environment: impl Environment + 'static) -> Library {
    Library::new(Arc::new(environment), env!("CARGO_PKG_VERSION"))
}
