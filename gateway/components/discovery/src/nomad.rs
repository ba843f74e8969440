//! Discovers targets by polling Nomad for service instances.
//!
//! ```alloy
//! discovery.nomad "services" {
//!     server = "http://nomad:4646"
//! }
//! ```

use std::time::Duration;

use engine::{discovery::Target, graph::ComponentError};
use http::Uri;
use serde_json::Value;
use support::{
    ArgumentError,
    blocks::http_client::{HttpClient, HttpClientArguments},
};

use super::{
    json::{PrefixedLabels, as_list, fetch_json, join_enclosed, join_url, require_array, to_text},
    require,
    source::{PollingDiscovery, TargetSource},
};

/// Arguments of `discovery.nomad`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// URL of the Nomad server.
    #[attr(default = "http://localhost:4646")]
    server: String,
    /// Whether to allow responses from servers other than the leader.
    #[attr(default = true)]
    allow_stale: bool,
    /// Namespace to query. `*` means all.
    #[attr(default = "default")]
    namespace: String,
    /// Region to query.
    #[attr(default = "global")]
    region: String,
    /// Separator that joins and surrounds the tags in their label.
    #[attr(default = ",")]
    tag_separator: String,
    /// How often to refresh the targets.
    #[attr(default = "60s")]
    refresh_interval: Duration,
    #[squash]
    client: HttpClientArguments,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        require::positive("refresh_interval", self.refresh_interval)?;
        require::http_url("server", &self.server)
    }
}

/// A Nomad client.
#[derive(Debug)]
pub struct NomadDiscovery {
    arguments: Arguments,
    url: Uri,
    client: HttpClient,
}

/// The `discovery.nomad` component.
pub type Component = PollingDiscovery<NomadDiscovery>;

impl TargetSource for NomadDiscovery {
    type Arguments = Arguments;
    const FAILURES: &'static str = "prometheus_sd_nomad_failures";

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        let endpoint = arguments.client.at(&arguments.server);
        let (url, client) = endpoint.map_err(|why| format!("server {why}"))?;
        Ok(Self {
            client: HttpClient::new(&client)?,
            arguments,
            url,
        })
    }

    fn refresh_interval(&self) -> Duration {
        self.arguments.refresh_interval
    }

    async fn targets(&self) -> Result<Vec<Target>, ComponentError> {
        let mut targets = Vec::new();
        let found = self
            .query("/v1/services", &self.arguments.namespace)
            .await?;
        for space in as_list(&found) {
            let namespace = to_text(&space["Namespace"]);
            for service in as_list(&space["Services"]) {
                let name = to_text(&service["ServiceName"]);
                let name = percent_encoding::utf8_percent_encode(
                    &name,
                    percent_encoding::NON_ALPHANUMERIC,
                );
                let instances = self
                    .query(&format!("/v1/service/{name}"), &namespace)
                    .await?;
                targets.extend(
                    as_list(&instances)
                        .iter()
                        .map(|instance| self.target(instance)),
                );
            }
        }
        Ok(targets)
    }
}

impl NomadDiscovery {
    async fn query(&self, path: &str, namespace: &str) -> Result<Value, ComponentError> {
        let mut parameters = vec![
            ("namespace", namespace),
            ("region", &*self.arguments.region),
        ];
        if self.arguments.allow_stale {
            parameters.push(("stale", ""));
        }
        let url = join_url(&self.url, path, &parameters)?;
        let response = fetch_json(&self.client, &url).await?;
        // Go encodes some empty lists as null.
        if !response.is_null() {
            require_array(&response, "services")?;
        }
        Ok(response)
    }

    fn target(&self, instance: &Value) -> Target {
        let mut labels = PrefixedLabels::new("__meta_nomad_");
        for (name, field) in [
            ("address", "Address"),
            ("dc", "Datacenter"),
            ("node_id", "NodeID"),
            ("namespace", "Namespace"),
            ("service", "ServiceName"),
            ("service_address", "Address"),
            ("service_id", "ID"),
            ("service_port", "Port"),
        ] {
            labels.set(name, &instance[field]);
        }
        let tags = &instance["Tags"];
        if !as_list(tags).is_empty() {
            labels.set_text("tags", join_enclosed(tags, &self.arguments.tag_separator));
        }
        labels.at(&to_text(&instance["Address"]), to_text(&instance["Port"]))
    }
}
