//! The health of the machine's NTP server, from one request of SNTP (RFC 5905).

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket},
    sync::PoisonError,
    time::{Duration, SystemTime},
};

use rustix::net::sockopt::set_ipv6_unicast_hops;

use super::{Fault, Unix};
use crate::page::Page;

const PORT: u16 = 123;
const TIMEOUT: Duration = Duration::from_secs(1);
const PACKET_BYTES: usize = 48;
const MODE_CLIENT: u8 = 3;
const MODE_SERVER: u8 = 4;
const LEAP_UNSYNCHRONIZED: u8 = 3;
const MAX_STRATUM: u8 = 16;
const MAX_DISPERSION: f64 = 16.0;
const MAX_POLL_SECONDS: f64 = 131_072.0;
const DAY_SECONDS: f64 = 86_400.0;

/// The start of 1970 as a timestamp, which has 32 bits of seconds since 1900 and 32 of a fraction.
const EPOCH: u64 = 2_208_988_800 << 32;
const SECOND: f64 = (1_u64 << 32) as f64;

/// Who `ntp` asks, and what it takes for sane.
#[derive(Clone, Debug, Default)]
pub struct NtpOptions {
    /// An address or a name, with or without a port.
    pub server: String,
    /// The protocol's version.
    pub version: u8,
    /// Hops of a request; 0 leaves it to the system.
    pub ttl: u8,
    /// How far away the server's reference clock may be.
    pub max_distance: Duration,
    /// How far the clocks may be apart.
    pub offset_tolerance: Duration,
}

/// An answer, and when its request went and it came.
struct Exchange {
    packet: [u8; PACKET_BYTES],
    sent: u64,
    received: u64,
}

pub(super) fn ntp(unix: &Unix, page: &mut Page) -> Result<(), Fault> {
    let options = &unix.options.ntp;
    let exchange = ask(options).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => Fault::at(&options.server, &"no answer within a second"),
        _ => Fault::at(&options.server, &error),
    })?;
    let mut midnight = unix
        .leap_midnight
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    show(page, options, &exchange, &mut midnight);
    Ok(())
}

fn resolve(server: &str) -> io::Result<SocketAddr> {
    let mut found = match server.parse::<IpAddr>() {
        Err(_) if server.contains(':') => server.to_socket_addrs()?,
        _ => (server, PORT).to_socket_addrs()?,
    };
    found
        .next()
        .ok_or_else(|| io::Error::other("it has no address"))
}

fn ask(options: &NtpOptions) -> io::Result<Exchange> {
    let server = resolve(&options.server)?;
    let socket = match server {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?,
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?,
    };
    match (options.ttl, server) {
        (0, _) => {}
        (ttl, SocketAddr::V4(_)) => socket.set_ttl(ttl.into())?,
        (ttl, SocketAddr::V6(_)) => set_ipv6_unicast_hops(&socket, Some(ttl))?,
    }
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.connect(server)?;
    // The server echoes the transmit timestamp, and a random one cannot be guessed by others.
    let nonce: u64 = rand::random();
    let mut packet = [0; PACKET_BYTES];
    packet[0] = (options.version << 3) | MODE_CLIENT;
    packet[40..].copy_from_slice(&nonce.to_be_bytes());
    let sent = now();
    socket.send(&packet)?;
    let length = socket.recv(&mut packet)?;
    let exchange = Exchange {
        packet,
        sent,
        received: now(),
    };
    let is_answer = length == PACKET_BYTES
        && packet[0] & 7 == MODE_SERVER
        && exchange.timestamp(24) == nonce
        && exchange.timestamp(40) != 0
        && between(exchange.timestamp(32), exchange.timestamp(40)) >= 0.0;
    is_answer
        .then_some(exchange)
        .ok_or_else(|| io::Error::other("what came is no answer to the request"))
}

fn now() -> u64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    EPOCH.wrapping_add(((since.as_nanos() << 32) / 1_000_000_000) as u64)
}

/// Seconds from one timestamp to another, also across their overflow in 2036.
fn between(from: u64, to: u64) -> f64 {
    to.wrapping_sub(from).cast_signed() as f64 / SECOND
}

/// Seconds since 1970; a server that has never been set sends 0.
fn unix_seconds(timestamp: u64) -> f64 {
    match timestamp {
        0 => 0.0,
        timestamp => timestamp.wrapping_sub(EPOCH) as f64 / SECOND,
    }
}

impl Exchange {
    fn timestamp(&self, offset: usize) -> u64 {
        self.packet[offset..]
            .first_chunk()
            .copied()
            .map_or(0, u64::from_be_bytes)
    }

    /// Seconds in the short format, which has 16 bits of a fraction.
    fn short(&self, offset: usize) -> f64 {
        f64::from(
            self.packet[offset..]
                .first_chunk()
                .copied()
                .map_or(0, u32::from_be_bytes),
        ) / 65_536.0
    }
}

fn show(page: &mut Page, options: &NtpOptions, exchange: &Exchange, leap_midnight: &mut f64) {
    let (leap, stratum) = (exchange.packet[0] >> 6, exchange.packet[1]);
    let (delay, dispersion) = (exchange.short(4), exchange.short(8));
    let (reference, transmitted) = (exchange.timestamp(16), exchange.timestamp(40));
    let there = between(exchange.sent, exchange.timestamp(32));
    let back = between(transmitted, exchange.received);
    let round_trip = (there + back).max(0.0);
    // Servers may smear a leap second over the day before it and the day after it.
    let time = unix_seconds(transmitted);
    if matches!(leap, 1 | 2) {
        *leap_midnight = ((time / DAY_SECONDS).floor() + 1.0) * DAY_SECONDS;
    }
    let smear = f64::from((time - *leap_midnight).abs() < DAY_SECONDS);
    // Nothing arrives before it is sent, so the clocks are at least this far apart.
    let least_error = -there.min(back);
    let is_sane = leap != LEAP_UNSYNCHRONIZED
        && (1..MAX_STRATUM).contains(&stratum)
        && (0.0..=MAX_POLL_SECONDS).contains(&between(reference, transmitted))
        && delay / 2.0 + dispersion <= MAX_DISPERSION
        && (round_trip + delay) / 2.0 + dispersion <= options.max_distance.as_secs_f64()
        && least_error <= options.offset_tolerance.as_secs_f64() + smear;
    for (part, help, value) in [
        ("stratum", "The server's stratum.", stratum.into()),
        ("leap", "The server's leap indicator.", leap.into()),
        ("rtt_seconds", "The round trip to the server.", round_trip),
        (
            "offset_seconds",
            "How far the server's clock is ahead.",
            (there - back) / 2.0,
        ),
        (
            "reference_timestamp_seconds",
            "When the server's clock was set, in seconds since 1970.",
            unix_seconds(reference),
        ),
        (
            "root_delay_seconds",
            "The round trip from the server to its reference clock.",
            delay,
        ),
        (
            "root_dispersion_seconds",
            "The server's dispersion from its reference clock.",
            dispersion,
        ),
        (
            "sanity",
            "Whether the server is synchronized, and within the limits.",
            is_sane.into(),
        ),
    ] {
        page.gauge(&format!("node_ntp_{part}"), help, &[], value);
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;
    use crate::unix::testing::{assert_lines, written};

    /// A time behind the overflow of 2036.
    const TIME: u64 = EPOCH.wrapping_add(2_100_000_000 << 32);
    const QUARTER: u64 = 1 << 30;

    fn options() -> NtpOptions {
        NtpOptions {
            version: 4,
            ttl: 1,
            max_distance: Duration::from_secs(3),
            offset_tolerance: Duration::from_millis(1),
            ..NtpOptions::default()
        }
    }

    /// An exchange of half a second with a server that is so many quarters of a second ahead.
    fn page(leap: u8, ahead: u64, options: &NtpOptions, midnight: &mut f64) -> String {
        let time = TIME + (1 + ahead) * QUARTER;
        let head = [
            (leap << 6) | 0x24,
            2,
            0,
            0,
            0,
            0,
            0x80,
            0,
            0,
            0,
            0x40,
            0,
            0,
            0,
            0,
            0,
        ];
        let times = [TIME - (60 << 32), 0, time, time]
            .map(u64::to_be_bytes)
            .concat();
        let packet = [&head[..], &times].concat().try_into().unwrap();
        let exchange = Exchange {
            packet,
            sent: TIME,
            received: TIME + 2 * QUARTER,
        };
        written(|page| show(page, options, &exchange, midnight))
    }

    #[test]
    fn an_answer_is_shown_in_seconds() {
        assert_lines(
            &page(0, 1, &options(), &mut 0.0),
            &[
                "node_ntp_stratum 2",
                "node_ntp_rtt_seconds 0.5",
                "node_ntp_offset_seconds 0.25",
                "node_ntp_root_delay_seconds 0.5",
                "node_ntp_root_dispersion_seconds 0.25",
                "node_ntp_reference_timestamp_seconds 2099999940",
                "node_ntp_sanity 1",
            ],
        );
    }

    #[test]
    fn sanity_has_limits_which_a_leap_second_widens() {
        let near = NtpOptions {
            max_distance: Duration::from_millis(700),
            ..options()
        };
        let mut midnight = 0.0;
        for (leap, ahead, options, line) in [
            (3, 0, options(), "node_ntp_sanity 0"),
            (0, 0, near, "node_ntp_sanity 0"),
            (0, 3, options(), "node_ntp_sanity 0"),
            (1, 3, options(), "node_ntp_sanity 1"),
            (0, 3, options(), "node_ntp_sanity 1"),
        ] {
            assert_lines(&page(leap, ahead, &options, &mut midnight), &[line]);
        }
    }

    #[test]
    fn only_the_answer_to_the_request_is_taken() {
        let server = UdpSocket::bind("127.0.0.1:0").unwrap();
        let options = NtpOptions {
            server: server.local_addr().unwrap().to_string(),
            version: 3,
            ..options()
        };
        let serving = thread::spawn(move || {
            for echoes in [true, false] {
                let mut packet = [0; PACKET_BYTES];
                let (_, client) = server.recv_from(&mut packet).unwrap();
                assert_eq!(packet[0], 0x1b);
                if echoes {
                    packet.copy_within(40.., 24);
                }
                packet[..2].copy_from_slice(&[0x1c, 5]);
                packet[32..].copy_from_slice(&[TIME.to_be_bytes(); 2].concat());
                server.send_to(&packet, client).unwrap();
            }
            server
        });
        assert_eq!(ask(&options).unwrap().packet[1], 5);
        assert_eq!(ask(&options).err().unwrap().kind(), io::ErrorKind::Other);
        let _silent = serving.join().unwrap();
        assert_eq!(
            ask(&options).err().unwrap().kind(),
            io::ErrorKind::WouldBlock
        );
    }
}
