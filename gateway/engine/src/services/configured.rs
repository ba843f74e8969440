//! The IDs in the running configurations, for components that take over the state of removed ones.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use parking_lot::Mutex;

/// The nodes of every graph. A load updates them before it starts or stops any component.
#[derive(Debug, Default)]
pub struct ConfiguredComponents(Mutex<ConfiguredState>);

#[derive(Debug, Default)]
struct ConfiguredState {
    /// The node IDs by the prefix of their graph.
    graphs: HashMap<Arc<str>, HashSet<Arc<str>>>,
    generation: u64,
}

impl ConfiguredComponents {
    /// Replaces the IDs of one graph.
    pub fn replace(&self, graph: &Arc<str>, ids: HashSet<Arc<str>>) {
        let mut state = self.0.lock();
        state.graphs.insert(graph.clone(), ids);
        state.generation += 1;
    }

    /// The number of loads so far.
    pub fn generation(&self) -> u64 {
        self.0.lock().generation
    }

    /// Whether a node has this ID.
    pub fn contains(&self, id: &str) -> bool {
        self.0.lock().graphs.values().any(|ids| ids.contains(id))
    }

    /// Whether a module, a `foreach` or a graph with this ID contains any node.
    pub fn has_children(&self, parent: &str) -> bool {
        let prefix = format!("{parent}/");
        let state = self.0.lock();
        let mut ids = state.graphs.values().flatten();
        ids.any(|id| id.starts_with(prefix.as_str()))
    }
}
