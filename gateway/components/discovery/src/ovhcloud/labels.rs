//! Converts OVHcloud servers to targets.

use std::net::IpAddr;

use engine::discovery::Target;
use serde_json::Value;

use super::OvhService;
use crate::json::{PrefixedLabels, to_strings, to_text};

/// Returns `None` for a server without an IP address.
pub(super) fn server_target(service: OvhService, server: &Value, ips: &Value) -> Option<Target> {
    let mut labels = match service {
        OvhService::DedicatedServer => dedicated_server(server),
        OvhService::Vps => vps_labels(server),
    };
    labels.set("name", &server["name"]);
    labels.set("state", &server["state"]);
    let mut ipv4 = None;
    let mut ipv6 = None;
    for ip in to_strings(ips) {
        // Any other prefix length denotes a routed block, not the server's address.
        match ip.trim_end_matches("/32").parse::<IpAddr>() {
            Ok(IpAddr::V4(ip)) if !ip.is_unspecified() => ipv4 = Some(ip.to_string()),
            Ok(IpAddr::V6(ip)) if !ip.is_unspecified() => ipv6 = Some(ip.to_string()),
            _ => {}
        }
    }
    labels.set_text("ipv4", ipv4.as_deref().unwrap_or_default());
    labels.set_text("ipv6", ipv6.as_deref().unwrap_or_default());
    let labels = labels.with("instance", to_text(&server["name"]));
    Some(labels.into_target(ipv4.or(ipv6.map(|ip| format!("[{ip}]")))?))
}

fn dedicated_server(server: &Value) -> PrefixedLabels {
    let mut labels = PrefixedLabels::new("__meta_ovhcloud_dedicated_server_");
    for name in ["datacenter", "os", "rack", "reverse"] {
        labels.set(name, &server[name]);
    }
    labels.set("commercial_range", &server["commercialRange"]);
    labels.set("support_level", &server["supportLevel"]);
    labels.set_integer("link_speed", &server["linkSpeed"]);
    labels.set_integer("server_id", &server["serverId"]);
    let no_intervention = server["noIntervention"] == true;
    labels.set_text("no_intervention", no_intervention.to_string());
    labels
}

fn vps_labels(server: &Value) -> PrefixedLabels {
    let mut labels = PrefixedLabels::new("__meta_ovhcloud_vps_");
    labels.set("cluster", &server["cluster"]);
    labels.set("display_name", &server["displayName"]);
    labels.set("netboot_mode", &server["netbootMode"]);
    labels.set("offer_type", &server["offerType"]);
    labels.set("zone", &server["zone"]);
    labels.set_integer("memory_limit", &server["memoryLimit"]);
    labels.set_integer("vcore", &server["vcore"]);
    let model = &server["model"];
    labels.set("model_name", &model["name"]);
    labels.set("offer", &model["offer"]);
    labels.set("version", &model["version"]);
    labels.set_integer("disk", &model["disk"]);
    labels.set_integer("memory", &model["memory"]);
    labels.set_integer("model_vcore", &model["vcore"]);
    // The API misspells this field.
    labels.set_integer("maximum_additional_ip", &model["maximumAdditionnalIp"]);
    let datacenters = to_strings(&model["datacenter"]).join(" ");
    labels.set_text("datacenter", format!("[{datacenters}]"));
    labels
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn address_prefers_ipv4_and_skips_blocks() {
        for (ips, address) in [
            (json!(["192.0.2.1/32", "2001:db8::1"]), Some("192.0.2.1")),
            (
                json!(["192.0.2.0/28", "2001:0db8:0::1"]),
                Some("[2001:db8::1]"),
            ),
            (json!(["0.0.0.0", "2001:db8::/64"]), None),
        ] {
            let found = server_target(OvhService::Vps, &json!({ "name": "a" }), &ips);
            assert_eq!(found.as_ref().and_then(|it| it.get("__address__")), address);
        }
    }
}
