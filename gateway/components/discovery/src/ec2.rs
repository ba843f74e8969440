//! Discovers targets by polling Amazon EC2 for instances.
//!
//! The credentials need the `ec2:DescribeInstances` permission. With
//! `ec2:DescribeAvailabilityZones`, targets also get their availability zone ID.
//!
//! ```alloy
//! discovery.ec2 "instances" {
//!     region = "eu-central-1"
//!     port   = 9100
//!
//!     filter {
//!         name   = "tag:env"
//!         values = ["prod"]
//!     }
//! }
//! ```

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use cloud::cloud_api::PageTokens;
use engine::{
    discovery::{TARGETS_MAX, Target, sanitize},
    graph::ComponentError,
};
use parking_lot::Mutex;
use serde_json::Value;
use support::ArgumentError;

use super::{
    aws::{AwsAccount, AwsClient, AwsService, AwsSession},
    json::{PrefixedLabels, as_list, to_text},
    source::{PollingDiscovery, TargetSource},
};

/// The maximum page size. Without one, EC2 tries to return all instances at once and fails in large
/// accounts.
const PAGE: &str = "1000";

/// Maximum network interface index, far above any real one.
const CARDS_MAX: usize = 1000;

pub(crate) const EC2: AwsService = AwsService {
    name: "EC2",
    host: "ec2",
    version: "2016-11-15",
};

/// Arguments of `discovery.ec2`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    #[squash]
    pub account: AwsAccount,
    /// Filters the list of instances. All filters must match.
    #[block]
    pub filter: Vec<Ec2Filter>,
}

/// An EC2 or RDS API filter.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Ec2Filter {
    /// Name of the filter in the API, such as `tag:team` or `instance-state-name`.
    #[attr]
    pub name: String,
    /// Values to filter by. Any of them matches.
    #[attr]
    pub values: Vec<String>,
}

impl Ec2Filter {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.values.is_empty() {
            Err(ArgumentError::new("values", "must not be empty"))
        } else {
            Ok(())
        }
    }
}

/// Availability zone IDs by name. Names differ between accounts.
type Zones = BTreeMap<String, String>;

/// An EC2 client for one region.
#[derive(Debug)]
pub struct Ec2Discovery {
    aws: AwsClient,
    filter: Vec<Ec2Filter>,
    /// Cached after the first success, because zones do not change.
    zones: Mutex<Option<Arc<Zones>>>,
}

/// The `discovery.ec2` component.
pub type Component = PollingDiscovery<Ec2Discovery>;

impl TargetSource for Ec2Discovery {
    type Arguments = Arguments;
    const FAILURES: &'static str = "prometheus_sd_ec2_failures";

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        Ok(Self {
            aws: AwsClient::new(arguments.account, EC2)?,
            filter: arguments.filter,
            zones: Mutex::default(),
        })
    }

    fn refresh_interval(&self) -> Duration {
        self.aws.account.refresh_interval
    }

    async fn targets(&self) -> Result<Vec<Target>, ComponentError> {
        let session = self.aws.session().await?;
        let zones = self.zones(&session).await;
        let found = self.instances(&session, &zones).await;
        found.inspect_err(|_| self.aws.forget())
    }
}

impl Ec2Discovery {
    async fn instances(
        &self,
        session: &AwsSession,
        zones: &Zones,
    ) -> Result<Vec<Target>, ComponentError> {
        let mut targets = Vec::new();
        let mut next = String::new();
        let mut tokens = PageTokens::default();
        while targets.len() <= TARGETS_MAX {
            let mut parameters = vec![("MaxResults".to_owned(), PAGE)];
            for (index, filter) in self.filter.iter().enumerate() {
                let filter_name = format!("Filter.{}", index + 1);
                parameters.push((format!("{filter_name}.Name"), &filter.name));
                let values = filter.values.iter().enumerate();
                parameters.extend(values.map(|(index, value)| {
                    (format!("{filter_name}.Value.{}", index + 1), value.as_str())
                }));
            }
            if !next.is_empty() {
                parameters.push(("NextToken".to_owned(), &next));
            }

            let page = session.query("DescribeInstances", &parameters).await?;
            let reservations = page
                .get("reservationSet")
                .ok_or("the response has no list of reservations")?;
            for reservation in as_list(reservations) {
                let instances = as_list(&reservation["instancesSet"]).iter();
                targets.extend(instances.filter_map(|instance| {
                    let mut labels = PrefixedLabels::new("__meta_ec2_");
                    labels.set_text("region", session.region());
                    labels.set_some("owner_id", &reservation["ownerId"]);
                    instance_target(labels, instance, zones, self.aws.account.port)
                }));
            }

            next = tokens.advance(&page["nextToken"])?.unwrap_or_default();
            if next.is_empty() {
                break;
            }
        }
        Ok(targets)
    }

    /// Returns the zones, or an empty map if the request fails, for example for lack of permission.
    async fn zones(&self, session: &AwsSession) -> Arc<Zones> {
        let cached = self.zones.lock().clone();
        if let Some(cached) = cached {
            return cached;
        }
        let response = session.query("DescribeAvailabilityZones", &[]);
        match response.await {
            Ok(response) => {
                let zones = as_list(&response["availabilityZoneInfo"]).iter();
                let zones =
                    zones.map(|zone| (to_text(&zone["zoneName"]), to_text(&zone["zoneId"])));
                let zones: Arc<Zones> = Arc::new(zones.collect());
                *self.zones.lock() = Some(zones.clone());
                zones
            }
            Err(why) => {
                tracing::debug!("failed to get availability zone IDs: {why}");
                Arc::default()
            }
        }
    }
}

/// Returns an instance's primary IPv6 addresses by interface index, and all its IPv6 addresses.
fn ipv6_addresses(cards: &[Value]) -> (Vec<String>, Vec<String>) {
    let mut main = Vec::new();
    let mut all = Vec::new();
    for card in cards {
        for address in as_list(&card["ipv6AddressesSet"]) {
            let number = to_text(&card["attachment"]["deviceIndex"])
                .parse()
                .unwrap_or(0);
            let text_of_address = to_text(&address["ipv6Address"]);
            if address["isPrimaryIpv6"] == "true" && number < CARDS_MAX {
                main.resize(main.len().max(number + 1), String::new());
                main[number].clone_from(&text_of_address);
            }
            all.push(text_of_address);
        }
    }
    (main, all)
}

/// Converts an instance to a target. Returns `None` for terminated instances, which have no
/// address.
fn instance_target(
    mut labels: PrefixedLabels,
    instance: &Value,
    zones: &Zones,
    port: u16,
) -> Option<Target> {
    let interfaces = match &instance["vpcId"] {
        Value::Null => &[],
        _ => as_list(&instance["networkInterfaceSet"]),
    };
    let (primary, all) = ipv6_addresses(interfaces);
    let mut any = primary.iter().chain(&all);
    let ipv6 = any.find(|address| !address.is_empty()).cloned();
    let private =
        Some(to_text(&instance["privateIpAddress"])).filter(|address| !address.is_empty());
    let host = private.or_else(|| ipv6.clone())?;

    for (name, value) in [
        ("ami", &instance["imageId"]),
        ("architecture", &instance["architecture"]),
        (
            "availability_zone",
            &instance["placement"]["availabilityZone"],
        ),
        ("instance_id", &instance["instanceId"]),
        ("instance_lifecycle", &instance["instanceLifecycle"]),
        ("instance_state", &instance["instanceState"]["name"]),
        ("instance_type", &instance["instanceType"]),
        ("platform", &instance["platform"]),
        ("primary_subnet_id", &instance["subnetId"]),
        ("private_dns_name", &instance["privateDnsName"]),
        ("private_ip", &instance["privateIpAddress"]),
        ("public_dns_name", &instance["dnsName"]),
        ("public_ip", &instance["ipAddress"]),
        ("vpc_id", &instance["vpcId"]),
    ] {
        labels.set_some(name, value);
    }
    let zone = zones.get(&to_text(&instance["placement"]["availabilityZone"]));
    if let Some(id) = zone {
        labels.set_text("availability_zone_id", id);
    }
    if let Some(address) = ipv6 {
        labels.set_text("default_ipv6_address", address);
    }

    let mut subnets: Vec<String> = Vec::new();
    for subnet in interfaces.iter().map(|card| to_text(&card["subnetId"])) {
        if !subnet.is_empty() && !subnets.contains(&subnet) {
            subnets.push(subnet);
        }
    }
    for (name, values) in [
        ("ipv6_addresses", all),
        ("primary_ipv6_addresses", primary),
        ("subnet_id", subnets),
    ] {
        if !values.is_empty() {
            labels.set_text(name, format!(",{},", values.join(",")));
        }
    }

    for tag in as_list(&instance["tagSet"]) {
        let name = format!("tag_{}", sanitize(&to_text(&tag["key"])));
        labels.set_some(&name, &tag["value"]);
    }
    Some(labels.at(&host, port))
}
