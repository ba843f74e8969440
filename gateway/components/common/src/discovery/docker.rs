//! Asks a Docker engine for its containers, again and again.
//!
//! ```alloy
//! discovery.docker "containers" {
//!     host = "unix:///var/run/docker.sock"
//! }
//! ```

mod labels;

use std::{collections::HashMap, time::Duration};

use bollard::query_parameters::{ListContainersOptionsBuilder, ListNetworksOptions};
use engine::{discovery::Target, net::dial::sentence};

use super::source::{Looking, TargetSource};
use crate::{
    blocks::http_client::{HttpClient, HttpClientArguments},
    docker::{Host, unused},
};

/// Which engine is asked, and what becomes a target.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Where the engine listens: `unix:///var/run/docker.sock`, `tcp://host:2375`, `http://host:port` or
    /// `https://host:port`. Only the last two are asked as the arguments and blocks of the HTTP client
    /// say.
    #[attr]
    host: String,
    /// Port of containers that have none.
    #[attr(default = 80)]
    port: u16,
    /// Address of containers that are in the network of their host.
    #[attr(default = "localhost")]
    host_networking_host: String,
    /// Whether a container that is in several networks is a target only in the first, by name.
    #[attr(default = true)]
    match_first_network: bool,
    /// How often the engine is asked. Also how long it may take to answer.
    #[attr(default = "1m")]
    refresh_interval: Duration,
    #[squash]
    client: HttpClientArguments,
    /// Which containers the engine lists.
    #[block]
    filter: Vec<Filter>,
}

/// A filter of the engine's list of containers.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Filter {
    /// The filter's name, as the engine's API has it.
    #[attr]
    pub(super) name: String,
    /// Of these one must fit.
    #[attr]
    pub(super) values: Vec<String>,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        if self.refresh_interval.is_zero() {
            return Err(("refresh_interval", "must be above zero".to_owned()));
        }
        let host = Host::parse(&self.host);
        host.map(drop).map_err(|why| ("host", why))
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

/// An engine.
#[derive(Debug)]
pub struct Engine {
    host: Host,
    client: HttpClient,
    arguments: Arguments,
}

/// The component.
pub type Component = Looking<Engine>;

impl TargetSource for Engine {
    type Arguments = Arguments;
    const FAILURES: &'static str = "prometheus_sd_docker_failures";

    fn new(arguments: Arguments) -> Result<Self, String> {
        Ok(Self {
            host: Host::parse(&arguments.host).map_err(|why| format!("host {why}"))?,
            client: HttpClient::new(&arguments.client)?,
            arguments,
        })
    }

    fn refresh_interval(&self) -> Duration {
        self.arguments.refresh_interval
    }

    async fn targets(&self) -> Result<Vec<Target>, String> {
        let place = &self.arguments.host;
        let failed =
            |why| format!("cannot list the containers of the Docker engine {place}: {why}");
        self.ask().await.map_err(failed)
    }
}

impl Engine {
    async fn ask(&self) -> Result<Vec<Target>, String> {
        let engine = self
            .host
            .connect(&self.client, self.arguments.refresh_interval)?;
        let containers = ListContainersOptionsBuilder::new().filters(&self.arguments.filters());
        let containers = engine.list_containers(Some(containers.build())).await;
        let containers = containers.map_err(sentence)?;
        let networks = engine.list_networks(None::<ListNetworksOptions>).await;
        let networks = networks.map_err(|error| format!("its networks: {}", sentence(error)))?;
        Ok(labels::targets(&self.arguments, &containers, &networks))
    }
}

#[cfg(test)]
mod tests;
