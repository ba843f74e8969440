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
            let node = around(&world.nodes, &pod.node);
            let namespace = around(&world.namespaces, &pod.namespace);
            let known = self.0.get(key).filter(|known| {
                Arc::ptr_eq(&known.pod, pod)
                    && is_same(&known.node, &node)
                    && is_same(&known.namespace, &namespace)
            });
            if let Some(known) = known {
                targets.extend(known.targets.iter().cloned());
                continue;
            }
            let mut made = Vec::new();
            add(world, pod, &mut made);
            targets.extend(made.iter().cloned());
            let remembered = CachedTargets {
                pod: pod.clone(),
                node,
                namespace,
                targets: made,
            };
            self.0.insert(key.clone(), remembered);
        }
        targets
    }
}

/// Looks up a node or namespace, if that kind is attached.
fn around<K>(objects: &Option<Objects<K>>, name: &str) -> Option<Arc<K>> {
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
pub(super) fn add(world: &ClusterObjects, pod: &CachedPod, targets: &mut Vec<Target>) {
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
        let mut of_container = common.clone();
        of_container.set("pod_container_name", &*container.name);
        of_container.set("pod_container_id", &*container.id);
        of_container.set("pod_container_image", &*container.image);
        of_container.set("pod_container_init", container.is_init.to_string());
        if container.ports.is_empty() {
            // The user adds the port by relabeling.
            of_container.set_address(&*pod.ip);
            targets.push(of_container.into_target());
            continue;
        }
        for port in &container.ports {
            let mut labels = of_container.clone();
            labels.set_address(join_host_port(&pod.ip, port.number));
            labels.set("pod_container_port_number", port.number.to_string());
            labels.set("pod_container_port_name", &*port.name);
            labels.set("pod_container_port_protocol", &*port.protocol);
            targets.push(labels.into_target());
        }
    }
}
