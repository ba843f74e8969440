//! The pods behind endpoints: their labels, and their ports that no endpoint covers.

use std::collections::BTreeMap;

use engine::discovery::{Target, join_host_port};
use kubernetes::{
    labels::TargetLabelBuilder,
    pod::{self, CachedContainer, CachedPod, CachedPort},
    watch::join,
};

/// The pods seen so far, with the ports that endpoints cover.
#[derive(Default)]
pub(super) struct CoveredPodPorts<'a>(BTreeMap<String, (&'a CachedPod, Vec<i32>)>);

impl<'a> CoveredPodPorts<'a> {
    /// Adds a pod's labels to an endpoint target. `endpoint_protocol`, if given, overrides the
    /// container port's protocol.
    pub(super) fn meet(
        &mut self,
        pod: &'a CachedPod,
        port: Option<i32>,
        endpoint_protocol: Option<&str>,
        target: &TargetLabelBuilder,
    ) -> TargetLabelBuilder {
        let (_, ports) = self
            .0
            .entry(join(&pod.namespace, &pod.name))
            .or_insert_with(|| (pod, Vec::new()));
        ports.extend(port);
        let mut labels = target.and(&pod::labels(pod));
        for container in &pod.containers {
            let mut its_ports = container.ports.iter();
            if let Some(found) = its_ports.find(|its| Some(its.number) == port) {
                add_port_labels(&mut labels, container, found);
                if let Some(protocol) = endpoint_protocol {
                    labels.set("pod_container_port_protocol", protocol);
                }
            }
        }
        labels
    }

    /// Adds a target for each pod port that no endpoint covers.
    pub(super) fn add_others(&self, common: &TargetLabelBuilder, targets: &mut Vec<Target>) {
        for (pod, met) in self.0.values() {
            if pod.ip.is_empty() {
                continue;
            }
            for container in &pod.containers {
                let ports = container.ports.iter();
                for port in ports.filter(|port| !met.contains(&port.number)) {
                    let mut labels = common.clone();
                    labels.set_address(join_host_port(&pod.ip, port.number));
                    add_port_labels(&mut labels, container, port);
                    targets.push(labels.and(&pod::labels(pod)).into_target());
                }
            }
        }
    }
}

fn add_port_labels(
    labels: &mut TargetLabelBuilder,
    container: &CachedContainer,
    port: &CachedPort,
) {
    labels.set("pod_container_name", &*container.name);
    labels.set("pod_container_image", &*container.image);
    labels.set("pod_container_port_name", &*port.name);
    labels.set("pod_container_port_number", port.number.to_string());
    labels.set("pod_container_port_protocol", &*port.protocol);
    labels.set("pod_container_init", container.is_init.to_string());
}
