//! The log documents of the `ecs` mapping mode, in the Elastic Common Schema.

use protos::otlp::logs::v1::LogRecord;
use serde_json::{Value as Json, json};

use super::fields::{DocumentFields, date_nanos};
use crate::{
    item::ItemContext,
    value::{JsonMap, hex_id, to_json, to_text},
};

/// Attributes and their ECS fields. An attribute with an empty field is not stored.
type FieldNames = [(&'static str, &'static str)];

const RESOURCE_FIELDS: &FieldNames = &[
    ("cloud.platform", "cloud.service.name"),
    ("container.image.tags", "container.image.tag"),
    ("deployment.environment", "service.environment"),
    ("deployment.environment.name", "service.environment"),
    ("host.arch", "host.architecture"),
    ("k8s.cluster.name", "orchestrator.cluster.name"),
    ("k8s.container.name", "kubernetes.container.name"),
    ("k8s.cronjob.name", "kubernetes.cronjob.name"),
    ("k8s.daemonset.name", "kubernetes.daemonset.name"),
    ("k8s.deployment.name", "kubernetes.deployment.name"),
    ("k8s.job.name", "kubernetes.job.name"),
    ("k8s.namespace.name", "kubernetes.namespace"),
    ("k8s.node.name", "kubernetes.node.name"),
    ("k8s.pod.name", "kubernetes.pod.name"),
    ("k8s.pod.uid", "kubernetes.pod.uid"),
    ("k8s.replicaset.name", "kubernetes.replicaset.name"),
    ("k8s.statefulset.name", "kubernetes.statefulset.name"),
    ("os.description", "host.os.full"),
    ("os.name", "host.os.name"),
    ("os.type", "host.os.platform"),
    ("os.version", "host.os.version"),
    ("process.executable.path", "process.executable"),
    ("process.runtime.name", "service.runtime.name"),
    ("process.runtime.version", "service.runtime.version"),
    ("service.instance.id", "service.node.name"),
    ("telemetry.distro.name", ""),
    ("telemetry.distro.version", ""),
    ("telemetry.sdk.language", ""),
    ("telemetry.sdk.name", ""),
    ("telemetry.sdk.version", ""),
];

const RECORD_FIELDS: &FieldNames = &[
    ("event.name", "event.action"),
    ("exception.escaped", "event.error.exception.handled"),
    ("exception.message", "error.message"),
    ("exception.stacktrace", "error.stacktrace"),
    ("exception.type", "error.type"),
];

pub(super) fn log_fields(
    record: &LogRecord,
    attributes: &JsonMap,
    context: &ItemContext<'_>,
) -> DocumentFields {
    let resource = |key: &str| context.resource.get(key).and_then(Json::as_str);
    let distro = resource("telemetry.distro.name");
    let language = resource("telemetry.sdk.language").or(distro.and(Some("unknown")));
    let agent = [
        resource("telemetry.sdk.name").or(Some("otlp")),
        language,
        distro,
    ];
    let agent: Vec<&str> = agent.into_iter().flatten().collect();

    let system = match (resource("os.name"), resource("os.type")) {
        (Some("Android"), _) => "android",
        (Some("iOS"), _) => "ios",
        (_, Some("darwin")) => "macos",
        (_, Some("aix" | "hpux" | "solaris")) => "unix",
        (_, Some(same @ ("linux" | "windows"))) => same,
        _ => "",
    };

    let body = to_json(record.body.as_ref());
    let mut fields = DocumentFields::default();
    fields.set_present(&json!({ "host.hostname": resource("host.name") }));
    fields.set_attributes("", &rename_attributes(&context.resource, RESOURCE_FIELDS));
    fields.set_attributes("", &context.scope_attributes);
    fields.set_attributes("", &rename_attributes(attributes, RECORD_FIELDS));
    fields.set_present(&json!({
        "@timestamp": date_nanos(context.log_time(record)),
        "agent.name": agent.join("/"),
        "agent.version": resource("telemetry.distro.version").or(resource("telemetry.sdk.version")),
        "event.severity": (record.severity_number != 0).then_some(record.severity_number),
        "host.os.type": system,
        "log.level": record.severity_text,
        "message": (body.is_string() || !attributes.contains_key("message")).then(|| to_text(&body)),
        "span.id": hex_id(&record.span_id),
        "trace.id": hex_id(&record.trace_id),
    }));
    fields
}

/// The field that stores a resource attribute.
pub(super) fn resource_field(attribute: &str) -> &str {
    let entry = RESOURCE_FIELDS.iter().find(|(name, _)| *name == attribute);
    entry.map_or(attribute, |(_, field)| field)
}

fn rename_attributes(attributes: &JsonMap, names: &FieldNames) -> JsonMap {
    let rename = |(key, value): (&String, &Json)| {
        let name = names
            .iter()
            .find(|pair| pair.0 == key.as_str())
            .map_or(key.as_str(), |pair| pair.1);
        (!name.is_empty()).then(|| (name.to_owned(), value.clone()))
    };
    attributes.iter().filter_map(rename).collect()
}
