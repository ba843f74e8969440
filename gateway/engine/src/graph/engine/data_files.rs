//! Decides when new content of a `local.file` or `remote.*` component counts as a reload.
//!
//! One edit of such a file can remove a log target together with the stages that mask it. The
//! target's reader must then stop as in a reload, instead of reading on as after discovery.

use std::collections::{HashMap, HashSet};

use super::Nodes;
use crate::graph::{
    DataRole, Definition,
    builder::PreparedNode,
    plan::{BlockKind, PlannedNode},
    supply::{scopes_of, supplier_ids},
};

/// Whether new exports of `id` could reach both a log reader and a processor. They must then be
/// applied in a graph change, which is atomic and shows what they alter.
pub(super) fn may_act_as_reload(nodes: &Nodes, id: &str) -> bool {
    if !is_data_file(nodes, id) {
        return false;
    }

    // A `foreach` follows its items, so one pass in dependency order is not enough.
    let mut changed = HashSet::from([id]);
    let (mut has_reader, mut has_processor) = (false, false);
    loop {
        let known = changed.len();
        for node in nodes.values().map(|node| &node.planned) {
            let is_changed_foreach = |scope: &str| {
                changed.contains(scope) && matches!(nodes[scope].planned.kind, BlockKind::Foreach)
            };
            if !node.needs().any(|need| changed.contains(&**need))
                && !scopes_of(&node.id).any(is_changed_foreach)
            {
                continue;
            }
            has_reader |= node.reader_kind().is_some();
            has_processor |= is_processor(node);
            // An input stays the same when its component gets new arguments.
            if data_role(node).is_none() {
                changed.insert(&*node.id);
            }
        }
        if changed.len() == known {
            return has_reader && has_processor;
        }
    }
}

/// Whether the pending change of `id` alters both a log reader and the arguments of a processor, or
/// a module.
pub(super) fn acts_as_reload(nodes: &Nodes, prepared: &[PreparedNode], id: &str) -> bool {
    if !is_data_file(nodes, id) {
        return false;
    }
    let by_id: HashMap<&str, &PreparedNode> = prepared
        .iter()
        .map(|node| (&*node.planned().id, node))
        .collect();
    let is_kept = |id: &str| matches!(by_id.get(id), Some(PreparedNode::Kept(..)));

    let changed = prepared.iter().map(PreparedNode::planned);
    let changed = changed.filter(|node| !is_kept(&node.id) && nodes.contains_key(&node.id));
    let changed: Vec<&PlannedNode> = changed.collect();
    let is_import = |node: &&PlannedNode| matches!(node.kind, BlockKind::Import(_));
    if changed.iter().any(is_import) {
        return true;
    }
    if !changed.into_iter().any(is_processor) {
        return false;
    }

    let running = nodes.values().map(|node| &node.planned);
    let all = running.chain(prepared.iter().map(PreparedNode::planned));
    let mut readers = all.filter(|node| node.reader_kind().is_some());
    readers.any(|reader| {
        !is_kept(&reader.id) || !supplier_ids(nodes, reader).iter().all(|id| is_kept(id))
    })
}

/// Whether it is a component that exports content, rather than targets or an input.
fn is_data_file(nodes: &Nodes, id: &str) -> bool {
    let Some(BlockKind::Component(definition)) = nodes.get(id).map(|node| &node.planned.kind)
    else {
        return false;
    };
    !definition.is_source() && !definition.exports_targets() && definition.data_role().is_none()
}

fn is_processor(node: &PlannedNode) -> bool {
    data_role(node).is_some_and(|role| role != DataRole::Exporter)
}

fn data_role(node: &PlannedNode) -> Option<DataRole> {
    node.definition().and_then(Definition::data_role)
}
