//! This node's part in [default routing](crate::cluster::default_routing).

use std::sync::Arc;

use super::{ClusterNode, NodeState};
use crate::{
    batch::Signal,
    cluster::{DefaultRoute, OwnershipSnapshot, RoutePlan, RouteStatus, routing::RoutingReports},
};

impl ClusterNode {
    /// Replaces the plans of one graph.
    pub(crate) fn announce_routes(&self, graph: &Arc<str>, plans: Vec<RoutePlan>) {
        if let Some(node) = &self.node {
            node.shared.routing.set_plans(graph, plans);
        }
    }

    /// Whether a component without a `clustering` block routes a signal under these owners.
    pub fn default_route(
        &self,
        owners: &OwnershipSnapshot,
        component: &str,
        signal: Signal,
    ) -> DefaultRoute {
        let Some((node, ring)) = self.node.as_ref().zip(owners.ring()) else {
            return DefaultRoute::Off;
        };
        let is_needed = || node.shared.routing.needs_route(component, signal);
        DefaultRoute::in_layout(ring.layout(), component, signal, is_needed)
    }

    /// Whether a receiver's key does not fit this node's report, so that no agreement will follow.
    pub(crate) fn omits_routing_key(&self, component: &str) -> bool {
        let node = self.node.as_ref();
        node.is_some_and(|node| node.shared.routing.omits_key(component))
    }
}

impl NodeState {
    pub(super) fn route_statuses(&self) -> Vec<RouteStatus> {
        let owners = self.owners.borrow().clone();
        let Some(ring) = owners.ring() else {
            return Vec::new();
        };
        let view = self.view();
        let reports = RoutingReports::read(&view);
        let routes = reports.routes();
        let mut plans = self.routing.plans();
        plans.sort_by(|one, other| one.component.cmp(&other.component));
        let status = |plan| routes.status(plan, ring.layout(), &view);
        plans.iter().map(status).collect()
    }
}
