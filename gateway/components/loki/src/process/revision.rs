//! Keeps the configuration under which lines were queued until those lines have left the queue.
//!
//! A revision consists of a component's stages and the Loki processors after it. Each queued record
//! names its revision, so a reload cannot send a line past the stages that were meant to mask it.

use std::{
    any::Any,
    collections::HashMap,
    convert::Infallible,
    sync::{Arc, Weak},
    time::Duration,
};

use engine::{
    batch::{Consumer, PinnedConsumers},
    graph::{ComponentContext, ComponentPort, Fanout, PortHold, Processor, ProcessorComponent},
    stateful::InputBacklog,
};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::sleep};

use super::{Component, ConfiguredStages};
use crate::{enrich::LogEnricher, relabel::LogRelabeler, secretfilter::SecretRedactor};

/// How often the revisions are checked for remaining lines.
const PRUNE_INTERVAL: Duration = Duration::from_secs(1);

/// The configuration that a queued record passes through.
pub(super) struct Revision {
    /// Random, so that a record of another process does not match it.
    pub(super) id: u64,
    pub(super) stages: Arc<ConfiguredStages>,
    pub(super) pinned: Arc<PinnedConsumers>,
    route: Route,
    _holds: Vec<PortHold>,
}

impl Revision {
    /// Whether it leads to a component that `current` no longer reaches.
    pub(super) fn has_detached_output(&self, current: &ConfiguredStages) -> bool {
        let current = Route::find(current, None);
        let mut hops = self.route.0.iter();
        hops.any(|hop| !current.contains(&hop.port))
    }
}

/// The Loki processors after a component, and the first other components after them.
#[derive(PartialEq)]
struct Route(Vec<RouteHop>);

struct RouteHop {
    port: Arc<ComponentPort>,
    /// `None` unless the component is a Loki processor.
    processor: Option<Arc<dyn Consumer>>,
}

impl PartialEq for RouteHop {
    fn eq(&self, other: &Self) -> bool {
        let address = |hop: &Self| Some(Arc::as_ptr(hop.processor.as_ref()?).cast::<()>());
        Arc::ptr_eq(&self.port, &other.port) && address(self) == address(other)
    }
}

impl Route {
    fn find(stages: &ConfiguredStages, pinned: Option<&PinnedConsumers>) -> Self {
        let mut route = Self(Vec::new());
        let mut ports = stages.fanout.ports().to_vec();
        while let Some(port) = ports.pop() {
            if route.contains(&port) {
                continue;
            }
            let pinned = pinned.and_then(|pinned| pinned.find(port.id())).cloned();
            let consumer = pinned.or_else(|| port.consumer());
            let processor = consumer.and_then(|consumer| {
                ports.extend_from_slice(find_outputs(&*consumer)?.ports());
                Some(consumer)
            });
            route.0.push(RouteHop { port, processor });
        }
        route
    }

    fn contains(&self, port: &Arc<ComponentPort>) -> bool {
        self.0.iter().any(|hop| Arc::ptr_eq(&hop.port, port))
    }
}

/// The outputs of a Loki processor. These processors still work after a reload has replaced them.
fn find_outputs(consumer: &dyn Consumer) -> Option<&Fanout> {
    fn of_processor<P: Processor>(consumer: &dyn Any) -> Option<&Fanout> {
        let outputs: &dyn Any = consumer.downcast_ref::<ProcessorComponent<P>>()?.outputs();
        outputs.downcast_ref()
    }

    let consumer: &dyn Any = consumer;
    let process = consumer.downcast_ref::<Component>();
    process
        .map(|process| &process.stages.fanout)
        .or_else(|| of_processor::<LogRelabeler>(consumer))
        .or_else(|| of_processor::<SecretRedactor>(consumer))
        .or_else(|| of_processor::<LogEnricher>(consumer))
}

struct RetainedRevision {
    revision: Arc<Revision>,
    /// Has one reference per uncommitted write, plus one.
    writes: Arc<()>,
    /// Each queue that may hold its records, with a position after them. `None` until it is
    /// measured, which is possible only between writes.
    ends: Option<Vec<(wal::Queue, wal::Position)>>,
}

impl RetainedRevision {
    fn may_cover(&self, position: wal::Position) -> bool {
        let ends = self.ends.as_ref();
        ends.is_none_or(|ends| ends.iter().any(|(_, end)| position < *end))
    }

    fn is_finished(&mut self, backlog: &InputBacklog) -> bool {
        if Arc::strong_count(&self.writes) > 1 {
            return false;
        }
        let ends = self.ends.get_or_insert_with(|| backlog.ends());
        ends.retain(|(queue, end)| queue.first_pending() < *end);
        ends.is_empty()
    }
}

/// The queues of a component ID and their revisions, which all its instances share.
pub(super) struct LineQueues {
    pub(super) backlog: Arc<InputBacklog>,
    /// Oldest first.
    revisions: Mutex<Vec<RetainedRevision>>,
    added: Notify,
}

/// Reload state would not do: a revision references the port that owns that state, and a component
/// that is added again while it drains has a new port.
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
            revisions: Mutex::default(),
            added: Notify::new(),
        });
        by_id.insert(ctx.id().clone(), Arc::downgrade(&queues));
        queues
    }

    /// Whether lines have been queued recently.
    pub(super) fn is_in_use(&self) -> bool {
        !self.revisions.lock().is_empty()
    }

    /// Returns the revision for new records, and a guard to keep until they are committed.
    pub(super) fn begin_write(
        &self,
        stages: &Arc<ConfiguredStages>,
        pinned: Option<&PinnedConsumers>,
    ) -> (Arc<Revision>, Arc<()>) {
        let route = Route::find(stages, pinned);
        let mut revisions = self.revisions.lock();
        let existing = revisions.iter_mut().find(|retained| {
            Arc::ptr_eq(&retained.revision.stages, stages) && retained.revision.route == route
        });
        if let Some(retained) = existing {
            retained.ends = None;
            return (retained.revision.clone(), retained.writes.clone());
        }

        let mut pinned = PinnedConsumers::default();
        for hop in &route.0 {
            if let Some(processor) = &hop.processor {
                pinned.pin(hop.port.id(), processor.clone());
            }
        }
        let revision = Arc::new(Revision {
            id: rand::random(),
            stages: stages.clone(),
            pinned: Arc::new(pinned),
            _holds: route.0.iter().map(|hop| hop.port.hold()).collect(),
            route,
        });
        let writes = Arc::new(());
        revisions.push(RetainedRevision {
            revision: revision.clone(),
            writes: writes.clone(),
            ends: None,
        });
        self.added.notify_one();
        (revision, writes)
    }

    /// The revision of a queued record. A record of another process gets the oldest one that was in
    /// use while the record was in the queue, or else that of `current`.
    pub(super) fn find_revision(
        &self,
        id: u64,
        position: wal::Position,
        current: &Arc<ConfiguredStages>,
    ) -> Arc<Revision> {
        let revisions = self.revisions.lock();
        let named = revisions.iter().find(|retained| retained.revision.id == id);
        let oldest = || revisions.iter().find(|known| known.may_cover(position));
        if let Some(retained) = named.or_else(oldest) {
            return retained.revision.clone();
        }
        drop(revisions);
        self.begin_write(current, None).0
    }

    /// Drops each revision once its lines have left the queues, so that its outputs can stop.
    pub(super) async fn prune_periodically(&self) -> Infallible {
        loop {
            while !self.is_in_use() {
                self.added.notified().await;
            }
            sleep(PRUNE_INTERVAL).await;
            let mut revisions = self.revisions.lock();
            revisions.retain_mut(|retained| !retained.is_finished(&self.backlog));
        }
    }
}
