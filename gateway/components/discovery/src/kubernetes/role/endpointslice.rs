//! The `endpointslice` role: one target per address and port, plus the other ports of the backing
//! pods.

use engine::discovery::{Target, join_host_port, sanitize};
use k8s_openapi::api::{
    core::v1::Service,
    discovery::v1::{Endpoint, EndpointPort, EndpointSlice},
};
use kubernetes::labels::{TargetLabelBuilder, namespace, text};

use super::{
    super::cluster_objects::ClusterObjects, ports::CoveredPodPorts, service::shared_labels,
};

/// The label that names the service of a slice.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// Returns the service of a slice.
pub(super) fn find_service<'w>(
    world: &'w ClusterObjects,
    slice: &EndpointSlice,
) -> Option<&'w Service> {
    let marks = slice.metadata.labels.as_ref()?;
    world.service(namespace(&slice.metadata), marks.get(SERVICE_NAME)?)
}

/// Adds the targets of a slice.
pub(super) fn add_targets(
    world: &ClusterObjects,
    slice: &EndpointSlice,
    targets: &mut Vec<Target>,
) {
    let namespace = namespace(&slice.metadata);
    let mut common = TargetLabelBuilder::default();
    common.set("namespace", namespace);
    common.set("endpointslice_address_type", &slice.address_type);
    common.set_object("endpointslice", &slice.metadata);
    if let Some(service) = find_service(world, slice) {
        common = common.and(&shared_labels(service));
        if is_secondary(service, slice) {
            return;
        }
    }
    world.attach_namespace(&mut common, namespace);

    let mut pods = CoveredPodPorts::default();
    for endpoint in &slice.endpoints {
        for port in slice.ports.iter().flatten() {
            for address in &endpoint.addresses {
                let mut labels = address_labels(world, address, endpoint, port);
                if let Some(pod) = world.pod(endpoint.target_ref.as_ref()) {
                    labels = pods.meet(pod, port.port, None, &labels);
                }
                targets.push(common.and(&labels).into_target());
            }
        }
    }
    pods.add_others(&common, targets);
}

/// Whether a slice duplicates a dual-stack service's endpoints in its secondary IP family.
fn is_secondary(service: &Service, slice: &EndpointSlice) -> bool {
    let Some(spec) = &service.spec else {
        return false;
    };
    let has_two = matches!(
        spec.ip_family_policy.as_deref(),
        Some("PreferDualStack" | "RequireDualStack")
    );
    let first = spec.ip_families.iter().flatten().next();
    has_two && first.is_some_and(|first| *first != slice.address_type)
}

fn address_labels(
    world: &ClusterObjects,
    address: &str,
    endpoint: &Endpoint,
    port: &EndpointPort,
) -> TargetLabelBuilder {
    let mut labels = TargetLabelBuilder::default();
    match port.port {
        Some(number) => labels.set_address(join_host_port(address, number)),
        None => labels.set_address(address),
    }
    labels.set_some("endpointslice_port_name", port.name.as_deref());
    labels.set_some("endpointslice_port_protocol", port.protocol.as_deref());
    let number = port.port.map(|number| number.to_string());
    labels.set_some("endpointslice_port", number);
    let protocol = port.app_protocol.as_deref();
    labels.set_some("endpointslice_port_app_protocol", protocol);

    if let Some(conditions) = &endpoint.conditions {
        for (name, condition) in [
            ("ready", conditions.ready),
            ("serving", conditions.serving),
            ("terminating", conditions.terminating),
        ] {
            let name = format!("endpointslice_endpoint_conditions_{name}");
            labels.set_some(&name, condition.map(|condition| condition.to_string()));
        }
    }

    let hostname = endpoint.hostname.as_deref();
    labels.set_some("endpointslice_endpoint_hostname", hostname);
    if let Some(target) = &endpoint.target_ref {
        labels.set("endpointslice_address_target_kind", text(&target.kind));
        labels.set("endpointslice_address_target_name", text(&target.name));
    }
    let node = endpoint.node_name.as_deref();
    labels.set_some("endpointslice_endpoint_node_name", node);
    labels.set_some("endpointslice_endpoint_zone", endpoint.zone.as_deref());
    for (name, value) in endpoint.deprecated_topology.iter().flatten() {
        let name = sanitize(name);
        labels.set(&format!("endpointslice_endpoint_topology_{name}"), value);
        let present = format!("endpointslice_endpoint_topology_present_{name}");
        labels.set(&present, "true");
    }

    let target = endpoint.target_ref.as_ref();
    let as_node = target.filter(|target| target.kind.as_deref() == Some("Node"));
    let as_node = as_node.map(|target| text(&target.name));
    world.attach_node(&mut labels, as_node.or(node));
    labels
}
