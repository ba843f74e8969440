//! Decides what a graph change means for each log reader, and sets its [`ReloadGate`] accordingly.
//!
//! | The reader | After a configuration change | After a change by discovery |
//! |---|---|---|
//! | stays | checks its targets, if they may have changed | continues |
//! | is removed | stops | reads its logs to their end |
//! | still reads a removed `foreach` item | stops if the `foreach` selects other logs | continues |
//!
//! A [data file](super::data_files) that also alters a processor counts as configuration.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use syntax::Value;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::{EngineState, Nodes, ReloadSummary};
use crate::graph::{
    ConfigRevision, Definition, ReaderEnd, ReaderKind, ReloadGate, RemovedReaders, TargetSupply,
    builder::{PreparedNode, RETENTION_MAX, TemplateSelection},
    gate::{AdoptionToken, GateRegistry},
    node::GraphNode,
    plan::BlockKind,
    supervise::StartState,
    supply::{scopes_of, supplier_ids},
};

/// How long a configuration change waits for batches in flight, and then for replaced components to
/// stop. Either can be blocked by a backend.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The longest hold of a `foreach` item. The margin lets a retained item be removed first.
const HOLD_MAX: Duration = RETENTION_MAX.saturating_add(Duration::from_secs(10));

/// What a graph keeps about its readers between two changes.
#[derive(Debug, Default)]
pub(super) struct GraphReaders {
    /// The readers of the `foreach` items that discovery has removed.
    finishing: Vec<RunningReader>,
    /// Set while a `foreach` waits for discovery, because its items may take over open files.
    _adoption: Option<AdoptionToken>,
}

#[derive(Debug)]
struct RunningReader {
    id: Arc<str>,
    definition: &'static Definition,
    gate: Arc<ReloadGate>,
    task: Option<watch::Receiver<StartState>>,
    /// `None` unless the change belongs to a new configuration.
    suppliers: Option<BTreeSet<Arc<str>>>,
}

impl RunningReader {
    fn is_running(&self) -> bool {
        let task = self.task.as_ref();
        task.is_some_and(|task| task.has_changed().is_ok())
    }
}

/// A `foreach` before a configuration change.
struct PreviousForeach {
    suppliers: BTreeSet<Arc<str>>,
    selection: TemplateSelection,
    /// The expression of its collection, if discovery has changed its value in the meantime.
    stale_collection: Option<String>,
}

/// Keeps readers from starting new batches until it is dropped.
pub(super) struct ReaderPause(Vec<Arc<ReloadGate>>);

impl ReaderPause {
    /// Pauses the running and the new readers, and waits for their batches in flight.
    pub(super) fn begin(
        state: &EngineState,
        prepared: &[PreparedNode],
    ) -> impl Future<Output = Self> + use<> {
        let new = prepared.iter().filter_map(|prepared| match prepared {
            PreparedNode::New(node) => Some(&**node),
            _ => None,
        });
        let gates = state.nodes.values().chain(new).filter_map(GraphNode::gate);
        let finishing = state.readers.finishing.iter().map(|reader| &reader.gate);
        let pause = Self(gates.chain(finishing).cloned().collect());
        pause.set_paused(true);
        async move {
            let idle = join_all(pause.0.iter().map(|gate| gate.attempts.closed()));
            if timeout(WAIT_MAX, idle).await.is_err() {
                tracing::debug!("changing the configuration while log lines are in flight");
            }
            pause
        }
    }

    /// Resumes once the replaced components have started. Until then, their previous instances
    /// could take new lines from their queues.
    pub(super) fn end(
        self,
        nodes: &Nodes,
        summary: &ReloadSummary,
    ) -> impl Future<Output = ()> + use<> {
        let replaced = summary.replaced.iter().filter_map(|id| nodes.get(id));
        let consumers = replaced.filter(|node| !self.0.is_empty() && node.takes_data());
        let starts: Vec<_> = consumers.filter_map(GraphNode::start_watch).collect();
        async move {
            let started = starts.into_iter().map(|mut start| async move {
                // An error means that the component is gone.
                let _ = start.wait_for(|start| *start != StartState::Pending).await;
            });
            if timeout(WAIT_MAX, join_all(started)).await.is_err() {
                tracing::debug!("resuming log sources while a replaced component is stopping");
            }
            drop(self);
        }
    }

    fn set_paused(&self, is_paused: bool) {
        for gate in &self.0 {
            gate.state.send_modify(|state| state.is_paused = is_paused);
        }
    }
}

impl Drop for ReaderPause {
    fn drop(&mut self) {
        self.set_paused(false);
    }
}

/// The readers of a graph before a swap.
pub(super) struct ReaderChange {
    is_configuration: bool,
    previous: HashMap<Arc<str>, RunningReader>,
    foreaches: HashMap<Arc<str>, PreviousForeach>,
}

/// The graph after a swap.
struct SwappedGraph<'a> {
    nodes: &'a Nodes,
    /// The components that were added or got new arguments.
    changed: HashSet<&'a str>,
    registry: &'a GateRegistry,
}

impl SwappedGraph<'_> {
    fn has_same_suppliers(&self, node: &GraphNode, previous: &BTreeSet<Arc<str>>) -> bool {
        supplier_ids(self.nodes, &node.planned) == *previous
            && !previous.iter().any(|id| self.changed.contains(&**id))
    }

    fn has_outdated_supplier(&self, node: &GraphNode) -> bool {
        let suppliers = supplier_ids(self.nodes, &node.planned);
        let mut suppliers = suppliers.iter().filter_map(|id| self.nodes.get(id));
        suppliers.any(|supplier| supplier.has_outdated_exports)
    }

    /// The scopes of the `foreach` items that the new configuration may no longer list. A `foreach`
    /// stands for all its items.
    fn unconfirmed_scopes(&self) -> HashSet<String> {
        let mut scopes = HashSet::new();
        for (id, node) in self.nodes {
            match &node.planned.retained {
                Some(_) if self.has_outdated_supplier(node) => scopes.extend([id.to_string()]),
                Some(retained) => scopes.extend(retained.ids().map(|item| format!("{id}/{item}"))),
                None => {}
            }
        }
        scopes
    }
}

impl ReaderChange {
    pub(super) fn new(nodes: &Nodes, is_configuration: bool) -> Self {
        let mut previous = HashMap::new();
        let mut foreaches = HashMap::new();
        for (id, node) in nodes {
            if let (Some(gate), Some(definition)) = (node.gate(), node.planned.definition()) {
                // The result of a held item's discovery completes a configuration change.
                let is_reconfigured = is_configuration || gate.state.borrow().held_until.is_some();
                let reader = RunningReader {
                    id: id.clone(),
                    definition,
                    gate: gate.clone(),
                    task: node.start_watch(),
                    suppliers: is_reconfigured.then(|| supplier_ids(nodes, &node.planned)),
                };
                previous.insert(id.clone(), reader);
            } else if is_configuration && matches!(node.planned.kind, BlockKind::Foreach) {
                let foreach = PreviousForeach {
                    suppliers: supplier_ids(nodes, &node.planned),
                    selection: node.planned.selection.clone(),
                    stale_collection: collection_text(node).filter(|_| node.stale),
                };
                foreaches.insert(id.clone(), foreach);
            }
        }
        Self {
            is_configuration,
            previous,
            foreaches,
        }
    }

    /// Sets the gates after the swap. The caller must hold the swap lock.
    pub(super) fn apply(
        mut self,
        state: &mut EngineState,
        summary: &ReloadSummary,
        registry: &GateRegistry,
    ) {
        if self.is_configuration {
            for id in &summary.replaced {
                if let Some(node) = state.nodes.get_mut(id) {
                    node.has_outdated_exports = exports_previous_targets(node);
                }
            }
        }
        let changed = [&summary.started, &summary.updated, &summary.replaced];
        let graph = SwappedGraph {
            nodes: &state.nodes,
            changed: changed.into_iter().flatten().map(|id| &**id).collect(),
            registry,
        };

        let unconfirmed = graph.unconfirmed_scopes();
        let mut added = Vec::new();
        for (id, node) in graph.nodes {
            let (Some(gate), Some(kind)) = (node.gate(), node.planned.reader_kind()) else {
                continue;
            };
            match self.previous.remove(id) {
                Some(previous) => continue_reader(&graph, node, gate, kind, &previous),
                None => {
                    gate.expect_adoption(kind);
                    revise(&graph, node, gate, None);
                    added.push(node);
                }
            }
            let is_unconfirmed = scopes_of(id).any(|scope| unconfirmed.contains(scope));
            gate.state.send_if_modified(|state| {
                let new_hold = self.is_configuration.then(|| Instant::now() + HOLD_MAX);
                let hold = state.held_until.or(new_hold).filter(|_| is_unconfirmed);
                std::mem::replace(&mut state.held_until, hold) != hold
            });
        }

        let mut finishing = std::mem::take(&mut state.readers.finishing);
        let removed = self.end_readers(&graph, &mut finishing);
        introduce_predecessors(&added, &removed);
        let mut nodes = graph.nodes.values();
        let awaits_items = nodes.any(|node| node.planned.retained.is_some());
        state.readers = GraphReaders {
            finishing,
            _adoption: awaits_items.then(|| registry.adoption_token()),
        };
    }

    /// Ends the readers that are not in the graph. Returns those that must stop at once.
    fn end_readers(
        &mut self,
        graph: &SwappedGraph<'_>,
        finishing: &mut Vec<RunningReader>,
    ) -> Vec<RunningReader> {
        // Each `foreach` that selects the same logs, and whether only discovery changed its items.
        let mut kept: HashMap<&str, bool> = HashMap::new();
        for (id, previous) in &self.foreaches {
            if let Some(node) = graph.nodes.get(id)
                && previous.selection.is_kept_in(&node.planned.selection)
                && graph.has_same_suppliers(node, &previous.suppliers)
            {
                let stale = &previous.stale_collection;
                kept.insert(id, stale.is_some() && *stale == collection_text(node));
            }
        }
        let find_kept = |reader: &RunningReader| {
            let mut scopes = scopes_of(&reader.id);
            let foreach = scopes.find(|scope| self.foreaches.contains_key(*scope))?;
            kept.get(foreach).copied()
        };

        finishing.retain(RunningReader::is_running);
        let is_ended =
            |reader: &mut RunningReader| self.is_configuration && find_kept(reader).is_none();
        let mut removed: Vec<RunningReader> = finishing.extract_if(.., is_ended).collect();
        for reader in std::mem::take(&mut self.previous).into_values() {
            let is_held = reader.gate.state.borrow().held_until.is_some();
            if !is_held && (!self.is_configuration || find_kept(&reader) == Some(true)) {
                reader.gate.set_end(ReaderEnd::ItemRemoved);
                finishing.push(reader);
            } else {
                removed.push(reader);
            }
        }
        for reader in &removed {
            reader.gate.set_end(ReaderEnd::Removed);
        }
        removed
    }
}

/// Sets the gate of a reader whose ID was in the previous graph.
fn continue_reader(
    graph: &SwappedGraph<'_>,
    node: &GraphNode,
    gate: &Arc<ReloadGate>,
    kind: ReaderKind,
    previous: &RunningReader,
) {
    let is_replaced = !Arc::ptr_eq(gate, &previous.gate);
    if is_replaced {
        gate.succeed(&previous.gate, kind);
    }
    let Some(suppliers) = &previous.suppliers else {
        return;
    };
    if is_replaced {
        previous.gate.set_end(ReaderEnd::Replaced);
    }

    // Any other reader is replaced if its configuration selects other logs.
    let takes_targets = (previous.definition.arguments)().field("targets").is_some();
    let has_same_supply = !takes_targets || graph.has_same_suppliers(node, suppliers);
    let is_updated = takes_targets && graph.changed.contains(&*previous.id);
    if is_replaced || is_updated || !has_same_supply {
        let supply = gate.state.borrow().revision.supply;
        revise(graph, node, gate, has_same_supply.then_some(supply));
    }
}

/// Starts a new revision. `supply` is that of the previous one, if the suppliers are unchanged.
fn revise(graph: &SwappedGraph<'_>, node: &GraphNode, gate: &ReloadGate, supply: Option<u64>) {
    let number = graph.registry.next_revision();
    let is_outdated = graph.has_outdated_supplier(node);
    gate.state.send_modify(|state| {
        state.revision = ConfigRevision {
            number,
            supply: supply.unwrap_or(number),
        };
        state.supply = TargetSupply::new(graph.nodes, &node.planned);
        // Later reloads must not prolong the wait for discovery that keeps failing.
        let until = state.outdated_until.filter(|_| supply.is_some());
        state.outdated_until =
            is_outdated.then(|| until.unwrap_or_else(|| Instant::now() + RETENTION_MAX));
    });
}

/// Gives each added reader the removed ones of its type.
fn introduce_predecessors(added: &[&GraphNode], removed: &[RunningReader]) {
    let names: BTreeSet<&str> = removed.iter().map(|old| old.definition.name).collect();
    for name in names {
        let readers = removed.iter().filter(|old| old.definition.name == name);
        let ids = readers.clone().map(|old| old.id.clone()).collect();
        let tasks = readers.filter_map(|old| old.task.clone()).collect();
        let predecessors = Arc::new(RemovedReaders::new(ids, tasks));
        let successors = added.iter().filter(|node| node.planned.name() == name);
        for gate in successors.filter_map(|node| node.gate()) {
            gate.state
                .send_modify(|state| state.predecessors = Some(predecessors.clone()));
        }
    }
}

/// Whether a replaced discovery component exports the targets of its previous instance.
fn exports_previous_targets(node: &GraphNode) -> bool {
    let exports = node.exports.as_object();
    let targets = exports.as_ref().and_then(|all| all.get("targets"));
    node.has_pending_exports
        && !node.has_pending_arguments
        && matches!(targets, Some(Value::Array(targets)) if !targets.is_empty())
}

fn collection_text(foreach: &GraphNode) -> Option<String> {
    let planned = &foreach.planned;
    let mut attributes = planned.block.body.attributes();
    let collection = attributes.find(|attribute| attribute.name.text == "collection")?;
    Some(planned.source.slice(collection.value.span()).to_owned())
}
