//! Reports to the cluster which signals the running components need to route.

use super::{Engine, Nodes};
use crate::graph::{connections::Connections, default_routing::plan_routes};

impl Engine {
    pub(super) fn announce_routes(&self, nodes: &Nodes) {
        let cluster = self.services.cluster();
        if !cluster.is_clustered() {
            return;
        }
        let planned: Vec<_> = nodes.values().map(|node| &node.planned).collect();
        let exports = nodes.iter();
        let exports = exports.map(|(id, node)| (id.clone(), node.exports.clone()));
        let connections = Connections::new(&planned, &exports.collect(), &self.settings.library);
        cluster.announce_routes(&self.prefix, plan_routes(&planned, &connections));
    }
}
