//! Lists virtual instances.

use std::collections::HashMap;

use engine::{discovery::Target, graph::ComponentError};
use serde_json::Value;

use super::{Arguments, PAGE_SIZE, PAGINATION};
use crate::{
    json::{PrefixedLabels, as_list, to_strings, to_text},
    json_api::JsonApi,
};

/// Keeps the URL of an address query under 4 KiB.
const INTERFACES_PER_REQUEST: usize = 50;

const LABELS: &[(&str, &str)] = &[
    ("boot_type", "/boot_type"),
    ("hostname", "/hostname"),
    ("id", "/id"),
    ("image_arch", "/image/arch"),
    ("image_id", "/image/id"),
    ("image_name", "/image/name"),
    ("location_cluster_id", "/location/cluster_id"),
    ("location_hypervisor_id", "/location/hypervisor_id"),
    ("location_node_id", "/location/node_id"),
    ("name", "/name"),
    ("organization_id", "/organization"),
    ("private_ipv4", "/private_ip"),
    ("project_id", "/project"),
    ("public_ipv6", "/ipv6/address"),
    ("security_group_id", "/security_group/id"),
    ("security_group_name", "/security_group/name"),
    ("status", "/state"),
    ("type", "/commercial_type"),
    ("zone", "/zone"),
];

pub(super) async fn list_targets(
    api: &JsonApi,
    arguments: &Arguments,
) -> Result<Vec<Target>, ComponentError> {
    let tags = arguments.tags_filter.join(",");
    let mut filter = vec![
        ("per_page", PAGE_SIZE),
        ("name", arguments.name_filter.as_str()),
        ("tags", tags.as_str()),
    ];
    filter.retain(|(_, value)| !value.is_empty());
    let path = format!("/instance/v1/zones/{}/servers", arguments.zone);
    let servers = api.list(&path, &filter, "servers", &PAGINATION).await?;
    let (region, _) = arguments.zone.rsplit_once('-').unwrap_or_default();
    let private = private_addresses(api, region, &servers).await?;
    let targets = servers.iter().filter_map(|server| {
        let mut labels = server_labels(server);
        labels.set_text("region", region);
        if let Some(host) = server_address(server) {
            return Some(labels.at(host, arguments.port));
        }
        let host = interface_ids(server).find_map(|id| private.get(&id))?;
        labels.set_text("private_ipv4", host);
        Some(labels.at(host, arguments.port))
    });
    Ok(targets.collect())
}

fn server_address(server: &Value) -> Option<&str> {
    ["/private_ip", "/public_ip/address", "/ipv6/address"]
        .into_iter()
        .find_map(|pointer| server.pointer(pointer)?.as_str())
}

fn interface_ids(server: &Value) -> impl Iterator<Item = String> {
    as_list(&server["private_nics"])
        .iter()
        .map(|nic| to_text(&nic["id"]))
}

/// Returns the IPv4 addresses, by interface ID, of servers that are only in private networks.
async fn private_addresses(
    api: &JsonApi,
    region: &str,
    servers: &[Value],
) -> Result<HashMap<String, String>, ComponentError> {
    let ids: Vec<String> = servers
        .iter()
        .filter(|server| server_address(server).is_none())
        .flat_map(interface_ids)
        .collect();
    let path = format!("/ipam/v1/regions/{region}/ips");
    let mut addresses = HashMap::new();
    for ids in ids.chunks(INTERFACES_PER_REQUEST) {
        let mut filter = vec![
            ("page_size", PAGE_SIZE),
            ("resource_types", "instance_private_nic"),
        ];
        filter.extend(ids.iter().map(|id| ("resource_ids", id.as_str())));
        for ip in api.list(&path, &filter, "ips", &PAGINATION).await? {
            let host = ip["address"].as_str().and_then(|it| it.split('/').next());
            if let Some(host) = host.filter(|_| ip["is_ipv6"] != true) {
                addresses.insert(to_text(&ip["resource"]["id"]), host.to_owned());
            }
        }
    }
    Ok(addresses)
}

fn server_labels(server: &Value) -> PrefixedLabels {
    let mut labels = PrefixedLabels::new("__meta_scaleway_instance_");
    labels.set_pointers(server, LABELS);
    labels.set_joined("tags", &to_strings(&server["tags"]), ",");
    if server["public_ip"]["family"] != "inet6" {
        labels.set_some("public_ipv4", &server["public_ip"]["address"]);
    }
    for (name, family) in [
        ("public_ipv4_addresses", "inet"),
        ("public_ipv6_addresses", "inet6"),
    ] {
        let ips: Vec<_> = as_list(&server["public_ips"])
            .iter()
            .filter(|ip| ip["family"] == family)
            .map(|ip| to_text(&ip["address"]))
            .collect();
        labels.set_joined(name, &ips, ",");
    }
    labels
}
