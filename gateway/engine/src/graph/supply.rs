//! The components that supply a log reader's targets.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Weak},
};

use super::{
    Definition,
    definition::ComponentInstance,
    engine::Nodes,
    module::parent,
    node::GraphNode,
    plan::{BlockKind, PlannedNode},
};
use crate::discovery::Target;

/// The suppliers that a reader or another supplier references, also through modules.
#[derive(Clone, Debug, Default)]
pub struct TargetSupply(Vec<Arc<TargetSupplier>>);

#[derive(Debug)]
struct TargetSupplier {
    instance: Weak<dyn ComponentInstance>,
    inputs: TargetSupply,
}

impl TargetSupply {
    pub(super) fn new(nodes: &Nodes, user: &PlannedNode) -> Self {
        Self::with_shared(nodes, user, &mut HashMap::new())
    }

    fn with_shared<'a>(
        nodes: &'a Nodes,
        user: &'a PlannedNode,
        built: &mut HashMap<&'a str, Arc<TargetSupplier>>,
    ) -> Self {
        let mut suppliers = Vec::new();
        for node in find_suppliers(nodes, user, false) {
            let id = &*node.planned.id;
            if let Some(work) = node.work.as_ref().filter(|_| !built.contains_key(id)) {
                let supplier = TargetSupplier {
                    instance: Arc::downgrade(&work.instance),
                    inputs: Self::with_shared(nodes, &node.planned, built),
                };
                built.insert(id, Arc::new(supplier));
            }
            suppliers.extend(built.get(id).cloned());
        }
        Self(suppliers)
    }

    /// The targets that the reader would get for these files if they existed. May block.
    pub fn targets_of_paths(&self, paths: &[String]) -> Vec<Target> {
        let mut targets = Vec::new();
        for supplier in &self.0 {
            if let Some(instance) = supplier.instance.upgrade() {
                let inputs = supplier.inputs.targets_of_paths(paths);
                targets.extend(instance.targets_of_paths(paths, &inputs));
            }
        }
        targets
    }
}

/// The IDs of all components whose targets can reach `user`.
pub(super) fn supplier_ids(nodes: &Nodes, user: &PlannedNode) -> BTreeSet<Arc<str>> {
    let suppliers = find_suppliers(nodes, user, true).into_iter();
    suppliers.map(|node| node.planned.id.clone()).collect()
}

/// Follows references up to the nearest suppliers, or beyond them if `is_transitive`.
fn find_suppliers<'a>(
    nodes: &'a Nodes,
    user: &'a PlannedNode,
    is_transitive: bool,
) -> Vec<&'a GraphNode> {
    let mut suppliers = Vec::new();
    let mut visited = BTreeSet::new();
    let mut pending: Vec<&Arc<str>> = user.needs().collect();
    if is_transitive {
        // The variable of a `foreach` is not a reference, but carries the targets of its collection.
        let scopes = scopes_of(&user.id).filter_map(|scope| nodes.get(scope));
        let foreaches = scopes.filter(|node| matches!(node.planned.kind, BlockKind::Foreach));
        pending.extend(foreaches.flat_map(|node| node.planned.needs()));
    }
    while let Some(id) = pending.pop() {
        let Some(node) = nodes.get(id).filter(|_| visited.insert(id)) else {
            continue;
        };
        let definition = node.planned.definition();
        let is_supplier = definition.is_some_and(Definition::exports_targets);
        if is_supplier {
            suppliers.push(node);
        }
        if definition.is_none() || is_supplier && is_transitive {
            pending.extend(node.planned.needs());
        }
    }
    suppliers
}

/// The IDs of the scopes around a node, innermost first.
pub(super) fn scopes_of(id: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(parent(id)), |scope| Some(parent(scope)))
        .take_while(|scope| !scope.is_empty())
}
