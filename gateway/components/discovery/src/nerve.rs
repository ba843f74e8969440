//! Discovers the services that Airbnb's Nerve registers in ZooKeeper.
//!
//! ```alloy
//! discovery.nerve "services" {
//!     servers = ["zookeeper:2181"]
//!     paths   = ["/nerve/services"]
//! }
//! ```

use engine::discovery::Target;
use serde_json::Value;

use super::{
    json::PrefixedLabels,
    source::PollingDiscovery,
    zookeeper::{MemberFormat, ZooKeeperDiscovery, member_field},
};

/// The `discovery.nerve` component.
pub type Component = PollingDiscovery<ZooKeeperDiscovery<NerveFormat>>;

/// The node contents that describe a Nerve member.
#[derive(Debug)]
pub struct NerveFormat;

impl MemberFormat for NerveFormat {
    const FAILURES: &'static str = "prometheus_sd_nerve_failures";

    fn target(path: &str, member: &Value) -> Option<Target> {
        let mut labels = PrefixedLabels::new("__meta_nerve_");
        labels.set_text("path", path);
        labels.set("endpoint_name", member_field(member, "name"));
        let host = member_field(member, "host");
        let port = member_field(member, "port");
        labels.set("endpoint_host", host);
        labels.set("endpoint_port", port);
        Some(labels.at(host.as_str()?, port.as_u64()?))
    }
}
