//! The discovery roles, one per module.

mod endpoints;
mod endpointslice;
mod ingress;
mod node;
mod pod;
mod ports;
mod service;

use engine::discovery::Target;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubernetes::{labels::namespace, pod::CachedPod};

use super::cluster_objects::ClusterObjects;
pub(super) use pod::PodTargetCache;

/// Selects objects by namespace and labels. Endpoints are selected by their service's labels.
type Choice<'a> = &'a dyn Fn(&str, LabelLookup<'_>) -> bool;

/// Looks up a label by name.
pub type LabelLookup<'a> = &'a dyn Fn(&str) -> Option<&'a str>;

/// The type of object to discover.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum DiscoveryRole {
    /// One target per address of each Endpoints object.
    #[keyword("endpoints")]
    Endpoints,
    /// One target per address of each EndpointSlice.
    #[keyword("endpointslice")]
    EndpointSlice,
    /// One target per path of each ingress.
    #[keyword("ingress")]
    Ingress,
    /// One target per node, at the kubelet's port.
    #[keyword("node")]
    Node,
    /// One target per container port of each pod.
    #[keyword("pod")]
    Pod,
    /// One target per port of each service.
    #[keyword("service")]
    Service,
}

impl DiscoveryRole {
    /// The kinds of objects that the role needs to watch, including its own.
    pub fn needs(self) -> &'static [Self] {
        match self {
            Self::Endpoints => &[Self::Endpoints, Self::Service, Self::Pod],
            Self::EndpointSlice => &[Self::EndpointSlice, Self::Service, Self::Pod],
            Self::Ingress => &[Self::Ingress],
            Self::Node => &[Self::Node],
            Self::Pod => &[Self::Pod],
            Self::Service => &[Self::Service],
        }
    }

    /// Whether the role's targets run on nodes.
    pub fn has_nodes(self) -> bool {
        matches!(self, Self::Endpoints | Self::EndpointSlice | Self::Pod)
    }

    /// Returns all targets.
    pub(super) fn targets(self, world: &ClusterObjects) -> Vec<Target> {
        self.chosen(world, &|_, _| true)
    }

    /// Returns the targets of the selected objects.
    pub fn chosen(self, world: &ClusterObjects, is_chosen: Choice<'_>) -> Vec<Target> {
        let fits = |metadata: &ObjectMeta, marked: Option<&ObjectMeta>| {
            let labels = marked.and_then(|marked| marked.labels.as_ref());
            let value = |name: &str| labels?.get(name).map(String::as_str);
            is_chosen(namespace(metadata), &value)
        };
        let itself = |metadata: &ObjectMeta| fits(metadata, Some(metadata));

        let mut targets = Vec::new();
        match self {
            Self::Endpoints => {
                for object in world.endpoints.values() {
                    let service = endpoints::find_service(world, object);
                    if fits(&object.metadata, service.map(|service| &service.metadata)) {
                        endpoints::add_targets(world, object, &mut targets);
                    }
                }
            }
            Self::EndpointSlice => {
                for object in world.slices.values() {
                    let service = endpointslice::find_service(world, object);
                    if fits(&object.metadata, service.map(|service| &service.metadata)) {
                        endpointslice::add_targets(world, object, &mut targets);
                    }
                }
            }
            Self::Ingress => {
                let ingresses = world.ingresses.values();
                for object in ingresses.filter(|object| itself(&object.metadata)) {
                    ingress::add_targets(world, object, &mut targets);
                }
            }
            Self::Node => {
                let nodes = world.nodes.iter().flatten().map(|(_, node)| node);
                let nodes = nodes.filter(|node| itself(&node.metadata));
                targets.extend(nodes.filter_map(|node| node::to_target(node)));
            }
            Self::Pod => {
                let pods = world.pods.values();
                let fits =
                    |pod: &CachedPod| is_chosen(&pod.namespace, &|name| pod.labels.get(name));
                for object in pods.filter(|object| fits(object)) {
                    pod::add_targets(world, object, &mut targets);
                }
            }
            Self::Service => {
                let services = world.services.values();
                for object in services.filter(|object| itself(&object.metadata)) {
                    service::add_targets(world, object, &mut targets);
                }
            }
        }
        targets
    }
}

/// Returns a pod's targets without node or namespace metadata.
pub(crate) fn of_pod(pod: &CachedPod) -> Vec<Target> {
    let mut targets = Vec::new();
    pod::add_targets(&ClusterObjects::default(), pod, &mut targets);
    targets
}

#[cfg(test)]
mod tests;
