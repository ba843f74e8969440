//! The details of one node for the API: arguments, exports and health.

use serde_json::{Value as Json, json};
use syntax::{Diagnostics, Evaluator, Value, status};

use super::{
    Engine, NodeView, Nodes, follow::expression_scope, secret_exports::exports_for_display,
};
use crate::{
    boxed,
    graph::{Health, node::GraphNode, plan::BlockKind},
};

/// The details of a node, in the format of Alloy's web API and without secrets.
#[derive(Clone, Debug)]
pub struct NodeDetail {
    /// The summary shown in lists.
    pub view: NodeView,
    /// The evaluated arguments.
    pub arguments: Json,
    /// The current exports.
    pub exports: Json,
    /// The component's debug information.
    pub debug_info: Json,
    /// The health history, newest first.
    pub healths: Vec<Health>,
}

impl Engine {
    /// Returns the details of a node. Its arguments are evaluated again, so that their values need
    /// not be retained.
    #[boxed]
    pub async fn detail(&self, id: &str) -> Option<NodeDetail> {
        let views = self.view().await;
        let view = views.into_iter().find(|view| *view.id == *id)?;
        let state = self.state.lock().await;
        let node = state.nodes.get(id)?;
        let planned = &node.planned;

        let scope = expression_scope(&state.nodes, &planned.variables, &planned.references);
        let library = &self.settings.library;
        let body = &planned.block.body;
        let arguments = match &planned.kind {
            BlockKind::Component(definition) | BlockKind::Import(definition) => {
                let evaluator = Evaluator::new(&planned.source, &scope, library);
                status::body_to_json(body, (definition.arguments)(), &evaluator)
            }
            BlockKind::Foreach => status::object_to_json(&planned.listed(&scope, library)),
            _ => {
                let mut ignored = Diagnostics::default();
                let values = planned.attributes(body, &scope, library, &mut ignored);
                status::object_to_json(&values)
            }
        };

        Some(NodeDetail {
            view,
            arguments,
            exports: visible_exports(&state.nodes, node),
            debug_info: match &node.work {
                Some(runtime) => status::blocks_to_json(&runtime.instance.debug_info()),
                None => json!([]),
            },
            healths: node.health.changes(),
        })
    }
}

/// A node's exports. The value of a `foreach` or an import is internal and not shown.
fn visible_exports(nodes: &Nodes, node: &GraphNode) -> Json {
    match (&node.planned.kind, &exports_for_display(nodes, node)) {
        (BlockKind::Foreach | BlockKind::Import(_), _) => json!([]),
        (_, Value::Object(exports)) => status::object_to_json(exports),
        _ => json!([]),
    }
}
