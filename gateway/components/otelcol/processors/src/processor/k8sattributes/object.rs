//! Cached Kubernetes objects, reduced to the fields that components need.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubernetes::{
    labels::{name, namespace, text},
    pod_object::{ContainerStatus, PodObject, PodStatus},
};
use regex::Regex;

/// The annotation that excludes a pod from enrichment.
const IGNORE: &str = "opentelemetry.io/k8s-processor/ignore";

/// The annotation with the kubelet's UID of a static pod. Log paths use this UID, which differs
/// from the API server's.
const STATIC_UID: &str = "kubernetes.io/config.hash";

/// The label with the suffix that a Deployment appends to its ReplicaSets' names.
const TEMPLATE_HASH: &str = "pod-template-hash";

/// A Kubernetes object kind.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ObjectKind {
    /// Pods.
    #[keyword("pod", "")]
    Pod,
    /// Namespaces.
    #[keyword("namespace")]
    Namespace,
    /// Nodes.
    #[keyword("node")]
    Node,
    /// Deployments.
    #[keyword("deployment")]
    Deployment,
    /// ReplicaSets.
    #[keyword("replicaset")]
    ReplicaSet,
    /// StatefulSets.
    #[keyword("statefulset")]
    StatefulSet,
    /// DaemonSets.
    #[keyword("daemonset")]
    DaemonSet,
    /// Jobs.
    #[keyword("job")]
    Job,
}

/// A set of label or annotation keys.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyFilter {
    names: BTreeSet<String>,
    patterns: Vec<Regex>,
}

impl KeyFilter {
    pub(super) fn add_name(&mut self, name: &str) {
        self.names.insert(name.to_owned());
    }

    pub(super) fn add_pattern(&mut self, pattern: &Regex) {
        let is_known = |known: &Regex| known.as_str() == pattern.as_str();
        if !self.patterns.iter().any(is_known) {
            self.patterns.push(pattern.clone());
        }
    }

    fn merge(&mut self, other: &Self) {
        self.names.extend(other.names.iter().cloned());
        other.patterns.iter().for_each(|one| self.add_pattern(one));
    }

    fn has(&self, key: &str) -> bool {
        self.names.contains(key) || self.patterns.iter().any(|pattern| pattern.is_match(key))
    }

    fn size(&self) -> usize {
        self.names.len() + self.patterns.len()
    }

    fn pick(&self, all: Option<&BTreeMap<String, String>>) -> KeyValues {
        let all = all.into_iter().flatten();
        let picked = all.filter(|(key, _)| self.has(key));
        let picked = picked.map(|(key, value)| (key.as_str().into(), value.as_str().into()));
        KeyValues(picked.collect())
    }
}

/// The label and annotation keys to cache.
#[derive(Clone, Debug, Default)]
pub(super) struct MetadataKeys {
    pub(super) labels: KeyFilter,
    pub(super) annotations: KeyFilter,
}

impl MetadataKeys {
    pub(super) fn are_empty(&self) -> bool {
        self.size() == 0
    }

    fn size(&self) -> usize {
        self.labels.size() + self.annotations.size()
    }
}

/// The kinds and fields to cache.
#[derive(Clone, Debug, Default)]
pub(super) struct RequiredFields {
    /// The kinds to watch.
    pub(super) kinds: BTreeMap<ObjectKind, MetadataKeys>,
    /// Whether to cache each pod's containers.
    pub(super) containers: bool,
}

impl RequiredFields {
    /// Adds another component's requirements. Returns whether any were new.
    pub(super) fn merge(&mut self, other: &Self) -> bool {
        let size = |wanted: &Self| {
            let kinds = wanted.kinds.values().map(|keys| 1 + keys.size());
            kinds.sum::<usize>() + usize::from(wanted.containers)
        };
        let before = size(self);
        for (kind, keys) in &other.kinds {
            let known = self.kinds.entry(*kind).or_default();
            known.labels.merge(&keys.labels);
            known.annotations.merge(&keys.annotations);
        }
        self.containers |= other.containers;
        size(self) > before
    }
}

/// Labels or annotations.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct KeyValues(Box<[(Box<str>, Box<str>)]>);

impl KeyValues {
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        let mut all = self.iter();
        all.find_map(|(found, value)| (found == key).then_some(value))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (&**key, &**value))
    }
}

/// An owner reference.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct OwnerRef {
    pub(super) kind: Box<str>,
    pub(super) name: Box<str>,
    pub(super) uid: Box<str>,
    pub(super) is_controller: bool,
}

/// The metadata common to all kinds.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CachedObject {
    pub(super) namespace: Box<str>,
    pub(super) name: Box<str>,
    pub(super) uid: Box<str>,
    pub(super) owners: Box<[OwnerRef]>,
    pub(super) labels: KeyValues,
    pub(super) annotations: KeyValues,
}

impl CachedObject {
    pub(super) fn new(kind: ObjectKind, metadata: &ObjectMeta, wanted: &RequiredFields) -> Self {
        let owners = metadata.owner_references.iter().flatten();
        let owners = owners.map(|owner| OwnerRef {
            kind: owner.kind.as_str().into(),
            name: owner.name.as_str().into(),
            uid: owner.uid.as_str().into(),
            is_controller: owner.controller == Some(true),
        });
        let nothing = MetadataKeys::default();
        let keys = wanted.kinds.get(&kind).unwrap_or(&nothing);
        Self {
            namespace: namespace(metadata).into(),
            name: name(metadata).into(),
            uid: text(&metadata.uid).into(),
            owners: owners.collect(),
            labels: keys.labels.pick(metadata.labels.as_ref()),
            annotations: keys.annotations.pick(metadata.annotations.as_ref()),
        }
    }

    /// Returns the controlling owner of the given kind.
    pub(super) fn controller(&self, kind: &str) -> Option<&OwnerRef> {
        let mut owners = self.owners.iter();
        owners.find(|owner| owner.is_controller && &*owner.kind == kind)
    }
}

/// A container of a pod.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct CachedContainer {
    pub(super) name: Box<str>,
    /// The image in the pod spec.
    pub(super) image: Box<str>,
    /// `None` until the container has started.
    pub(super) run: Option<ContainerInstance>,
}

/// The current or last instance of a container.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ContainerInstance {
    /// The container ID without the runtime prefix.
    pub(super) id: Box<str>,
    /// The image ID that the runtime reports.
    pub(super) image: Box<str>,
    pub(super) restarts: i32,
}

/// A cached pod.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CachedPod {
    pub(super) object: CachedObject,
    pub(super) static_uid: Option<Box<str>>,
    /// One address per IP family, primary first.
    pub(super) addresses: Box<[Box<str>]>,
    pub(super) is_on_host_network: bool,
    pub(super) node: Box<str>,
    pub(super) hostname: Box<str>,
    pub(super) created: Option<Timestamp>,
    pub(super) started: Option<Timestamp>,
    /// The Deployment name, derived from the ReplicaSet name.
    pub(super) deployment: Option<Box<str>>,
    /// Whether the pod has the ignore annotation.
    pub(super) is_ignored: bool,
    pub(super) containers: Box<[CachedContainer]>,
}

impl CachedPod {
    pub(super) fn new(pod: &PodObject, wanted: &RequiredFields) -> Self {
        let metadata = &pod.metadata;
        let mark = |marks: &Option<BTreeMap<String, String>>, key: &str| {
            let value = marks.as_ref()?.get(key)?;
            Some(value.as_str().into())
        };
        let spec = pod.spec.as_ref();
        let status = pod.status.as_ref();
        let object = CachedObject::new(ObjectKind::Pod, metadata, wanted);
        let hash: Option<Box<str>> = mark(&metadata.labels, TEMPLATE_HASH);
        let ignore: Option<Box<str>> = mark(&metadata.annotations, IGNORE);
        Self {
            static_uid: mark(&metadata.annotations, STATIC_UID),
            addresses: status.map(pod_addresses).unwrap_or_default(),
            is_on_host_network: spec.is_some_and(|spec| spec.host_network == Some(true)),
            node: spec.map_or("", |spec| text(&spec.node_name)).into(),
            hostname: spec.map_or("", |spec| text(&spec.hostname)).into(),
            created: metadata.creation_timestamp.clone().map(|time| time.0),
            started: status.and_then(|status| Some(status.start_time.clone()?.0)),
            deployment: deployment_name(&object, hash.as_deref()).map(Into::into),
            is_ignored: ignore.is_some_and(|value| value.trim().eq_ignore_ascii_case("true")),
            containers: if wanted.containers {
                cached_containers(pod)
            } else {
                Box::default()
            },
            object,
        }
    }
}

fn pod_addresses(status: &PodStatus) -> Box<[Box<str>]> {
    let main = status.pod_ip.iter();
    let others = status.pod_ips.iter().flatten().map(|address| &address.ip);
    let mut addresses: Vec<Box<str>> = Vec::new();
    for address in main.chain(others).filter(|address| !address.is_empty()) {
        if addresses.iter().all(|known| **known != **address) {
            addresses.push(address.as_str().into());
        }
    }
    addresses.into()
}

/// Strips the template hash from a ReplicaSet name. Pods of Deployments have the hash as a label.
/// For other controllers, any suffix that looks like a hash is stripped.
fn deployment_name<'a>(pod: &'a CachedObject, hash: Option<&str>) -> Option<&'a str> {
    let set = pod
        .owners
        .iter()
        .find(|owner| &*owner.kind == "ReplicaSet")?;
    let (name, end) = set.name.rsplit_once('-')?;
    let is_small = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let looks_like_a_hash = end.len() == 10 && end.bytes().all(is_small);
    (hash == Some(end) || looks_like_a_hash).then_some(name)
}

fn cached_containers(pod: &PodObject) -> Box<[CachedContainer]> {
    let spec = pod.spec.iter();
    let specs = spec.flat_map(|spec| {
        spec.containers
            .iter()
            .chain(&spec.init_containers)
            .flatten()
    });
    let mut containers: Vec<CachedContainer> = specs
        .map(|spec| CachedContainer {
            name: spec.name.as_str().into(),
            image: text(&spec.image).into(),
            run: None,
        })
        .collect();
    let lists = pod.status.iter().flat_map(|status| {
        let lists = [&status.container_statuses, &status.init_container_statuses];
        lists.into_iter().flatten().flatten()
    });
    for status in lists {
        if let Some(found) = containers
            .iter_mut()
            .find(|found| *found.name == *status.name)
        {
            found.run = Some(container_instance(status));
        }
    }
    containers.into()
}

fn container_instance(status: &ContainerStatus) -> ContainerInstance {
    let id = text(&status.container_id);
    ContainerInstance {
        id: id.split_once("://").map_or(id, |(_, id)| id).into(),
        image: status.image_id.as_str().into(),
        restarts: status.restart_count,
    }
}
