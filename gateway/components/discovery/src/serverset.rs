//! Discovers the Serverset members that Finagle and Aurora register in ZooKeeper.
//!
//! ```alloy
//! discovery.serverset "services" {
//!     servers = ["zookeeper:2181"]
//!     paths   = ["/aurora/web"]
//! }
//! ```

use engine::discovery::{Target, sanitize};
use serde_json::Value;

use super::{
    json::PrefixedLabels,
    source::PollingDiscovery,
    zookeeper::{MemberFormat, ZooKeeperDiscovery, member_field},
};

/// The `discovery.serverset` component.
pub type Component = PollingDiscovery<ZooKeeperDiscovery<ServersetFormat>>;

/// The node contents that describe a Serverset member.
#[derive(Debug)]
pub struct ServersetFormat;

impl MemberFormat for ServersetFormat {
    const FAILURES: &'static str = "prometheus_sd_serverset_failures";

    fn target(path: &str, member: &Value) -> Option<Target> {
        let mut labels = PrefixedLabels::new("__meta_serverset_");
        labels.set_text("path", path);
        labels.set("status", member_field(member, "status"));
        labels.set_integer("shard", member_field(member, "shard"));
        let additional = member_field(member, "additionalEndpoints").as_object();
        for (name, endpoint) in additional.into_iter().flatten() {
            let name = sanitize(name);
            labels.set(
                &format!("endpoint_host_{name}"),
                member_field(endpoint, "host"),
            );
            labels.set_integer(
                &format!("endpoint_port_{name}"),
                member_field(endpoint, "port"),
            );
        }
        let endpoint = member_field(member, "serviceEndpoint");
        let host = member_field(endpoint, "host");
        let port = member_field(endpoint, "port");
        labels.set("endpoint_host", host);
        labels.set("endpoint_port", port);
        Some(labels.at(host.as_str()?, port.as_u64()?))
    }
}
