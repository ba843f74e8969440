//! Evaluates components and configuration blocks, and builds those that are new or changed.

use syntax::{Diagnostics, Span, Value};

use super::{GraphBuilder, PreparedNode, RuntimeEnvironment};
use crate::graph::{
    Definition,
    definition::ErasedArguments,
    node::{ComponentSlot, EvaluatedBlock, GraphNode, NodeChange, NodeRuntime},
    plan::PlannedNode,
};

impl GraphBuilder<'_> {
    /// Evaluates a component. Keeps the running instance if its arguments are unchanged or it
    /// accepts them as an update, and otherwise builds a new one.
    pub(super) fn component(&mut self, node: PlannedNode, definition: &'static Definition) {
        let scope = self.scope(&node);
        let library = &self.settings.library;
        let EvaluatedBlock { arguments, files } =
            node.evaluate(definition, &scope, library, &mut self.diagnostics);
        if let Some(arguments) = &arguments {
            self.tenant_roles
                .insert(node.id.clone(), arguments.tenant_role());
            self.input_signals
                .insert(node.id.clone(), arguments.input_signals());
        }

        let Some(environment) = self.live else {
            return self.validate_component(node, definition, arguments.as_deref(), &files);
        };
        let Some(arguments) = arguments else {
            return self.substitute(environment, node, definition);
        };

        let existing = environment.running.get(&node.id);
        let is_discovery_pending = self.needs_pending_node(&node);
        if let Some(existing) = existing {
            let change = existing.prepare_change(&node, &*arguments, is_discovery_pending);
            match change {
                Ok(NodeChange::Keep) => {
                    // A reload may be what a data file's rejected content needs.
                    let is_due = environment.waiting.is_none_or(|id| *id == node.id);
                    let content = existing.candidate.clone().filter(|_| is_due);
                    let exports = content.as_ref().unwrap_or(&existing.exports);
                    self.exports.insert(node.id.clone(), exports.clone());
                    return self.prepared.push(PreparedNode::Kept(node, content));
                }
                Ok(NodeChange::Update(mut update)) => {
                    if environment.is_configuration_change {
                        update = update.into_configuration_change();
                    }
                    let exports = update.exports.as_ref().unwrap_or(&existing.exports);
                    self.exports.insert(node.id.clone(), exports.clone());
                    return self
                        .prepared
                        .push(PreparedNode::Updated(node, arguments, update));
                }
                Ok(NodeChange::Replace) => {}
                Err(diagnostic) => return self.diagnostics.push(diagnostic),
            }
        }

        if !environment.may_fetch(definition.name) && definition.open.is_some() {
            return self.use_test_exports(environment, node);
        }
        if let Some(open) = definition.open {
            let id = node.id.clone();
            let exports = self.fetch_component(environment, node, open, arguments);
            self.exports.extend(exports.map(|exports| (id, exports)));
            return;
        }

        if let Some(mut ready) = self.ready.remove(&node.id)
            && ready.is_equivalent_to(&node, &*arguments)
            && ready.has_pending_arguments == is_discovery_pending
        {
            self.exports.insert(node.id.clone(), ready.exports.clone());
            ready.planned = node;
            return self.prepared.push(PreparedNode::New(ready));
        }

        let slot = existing.and_then(|existing| ComponentSlot::reuse_from(existing, &node));
        let slot = slot.unwrap_or_else(|| ComponentSlot::new(&node, environment.services));
        let RuntimeEnvironment { publisher, .. } = environment;
        let mut ctx = slot.ctx(&node, environment.services, publisher);
        ctx.was_discovery_pending = is_discovery_pending;
        let instance_id = ctx.publisher.instance();
        let gate = definition.reader.map(|_| ctx.gate.clone());
        // Never replace a working instance with a placeholder.
        let may_wait = definition.is_deferrable && existing.is_none_or(GraphNode::is_deferred);
        let instance = match node.build(&*arguments, ctx.clone()) {
            Ok(instance) => instance,
            Err(_) if environment.may_lack(definition.name, &node, &files) => {
                return self.substitute(environment, node, definition);
            }
            Err(_) if may_wait && node.lacks_files(&files, &mut Diagnostics::default()) => {
                arguments.defer(ctx)
            }
            Err(diagnostic) => return self.diagnostics.push(diagnostic),
        };

        let mut exports: Value = instance.exports();
        if let Some(test_mode) = environment.test_mode {
            exports = test_mode.exports(&node.id, exports);
        }
        self.exports.insert(node.id.clone(), exports.clone());

        let runtime = NodeRuntime {
            arguments,
            instance,
            number: instance_id,
            port: slot.port,
            gate,
            task: None,
        };
        let mut node = GraphNode::working(node, runtime, exports, slot.health);
        node.has_pending_arguments = is_discovery_pending;
        self.prepared.push(PreparedNode::New(Box::new(node)));
    }

    /// Builds a component for validation and drops it. If it needs a file that is missing on this
    /// host, it is not built, and only the types of its exports are known.
    fn validate_component(
        &mut self,
        node: PlannedNode,
        definition: &'static Definition,
        arguments: Option<&dyn ErasedArguments>,
        files: &[(Span, String)],
    ) {
        let lacks_files = node.lacks_files(files, &mut self.diagnostics);
        let mut exports = definition.unknown_exports();

        if let (Some(arguments), Some(validation)) =
            (arguments.filter(|_| !lacks_files), &self.validation)
        {
            let slot = ComponentSlot::new(&node, &validation.services);
            let ctx = slot.ctx(&node, &validation.services, &validation.publisher);
            match node.build(arguments, ctx) {
                // Fetched exports are unknown during validation.
                Ok(_) if definition.open.is_some() => {}
                Ok(instance) => exports = instance.exports(),
                Err(diagnostic) => self.diagnostics.push(diagnostic),
            }
        }
        self.add_value_node(node, exports);
    }
}
