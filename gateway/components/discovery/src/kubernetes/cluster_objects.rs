//! A snapshot of the watched Kubernetes objects.

use k8s_openapi::api::{
    core::v1::{Endpoints, Namespace, Node, ObjectReference, Service},
    discovery::v1::EndpointSlice,
    networking::v1::Ingress,
};
use kubernetes::{
    labels::TargetLabelBuilder,
    pod::CachedPod,
    watch::{Objects, join},
};

/// The watched objects. Nodes and namespaces are present only if they are attached or are the role.
#[derive(Debug, Default)]
pub struct ClusterObjects {
    pub nodes: Option<Objects<Node>>,
    pub namespaces: Option<Objects<Namespace>>,
    pub pods: Objects<CachedPod>,
    pub services: Objects<Service>,
    pub endpoints: Objects<Endpoints>,
    pub slices: Objects<EndpointSlice>,
    pub ingresses: Objects<Ingress>,
}

impl ClusterObjects {
    /// Looks up a node by name.
    pub(super) fn node(&self, name: &str) -> Option<&Node> {
        self.nodes
            .as_ref()?
            .get(&join("", name))
            .map(|node| &**node)
    }

    /// Looks up a service by namespace and name.
    pub(super) fn service(&self, namespace: &str, name: &str) -> Option<&Service> {
        self.services
            .get(&join(namespace, name))
            .map(|service| &**service)
    }

    /// Resolves a reference to a pod.
    pub(super) fn pod(&self, reference: Option<&ObjectReference>) -> Option<&CachedPod> {
        let reference = reference.filter(|found| found.kind.as_deref() == Some("Pod"))?;
        let text = |value: &Option<String>| value.clone().unwrap_or_default();
        let key = join(&text(&reference.namespace), &text(&reference.name));
        self.pods.get(&key).map(|pod| &**pod)
    }

    /// Adds a node's metadata, if nodes are attached.
    pub(super) fn attach_node(&self, labels: &mut TargetLabelBuilder, name: Option<&str>) {
        if let Some(node) = name.and_then(|name| self.node(name)) {
            labels.set_object("node", &node.metadata);
        }
    }

    /// Adds a namespace's metadata, if namespaces are attached.
    pub(super) fn attach_namespace(&self, labels: &mut TargetLabelBuilder, name: &str) {
        let namespaces = self.namespaces.as_ref();
        if let Some(found) = namespaces.and_then(|all| all.get(&join("", name))) {
            labels.set_marks("namespace", &found.metadata);
        }
    }
}
