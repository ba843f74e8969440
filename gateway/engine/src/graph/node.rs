//! A graph node: a block, its evaluated exports, and its running component.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use syntax::{
    Decoder, Diagnostic, Diagnostics, Evaluator, Scope, Span, Value,
    stdlib::{Elsewhere, Environment, Library},
};
use tokio::sync::watch;

use super::{
    ComponentContext, ComponentPort, ComponentUpdate, Definition, Health, HealthReport, ReaderKind,
    ReloadGate,
    definition::{ComponentInstance, ErasedArguments},
    engine::Nodes,
    export::ExportPublisher,
    lease_secrets,
    plan::{BlockKind, PlannedNode},
    supervise::{ComponentTask, StartState},
};
use crate::{batch::PinnedProcessor, net::ListenAddress, services::Services};

/// A graph node that is running or about to start.
pub(super) struct GraphNode {
    pub(super) planned: PlannedNode,
    pub(super) exports: Value,
    pub(super) health: HealthReport,
    /// The component, or `None` if the node is only a value.
    pub(super) work: Option<NodeRuntime>,
    /// Whether its inputs have changed in a way that needs a graph change.
    pub(super) stale: bool,
    /// The new content of an import or a data file that has not been applied yet.
    pub(super) candidate: Option<Value>,
    /// Whether its arguments depend on discovery that has no result yet.
    pub(super) has_pending_arguments: bool,
    /// Whether its own discovery has no result yet.
    pub(super) has_pending_exports: bool,
    /// Whether it still exports the targets that it discovered under a previous configuration.
    pub(super) has_outdated_exports: bool,
}

/// The effect of newly evaluated arguments on a running component.
pub(super) enum NodeChange {
    Keep,
    Update(ComponentUpdate),
    Replace,
}

/// A node's component instance and task.
pub(super) struct NodeRuntime {
    pub(super) arguments: Box<dyn ErasedArguments>,
    pub(super) instance: Arc<dyn ComponentInstance>,
    /// The instance number. Exports from other instances are ignored.
    pub(super) number: u64,
    pub(super) port: Arc<ComponentPort>,
    /// Set if the component reads logs.
    pub(super) gate: Option<Arc<ReloadGate>>,
    pub(super) task: Option<ComponentTask>,
}

impl NodeRuntime {
    /// Directs the traffic of the port to this instance.
    pub(super) fn open_input(&self) {
        let processor = self.pinned_processor();
        self.port.set_consumer(processor.map(|it| it.input));
    }

    /// The consumer of this instance.
    pub(super) fn pinned_processor(&self) -> Option<PinnedProcessor> {
        let instance = self.instance.consumer()?;
        let signals = self.arguments.input_signals();
        Some(PinnedProcessor {
            input: signals.guard(self.port.id(), instance.clone()),
            instance,
        })
    }
}

/// The parts of a component that outlive its instances.
#[derive(Clone)]
pub(super) struct ComponentSlot {
    pub(super) port: Arc<ComponentPort>,
    pub(super) health: HealthReport,
}

impl ComponentSlot {
    /// Creates them for a new component.
    pub(super) fn new(node: &PlannedNode, services: &Services) -> Self {
        let services = services_of(node, services);
        let health = HealthReport::new();
        let mut port = ComponentPort::new(node.id.clone(), &services, health.states());
        port.sent_data = Some(services.shared_state());
        port.accepts_profiles =
            matches!(node.kind, BlockKind::Component(definition) if definition.accepts_profiles);
        if matches!(node.kind, BlockKind::Component(definition) if definition.counts_spans) {
            port.span_counter = Some(services.span_counters().clone());
        }
        Self {
            port: Arc::new(port),
            health,
        }
    }

    /// Reuses those of a running component, if possible.
    pub(super) fn reuse_from(present: &GraphNode, node: &PlannedNode) -> Option<Self> {
        let work = present.work.as_ref();
        let work = work.filter(|_| present.planned.measured == node.measured)?;
        Some(Self {
            port: work.port.clone(),
            health: present.health.clone(),
        })
    }

    /// Creates the context for a new instance.
    pub(super) fn ctx(
        &self,
        node: &PlannedNode,
        services: &Services,
        publisher: &ExportPublisher,
    ) -> ComponentContext {
        ComponentContext {
            id: node.id.clone(),
            services: services_of(node, services),
            port: self.port.clone(),
            publisher: publisher.of_next_instance(),
            health: self.health.clone(),
            gate: Arc::new(ReloadGate::new(services.shared_state())),
            block_hash: hash_block(node),
            was_discovery_pending: false,
            named_headers: self.port.headers.add_instance(),
            outputs: Weak::new(),
        }
    }
}

pub(super) fn hash_block(node: &PlannedNode) -> Option<u64> {
    let (unlabelled, _) = node
        .id
        .rsplit_once('.')
        .filter(|_| crate::batch::exporter_type(&node.id).is_some())?;
    let (_, body) = node.source.slice(node.block.span).split_once('{')?;
    Some(xxhash_rust::xxh3::xxh3_64(
        format!("{unlabelled}{body}").as_bytes(),
    ))
}

fn services_of(node: &PlannedNode, services: &Services) -> Services {
    if node.measured {
        services.for_component(&node.id)
    } else {
        services.unmeasured()
    }
}

/// The result of evaluating a block.
pub(super) struct EvaluatedBlock {
    /// `None` if they are invalid, which the diagnostics report, or depend on an unknown value.
    pub(super) arguments: Option<Box<dyn ErasedArguments>>,
    /// The files named in the arguments, with their source spans.
    pub(super) files: Vec<(Span, String)>,
}

impl PlannedNode {
    /// Evaluates the block's expressions and decodes its arguments.
    pub(super) fn evaluate(
        &self,
        definition: &Definition,
        scope: &dyn Scope,
        library: &Library,
        diagnostics: &mut Diagnostics,
    ) -> EvaluatedBlock {
        let evaluator = Evaluator::new(&self.source, scope, library);
        let body = &self.block.body;
        let secrets = Arc::new(lease_secrets(
            body,
            (definition.arguments)(),
            &evaluator,
            scope,
        ));
        self.secrets.store(Some(secrets.clone()));
        let mut decoder = Decoder::new(&self.block, &evaluator).ignoring_label();
        let mut arguments = (definition.decode)(body, &mut decoder, secrets);
        if let Some(arguments) = &mut arguments {
            arguments.complete(&mut self.main_files.iter().chain([&self.source]));
        }
        let files = decoder.files().to_vec();
        diagnostics.extend(decoder.finish());
        EvaluatedBlock { arguments, files }
    }

    /// Warns about deprecated names, unset environment variables and receivers without an output.
    pub(super) fn warn(&self, diagnostics: &mut Diagnostics) {
        let shadowed = |name: &str| {
            let mut names = self.references.iter().map(|reference| &reference.name);
            names.any(|known| known.split('.').next() == Some(name))
        };
        diagnostics.extend(syntax::lint(&self.source, &self.block.body, shadowed));
        if self.is_receiver_without_output() {
            let message = format!(
                "{} has no output, so its data reaches no destination",
                self.id
            );
            diagnostics.push(Diagnostic::warning(
                &self.source,
                self.block.header(),
                message,
            ));
        }
        let note = "note: values that depend on it are not checked here";
        let unset = self.unset_variable_warnings().into_iter();
        diagnostics.extend(unset.map(|warning| warning.with_note(note)));
    }

    /// Returns a warning for each variable that the block requires and this host lacks.
    pub(super) fn unset_variable_warnings(&self) -> Vec<Diagnostic> {
        syntax::variables(&self.block.body)
            .into_iter()
            .filter(|(_, name)| Elsewhere.variable(name).is_none())
            .map(|(span, name)| {
                let name = syntax::printable_variable(&name);
                let message = format!("the variable {name} is not set on this host");
                Diagnostic::warning(&self.source, span, message)
            })
            .collect()
    }

    fn is_receiver_without_output(&self) -> bool {
        let name = self.definition().map_or("", |definition| definition.name);
        let is_receiver = name.contains(".receive") || name.starts_with("loki.source.");

        // An output is a reference to another component, or to a module's argument.
        is_receiver && self.references.is_empty()
    }

    /// Warns about each named file that cannot be read on this host, and returns whether there is
    /// any.
    pub(super) fn lacks_files(
        &self,
        files: &[(Span, String)],
        diagnostics: &mut Diagnostics,
    ) -> bool {
        let mut lacks = false;
        for (span, path) in files.iter().filter(|(_, path)| !path.is_empty()) {
            if let Err(error) = std::fs::File::open(path) {
                let message = format!("cannot read {path} on this host: {error}");
                let note = "note: the component needs this file at run time; values that depend on \
                     its content are not checked here";
                diagnostics.push(Diagnostic::warning(&self.source, *span, message).with_note(note));
                lacks = true;
            }
        }
        lacks
    }

    /// Builds the component. An error points to its block.
    pub(super) fn build(
        &self,
        arguments: &dyn ErasedArguments,
        ctx: ComponentContext,
    ) -> Result<Arc<dyn ComponentInstance>, Diagnostic> {
        arguments
            .build(ctx)
            .map_err(|error| self.error(format!("failed to build {}: {error}", self.id)))
    }

    /// Whether it references a node whose exports may lack targets.
    pub(super) fn needs_pending_node(&self, nodes: &Nodes) -> bool {
        self.needs()
            .any(|id| nodes.get(id).is_some_and(GraphNode::is_pending))
    }

    /// What it reads, if it is a log reader.
    pub(super) fn reader_kind(&self) -> Option<ReaderKind> {
        self.definition()?.reader
    }

    /// Its registry entry, if it has one.
    pub(super) fn definition(&self) -> Option<&'static Definition> {
        match self.kind {
            BlockKind::Component(definition) | BlockKind::Import(definition) => Some(definition),
            _ => None,
        }
    }
}

impl GraphNode {
    /// Creates a node with a component.
    pub(super) fn working(
        planned: PlannedNode,
        work: NodeRuntime,
        exports: Value,
        health: HealthReport,
    ) -> Self {
        Self {
            planned,
            exports,
            health,
            has_pending_arguments: false,
            has_pending_exports: work.instance.has_pending_exports(),
            has_outdated_exports: false,
            work: Some(work),
            stale: false,
            candidate: None,
        }
    }

    /// Creates a node that is only a value.
    pub(super) fn value(planned: PlannedNode, exports: Value, health: HealthReport) -> Self {
        health.evaluated(Health::healthy("component evaluated"));
        health.running(Health::healthy(match planned.kind {
            BlockKind::Foreach => "started foreach",
            _ => "started custom component",
        }));
        Self {
            planned,
            exports,
            health,
            has_pending_arguments: false,
            has_pending_exports: false,
            has_outdated_exports: false,
            work: None,
            stale: false,
            candidate: None,
        }
    }

    /// Whether it has a pending graph change.
    pub(super) fn waits(&self) -> bool {
        self.stale || self.candidate.is_some()
    }

    /// Whether the running component has the same type and arguments as `other`.
    pub(super) fn is_equivalent_to(
        &self,
        other: &PlannedNode,
        arguments: &dyn ErasedArguments,
    ) -> bool {
        self.runtime_for(other)
            .is_some_and(|work| work.arguments.equals(arguments))
    }

    /// The running component, if it has the type of `other`.
    fn runtime_for(&self, other: &PlannedNode) -> Option<&NodeRuntime> {
        let is_same_type = std::ptr::eq(self.planned.definition()?, other.definition()?);
        self.work
            .as_ref()
            .filter(|_| is_same_type && self.planned.measured == other.measured)
    }

    /// Whether its exports may lack targets that are not discovered yet.
    pub(super) fn is_pending(&self) -> bool {
        self.is_pending_with(self.has_pending_arguments)
    }

    /// Like [`Self::is_pending`], for arguments that are not applied yet. A component with an input
    /// is referenced as an output, so its targets do not affect its dependents.
    pub(super) fn is_pending_with(&self, has_pending_arguments: bool) -> bool {
        self.has_pending_exports || has_pending_arguments && !self.takes_data()
    }

    /// Decides how to apply newly evaluated arguments, without side effects.
    pub(super) fn prepare_change(
        &self,
        planned: &PlannedNode,
        arguments: &dyn ErasedArguments,
        is_discovery_pending: bool,
    ) -> Result<NodeChange, Diagnostic> {
        let Some(work) = self.runtime_for(planned) else {
            return Ok(NodeChange::Replace);
        };
        let is_unchanged = work.arguments.equals(arguments);
        if is_unchanged && self.has_pending_arguments == is_discovery_pending {
            return Ok(NodeChange::Keep);
        }
        if self.is_deferred() {
            return Ok(NodeChange::Replace);
        }

        match work
            .instance
            .update(&*work.arguments, arguments, is_discovery_pending)
        {
            Ok(Some(update)) => Ok(NodeChange::Update(update)),
            Ok(None) if is_unchanged => Ok(NodeChange::Keep),
            Ok(None) => Ok(NodeChange::Replace),
            Err(error) => Err(planned.error(format!("failed to build {}: {error}", planned.id))),
        }
    }

    /// Gives new arguments to the running component. Returns whether its exports changed.
    pub(super) fn apply_update(
        &mut self,
        arguments: Box<dyn ErasedArguments>,
        mut update: ComponentUpdate,
    ) -> bool {
        let exports = update.exports.take();
        self.has_pending_exports |= update.is_pending;
        update.apply();
        if let Some(work) = &mut self.work {
            work.arguments = arguments;
        }
        self.stale = false;
        self.health
            .evaluated(Health::healthy("component evaluated"));

        match exports {
            Some(exports) if exports != self.exports => {
                self.exports = exports;
                true
            }
            _ => false,
        }
    }

    /// Starts the component. Traffic goes to it at once, and its task runs when the predecessor has
    /// stopped.
    pub(super) fn start(&mut self, predecessor: Option<ComponentTask>, stop_deadline: Duration) {
        self.health
            .evaluated(Health::healthy("component evaluated"));
        if let Some(work) = &mut self.work {
            work.open_input();
            work.port.require_output();
            let id = self.planned.id.clone();
            let health = self.health.clone();
            let instance = work.instance.clone();
            work.task = Some(ComponentTask::start(
                id,
                instance,
                health,
                predecessor,
                stop_deadline,
            ));
        }
    }

    /// Installs the component without running it. `serves` is whether it accepts data.
    pub(super) fn install_without_running(&self, serves: bool) {
        self.health
            .evaluated(Health::healthy("component evaluated"));
        if let Some(work) = self.work.as_ref().filter(|_| serves) {
            work.open_input();
        }
    }

    /// Removes the task, so that a successor can wait for it. A processor that queued data still
    /// needs keeps running instead.
    pub(super) fn take_task(&mut self) -> Option<ComponentTask> {
        let work = self.work.as_mut()?;
        let task = work.task.take()?;
        match work.instance.links() {
            Some(links) => links.keep_while_leased(task),
            None => Some(task),
        }
    }

    /// Its gate, if it is a log reader.
    pub(super) fn gate(&self) -> Option<&Arc<ReloadGate>> {
        self.work.as_ref()?.gate.as_ref()
    }

    /// Subscribes to its start status.
    pub(super) fn start_watch(&self) -> Option<watch::Receiver<StartState>> {
        self.work
            .as_ref()?
            .task
            .as_ref()
            .map(ComponentTask::start_watch)
    }

    /// The addresses on which its component listens.
    pub(super) fn listen_addresses(&self) -> Vec<ListenAddress> {
        let work = self.work.as_ref();
        work.map_or_else(Vec::new, |work| work.instance.listen_addresses())
    }

    /// Whether it is a placeholder that waits for files.
    pub(super) fn is_deferred(&self) -> bool {
        let work = self.work.as_ref();
        work.is_some_and(|work| work.instance.is_deferred())
    }

    /// Whether it has an input.
    pub(super) fn takes_data(&self) -> bool {
        let work = self.work.as_ref();
        work.is_some_and(|work| work.instance.consumer().is_some())
    }

    /// Whether it forwards data to other components.
    pub(super) fn has_outputs(&self) -> bool {
        self.work
            .as_ref()
            .is_some_and(|work| work.port.has_outputs())
    }

    /// Whether it has a batch in flight that is neither committed nor refused.
    pub(super) fn is_in_use(&self) -> bool {
        self.work.as_ref().is_some_and(|work| work.port.is_in_use())
    }

    /// Whether another component has queued data for it.
    pub(super) fn is_held(&self) -> bool {
        self.work.as_ref().is_some_and(|work| work.port.is_held())
    }

    /// Stops accepting data. Senders get a retryable refusal.
    pub(super) fn close(&self) {
        if let Some(work) = &self.work {
            work.port.set_consumer(None);
        }
    }

    /// Stops the component. Senders get a retryable refusal.
    pub(super) async fn stop(mut self, deadline: Duration) {
        if let Some(task) = self.take_task() {
            task.stop(&self.planned.id, deadline).await;
        }
        self.close();
        if let Some(work) = &self.work
            && let Some(revisions) = work.port.existing_revisions()
        {
            revisions.close(&work.port).await;
        }
    }
}

impl std::fmt::Debug for GraphNode {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "GraphNode({})", self.planned.id)
    }
}
