//! Converts the `add_*_metadata` processors. Their connection settings move to the `filebeat` block.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::{
    operators::{json_to_expression, to_json},
    settings::{list_at, read_duration, read_flag, setting_at},
};
use crate::{
    body::BlockBody,
    table::{Converter, FieldMapping, also, elsewhere, group, ignored, unsupported},
    yaml::YamlNode,
};

const POLLED: &str = "containers are polled, and their files are read to the end";
const DEFAULT_FIELDS: &str =
    "remove it to get the default fields, and remove unwanted ones with `drop_fields`";

pub(super) const DOCKER: &[FieldMapping] = &[
    elsewhere("host"),
    group("labels", &[elsewhere("dedot")]),
    ignored("cleanup_timeout", POLLED),
    unsupported("ssl", "use the daemon's Unix socket"),
];

pub(super) const KUBERNETES: &[FieldMapping] = &[
    elsewhere("host"),
    elsewhere("node"),
    elsewhere("namespace"),
    elsewhere("kube_config"),
    group("labels", &[elsewhere("dedot")]),
    ignored("annotations", "events have no annotations"),
    ignored("in_cluster", "it applies unless `kube_config` is set"),
    ignored("scope", "only the pods of this node have files here"),
    ignored("include_pod_uid", "the UID is always added"),
    ignored("cleanup_timeout", POLLED),
    ignored("sync_period", POLLED),
    ignored("kube_client_options", POLLED),
    unsupported("add_resource_metadata", DEFAULT_FIELDS),
    unsupported("include_annotations", DEFAULT_FIELDS),
    unsupported("include_labels", DEFAULT_FIELDS),
    unsupported("exclude_labels", DEFAULT_FIELDS),
];

const HOST_PROCESSOR: &[FieldMapping] = &[ignored("cache", "the metadata is cached for 5 minutes")];

const CLOUD_PROCESSOR: &[FieldMapping] = &[
    elsewhere("host"),
    elsewhere("providers"),
    elsewhere("timeout"),
];

const DOCKER_PROCESSOR: &[FieldMapping] = &[
    also(DOCKER),
    unsupported(
        "match_pids",
        "match by the file's path or by `match_fields`",
    ),
    unsupported("match_short_id", "match by the full ID"),
];

const KUBERNETES_PROCESSOR: &[FieldMapping] = &[
    also(KUBERNETES),
    elsewhere("matchers"),
    elsewhere("default_matchers"),
    ignored("indexers", "`logs_path` matches only container IDs"),
    ignored("default_indexers", "`logs_path` matches only container IDs"),
];

/// The arguments of the blocks inside a receiver's `filebeat` block.
#[derive(Clone, Default)]
pub(super) struct MetadataBlocks(BTreeMap<&'static str, Map<String, Value>>);

impl MetadataBlocks {
    /// Adds a block, or more arguments to it. Null arguments are omitted.
    pub(super) fn add(
        &mut self,
        converter: &mut Converter,
        line: usize,
        name: &'static str,
        arguments: &Value,
    ) {
        let block = self.0.entry(name).or_default();
        for (key, value) in arguments.as_object().into_iter().flatten() {
            if !value.is_null()
                && block
                    .insert(key.clone(), value.clone())
                    .is_some_and(|old| old != *value)
            {
                let message = format!(
                    "an input has one {name} connection: use the same `{key}` in all its processors"
                );
                converter.report.error(line, message);
            }
        }
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Adds the `docker` or `kubernetes` block for a processor or an autodiscover provider.
    pub(super) fn connect(
        &mut self,
        converter: &mut Converter,
        name: &'static str,
        settings: &YamlNode,
    ) {
        if let Some(labels) = settings.get("labels") {
            converter.require(
                labels,
                "dedot",
                "true",
                "remove it, so that dots become underscores",
            );
        }
        let text = |key: &str| settings.get(key).and_then(YamlNode::text);
        let arguments = match name {
            "docker" => json!({ "host": text("host") }),
            _ => json!({
                "node": text("node").or(text("host")),
                "namespace": text("namespace"),
                "kube_config": text("kube_config"),
            }),
        };
        self.add(converter, settings.line, name, &arguments);
    }

    /// Returns the settings that remain in the processor, or `None` if it adds no metadata.
    pub(super) fn processor(
        &mut self,
        converter: &mut Converter,
        name: &str,
        settings: &YamlNode,
    ) -> Option<Value> {
        let mut remaining = json!({});
        let (fields, copied_keys) = match name {
            "add_host_metadata" => (
                HOST_PROCESSOR,
                vec!["geo", "name", "netinfo", "replace_fields"],
            ),
            "add_cloud_metadata" => {
                let arguments = convert_cloud(converter, settings);
                self.add(converter, settings.line, "cloud", &arguments);
                (CLOUD_PROCESSOR, vec!["overwrite"])
            }
            "add_docker_metadata" => {
                self.connect(converter, "docker", settings);
                (
                    DOCKER_PROCESSOR,
                    vec!["match_fields", "match_source", "match_source_index"],
                )
            }
            "add_kubernetes_metadata" => {
                self.connect(converter, "kubernetes", settings);
                remaining["logs_paths"] = logs_paths(converter, settings).into();
                (KUBERNETES_PROCESSOR, Vec::new())
            }
            _ => return None,
        };

        let mut fields = fields.to_vec();
        for key in copied_keys.into_iter().chain(["when"]) {
            fields.push(elsewhere(key));
            if let Some(value) = settings.get(key) {
                remaining[key] = to_json(value);
            }
        }

        converter.convert(&fields, settings);
        Some(remaining)
    }

    /// Reports the cloud fields that are missing on Kubernetes nodes.
    pub(super) fn check_cloud(&self, converter: &mut Converter, line: usize, paths: &[&str]) {
        if !self.has("cloud") {
            return;
        }
        let message = "`add_cloud_metadata` does not add `orchestrator.cluster` on EKS, AKS and GKE: set it with `add_fields` there";
        let is_pod_log =
            |path: &&str| path.contains("/log/containers/") || path.contains("/log/pods/");
        let has_node = self
            .0
            .get("kubernetes")
            .is_some_and(|block| !block.is_empty() || self.has("autodiscover"));
        if has_node || paths.iter().any(is_pod_log) {
            converter.report.inexact(line, message);
        } else {
            converter.report.warn(line, message);
        }
    }

    pub(super) fn append_to(&self, body: &mut BlockBody) {
        for (name, arguments) in &self.0 {
            let mut block = BlockBody::default();
            for (key, value) in arguments {
                block.set(key, json_to_expression(value));
            }
            body.block(name, block);
        }
    }
}

fn convert_cloud(converter: &mut Converter, settings: &YamlNode) -> Value {
    let mut providers = Vec::new();
    for provider in list_at(settings, "providers") {
        match provider.text().unwrap_or_default() {
            "aws" | "ec2" => providers.push("aws"),
            "openstack" | "nova" | "huawei" => providers.push("openstack"),
            name @ ("azure" | "digitalocean" | "gcp" | "hetzner") => providers.push(name),
            _ => converter.report.error(
                provider.line,
                "this cloud provider is not converted: set `cloud.*` with `add_fields`",
            ),
        }
    }
    json!({
        "host": settings.get("host").and_then(YamlNode::text),
        "providers": (!providers.is_empty()).then_some(&providers),
        "timeout": read_duration(converter, settings, "timeout"),
    })
}

fn logs_paths<'a>(converter: &mut Converter, settings: &'a YamlNode) -> Vec<&'a str> {
    const DEFAULT: &str = "/var/lib/docker/containers/";
    let mut paths = Vec::new();
    for matcher in list_at(settings, "matchers")
        .iter()
        .flat_map(YamlNode::entries)
    {
        let options = &matcher.value;
        if matcher.key != "logs_path" || options.text_of("resource_type") == "pod" {
            let message = "only the `logs_path` matcher for containers is converted: read `/var/log/containers/` and match by that path";
            converter.report.error(matcher.line, message);
        }
        paths.push(
            options
                .get("logs_path")
                .and_then(YamlNode::text)
                .unwrap_or(DEFAULT),
        );
    }
    if setting_at(settings, "default_matchers")
        .is_none_or(|it| read_flag(converter, it, "enabled", true))
    {
        paths.push(DEFAULT);
    }
    paths
}
