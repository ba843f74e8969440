//! Discovers targets by polling a Docker daemon for containers.
//!
//! ```alloy
//! discovery.docker "containers" {
//!     host = "unix:///var/run/docker.sock"
//! }
//! ```

mod labels;

use std::{collections::HashMap, time::Duration};

use docker_client::{ContainerQuery, DockerClient, DockerHost, unused};
use engine::{discovery::Target, graph::ComponentError};
use support::{
    ArgumentError,
    blocks::http_client::{HttpClient, HttpClientArguments},
};

use super::source::{PollingDiscovery, TargetSource};

/// Arguments of `discovery.docker`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Address of the Docker daemon: `unix:///var/run/docker.sock`, `tcp://host:2375`,
    /// `http://host:port` or `https://host:port`. The HTTP client settings apply only to the last
    /// two.
    #[attr]
    host: String,
    /// Port to use for containers that expose none.
    #[attr(default = 80)]
    port: u16,
    /// Host to use for containers in host networking mode.
    #[attr(default = "localhost")]
    host_networking_host: String,
    /// Whether to use only the alphabetically first network of a container that is in several.
    #[attr(default = true)]
    match_first_network: bool,
    /// How often to refresh the targets. Also the request timeout.
    #[attr(default = "1m")]
    refresh_interval: Duration,
    #[squash]
    client: HttpClientArguments,
    /// Filters the list of containers.
    #[block]
    filter: Vec<DockerFilter>,
}

/// A Docker API filter.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct DockerFilter {
    /// Name of the filter in the Docker API.
    #[attr]
    pub(super) name: String,
    /// Values to filter by. Any of them matches.
    #[attr]
    pub(super) values: Vec<String>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.refresh_interval.is_zero() {
            return Err(ArgumentError::new(
                "refresh_interval",
                "must be greater than 0",
            ));
        }
        let host = DockerHost::parse(&self.host);
        host.map(drop)
            .map_err(|why| ArgumentError::new("host", why))
    }

    fn warnings(&self) -> Vec<(&'static str, &'static str)> {
        unused(&self.host, self.client.set())
    }

    fn filters(&self) -> HashMap<String, Vec<String>> {
        let mut filters: HashMap<String, Vec<String>> = HashMap::new();
        for filter in &self.filter {
            let values = filters.entry(filter.name.clone()).or_default();
            values.extend(filter.values.iter().cloned());
        }
        filters
    }
}

/// A Docker daemon client.
#[derive(Debug)]
pub struct DockerDiscovery {
    host: DockerHost,
    client: HttpClient,
    arguments: Arguments,
}

/// The `discovery.docker` component.
pub type Component = PollingDiscovery<DockerDiscovery>;

impl TargetSource for DockerDiscovery {
    type Arguments = Arguments;
    const FAILURES: &'static str = "prometheus_sd_docker_failures";

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        Ok(Self {
            host: DockerHost::parse(&arguments.host).map_err(|why| format!("host {why}"))?,
            client: HttpClient::new(&arguments.client)?,
            arguments,
        })
    }

    fn refresh_interval(&self) -> Duration {
        self.arguments.refresh_interval
    }

    async fn targets(&self) -> Result<Vec<Target>, ComponentError> {
        let host = &self.arguments.host;
        let failed =
            |why| format!("failed to list containers from the Docker daemon at {host}: {why}");
        Ok(self.list_targets().await.map_err(failed)?)
    }
}

impl DockerDiscovery {
    async fn list_targets(&self) -> Result<Vec<Target>, ComponentError> {
        let engine = DockerClient::new(&self.host, &self.client, self.arguments.refresh_interval);
        let query = ContainerQuery {
            filters: self.arguments.filters(),
            ..ContainerQuery::default()
        };
        let containers = engine.list_containers(query).await?;
        let networks = engine.list_networks().await;
        let networks = networks.map_err(|error| format!("failed to list networks: {error}"))?;
        Ok(labels::container_targets(
            &self.arguments,
            &containers,
            &networks,
        ))
    }
}

#[cfg(test)]
mod tests;
