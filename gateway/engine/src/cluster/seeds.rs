//! Parses and resolves `--cluster.join-addresses`.

use std::{
    collections::BTreeSet, net::SocketAddr, num::ParseIntError, path::PathBuf, time::Duration,
};

use tokio::time::timeout;

use crate::{boxed, net};

/// Timeout of a DNS lookup, so that a slow resolver does not block joining.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum size of an address file: enough for ten thousand addresses.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The addresses at which to look for members (`--cluster.join-addresses`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinAddresses {
    seeds: Vec<JoinAddress>,
    /// The default port.
    port: u16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum JoinAddress {
    /// A host name or IP address with an optional port. Falls back to SRV records.
    Any(String, Option<u16>),
    /// The A and AAAA records of a name.
    Addresses(String, Option<u16>),
    /// The SRV records of a name.
    Services(String),
    /// A file with one address per line.
    File(PathBuf),
}

/// An entry of `--cluster.join-addresses` is invalid.
#[derive(Debug, thiserror::Error)]
pub enum JoinAddressError {
    /// Nothing follows the prefix.
    #[error("{0:?} has no host")]
    NoHost(String),
    /// The prefix is not supported.
    #[error(
        "{address:?} has the unknown prefix {prefix:?}: expected dns+, dnssrv+, dnssrvnoa+ or file+"
    )]
    UnknownPrefix {
        /// The whole entry.
        address: String,
        /// The part before the `+`.
        prefix: String,
    },
    /// The port is not a 16-bit number.
    #[error("{address:?} has an invalid port")]
    InvalidPort {
        /// The host and port.
        address: String,
        /// The parser's error.
        source: ParseIntError,
    },
    /// The entry is neither a host nor a host with a port.
    #[error("{0:?} is not a valid address")]
    Malformed(String),
}

impl JoinAddresses {
    /// Parses Alloy's forms `host`, `host:port`, `dns+host:port`, `dnssrv+name` and
    /// `dnssrvnoa+name`, and `file+path`, a file with one of these per line.
    ///
    /// # Errors
    ///
    /// If an entry is invalid.
    pub fn parse<'a>(
        list: impl IntoIterator<Item = &'a str>,
        port: u16,
    ) -> Result<Self, JoinAddressError> {
        let list = list.into_iter().map(str::trim);
        let seeds = list.filter(|text| !text.is_empty()).map(parse_seed);
        Ok(Self {
            seeds: seeds.collect::<Result<_, _>>()?,
            port,
        })
    }

    /// Whether no address is configured.
    pub fn is_empty(&self) -> bool {
        self.seeds.is_empty()
    }

    /// Resolves all entries. Returns the distinct addresses and the errors.
    #[boxed]
    pub async fn resolve(&self) -> (Vec<SocketAddr>, Vec<String>) {
        let mut found = BTreeSet::new();
        let mut errors = Vec::new();
        for seed in &self.seeds {
            let looked = match seed {
                JoinAddress::File(path) => self.in_file(path, &mut errors).await,
                seed => self.resolve_seed(seed).await,
            };
            match looked {
                Ok(addresses) => found.extend(addresses),
                Err(error) => errors.push(error),
            }
        }
        (found.into_iter().collect(), errors)
    }

    async fn resolve_seed(&self, seed: &JoinAddress) -> Result<Vec<SocketAddr>, String> {
        match seed {
            JoinAddress::Any(host, port) => {
                match look_up_host(host, port.unwrap_or(self.port)).await {
                    Err(error) if port.is_none() => look_up_srv(host).await.map_err(|_| error),
                    found => found,
                }
            }
            JoinAddress::Addresses(host, port) => {
                look_up_host(host, port.unwrap_or(self.port)).await
            }
            JoinAddress::Services(name) => look_up_srv(name).await,
            JoinAddress::File(path) => Err(format!(
                "cannot include {} from another address file",
                path.display()
            )),
        }
    }

    async fn in_file(
        &self,
        path: &PathBuf,
        errors: &mut Vec<String>,
    ) -> Result<Vec<SocketAddr>, String> {
        let failed = |cause: String| {
            format!(
                "cannot read join addresses from {}: {cause}",
                path.display()
            )
        };
        let meta = tokio::fs::metadata(path).await;
        let bytes = meta.map_err(|error| failed(error.to_string()))?.len();
        if bytes > FILE_BYTES_MAX {
            return Err(failed(format!(
                "the file is larger than {FILE_BYTES_MAX} bytes"
            )));
        }

        let text = tokio::fs::read_to_string(path).await;
        let text = text.map_err(|error| failed(error.to_string()))?;
        let mut found = Vec::new();
        let lines = text.lines().map(str::trim);
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let looked = match parse_seed(line) {
                Ok(seed) => self.resolve_seed(&seed).await,
                Err(error) => Err(error.to_string()),
            };
            match looked {
                Ok(addresses) => found.extend(addresses),
                Err(error) => errors.push(failed(error)),
            }
        }
        Ok(found)
    }
}

fn parse_seed(text: &str) -> Result<JoinAddress, JoinAddressError> {
    let (prefix, rest) = text.split_once('+').unwrap_or(("", text));
    if rest.is_empty() {
        return Err(JoinAddressError::NoHost(text.to_owned()));
    }
    Ok(match prefix {
        "" => {
            let (host, port) = split_port(rest)?;
            JoinAddress::Any(host, port)
        }
        "dns" => {
            let (host, port) = split_port(rest)?;
            JoinAddress::Addresses(host, port)
        }
        "dnssrv" | "dnssrvnoa" => JoinAddress::Services(split_port(rest)?.0),
        "file" => JoinAddress::File(rest.into()),
        other => {
            return Err(JoinAddressError::UnknownPrefix {
                address: text.to_owned(),
                prefix: other.to_owned(),
            });
        }
    })
}

/// Splits off the port. An IPv6 address with a port must be in brackets.
fn split_port(text: &str) -> Result<(String, Option<u16>), JoinAddressError> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Ok((address.ip().to_string(), Some(address.port())));
    }
    let bare = text.trim_start_matches('[').trim_end_matches(']');
    if bare.parse::<std::net::IpAddr>().is_ok() {
        return Ok((bare.to_owned(), None));
    }
    match text.rsplit_once(':') {
        None => Ok((text.to_owned(), None)),
        Some((host, port)) if !host.is_empty() && !host.contains(':') => {
            let port = port.parse();
            let port = port.map_err(|source| JoinAddressError::InvalidPort {
                address: text.to_owned(),
                source,
            })?;
            Ok((host.to_owned(), Some(port)))
        }
        Some(_) => Err(JoinAddressError::Malformed(text.to_owned())),
    }
}

async fn look_up_host(host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
    let failed = |cause: &dyn std::fmt::Display| format!("cannot look up {host}: {cause}");
    let lookup = timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((host, port)));
    match lookup.await {
        Ok(Ok(found)) => Ok(found.collect()),
        Ok(Err(error)) => Err(failed(&error)),
        Err(_) => Err(failed(&format!("timed out after {LOOKUP_TIMEOUT:?}"))),
    }
}

async fn look_up_srv(name: &str) -> Result<Vec<SocketAddr>, String> {
    let failed = |cause: &dyn std::fmt::Display| format!("cannot look up SRV {name}: {cause}");
    let lookup = timeout(LOOKUP_TIMEOUT, net::services(name)).await;
    let services = lookup
        .map_err(|_| failed(&format!("timed out after {LOOKUP_TIMEOUT:?}")))?
        .map_err(|error| failed(&error))?;
    let mut found = Vec::new();
    for (host, port) in services {
        found.extend(look_up_host(&host, port).await?);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_addresses(text: &str) -> Result<JoinAddresses, JoinAddressError> {
        JoinAddresses::parse(text.split(','), 12345)
    }

    #[test]
    fn parses_alloy_address_forms() {
        let any = |host: &str, port| JoinAddress::Any(host.to_owned(), port);
        let seeds = parse_addresses(
            "a, b:7946,10.0.0.1,[::1]:7946,::1,dns+c:1,dnssrv+_x._udp.d,file+/etc/m,",
        );
        assert_eq!(
            seeds.unwrap().seeds,
            [
                any("a", None),
                any("b", Some(7946)),
                any("10.0.0.1", None),
                any("::1", Some(7946)),
                any("::1", None),
                JoinAddress::Addresses("c".to_owned(), Some(1)),
                JoinAddress::Services("_x._udp.d".to_owned()),
                JoinAddress::File("/etc/m".into()),
            ]
        );
        assert!(parse_addresses("").unwrap().is_empty());
        for invalid in ["k8s+x", "dns+", "a:http", "a:b:c"] {
            parse_addresses(invalid).unwrap_err();
        }
    }

    #[tokio::test]
    async fn address_file_is_reread_and_invalid_lines_are_reported() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("members");
        let seeds = JoinAddresses::parse([&*format!("file+{}", path.display())], 12345).unwrap();
        let (found, errors) = seeds.resolve().await;
        assert!(found.is_empty() && errors.len() == 1, "{errors:?}");
        std::fs::write(&path, "# ours\n127.0.0.1\n\n127.0.0.2:7946\na:b:c\n").unwrap();
        let (found, errors) = seeds.resolve().await;
        let expected = ["127.0.0.1:12345", "127.0.0.2:7946"].map(|text| text.parse().unwrap());
        assert_eq!(found, expected);
        assert!(
            errors.len() == 1 && errors[0].contains("a:b:c"),
            "{errors:?}"
        );
    }
}
