//! The `PodLogs` custom resource: pod selectors and relabeling rules.

use std::borrow::Cow;

use engine::graph::{ComponentError, ErrorContext};
use engine::relabel::RelabelRules;
use k8s_openapi::{
    NamespaceResourceScope,
    apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta},
};
use kube::{Resource, core::Selector};
use kubernetes::RelabelConfig;
use serde::Deserialize;

/// A `PodLogs` resource.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct PodLogs {
    metadata: ObjectMeta,
    #[serde(default)]
    spec: PodLogsSpec,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodLogsSpec {
    /// Selects pods.
    #[serde(default)]
    selector: LabelSelector,
    /// Selects the pods' namespaces.
    #[serde(default)]
    namespace_selector: LabelSelector,
    #[serde(default)]
    relabelings: Vec<RelabelConfig>,
}

/// A resource's compiled selectors and rules.
#[derive(Debug)]
pub(super) struct CompiledPodLogs {
    pub(super) pods: Selector,
    pub(super) namespaces: Selector,
    pub(super) rules: RelabelRules,
}

impl Resource for PodLogs {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn kind(&(): &()) -> Cow<'_, str> {
        "PodLogs".into()
    }

    fn group(&(): &()) -> Cow<'_, str> {
        "monitoring.grafana.com".into()
    }

    fn version(&(): &()) -> Cow<'_, str> {
        "v1alpha2".into()
    }

    fn plural(&(): &()) -> Cow<'_, str> {
        "podlogs".into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl PodLogs {
    /// Compiles the resource.
    ///
    /// # Errors
    /// Fails if a selector or rule is invalid.
    pub(super) fn wanted(&self) -> Result<CompiledPodLogs, ComponentError> {
        let selector = |name: &str, selector: &LabelSelector| {
            let read = Selector::try_from(selector.clone());
            read.context(name)
        };
        let rules = self.spec.relabelings.iter().enumerate();
        let rules = rules.map(|(at, rule)| {
            let rule = rule.compile();
            rule.with_context(|| format!("relabelings[{at}]"))
        });
        Ok(CompiledPodLogs {
            pods: selector("selector", &self.spec.selector)?,
            namespaces: selector("namespaceSelector", &self.spec.namespace_selector)?,
            rules: RelabelRules::new(rules.collect::<Result<Vec<_>, _>>()?),
        })
    }
}

#[cfg(test)]
mod tests {
    use kube::core::SelectorExt;
    use serde_json::json;

    use super::*;

    fn compile_spec(spec: serde_json::Value) -> Result<CompiledPodLogs, ComponentError> {
        let object = json!({ "metadata": { "name": "a" }, "spec": spec });
        serde_json::from_value::<PodLogs>(object).unwrap().wanted()
    }

    #[test]
    fn parses_selectors_and_relabelings() {
        let found = compile_spec(json!({
            "selector": {
                "matchLabels": { "app": "web" },
                "matchExpressions": [{ "key": "tier", "operator": "NotIn", "values": ["test"] }],
            },
            "relabelings": [
                { "action": "LabelMap", "regex": "__meta_kubernetes_pod_label_(.+)" },
                { "sourceLabels": ["a"], "targetLabel": "b", "separator": "" },
            ],
        }))
        .unwrap();
        let labels = |pairs: &[(&str, &str)]| {
            let pairs = pairs.iter();
            pairs
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect()
        };
        assert!(found.pods.matches(&labels(&[("app", "web")])));
        assert!(
            !found
                .pods
                .matches(&labels(&[("app", "web"), ("tier", "test")]))
        );
        assert!(found.namespaces.matches(&labels(&[])));
    }

    #[test]
    fn errors_name_the_invalid_field() {
        for (spec, words) in [
            (
                json!({ "selector": { "matchExpressions": [{ "key": "a", "operator": "Near" }] } }),
                "selector",
            ),
            (
                json!({ "relabelings": [{ "action": "turn" }] }),
                "relabelings[0]: action",
            ),
            (
                json!({ "relabelings": [{ "regex": "(" }] }),
                "relabelings[0]",
            ),
        ] {
            let error = compile_spec(spec).unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
        }
    }
}
