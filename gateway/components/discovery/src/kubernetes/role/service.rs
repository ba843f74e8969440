//! The `service` role: one target per port, at the service's DNS name.

use engine::discovery::{Target, join_host_port};
use k8s_openapi::api::core::v1::Service;
use kubernetes::labels::{TargetLabelBuilder, name, namespace, text};

use super::super::cluster_objects::ClusterObjects;

/// Returns the labels shared by all targets of a service.
pub(super) fn shared_labels(service: &Service) -> TargetLabelBuilder {
    let mut labels = TargetLabelBuilder::default();
    labels.set("namespace", namespace(&service.metadata));
    labels.set_object("service", &service.metadata);
    labels
}

/// Adds a target for each port.
pub(super) fn add_targets(world: &ClusterObjects, service: &Service, targets: &mut Vec<Target>) {
    let Some(spec) = &service.spec else {
        return;
    };
    let mut common = shared_labels(service);
    let name = name(&service.metadata);
    let namespace = namespace(&service.metadata);
    world.attach_namespace(&mut common, namespace);
    let kind = text(&spec.type_);
    common.set("service_type", kind);
    match kind {
        "ExternalName" => common.set("service_external_name", text(&spec.external_name)),
        _ => common.set("service_cluster_ip", text(&spec.cluster_ip)),
    }
    if kind == "LoadBalancer" {
        common.set("service_loadbalancer_ip", text(&spec.load_balancer_ip));
    }
    for port in spec.ports.iter().flatten() {
        let mut labels = common.clone();
        labels.set_address(join_host_port(
            &format!("{name}.{namespace}.svc"),
            port.port,
        ));
        labels.set("service_port_name", text(&port.name));
        labels.set("service_port_number", port.port.to_string());
        labels.set("service_port_protocol", text(&port.protocol));
        targets.push(labels.into_target());
    }
}
