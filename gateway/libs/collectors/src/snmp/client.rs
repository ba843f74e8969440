//! An SNMP client that counts the packets it sends.

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use async_snmp::{
    BuiltinTransport, Candidate, Client, ClientBuilder, EngineCache, Error, ErrorStatus, Oid,
    OidOrdering, ReceiveLimits, RequestRegistration, Retry, TcpTransport, Transport, UdpTransport,
    VarBind, WalkMethod, WalkOptions,
};
use bytes::Bytes;
use tokio::time::timeout;

use super::{
    auth::{AuthConfig, SnmpVersion},
    config::WalkParams,
};
use crate::BoxError;

/// The default SNMP agent port.
const PORT: u16 = 161;

/// Maximum number of objects per walk. Far above any real table; it stops a device that returns new
/// OIDs forever.
const OBJECTS_MAX: usize = 1_000_000;

/// Timeout for DNS resolution and connecting. Shorter than the default scrape timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A device cannot be queried.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    #[error("failed to connect to {host}: {source}")]
    Connect { host: String, source: Box<Self> },
    #[error("host name resolves to no address")]
    NoAddress,
    #[error("timed out")]
    ConnectTimeout,
    #[error(
        "no response within {0:?}: check the address, the credentials \
                     and the device's access list"
    )]
    Silent(Duration),
    /// The SNMPv3 keys cannot be derived from the passwords.
    #[error("{0}")]
    Keys(String),
    #[error(transparent)]
    Client(BoxError),
}

impl DeviceError {
    pub(super) fn client(source: impl Into<BoxError>) -> Self {
        Self::Client(source.into())
    }
}

/// The address of a device is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("unsupported transport {0}://: use udp:// or tcp://")]
    Transport(String),
    #[error("invalid port in {0:?}: expected a number up to 65535")]
    Port(String),
    #[error("missing host in {0:?}")]
    NoHost(String),
}

/// The transport and address of a device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DeviceAddress {
    is_tcp: bool,
    host: String,
    port: u16,
}

impl DeviceAddress {
    /// Parses `host`, `host:port` or `[::1]:port`, optionally prefixed with `udp://` or `tcp://`.
    pub(super) fn parse(text: &str) -> Result<Self, AddressError> {
        let (transport, address) = text.split_once("://").unwrap_or(("udp", text));
        let is_tcp = match transport {
            "udp" | "udp4" | "udp6" => false,
            "tcp" | "tcp4" | "tcp6" => true,
            other => {
                return Err(AddressError::Transport(other.to_owned()));
            }
        };
        let (host, port) = match address.rsplit_once(':') {
            Some((host, port)) if !host.contains(':') || host.ends_with(']') => {
                let invalid = |_| AddressError::Port(address.to_owned());
                (host, port.parse().map_err(invalid)?)
            }
            _ => (address, PORT),
        };
        let host = host.trim_start_matches('[').trim_end_matches(']');
        if host.is_empty() {
            Err(AddressError::NoHost(text.to_owned()))
        } else {
            Ok(Self {
                is_tcp,
                host: host.to_owned(),
                port,
            })
        }
    }

    async fn connect(&self, takes_any_source: bool) -> Result<BuiltinTransport, DeviceError> {
        let addresses = tokio::net::lookup_host((&*self.host, self.port)).await;
        let mut addresses = addresses.map_err(DeviceError::client)?;
        let address = addresses.next().ok_or(DeviceError::NoAddress)?;
        let transport = if self.is_tcp {
            TcpTransport::connect(address).await.map(Into::into)
        } else {
            let any: SocketAddr = if address.is_ipv4() {
                (Ipv4Addr::UNSPECIFIED, 0).into()
            } else {
                (Ipv6Addr::UNSPECIFIED, 0).into()
            };
            let socket = UdpTransport::bind(any.to_string()).await;
            let device = socket.and_then(|socket| socket.handle(address));
            device.map(|device| device.strict_source(!takes_any_source).into())
        };
        transport.map_err(DeviceError::client)
    }
}

/// Packet counters for one scrape.
#[derive(Debug, Default)]
pub(super) struct PacketCounts {
    pub(super) all: AtomicU64,
    /// Retransmissions.
    pub(super) retransmissions: AtomicU64,
    pub(super) responses: AtomicU64,
    is_late: AtomicBool,
}

/// A connection to a device.
pub(super) struct DeviceClient {
    client: Client<CountingTransport>,
    version: SnmpVersion,
    pub(super) sent: Arc<PacketCounts>,
}

impl DeviceClient {
    pub(super) async fn connect(
        address: &DeviceAddress,
        auth: &AuthConfig,
        context: Option<&str>,
        requests: &WalkParams,
        engines: Arc<EngineCache>,
    ) -> Result<Self, DeviceError> {
        let transport = timeout(CONNECT_TIMEOUT, address.connect(requests.takes_any_source)).await;
        let transport = transport.unwrap_or(Err(DeviceError::ConnectTimeout));
        let connect_error = |reason| DeviceError::Connect {
            host: address.host.clone(),
            source: Box::new(reason),
        };

        let sent = Arc::new(PacketCounts::default());
        let transport = CountingTransport {
            inner: transport.map_err(connect_error)?,
            sent: sent.clone(),
        };

        let retry = Retry::fixed(requests.retries, Duration::ZERO);
        let walk = WalkOptions {
            method: WalkMethod::Auto,
            max_repetitions: requests.max_repetitions.max(1),
            ordering: if requests.takes_any_order {
                OidOrdering::AllowNonIncreasing
            } else {
                OidOrdering::Strict
            },
            result_limit: Some(OBJECTS_MAX),
        };

        let mut builder = ClientBuilder::new(auth.client(context)?)
            .request_timeout(requests.timeout)
            .retry(retry.map_err(DeviceError::client)?)
            .max_oids_per_request(requests.max_repetitions.max(1) as usize)
            .walk_options(walk)
            .engine_cache(engines);
        if let Some(salts) = auth.salts() {
            builder = builder.des_salt_state(salts);
        }
        let client = builder.build_with_transport(transport);
        Ok(Self {
            client: client.map_err(DeviceError::client)?,
            version: auth.version,
            sent,
        })
    }

    /// Gets the objects with these OIDs, omitting those that the device does not have.
    pub(super) async fn get(&self, oids: &[Oid]) -> Result<Vec<VarBind>, DeviceError> {
        let mut objects = Vec::new();
        if self.version == SnmpVersion::V1 {
            // In SNMPv1, one missing object fails the whole request.
            for oid in oids {
                match self.client.get(oid).await {
                    Ok(response) => objects.extend(response.varbinds),
                    Err(error) if is_absent(&error) => {}
                    Err(error) => return Err(DeviceError::client(error)),
                }
            }
        } else if !oids.is_empty() {
            let response = self.client.get_many(oids).await;
            objects = response.map_err(DeviceError::client)?.varbinds;
        }
        objects.retain(|object| !object.value.is_exception());
        Ok(objects)
    }

    /// Returns the subtree under `root`, or `root` itself if it is a leaf.
    pub(super) async fn walk(&self, root: &Oid) -> Result<Vec<VarBind>, DeviceError> {
        let walk = self.client.walk(root.clone());
        let walk = walk.map_err(DeviceError::client)?;
        match walk.collect().await {
            Ok(objects) if objects.is_empty() => self.get(std::slice::from_ref(root)).await,
            Ok(objects) => Ok(objects),
            Err(error) => Err(DeviceError::client(error)),
        }
    }
}

fn is_absent(error: &Error) -> bool {
    let source = error.exchange_source();
    matches!(
        source,
        Error::Snmp {
            status: ErrorStatus::NoSuchName,
            ..
        }
    )
}

/// A transport wrapper that counts packets.
struct CountingTransport {
    inner: BuiltinTransport,
    sent: Arc<PacketCounts>,
}

impl Transport for CountingTransport {
    async fn send(&self, data: &[u8]) -> async_snmp::Result<()> {
        self.inner.send(data).await
    }

    async fn request_with<T, F>(
        &self,
        data: &[u8],
        registration: RequestRegistration,
        validate: F,
    ) -> async_snmp::Result<T>
    where
        T: Send,
        F: FnMut(Bytes, SocketAddr) -> async_snmp::Result<Candidate<T>> + Send,
    {
        self.sent.all.fetch_add(1, Ordering::Relaxed);
        if self.sent.is_late.swap(false, Ordering::Relaxed) {
            self.sent.retransmissions.fetch_add(1, Ordering::Relaxed);
        }
        let response = self.inner.request_with(data, registration, validate).await;
        match &response {
            Ok(_) => drop(self.sent.responses.fetch_add(1, Ordering::Relaxed)),
            Err(error) => {
                let is_late = matches!(**error, Error::Timeout { .. });
                self.sent.is_late.store(is_late, Ordering::Relaxed);
            }
        }
        response
    }

    fn peer_addr(&self) -> SocketAddr {
        self.inner.peer_addr()
    }

    fn local_addr(&self) -> SocketAddr {
        self.inner.local_addr()
    }

    fn alloc_request_id(&self) -> i32 {
        self.inner.alloc_request_id()
    }

    fn is_reliable(&self) -> bool {
        self.inner.is_reliable()
    }

    fn receive_limits(&self) -> ReceiveLimits {
        self.inner.receive_limits()
    }

    fn send_capacity(&self) -> usize {
        self.inner.send_capacity()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_device_addresses() {
        for (text, is_tcp, host, port) in [
            ("10.0.0.1", false, "10.0.0.1", 161),
            ("switch.example:1161", false, "switch.example", 1161),
            ("tcp://10.0.0.1:161", true, "10.0.0.1", 161),
            ("[::1]:1161", false, "::1", 1161),
            ("[::1]", false, "::1", 161),
            ("fe80::1", false, "fe80::1", 161),
        ] {
            let host = host.to_owned();
            assert_eq!(
                DeviceAddress::parse(text),
                Ok(DeviceAddress { is_tcp, host, port }),
                "{text}"
            );
        }
        for text in [
            "",
            ":161",
            "http://10.0.0.1",
            "10.0.0.1:snmp",
            "10.0.0.1:99999",
        ] {
            assert!(DeviceAddress::parse(text).is_err(), "{text}");
        }
    }
}
