//! The fields of the Docker API that Corten uses.
//!
//! States and types are strings, because Podman and newer daemons have values that Docker's schema
//! lacks. Go encodes empty lists and maps as null.

use std::collections::HashMap;

use serde::Deserialize;

/// A container in a list.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerSummary {
    pub id: Option<String>,
    pub names: Option<Vec<String>>,
    pub image: Option<String>,
    pub created: Option<i64>,
    pub labels: Option<HashMap<String, String>>,
    pub state: Option<String>,
    pub status: Option<String>,
    pub size_rw: Option<i64>,
    pub ports: Option<Vec<ContainerPort>>,
    pub host_config: Option<HostConfig>,
    pub network_settings: Option<NetworkSettings>,
}

/// An exposed port.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerPort {
    #[serde(rename = "IP")]
    pub ip: Option<String>,
    #[serde(default)]
    pub private_port: u16,
    pub public_port: Option<u16>,
    #[serde(rename = "Type")]
    pub protocol: Option<String>,
}

/// A container's settings that depend on its host.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct HostConfig {
    pub network_mode: Option<String>,
}

/// A container's networks, by name.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NetworkSettings {
    pub networks: Option<HashMap<String, EndpointSettings>>,
}

/// A container's addresses in one network.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct EndpointSettings {
    #[serde(rename = "NetworkID")]
    pub network_id: Option<String>,
    #[serde(rename = "IPAddress")]
    pub ip_address: Option<String>,
    #[serde(rename = "GlobalIPv6Address")]
    pub global_ipv6_address: Option<String>,
}

/// A network in a list.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DockerNetwork {
    pub id: Option<String>,
    pub name: Option<String>,
    pub scope: Option<String>,
    pub internal: Option<bool>,
    pub ingress: Option<bool>,
    pub labels: Option<HashMap<String, String>>,
}

/// An inspected container.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerDetails {
    pub config: Option<ContainerConfig>,
    pub state: Option<ProcessState>,
}

/// The settings of a container's process.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerConfig {
    pub env: Option<Vec<String>>,
    pub tty: Option<bool>,
}

/// The state of a container's process.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ProcessState {
    pub running: Option<bool>,
    pub started_at: Option<String>,
    pub finished_at: Option<String>,
}

/// The daemon's host.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SystemInfo {
    pub name: Option<String>,
    #[serde(rename = "OSType")]
    pub os_type: Option<String>,
}
