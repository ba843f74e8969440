//! SNTP packets (RFC 5905). As in Node exporter, the response of an unsynchronized server is valid.

use bytes::Buf;

/// The size of a packet without extension fields.
pub const PACKET_BYTES: usize = 48;

const MODE_CLIENT: u8 = 3;
const MODE_SERVER: u8 = 4;

/// A server's response. Timestamps have 32 bits of seconds since 1900 and 32 bits of fraction.
#[derive(Debug)]
pub struct NtpResponse {
    /// The leap indicator.
    pub leap: u8,
    /// The server's distance from its reference clock, in hops.
    pub stratum: u8,
    /// The round-trip time to the reference clock, in seconds.
    pub root_delay: f64,
    /// The dispersion relative to the reference clock, in seconds.
    pub root_dispersion: f64,
    /// When the server's clock was last set.
    pub reference: u64,
    /// When the server received the request.
    pub received: u64,
    /// When the server sent the response.
    pub transmitted: u64,
}

/// Encodes a request with `nonce` as its transmit timestamp, which the server echoes.
pub fn encode_request(version: u8, nonce: u64) -> [u8; PACKET_BYTES] {
    let mut packet = [0; PACKET_BYTES];
    packet[0] = (version << 3) | MODE_CLIENT;
    packet[40..].copy_from_slice(&nonce.to_be_bytes());
    packet
}

/// Returns `None` unless the packet is a valid response to the request with this nonce.
pub fn decode_response(packet: &[u8], nonce: u64) -> Option<NtpResponse> {
    let packet = packet.get(..PACKET_BYTES)?;
    let read_timestamp = |offset: usize| (&packet[offset..]).get_u64();
    // The NTP short format is 16.16 fixed point.
    let read_seconds = |offset: usize| f64::from((&packet[offset..]).get_u32()) / 65_536.0;

    let response = NtpResponse {
        leap: packet[0] >> 6,
        stratum: packet[1],
        root_delay: read_seconds(4),
        root_dispersion: read_seconds(8),
        reference: read_timestamp(16),
        received: read_timestamp(32),
        transmitted: read_timestamp(40),
    };
    let is_valid = packet[0] & 7 == MODE_SERVER
        && read_timestamp(24) == nonce
        && response.transmitted != 0
        && response
            .transmitted
            .wrapping_sub(response.received)
            .cast_signed()
            >= 0;
    is_valid.then_some(response)
}
