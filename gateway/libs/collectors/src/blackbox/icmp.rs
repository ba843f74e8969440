//! The ICMP echo (ping) prober.
//!
//! It first tries an unprivileged socket, which `net.ipv4.ping_group_range` must allow, and then a
//! raw socket, which needs `CAP_NET_RAW`.

use std::{
    io::{self, IoSlice, IoSliceMut},
    net::SocketAddr,
    os::fd::{AsRawFd, RawFd},
    time::Duration,
};

use decoders::icmp::{ECHO_REQUEST_V4, ECHO_REQUEST_V6, HEADER_BYTES, is_echo_reply};
use nix::sys::socket::{
    AddressFamily, ControlMessageOwned, MsgFlags, SockFlag, SockProtocol, SockType,
    SockaddrStorage, bind, recvmsg, sendmsg, setsockopt, socket, sockopt,
};
use rustix::net::sockopt::{
    Ipv4PathMtuDiscovery, Ipv6PathMtuDiscovery, set_ip_mtu_discover, set_ipv6_mtu_discover,
};
use serde::Deserialize;
use tokio::{io::Interest, net::UdpSocket, time::Instant};

use super::{
    address,
    report::{ProbeGauge, ProbeReport, ProbeStep},
    settings::{IpProtocol, SettingsError, ValidateSettings},
    tcp::source_address,
};

const DURATION: ProbeGauge = ProbeGauge::new(
    "probe_icmp_duration_seconds",
    "Time spent in each phase of the ICMP probe, in seconds.",
);
const HOP_LIMIT: ProbeGauge = ProbeGauge::new(
    "probe_icmp_reply_hop_limit",
    "Hop limit or TTL of the echo reply.",
);

/// The same payload as blackbox_exporter's.
const PAYLOAD: &[u8] = b"Prometheus Blackbox Exporter";

/// Maximum size of an IP packet.
const PACKET_BYTES: usize = 65_535;

/// An ICMP probe failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IcmpError {
    #[error(transparent)]
    Lookup(#[from] address::LookupError),
    #[error("failed to open an ICMP socket: {0}")]
    Open(#[source] io::Error),
    #[error("failed to ping {address}: {source}")]
    Ping {
        address: std::net::IpAddr,
        source: io::Error,
    },
}

/// The `icmp` section of a module.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct IcmpSettings {
    preferred_ip_protocol: String,
    ip_protocol_fallback: bool,
    source_ip_address: String,
    payload_size: usize,
    dont_fragment: bool,
    ttl: i64,
}

impl Default for IcmpSettings {
    fn default() -> Self {
        Self {
            preferred_ip_protocol: String::new(),
            ip_protocol_fallback: true,
            source_ip_address: String::new(),
            payload_size: 0,
            dont_fragment: false,
            ttl: 64,
        }
    }
}

impl ValidateSettings for IcmpSettings {
    fn check(&self) -> Result<(), SettingsError> {
        match self.ttl {
            ..0 => Err(SettingsError::Constraint("\"ttl\" cannot be negative")),
            256.. => Err(SettingsError::Constraint("\"ttl\" cannot exceed 255")),
            _ if self.payload_size > PACKET_BYTES - HEADER_BYTES => {
                Err(SettingsError::PayloadSize(PACKET_BYTES - HEADER_BYTES))
            }
            _ => Ok(()),
        }
    }
}

impl IcmpSettings {
    pub(super) async fn probe(
        &self,
        target: &str,
        report: &mut ProbeReport,
    ) -> Result<(), IcmpError> {
        for phase in ["resolve", "setup", "rtt"] {
            report.add(&DURATION, phase, 0.0);
        }
        let protocol = IpProtocol::new(&self.preferred_ip_protocol, self.ip_protocol_fallback);
        let (address, elapsed) = address::resolve_target(target, &protocol, report).await?;
        report.add(&DURATION, "resolve", elapsed.as_secs_f64());
        let started_at = Instant::now();
        let socket = IcmpSocket::open(address, self).map_err(IcmpError::Open)?;
        let request = self.request(&socket);
        report.add(&DURATION, "setup", started_at.elapsed().as_secs_f64());
        report.begin(ProbeStep::HttpResponse);
        let (elapsed, hops) =
            socket
                .exchange(&request)
                .await
                .map_err(|source| IcmpError::Ping {
                    address: address.ip(),
                    source,
                })?;
        report.add(&DURATION, "rtt", elapsed.as_secs_f64());
        if let Some(hops) = hops {
            report.set(&HOP_LIMIT, f64::from(hops));
        }
        Ok(())
    }

    fn request(&self, socket: &IcmpSocket) -> Vec<u8> {
        let size = match self.payload_size {
            0 => PAYLOAD.len(),
            size => size,
        };
        let kind = match socket.address {
            SocketAddr::V4(_) => ECHO_REQUEST_V4,
            SocketAddr::V6(_) => ECHO_REQUEST_V6,
        };
        // Random for each probe, because NAT routers tell hosts apart by the identifier.
        let (identifier, sequence): (u16, u16) = rand::random();
        let mut packet = vec![kind, 0, 0, 0];
        packet.extend(identifier.to_be_bytes());
        packet.extend(sequence.to_be_bytes());
        packet.extend(
            PAYLOAD
                .iter()
                .copied()
                .chain(std::iter::repeat(0))
                .take(size),
        );
        if socket.address.is_ipv4() {
            let sum = compute_checksum(&packet).to_be_bytes();
            packet[2..4].copy_from_slice(&sum);
        }
        packet
    }
}

/// An ICMP socket for one host.
struct IcmpSocket {
    /// Not a UDP socket: the type only provides readiness through tokio.
    socket: UdpSocket,
    address: SocketAddr,
    /// Whether it is a raw socket, which receives all ICMP packets and keeps our identifier.
    is_raw: bool,
}

impl IcmpSocket {
    fn open(address: SocketAddr, settings: &IcmpSettings) -> io::Result<Self> {
        let (family, protocol) = match address {
            SocketAddr::V4(_) => (AddressFamily::Inet, SockProtocol::Icmp),
            SocketAddr::V6(_) => (AddressFamily::Inet6, SockProtocol::IcmpV6),
        };
        let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
        let plain = socket(family, SockType::Datagram, flags, protocol);
        let (descriptor, is_raw) = match plain {
            Ok(descriptor) => (descriptor, false),
            Err(_) => {
                let raw = socket(family, SockType::Raw, flags, protocol).map_err(|error| {
                    let message = format!(
                        "{error}: grant the process CAP_NET_RAW, or add its group to \
                         net.ipv4.ping_group_range"
                    );
                    io::Error::new(io::ErrorKind::PermissionDenied, message)
                })?;
                (raw, true)
            }
        };

        if let Some(source) =
            source_address(&settings.source_ip_address).map_err(io::Error::other)?
        {
            let source = SockaddrStorage::from(SocketAddr::new(source, 0));
            bind(descriptor.as_raw_fd(), &source)?;
        }
        let ttl = i32::try_from(settings.ttl).unwrap_or_default();
        if address.is_ipv4() {
            setsockopt(&descriptor, sockopt::Ipv4RecvTtl, &true)?;
            if ttl > 0 {
                setsockopt(&descriptor, sockopt::Ipv4Ttl, &ttl)?;
            }
            if settings.dont_fragment {
                set_ip_mtu_discover(&descriptor, Ipv4PathMtuDiscovery::PROBE)?;
            }
        } else {
            setsockopt(&descriptor, sockopt::Ipv6RecvHopLimit, &true)?;
            if ttl > 0 {
                setsockopt(&descriptor, sockopt::Ipv6Ttl, &ttl)?;
            }
            if settings.dont_fragment {
                set_ipv6_mtu_discover(&descriptor, Ipv6PathMtuDiscovery::PROBE)?;
            }
        }

        Ok(Self {
            socket: UdpSocket::from_std(descriptor.into())?,
            address,
            is_raw,
        })
    }

    /// Sends a request and waits for the reply. Returns the round-trip time and the reply's hop
    /// limit.
    async fn exchange(&self, request: &[u8]) -> io::Result<(Duration, Option<u8>)> {
        let started_at = Instant::now();
        let address = SockaddrStorage::from(self.address);
        let descriptor = self.socket.as_raw_fd();
        let send = || {
            let parts = [IoSlice::new(request)];
            let sent = sendmsg(descriptor, &parts, &[], MsgFlags::empty(), Some(&address));
            sent.map_err(io::Error::from)
        };
        self.socket.async_io(Interest::WRITABLE, send).await?;
        let mut packet = vec![0; PACKET_BYTES];
        loop {
            let receive = || receive_packet(descriptor, &mut packet);
            let (length, from, hops) = self.socket.async_io(Interest::READABLE, receive).await?;
            if from.is_none_or(|from| from == self.address.ip())
                && is_echo_reply(request, &packet[..length], self.is_raw)
            {
                return Ok((started_at.elapsed(), hops));
            }
        }
    }
}

type Received = (usize, Option<std::net::IpAddr>, Option<u8>);

fn receive_packet(descriptor: RawFd, packet: &mut [u8]) -> io::Result<Received> {
    let mut control = nix::cmsg_space!(i32, i32);
    let mut parts = [IoSliceMut::new(packet)];
    let flags = MsgFlags::empty();
    let control = Some(&mut control[..]);
    let message = recvmsg::<SockaddrStorage>(descriptor, &mut parts, control, flags)?;
    let hops = message.cmsgs()?.find_map(|message| match message {
        ControlMessageOwned::Ipv4Ttl(hops) | ControlMessageOwned::Ipv6HopLimit(hops) => {
            u8::try_from(hops).ok()
        }
        _ => None,
    });
    let from = message.address.and_then(|address| {
        let four = address.as_sockaddr_in().map(|found| found.ip().into());
        four.or_else(|| address.as_sockaddr_in6().map(|found| found.ip().into()))
    });
    Ok((message.bytes, from, hops))
}

/// The Internet checksum (RFC 1071).
fn compute_checksum(packet: &[u8]) -> u16 {
    let words = packet.chunks(2).map(|pair| {
        let low = pair.get(1).copied().unwrap_or_default();
        u32::from(u16::from_be_bytes([pair[0], low]))
    });
    let mut sum: u32 = words.sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !u16::try_from(sum).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_of_complete_packet_is_zero() {
        for packet in [&[8, 0, 0, 0, 1, 2, 3][..], &[255; 9], &[8, 0, 0, 0]] {
            let mut packet = packet.to_vec();
            packet[2..4].fill(0);
            let sum = compute_checksum(&packet);
            packet[2..4].copy_from_slice(&sum.to_be_bytes());
            assert_eq!(compute_checksum(&packet), 0, "{packet:?}");
        }
    }
}
