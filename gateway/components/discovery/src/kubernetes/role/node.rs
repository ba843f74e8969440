//! The `node` role: one target per node, at the kubelet's port.

use std::collections::BTreeMap;

use engine::discovery::{Target, join_host_port, sanitize};
use k8s_openapi::api::core::v1::Node;
use kubernetes::labels::{TargetLabelBuilder, name, text};

/// Address types in order of preference.
const BEST_FIRST: [&str; 6] = [
    "InternalIP",
    "InternalDNS",
    "ExternalIP",
    "ExternalDNS",
    "LegacyHostIP",
    "Hostname",
];

/// Converts a node to a target. Returns `None` if it has no address.
pub(super) fn to_target(node: &Node) -> Option<Target> {
    let status = node.status.as_ref()?;
    let mut addresses = BTreeMap::new();
    for address in status.addresses.iter().flatten() {
        // The first address of each type wins.
        addresses
            .entry(address.type_.as_str())
            .or_insert(address.address.as_str());
    }
    let best = BEST_FIRST.iter().find_map(|kind| addresses.get(kind))?;
    let daemons = status.daemon_endpoints.as_ref();
    let kubelet = daemons.and_then(|daemons| daemons.kubelet_endpoint.as_ref());
    let port = kubelet.map_or(0, |kubelet| kubelet.port);

    let mut labels = TargetLabelBuilder::default();
    let provider = node.spec.as_ref().map(|spec| text(&spec.provider_id));
    labels.set("node_provider_id", provider.unwrap_or_default());
    for condition in status.conditions.iter().flatten() {
        let kind = sanitize(&condition.type_.to_lowercase());
        let name = format!("node_condition_{kind}");
        labels.set(&name, condition.status.to_lowercase());
    }
    labels.set_object("node", &node.metadata);
    labels.set_address(join_host_port(best, port));
    labels.set_plain("instance", name(&node.metadata));
    for (kind, address) in &addresses {
        labels.set(&format!("node_address_{}", sanitize(kind)), *address);
    }
    Some(labels.into_target())
}
