//! The fields that describe the agent and its host. These functions block.

use std::{
    collections::BTreeSet,
    fs,
    net::{IpAddr, Ipv6Addr},
    sync::LazyLock,
};

use otelcol_shared::host_env::{HostEnvironment, OsRelease};
use serde_json::{Value, json};
use uuid::{Builder, Uuid};
use xxhash_rust::xxh3::xxh3_128;

use super::{FilebeatBlock, without_empty};

static EPHEMERAL_ID: LazyLock<Uuid> = LazyLock::new(Uuid::new_v4);

pub(super) fn hostname() -> String {
    let kernel = rustix::system::uname();
    kernel.nodename().to_string_lossy().into_owned()
}

pub(super) fn agent_fields(block: &FilebeatBlock) -> Value {
    let stored = block.data_paths.iter().find_map(|directory| {
        let file = fs::read(format!("{directory}/meta.json")).ok()?;
        let mut meta: Value = serde_json::from_slice(&file).ok()?;
        meta.get_mut("uuid").map(Value::take)
    });
    let id = stored.unwrap_or_else(|| {
        let hash = xxh3_128(hostname().as_bytes()).to_be_bytes();
        Builder::from_random_bytes(hash)
            .into_uuid()
            .to_string()
            .into()
    });
    let mut fields = json!({ "agent": { "id": id, "ephemeral_id": EPHEMERAL_ID.to_string() } });
    if block.release() < Some((8, 0)) {
        fields["agent"]["hostname"] = hostname().into();
        fields["ecs"]["version"] = "1.12.0".into();
    }
    fields
}

pub(super) fn host_fields(block: &FilebeatBlock, environment: &HostEnvironment) -> Value {
    let kernel = rustix::system::uname();
    let release = OsRelease::read(environment);
    let value = |name: &str| release.value(name).filter(|value| !value.is_empty());
    let related = ["ID", "ID_LIKE"]
        .map(|name| value(name).unwrap_or_default())
        .join(" ");
    let version = value("VERSION").or_else(|| value("VERSION_ID"));
    let codename = value("VERSION_CODENAME").or_else(|| {
        let (_, rest) = version.as_deref()?.split_once('(')?;
        rest.strip_suffix(')').map(str::to_owned)
    });

    let id = ["/etc/machine-id", "/var/lib/dbus/machine-id"]
        .iter()
        .find_map(|path| environment.file(path).ok());
    let cgroups = environment.file("/proc/1/cgroup").unwrap_or_default();
    let is_container = ["docker", ".slice", "lxc", "kubepods"]
        .iter()
        .any(|name| cgroups.contains(name));
    let name = (block.release() >= Some((8, 7))).then(|| hostname().to_lowercase());

    let os = json!({
        "type": "linux",
        "platform": value("ID"),
        "family": related.split(' ').find_map(os_family).unwrap_or_default(),
        "name": value("NAME"),
        "version": version,
        "codename": codename,
        "build": value("BUILD_ID"),
        "kernel": kernel.release().to_string_lossy(),
    });
    without_empty(json!({ "host": {
        "name": name,
        "hostname": hostname(),
        "architecture": kernel.machine().to_string_lossy(),
        "id": id.as_deref().map(str::trim).filter(|id| !id.is_empty()),
        "containerized": is_container,
        "ip": ip_addresses(),
        "mac": mac_addresses(),
        "os": os,
    } }))
}

fn os_family(platform: &str) -> Option<&'static str> {
    match platform {
        "alpine" => Some("alpine"),
        "arch" => Some("arch"),
        "debian" | "ubuntu" => Some("debian"),
        "centos" | "fedora" | "rhel" => Some("redhat"),
        "opensuse" | "sles" | "suse" => Some("suse"),
        _ => None,
    }
}

fn ip_addresses() -> BTreeSet<IpAddr> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    // That list omits link-local IPv6 addresses.
    let table = fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
    let numbers = table
        .lines()
        .filter_map(|line| u128::from_str_radix(line.get(..32)?, 16).ok());
    numbers
        .map(|number| IpAddr::V6(Ipv6Addr::from(number)))
        .chain(interfaces.iter().map(if_addrs::Interface::ip))
        .filter(|address| !address.is_loopback())
        .collect()
}

fn mac_addresses() -> BTreeSet<String> {
    let interfaces = fs::read_dir("/sys/class/net")
        .into_iter()
        .flatten()
        .flatten();
    interfaces
        .filter_map(|interface| fs::read_to_string(interface.path().join("address")).ok())
        .map(|address| address.trim().to_uppercase().replace(':', "-"))
        .filter(|address| !address.trim_matches(['0', '-']).is_empty())
        .collect()
}
