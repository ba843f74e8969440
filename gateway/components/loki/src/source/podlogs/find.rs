//! Matches `PodLogs` resources to containers.

use std::{collections::BTreeMap, time::SystemTime};

use engine::{discovery::Target, relabel::RelabelScratch};
use k8s_openapi::api::core::v1::Namespace;
use kube::core::{Selector, SelectorExt};
use kubernetes::{
    labels::{TargetLabelBuilder, name, namespace},
    pod::{self, CachedContainer as Spec, CachedPod},
    watch::{Objects, join},
};
use protos::prometheus::LabelSet;
use support::scrape::status::format_time;
use syntax::{Object, Value};

use super::{
    super::pods::{Container, IDENTITY, labels_to_value},
    resource::{CompiledPodLogs, PodLogs},
};

/// A snapshot of the watched objects.
pub(super) struct ClusterSnapshot {
    pub(super) pod_logs: Objects<PodLogs>,
    pub(super) namespaces: Objects<Namespace>,
    pub(super) pods: Objects<CachedPod>,
}

/// The reconciliation result of one resource, for the debug page.
#[derive(Clone, Debug)]
pub(super) struct ReconcileReport {
    namespace: String,
    name: String,
    at: SystemTime,
    error: Option<String>,
    pods: Vec<(String, String, Vec<SelectedContainer>)>,
}

/// A container that a resource selects.
#[derive(Clone, Debug)]
struct SelectedContainer {
    discovered: Target,
    /// Its labels, or the reason why it is not read.
    result: Result<engine::batch::Labels, String>,
}

/// A container to read and its discovered target.
type DiscoveredContainer = (Container, Target);

impl ClusterSnapshot {
    /// Returns the containers that resources in the selected namespaces match, and a report per
    /// resource.
    pub(super) fn find(
        &self,
        selector: &Selector,
        keeps_meta: bool,
    ) -> (Vec<DiscoveredContainer>, Vec<ReconcileReport>) {
        let mut containers = Vec::new();
        let mut reports = Vec::new();
        // Sort by name.
        let resources: BTreeMap<_, _> = self.pod_logs.iter().collect();
        for resource in resources.into_values() {
            let metadata = kube::Resource::meta(&**resource);
            if !self.selects(selector, namespace(metadata)) {
                continue;
            }

            let mut report = ReconcileReport {
                namespace: namespace(metadata).to_owned(),
                name: name(metadata).to_owned(),
                at: SystemTime::now(),
                error: None,
                pods: Vec::new(),
            };
            match resource.wanted() {
                Ok(wanted) => {
                    let search = PodSelection {
                        snapshot: self,
                        resource,
                        wanted,
                        keeps_meta,
                    };
                    search.run(&mut containers, &mut report);
                }
                Err(why) => report.error = Some(why.to_string()),
            }
            reports.push(report);
        }
        (containers, reports)
    }

    /// Whether a namespace exists and matches the selector.
    fn selects(&self, selector: &Selector, name: &str) -> bool {
        let namespace = self.namespaces.get(&join("", name));
        namespace.is_some_and(|found| {
            let labels = found.metadata.labels.as_ref();
            selector.matches(labels.unwrap_or(&BTreeMap::new()))
        })
    }
}

/// The evaluation of one resource.
struct PodSelection<'w> {
    snapshot: &'w ClusterSnapshot,
    resource: &'w PodLogs,
    wanted: CompiledPodLogs,
    keeps_meta: bool,
}

impl PodSelection<'_> {
    fn run(&self, containers: &mut Vec<DiscoveredContainer>, report: &mut ReconcileReport) {
        let mut set = LabelSet::new();
        let mut scratch = RelabelScratch::default();
        let pods: BTreeMap<_, _> = self.snapshot.pods.iter().collect();
        for pod in pods.into_values() {
            let labels = pod.labels.iter();
            let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let is_wanted = self.wanted.pods.matches(&labels.collect());
            let pod_namespace = &*pod.namespace;
            if !is_wanted
                || !self
                    .snapshot
                    .selects(&self.wanted.namespaces, pod_namespace)
            {
                continue;
            }

            let common = self.pod_labels(pod);
            let mut selected = Vec::new();
            for container in &pod.containers {
                let discovered = self.container_target(&common, pod, container);
                discovered.fill(&mut set);
                if !self.wanted.rules.apply(&mut set, &mut scratch) {
                    continue;
                }
                // Restore the labels that identify the container if relabeling dropped them.
                for name in IDENTITY {
                    if set.get(name).is_empty() {
                        set.set(name, discovered.get(name).unwrap_or_default());
                    }
                }

                let target = Target::from_set(&set);
                let job = format!("{}:{}", self.resource_path(), container.name);
                let read = Container::new(&target, &job, self.keeps_meta);
                let result = read.as_ref().map(|read| read.labels.clone());
                selected.push(SelectedContainer {
                    discovered: discovered.clone(),
                    result: result.map_err(ToString::to_string),
                });
                containers.extend(read.map(|read| (read, discovered)));
            }

            let name = pod.name.to_string();
            report.pods.push((pod_namespace.to_owned(), name, selected));
        }
    }

    /// The resource's `namespace/name`.
    fn resource_path(&self) -> String {
        let metadata = kube::Resource::meta(self.resource);
        join(namespace(metadata), name(metadata))
    }

    /// Returns the labels shared by all containers of a pod.
    fn pod_labels(&self, pod: &CachedPod) -> TargetLabelBuilder {
        let metadata = kube::Resource::meta(self.resource);
        let mut labels = pod::labels(pod);
        labels.set("podlogs_namespace", namespace(metadata));
        labels.set_object("podlogs", metadata);
        let pod_namespace = &*pod.namespace;
        labels.set("namespace", pod_namespace);
        if let Some(namespace) = self.snapshot.namespaces.get(&join("", pod_namespace)) {
            labels.set_marks("namespace", &namespace.metadata);
        }
        labels.set_plain("__pod_namespace__", pod_namespace);
        labels.set_plain("__pod_name__", &*pod.name);
        labels.set_plain("__pod_uid__", &*pod.uid);
        labels.set_plain("job", self.resource_path());
        labels
    }

    fn container_target(
        &self,
        pod: &TargetLabelBuilder,
        cached_pod: &CachedPod,
        container: &Spec,
    ) -> Target {
        let mut labels = pod.clone();
        labels.set("pod_container_init", container.is_init.to_string());
        labels.set("pod_container_name", &*container.name);
        labels.set("pod_container_image", &*container.image);
        labels.set_plain("__pod_container_name__", &*container.name);
        let pod_path = join(&cached_pod.namespace, &cached_pod.name);
        labels.set_plain("instance", format!("{pod_path}:{}", container.name));
        labels.into_target()
    }
}

impl ReconcileReport {
    /// Returns the resource's error, if any.
    pub(super) fn problem(&self) -> Option<String> {
        let error = self.error.as_ref()?;
        Some(format!("PodLogs {}/{}: {error}", self.namespace, self.name))
    }

    /// Returns the `pod_logs` debug block.
    pub(super) fn debug_info(&self) -> Object {
        let mut shown = Object::default();
        shown.insert("namespace", Value::from(&*self.namespace));
        shown.insert("name", Value::from(&*self.name));
        shown.insert("last_reconcile", Value::from(format_time(Some(self.at))));
        if let Some(error) = &self.error {
            shown.insert("reconcile_error", Value::from(&**error));
        }
        let pods = self.pods.iter().map(|(namespace, name, containers)| {
            let containers = containers.iter().map(SelectedContainer::debug_info);
            let members = [
                ("namespace", Value::from(&**namespace)),
                ("name", Value::from(&**name)),
                ("container", Value::array(containers)),
            ];
            Value::object(members.map(|(name, value)| (name.to_owned(), value)))
        });
        shown.insert("pod", Value::array(pods));
        shown
    }
}

impl SelectedContainer {
    fn debug_info(&self) -> Value {
        let result = match &self.result {
            Ok(labels) => ("labels", labels_to_value(labels.iter())),
            Err(why) => ("reconcile_error", Value::from(&**why)),
        };
        let members = [
            ("discovered_labels", Value::capsule(self.discovered.clone())),
            result,
        ];
        Value::object(members.map(|(name, value)| (name.to_owned(), value)))
    }
}

#[cfg(test)]
mod tests {
    use kubernetes::watch::{Cacheable, keyed};
    use serde_json::{Value as Json, json};

    use super::*;

    fn parse_objects<K: Cacheable>(objects: Json) -> Objects<K> {
        let objects: Vec<K::Object> = serde_json::from_value(objects).unwrap();
        objects.into_iter().map(keyed::<K>).collect()
    }

    #[test]
    fn selects_containers_by_pod_and_namespace_labels() {
        let pod = |name: &str, namespace: &str, app: &str| {
            json!({
                "metadata": {
                    "name": name, "namespace": namespace, "uid": format!("uid-{name}"),
                    "labels": { "app": app },
                },
                "spec": {
                    "containers": [{ "name": "main" }, { "name": "proxy" }],
                },
            })
        };

        let snapshot = ClusterSnapshot {
            namespaces: parse_objects(json!([
                { "metadata": { "name": "shop", "labels": { "team": "a" } } },
                { "metadata": { "name": "bank", "labels": { "team": "b" } } },
            ])),
            pods: parse_objects(json!([
                pod("web", "shop", "web"),
                pod("db", "shop", "db"),
                pod("web", "bank", "web"),
            ])),
            pod_logs: parse_objects(json!([
                {
                    "metadata": { "name": "web", "namespace": "shop" },
                    "spec": {
                        "selector": { "matchLabels": { "app": "web" } },
                        "namespaceSelector": { "matchLabels": { "team": "a" } },
                        "relabelings": [
                            {
                                "action": "drop", "regex": "proxy",
                                "sourceLabels": ["__meta_kubernetes_pod_container_name"],
                            },
                            {
                                "sourceLabels": ["__meta_kubernetes_namespace_label_team"],
                                "targetLabel": "team",
                            },
                            { "action": "labelkeep", "regex": "team" },
                        ],
                    },
                },
                {
                    "metadata": { "name": "bad", "namespace": "shop" },
                    "spec": { "selector": {}, "relabelings": [{ "regex": "(" }] },
                },
                { "metadata": { "name": "other", "namespace": "bank" }, "spec": { "selector": {} } },
            ])),
        };

        let in_shop: Selector = [("team", "a")].into_iter().collect();
        let (found, reports) = snapshot.find(&in_shop, false);
        let labels: Vec<String> = found.iter().map(|(it, _)| it.labels.to_string()).collect();
        assert_eq!(
            labels,
            [r#"{instance="shop/web:main", job="shop/web:main", team="a"}"#]
        );
        assert_eq!(reports.len(), 2);
        assert!(
            reports[0]
                .error
                .as_ref()
                .unwrap()
                .contains("relabelings[0]")
        );
        assert_eq!(reports[1].pods.len(), 1);
    }
}
