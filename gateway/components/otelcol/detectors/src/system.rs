//! The `system` detector: the host and its operating system.

use std::{fs, net::IpAddr, str::FromStr};

use engine::net::{DnsResolver, names_of};
use hickory_resolver::proto::rr::RecordType;
use otelcol_shared::host_env::{HostEnvironment, OsRelease};
use protos::edit::Encoded;

use super::{
    detected::{DetectedAttributes, DetectionError},
    toggles::{AttributeToggles, attribute_catalog},
};

attribute_catalog! {
    System: ["host.name", "os.type"] or ["host.arch", "host.cpu.cache.l2.size", "host.cpu.family",
        "host.cpu.model.id", "host.cpu.model.name", "host.cpu.stepping", "host.cpu.vendor.id",
        "host.id", "host.interface", "host.ip", "host.mac", "os.build.id", "os.description",
        "os.name", "os.version"];
}

/// Configures the host and operating system detector.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct SystemBlock {
    /// Sources of the host name, tried in order. `dns` tries `/etc/hosts`, the canonical DNS name
    /// and a reverse lookup. `os` uses the kernel's host name, `cname` the canonical DNS name, and
    /// `lookup` a reverse lookup.
    #[attr(default = ["dns", "os"])]
    hostname_sources: Vec<NameSource>,
    /// Selects the attributes to add.
    #[block(default)]
    pub(super) resource_attributes: AttributeToggles<System>,
}

/// A source of the host name.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NameSource {
    /// `/etc/hosts` and DNS.
    Dns,
    /// The kernel's host name.
    Os,
    /// The canonical DNS name of the kernel's host name.
    Cname,
    /// A reverse DNS lookup of the host's addresses.
    Lookup,
}

pub(super) async fn system(
    host_env: &HostEnvironment,
    block: &SystemBlock,
) -> Result<DetectedAttributes, DetectionError> {
    let mut name = Err("hostname_sources is empty".to_owned());
    for source in &block.hostname_sources {
        name = name_by(*source, host_env).await;
        if name.is_ok() {
            break;
        }
    }
    let name = name.map_err(|why| {
        DetectionError::Failed(format!("failed to determine the host name: {why}"))
    })?;

    let mut attributes = DetectedAttributes::conventional([
        ("host.name", &*name),
        ("os.type", std::env::consts::OS),
    ]);
    attributes.add("host.arch", cpu_architecture());
    let id = ["/etc/machine-id", "/var/lib/dbus/machine-id"];
    let id = id.iter().find_map(|path| host_env.file(path).ok());
    attributes.add_known("host.id", id.as_deref().map(str::trim));

    let release = OsRelease::read(host_env);
    attributes.add_known("os.name", release.value("ID"));
    attributes.add_known("os.version", release.version(host_env));
    let kernel = rustix::system::uname();
    let build = release.value("BUILD_ID");
    let build = build.unwrap_or_else(|| kernel.release().to_string_lossy().into_owned());
    attributes.add("os.build.id", &*build);
    let parts = [
        kernel.sysname(),
        kernel.nodename(),
        kernel.release(),
        kernel.version(),
        kernel.machine(),
    ];
    let kernel = parts
        .map(|part| part.to_string_lossy().into_owned())
        .join(" ");
    attributes.add(
        "os.description",
        &*match release.description() {
            Some(description) => format!("{description} ({kernel})"),
            None => kernel,
        },
    );

    // Read interfaces only if needed, because a host with many containers has many.
    if block.resource_attributes.has("host.ip")
        || block.resource_attributes.has("host.mac")
        || block.resource_attributes.has("host.interface")
    {
        add_interfaces(&mut attributes, host_env);
    }
    add_processor(&mut attributes, host_env);
    Ok(attributes)
}

async fn name_by(source: NameSource, host_env: &HostEnvironment) -> Result<String, String> {
    let own = host_env.environment.hostname();
    let own = own.ok_or_else(|| "the kernel has no host name".to_owned())?;
    match source {
        NameSource::Os => Ok(own),
        NameSource::Cname => canonical_name(&own).await,
        NameSource::Lookup => by_address(&own).await,
        NameSource::Dns => {
            let hosts = host_env.file("/etc/hosts").unwrap_or_default();
            if let Some(name) = in_hosts(&hosts, &own) {
                return Ok(name.to_owned());
            }
            match canonical_name(&own).await {
                Ok(name) => Ok(name),
                Err(_) => by_address(&own).await,
            }
        }
    }
}

/// Returns the canonical name on the `/etc/hosts` line that contains `name`.
fn in_hosts<'h>(hosts: &'h str, name: &str) -> Option<&'h str> {
    hosts.lines().find_map(|line| {
        let line = line.split('#').next().unwrap_or_default();
        let names: Vec<&str> = line.split_ascii_whitespace().skip(1).collect();
        names.contains(&name).then(|| names[0])
    })
}

/// Resolves the canonical DNS name.
async fn canonical_name(name: &str) -> Result<String, String> {
    let resolver = DnsResolver::of_system().map_err(|error| error.to_string())?;
    let records = resolver.find(name, &[RecordType::A]).await;
    let records = records.map_err(|error| error.to_string())?;
    let record = records.first();
    let record = record.ok_or_else(|| format!("{name} has no address in DNS"))?;
    Ok(record.name.to_ascii().trim_end_matches('.').to_owned())
}

/// Returns the first successful reverse lookup of the addresses of `name`.
async fn by_address(name: &str) -> Result<String, String> {
    let addresses = tokio::net::lookup_host((name, 0)).await;
    let addresses = addresses.map_err(|error| error.to_string())?;
    for address in addresses {
        if let Some(name) = names_of(address.ip()).await.first() {
            return Ok(name.trim_end_matches('.').to_owned());
        }
    }
    Err(format!("no address of {name} has a reverse DNS record"))
}

/// OpenTelemetry's name of the CPU architecture.
fn cpu_architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "arm" => "arm32",
        "powerpc64" => "ppc64",
        other => other,
    }
}

/// Adds the network interfaces. IP and MAC addresses come from the interfaces that are up,
/// excluding loopback.
fn add_interfaces(attributes: &mut DetectedAttributes, host_env: &HostEnvironment) {
    /// Interface flags in `/sys`.
    const UP: u32 = 1;
    const LOOPBACK: u32 = 8;
    let directory = host_env.root.join("sys/class/net");
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();

    let read = |name: &str, file: &str| {
        let text = host_env.file(&format!("/sys/class/net/{name}/{file}"));
        text.unwrap_or_default().trim().to_owned()
    };
    let is_used = |name: &&String| {
        let flags = read(name, "flags");
        let flags = u32::from_str_radix(flags.trim_start_matches("0x"), 16).unwrap_or_default();
        flags & (UP | LOOPBACK) == UP
    };
    let used: Vec<&String> = names.iter().filter(is_used).collect();

    let macs = used
        .iter()
        .map(|name| read(name, "address").to_uppercase().replace(':', "-"));
    let macs: Vec<String> = macs.collect();
    let addresses = if_addrs::get_if_addrs().unwrap_or_default();
    let addresses = addresses
        .iter()
        .filter(|one| used.iter().any(|name| **name == one.name));
    let addresses = addresses
        .map(if_addrs::Interface::ip)
        .filter(|ip| !ip.is_loopback());
    let addresses: Vec<String> = addresses.map(|ip: IpAddr| ip.to_string()).collect();

    for (attribute, list) in [
        ("host.interface", names),
        ("host.mac", macs),
        ("host.ip", addresses),
    ] {
        attributes.add(attribute, Encoded::texts(list.iter().map(String::as_str)));
    }
}

/// Adds the first CPU's details from `/proc/cpuinfo`.
fn add_processor(attributes: &mut DetectedAttributes, host_env: &HostEnvironment) {
    let file = host_env.file("/proc/cpuinfo").unwrap_or_default();
    let lines = file.lines().take_while(|line| !line.is_empty());
    let pairs: Vec<(&str, &str)> = lines.filter_map(|line| line.split_once(':')).collect();
    let value = |name: &str| {
        let pair = pairs.iter().find(|(key, _)| key.trim() == name);
        pair.map(|(_, value)| value.trim())
    };
    for (attribute, name) in [
        ("host.cpu.vendor.id", "vendor_id"),
        ("host.cpu.family", "cpu family"),
        ("host.cpu.model.id", "model"),
        ("host.cpu.model.name", "model name"),
        ("host.cpu.stepping", "stepping"),
    ] {
        attributes.add_known(attribute, value(name));
    }
    let cache = value("cache size").and_then(|size| size.split(' ').next());
    if let Some(kilobytes) = cache.and_then(|size| i64::from_str(size).ok()) {
        attributes.add("host.cpu.cache.l2.size", kilobytes);
    }
}
