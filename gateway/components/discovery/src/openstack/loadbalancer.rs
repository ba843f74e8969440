//! The `loadbalancer` role: one target per Octavia load balancer that has a Prometheus listener.

use std::collections::HashMap;

use engine::{discovery::Target, graph::ComponentError};
use serde_json::Value;

use super::session::OpenStackSession;
use crate::json::{PrefixedLabels, index, list, strings, text};

pub(super) async fn targets(session: &OpenStackSession<'_>) -> Result<Vec<Target>, ComponentError> {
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
    let floating = index(&floating, "port_id");
    let mut ports: HashMap<String, &Value> = HashMap::new();
    for listener in listeners
        .iter()
        .filter(|listener| listener["protocol"] == "PROMETHEUS")
    {
        for balancer in list(&listener["loadbalancers"]) {
            ports
                .entry(text(&balancer["id"]))
                .or_insert(&listener["protocol_port"]);
        }
    }
    let mut targets = Vec::new();
    for balancer in &balancers {
        let Some(port) = ports.get(&text(&balancer["id"])) else {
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
        labels.set_text("loadbalancer_tags", strings(&balancer["tags"]).join(","));
        if let Some(ip) = balancer["vip_port_id"]
            .as_str()
            .and_then(|id| floating.get(id))
        {
            labels.set("loadbalancer_floating_ip", &ip["floating_ip_address"]);
        }
        targets.push(labels.at(&text(&balancer["vip_address"]), port));
    }
    Ok(targets)
}
