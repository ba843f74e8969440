//! Components that must fetch their exports before the graph can be built.
//!
//! A build pass is synchronous, so it only records what to fetch. The graph is built again once the
//! fetches have completed.

use std::{collections::HashMap, sync::Arc};

use syntax::Value;

use super::{GraphBuilder, PreparedNode, RuntimeEnvironment};
use crate::graph::{
    ComponentError,
    definition::{ComponentInstance, ErasedArguments, Open, Opened},
    metrics::EvaluationTimer,
    node::{ComponentSlot, GraphNode, NodeRuntime},
    plan::{BlockKind, PlannedNode},
};

/// A fetch that must complete before the graph can be built.
pub(in crate::graph) struct PendingFetch {
    id: Arc<str>,
    open: Opened,
    /// The fetch is part of the evaluation, and usually its slowest part.
    timer: EvaluationTimer,
    slot: ComponentSlot,
    number: u64,
    arguments: Box<dyn ErasedArguments>,
}

/// The result of a fetch.
pub(in crate::graph) struct FetchedComponent {
    slot: ComponentSlot,
    number: u64,
    arguments: Box<dyn ErasedArguments>,
    result: Result<Arc<dyn ComponentInstance>, ComponentError>,
}

/// Fetch results by component ID.
pub(in crate::graph) type FetchedById = HashMap<Arc<str>, FetchedComponent>;

impl PendingFetch {
    pub(in crate::graph) async fn fetch(self) -> (Arc<str>, FetchedComponent) {
        let fetched = FetchedComponent {
            result: self.open.await,
            slot: self.slot,
            number: self.number,
            arguments: self.arguments,
        };
        drop(self.timer);
        (self.id, fetched)
    }
}

impl GraphBuilder<'_> {
    /// Returns a new component's exports if they have been fetched, and otherwise records the
    /// fetch.
    pub(super) fn fetch_component(
        &mut self,
        environment: RuntimeEnvironment<'_>,
        node: PlannedNode,
        open: Open,
        arguments: Box<dyn ErasedArguments>,
    ) -> Option<Value> {
        if let Some(fetched) = environment.fetched.get(&node.id)
            && fetched.arguments.equals(&*arguments)
        {
            return self.add_fetched(node, fetched, arguments);
        }

        let existing = environment.running.get(&node.id);
        let slot = existing.and_then(|existing| ComponentSlot::reuse_from(existing, &node));
        let slot = slot.unwrap_or_else(|| ComponentSlot::new(&node, environment.services));
        let ctx = slot.ctx(&node, environment.services, environment.publisher);
        self.pending_fetches.push(PendingFetch {
            timer: environment.metrics.evaluate(&node.id),
            id: node.id,
            number: ctx.publisher.instance(),
            open: open(&*arguments, ctx),
            slot,
            arguments,
        });
        None
    }

    fn add_fetched(
        &mut self,
        node: PlannedNode,
        fetched: &FetchedComponent,
        arguments: Box<dyn ErasedArguments>,
    ) -> Option<Value> {
        let instance = match &fetched.result {
            Ok(instance) => instance.clone(),
            Err(error) => {
                self.report_fetch_error(&node, error);
                return None;
            }
        };

        let exports = instance.exports();
        let runtime = NodeRuntime {
            arguments,
            instance,
            number: fetched.number,
            port: fetched.slot.port.clone(),
            gate: None,
            task: None,
        };
        let node = GraphNode::working(node, runtime, exports.clone(), fetched.slot.health.clone());
        self.prepared.push(PreparedNode::New(Box::new(node)));
        Some(exports)
    }

    /// Reports a failed fetch.
    pub(super) fn report_fetch_error(&mut self, node: &PlannedNode, error: &ComponentError) {
        let verb = match node.kind {
            BlockKind::Import(_) => "import",
            _ => "fetch",
        };
        let message = format!("failed to {verb} {}: {error}", node.block.id());
        self.diagnostics.push(node.error(message));
    }
}
