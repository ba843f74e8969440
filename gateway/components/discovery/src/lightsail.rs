//! Discovers targets by polling Amazon Lightsail for instances.
//!
//! The credentials need the `lightsail:GetInstances` permission.
//!
//! ```alloy
//! discovery.lightsail "instances" {
//!     region = "eu-central-1"
//!     port   = 9100
//! }
//! ```

use std::time::Duration;

use cloud::cloud_api::PageTokens;
use engine::{
    discovery::{TARGETS_MAX, Target, sanitize},
    graph::ComponentError,
};
use serde_json::{Value, json};

use super::{
    aws::{AwsAccount, AwsClient, AwsService, AwsSession},
    json::{PrefixedLabels, as_list, join_enclosed, to_text},
    source::{PollingDiscovery, TargetSource},
};

const LIGHTSAIL: AwsService = AwsService {
    name: "Lightsail",
    host: "lightsail",
    version: "Lightsail_20161128",
};

/// Arguments of `discovery.lightsail`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    #[squash]
    pub account: AwsAccount,
}

/// A Lightsail client for one region.
#[derive(Debug)]
pub struct LightsailDiscovery(AwsClient);

/// The `discovery.lightsail` component.
pub type Component = PollingDiscovery<LightsailDiscovery>;

impl TargetSource for LightsailDiscovery {
    type Arguments = Arguments;
    const FAILURES: &'static str = "prometheus_sd_lightsail_failures";

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        AwsClient::new(arguments.account, LIGHTSAIL).map(Self)
    }

    fn refresh_interval(&self) -> Duration {
        self.0.account.refresh_interval
    }

    async fn targets(&self) -> Result<Vec<Target>, ComponentError> {
        let session = self.0.session().await?;
        let found = self.instances(&session).await;
        found.inspect_err(|_| self.0.forget())
    }
}

impl LightsailDiscovery {
    async fn instances(&self, session: &AwsSession) -> Result<Vec<Target>, ComponentError> {
        let mut targets = Vec::new();
        let mut request = json!({});
        let mut tokens = PageTokens::default();
        while targets.len() <= TARGETS_MAX {
            let page = session.call("GetInstances", &request).await?;
            let instances = as_list(&page["instances"]).iter();
            targets.extend(instances.filter_map(|instance| {
                let mut labels = PrefixedLabels::new("__meta_lightsail_");
                labels.set_text("region", session.region());
                instance_target(labels, instance, self.0.account.port)
            }));
            match tokens.advance(&page["nextPageToken"])? {
                None => break,
                Some(next) => request = json!({ "pageToken": next }),
            }
        }
        Ok(targets)
    }
}

/// Converts an instance to a target. Returns `None` if it has no address.
fn instance_target(mut labels: PrefixedLabels, instance: &Value, port: u16) -> Option<Target> {
    let host =
        Some(to_text(&instance["privateIpAddress"])).filter(|address| !address.is_empty())?;
    for (name, value) in [
        (
            "availability_zone",
            &instance["location"]["availabilityZone"],
        ),
        ("blueprint_id", &instance["blueprintId"]),
        ("bundle_id", &instance["bundleId"]),
        ("instance_name", &instance["name"]),
        ("instance_state", &instance["state"]["name"]),
        ("instance_support_code", &instance["supportCode"]),
        ("private_ip", &instance["privateIpAddress"]),
        ("public_ip", &instance["publicIpAddress"]),
    ] {
        labels.set_some(name, value);
    }
    if !as_list(&instance["ipv6Addresses"]).is_empty() {
        labels.set_text(
            "ipv6_addresses",
            join_enclosed(&instance["ipv6Addresses"], ","),
        );
    }
    for tag in as_list(&instance["tags"]) {
        let name = format!("tag_{}", sanitize(&to_text(&tag["key"])));
        labels.set_some(&name, &tag["value"]);
    }
    Some(labels.at(&host, port))
}
