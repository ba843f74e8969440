//! The `pod` role: one target per container port, or per container if it has no ports.

use std::{collections::HashMap, sync::Arc};

use engine::discovery::{Target, join_host_port};
use k8s_openapi::api::core::v1::{Namespace, Node};
use kubernetes::{
    pod::{CachedPod, labels},
    watch::{Objects, join},
};

use super::super::cluster_objects::ClusterObjects;

/// Caches each pod's targets, because only a few of thousands of pods change at a time.
#[derive(Default)]
pub(in super::super) struct PodTargetCache(HashMap<String, CachedTargets>);

/// A pod's targets and the objects that they were built from.
struct CachedTargets {
    pod: Arc<CachedPod>,
    node: Option<Arc<Node>>,
    namespace: Option<Arc<Namespace>>,
    targets: Vec<Target>,
}

impl PodTargetCache {
    /// Returns the targets of all pods.
    pub(in super::super) fn targets(&mut self, world: &ClusterObjects) -> Vec<Target> {
        self.0.retain(|key, _| world.pods.contains_key(key));
        let mut targets = Vec::new();
        for (key, pod) in &world.pods {
            let node = find_attached(&world.nodes, &pod.node);
            let namespace = find_attached(&world.namespaces, &pod.namespace);
            let cached = self.0.get(key).filter(|cached| {
                Arc::ptr_eq(&cached.pod, pod)
                    && is_same(&cached.node, &node)
                    && is_same(&cached.namespace, &namespace)
            });
            if let Some(cached) = cached {
                targets.extend(cached.targets.iter().cloned());
                continue;
            }

            let mut pod_targets = Vec::new();
            add_targets(world, pod, &mut pod_targets);
            targets.extend(pod_targets.iter().cloned());
            let entry = CachedTargets {
                pod: pod.clone(),
                node,
                namespace,
                targets: pod_targets,
            };
            self.0.insert(key.clone(), entry);
        }
        targets
    }
}

/// Looks up a node or namespace, if that kind is attached.
fn find_attached<K>(objects: &Option<Objects<K>>, name: &str) -> Option<Arc<K>> {
    let found = objects.as_ref()?.get(&join("", name));
    found.cloned()
}

fn is_same<T>(one: &Option<Arc<T>>, other: &Option<Arc<T>>) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => Arc::ptr_eq(one, other),
        (None, None) => true,
        _ => false,
    }
}

/// Adds the targets of a pod.
pub(super) fn add_targets(world: &ClusterObjects, pod: &CachedPod, targets: &mut Vec<Target>) {
    // With a node selector, skip pods on other nodes.
    let is_elsewhere = world.nodes.is_some() && world.node(&pod.node).is_none();
    if pod.ip.is_empty() || is_elsewhere {
        return;
    }

    let mut common = labels(pod);
    common.set("namespace", &*pod.namespace);
    world.attach_node(&mut common, Some(&pod.node));
    world.attach_namespace(&mut common, &pod.namespace);

    for container in &pod.containers {
        let mut container_labels = common.clone();
        container_labels.set("pod_container_name", &*container.name);
        container_labels.set("pod_container_id", &*container.id);
        container_labels.set("pod_container_image", &*container.image);
        container_labels.set("pod_container_init", container.is_init.to_string());
        if container.ports.is_empty() {
            // The user adds the port by relabeling.
            container_labels.set_address(&*pod.ip);
            targets.push(container_labels.into_target());
            continue;
        }

        for port in &container.ports {
            let mut labels = container_labels.clone();
            labels.set_address(join_host_port(&pod.ip, port.number));
            labels.set("pod_container_port_number", port.number.to_string());
            labels.set("pod_container_port_name", &*port.name);
            labels.set("pod_container_port_protocol", &*port.protocol);
            targets.push(labels.into_target());
        }
    }
}
