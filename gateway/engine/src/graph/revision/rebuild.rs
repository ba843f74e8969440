//! Builds the processors of a stored revision, as a reload would.
//!
//! The text may come from another node. It can define only stateless processors: the type of each
//! block decides whether it is built, and all other components come from the running graph.

use std::{collections::HashMap, sync::Arc, time::Duration};

use prost::Message;
use syntax::{
    Diagnostics, Evaluator, Object, Severity, SourceFile, Value,
    ast::Body,
    stdlib::{Environment, System},
};

use super::{
    DataRole,
    assemble::{RevisionGraph, RevisionNode},
    text::{COMPONENT_VARIABLE, StoredBlock, StoredRevision, WITHHELD_VARIABLE, find_attribute},
};
use crate::{
    batch::{Batch, ConsumeFuture, Consumer, Revision, RevisionHops, StagedWrites, component_of},
    cluster::BLOCK_HASH,
    graph::{
        ComponentPort, Definition, HealthReport, StateList,
        engine::{Nodes, expression_scope},
        export::ExportPublisher,
        module::local,
        node::{ComponentSlot, GraphNode, NodeRuntime, hash_block},
        plan::{BlockKind, PlanSettings, PlannedNode},
        port::UntypedInput,
        scope::NodeScope,
        supervise::ComponentTask,
    },
    services::Services,
    telemetry::redact,
};

/// The ledger reason of items for a removed exporter that had no queue.
const REMOVED_EXPORTER: &str = "no_output";

/// Why a revision cannot be built. The message is stored with dead letters.
#[derive(Debug, thiserror::Error)]
pub(in crate::graph) enum RebuildError {
    #[error("its stored text is invalid")]
    InvalidText,
    #[error("{0} is not available in this build or at this stability level")]
    UnknownType(String),
    #[error("{0} is no longer in the configuration")]
    RemovedComponent(String),
    #[error("{0} references {1}, which is no longer in the configuration")]
    RemovedReference(String, String),
    #[error("{1} of {0} was not stored, and the configuration no longer has it")]
    RemovedArgument(String, String),
    #[error("{0} reads the environment variable {1}, which is no longer set")]
    RemovedVariable(String, String),
    #[error("{0}: {1}")]
    InvalidBlock(String, String),
}

/// The running graph, which supplies everything that a stored revision lacks.
pub(in crate::graph) struct RevisionBuilder<'a> {
    pub(in crate::graph) running: &'a Nodes,
    pub(in crate::graph) files: &'a [SourceFile],
    pub(in crate::graph) settings: &'a PlanSettings,
    /// Without exposed metrics, which the running components with the same IDs have.
    pub(in crate::graph) services: &'a Services,
    pub(in crate::graph) publisher: &'a ExportPublisher,
    pub(in crate::graph) stop_deadline: Duration,
}

/// The exports of the components that are already resolved, by ID.
type ResolvedExports = HashMap<String, Value>;

/// Stops a rebuilt component when it is dropped.
struct RebuiltComponent {
    port: Arc<ComponentPort>,
    runtime: Option<NodeRuntime>,
}

impl Drop for RebuiltComponent {
    fn drop(&mut self) {
        if let Some(task) = self.runtime.take().and_then(|runtime| runtime.task) {
            task.abort();
        }
        self.port.set_consumer(None);
    }
}

impl RevisionBuilder<'_> {
    pub(in crate::graph) fn build(
        &self,
        revision: &Revision,
    ) -> Result<RevisionHops, RebuildError> {
        let stored = StoredRevision::decode(revision.text().clone());
        let blocks = stored.map_err(|_| RebuildError::InvalidText)?.blocks;
        let root = &**revision.component();
        if blocks.last().is_none_or(|block| block.id != root) {
            return Err(RebuildError::InvalidText);
        }

        // Some arguments depend on the names that other blocks use.
        let sources = blocks.iter().map(|it| SourceFile::new(&it.id, &it.source));
        let files: Arc<[SourceFile]> = self.files.iter().cloned().chain(sources).collect();
        let mut graph = RevisionGraph::default();
        let mut exports = ResolvedExports::new();
        for block in blocks {
            let id = block.id.clone();
            if graph.contains(&id) || !block.targets().all(|target| graph.contains(target)) {
                return Err(RebuildError::InvalidText);
            }
            let (node, value) = self.resolve(block, id == root, &exports, &files)?;
            let has_queue = node.role.has_queue();
            graph.insert(node);
            if has_queue && id != root {
                graph.set_revision(&id, Arc::new(graph.revision(&id)));
            }
            exports.insert(id, value);
        }
        Ok(graph.hops(root))
    }

    /// Finds or builds the component of a block, and returns it with its exports.
    fn resolve(
        &self,
        block: StoredBlock,
        is_root: bool,
        exports: &ResolvedExports,
        files: &Arc<[SourceFile]>,
    ) -> Result<(RevisionNode, Value), RebuildError> {
        let definition = self.definition_of(&block.id)?;
        let role = definition.data_role().ok_or(RebuildError::InvalidText)?;

        if !role.is_pinned()
            && let Some((node, runtime)) = self.find_running(&block.id)
        {
            let resolved = RevisionNode {
                block,
                role,
                port: runtime.port.clone(),
                processor: None,
                lease: Arc::new(()),
            };
            return Ok((resolved, node.exports.clone()));
        }

        let built = match definition.orphan {
            _ if role.is_pinned() => self.build_block(&block, definition, role, exports, files)?,
            // A component that a reload has removed still reads its queue.
            _ if is_root => self.discard(&block.id),
            Some(orphan) => self.build_block(&block, orphan, role, exports, files)?,
            None if role == DataRole::Exporter => self.discard(&block.id),
            None => return Err(RebuildError::RemovedComponent(block.id)),
        };
        let runtime = built.runtime.as_ref().filter(|_| role.is_pinned());
        let value = runtime.map_or_else(
            || UntypedInput::exports(&built.port),
            |runtime| runtime.instance.exports(),
        );
        let resolved = RevisionNode {
            block,
            role,
            port: built.port.clone(),
            processor: runtime.and_then(NodeRuntime::pinned_processor),
            lease: Arc::new(built),
        };
        Ok((resolved, value))
    }

    /// Builds a removed component from its own block. Its outputs refuse all data, which must take
    /// those of its revision.
    pub(super) fn build_removed(&self, block: &StoredBlock) -> Result<GraphNode, RebuildError> {
        let definition = self.definition_of(&block.id)?;
        let mut exports = ResolvedExports::new();
        for id in block.targets() {
            let port = ComponentPort::new(id.into(), self.services, &StateList::default());
            exports.insert(id.to_owned(), UntypedInput::exports(&Arc::new(port)));
        }
        let files: Arc<[SourceFile]> = self.files.into();
        let (planned, health, runtime) = self.instantiate(block, definition, &exports, &files)?;
        Ok(GraphNode::working(planned, runtime, Value::Null, health))
    }

    fn definition_of(&self, id: &str) -> Result<&'static Definition, RebuildError> {
        let (name, _) = local(id).rsplit_once('.').unwrap_or_default();
        let definition = self.settings.registry.definition(name);
        let definition = definition.filter(|it| it.stability >= self.settings.stability);
        definition.ok_or_else(|| RebuildError::UnknownType(name.to_owned()))
    }

    fn find_running(&self, id: &str) -> Option<(&GraphNode, &NodeRuntime)> {
        let node = self.running.get(id).or_else(|| self.find_renamed(id))?;
        Some((node, node.work.as_ref()?))
    }

    /// The exporter that takes over the queues of `id`, because only its label differs.
    fn find_renamed(&self, id: &str) -> Option<&GraphNode> {
        let counters = self.services.opened_wal()?.counters().into_iter();
        let hashes = counters.filter(|counter| {
            let destination = counter.name().strip_prefix(BLOCK_HASH);
            destination.is_some_and(|destination| component_of(destination) == id)
        });
        // The takeover inverts the hash.
        let hashes: Vec<u64> = hashes.flat_map(|it| [it.get(), !it.get()]).collect();
        let mut nodes = self.running.values();
        nodes.find(|node| hash_block(&node.planned).is_some_and(|hash| hashes.contains(&hash)))
    }

    fn discard(&self, id: &str) -> RebuiltComponent {
        let id: Arc<str> = id.into();
        let port = ComponentPort::new(id.clone(), self.services, &StateList::default());
        port.set_consumer(Some(Arc::new(RemovedExporter(id))));
        RebuiltComponent {
            port: Arc::new(port),
            runtime: None,
        }
    }

    fn build_block(
        &self,
        block: &StoredBlock,
        definition: &'static Definition,
        role: DataRole,
        exports: &ResolvedExports,
        files: &Arc<[SourceFile]>,
    ) -> Result<RebuiltComponent, RebuildError> {
        let (planned, health, mut runtime) = self.instantiate(block, definition, exports, files)?;
        if role == DataRole::Processor {
            let instance = runtime.instance.clone();
            let task = ComponentTask::start(planned.id, instance, health, None, self.stop_deadline);
            runtime.task = Some(task);
        }
        runtime.open_input();
        runtime.port.require_output();
        Ok(RebuiltComponent {
            port: runtime.port.clone(),
            runtime: Some(runtime),
        })
    }

    /// Evaluates a block and builds its component, without starting it.
    fn instantiate(
        &self,
        block: &StoredBlock,
        definition: &'static Definition,
        exports: &ResolvedExports,
        files: &Arc<[SourceFile]>,
    ) -> Result<(PlannedNode, HealthReport, NodeRuntime), RebuildError> {
        let invalid = |diagnostics: &Diagnostics| {
            let errors = diagnostics
                .iter()
                .filter(|it| it.severity == Severity::Error);
            let errors: Vec<_> = errors
                .map(|it| redact::diagnostic(it.clone()).message)
                .collect();
            RebuildError::InvalidBlock(block.id.clone(), errors.join("; "))
        };
        let source = SourceFile::new(&block.id, &block.source);
        let (file, mut diagnostics) = syntax::parse(&source);
        let Some(parsed) = file
            .body
            .blocks()
            .next()
            .filter(|_| !diagnostics.has_errors())
        else {
            return Err(RebuildError::InvalidText);
        };
        if let Some(name) = self.find_removed_variable(&parsed.body) {
            return Err(RebuildError::RemovedVariable(block.id.clone(), name));
        }
        let planned = PlannedNode {
            id: block.id.as_str().into(),
            kind: BlockKind::Component(definition),
            source,
            main_files: files.clone(),
            block: Arc::new(parsed.clone()),
            variables: self.variables(block, exports)?,
            references: Vec::new(),
            measured: false,
            retained: None,
            selection: Default::default(),
            target_ids: Default::default(),
            secrets: Arc::default(),
        };

        let scope = NodeScope::new(&planned.variables, []);
        let library = &self.settings.library;
        let evaluated = planned.evaluate(definition, &scope, library, &mut diagnostics);
        let arguments = evaluated.arguments.filter(|_| !diagnostics.has_errors());
        let arguments = arguments.ok_or_else(|| invalid(&diagnostics))?;
        let slot = ComponentSlot::new(&planned, self.services);
        let ctx = slot.ctx(&planned, self.services, self.publisher);
        let number = ctx.publisher.instance();
        let instance = planned.build(&*arguments, ctx);
        let instance = instance.map_err(|error| invalid(&error.into()))?;

        let runtime = NodeRuntime {
            arguments,
            instance,
            number,
            port: slot.port,
            gate: None,
            task: None,
        };
        Ok((planned, slot.health, runtime))
    }

    /// A required environment variable that is not set, unless the running configuration also does
    /// without it. It would evaluate to an empty string, such as a pattern that masks nothing.
    fn find_removed_variable(&self, body: &Body) -> Option<String> {
        let required = |body: &Body| -> Vec<String> {
            let variables = syntax::variables(body).into_iter();
            variables.map(|(_, name)| name).collect()
        };
        let is_current = |name: &String| {
            let mut nodes = self.running.values();
            nodes.any(|node| required(&node.planned.block.body).contains(name))
        };
        required(body)
            .into_iter()
            .find(|name| System.variable(name).is_none() && !is_current(name))
    }

    /// The references and the withheld arguments of a block.
    fn variables(
        &self,
        block: &StoredBlock,
        exports: &ResolvedExports,
    ) -> Result<Object, RebuildError> {
        let mut components = Object::default();
        for id in &block.references {
            let running = || self.running.get(id.as_str()).map(|node| &node.exports);
            let value = exports.get(id).or_else(running);
            let removed = || RebuildError::RemovedReference(block.id.clone(), id.clone());
            components.insert(id, value.ok_or_else(removed)?.clone());
        }

        let mut withheld = Object::default();
        for path in &block.withheld {
            let value = self.evaluate_running(&block.id, path);
            let removed = || RebuildError::RemovedArgument(block.id.clone(), path.clone());
            withheld.insert(path, value.ok_or_else(removed)?);
        }

        let mut variables = Object::default();
        variables.insert(COMPONENT_VARIABLE, Value::Object(components));
        variables.insert(WITHHELD_VARIABLE, Value::Object(withheld));
        Ok(variables)
    }

    fn evaluate_running(&self, id: &str, path: &str) -> Option<Value> {
        let node = &self.running.get(id)?.planned;
        let attribute = find_attribute(&node.block.body, path)?;
        let scope = expression_scope(self.running, &node.variables, &node.references);
        let evaluator = Evaluator::new(&node.source, &scope, &self.settings.library);
        evaluator.evaluate(&attribute.value).ok()
    }
}

/// Counts the items for a removed exporter that had no queue, such as `loki.echo`.
struct RemovedExporter(Arc<str>);

impl Consumer for RemovedExporter {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        let mut staged = StagedWrites::nothing();
        let (signal, tenant) = (batch.signal(), &batch.context.tenant);
        staged
            .effects
            .dropped(&self.0, signal, tenant, REMOVED_EXPORTER, batch.items());
        Box::pin(async { Ok(staged) })
    }
}
