//! Propagates changed exports to their dependents.

use std::{collections::HashSet, sync::Arc};

use syntax::{Diagnostics, Object, Value};

use super::{Engine, Nodes, data_files::may_act_as_reload, revisions::has_full_revisions};
use crate::boxed;
use crate::graph::{
    Definition, Health,
    builder::exports_of,
    export::PublishedExports,
    node::{ComponentSlot, GraphNode, NodeChange},
    plan::{BlockKind, NodeReference},
    scope::NodeScope,
};

impl Engine {
    /// Propagates changed exports for the lifetime of the engine.
    #[boxed]
    pub async fn follow(&self) {
        tokio::join!(self.follow_exports(), self.follow_changes());
    }

    async fn follow_exports(&self) {
        let mut published = self.published.lock().await;
        while let Some(published) = published.recv().await {
            self.apply_exports(published).await;
        }
    }

    async fn apply_exports(&self, published: PublishedExports) {
        let nodes = &mut self.state.lock().await.nodes;
        let is_withdrawn = published.is_withdrawn();
        let PublishedExports {
            id,
            instance,
            exports,
            is_pending,
            at: published_at,
            ..
        } = published;
        self.metrics.waited(published_at);

        let is_reconfiguring = may_act_as_reload(nodes, &id);
        let Some(node) = nodes.get_mut(&id) else {
            return;
        };
        let instance_id = node.work.as_ref().map(|runtime| runtime.number);
        if instance_id != Some(instance) || is_withdrawn {
            return;
        }

        node.has_outdated_exports = false;
        if is_reconfiguring
            || node.candidate.is_some()
            || matches!(node.planned.kind, BlockKind::Import(_))
        {
            self.stage_content(node, exports);
        } else if node.exports != exports || node.has_pending_exports != is_pending {
            node.has_pending_exports = is_pending;
            node.exports = exports;
            self.reevaluate(nodes, &id);
        }
    }

    /// Records the new content of an import or a data file as a pending change.
    fn stage_content(&self, node: &mut GraphNode, content: Value) {
        if node.exports == content {
            // The content has changed back.
            node.candidate = None;
            node.health.evaluated(Health::healthy("content updated"));
        } else {
            node.candidate = Some(content);
            self.changed.notify_one();
        }
    }

    /// Re-evaluates all dependents of a node in dependency order.
    fn reevaluate(&self, nodes: &mut Nodes, changed: &Arc<str>) {
        let _evaluating = self.metrics.evaluating();
        let mut dirty = HashSet::from([changed.clone()]);
        let mut may_change_routes = false;
        let mut has_new_consumer = false;
        let instance = |node: &GraphNode| node.work.as_ref().map(|runtime| runtime.number);
        for index in 0..nodes.len() {
            let planned = &nodes[index].planned;
            if !planned.needs().any(|id| dirty.contains(id)) {
                continue;
            }
            let has_pending_arguments = planned.needs_pending_node(nodes);
            let was_pending = nodes[index].is_pending();
            may_change_routes |=
                nodes[index].takes_data() || !nodes[index].listen_addresses().is_empty();
            let previous = instance(&nodes[index]);
            match self.evaluate(nodes, index) {
                Ok(has_new_exports) => {
                    let node = &mut nodes[index];
                    has_new_consumer |= instance(node) != previous && node.takes_data();
                    node.has_pending_arguments = has_pending_arguments;
                    if has_new_exports || node.is_pending() != was_pending {
                        dirty.insert(node.planned.id.clone());
                    }
                }
                Err(reason) => {
                    let node = &nodes[index];
                    tracing::error!(component = %node.planned.id, "failed to evaluate the \
                        component's arguments: {reason}");
                    node.health.evaluated(Health::unhealthy(reason));
                }
            }
        }
        // Routes depend on the settings of discovery components, but not on their targets.
        let definition = nodes
            .get(changed)
            .and_then(|node| node.planned.definition());
        may_change_routes &= !definition.is_some_and(|it| it.exports_targets());
        if may_change_routes || has_new_consumer {
            self.refresh_revisions(nodes);
        }
        if may_change_routes {
            self.announce_routes(nodes);
        }
    }

    /// Re-evaluates one node, and returns whether its exports changed.
    fn evaluate(&self, nodes: &mut Nodes, index: usize) -> Result<bool, String> {
        let planned = &nodes[index].planned;
        let _evaluation = self.metrics.evaluate(&planned.id);
        let scope = expression_scope(nodes, &planned.variables, &planned.references);
        let mut diagnostics = Diagnostics::default();
        let library = &self.settings.library;

        let value = match &planned.kind {
            BlockKind::Component(definition) if definition.open.is_none() => {
                return self.evaluate_component(nodes, index, definition, &scope);
            }
            BlockKind::Argument(instance_arguments) => {
                let caller_scope = match instance_arguments {
                    Some(instance_arguments) => expression_scope(
                        nodes,
                        &instance_arguments.variables,
                        &instance_arguments.references,
                    ),
                    None => NodeScope::default(),
                };
                let value = planned.argument(&caller_scope, &scope, library, &mut diagnostics);
                value.map(|value| Value::object([("value", value)]))
            }
            BlockKind::Export => planned.exported(&scope, library, &mut diagnostics),
            BlockKind::Instance(exports) => Some(exports_of(exports, |id| {
                nodes.get(id).map(|node| node.exports.clone())
            })),
            BlockKind::Foreach => {
                let values = Value::Object(planned.listed(&scope, library));
                let ends_retention =
                    planned.retained.is_some() && !planned.needs_pending_node(nodes);
                let node = &mut nodes[index];
                let differs = node.exports != values || ends_retention;
                return Ok(self.record_change(node, differs));
            }
            BlockKind::Import(definition) | BlockKind::Component(definition) => {
                let evaluated = planned.evaluate(definition, &scope, library, &mut diagnostics);
                let Some(arguments) = evaluated.arguments else {
                    return Err(render_redacted(&diagnostics));
                };
                let node = &mut nodes[index];
                let differs = !node.is_equivalent_to(&node.planned, &*arguments);
                return Ok(self.record_change(node, differs));
            }
            BlockKind::Declare | BlockKind::Unusable => return Ok(false),
        };

        let Some(value) = value.filter(|_| !diagnostics.has_errors()) else {
            return Err(render_redacted(&diagnostics));
        };

        let node = &mut nodes[index];
        node.health
            .evaluated(Health::healthy("component evaluated"));
        let changed = node.exports != value;
        node.exports = value;
        Ok(changed)
    }

    /// Records whether a node needs a graph change. Its value is unaffected.
    fn record_change(&self, node: &mut GraphNode, differs: bool) -> bool {
        node.stale = differs;
        if differs {
            self.changed.notify_one();
        } else {
            node.health
                .evaluated(Health::healthy("component evaluated"));
        }
        false
    }

    /// Re-evaluates a component, and updates or replaces it if its arguments changed.
    fn evaluate_component(
        &self,
        nodes: &mut Nodes,
        index: usize,
        definition: &Definition,
        scope: &NodeScope,
    ) -> Result<bool, String> {
        let is_discovery_pending = nodes[index].planned.needs_pending_node(nodes);
        let is_limited = nodes[index].takes_data() && has_full_revisions(nodes);
        let node = &mut nodes[index];
        let planned = &node.planned;
        let mut diagnostics = Diagnostics::default();
        let library = &self.settings.library;
        let evaluated = planned.evaluate(definition, scope, library, &mut diagnostics);
        let arguments = evaluated.arguments;
        let Some(arguments) = arguments.filter(|_| !diagnostics.has_errors()) else {
            return Err(render_redacted(&diagnostics));
        };

        let change = node.prepare_change(planned, &*arguments, is_discovery_pending);
        match change.map_err(|diagnostic| diagnostic.message)? {
            NodeChange::Keep => return Ok(self.record_change(node, false)),
            NodeChange::Update(update) => return Ok(node.apply_update(arguments, update)),
            // Only a graph change can be refused, and is retried.
            NodeChange::Replace if is_limited => return Ok(self.record_change(node, true)),
            NodeChange::Replace => {}
        }

        let Some(slot) = ComponentSlot::reuse_from(node, planned) else {
            return Ok(false);
        };
        let mut ctx = slot.ctx(planned, &self.services, &self.publisher);
        ctx.was_discovery_pending = is_discovery_pending;
        let instance_id = ctx.publisher.instance();
        let gate = ctx.gate.clone();
        let instance = match planned.build(&*arguments, ctx.clone()) {
            Ok(instance) => instance,
            // It must start with the latest arguments once its files exist.
            Err(_) if node.is_deferred() => arguments.defer(ctx),
            Err(diagnostic) => return Err(diagnostic.message),
        };

        // A graph change binds the new address before it stops the running listener.
        if instance.listen_addresses() != node.listen_addresses() {
            return Ok(self.record_change(node, true));
        }
        node.stale = false;
        node.candidate = None;

        node.has_pending_exports = instance.has_pending_exports();
        let exports = instance.exports();
        let changed = node.exports != exports;
        node.exports = exports;

        let predecessor = node.take_task();
        if let Some(runtime) = &mut node.work {
            runtime.arguments = arguments;
            runtime.instance = instance;
            runtime.number = instance_id;
            if let (Some(previous), Some(kind)) = (&mut runtime.gate, definition.reader) {
                gate.succeed(previous, kind);
                *previous = gate;
            }
            runtime.instance.install();
        }
        node.start(predecessor, self.stop_deadline);

        let id = &node.planned.id;
        tracing::info!(component = %id, "component updated after a referenced value changed");
        Ok(changed)
    }
}

/// The scope for expressions over the running nodes.
pub(in crate::graph) fn expression_scope(
    nodes: &Nodes,
    variables: &Object,
    references: &[NodeReference],
) -> NodeScope {
    let exports = references.iter().filter_map(|reference| {
        let node = nodes.get(&reference.id)?;
        Some((reference.name.clone(), node.exports.clone()))
    });
    NodeScope::new(variables, exports)
}

/// The result becomes a health message, which is logged and shown in the web UI.
fn render_redacted(diagnostics: &Diagnostics) -> String {
    crate::telemetry::redact::diagnostics(diagnostics, |_| Vec::new())
}
