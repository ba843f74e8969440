//! A minimal netlink client and attribute parser.

use std::{collections::BTreeMap, io, iter, os::fd::OwnedFd};

use rustix::{
    io::retry_on_intr,
    net::{
        self, AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType,
        sockopt::{Timeout, set_socket_timeout},
    },
};

use crate::dial::LIMIT;

const NLMSG_HDRLEN: usize = 16;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const NLM_F_REQUEST: u16 = 1;
const NLM_F_DUMP: u16 = 0x300;
const NLA_HDRLEN: usize = 4;
const NLA_TYPE_MASK: u16 = 0x3fff;
pub(super) const NLA_F_NESTED: u16 = 0x8000;

const RTM_GETLINK: u16 = 18;
const IFINFOMSG_LEN: usize = 16;
const IFLA_IFNAME: u16 = 3;

const GENL_HDRLEN: usize = 4;
const GENL_ID_CTRL: u16 = 16;
const CTRL_CMD_GETFAMILY: u8 = 3;
const CTRL_ATTR_FAMILY_ID: u16 = 1;
const CTRL_ATTR_FAMILY_NAME: u16 = 2;

/// The receive buffer size. The kernel fills dump datagrams to half of this.
const DATAGRAM_BYTES: usize = 64 << 10;

/// Message payloads.
pub(super) type Messages = Vec<Vec<u8>>;

/// A netlink socket.
pub(super) struct NetlinkSocket(OwnedFd);

impl NetlinkSocket {
    /// Opens a `NETLINK_ROUTE` socket, for links, routes and qdiscs.
    pub(super) fn route() -> io::Result<Self> {
        Self::open(None)
    }

    fn open(protocol: Option<Protocol>) -> io::Result<Self> {
        let socket = net::socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            protocol,
        )?;
        set_socket_timeout(&socket, Timeout::Recv, Some(LIMIT))?;
        Ok(Self(socket))
    }

    /// Dumps all objects of a kind. `header` is the length of that kind's fixed header.
    pub(super) fn dump(&self, kind: u16, header: usize) -> io::Result<Messages> {
        self.send_request(kind, NLM_F_DUMP, &vec![0; header])
    }

    /// Returns the names of the network devices by index.
    pub(super) fn links(&self) -> io::Result<BTreeMap<u32, String>> {
        let link = |message: &Vec<u8>| {
            let name = find_attribute(message.get(IFINFOMSG_LEN..)?, IFLA_IFNAME)?;
            Some((u32_at(message, 4)?, decode_string(name)))
        };
        Ok(self
            .dump(RTM_GETLINK, IFINFOMSG_LEN)?
            .iter()
            .filter_map(link)
            .collect())
    }

    fn send_request(&self, kind: u16, flags: u16, payload: &[u8]) -> io::Result<Messages> {
        let request = encode_request(kind, NLM_F_REQUEST | flags, payload);
        retry_on_intr(|| net::send(&self.0, &request, SendFlags::empty()))?;
        let mut datagram = vec![0; DATAGRAM_BYTES];
        let mut messages = Vec::new();
        loop {
            let (_, length) =
                retry_on_intr(|| net::recv(&self.0, &mut datagram[..], RecvFlags::TRUNC))?;
            let is_done = split_datagram(
                datagram.get(..length).ok_or_else(malformed_reply)?,
                &mut messages,
            )?;
            if is_done || flags != NLM_F_DUMP {
                return Ok(messages);
            }
        }
    }
}

/// A generic netlink family, whose messages consist only of attributes.
pub(super) struct GenericFamily {
    netlink: NetlinkSocket,
    id: u16,
}

impl GenericFamily {
    /// Fails with `NotFound` if the kernel has no family of this name.
    pub(super) fn open(name: &str) -> io::Result<Self> {
        let netlink = NetlinkSocket::open(Some(net::netlink::GENERIC))?;
        let control = Self {
            netlink,
            id: GENL_ID_CTRL,
        };
        let name = encode_attribute(CTRL_ATTR_FAMILY_NAME, format!("{name}\0").as_bytes());
        let reply = control.get(CTRL_CMD_GETFAMILY, &name)?;
        let id = find_attribute(&reply, CTRL_ATTR_FAMILY_ID).and_then(|id| u16_at(id, 0));
        Ok(Self {
            id: id.ok_or_else(malformed_reply)?,
            ..control
        })
    }

    /// Sends a command and returns its single reply.
    pub(super) fn get(&self, command: u8, attributes: &[u8]) -> io::Result<Vec<u8>> {
        self.send_request(command, 0, attributes)?
            .pop()
            .ok_or_else(malformed_reply)
    }

    /// Sends a dump command and returns all replies.
    pub(super) fn dump(&self, command: u8, attributes: &[u8]) -> io::Result<Messages> {
        self.send_request(command, NLM_F_DUMP, attributes)
    }

    fn send_request(&self, command: u8, flags: u16, attributes: &[u8]) -> io::Result<Messages> {
        let payload = [&[command, 1, 0, 0], attributes].concat();
        let mut messages = self.netlink.send_request(self.id, flags, &payload)?;
        for message in &mut messages {
            message.drain(..GENL_HDRLEN.min(message.len()));
        }
        Ok(messages)
    }
}

fn malformed_reply() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "malformed netlink reply")
}

/// Builds a request. No sequence number is needed, because each reply is read in full before the
/// next request.
fn encode_request(kind: u16, flags: u16, payload: &[u8]) -> Vec<u8> {
    let length = (NLMSG_HDRLEN + payload.len()) as u32;
    [
        &length.to_ne_bytes()[..],
        &kind.to_ne_bytes(),
        &flags.to_ne_bytes(),
        &[0; 8],
        payload,
    ]
    .concat()
}

/// Appends the messages of a datagram and returns whether it is the last one.
fn split_datagram(mut datagram: &[u8], messages: &mut Messages) -> io::Result<bool> {
    while let (Some(length), Some(kind)) = (u32_at(datagram, 0), u16_at(datagram, 4)) {
        let length = length as usize;
        let payload = datagram
            .get(NLMSG_HDRLEN..length)
            .ok_or_else(malformed_reply)?;
        if kind == NLMSG_ERROR || kind == NLMSG_DONE {
            return match u32_at(payload, 0).unwrap_or_default().cast_signed() {
                0.. => Ok(true),
                code => Err(io::Error::from_raw_os_error(code.saturating_neg())),
            };
        }
        messages.push(payload.to_vec());
        datagram = datagram
            .get(length.next_multiple_of(4)..)
            .unwrap_or_default();
    }
    Ok(false)
}

/// Encodes an attribute.
pub(super) fn encode_attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = NLA_HDRLEN + value.len();
    let mut bytes = [
        &(length as u16).to_ne_bytes()[..],
        &kind.to_ne_bytes(),
        value,
    ]
    .concat();
    bytes.resize(length.next_multiple_of(4), 0);
    bytes
}

/// Splits records that start with a 16-bit length, such as attributes and next hops.
pub(super) fn split_records(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    iter::from_fn(move || {
        let length = usize::from(u16_at(bytes, 0)?);
        let record = bytes.get(..length).filter(|_| length >= NLA_HDRLEN)?;
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(record)
    })
}

/// Returns the value of the first attribute of this type.
pub(super) fn find_attribute(attributes: &[u8], kind: u16) -> Option<&[u8]> {
    let is_it = |record: &&[u8]| u16_at(record, 2).is_some_and(|own| own & NLA_TYPE_MASK == kind);
    split_records(attributes).find(is_it).map(record_payload)
}

/// Returns the payload of an attribute record.
pub(super) fn record_payload(record: &[u8]) -> &[u8] {
    record.get(NLA_HDRLEN..).unwrap_or_default()
}

/// Returns the value of an unsigned integer attribute of any width.
pub(super) fn find_unsigned(attributes: &[u8], kind: u16) -> Option<u64> {
    let value = find_attribute(attributes, kind)?;
    match value.len() {
        1 => Some(value[0].into()),
        2 => u16_at(value, 0).map(u64::from),
        4 => u32_at(value, 0).map(u64::from),
        _ => u64_at(value, 0),
    }
}

/// Decodes a NUL-terminated string.
pub(super) fn decode_string(value: &[u8]) -> String {
    String::from_utf8_lossy(value.strip_suffix(&[0]).unwrap_or(value)).into_owned()
}

fn u16_at(bytes: &[u8], offset: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}

pub(super) fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}

pub(super) fn u64_at(bytes: &[u8], offset: usize) -> Option<u64> {
    Some(u64::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_links_and_families() {
        assert_eq!(NetlinkSocket::route().unwrap().links().unwrap()[&1], "lo");
        assert_eq!(GenericFamily::open("nlctrl").unwrap().id, GENL_ID_CTRL);
    }

    #[test]
    fn dump_ends_with_done_or_error() {
        let mut messages = Vec::new();
        let first = encode_request(24, 0, b"abcd");
        assert!(!split_datagram(&first, &mut messages).unwrap());
        assert!(split_datagram(&encode_request(NLMSG_DONE, 0, &[0; 4]), &mut messages).unwrap());
        assert_eq!(messages, [b"abcd"]);
        let refusal = encode_request(NLMSG_ERROR, 0, &(-2_i32).to_ne_bytes());
        assert_eq!(
            split_datagram(&refusal, &mut messages).unwrap_err().kind(),
            io::ErrorKind::NotFound
        );
        assert!(split_datagram(&first[..18], &mut messages).is_err());
    }

    #[test]
    fn attributes_are_padded_and_end_at_zero_length() {
        let bytes = [
            encode_attribute(1, &[7]),
            encode_attribute(2 | NLA_F_NESTED, b"x"),
            vec![0; 4],
            encode_attribute(3, &[1]),
        ]
        .concat();
        assert_eq!(find_unsigned(&bytes, 1), Some(7));
        assert_eq!(find_attribute(&bytes, 2), Some(&b"x"[..]));
        assert_eq!(find_attribute(&bytes, 3), None);
    }
}
