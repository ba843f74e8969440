//! Converts containers to targets with the same labels as Prometheus.

use std::{collections::HashMap, net::IpAddr};

use docker_client::models::{ContainerPort, ContainerSummary, DockerNetwork, EndpointSettings};
use engine::discovery::{Target, join_host_port, sanitize};

use super::Arguments;

/// The network mode of containers on the host network.
const HOST_MODE: &str = "host";

/// The network mode prefix of containers that share another container's network.
const CONTAINER_MODE: &str = "container:";

type Labels = Vec<(String, String)>;

/// Returns one target per container, network and TCP port.
pub(super) fn container_targets(
    arguments: &Arguments,
    containers: &[ContainerSummary],
    networks: &[DockerNetwork],
) -> Vec<Target> {
    let by_id: HashMap<&str, &ContainerSummary> = containers
        .iter()
        .filter_map(|container| Some((container.id.as_deref()?, container)))
        .collect();
    let network_labels: HashMap<&str, Labels> = networks.iter().map(labels_of_network).collect();

    let mut targets = Vec::new();
    for container in containers {
        let Some(name) = container.names.iter().flatten().next() else {
            continue;
        };
        let common = labels_of_container(container, name);
        for network in networks_of(arguments, container, &by_id) {
            let id = network.network_id.as_deref().unwrap_or_default();
            let shared = network_labels.get(id).map_or(&[][..], Vec::as_slice);
            let add = |own: Labels| {
                let all = own.into_iter().chain(common.iter().cloned());
                Target::new(all.chain(shared.iter().cloned()))
            };
            targets.extend(
                endpoint_labels(arguments, container, network)
                    .into_iter()
                    .map(add),
            );
        }
    }
    targets
}

fn meta_label(name: &str, value: impl Into<String>) -> (String, String) {
    (format!("__meta_docker_{name}"), value.into())
}

fn labels_of_network(network: &DockerNetwork) -> (&str, Labels) {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let flag = |value: Option<bool>| value.unwrap_or_default().to_string();
    let mut labels = vec![
        meta_label("network_id", text(&network.id)),
        meta_label("network_name", text(&network.name)),
        meta_label("network_scope", text(&network.scope)),
        meta_label("network_internal", flag(network.internal)),
        meta_label("network_ingress", flag(network.ingress)),
    ];
    for (name, value) in network.labels.iter().flatten() {
        labels.push(meta_label(
            &format!("network_label_{}", sanitize(name)),
            value,
        ));
    }
    (network.id.as_deref().unwrap_or_default(), labels)
}

fn labels_of_container(container: &ContainerSummary, name: &str) -> Labels {
    let id = container.id.clone().unwrap_or_default();
    let mut labels = vec![
        meta_label("container_id", id),
        meta_label("container_name", name),
        meta_label("container_network_mode", network_mode(container)),
    ];
    for (name, value) in container.labels.iter().flatten() {
        labels.push(meta_label(
            &format!("container_label_{}", sanitize(name)),
            value,
        ));
    }
    labels
}

fn network_mode(container: &ContainerSummary) -> &str {
    let host = container.host_config.as_ref();
    let mode = host.and_then(|host| host.network_mode.as_deref());
    mode.unwrap_or_default()
}

/// Returns a container's networks, or those of the container whose network it shares.
fn networks_of<'a>(
    arguments: &Arguments,
    container: &'a ContainerSummary,
    by_id: &HashMap<&str, &'a ContainerSummary>,
) -> Vec<&'a EndpointSettings> {
    let mut owner = container;
    // Bound the loop, because references may form a cycle.
    for _ in 0..by_id.len() {
        let shared = network_mode(owner).strip_prefix(CONTAINER_MODE);
        match shared.and_then(|id| by_id.get(id)) {
            Some(other) if own_networks(owner).is_empty() => owner = *other,
            _ => break,
        }
    }
    let mut networks = own_networks(owner);
    networks.sort_by_key(|(name, _)| *name);
    if arguments.match_first_network {
        networks.truncate(1);
    }
    networks.into_iter().map(|(_, network)| network).collect()
}

fn own_networks(container: &ContainerSummary) -> Vec<(&String, &EndpointSettings)> {
    let settings = container.network_settings.as_ref();
    let networks = settings.and_then(|settings| settings.networks.as_ref());
    networks.into_iter().flatten().collect()
}

/// Returns the labels for each of a container's TCP ports in a network, or for the default port if
/// it has none.
fn endpoint_labels(
    arguments: &Arguments,
    container: &ContainerSummary,
    network: &EndpointSettings,
) -> Vec<Labels> {
    let ipv4 = network.ip_address.as_deref().filter(|ip| !ip.is_empty());
    let ip = normalize_ip(ipv4.or(network.global_ipv6_address.as_deref()));
    let ports = container.ports.iter().flatten();
    let tcp = ports.filter(|port| port.protocol.as_deref() == Some("tcp"));
    let port_labels = |port: &ContainerPort| {
        let mut labels = vec![
            meta_label("network_ip", &ip),
            meta_label("port_private", port.private_port.to_string()),
            address_label(join_host_port(&ip, port.private_port)),
        ];
        if let Some(public) = port.public_port.filter(|port| *port > 0) {
            labels.push(meta_label("port_public", public.to_string()));
            labels.push(meta_label(
                "port_public_ip",
                normalize_ip(port.ip.as_deref()),
            ));
        }
        labels
    };

    let endpoints: Vec<Labels> = tcp.map(port_labels).collect();
    if !endpoints.is_empty() {
        return endpoints;
    }

    let address = match network_mode(container) {
        HOST_MODE => arguments.host_networking_host.clone(),
        _ => join_host_port(&ip, arguments.port),
    };
    vec![vec![meta_label("network_ip", &ip), address_label(address)]]
}

fn address_label(address: String) -> (String, String) {
    ("__address__".to_owned(), address)
}

/// Normalizes an IP address. Returns an empty string if it is invalid.
fn normalize_ip(text: Option<&str>) -> String {
    let ip = text.and_then(|text| text.parse::<IpAddr>().ok());
    ip.map_or_else(String::new, |ip| ip.to_string())
}
