//! Checks that the listeners of a graph can be bound before it replaces the running one.

use std::{collections::HashSet, sync::Arc};

use syntax::Diagnostics;

use super::{Engine, Nodes};
use crate::{
    boxed,
    graph::{
        builder::{PreparedNode, Ready},
        node::GraphNode,
    },
    net::{ListenAddress, ListenerRegistry, listener::ReservedSockets},
};

/// What a load does if a listener cannot be bound.
#[derive(Clone, Copy, Debug)]
pub enum BindPolicy<'a> {
    /// The load succeeds and the component retries. This suits a start, which has no running
    /// configuration to keep.
    Retry,
    /// The load fails and changes nothing.
    Require {
        /// The addresses of another graph that stops because of this load.
        released: &'a [ListenAddress],
    },
}

impl BindPolicy<'_> {
    /// The policy of an ordinary reload.
    pub const RELOAD: Self = Self::Require { released: &[] };
}

/// How a load changes the listen addresses.
#[derive(Default, PartialEq)]
pub(super) struct ListenerChanges {
    /// The addresses of new and changed components, with their IDs.
    added: Vec<(Arc<str>, ListenAddress)>,
    kept: Vec<ListenAddress>,
    released: Vec<ListenAddress>,
}

impl ListenerChanges {
    /// Returns the default if there is nothing to bind.
    pub(super) fn new(running: &Nodes, prepared: &[PreparedNode], policy: BindPolicy<'_>) -> Self {
        let mut changes = Self::default();
        let BindPolicy::Require { released } = policy else {
            return changes;
        };

        let mut kept_ids = HashSet::new();
        for node in prepared {
            match node {
                PreparedNode::New(node) => {
                    for address in node.listen_addresses() {
                        changes.added.push((node.planned.id.clone(), address));
                    }
                }
                PreparedNode::Kept(planned, _) | PreparedNode::Updated(planned, ..) => {
                    kept_ids.insert(&planned.id);
                }
                PreparedNode::Value(..) => {}
            }
        }
        if changes.added.is_empty() {
            return changes;
        }

        changes.released = released.to_vec();
        for (id, node) in running {
            if kept_ids.contains(id) {
                changes.kept.extend(node.listen_addresses());
            } else {
                changes.released.extend(node.listen_addresses());
            }
        }
        changes
    }

    /// Binds the added addresses. An error points to the block of its component in `nodes`.
    pub(super) async fn reserve(
        &self,
        registry: &ListenerRegistry,
        nodes: &Ready,
    ) -> Result<ReservedSockets, Diagnostics> {
        let mut reserved = ReservedSockets::default();
        let mut errors = Diagnostics::default();
        for (index, (id, address)) in self.added.iter().enumerate() {
            let mut others: Vec<_> = self.added.iter().map(|(_, other)| other.clone()).collect();
            others.swap_remove(index);
            others.extend_from_slice(&self.kept);

            let bound = registry.reserve(address, &others, &self.released, &mut reserved);
            if let Err(error) = bound.await {
                errors.push(nodes[id].planned.error(format!("{id}: {error}")));
            }
        }
        if errors.is_empty() {
            Ok(reserved)
        } else {
            Err(errors)
        }
    }
}

impl Engine {
    /// The listen addresses of all components.
    #[boxed]
    pub async fn listen_addresses(&self) -> Vec<ListenAddress> {
        let state = self.state.lock().await;
        state
            .nodes
            .values()
            .flat_map(GraphNode::listen_addresses)
            .collect()
    }
}
