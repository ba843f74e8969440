//! Probes of connections: that there is one, whether it is encrypted, and what is said over it.

use std::net::{IpAddr, SocketAddr};

use serde::Deserialize;
use tokio::net::{TcpSocket, TcpStream, UnixStream};

use super::{
    address,
    dialogue::{FAILED_BY_REGEX, Step, hold},
    report::Report,
    settings::{Check, Protocol, filled},
    tls::TlsSettings,
};

/// How a port is probed.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TcpSettings {
    preferred_ip_protocol: String,
    ip_protocol_fallback: bool,
    source_ip_address: String,
    #[serde(deserialize_with = "filled")]
    query_response: Vec<Step>,
    tls: bool,
    #[serde(deserialize_with = "filled")]
    pub(super) tls_config: TlsSettings,
}

/// How a socket of this machine is probed.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct UnixSettings {
    #[serde(deserialize_with = "filled")]
    query_response: Vec<Step>,
    tls: bool,
    #[serde(deserialize_with = "filled")]
    tls_config: TlsSettings,
}

impl Default for TcpSettings {
    fn default() -> Self {
        Self {
            preferred_ip_protocol: String::new(),
            ip_protocol_fallback: true,
            source_ip_address: String::new(),
            query_response: Vec::new(),
            tls: false,
            tls_config: TlsSettings::default(),
        }
    }
}

impl Check for TcpSettings {
    fn check(&self) -> Result<(), String> {
        self.tls_config.check()?;
        self.query_response.iter().try_for_each(Step::check)
    }
}

impl TcpSettings {
    pub(super) async fn probe(&self, target: &str, report: &mut Report) -> Result<(), String> {
        report.set(&FAILED_BY_REGEX, 0.0);
        let (host, port) = split(target)
            .ok_or_else(|| format!("{target:?} is no host and port, such as example.com:22"))?;
        let protocol = Protocol::new(&self.preferred_ip_protocol, self.ip_protocol_fallback);
        let (mut address, _) = address::find(host, &protocol, report).await?;
        address.set_port(port);
        let stream = connect(address, &self.source_ip_address).await?;
        let (steps, tls) = (&self.query_response, &self.tls_config);
        hold(stream, self.tls, steps, tls, host, report).await
    }
}

impl Check for UnixSettings {
    fn check(&self) -> Result<(), String> {
        self.tls_config.check()?;
        self.query_response.iter().try_for_each(Step::check)
    }
}

impl UnixSettings {
    pub(super) async fn probe(&self, target: &str, report: &mut Report) -> Result<(), String> {
        report.set(&FAILED_BY_REGEX, 0.0);
        let stream = UnixStream::connect(target).await;
        let stream = stream.map_err(|error| format!("cannot connect to {target}: {error}"))?;
        let (steps, tls) = (&self.query_response, &self.tls_config);
        hold(stream, self.tls, steps, tls, "", report).await
    }
}

/// Connects, from a certain address of this machine if one is given.
pub(super) async fn connect(address: SocketAddr, source: &str) -> Result<TcpStream, String> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    };
    let socket = socket.map_err(|error| format!("cannot open a socket: {error}"))?;
    if let Some(source) = source_address(source)? {
        let bound = socket.bind(SocketAddr::new(source, 0));
        bound.map_err(|error| format!("cannot use source_ip_address {source}: {error}"))?;
    }
    let stream = socket.connect(address).await;
    stream.map_err(|error| format!("cannot connect to {address}: {error}"))
}

pub(super) fn source_address(text: &str) -> Result<Option<IpAddr>, String> {
    match text {
        "" => Ok(None),
        text => text
            .parse()
            .map(Some)
            .map_err(|_| format!("source_ip_address {text:?} is no address")),
    }
}

/// A host and a port, of which the host may stand in brackets.
pub(super) fn split(target: &str) -> Option<(&str, u16)> {
    let (host, port) = target.rsplit_once(':')?;
    let bare = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    // Without brackets an address of IPv6 has no port.
    let host = bare.or_else(|| (!host.contains(':')).then_some(host))?;
    Some((host, port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_a_host_and_a_port() {
        let table = [
            ("example.com:22", Some(("example.com", 22))),
            ("[::1]:53", Some(("::1", 53))),
            ("::1", None),
            ("example.com", None),
            ("example.com:ssh", None),
        ];
        for (target, expected) in table {
            assert_eq!(split(target), expected, "{target}");
        }
    }
}
