//! Checks the health of an NTP server with a single SNTP request (RFC 5905).

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket},
    time::{Duration, SystemTime},
};

use decoders::ntp::{NtpResponse, PACKET_BYTES, decode_response, encode_request};
use rustix::net::sockopt::set_ipv6_unicast_hops;

use super::{CollectError, UnixCollector};
use crate::page::ExpositionWriter;

const PORT: u16 = 123;
const TIMEOUT: Duration = Duration::from_secs(1);
const LEAP_UNSYNCHRONIZED: u8 = 3;
const MAX_STRATUM: u8 = 16;
const MAX_DISPERSION: f64 = 16.0;
const MAX_POLL_SECONDS: f64 = 131_072.0;
const DAY_SECONDS: f64 = 86_400.0;

/// The Unix epoch as an NTP timestamp: 32 bits of seconds since 1900 and 32 bits of fraction.
const EPOCH: u64 = 2_208_988_800 << 32;
const SECOND: f64 = (1_u64 << 32) as f64;

/// The server that `ntp` queries and the limits of its sanity check.
#[derive(Clone, Debug, Default)]
pub struct NtpOptions {
    /// A host name or IP address with an optional port.
    pub server: String,
    /// The NTP protocol version.
    pub version: u8,
    /// The IP TTL of requests. 0 uses the system default.
    pub ttl: u8,
    /// The maximum root distance.
    pub max_distance: Duration,
    /// The maximum offset between the local clock and the server's.
    pub offset_tolerance: Duration,
}

/// A response and the local send and receive times.
struct NtpExchange {
    response: NtpResponse,
    sent: u64,
    received: u64,
}

pub(super) fn collect_ntp(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let options = &unix.options.ntp;
    let exchange = send_request(options).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => CollectError::at(&options.server, &"timed out after 1s"),
        _ => CollectError::at(&options.server, &error),
    })?;
    let mut midnight = unix.leap_midnight.lock();
    write_metrics(page, options, &exchange, &mut midnight);
    Ok(())
}

fn resolve_server(server: &str) -> io::Result<SocketAddr> {
    let mut addresses = match server.parse::<IpAddr>() {
        Err(_) if server.contains(':') => server.to_socket_addrs()?,
        _ => (server, PORT).to_socket_addrs()?,
    };
    addresses
        .next()
        .ok_or_else(|| io::Error::other("host name resolves to no address"))
}

fn send_request(options: &NtpOptions) -> io::Result<NtpExchange> {
    let server = resolve_server(&options.server)?;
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

    // The server echoes the transmit timestamp, so a random one guards against spoofed responses.
    let nonce: u64 = rand::random();
    let mut packet = [0; PACKET_BYTES];

    let sent = ntp_now();
    socket.send(&encode_request(options.version, nonce))?;
    let length = loop {
        // A socket with a timeout is not restarted after a signal.
        match socket.recv(&mut packet) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => break result?,
        }
    };

    let received = ntp_now();
    let response = decode_response(&packet[..length], nonce)
        .ok_or_else(|| io::Error::other("the response does not match the request"))?;
    Ok(NtpExchange {
        response,
        sent,
        received,
    })
}

fn ntp_now() -> u64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    EPOCH.wrapping_add(((since.as_nanos() << 32) / 1_000_000_000) as u64)
}

/// Returns the seconds between two timestamps, even across the rollover in 2036.
fn seconds_between(from: u64, to: u64) -> f64 {
    to.wrapping_sub(from).cast_signed() as f64 / SECOND
}

/// Converts to Unix seconds. A server that was never synchronized sends 0.
fn unix_seconds(timestamp: u64) -> f64 {
    match timestamp {
        0 => 0.0,
        timestamp => timestamp.wrapping_sub(EPOCH) as f64 / SECOND,
    }
}

fn write_metrics(
    page: &mut ExpositionWriter,
    options: &NtpOptions,
    exchange: &NtpExchange,
    leap_midnight: &mut f64,
) {
    let NtpResponse {
        leap,
        stratum,
        root_delay: delay,
        root_dispersion: dispersion,
        reference,
        received,
        transmitted,
    } = exchange.response;

    let there = seconds_between(exchange.sent, received);
    let back = seconds_between(transmitted, exchange.received);
    let round_trip = (there + back).max(0.0);
    // Servers may smear a leap second over the day before and the day after.
    let time = unix_seconds(transmitted);

    if matches!(leap, 1 | 2) {
        *leap_midnight = ((time / DAY_SECONDS).floor() + 1.0) * DAY_SECONDS;
    }
    let smear = f64::from((time - *leap_midnight).abs() < DAY_SECONDS);
    // Nothing arrives before it is sent, so the clocks differ by at least this much.
    let least_error = -there.min(back);
    let is_sane = leap != LEAP_UNSYNCHRONIZED
        && (1..MAX_STRATUM).contains(&stratum)
        && (0.0..=MAX_POLL_SECONDS).contains(&seconds_between(reference, transmitted))
        && delay / 2.0 + dispersion <= MAX_DISPERSION
        && (round_trip + delay) / 2.0 + dispersion <= options.max_distance.as_secs_f64()
        && least_error <= options.offset_tolerance.as_secs_f64() + smear;

    for (part, help, value) in [
        ("stratum", "Stratum of the NTP server.", stratum.into()),
        ("leap", "Leap indicator of the NTP server.", leap.into()),
        (
            "rtt_seconds",
            "Round-trip time to the server in seconds.",
            round_trip,
        ),
        (
            "offset_seconds",
            "Offset of the server's clock from the local clock in seconds.",
            (there - back) / 2.0,
        ),
        (
            "reference_timestamp_seconds",
            "Unix time at which the server's clock was last set.",
            unix_seconds(reference),
        ),
        (
            "root_delay_seconds",
            "Round-trip time from the server to its reference clock in seconds.",
            delay,
        ),
        (
            "root_dispersion_seconds",
            "Dispersion of the server relative to its reference clock in seconds.",
            dispersion,
        ),
        (
            "sanity",
            "Whether the server is synchronized and within the configured limits.",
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
    use crate::unix::testing::{assert_lines, render_page};

    /// A time after the rollover in 2036.
    const TIME: u64 = EPOCH.wrapping_add(2_100_000_000 << 32);
    const QUARTER: u64 = 1 << 30;

    fn test_options() -> NtpOptions {
        NtpOptions {
            version: 4,
            ttl: 1,
            max_distance: Duration::from_secs(3),
            offset_tolerance: Duration::from_millis(1),
            ..NtpOptions::default()
        }
    }

    /// Renders a half-second exchange with a server that is `ahead` quarter seconds ahead.
    fn render_exchange(leap: u8, ahead: u64, options: &NtpOptions, midnight: &mut f64) -> String {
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
        let packet = [&head[..], &times].concat();

        let exchange = NtpExchange {
            response: decode_response(&packet, 0).unwrap(),
            sent: TIME,
            received: TIME + 2 * QUARTER,
        };
        render_page(|page| write_metrics(page, options, &exchange, midnight))
    }

    #[test]
    fn exposes_response_in_seconds() {
        assert_lines(
            &render_exchange(0, 1, &test_options(), &mut 0.0),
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
    fn leap_second_widens_sanity_limits() {
        let near = NtpOptions {
            max_distance: Duration::from_millis(700),
            ..test_options()
        };
        let mut midnight = 0.0;
        for (leap, ahead, options, line) in [
            (3, 0, test_options(), "node_ntp_sanity 0"),
            (0, 0, near, "node_ntp_sanity 0"),
            (0, 3, test_options(), "node_ntp_sanity 0"),
            (1, 3, test_options(), "node_ntp_sanity 1"),
            (0, 3, test_options(), "node_ntp_sanity 1"),
        ] {
            assert_lines(
                &render_exchange(leap, ahead, &options, &mut midnight),
                &[line],
            );
        }
    }

    #[test]
    fn rejects_response_that_does_not_echo_request() {
        let server = UdpSocket::bind("127.0.0.1:0").unwrap();
        let options = NtpOptions {
            server: server.local_addr().unwrap().to_string(),
            version: 3,
            ..test_options()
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

        assert_eq!(send_request(&options).unwrap().response.stratum, 5);
        assert_eq!(
            send_request(&options).err().unwrap().kind(),
            io::ErrorKind::Other
        );
        let _silent = serving.join().unwrap();
        assert_eq!(
            send_request(&options).err().unwrap().kind(),
            io::ErrorKind::WouldBlock
        );
    }
}
