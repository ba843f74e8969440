//! A compact cached form of pods, of which a large cluster has tens of thousands.

use engine::discovery::StringMap;

use super::{
    labels::{HasMetadata, TargetLabelBuilder, name, namespace, text},
    pod_object::{ContainerPort, ContainerSpec, PodObject, PodStatus},
    watch::Cacheable,
};

/// A cached pod.
#[derive(Debug, PartialEq, Eq)]
pub struct CachedPod {
    pub namespace: Box<str>,
    pub name: Box<str>,
    pub uid: Box<str>,
    /// Empty while the pod starts and after eviction.
    pub ip: Box<str>,
    /// Empty until the pod is scheduled.
    pub node: Box<str>,
    pub labels: StringMap,
    annotations: StringMap,
    /// Other fields, keyed by target label name.
    about: StringMap,
    /// Init containers come last.
    pub containers: Box<[CachedContainer]>,
}

/// A container of a pod.
#[derive(Debug, PartialEq, Eq)]
pub struct CachedContainer {
    pub name: Box<str>,
    pub image: Box<str>,
    /// Assigned by the runtime when the container starts.
    pub id: Box<str>,
    /// Whether it is an init container.
    pub is_init: bool,
    pub ports: Box<[CachedPort]>,
}

/// A port of a container.
#[derive(Debug, PartialEq, Eq)]
pub struct CachedPort {
    pub number: i32,
    pub name: Box<str>,
    pub protocol: Box<str>,
}

impl Cacheable for CachedPod {
    type Object = PodObject;

    fn keep(pod: PodObject) -> Self {
        let metadata = &pod.metadata;
        let spec = pod.spec.unwrap_or_default();
        let status = pod.status.unwrap_or_default();
        let container = |container: ContainerSpec, is_init| CachedContainer {
            id: runtime_id(&status, &container.name).into(),
            name: container.name.into(),
            image: container.image.unwrap_or_default().into(),
            is_init,
            ports: container
                .ports
                .into_iter()
                .flatten()
                .map(CachedPort::new)
                .collect(),
        };
        let ordinary = spec.containers.into_iter().flatten();
        let init = spec.init_containers.into_iter().flatten();
        let containers = ordinary
            .map(|found| container(found, false))
            .chain(init.map(|found| container(found, true)))
            .collect();

        let ready = ready_status(&status);
        let mut about = vec![
            ("pod_ready", &*ready),
            ("pod_phase", text(&status.phase)),
            ("pod_host_ip", text(&status.host_ip)),
        ];
        let owners = metadata.owner_references.iter().flatten();
        let mut controllers = owners.filter(|owner| owner.controller == Some(true));
        if let Some(controller) = controllers.next() {
            let of_controller = [
                ("pod_controller_kind", &*controller.kind),
                ("pod_controller_name", &*controller.name),
            ];
            about.extend(of_controller.iter().filter(|(_, value)| !value.is_empty()));
        }

        Self {
            namespace: namespace(metadata).into(),
            name: name(metadata).into(),
            uid: text(&metadata.uid).into(),
            ip: text(&status.pod_ip).into(),
            node: text(&spec.node_name).into(),
            labels: StringMap::new(metadata.labels.iter().flatten()),
            annotations: StringMap::new(metadata.annotations.iter().flatten()),
            about: StringMap::new(about),
            containers,
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        self == other
    }
}

impl CachedPort {
    fn new(port: ContainerPort) -> Self {
        Self {
            number: port.container_port,
            name: port.name.unwrap_or_default().into(),
            protocol: port.protocol.unwrap_or_default().into(),
        }
    }
}

impl HasMetadata for CachedPod {
    fn name(&self) -> &str {
        &self.name
    }

    fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.labels.iter()
    }

    fn annotations(&self) -> impl Iterator<Item = (&str, &str)> {
        self.annotations.iter()
    }
}

/// Returns the labels of every target that the pod backs.
pub fn labels(pod: &CachedPod) -> TargetLabelBuilder {
    let mut labels = TargetLabelBuilder::default();
    labels.set("pod_ip", &*pod.ip);
    labels.set("pod_node_name", &*pod.node);
    labels.set("pod_uid", &*pod.uid);
    for (name, value) in pod.about.iter() {
        labels.set(name, value);
    }
    labels.set_object("pod", pod);
    labels
}

fn ready_status(status: &PodStatus) -> String {
    let mut conditions = status.conditions.iter().flatten();
    let ready = conditions.find(|condition| condition.kind == "Ready");
    ready.map_or("unknown".to_owned(), |ready| ready.status.to_lowercase())
}

/// Returns a container's runtime ID, or an empty string if it has not started.
fn runtime_id<'a>(status: &'a PodStatus, container: &str) -> &'a str {
    let lists = [
        &status.container_statuses,
        &status.init_container_statuses,
        &status.ephemeral_container_statuses,
    ];
    // Container names are unique across all container types in a pod.
    let mut statuses = lists.into_iter().flatten().flatten();
    let found = statuses.find(|status| status.name == container);
    found.map_or("", |status| text(&status.container_id))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn sample_pod(version: &str, phase: &str) -> Value {
        json!({
            "metadata": {
                "name": "a", "namespace": "n", "labels": { "b": "c" }, "annotations": null,
                "resourceVersion": version,
                "managedFields": [{ "manager": "kubelet", "time": version }],
            },
            "spec": {
                "nodeName": "n", "volumes": [{ "name": "v" }],
                "containers": [{
                    "name": "app", "image": "i", "ports": [{ "containerPort": 80 }],
                    "env": [{ "name": "PASSWORD", "value": "x" }],
                }],
                "initContainers": [{ "name": "init", "ports": null }],
            },
            "status": {
                "podIP": "10.0.0.1", "phase": phase,
                "conditions": [{ "type": "Ready", "status": "True", "lastProbeTime": version }],
                "containerStatuses": [{ "name": "app", "containerID": "x://1", "state": {} }],
            },
        })
    }

    #[test]
    fn cached_pod_keeps_only_labeled_fields() {
        let [old, same, other] =
            [("1", "Running"), ("2", "Running"), ("3", "Failed")].map(|(version, phase)| {
                CachedPod::keep(serde_json::from_value(sample_pod(version, phase)).unwrap())
            });
        assert!(old.is_same(&same) && !old.is_same(&other));
        let containers: Vec<_> = old
            .containers
            .iter()
            .map(|it| (&*it.name, &*it.id, it.ports.len(), it.is_init))
            .collect();
        assert_eq!(
            containers,
            [("app", "x://1", 1, false), ("init", "", 0, true)]
        );
        let target = labels(&old).into_target();
        for (name, value) in [
            ("pod_ready", "true"),
            ("pod_label_b", "c"),
            ("pod_ip", "10.0.0.1"),
        ] {
            assert_eq!(
                target.get(&format!("__meta_kubernetes_{name}")),
                Some(value)
            );
        }
        assert!(!format!("{old:?}").contains("PASSWORD"));
        let empty: PodObject = serde_json::from_value(json!({ "metadata": {} })).unwrap();
        assert!(CachedPod::keep(empty).containers.is_empty());
    }
}
