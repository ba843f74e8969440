//! Converts Kubernetes objects to metrics.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;

use crate::polling::{
    catalog::{MetricCatalog, MetricDefinition, MetricKind},
    json::JsonFields,
    kubernetes::{container_id, quantity::parse_quantity},
    scrape::{PointValue, ScrapedResource},
};

const POD_PHASES: &[&str] = &["Pending", "Running", "Succeeded", "Failed"];
const POD_REASONS: &[&str] = &[
    "Evicted",
    "NodeAffinity",
    "NodeLost",
    "Shutdown",
    "UnexpectedAdmissionError",
];

/// The configured node conditions and resources, by metric name.
#[derive(Clone)]
pub(super) struct NodeMetrics {
    conditions: BTreeMap<String, String>,
    allocatable: BTreeMap<String, String>,
}

impl NodeMetrics {
    pub(super) fn new(conditions: &[String], allocatable: &[String]) -> Self {
        let by_metric = |prefix: &str, names: &[String]| -> BTreeMap<String, String> {
            names
                .iter()
                .map(|name| {
                    (
                        format!("k8s.node.{prefix}_{}", snake_case(name)),
                        name.clone(),
                    )
                })
                .collect()
        };
        Self {
            conditions: by_metric("condition", conditions),
            allocatable: by_metric("allocatable", allocatable),
        }
    }

    pub(super) fn definitions(&self) -> Vec<MetricDefinition> {
        let gauge = |name: &str, unit: &'static str, description: &'static str| MetricDefinition {
            name: name.to_owned(),
            is_enabled: true,
            is_double: unit == "{cpu}",
            kind: MetricKind::Gauge,
            unit,
            description,
        };
        let conditions = self
            .conditions
            .keys()
            .map(|name| gauge(name, "", "1 is true, 0 is false and -1 is unknown."));
        let allocatable = self.allocatable.iter().map(|(name, resource)| {
            let unit = match resource.as_str() {
                "cpu" => "{cpu}",
                "pods" => "{pod}",
                "memory" | "storage" | "ephemeral-storage" => "By",
                _ => "",
            };
            gauge(name, unit, "The amount that pods can request.")
        });
        conditions.chain(allocatable).collect()
    }

    fn record(&self, node: &Value, resource: &mut ScrapedResource) {
        resource.set(
            "k8s.kubelet.version",
            node.text("/status/nodeInfo/kubeletVersion"),
        );
        let conditions = node.list("/status/conditions");
        let status = |condition: &Value| tristate_value(condition.text("/status"), "True", "False");
        for condition in conditions {
            resource.record(
                "k8s.node.condition",
                status(condition),
                &[("condition", condition.text("/type"))],
            );
        }
        for (metric, name) in &self.conditions {
            let condition = conditions
                .iter()
                .find(|condition| condition.text("/type") == name);
            resource.record(metric, condition.map_or(-1, status), &[]);
        }
        for (metric, name) in &self.allocatable {
            if let Some(amount) = node["status"]["allocatable"][name]
                .as_str()
                .and_then(parse_quantity)
            {
                resource.record(metric, amount, &[]);
            }
        }
    }
}

pub(super) struct ObjectConverter {
    pub(super) catalog: Arc<MetricCatalog>,
    pub(super) node_metrics: NodeMetrics,
}

impl ObjectConverter {
    pub(super) fn convert(&self, kind: &str, object: &Value) -> Vec<ScrapedResource> {
        let mut resource = ScrapedResource::new(
            &self.catalog,
            &[("k8s.namespace.name", object.text("/metadata/namespace"))],
        );
        resource.set(&format!("k8s.{kind}.name"), object.text("/metadata/name"));
        resource.set(&format!("k8s.{kind}.uid"), object.text("/metadata/uid"));
        match kind {
            "pod" => return convert_pod(object, resource),
            "node" => self.node_metrics.record(object, &mut resource),
            "namespace" => resource.record(
                "k8s.namespace.phase",
                tristate_value(object.text("/status/phase"), "Active", "Terminating"),
                &[],
            ),
            "cronjob" => resource.record(
                "k8s.cronjob.active_jobs",
                object.list("/status/active").len(),
                &[],
            ),
            "resourcequota" => record_quota(object, &mut resource),
            // The API omits the counts in a status that are zero.
            _ => resource.record_group(kind, &[], |key| {
                object
                    .number(key)
                    .or(key.starts_with("/status").then_some(PointValue::Int(0)))
            }),
        }
        vec![resource]
    }
}

fn convert_pod(pod: &Value, mut resource: ScrapedResource) -> Vec<ScrapedResource> {
    resource.set("k8s.node.name", pod.text("/spec/nodeName"));
    let containers = pod.list("/spec/containers").iter();
    let mut all: Vec<_> = containers
        .map(|spec| convert_container(pod, spec, resource.clone()))
        .collect();
    resource.set("k8s.pod.qos_class", pod.text("/status/qosClass"));
    for (metric, values, key) in [
        ("k8s.pod.phase", POD_PHASES, "/status/phase"),
        ("k8s.pod.status_reason", POD_REASONS, "/status/reason"),
    ] {
        let index = values.iter().position(|value| *value == pod.text(key));
        resource.record(metric, index.unwrap_or(values.len()) + 1, &[]);
    }
    all.push(resource);
    all
}

fn convert_container(pod: &Value, spec: &Value, mut resource: ScrapedResource) -> ScrapedResource {
    resource.set("k8s.container.name", spec.text("/name"));
    resource.record_group("container", &[], |key| {
        parse_quantity(spec.text(key)).map(PointValue::Double)
    });
    let status = pod.named("/status/containerStatuses", spec.text("/name"));
    if let Some(restarts) = status.number("/restartCount") {
        let image = status.text("/image").split('@').next().unwrap_or_default();
        let (name, tag) = image
            .rsplit_once(':')
            .filter(|(_, tag)| !tag.contains('/'))
            .unwrap_or((image, "latest"));
        resource.set("container.id", container_id(status.text("/containerID")));
        resource.set("container.image.name", name);
        resource.set("container.image.tag", tag);
        resource.set(
            "k8s.container.status.last_terminated_reason",
            status.text("/lastState/terminated/reason"),
        );
        resource.record("k8s.container.restarts", restarts, &[]);
        resource.record(
            "k8s.container.ready",
            i64::from(status["ready"].as_bool().unwrap_or_default()),
            &[],
        );
    }
    resource
}

fn record_quota(quota: &Value, resource: &mut ScrapedResource) {
    for (metric, key) in [
        ("k8s.resource_quota.hard_limit", "hard"),
        ("k8s.resource_quota.used", "used"),
    ] {
        for (name, amount) in quota["status"][key].as_object().into_iter().flatten() {
            if let Some(amount) = amount.as_str().and_then(parse_quantity) {
                let amount = if name.ends_with(".cpu") {
                    (amount * 1000.0).round()
                } else {
                    amount.ceil()
                };
                resource.record(metric, amount, &[("resource", name.as_str())]);
            }
        }
    }
}

fn tristate_value(value: &str, one: &str, zero: &str) -> i64 {
    [zero, one]
        .iter()
        .position(|known| *known == value)
        .map_or(-1, |index| index as i64)
}

/// Converts names such as `PIDPressure` and `ephemeral-storage`.
fn snake_case(name: &str) -> String {
    let characters: Vec<char> = name.replace(['-', '.'], "_").chars().collect();
    let is_lower = |index: usize| characters.get(index).is_some_and(char::is_ascii_lowercase);
    let mut result = String::new();
    for (index, character) in characters.iter().enumerate() {
        if index > 0
            && character.is_ascii_uppercase()
            && (is_lower(index - 1) || is_lower(index + 1))
        {
            result.push('_');
        }
        result.push(character.to_ascii_lowercase());
    }
    result
}
