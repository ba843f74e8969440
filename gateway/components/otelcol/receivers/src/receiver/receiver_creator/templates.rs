//! Applies the configured templates to the endpoints of a pod.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use convert::AnnotatedReceiver;
use engine::graph::{ComponentError, ErrorContext};
use kube::{ResourceExt, core::DynamicObject};
use serde_json::{Value, json};
use stanza::{ExpressionError, VariableExpression};
use syntax::Secret;

use super::annotations::ReceiverRequest;
use crate::polling::{json::JsonFields, kubernetes::container_id};

const VARIABLES: [&str; 16] = [
    "annotations",
    "container_id",
    "container_image",
    "container_name",
    "endpoint",
    "host",
    "id",
    "labels",
    "name",
    "namespace",
    "pod",
    "port",
    "protocol",
    "transport",
    "type",
    "uid",
];

const RECEIVER_TYPES: [&str; 7] = [
    "filelog",
    "httpcheck",
    "nginx",
    "postgresql",
    "prometheus",
    "prometheussimple",
    "redis",
];

/// Starts a receiver for each pod, port or container that matches a rule.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct TemplateBlock {
    /// `filelog`, `httpcheck`, `nginx`, `postgresql`, `prometheus`, `prometheus_simple` or `redis`.
    /// Add `/NAME` to use a type twice.
    #[attr]
    receiver: String,
    /// The Collector's rule for endpoints whose `type` is `pod`, `port` or `pod.container`, such as
    /// `type == "port" && port == 6379`.
    #[attr]
    rule: String,
    /// The receiver's Collector settings as a JSON object. Backticks in a string enclose an expression.
    #[attr]
    config: Option<Secret>,
    /// Resource attributes, with expressions in backticks. An empty value removes a default one.
    #[attr(default)]
    resource_attributes: BTreeMap<String, String>,
}

pub(super) struct ReceiverTemplate {
    block: TemplateBlock,
    kind: String,
    rule: VariableExpression,
    config: Value,
}

impl ReceiverTemplate {
    pub(super) fn new(block: &TemplateBlock) -> Result<Self, ComponentError> {
        let kind = block
            .receiver
            .split('/')
            .next()
            .unwrap_or_default()
            .replace('_', "");
        if !RECEIVER_TYPES.contains(&kind.as_str()) {
            return Err(format!(
                "a template cannot start {:?}: expected one of {}",
                block.receiver,
                RECEIVER_TYPES.join(", ")
            )
            .into());
        }

        let config = block.config.as_ref().map_or("{}", Secret::expose);
        Ok(Self {
            block: block.clone(),
            kind,
            rule: compile_expression(&block.rule).context("invalid rule")?,
            config: serde_json::from_str(config).context("config is not JSON")?,
        })
    }

    fn build_request(
        &self,
        pod: &DynamicObject,
        endpoint: &Value,
    ) -> Result<Option<ReceiverRequest>, ComponentError> {
        if self.rule.evaluate(endpoint)? != true {
            return Ok(None);
        }

        let mut config = self.config.clone();
        expand_value(&mut config, endpoint)?;
        let mut attributes = default_attributes(endpoint);
        for (name, template) in &self.block.resource_attributes {
            attributes.insert(
                name.clone(),
                format_value(&expand_string(template, endpoint)?),
            );
        }
        attributes.retain(|_, value| !value.is_empty() && !value.contains("EXPR("));

        let key = format!("{}:{}", endpoint.text("/id"), self.block.receiver);
        Ok(Some(ReceiverRequest {
            name: format!(
                "{}/{}:{}",
                endpoint.text("/pod/namespace"),
                endpoint.text("/pod/name"),
                self.block.receiver
            ),
            log_key: (self.kind == "filelog").then_some(key),
            receiver: AnnotatedReceiver {
                kind: self.kind.clone(),
                config: config.to_string(),
                target: endpoint.text("/endpoint").to_owned(),
                variables: BTreeMap::new(),
            },
            attributes,
            uses_host_network: pod.data["spec"]["hostNetwork"] == true,
            is_template: true,
        }))
    }
}

/// Adds to the `requests` from annotations, which take precedence for their port or container.
pub(super) fn add_requests(
    templates: &[ReceiverTemplate],
    pod: &DynamicObject,
    requests: &mut Vec<ReceiverRequest>,
) {
    if templates.is_empty() {
        return;
    }

    let mut endpoints = list_endpoints(pod);
    endpoints.retain(|endpoint| {
        !requests.iter().any(|request| match &request.log_key {
            Some(container) => {
                endpoint["type"] == "pod.container" && endpoint["container_name"] == *container
            }
            None => endpoint["endpoint"] == request.receiver.target,
        })
    });

    for endpoint in &endpoints {
        for template in templates {
            match template.build_request(pod, endpoint) {
                Ok(request) => requests.extend(request),
                Err(error) => tracing::warn!(
                    pod = pod.name_any(),
                    receiver = template.block.receiver,
                    "failed to apply a receiver template: {error}"
                ),
            }
        }
    }
}

/// Returns the variables of each endpoint.
fn list_endpoints(pod: &DynamicObject) -> Vec<Value> {
    let uid = pod.uid().unwrap_or_default();
    let host = pod.data.text("/status/podIP");
    let mut base = json!({ "name": pod.name_any(), "namespace": pod.namespace(), "uid": uid });
    base["labels"] = json!(pod.labels());
    base["annotations"] = json!(pod.annotations());
    base["pod"] = base.clone();
    base["host"] = host.into();
    base["endpoint"] = host.into();
    base["type"] = "pod".into();
    base["id"] = uid.as_str().into();

    let mut endpoints = Vec::new();
    if pod.data.text("/status/phase") == "Running" {
        endpoints.push(base.clone());
    }
    for spec in pod.data.list("/spec/containers") {
        let name = spec.text("/name");
        let status = pod.data.named("/status/containerStatuses", name);
        // The log of a container that has exited may have unread lines.
        if status.text("/containerID").is_empty() {
            continue;
        }

        let mut container = base.clone();
        container["type"] = "pod.container".into();
        container["id"] = format!("{uid}/{name}").into();
        container["container_name"] = name.into();
        container["container_id"] = container_id(status.text("/containerID")).into();
        container["container_image"] = spec.text("/image").into();
        if status["state"]["running"].is_object() {
            endpoints.extend(
                spec.list("/ports")
                    .iter()
                    .filter_map(|port| describe_port(&container, port)),
            );
        }
        endpoints.push(container);
    }
    endpoints
}

fn describe_port(container: &Value, port: &Value) -> Option<Value> {
    let number = u16::try_from(port["containerPort"].as_u64()?).ok()?;
    let address: IpAddr = container.text("/host").parse().ok()?;
    let protocol = port["protocol"].as_str().unwrap_or("TCP");

    let mut endpoint = container.clone();
    endpoint["type"] = "port".into();
    endpoint["id"] = format!("{}({number})", container.text("/id")).into();
    endpoint["name"] = port.text("/name").into();
    endpoint["port"] = number.into();
    endpoint["protocol"] = protocol.into();
    endpoint["transport"] = protocol.into();
    endpoint["endpoint"] = SocketAddr::new(address, number).to_string().into();
    Some(endpoint)
}

fn default_attributes(endpoint: &Value) -> BTreeMap<String, String> {
    let mut pointers = vec![
        ("k8s.namespace.name", "/pod/namespace"),
        ("k8s.pod.name", "/pod/name"),
        ("k8s.pod.uid", "/pod/uid"),
    ];
    if endpoint["type"] == "pod.container" {
        pointers.extend([
            ("k8s.container.name", "/container_name"),
            ("container.id", "/container_id"),
            ("container.image.name", "/container_image"),
        ]);
    }
    pointers
        .into_iter()
        .map(|(name, pointer)| (name.to_owned(), endpoint.text(pointer).to_owned()))
        .collect()
}

fn compile_expression(source: &str) -> Result<VariableExpression, ExpressionError> {
    VariableExpression::new(source, &VARIABLES, otelcol_shared::statements::pattern)
}

fn expand_value(value: &mut Value, endpoint: &Value) -> Result<(), ComponentError> {
    match value {
        Value::String(template) => *value = expand_string(template, endpoint)?,
        Value::Array(elements) => {
            for element in elements {
                expand_value(element, endpoint)?;
            }
        }
        Value::Object(members) => {
            for member in members.values_mut() {
                expand_value(member, endpoint)?;
            }
        }
        _ => {}
    }
    Ok(())
}

/// A template that is a single expression keeps the type of its value.
fn expand_string(template: &str, endpoint: &Value) -> Result<Value, ComponentError> {
    let mut expanded = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once('`') {
        if let Some(before) = before.strip_suffix('\\') {
            expanded.extend([before, "`"]);
            rest = after;
            continue;
        }

        let (source, after) = after.split_once('`').ok_or("a backtick is not closed")?;
        let value = compile_expression(source)?.evaluate(endpoint)?;
        let text = format_value(&value);
        // `filelog` would evaluate it, and the pod's author must not read the environment.
        if text.contains("EXPR(") {
            return Err("a value from the pod contains EXPR(".into());
        }
        if source.len() + "``".len() == template.len() {
            return Ok(value);
        }
        expanded.extend([before, &text]);
        rest = after;
    }
    Ok((expanded + rest).into())
}

fn format_value(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collector_template_applies_to_matching_ports() {
        let yaml = r#"
extensions: {k8s_observer: {}}
receivers:
  receiver_creator:
    watch_observers: [k8s_observer]
    resource_attributes: {port: {k8s.pod.uid: ''}}
    receivers:
      redis/cache:
        rule: type == "port" && port == 6379 && pod.labels["app"] matches "^ca"
        config: {collection_interval: '`"every" in pod.annotations ? 1 : 30`s'}
        resource_attributes: {app: '`pod.labels["app"]`'}
exporters: {debug: {}}
service: {pipelines: {metrics: {receivers: [receiver_creator], exporters: [debug]}}}"#;
        let conversion = convert::convert(convert::Format::Otelcol, yaml, &[], |_| true);
        let (_, block) = conversion
            .accepted(false)
            .unwrap()
            .split_once("template {")
            .unwrap();
        let (block, _) = block.split_once("\n\t}").unwrap();
        let template = ReceiverTemplate::new(&support::testing::decode(block).unwrap()).unwrap();

        let pod = json!({
            "metadata": {"name": "p", "namespace": "n", "uid": "u", "labels": {"app": "cart"}},
            "spec": {"containers": [
                {"name": "c", "ports": [{"containerPort": 80}, {"containerPort": 6379}]},
            ]},
            "status": {"podIP": "::1", "phase": "Running", "containerStatuses": [
                {"name": "c", "containerID": "cri://1", "state": {"running": {}}},
            ]},
        });
        let mut requests = Vec::new();
        add_requests(
            &[template],
            &serde_json::from_value(pod).unwrap(),
            &mut requests,
        );

        assert_eq!(requests.len(), 1);
        assert_eq!(
            json!(requests[0].attributes),
            json!({"app": "cart", "k8s.namespace.name": "n", "k8s.pod.name": "p"})
        );
        let arguments = requests[0].receiver.convert_trusted().unwrap();
        assert!(
            arguments.contains("[::1]:6379") && arguments.contains("30s"),
            "{arguments}"
        );
    }
}
