//! Reads the receivers that a pod requests from its annotations.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use convert::AnnotatedReceiver;
use kube::{ResourceExt, core::DynamicObject};
use serde_json::Value;

use super::Arguments;
use crate::polling::{json::JsonFields, kubernetes::container_id};

const PREFIX: &str = "io.opentelemetry.discovery";

/// The variables that become resource attributes of all data.
const POD_ATTRIBUTES: [(&str, &str); 3] = [
    ("k8s.namespace.name", "pod.namespace"),
    ("k8s.pod.name", "pod.name"),
    ("k8s.pod.uid", "pod.uid"),
];

/// The variables that become resource attributes of logs.
const CONTAINER_ATTRIBUTES: [(&str, &str); 3] = [
    ("k8s.container.name", "container_name"),
    ("container.id", "container_id"),
    ("container.image.name", "container_image"),
];

type Strings = BTreeMap<String, String>;

/// A receiver is restarted if any of this changes.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ReceiverRequest {
    /// The pod and its port or container, for messages.
    pub(super) name: String,
    /// For a log receiver, identifies its read positions within the pod.
    pub(super) log_key: Option<String>,
    pub(super) receiver: AnnotatedReceiver,
    pub(super) attributes: Strings,
    pub(super) uses_host_network: bool,
    /// Whether the settings come from the operator, so that the limits for annotations do not apply.
    pub(super) is_template: bool,
}

pub(super) fn requests(pod: &DynamicObject, arguments: &Arguments) -> Vec<ReceiverRequest> {
    let mut requests = Vec::new();
    for spec in pod.data.list("/spec/containers") {
        let status = pod
            .data
            .named("/status/containerStatuses", spec.text("/name"));
        let container = AnnotatedContainer {
            pod,
            spec,
            status,
            defaults: &arguments.default_annotations,
        };
        // The log of a container that has exited may have unread lines.
        if !status.text("/containerID").is_empty() {
            requests.extend(container.logs());
        }
        if status["state"]["running"].is_object() {
            requests.extend(
                spec.list("/ports")
                    .iter()
                    .filter_map(|port| container.metrics(port)),
            );
        }
    }

    // Newer type names separate words with underscores.
    requests.retain(|request| {
        !arguments
            .ignore_receivers
            .iter()
            .any(|kind| kind.replace('_', "") == request.receiver.kind.replace('_', ""))
    });
    requests
}

struct AnnotatedContainer<'a> {
    pod: &'a DynamicObject,
    spec: &'a Value,
    status: &'a Value,
    defaults: &'a Strings,
}

impl AnnotatedContainer<'_> {
    /// An annotation for one port or container overrides that for the pod.
    fn annotation(&self, signal: &str, scope: &str, key: &str) -> &str {
        let keys = [
            format!("{PREFIX}.{signal}.{scope}/{key}"),
            format!("{PREFIX}.{signal}/{key}"),
        ];
        let value = keys
            .iter()
            .find_map(|key| self.pod.annotations().get(key).or(self.defaults.get(key)));
        value.map_or("", String::as_str)
    }

    fn variables(&self) -> Strings {
        let metadata = &self.pod.metadata;
        let ip = self.pod.data.text("/status/podIP");
        let fixed = [
            (
                "pod.namespace",
                metadata.namespace.as_deref().unwrap_or_default(),
            ),
            ("pod.name", metadata.name.as_deref().unwrap_or_default()),
            ("pod.uid", metadata.uid.as_deref().unwrap_or_default()),
            ("container_name", self.spec.text("/name")),
            (
                "container_id",
                container_id(self.status.text("/containerID")),
            ),
            ("container_image", self.spec.text("/image")),
            ("endpoint", ip),
            ("host", ip),
        ];
        let labels = self
            .pod
            .labels()
            .iter()
            .map(|(key, value)| (format!("pod.labels[\"{key}\"]"), value.clone()));
        labels
            .chain(fixed.map(|(name, value)| (name.to_owned(), value.to_owned())))
            .collect()
    }

    fn logs(&self) -> Option<ReceiverRequest> {
        let container = self.spec.text("/name");
        let mut request = self.request("logs", container, "filelog")?;
        let variables = &request.receiver.variables;
        let directory = POD_ATTRIBUTES
            .map(|(_, name)| variables[name].as_str())
            .join("_");
        request
            .attributes
            .extend(select_attributes(variables, CONTAINER_ATTRIBUTES));
        // `filelog` evaluates expressions in attributes, and Kubernetes accepts any string as an image.
        request
            .attributes
            .retain(|_, value| !value.contains("EXPR("));
        request.receiver.target = format!("/var/log/pods/{directory}/{container}/*.log");
        request.log_key = Some(container.to_owned());
        Some(request)
    }

    fn metrics(&self, port: &Value) -> Option<ReceiverRequest> {
        let number = u16::try_from(port["containerPort"].as_u64()?).ok()?;
        let ip: IpAddr = self.pod.data.text("/status/podIP").parse().ok()?;
        let scope = number.to_string();
        let endpoint = SocketAddr::new(ip, number).to_string();
        let mut request = self.request(
            "metrics",
            &scope,
            self.annotation("metrics", &scope, "scraper"),
        )?;
        request.receiver.variables.extend([
            ("port".to_owned(), scope),
            ("endpoint".to_owned(), endpoint.clone()),
        ]);
        request.receiver.target = endpoint;
        Some(request)
    }

    /// Returns a request without a target, if the annotations enable it.
    fn request(&self, signal: &str, scope: &str, kind: &str) -> Option<ReceiverRequest> {
        if kind.is_empty() || self.annotation(signal, scope, "enabled") != "true" {
            return None;
        }
        let variables = self.variables();
        Some(ReceiverRequest {
            name: format!(
                "{}/{}:{scope}",
                variables["pod.namespace"], variables["pod.name"]
            ),
            log_key: None,
            is_template: false,
            uses_host_network: self.pod.data["spec"]["hostNetwork"] == true,
            attributes: select_attributes(&variables, POD_ATTRIBUTES),
            receiver: AnnotatedReceiver {
                kind: kind.to_owned(),
                config: self.annotation(signal, scope, "config").to_owned(),
                target: String::new(),
                variables,
            },
        })
    }
}

fn select_attributes(variables: &Strings, attributes: [(&str, &str); 3]) -> Strings {
    attributes
        .map(|(key, name)| (key.to_owned(), variables[name].clone()))
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scoped_annotations_override_the_pod_and_the_defaults() {
        let pod: DynamicObject = serde_json::from_value(serde_json::json!({
            "metadata": {"name": "p", "namespace": "n", "uid": "u", "annotations": {
                "io.opentelemetry.discovery.logs.quiet/enabled": "false",
                "io.opentelemetry.discovery.metrics/enabled": "true",
                "io.opentelemetry.discovery.metrics/scraper": "nginx",
                "io.opentelemetry.discovery.metrics.6379/scraper": "redis",
            }},
            "spec": {"containers": [
                {"name": "quiet", "ports": [{"containerPort": 80}, {"containerPort": 6379}]},
                {"name": "exited", "image": "EXPR(env('A'))", "ports": [{"containerPort": 6379}]},
                {"name": "waiting"},
            ]},
            "status": {"podIP": "::1", "containerStatuses": [
                {"name": "quiet", "containerID": "cri://1", "state": {"running": {}}},
                {"name": "exited", "containerID": "cri://2", "state": {"terminated": {}}},
            ]},
        }))
        .unwrap();
        let arguments: Arguments = support::testing::decode(
            r#"default_annotations = {"io.opentelemetry.discovery.logs/enabled" = "true"}
            ignore_receivers = ["nginx"]
            output { }"#,
        )
        .unwrap();

        let found = requests(&pod, &arguments);
        let targets: Vec<_> = found.iter().map(|it| it.receiver.target.as_str()).collect();
        assert_eq!(targets, ["[::1]:6379", "/var/log/pods/n_p_u/exited/*.log"]);
        assert_eq!(found[1].attributes["container.id"], "2");
        assert!(!found[1].attributes.contains_key("container.image.name"));
    }
}
