//! Maps Datadog names to OpenTelemetry semantic conventions.

use std::borrow::Cow;

use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, any_value::Value};

use crate::translate::AttributeMap;

const IMAGE_TAGS: &str = "container.image.tags";

/// Datadog tags and attributes with their semantic convention names.
const KNOWN: [(&str, &str); 50] = [
    ("env", "deployment.environment.name"),
    ("service", "service.name"),
    ("version", "service.version"),
    ("container_id", "container.id"),
    ("container_name", "container.name"),
    ("image_name", "container.image.name"),
    ("image_tag", IMAGE_TAGS),
    ("runtime", "container.runtime.name"),
    ("cloud_provider", "cloud.provider"),
    ("region", "cloud.region"),
    ("zone", "cloud.availability_zone"),
    ("task_family", "aws.ecs.task.family"),
    ("task_arn", "aws.ecs.task.arn"),
    ("ecs_cluster_name", "aws.ecs.cluster.arn"),
    ("task_version", "aws.ecs.task.revision"),
    ("ecs_container_name", "aws.ecs.container.arn"),
    ("kube_container_name", "k8s.container.name"),
    ("kube_cluster_name", "k8s.cluster.name"),
    ("kube_deployment", "k8s.deployment.name"),
    ("kube_replica_set", "k8s.replicaset.name"),
    ("kube_stateful_set", "k8s.statefulset.name"),
    ("kube_daemon_set", "k8s.daemonset.name"),
    ("kube_job", "k8s.job.name"),
    ("kube_cronjob", "k8s.cronjob.name"),
    ("kube_namespace", "k8s.namespace.name"),
    ("pod_name", "k8s.pod.name"),
    ("http.client_ip", "client.address"),
    ("http.response.content_length", "http.response.body.size"),
    ("http.status_code", "http.response.status_code"),
    ("http.request.content_length", "http.request.body.size"),
    ("http.referer", "http.request.header.referer"),
    ("http.method", "http.request.method"),
    ("http.route", "http.route"),
    ("http.version", "network.protocol.version"),
    ("http.server_name", "server.address"),
    ("http.url", "url.full"),
    ("http.useragent", "user_agent.original"),
    ("aws.s3.bucket_name", "aws.s3.bucket"),
    ("aws.response.request_id", "aws.request_id"),
    ("aws.service", "rpc.service"),
    ("aws.operation", "rpc.method"),
    ("db.type", "db.system.name"),
    ("db.operation", "db.operation.name"),
    ("db.instance", "db.namespace"),
    ("db.sql.table", "db.collection.name"),
    ("db.pool.name", "db.client.connection.pool.name"),
    ("db.statement", "db.query.text"),
    ("process_id", "process.pid"),
    ("error.stacktrace", "exception.stacktrace"),
    ("error.msg", "exception.message"),
];

fn known_translation(name: &str) -> Option<&'static str> {
    let mut all = KNOWN.iter();
    let found = all.find(|(known, _)| known.eq_ignore_ascii_case(name))?;
    Some(found.1)
}

/// Translates an attribute name.
pub(super) fn translate_name(name: &str) -> Cow<'_, str> {
    if let Some(known) = known_translation(name) {
        return known.into();
    }
    for (before, after) in [
        ("http.request.headers.", "http.request.header."),
        ("http.response.headers.", "http.response.header."),
    ] {
        if let Some(header) = name.strip_prefix(before) {
            return format!("{after}{header}").into();
        }
    }
    name.into()
}

/// Splits tags into resource attributes and item attributes.
pub(super) fn split_tags<'t>(
    host: &str,
    tags: impl Iterator<Item = &'t str>,
) -> (AttributeMap, AttributeMap) {
    let mut resource = AttributeMap::default();
    let mut rest = AttributeMap::default();
    if !host.is_empty() {
        resource.put_text("host.name", host);
    }

    for tag in tags.filter(|tag| !tag.is_empty()) {
        let (name, value) = match tag.split_once(':') {
            Some((name, value)) => (Cow::Borrowed(name), value),
            None => (format!("unnamed_{tag}").into(), tag),
        };
        let translated = translate_name(&name);
        // The semantic conventions define these as arrays.
        let lists = [IMAGE_TAGS, "http.request.header.", "http.response.header."];
        let is_list = lists.iter().any(|head| translated.starts_with(head));
        let value = Value::StringValue(value.to_owned());
        let value = if is_list {
            Value::ArrayValue(ArrayValue {
                values: vec![AnyValue { value: Some(value) }],
            })
        } else {
            value
        };

        if is_list || known_translation(&name).is_some() {
            resource.put(&translated, value)
        } else {
            rest.put(&translated, value)
        }
    }
    (resource, rest)
}
