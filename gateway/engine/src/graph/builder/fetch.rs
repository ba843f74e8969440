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
    node::{ComponentSlot, GraphNode, NodeRuntime},
    plan::{BlockKind, PlannedNode},
};

/// A fetch that must complete before the graph can be built.
pub(in crate::graph) struct PendingFetch {
    id: Arc<str>,
    open: Opened,
    place: ComponentSlot,
    number: u64,
    arguments: Box<dyn ErasedArguments>,
}

/// The result of a fetch.
pub(in crate::graph) struct FetchedComponent {
    place: ComponentSlot,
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
            place: self.place,
            number: self.number,
            arguments: self.arguments,
        };
        (self.id, fetched)
    }
}

impl GraphBuilder<'_> {
    /// Returns a new component's exports if they have been fetched, and otherwise records the
    /// fetch.
    pub(super) fn fetched(
        &mut self,
        live: RuntimeEnvironment<'_>,
        node: PlannedNode,
        open: Open,
        arguments: Box<dyn ErasedArguments>,
    ) -> Option<Value> {
        if let Some(fetched) = live.fetched.get(&node.id)
            && fetched.arguments.equals(&*arguments)
        {
            return self.opened(node, fetched, arguments);
        }
        let present = live.running.get(&node.id);
        let place = present.and_then(|present| ComponentSlot::of(present, &node));
        let place = place.unwrap_or_else(|| ComponentSlot::new(&node, live.services));
        let ctx = place.ctx(&node, live.services, live.publisher);
        self.wanted.push(PendingFetch {
            id: node.id,
            number: ctx.publisher.instance(),
            open: open(&*arguments, ctx),
            place,
            arguments,
        });
        None
    }

    fn opened(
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
        let work = NodeRuntime {
            arguments,
            instance,
            number: fetched.number,
            port: fetched.place.port.clone(),
            task: None,
        };
        let node = GraphNode::working(node, work, exports.clone(), fetched.place.health.clone());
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
