//! The `loadbalancer` role: one target per Octavia load balancer that has a Prometheus listener.

use std::collections::HashMap;

use engine::{discovery::Target, graph::ComponentError};
use serde_json::Value;

use super::session::OpenStackSession;
use crate::json::{PrefixedLabels, as_list, index_by, to_strings, to_text};

pub(super) async fn list_targets(
    session: &OpenStackSession<'_>,
) -> Result<Vec<Target>, ComponentError> {
    let balancers = session
        .list(
            "load-balancer",
            "/v2.0/lbaas/loadbalancers",
            "loadbalancers",
        )
        .await?;
    let listeners = session
        .list("load-balancer", "/v2.0/lbaas/listeners", "listeners")
        .await?;
    let floating = session
        .list("network", "/v2.0/floatingips", "floatingips")
        .await?;

    let floating = index_by(&floating, "port_id");
    let mut ports: HashMap<String, &Value> = HashMap::new();
    for listener in listeners
        .iter()
        .filter(|listener| listener["protocol"] == "PROMETHEUS")
    {
        for balancer in as_list(&listener["loadbalancers"]) {
            ports
                .entry(to_text(&balancer["id"]))
                .or_insert(&listener["protocol_port"]);
        }
    }

    let mut targets = Vec::new();
    for balancer in &balancers {
        let Some(port) = ports.get(&to_text(&balancer["id"])) else {
            continue;
        };
        let mut labels = PrefixedLabels::new("__meta_openstack_");
        for field in [
            "availability_zone",
            "id",
            "name",
            "operating_status",
            "provider",
            "provisioning_status",
        ] {
            labels.set(&format!("loadbalancer_{field}"), &balancer[field]);
        }
        labels.set("project_id", &balancer["project_id"]);
        labels.set("loadbalancer_vip", &balancer["vip_address"]);
        labels.set_text("loadbalancer_tags", to_strings(&balancer["tags"]).join(","));
        if let Some(ip) = balancer["vip_port_id"]
            .as_str()
            .and_then(|id| floating.get(id))
        {
            labels.set("loadbalancer_floating_ip", &ip["floating_ip_address"]);
        }
        targets.push(labels.at(&to_text(&balancer["vip_address"]), port));
    }
    Ok(targets)
}
