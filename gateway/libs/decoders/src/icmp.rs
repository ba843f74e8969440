//! Matches ICMP echo replies to their request.

/// Size of an echo header: type, code, checksum, identifier and sequence number.
pub const HEADER_BYTES: usize = 8;

/// The type of an echo request over IPv4.
pub const ECHO_REQUEST_V4: u8 = 8;

/// The type of an echo request over IPv6.
pub const ECHO_REQUEST_V6: u8 = 128;

const ECHO_REPLY_V4: u8 = 0;
const ECHO_REPLY_V6: u8 = 129;

/// Whether `packet`, from a raw or an unprivileged socket, is the reply to an echo request.
pub fn is_echo_reply(request: &[u8], packet: &[u8], is_raw: bool) -> bool {
    let is_ipv4 = request.first() == Some(&ECHO_REQUEST_V4);
    // A raw IPv4 socket also returns the IP header.
    let ip_header_bytes = match packet.first() {
        Some(first) if is_raw && is_ipv4 => usize::from(first & 0xf) * 4,
        _ => 0,
    };
    let Some(reply) = packet
        .get(ip_header_bytes..)
        .filter(|reply| reply.len() >= HEADER_BYTES)
    else {
        return false;
    };

    let reply_type = if is_ipv4 {
        ECHO_REPLY_V4
    } else {
        ECHO_REPLY_V6
    };
    // On an unprivileged socket, the kernel sets the identifier and filters replies.
    let echoed_from = if is_raw { 4 } else { 6 };
    reply[0] == reply_type && reply.get(echoed_from..) == request.get(echoed_from..)
}
