//! Components that have to fetch what they export before there can be a graph.
//!
//! What has to be fetched is only noted here: fetching takes time, and the graph in the making is
//! a picture of one moment. It is made again when all that was noted is there.

use std::{collections::HashMap, sync::Arc};

use syntax::Value;

use super::{Draft, Live, Prepared};
use crate::graph::{
    definition::{Arguments, Instance, Open, Opened},
    node::{Node, Place, Work},
    plan::{Kind, PlannedNode},
};

/// A component that has to fetch something before the graph can be made.
pub(in crate::graph) struct Wanted {
    id: Arc<str>,
    open: Opened,
    place: Place,
    number: u64,
    arguments: Box<dyn Arguments>,
}

/// What came of it.
pub(in crate::graph) struct Fetched {
    place: Place,
    number: u64,
    arguments: Box<dyn Arguments>,
    result: Result<Arc<dyn Instance>, String>,
}

/// What was fetched, by the ids of the components.
pub(in crate::graph) type FetchedById = HashMap<Arc<str>, Fetched>;

impl Wanted {
    /// Fetches it.
    pub(in crate::graph) async fn fetch(self) -> (Arc<str>, Fetched) {
        let fetched = Fetched {
            result: self.open.await,
            place: self.place,
            number: self.number,
            arguments: self.arguments,
        };
        (self.id, fetched)
    }
}

impl Draft<'_> {
    /// The exports of a component that is not there yet, if they have been fetched. If not, that is noted.
    pub(super) fn fetched(
        &mut self,
        live: Live<'_>,
        node: PlannedNode,
        open: Open,
        arguments: Box<dyn Arguments>,
    ) -> Option<Value> {
        if let Some(fetched) = live.fetched.get(&node.id)
            && fetched.arguments.equals(&*arguments)
        {
            return self.opened(node, fetched, arguments);
        }
        let present = live.running.get(&node.id);
        let place = present.and_then(|present| Place::of(present, &node));
        let place = place.unwrap_or_else(|| Place::new(&node, live.services));
        let ctx = place.ctx(&node, live.services, live.publisher);
        self.wanted.push(Wanted {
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
        fetched: &Fetched,
        arguments: Box<dyn Arguments>,
    ) -> Option<Value> {
        let instance = match &fetched.result {
            Ok(instance) => instance.clone(),
            Err(reason) => {
                self.unfetched(&node, reason);
                return None;
            }
        };
        let exports = instance.exports();
        let work = Work {
            arguments,
            instance,
            number: fetched.number,
            port: fetched.place.port.clone(),
            task: None,
        };
        let node = Node::working(node, work, exports.clone(), fetched.place.health.clone());
        self.prepared.push(Prepared::New(Box::new(node)));
        Some(exports)
    }

    /// Says why there is nothing.
    pub(super) fn unfetched(&mut self, node: &PlannedNode, reason: &str) {
        let verb = match node.kind {
            Kind::Import(_) => "import",
            _ => "fetch",
        };
        let message = format!("failed to {verb} {}: {reason}", node.block.id());
        self.diagnostics.push(node.error(message));
    }
}
