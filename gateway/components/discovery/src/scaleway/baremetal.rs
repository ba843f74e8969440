//! Lists Elastic Metal servers.

use engine::{discovery::Target, graph::ComponentError};

use super::{Arguments, PAGE_SIZE, PAGINATION};
use crate::{
    json::{PrefixedLabels, as_list, index_by, to_strings, to_text},
    json_api::JsonApi,
};

pub(super) async fn list_targets(
    api: &JsonApi,
    arguments: &Arguments,
) -> Result<Vec<Target>, ComponentError> {
    let size = [("page_size", PAGE_SIZE)];
    let mut filter = size.to_vec();
    if !arguments.name_filter.is_empty() {
        filter.push(("name", &arguments.name_filter));
    }
    for tag in &arguments.tags_filter {
        filter.push(("tags", tag));
    }
    let [servers, offers, systems] = ["servers", "offers", "os"]
        .map(|name| format!("/baremetal/v1/zones/{}/{name}", arguments.zone));
    let servers = api.list(&servers, &filter, "servers", &PAGINATION).await?;
    let offers = api.list(&offers, &size, "offers", &PAGINATION).await?;
    let systems = api.list(&systems, &size, "os", &PAGINATION).await?;
    let offers = index_by(&offers, "id");
    let systems = index_by(&systems, "id");

    let targets = servers.iter().filter_map(|server| {
        let mut labels = PrefixedLabels::new("__meta_scaleway_baremetal_");
        for name in ["id", "name", "zone", "status", "project_id"] {
            labels.set(name, &server[name]);
        }
        labels.set_joined("tags", &to_strings(&server["tags"]), ",");
        if let Some(offer) = offers.get(&to_text(&server["offer_id"])) {
            labels.set("type", &offer["name"]);
        }
        if let Some(system) = systems.get(&to_text(&server["install"]["os_id"])) {
            labels.set("os_name", &system["name"]);
            labels.set("os_version", &system["version"]);
        }
        let ips = as_list(&server["ips"]);
        let mut host = None;
        for (name, version) in [("public_ipv4", "IPv4"), ("public_ipv6", "IPv6")] {
            if let Some(ip) = ips.iter().find(|ip| ip["version"] == version) {
                labels.set(name, &ip["address"]);
                host = host.or(ip["address"].as_str());
            }
        }
        Some(labels.at(host?, arguments.port))
    });
    Ok(targets.collect())
}
