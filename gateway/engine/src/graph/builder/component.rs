//! Evaluates components and configuration blocks, and builds those that are new or changed.

use syntax::{Diagnostics, Span, Value};

use super::{GraphBuilder, PreparedNode, RuntimeEnvironment};
use crate::graph::{
    Definition,
    definition::ErasedArguments,
    node::{ComponentSlot, EvaluatedBlock, GraphNode, NodeRuntime},
    plan::PlannedNode,
};

impl GraphBuilder<'_> {
    /// Evaluates a component. Keeps the running instance if its arguments are unchanged, and
    /// otherwise builds a new one.
    pub(super) fn component(&mut self, node: PlannedNode, definition: &'static Definition) {
        let scope = self.scope(&node);
        let library = &self.rules.library;
        let EvaluatedBlock { arguments, files } =
            node.evaluate(definition, &scope, library, &mut self.diagnostics);
        if let Some(arguments) = &arguments {
            self.tenant_roles
                .insert(node.id.clone(), arguments.tenant_role());
        }
        let Some(live) = self.live else {
            return self.validate_component(node, definition, arguments.as_deref(), &files);
        };
        let Some(arguments) = arguments else {
            return self.substitute(live, node, definition);
        };
        let present = live.running.get(&node.id);
        if let Some(present) = present.filter(|present| present.would_be(&node, &*arguments)) {
            let exports = present.exports.clone();
            self.exports.insert(node.id.clone(), exports);
            return self.prepared.push(PreparedNode::Kept(node, None));
        }
        if !live.may_fetch(definition.name) && definition.open.is_some() {
            return self.given(live, node);
        }
        if let Some(open) = definition.open {
            let id = node.id.clone();
            let exports = self.fetched(live, node, open, arguments);
            self.exports.extend(exports.map(|exports| (id, exports)));
            return;
        }
        if let Some(mut ready) = self.ready.remove(&node.id)
            && ready.would_be(&node, &*arguments)
        {
            self.exports.insert(node.id.clone(), ready.exports.clone());
            ready.planned = node;
            return self.prepared.push(PreparedNode::New(ready));
        }
        let place = present.and_then(|present| ComponentSlot::of(present, &node));
        let place = place.unwrap_or_else(|| ComponentSlot::new(&node, live.services));
        let RuntimeEnvironment { publisher, .. } = live;
        let ctx = place.ctx(&node, live.services, publisher);
        let number = ctx.publisher.instance();
        // Never replace a working instance with a placeholder.
        let may_wait = definition.is_patient && present.is_none_or(GraphNode::is_late);
        let instance = match node.build(&*arguments, ctx.clone()) {
            Ok(instance) => instance,
            Err(_) if live.may_lack(definition.name, &node, &files) => {
                return self.substitute(live, node, definition);
            }
            Err(_) if may_wait && node.lacks_files(&files, &mut Diagnostics::default()) => {
                arguments.late(ctx)
            }
            Err(diagnostic) => return self.diagnostics.push(diagnostic),
        };
        let mut exports: Value = instance.exports();
        if let Some(test_mode) = live.test_mode {
            exports = test_mode.exports(&node.id, exports);
        }
        self.exports.insert(node.id.clone(), exports.clone());
        let work = NodeRuntime {
            arguments,
            instance,
            number,
            port: place.port,
            task: None,
        };
        let node = GraphNode::working(node, work, exports, place.health);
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
            let place = ComponentSlot::new(&node, &validation.services);
            let ctx = place.ctx(&node, &validation.services, &validation.publisher);
            match node.build(arguments, ctx) {
                // Fetched exports are unknown during validation.
                Ok(_) if definition.open.is_some() => {}
                Ok(instance) => exports = instance.exports(),
                Err(diagnostic) => self.diagnostics.push(diagnostic),
            }
        }
        self.offer(node, exports);
    }
}
