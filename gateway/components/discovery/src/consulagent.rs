//! Discovers targets by polling one Consul agent for the services that are registered with it.
//!
//! Unlike `discovery.consul`, it does not query the catalog, so it can run on every host of a large
//! cluster. The token needs `agent:read`, `service:read` and, for node checks, `node:read`.
//!
//! As in Alloy, `tags` and the health label apply to all instances of a service together.
//!
//! ```alloy
//! discovery.consulagent "local" {
//!     services = ["web", "api"]
//! }
//! ```

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use engine::{
    discovery::{Target, join_host_port, sanitize},
    graph::ComponentError,
};
use serde_json::Value;
use support::{
    ArgumentError,
    blocks::http_client::{HttpClientArguments, TlsConfig},
};
use syntax::Secret;

use super::{
    consul::{self, ConsulDiscovery, ConsulWithEnvironment},
    json::{PrefixedLabels, as_list, join_enclosed, to_text},
    source::{PollingDiscovery, TargetSource},
};

/// Arguments of `discovery.consulagent`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Address of the agent, as `host:port` or as a URL.
    #[attr(default = "localhost:8500")]
    server: String,
    /// Consul ACL token. Defaults to the contents of the file in `CONSUL_HTTP_TOKEN_FILE`, and then
    /// to `CONSUL_HTTP_TOKEN`.
    #[attr]
    token: Option<Secret>,
    /// Value of the datacenter label. Defaults to the agent's datacenter.
    #[attr(default)]
    datacenter: String,
    /// Separator that joins and surrounds the tags in their label.
    #[attr(default = ",")]
    tag_separator: String,
    /// URL scheme: `http` or `https`.
    #[attr(default = "http")]
    scheme: String,
    /// Username for basic authentication.
    #[attr(default)]
    username: String,
    /// Password for `username`.
    #[attr]
    password: Option<Secret>,
    /// Services to discover. If empty, all services are discovered.
    #[attr(default)]
    services: Vec<String>,
    /// Tags that one instance of a service must have. All are required.
    #[attr(default)]
    tags: Vec<String>,
    /// How often to refresh the targets.
    #[attr(default = "30s")]
    refresh_interval: Duration,
    /// Configures TLS: trusted CAs and the client certificate.
    #[block]
    tls_config: Option<TlsConfig>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        self.connection().check()
    }

    fn connection(&self) -> consul::Arguments {
        consul::Arguments {
            server: self.server.clone(),
            token: self.token.clone(),
            scheme: self.scheme.clone(),
            username: self.username.clone(),
            password: self.password.clone(),
            refresh_interval: self.refresh_interval,
            client: HttpClientArguments {
                tls_config: self.tls_config.clone(),
                ..HttpClientArguments::default()
            },
            ..consul::Arguments::default()
        }
    }

    fn selects(&self, instance: &Value) -> bool {
        let has_tag = |tag: &String| {
            as_list(&instance["Tags"])
                .iter()
                .any(|its| its == tag.as_str())
        };
        (self.services.is_empty() || self.services.contains(&to_text(&instance["Service"])))
            && self.tags.iter().all(has_tag)
    }
}

/// A client for one Consul agent.
#[derive(Debug)]
pub struct ConsulAgentDiscovery {
    arguments: Arguments,
    consul: ConsulDiscovery,
}

/// The `discovery.consulagent` component.
pub type Component = PollingDiscovery<ConsulAgentDiscovery>;

impl TargetSource for ConsulAgentDiscovery {
    type Arguments = Arguments;
    const FAILURES: &'static str = "discovery_consulagent_rpc_failures";

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        Ok(Self {
            consul: ConsulWithEnvironment::new(arguments.connection())?.0,
            arguments,
        })
    }

    fn refresh_interval(&self) -> Duration {
        self.arguments.refresh_interval
    }

    async fn targets(&self) -> Result<Vec<Target>, ComponentError> {
        let agent = self.consul.query("/v1/agent/self", &[]).await?;
        let instances = self.consul.query("/v1/agent/services", &[]).await?;
        let checks = self.consul.query("/v1/agent/checks", &[]).await?;

        // The checks of the node have no service name.
        let statuses: HashSet<(&str, &str)> = object_values(&checks)
            .filter_map(|check| check["ServiceName"].as_str().zip(check["Status"].as_str()))
            .collect();
        let mut services: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
        for instance in object_values(&instances) {
            services
                .entry(instance["Service"].as_str().unwrap_or_default())
                .or_default()
                .push(instance);
        }
        services.retain(|_, instances| {
            instances
                .iter()
                .any(|instance| self.arguments.selects(instance))
        });

        let mut targets = Vec::new();
        for (name, instances) in services {
            let health = ["critical", "warning"].into_iter().find(|status| {
                statuses.contains(&(name, *status)) || statuses.contains(&("", *status))
            });
            targets.extend(
                instances
                    .iter()
                    .map(|instance| self.target(&agent, instance, health.unwrap_or("passing"))),
            );
        }
        Ok(targets)
    }
}

fn object_values(object: &Value) -> impl Iterator<Item = &Value> {
    object
        .as_object()
        .into_iter()
        .flat_map(serde_json::Map::values)
}

impl ConsulAgentDiscovery {
    fn target(&self, agent: &Value, instance: &Value, health: &str) -> Target {
        let mut labels = PrefixedLabels::new("__meta_consulagent_");
        match self.arguments.datacenter.as_str() {
            "" => labels.set("dc", &agent["Config"]["Datacenter"]),
            datacenter => labels.set_text("dc", datacenter),
        }

        let port = instance["Port"].as_u64().unwrap_or(0);
        labels.set_text("health", health);
        labels.set_text("service_port", port.to_string());
        labels.set_text(
            "tags",
            join_enclosed(&instance["Tags"], &self.arguments.tag_separator),
        );
        for (name, value) in [
            ("address", &agent["Member"]["Addr"]),
            ("node", &agent["Config"]["NodeName"]),
            ("service", &instance["Service"]),
            ("service_address", &instance["Address"]),
            ("service_id", &instance["ID"]),
        ] {
            labels.set(name, value);
        }

        labels.set_each("metadata_", &agent["Meta"]);
        labels.set_each("service_metadata_", &instance["Meta"]);
        for (name, tagged) in instance["TaggedAddresses"]
            .as_object()
            .into_iter()
            .flatten()
        {
            let address = join_host_port(&to_text(&tagged["Address"]), to_text(&tagged["Port"]));
            labels.set_text(&format!("tagged_address_{}", sanitize(name)), address);
        }

        match instance["Address"].as_str() {
            None | Some("") => labels.at(&to_text(&agent["Member"]["Addr"]), port),
            Some(host) => labels.at(host, port),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use support::testing::{decode, mock_server};

    use super::*;

    #[tokio::test]
    async fn tags_and_health_apply_to_all_instances_of_a_service() {
        let responses = [
            json!({"Member": {"Addr": "node"}}),
            json!({
                "1": {"Service": "web", "Port": 1, "Tags": ["a"]},
                "2": {"Service": "web", "Port": 2, "Address": "own"},
                "3": {"Service": "db", "Port": 3},
            }),
            json!({"1": {"ServiceName": "web", "Status": "warning"}, "3": {"ServiceName": "db", "Status": "critical"}}),
        ];
        let address = mock_server(responses.map(|body| (200, body.to_string())).into()).await;
        let arguments = decode(&format!(
            "server = \"{address}\"\ntoken = \"t\"\ntags = [\"a\"]"
        ))
        .unwrap();
        let targets = ConsulAgentDiscovery::new(arguments)
            .unwrap()
            .targets()
            .await
            .unwrap();
        let found: Vec<_> = targets
            .iter()
            .map(|target| {
                ["__address__", "__meta_consulagent_health"].map(|name| target.get(name).unwrap())
            })
            .collect();
        assert_eq!(found, [["node:1", "warning"], ["own:2", "warning"]]);
    }
}
