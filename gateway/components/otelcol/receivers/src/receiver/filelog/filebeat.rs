//! Selects files like a Filebeat input, and collects the metadata for their events.

mod cloud;
mod docker;
mod file;
mod host;
mod kubernetes;
mod poller;
mod selector;

use std::{fs, time::Duration};

use docker_client::DockerHost;
use file::FileInput;
pub(super) use file::FileMetadataSource;
use otelcol_shared::statements;
pub(super) use selector::{FileInputs, FileSelector};
use serde_json::Value;
use stanza::{Map, beats::ContainerCondition};
use support::ArgumentError;
use syntax::Object;

use crate::receiver::operators::json;

/// Selects files like a Filebeat input, and collects metadata for the `beats_*` operators. Its Docker,
/// Kubernetes and cloud clients are tested only against mocks.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct FilebeatBlock {
    /// The version of Filebeat whose agent and file fields are added.
    #[attr(default = "8.19.0")]
    version: String,
    /// Candidates for Filebeat's data directory. `agent.id` comes from the first with a `meta.json`,
    /// and is otherwise derived from the host name.
    #[attr(default)]
    data_paths: Vec<String>,
    /// Whether to add `log.file.fingerprint`. By default, it is added from version 9.
    #[attr]
    fingerprint: Option<bool>,
    /// A file without an offset is read from its end if it was last modified longer ago than this.
    /// `"0s"` disables the check.
    #[attr(default = "0s")]
    ignore_older: Duration,
    /// Whether to read files that are symbolic links.
    #[attr(default = false)]
    symlinks: bool,
    /// Reads only the files whose path has the ID of a selected container.
    #[block]
    autodiscover: Option<AutodiscoverBlock>,
    /// Queries the cloud's metadata service at startup.
    #[block]
    cloud: Option<cloud::CloudBlock>,
    /// Lists the containers of a Docker daemon.
    #[block]
    docker: Option<docker::DockerBlock>,
    /// Lists the pods of a Kubernetes node.
    #[block]
    kubernetes: Option<kubernetes::KubernetesBlock>,
}

/// Reads only the files whose path has the ID of a selected container.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct AutodiscoverBlock {
    /// The source of containers. It requires the block of the same name.
    #[attr]
    provider: ContainerProvider,
    /// A Filebeat condition that selects containers. By default, all are selected.
    #[attr]
    condition: Option<Object>,
    /// Whether `co.elastic.logs/` labels and annotations change a container's operators.
    #[attr(default = false)]
    hints: bool,
    /// Whether to read a container that has no `enabled` hint.
    #[attr(default = true)]
    default_enabled: bool,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum ContainerProvider {
    Docker,
    Kubernetes,
}

impl AutodiscoverBlock {
    fn compile(&self) -> Result<ContainerCondition, ArgumentError> {
        let invalid = |cause: String| {
            ArgumentError::new("autodiscover", format!("has an invalid condition: {cause}"))
        };
        let condition = self.condition.clone().map(syntax::Value::Object);
        let condition = condition.as_ref().map(json).transpose().map_err(invalid)?;
        ContainerCondition::new(condition.as_ref(), statements::pattern)
            .map_err(|error| invalid(error.to_string()))
    }
}

impl FilebeatBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.release().is_none() {
            let cause = format!(
                "is {:?}, but must be a version such as 8.19.0",
                self.version
            );
            return Err(ArgumentError::new("version", cause));
        }
        if let Some(docker) = &self.docker {
            DockerHost::parse(&docker.host).map_err(|error| {
                ArgumentError::new("docker", format!("has a host that {error}"))
            })?;
        }
        let Some(autodiscover) = &self.autodiscover else {
            return Ok(());
        };
        let has_provider = match autodiscover.provider {
            ContainerProvider::Docker => self.docker.is_some(),
            ContainerProvider::Kubernetes => self.kubernetes.is_some(),
        };
        if !has_provider {
            return Err(ArgumentError::new(
                "autodiscover",
                "requires the block of its provider",
            ));
        }
        autodiscover.compile().map(drop)
    }

    /// The major and minor version.
    fn release(&self) -> Option<(u32, u32)> {
        let mut numbers = self
            .version
            .split('.')
            .map(|number| number.parse::<u32>().ok());
        Some((numbers.next()??, numbers.next()??))
    }

    pub(super) fn is_too_old(&self, path: &str) -> bool {
        let age = || fs::metadata(path).ok()?.modified().ok()?.elapsed().ok();
        !self.ignore_older.is_zero() && age() > Some(self.ignore_older)
    }
}

/// Replaces the dots in label names, which Elasticsearch would read as nesting.
fn dedot_labels(labels: &Value) -> Value {
    let labels = labels.as_object().into_iter().flatten();
    labels
        .map(|(name, value)| (name.replace('.', "_"), value.clone()))
        .collect()
}

/// Returns the labels or annotations whose names start with `prefix`, without it.
fn with_prefix(labels: &Value, prefix: &str) -> Map<String, Value> {
    let labels = labels.as_object().into_iter().flatten();
    labels
        .filter_map(|(name, value)| Some((name.strip_prefix(prefix)?.to_owned(), value.clone())))
        .collect()
}

/// Removes nulls and empty collections at all levels.
fn without_empty(value: Value) -> Value {
    match value {
        Value::Array(list) if list.is_empty() => Value::Null,
        Value::Object(map) => {
            let map = map
                .into_iter()
                .map(|(key, inner)| (key, without_empty(inner)));
            let map: Map<_, _> = map.filter(|(_, inner)| !inner.is_null()).collect();
            (!map.is_empty()).then_some(map).into()
        }
        other => other,
    }
}

fn as_text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn array_elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
