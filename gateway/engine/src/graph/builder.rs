//! Builds a graph alongside the running one, or only for validation.
//!
//! Scopes are visited in dependency order, and a custom component's body is visited before the next
//! node. The result is one list in which every node follows its dependencies.

mod argument;
mod component;
mod custom;
mod fetch;
mod foreach;
mod import;
mod selection;
mod target_ids;
mod test_mode;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use gocompat::regexp::RegexLoad;
use syntax::{Arguments, Diagnostics, Schema, Severity, SourceFile, Value};

pub(super) use custom::exports_of;
pub(super) use fetch::{FetchedById, PendingFetch};
pub(super) use foreach::{RETENTION_MAX, RetainedItems};
pub(super) use selection::TemplateSelection;
pub(super) use target_ids::TargetIds;

use super::{
    ComponentUpdate,
    connections::Connections,
    definition::ErasedArguments,
    engine::Nodes,
    export::ExportPublisher,
    lints::{
        overflow_flow::unprotected_overflows,
        signal_flow::{SignalsById, unsupported_connections},
        temporality_order::misplaced_temporality_processors,
        tenant_flow::{TenantRoles, unassigned_tenants, unsent_tenants},
        trace_logs::unsupported_trace_logs,
        trace_routing::needless_trace_routing,
    },
    metrics::EngineMetrics,
    module::{CustomComponentCatalogue, LocatedBlock, ModuleScope, ScopeKind, collect_blocks},
    node::GraphNode,
    plan::{BlockKind, PlanSettings, PlannedNode, ScopePlan},
    scope::NodeScope,
    test_mode::TestMode,
};
use crate::{batch::MemoryBudget, services::Services, telemetry::LogHandle};

/// Maximum number of nodes, including arguments and exports. Nested custom components can otherwise
/// grow exponentially.
const NODES_MAX: usize = 1 << 16;

/// Maximum nesting depth of custom components.
const DEPTH_MAX: usize = 32;

/// The variable that holds a module's directory.
const MODULE_PATH: &str = "module_path";

/// A graph under construction.
pub(super) struct GraphBuilder<'a> {
    settings: &'a PlanSettings,
    live: Option<RuntimeEnvironment<'a>>,
    /// The services for components that are built only for validation.
    validation: Option<ValidationServices>,
    pub(super) diagnostics: Diagnostics,
    /// Each node's exports by ID. A node that failed is unknown, which suppresses follow-up errors.
    exports: HashMap<Arc<str>, Value>,
    /// The nodes whose exports may lack targets that are not discovered yet.
    pending_nodes: HashSet<Arc<str>>,
    pub(super) prepared: Vec<PreparedNode>,
    /// Nodes built in an earlier pass, while fetches were outstanding.
    pub(super) ready: Ready,
    /// The fetches that must complete before the graph can be built.
    pub(super) pending_fetches: Vec<PendingFetch>,
    /// The files of the configuration that is being evaluated, without imported modules.
    main_files: Arc<[SourceFile]>,
    /// The number of imported files.
    files: usize,
    /// The imported modules, during validation.
    modules: Vec<(Arc<str>, Arc<CustomComponentCatalogue<'static>>)>,
    /// Whether the node limit has been reported.
    full: bool,
    tenant_roles: TenantRoles,
    input_signals: SignalsById,
}

/// The environment of a graph that will run.
#[derive(Clone, Copy)]
pub(super) struct RuntimeEnvironment<'a> {
    pub(super) running: &'a Nodes,
    pub(super) services: &'a Services,
    pub(super) publisher: &'a ExportPublisher,
    pub(super) metrics: &'a EngineMetrics,
    pub(super) fetched: &'a FetchedById,
    /// The node whose pending change is being applied. `None` in a reload.
    pub(super) waiting: Option<&'a Arc<str>>,
    /// Whether the configuration or a module has changed, and not only a discovered value.
    pub(super) is_configuration_change: bool,
    pub(super) test_mode: Option<&'a TestMode>,
}

/// Services for components that are built but never run.
struct ValidationServices {
    services: Services,
    publisher: ExportPublisher,
}

impl ValidationServices {
    fn new() -> Self {
        // Components that do not run reserve no memory and write no logs.
        let services = Services::new(MemoryBudget::new(0), LogHandle::unstarted());
        let (publisher, _) = ExportPublisher::new(Arc::default());
        Self {
            services,
            publisher,
        }
    }
}

/// New nodes by ID.
pub(super) type Ready = HashMap<Arc<str>, Box<GraphNode>>;

/// A graph node that is ready to start.
pub(super) enum PreparedNode {
    /// Unchanged, although its block may have moved and an import or a data file may have new
    /// content.
    Kept(PlannedNode, Option<Value>),
    /// A component that keeps running with new arguments.
    Updated(PlannedNode, Box<dyn ErasedArguments>, ComponentUpdate),
    /// A new node, or one that replaces a running component.
    New(Box<GraphNode>),
    /// A value without a running component.
    Value(PlannedNode, Value),
}

impl PreparedNode {
    pub(super) fn planned(&self) -> &PlannedNode {
        match self {
            Self::New(node) => &node.planned,
            Self::Kept(planned, _) | Self::Updated(planned, ..) | Self::Value(planned, _) => {
                planned
            }
        }
    }

    /// The node, if it is new.
    pub(super) fn into_new(self) -> Option<Box<GraphNode>> {
        match self {
            Self::New(node) => Some(node),
            Self::Kept(..) | Self::Updated(..) | Self::Value(..) => None,
        }
    }
}

impl<'a> GraphBuilder<'a> {
    pub(super) fn new(
        settings: &'a PlanSettings,
        environment: Option<RuntimeEnvironment<'a>>,
    ) -> Self {
        Self {
            settings,
            validation: environment.is_none().then(ValidationServices::new),
            live: environment,
            diagnostics: Diagnostics::default(),
            exports: HashMap::new(),
            pending_nodes: HashSet::new(),
            prepared: Vec::new(),
            ready: Ready::new(),
            pending_fetches: Vec::new(),
            main_files: Arc::default(),
            files: 0,
            modules: Vec::new(),
            full: false,
            tenant_roles: TenantRoles::new(),
            input_signals: SignalsById::new(),
        }
    }

    /// Evaluates a configuration. File names are paths.
    pub(super) fn root(&mut self, prefix: &str, files: &[SourceFile]) {
        let is_main = prefix.is_empty();
        let _regexes = RegexLoad::begin(is_main && self.live.is_some());
        self.main_files = files.into();
        let mut located = Vec::new();
        for source in files {
            let (file, errors) = if is_main {
                syntax::parse(source)
            } else {
                syntax::parse_module(source)
            };
            self.diagnostics.extend(errors);
            located.extend(collect_blocks(source, file.body, &mut self.diagnostics));
        }

        let directory = files.first().map_or(".", |file| directory_of(file.name()));
        let variables = [(MODULE_PATH.to_owned(), Value::from(directory))];
        let module_scope = ModuleScope {
            id: prefix.into(),
            kind: match prefix {
                "" => ScopeKind::Root,
                _ => ScopeKind::Isolated,
            },
            variables: variables.into_iter().collect(),
            outer: None,
            catalogue: None,
            given: None,
            values: None,
            measured: true,
            depth: 0,
            imports: 0,
        };

        self.build_scope(&module_scope, &located);
        self.check_modules();
        // A handler that failed to build is missing from the graph.
        if !self.diagnostics.has_errors() {
            let nodes: Vec<_> = self.prepared.iter().map(PreparedNode::planned).collect();
            self.diagnostics
                .extend(unsent_tenants(&nodes, &self.tenant_roles));
            self.diagnostics
                .extend(unassigned_tenants(&nodes, &self.tenant_roles));
            self.diagnostics
                .extend(misplaced_temporality_processors(&nodes));
            let connections = Connections::new(&nodes, &self.exports, &self.settings.library);
            self.diagnostics.extend(unsupported_connections(
                &nodes,
                &connections,
                &self.input_signals,
            ));
            self.diagnostics
                .extend(unprotected_overflows(&nodes, &connections));
            let has_log =
                |live: RuntimeEnvironment<'_>| live.services.shared_log().reads_outboxes();
            let inherits_log = !prefix.is_empty() && self.live.is_some_and(has_log);
            self.diagnostics
                .extend(unsupported_trace_logs(&nodes, &connections, inherits_log));
            // Such a configuration is correct, so a running process does not log the hint.
            if self.validation.is_some() {
                self.diagnostics.extend(needless_trace_routing(&nodes));
            }
        }
    }

    /// Evaluates a scope recursively, and returns its custom components.
    fn build_scope<'s>(
        &mut self,
        module_scope: &ModuleScope<'s>,
        blocks: &[LocatedBlock],
    ) -> CustomComponentCatalogue<'s> {
        let ScopePlan {
            nodes,
            mut catalogue,
            names,
        } = ScopePlan::new(
            module_scope,
            blocks,
            &self.main_files,
            self.settings,
            &mut self.diagnostics,
        );

        for node in nodes {
            if self.is_full(&node) {
                return catalogue;
            }
            if self.live.is_none() && !matches!(node.kind, BlockKind::Declare | BlockKind::Unusable)
            {
                node.warn(&mut self.diagnostics);
            }

            let _evaluation = self
                .live
                .map(|environment| environment.metrics.evaluate(&node.id));
            let unset_variables = node.unset_variable_warnings();
            let reported_before = self.diagnostics.len();
            match node.kind {
                BlockKind::Component(definition) => self.component(node, definition),
                BlockKind::Argument(_) => self.argument(node, module_scope),
                BlockKind::Export => self.export(node),
                BlockKind::Instance(_) => self.instance(node, module_scope, &catalogue),
                BlockKind::Foreach => self.foreach(node, module_scope, &catalogue, &names),
                BlockKind::Import(definition) => {
                    self.import(node, definition, module_scope, &mut catalogue)
                }
                BlockKind::Declare | BlockKind::Unusable => {}
            }
            self.record_pending_node();

            // An unset variable is an empty string, so the error that it causes does not name it.
            let mut added = self.diagnostics.iter().skip(reported_before);
            if self.live.is_some() && added.any(|found| found.severity == Severity::Error) {
                self.diagnostics.extend(unset_variables);
            }
        }

        // A module's declarations may be used by its importer.
        if self.live.is_none() && !matches!(module_scope.kind, ScopeKind::Imported { .. }) {
            self.check_unused(&module_scope.id, &catalogue, module_scope.depth);
        }
        catalogue
    }

    /// Whether a node references one whose exports may lack targets.
    fn needs_pending_node(&self, node: &PlannedNode) -> bool {
        node.needs().any(|id| self.pending_nodes.contains(id))
    }

    /// Records whether the exports of the last prepared node may lack targets.
    fn record_pending_node(&mut self) {
        let (Some(prepared), Some(environment)) = (self.prepared.last(), self.live) else {
            return;
        };
        let planned = prepared.planned();
        let has_pending_arguments = self.needs_pending_node(planned);
        let is_pending = match prepared {
            PreparedNode::New(node) => node.is_pending_with(has_pending_arguments),
            PreparedNode::Kept(..) | PreparedNode::Updated(..) => environment
                .running
                .get(&planned.id)
                .is_some_and(|node| node.is_pending_with(has_pending_arguments)),
            PreparedNode::Value(..) => has_pending_arguments,
        };
        if is_pending {
            self.pending_nodes.insert(planned.id.clone());
        }
    }

    /// The names visible to a node's expressions.
    pub(super) fn scope(&self, node: &PlannedNode) -> NodeScope {
        let value = |id: &Arc<str>| self.exports.get(id).cloned().unwrap_or(Value::Unknown);
        let exports = node.references.iter();
        let exports = exports.map(|reference| (reference.name.clone(), value(&reference.id)));
        NodeScope::new(&node.variables, exports)
    }

    /// Adds a node that is only a value.
    fn add_value_node(&mut self, node: PlannedNode, value: Value) {
        self.exports.insert(node.id.clone(), value.clone());
        self.prepared.push(PreparedNode::Value(node, value));
    }

    fn is_full(&mut self, node: &PlannedNode) -> bool {
        if !self.full && self.prepared.len() >= NODES_MAX {
            self.full = true;
            self.diagnostics.push(node.error(format!(
                "the configuration has more than {NODES_MAX} components, arguments and exports"
            )));
        }
        self.full
    }
}

/// The schema of a built-in block, if it has one. `declare` and a `foreach` template have none,
/// because they may contain any component.
pub fn structural(name: &str) -> Option<&'static Schema> {
    match name {
        "argument" => Some(argument::ArgumentBlock::schema()),
        "export" => Some(argument::ExportBlock::schema()),
        "foreach" => Some(foreach::Arguments::schema()),
        _ => None,
    }
}

/// The directory of a path, like Go's `filepath.Dir`.
fn directory_of(path: &str) -> &str {
    match path.rsplit_once('/') {
        Some(("", _)) => "/",
        Some((directory, _)) => directory,
        None => ".",
    }
}
