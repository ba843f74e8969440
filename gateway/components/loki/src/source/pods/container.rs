//! Derives a container's identity and entry labels from a target.

use engine::{batch::Labels, discovery::Target, graph::ComponentError};

use crate::labels::INTERNAL;

/// Prefix of discovery labels.
const META: &str = "__meta_";

/// The labels that identify a container. In each pair, the first one present is used.
const NAMESPACE: [&str; 2] = ["__pod_namespace__", "__meta_kubernetes_namespace"];
const POD: [&str; 2] = ["__pod_name__", "__meta_kubernetes_pod_name"];
const NAME: [&str; 2] = [
    "__pod_container_name__",
    "__meta_kubernetes_pod_container_name",
];
const UID: [&str; 2] = ["__pod_uid__", "__meta_kubernetes_pod_uid"];

/// The labels that serve only to identify a container.
pub(in super::super) const IDENTITY: [&str; 4] = [NAMESPACE[0], POD[0], NAME[0], UID[0]];

/// A container of a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in super::super) struct Container {
    pub(super) namespace: String,
    pub(super) pod: String,
    pub(super) name: String,
    /// The pod's UID, because pod names can be reused.
    pub(super) uid: String,
    /// The labels of its entries.
    pub(in super::super) labels: Labels,
}

impl Container {
    /// Parses a target. Entries get the target's labels. `job` defaults to the given value and
    /// `instance` to `namespace/pod:container`.
    ///
    /// # Errors
    /// Fails if an identifying label is missing.
    pub(in super::super) fn new(
        target: &Target,
        job: &str,
        keeps_meta: bool,
    ) -> Result<Self, ComponentError> {
        let require_label = |what: &str, names: [&str; 2]| {
            let mut values = names.iter().filter_map(|name| target.get(name));
            let value = values.find(|value| !value.is_empty());
            value
                .map(str::to_owned)
                .ok_or_else(|| format!("missing label {} or {} ({what})", names[0], names[1]))
        };
        let namespace = require_label("pod namespace", NAMESPACE)?;
        let pod = require_label("pod name", POD)?;
        let name = require_label("container name", NAME)?;
        let uid = require_label("pod UID", UID)?;

        let public = target.iter().filter(|(name, value)| {
            let is_public = !name.starts_with(INTERNAL) || (keeps_meta && name.starts_with(META));
            is_public && !value.is_empty()
        });
        let mut labels: Labels = public.collect();
        let instance = format!("{namespace}/{pod}:{name}");
        for (name, value) in [("job", job), ("instance", &*instance)] {
            if target.get(name).is_none() {
                labels.set(name, value);
            }
        }

        Ok(Self {
            namespace,
            pod,
            name,
            uid,
            labels,
        })
    }

    /// Returns `namespace/pod:container`.
    pub(super) fn path(&self) -> String {
        format!("{}/{}:{}", self.namespace, self.pod, self.name)
    }

    /// Identifies the container independently of its labels.
    pub(in super::super) fn identity(&self) -> String {
        format!("{}:{}", self.path(), self.uid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod_target(more: &[(&str, &str)]) -> Target {
        let known = [
            ("__meta_kubernetes_namespace", "shop"),
            ("__meta_kubernetes_pod_name", "web-1"),
            ("__meta_kubernetes_pod_container_name", "nginx"),
            ("__meta_kubernetes_pod_uid", "u"),
        ];
        Target::new(known.into_iter().chain(more.iter().copied()))
    }

    #[test]
    fn entries_get_public_target_labels() {
        let labels = |target: &Target, keeps_meta| {
            let container = Container::new(target, "a.b", keeps_meta).unwrap();
            container.labels.to_string()
        };
        assert_eq!(
            labels(&pod_target(&[("app", "x"), ("__address__", "h:1")]), false),
            r#"{app="x", instance="shop/web-1:nginx", job="a.b"}"#
        );
        let other = pod_target(&[("job", "j"), ("instance", "i"), ("__pod_name__", "web-2")]);
        assert_eq!(labels(&other, false), r#"{instance="i", job="j"}"#);
        assert_eq!(Container::new(&other, "", false).unwrap().pod, "web-2");
        let with_meta = Container::new(&pod_target(&[("__tmp", "x")]), "a.b", true).unwrap();
        assert_eq!(
            with_meta.labels.get("__meta_kubernetes_pod_name"),
            Some("web-1")
        );
        assert_eq!(with_meta.labels.get("__tmp"), None);
        let error = Container::new(&Target::new([("__pod_name__", "a")]), "", false)
            .unwrap_err()
            .to_string();
        assert!(error.contains("__meta_kubernetes_namespace"), "{error}");
    }
}
