//! Discovers targets by polling DigitalOcean for Droplets.
//!
//! The token needs the `droplet:read` scope. Targets have the public IPv4 address.
//!
//! This component is compared with Prometheus on a mock, but not tested against DigitalOcean.
//!
//! ```alloy
//! discovery.digitalocean "droplets" {
//!     bearer_token = "token"
//!     port         = 9100
//! }
//! ```

use std::time::Duration;

use common::{
    ArgumentError,
    blocks::http_client::{HttpClient, HttpClientArguments},
};
use engine::{discovery::Target, graph::ComponentError};
use http::Uri;
use serde_json::Value;

use super::{
    json::{PrefixedLabels, joined, list, text},
    json_api::{JsonApi, Pagination},
    require,
    source::{PollingDiscovery, TargetSource},
};

const PAGINATION: Pagination = Pagination {
    position: |number, _, _| ("page", number.to_string()),
    has_next: |_, page, _| page["links"]["pages"]["next"].is_string(),
};

/// Arguments of `discovery.digitalocean` and `discovery.vultr`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Port to use in target addresses.
    #[attr(default = 80)]
    pub(super) port: u16,
    /// How often to refresh the targets.
    #[attr(default = "60s")]
    pub(super) refresh_interval: Duration,
    #[squash]
    pub(super) client: HttpClientArguments,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        require::positive("refresh_interval", self.refresh_interval)?;
        if !self.client.has_credentials() {
            return Err(ArgumentError::new(
                "bearer_token",
                "or bearer_token_file is required",
            ));
        }
        Ok(())
    }
}

/// A DigitalOcean client.
#[derive(Debug)]
pub struct DigitalOceanDiscovery {
    arguments: Arguments,
    api: JsonApi,
}

/// The `discovery.digitalocean` component.
pub type Component = PollingDiscovery<DigitalOceanDiscovery>;

impl TargetSource for DigitalOceanDiscovery {
    type Arguments = Arguments;
    const FAILURES: &'static str = "prometheus_sd_digitalocean_failures";

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        let url = Uri::from_static("https://api.digitalocean.com/v2");
        let api = JsonApi::new(url, HttpClient::new(&arguments.client)?);
        Ok(Self { arguments, api })
    }

    fn refresh_interval(&self) -> Duration {
        self.arguments.refresh_interval
    }

    async fn targets(&self) -> Result<Vec<Target>, ComponentError> {
        let droplets = self
            .api
            .list("/droplets", &[("per_page", "200")], "droplets", &PAGINATION)
            .await?;
        Ok(droplets
            .iter()
            .filter_map(|droplet| target(droplet, self.arguments.port))
            .collect())
    }
}

/// Returns `None` for a Droplet that has no IPv4 address yet.
fn target(droplet: &Value, port: u16) -> Option<Target> {
    list(&droplet["networks"]["v4"]).first()?;
    let address = |version: &str, kind: &str| {
        let network = list(&droplet["networks"][version])
            .iter()
            .find(|network| network["type"] == kind);
        network.map_or(&Value::Null, |network| &network["ip_address"])
    };
    let mut labels = PrefixedLabels::new("__meta_digitalocean_");
    for (name, value) in [
        ("droplet_id", &droplet["id"]),
        ("droplet_name", &droplet["name"]),
        ("image", &droplet["image"]["slug"]),
        ("image_name", &droplet["image"]["name"]),
        ("private_ipv4", address("v4", "private")),
        ("public_ipv4", address("v4", "public")),
        ("public_ipv6", address("v6", "public")),
        ("region", &droplet["region"]["slug"]),
        ("size", &droplet["size_slug"]),
        ("status", &droplet["status"]),
        ("vpc", &droplet["vpc_uuid"]),
    ] {
        labels.set(name, value);
    }
    for name in ["features", "tags"] {
        if !list(&droplet[name]).is_empty() {
            labels.set_text(name, joined(&droplet[name], ","));
        }
    }
    Some(labels.at(&text(address("v4", "public")), port))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn target_has_the_public_address() {
        let v4 = json!([{"type": "private", "ip_address": "10.0.0.1"}, {"type": "public", "ip_address": "192.0.2.1"}]);
        let found = target(&json!({"networks": {"v4": v4}, "tags": ["a", "b"]}), 80).unwrap();
        assert_eq!(found.get("__address__"), Some("192.0.2.1:80"));
        assert_eq!(found.get("__meta_digitalocean_tags"), Some(",a,b,"));
        assert!(target(&json!({"networks": {"v4": []}}), 80).is_none());
    }
}
