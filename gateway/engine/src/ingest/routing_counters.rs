//! The metrics of a component that sends data to the cluster nodes that own it.

use prometheus_client::metrics::{counter::Counter, family::Family};

use crate::graph::ComponentContext;

/// Counts the items that belong to other nodes.
#[derive(Clone, Debug)]
pub struct RoutingCounters {
    /// Items that their owners have stored.
    pub forwarded: Counter,
    /// Items that this node has kept instead.
    pub failovers: Counter,
}

impl RoutingCounters {
    /// Returns the counters of a component.
    pub fn new(ctx: &ComponentContext) -> Self {
        let counter = |name, help| {
            let family: Family<[(&'static str, String); 1], Counter> =
                ctx.services().metrics().family(name, help);
            family
                .get_or_create(&[("component_id", ctx.id().to_string())])
                .clone()
        };
        Self {
            forwarded: counter(
                "corten_cluster_forwarded_items",
                "Number of items forwarded to the nodes that own them",
            ),
            failovers: counter(
                "corten_cluster_failover_items",
                "Number of items stored on this node because their owner was unavailable",
            ),
        }
    }
}
