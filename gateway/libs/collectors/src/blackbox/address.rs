//! Resolves a target's host to the address to probe.

use std::{
    net::{IpAddr, SocketAddr, SocketAddrV6},
    time::Duration,
};

use hickory_resolver::proto::rr::RecordType;
use tokio::time::Instant;
use transport::resolver::DnsResolver;

use super::{
    report::{ProbeGauge, ProbeReport, ProbeStep},
    settings::IpProtocol,
};
use crate::BoxError;

const LOOKUP_TIME: ProbeGauge = ProbeGauge::new(
    "probe_dns_lookup_time_seconds",
    "Time spent resolving the target, in seconds.",
);
const IP_PROTOCOL: ProbeGauge = ProbeGauge::new(
    "probe_ip_protocol",
    "IP version of the probed address: 4 or 6.",
);
const IP_HASH: ProbeGauge = ProbeGauge::new(
    "probe_ip_addr_hash",
    "Hash of the probed IP address, which changes when the address does.",
);

/// Checked before DNS.
const HOSTS: &str = "/etc/hosts";

/// A host name cannot be resolved.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LookupError {
    #[error("failed to resolve {host:?}: {source}")]
    Failed { host: String, source: BoxError },
    #[error("{host} has no {family} address, and ip_protocol_fallback is false")]
    NoAddress { host: String, family: &'static str },
}

/// Returns the address to probe, with port 0, and the duration of the lookup.
///
/// # Errors
/// Fails if the host has no address of an allowed IP version.
pub(super) async fn resolve_target(
    host: &str,
    protocol: &IpProtocol,
    report: &mut ProbeReport,
) -> Result<(SocketAddr, Duration), LookupError> {
    for gauge in [&LOOKUP_TIME, &IP_PROTOCOL, &IP_HASH] {
        report.set(gauge, 0.0);
    }
    report.begin(ProbeStep::Lookup);
    let started_at = Instant::now();
    let addresses = resolve_host(host).await;
    let elapsed = started_at.elapsed();
    report.set(&LOOKUP_TIME, elapsed.as_secs_f64());
    let address = choose_address(&addresses?, protocol).ok_or_else(|| {
        let wanted = if protocol.prefers_ip4 { "IPv4" } else { "IPv6" };
        LookupError::NoAddress {
            host: host.to_owned(),
            family: wanted,
        }
    })?;
    report.set(&IP_PROTOCOL, if address.is_ipv4() { 4.0 } else { 6.0 });
    report.set(&IP_HASH, hash_ip(address.ip()));
    report.begin(ProbeStep::Connect);
    Ok((address, elapsed))
}

/// Resolves all addresses of a host. `getaddrinfo` is avoided because it cannot be cancelled, and
/// blocks a thread while name servers are down.
pub(super) async fn resolve_host(host: &str) -> Result<Vec<SocketAddr>, LookupError> {
    if let Some(address) = parse_ip_literal(host) {
        return Ok(vec![address]);
    }
    let hosts = tokio::fs::read_to_string(HOSTS).await.unwrap_or_default();
    let known = in_hosts(&hosts, host);
    if !known.is_empty() {
        return Ok(known);
    }
    let failed = |source: BoxError| LookupError::Failed {
        host: host.to_owned(),
        source,
    };
    let resolver = DnsResolver::of_system().map_err(|error| failed(error.into()))?;
    let records = resolver.find(host, &[RecordType::A, RecordType::AAAA]);
    let records = records.await.map_err(|error| failed(error.into()))?;
    let addresses = records.iter().filter_map(|record| record.data.ip_addr());
    Ok(addresses.map(|ip| SocketAddr::new(ip, 0)).collect())
}

/// Looks up a host in the contents of a hosts file.
fn in_hosts(text: &str, host: &str) -> Vec<SocketAddr> {
    let host = host.trim_end_matches('.');
    let address = |line: &str| {
        let line = line.split('#').next().unwrap_or_default();
        let (address, names) = line.trim().split_once(char::is_whitespace)?;
        let mut names = names.split_whitespace();
        names.find(|name| name.eq_ignore_ascii_case(host))?;
        parse_ip_literal(address)
    };
    text.lines().filter_map(address).collect()
}

/// Parses an IP literal with an optional zone, such as `fe80::1%eth0`.
fn parse_ip_literal(host: &str) -> Option<SocketAddr> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Some(SocketAddr::new(ip.to_canonical(), 0));
    }
    let (ip, device) = host.split_once('%')?;
    let scope = match device.parse() {
        Ok(number) => number,
        Err(_) => nix::net::if_::if_nametoindex(device).ok()?,
    };
    Some(SocketAddrV6::new(ip.parse().ok()?, 0, 0, scope).into())
}

fn choose_address(addresses: &[SocketAddr], protocol: &IpProtocol) -> Option<SocketAddr> {
    let wanted = |address: &&SocketAddr| address.is_ipv4() == protocol.prefers_ip4;
    let others = addresses.iter().filter(|_| protocol.falls_back);
    addresses
        .iter()
        .find(wanted)
        .or_else(|| others.into_iter().next())
        .copied()
}

/// FNV-1a of the address's bytes.
fn hash_ip(ip: IpAddr) -> f64 {
    let add = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    let hash = match ip {
        IpAddr::V4(ip) => ip.octets().iter().fold(0x811c_9dc5, add),
        IpAddr::V6(ip) => ip.octets().iter().fold(0x811c_9dc5, add),
    };
    f64::from(hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chooses_preferred_protocol_with_optional_fallback() {
        let addresses = ["127.0.0.1:0", "[::1]:0", "127.0.0.2:0"].map(|text| text.parse().unwrap());
        let table = [
            ("", true, &addresses[..], Some(addresses[1])),
            ("ip4", false, &addresses[..], Some(addresses[0])),
            ("ip6", true, &addresses[2..], Some(addresses[2])),
            ("ip6", false, &addresses[2..], None),
            ("ip4", true, &addresses[1..2], Some(addresses[1])),
            ("ip4", true, &[], None),
        ];
        for (preferred, falls_back, addresses, expected) in table {
            let protocol = IpProtocol::new(preferred, falls_back);
            assert_eq!(
                choose_address(addresses, &protocol),
                expected,
                "{protocol:?}"
            );
        }
    }

    /// Expected values are those of blackbox_exporter.
    #[test]
    fn address_hash_matches_blackbox_exporter() {
        assert_eq!(hash_ip("127.0.0.1".parse().unwrap()), 3_668_918_509.0);
        assert_eq!(hash_ip("::1".parse().unwrap()), 1_751_717_746.0);
    }

    #[test]
    fn resolves_from_hosts_file() {
        let text = "# all\n127.0.0.1 localhost vm # this\n\n::1\tLocalhost\n10.0.0.1 other\n";
        let addresses = |host| {
            let addresses = in_hosts(text, host).into_iter();
            addresses
                .map(|addresses| addresses.ip().to_string())
                .collect::<Vec<_>>()
        };
        assert_eq!(addresses("localhost."), ["127.0.0.1", "::1"]);
        assert_eq!(addresses("vm"), ["127.0.0.1"]);
        assert!(addresses("this").is_empty() && addresses("all").is_empty());
    }

    #[test]
    fn parses_ipv6_zone() {
        let address = parse_ip_literal("fe80::1%1").unwrap();
        assert_eq!(address.to_string(), "[fe80::1%1]:0");
        assert_eq!(
            parse_ip_literal("::ffff:127.0.0.1"),
            parse_ip_literal("127.0.0.1")
        );
        assert_eq!(parse_ip_literal("example.com"), None);
    }
}
