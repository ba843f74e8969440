//! The TCP and Unix socket probers.

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use serde::Deserialize;
use tokio::net::{TcpSocket, TcpStream, UnixStream};

use super::{
    address,
    query_response::{DialogueError, FAILED_BY_REGEX, QueryResponse, run_steps},
    report::ProbeReport,
    settings::{IpProtocol, SettingsError, ValidateSettings, null_as_default},
    tls::TlsSettings,
};

/// A TCP or Unix socket probe failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TcpError {
    #[error("invalid target {0:?}: expected host:port, such as example.com:22")]
    Target(String),
    #[error(transparent)]
    Lookup(#[from] address::LookupError),
    #[error(transparent)]
    Socket(#[from] SocketError),
    #[error("cannot connect to {path}: {source}")]
    UnixConnect { path: String, source: io::Error },
    #[error(transparent)]
    Dialogue(#[from] DialogueError),
}

/// A TCP connection cannot be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SocketError {
    #[error("cannot open a socket: {0}")]
    Open(#[source] io::Error),
    #[error("source_ip_address {0:?} is not a valid IP address")]
    InvalidSource(String),
    #[error("cannot use source_ip_address {address}: {source}")]
    Bind { address: IpAddr, source: io::Error },
    #[error("cannot connect to {address}: {source}")]
    Connect {
        address: SocketAddr,
        source: io::Error,
    },
}

/// The `tcp` section of a module.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TcpSettings {
    preferred_ip_protocol: String,
    ip_protocol_fallback: bool,
    source_ip_address: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) query_response: Vec<QueryResponse>,
    tls: bool,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) tls_config: TlsSettings,
}

/// The `unix` section of a module.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct UnixSettings {
    #[serde(deserialize_with = "null_as_default")]
    query_response: Vec<QueryResponse>,
    tls: bool,
    #[serde(deserialize_with = "null_as_default")]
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

impl ValidateSettings for TcpSettings {
    fn check(&self) -> Result<(), SettingsError> {
        self.tls_config.check()?;
        self.query_response
            .iter()
            .try_for_each(QueryResponse::check)
    }
}

impl TcpSettings {
    pub(super) async fn probe(
        &self,
        target: &str,
        report: &mut ProbeReport,
    ) -> Result<(), TcpError> {
        report.set(&FAILED_BY_REGEX, 0.0);
        let (host, port) =
            split_host_port(target).ok_or_else(|| TcpError::Target(target.to_owned()))?;
        let protocol = IpProtocol::new(&self.preferred_ip_protocol, self.ip_protocol_fallback);
        let (mut address, _) = address::resolve_target(host, &protocol, report).await?;
        address.set_port(port);
        let stream = connect_tcp(address, &self.source_ip_address).await?;
        let steps = &self.query_response;
        let tls = &self.tls_config;
        Ok(run_steps(stream, self.tls, steps, tls, host, report).await?)
    }
}

impl ValidateSettings for UnixSettings {
    fn check(&self) -> Result<(), SettingsError> {
        self.tls_config.check()?;
        self.query_response
            .iter()
            .try_for_each(QueryResponse::check)
    }
}

impl UnixSettings {
    pub(super) async fn probe(
        &self,
        target: &str,
        report: &mut ProbeReport,
    ) -> Result<(), TcpError> {
        report.set(&FAILED_BY_REGEX, 0.0);
        let stream = UnixStream::connect(target).await;
        let stream = stream.map_err(|source| TcpError::UnixConnect {
            path: target.to_owned(),
            source,
        })?;
        let steps = &self.query_response;
        let tls = &self.tls_config;
        Ok(run_steps(stream, self.tls, steps, tls, "", report).await?)
    }
}

/// Connects to `address`, from the source IP address if one is set.
pub(super) async fn connect_tcp(
    address: SocketAddr,
    source: &str,
) -> Result<TcpStream, SocketError> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    };
    let socket = socket.map_err(SocketError::Open)?;
    if let Some(source) = source_address(source)? {
        let bound = socket.bind(SocketAddr::new(source, 0));
        bound.map_err(|error| SocketError::Bind {
            address: source,
            source: error,
        })?;
    }
    let stream = socket.connect(address).await;
    stream.map_err(|source| SocketError::Connect { address, source })
}

pub(super) fn source_address(text: &str) -> Result<Option<IpAddr>, SocketError> {
    match text {
        "" => Ok(None),
        text => text
            .parse()
            .map(Some)
            .map_err(|_| SocketError::InvalidSource(text.to_owned())),
    }
}

/// Splits `host:port`, where the host can be in brackets.
pub(super) fn split_host_port(target: &str) -> Option<(&str, u16)> {
    let (host, port) = target.rsplit_once(':')?;
    let bare = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    // An IPv6 address needs brackets to have a port.
    let host = bare.or_else(|| (!host.contains(':')).then_some(host))?;
    Some((host, port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_host_and_port() {
        let table = [
            ("example.com:22", Some(("example.com", 22))),
            ("[::1]:53", Some(("::1", 53))),
            ("::1", None),
            ("example.com", None),
            ("example.com:ssh", None),
        ];
        for (target, expected) in table {
            assert_eq!(split_host_port(target), expected, "{target}");
        }
    }
}
