//! The `add_*_metadata` processors. The reader of a file collects the metadata, because operators do
//! no I/O.

use std::{collections::HashMap, sync::Arc};

use serde_json::json;

use super::{
    Event, deny_unknown, fields,
    processors::{Processor, ProcessorOutcome},
};
use crate::{Map, SettingError, Value, build::string_list, settings::OperatorSettings};

const CONTAINER_ID_LENGTH: usize = 64;

/// The directory of the kubelet's links, whose names end in the container's ID.
const KUBELET_LINKS: &str = "/var/log/containers/";

/// A Docker or Kubernetes container.
#[derive(Debug, Default, PartialEq)]
pub struct ContainerMetadata {
    /// The fields that the metadata processor adds.
    pub fields: Value,
    /// The fields that autodiscover adds.
    pub discovered: Value,
    /// The fields that autodiscover conditions test.
    pub selectors: Value,
    /// The `co.elastic.logs/` hints, without that prefix.
    pub hints: Map<String, Value>,
    /// Whether autodiscover starts to read its files.
    pub is_active: bool,
}

/// Containers by ID.
pub type ContainerIndex = HashMap<String, Arc<ContainerMetadata>>;

/// The metadata that all files share. Each value has fields for the root of an event, or is null.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeMetadata {
    /// The agent's identity.
    pub agent: Value,
    /// The host and its operating system.
    pub host: Value,
    /// The cloud instance.
    pub cloud: Value,
    /// The containers, once the Docker daemon has responded.
    pub docker: Option<ContainerIndex>,
    /// The containers, once the Kubernetes API server has responded.
    pub kubernetes: Option<ContainerIndex>,
}

/// The metadata of one file's events.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FileMetadata {
    /// The fields that identify the file.
    pub file: Value,
    /// The fields that autodiscover adds.
    pub discovered: Value,
    /// The metadata that all files share.
    pub node: Arc<NodeMetadata>,
}

/// Returns the last container ID in a path.
#[must_use]
pub fn container_id(path: &str) -> Option<&str> {
    path.rsplit(|it: char| !it.is_ascii_hexdigit())
        .find(|run| run.len() == CONTAINER_ID_LENGTH)
}

pub(super) fn add(event: &mut Event, added: &Value, overwrites: bool) {
    if let Value::Object(added) = added {
        fields::merge(event, added.clone(), overwrites);
    }
}

fn enrich(change: impl Fn(&mut Event, &FileMetadata) + Send + Sync + 'static) -> Processor {
    Box::new(move |event, metadata| {
        if let Some(metadata) = metadata {
            change(event, metadata);
        }
        ProcessorOutcome::Done
    })
}

pub(super) fn agent() -> Processor {
    enrich(|event, metadata| add(event, &metadata.node.agent, false))
}

pub(super) fn autodiscover() -> Processor {
    enrich(|event, metadata| add(event, &metadata.discovered, true))
}

pub(super) fn host(settings: &OperatorSettings<'_>) -> Result<Processor, SettingError> {
    let replaces = settings.flag("replace_fields", true)?;
    let mut has_addresses = true;
    if let Some(netinfo) = settings.inside("netinfo")? {
        has_addresses = netinfo.flag("enabled", true)?;
        deny_unknown(&netinfo)?;
    }
    let mut configured = Value::Null;
    for key in ["name", "geo"] {
        if let Some(value) = settings.value(key) {
            configured["host"][key] = value.clone();
        }
    }
    Ok(enrich(move |event, metadata| {
        let host = event.get("host").and_then(Value::as_object);
        if !replaces && host.is_some_and(|host| host.keys().any(|key| key != "name")) {
            return;
        }
        let mut added = metadata.node.host.as_object().cloned().unwrap_or_default();
        if !has_addresses {
            fields::remove(&mut added, "host.ip");
            fields::remove(&mut added, "host.mac");
        }
        fields::merge(event, added, true);
        add(event, &configured, true);
    }))
}

pub(super) fn cloud(settings: &OperatorSettings<'_>) -> Result<Processor, SettingError> {
    let overwrites = settings.flag("overwrite", false)?;
    Ok(enrich(move |event, metadata| {
        for (key, value) in metadata.node.cloud.as_object().into_iter().flatten() {
            if overwrites || !event.contains_key(key) {
                event.insert(key.clone(), value.clone());
            }
        }
    }))
}

fn text_at<'e>(event: &'e Event, path: &str) -> Option<&'e str> {
    fields::get(event, path)?.as_str()
}

pub(super) fn docker(settings: &OperatorSettings<'_>) -> Result<Processor, SettingError> {
    let matches_path = settings.flag("match_source", true)?;
    let index = settings.count("match_source_index", 4)?;
    let id_fields = string_list(settings, "match_fields")?;
    Ok(enrich(move |event, metadata| {
        let Some(containers) = &metadata.node.docker else {
            return;
        };
        let path = text_at(event, "log.file.path").filter(|_| matches_path);
        let is_from_path = path.is_some();
        let id = match path {
            Some(path) => path.split('/').filter(|name| !name.is_empty()).nth(index),
            None => id_fields.iter().find_map(|field| text_at(event, field)),
        };
        let Some(id) = id.map(str::to_owned) else {
            return;
        };
        if is_from_path {
            // Filebeat stores this part of the path even if it is not the ID of a container.
            fields::put(event, "container.id", json!(id));
        }
        if let Some(container) = containers.get(&id) {
            add(event, &container.fields, true);
        }
    }))
}

pub(super) fn kubernetes(settings: &OperatorSettings<'_>) -> Result<Processor, SettingError> {
    let directories = settings.strings("logs_paths")?.into_iter();
    let directories: Vec<_> = directories
        .map(|path| format!("{}/", path.trim_end_matches('/')))
        .collect();
    Ok(enrich(move |event, metadata| {
        let path = text_at(event, "log.file.path").unwrap_or_default();
        let id = directories.iter().find_map(|directory| {
            let (_, rest) = path.split_once(directory.as_str())?;
            if directory.ends_with(KUBELET_LINKS) {
                container_id(rest)
            } else {
                rest.get(..CONTAINER_ID_LENGTH)
            }
        });
        let container = id.and_then(|id| metadata.node.kubernetes.as_ref()?.get(id));
        if let Some(container) = container
            && !event.contains_key("kubernetes")
        {
            add(event, &container.fields, true);
        }
    }))
}
