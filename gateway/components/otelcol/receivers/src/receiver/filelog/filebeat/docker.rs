//! The metadata of Docker containers.

use std::{path::Path, sync::Arc};

use docker_client::{ContainerQuery, DockerClient, DockerHost, models::ContainerSummary};
use engine::graph::ComponentError;
use otelcol_shared::host_env::HostEnvironment;
use serde_json::{Value, json};
use stanza::beats::{ContainerIndex, ContainerMetadata};

use super::{dedot_labels, with_prefix, without_empty};

/// Lists the containers of a Docker daemon.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct DockerBlock {
    /// The address of the daemon.
    #[attr(default = "unix:///var/run/docker.sock")]
    pub(super) host: String,
}

impl DockerBlock {
    /// Whether this host may run Docker.
    pub(super) fn is_present(&self) -> bool {
        let socket = self.host.strip_prefix("unix://");
        socket.is_none_or(|path| Path::new(path).try_exists().unwrap_or(true))
    }

    /// Lists all containers. Those created since `first_run`, in Unix seconds, are active even if
    /// they have exited, because they may have run between two polls.
    pub(super) async fn list(
        &self,
        environment: &HostEnvironment,
        first_run: u64,
    ) -> Result<ContainerIndex, ComponentError> {
        let host = DockerHost::parse(&self.host)?;
        let daemon = DockerClient::new(&host, &environment.client, environment.limit);
        let query = ContainerQuery {
            all: true,
            ..ContainerQuery::default()
        };
        let containers = daemon.list_containers(query).await?;
        let entry = |summary: &ContainerSummary| {
            (
                summary.id.clone().unwrap_or_default(),
                Arc::new(container_metadata(summary, first_run)),
            )
        };
        Ok(containers.iter().map(entry).collect())
    }
}

fn container_metadata(summary: &ContainerSummary, first_run: u64) -> ContainerMetadata {
    let id = &summary.id;
    let image = &summary.image;
    let labels = &json!(summary.labels);
    let name = summary.names.iter().flatten().next();
    let name = name.map_or("", |name| name.trim_start_matches('/'));
    let created = summary.created.and_then(|time| u64::try_from(time).ok());
    let container = |labels: &Value| {
        without_empty(
            json!({ "id": id, "name": name, "image": { "name": image }, "labels": labels }),
        )
    };
    ContainerMetadata {
        fields: json!({ "container": container(&dedot_labels(labels)) }),
        discovered: json!({
            "container": container(&Value::Null),
            "docker": { "container": { "labels": dedot_labels(labels) } },
        }),
        selectors: json!({
            "container": container(labels),
            "docker": { "container": { "id": id, "name": name, "image": image, "labels": labels } },
        }),
        hints: with_prefix(labels, "co.elastic.logs/"),
        is_active: matches!(
            summary.state.as_deref().unwrap_or_default(),
            "running" | "restarting" | "paused"
        ) || created >= Some(first_run),
    }
}
