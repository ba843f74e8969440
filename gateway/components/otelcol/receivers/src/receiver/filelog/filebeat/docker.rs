//! The metadata of Docker containers.

use std::{path::Path, sync::Arc};

use bollard::query_parameters::ListContainersOptionsBuilder;
use docker_client::DockerHost;
use engine::graph::ComponentError;
use otelcol_shared::host_env::HostEnvironment;
use serde_json::{Value, json};
use stanza::beats::{ContainerIndex, ContainerMetadata};

use super::{array_elements, as_text, dedot_labels, with_prefix, without_empty};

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
        let daemon =
            DockerHost::parse(&self.host)?.connect(&environment.client, environment.limit)?;
        let options = ListContainersOptionsBuilder::new().all(true).build();
        let containers = daemon.list_containers(options).await?;
        let containers = serde_json::to_value(containers)?;
        let entry = |it: &Value| {
            (
                as_text(&it["Id"]).to_owned(),
                Arc::new(container_metadata(it, first_run)),
            )
        };
        Ok(array_elements(&containers).map(entry).collect())
    }
}

fn container_metadata(summary: &Value, first_run: u64) -> ContainerMetadata {
    let id = &summary["Id"];
    let image = &summary["Image"];
    let labels = &summary["Labels"];
    let name = as_text(&summary["Names"][0]).trim_start_matches('/');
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
            as_text(&summary["State"]),
            "running" | "restarting" | "paused"
        ) || summary["Created"].as_u64() >= Some(first_run),
    }
}
