//! The `endpoints` role: one target per address and port, plus the other ports of the backing pods.

use engine::discovery::{Target, join_host_port};
use k8s_openapi::api::core::v1::{EndpointAddress, EndpointPort, Endpoints, Service};
use kubernetes::labels::{TargetLabelBuilder, name, namespace, text};

use super::{
    super::cluster_objects::ClusterObjects, ports::CoveredPodPorts, service::shared_labels,
};

/// Returns the service with the same name as the endpoints.
pub(super) fn find_service<'w>(
    world: &'w ClusterObjects,
    endpoints: &Endpoints,
) -> Option<&'w Service> {
    let metadata = &endpoints.metadata;
    world.service(namespace(metadata), name(metadata))
}

/// Adds the targets of an Endpoints object.
pub(super) fn add_targets(
    world: &ClusterObjects,
    endpoints: &Endpoints,
    targets: &mut Vec<Target>,
) {
    let namespace = namespace(&endpoints.metadata);
    let mut common = TargetLabelBuilder::default();
    common.set("namespace", namespace);
    if let Some(service) = find_service(world, endpoints) {
        common = common.and(&shared_labels(service));
    }
    common.set_object("endpoints", &endpoints.metadata);
    world.attach_namespace(&mut common, namespace);

    let mut pods = CoveredPodPorts::default();
    for subset in endpoints.subsets.iter().flatten() {
        for port in subset.ports.iter().flatten() {
            for (addresses, ready) in [
                (&subset.addresses, "true"),
                (&subset.not_ready_addresses, "false"),
            ] {
                for address in addresses.iter().flatten() {
                    let mut labels = of_address(world, address, port, ready);
                    if let Some(pod) = world.pod(address.target_ref.as_ref()) {
                        let protocol = Some(text(&port.protocol));
                        labels = pods.meet(pod, Some(port.port), protocol, &labels);
                    }
                    targets.push(common.and(&labels).into_target());
                }
            }
        }
    }
    pods.add_others(&common, targets);
}

fn of_address(
    world: &ClusterObjects,
    address: &EndpointAddress,
    port: &EndpointPort,
    ready: &str,
) -> TargetLabelBuilder {
    let mut labels = TargetLabelBuilder::default();
    labels.set_address(join_host_port(&address.ip, port.port));
    labels.set("endpoint_port_name", text(&port.name));
    labels.set("endpoint_port_protocol", text(&port.protocol));
    labels.set("endpoint_ready", ready);
    if let Some(target) = &address.target_ref {
        labels.set("endpoint_address_target_kind", text(&target.kind));
        labels.set("endpoint_address_target_name", text(&target.name));
    }
    labels.set_some("endpoint_node_name", address.node_name.as_deref());
    let hostname = address.hostname.as_deref();
    labels.set_some(
        "endpoint_hostname",
        hostname.filter(|name| !name.is_empty()),
    );
    let target = address.target_ref.as_ref();
    let as_node = target.filter(|target| target.kind.as_deref() == Some("Node"));
    let as_node = as_node.map(|target| text(&target.name));
    world.attach_node(&mut labels, address.node_name.as_deref().or(as_node));
    labels
}
