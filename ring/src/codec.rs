//! Encodes chitchat messages in the format that each peer supports.
//!
//! Every uncompressed message ends with a marker, which older releases ignore. The last message
//! received from an address selects the format for that address:
//!
//! | last message received     | compression | datagrams                         |
//! |---------------------------|-------------|-----------------------------------|
//! | none                      | none        | up to 1,200 bytes each            |
//! | marked or compressed      | zstd        | up to 1,200 bytes each            |
//! | unmarked (older release)  | none        | at most two, fragmented by IP     |

use std::{cmp::Reverse, collections::HashMap, net::SocketAddr};

use anyhow::Context;
use chitchat::{ChitchatId, ChitchatMessage, Deserializable, Serializable};

use crate::crypto::{MESSAGE_BYTES_MAX, SAFE_MESSAGE_BYTES_MAX};

/// Announces support for split and compressed messages. Must not start with [`LEGACY_MAGIC`].
const MARKER: &[u8] = b"zs1";

/// Starts the messages of a protocol that some older releases use among themselves. They send them
/// to an upgraded node until they notice that its previous process is gone.
const LEGACY_MAGIC: &[u8] = b"c2";

const ZSTD_MAGIC: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];
const ZSTD_LEVEL: i32 = 1;

/// Maximum number of addresses whose format is cached.
const PEERS_MAX: usize = 4096;

/// Bytes of a chitchat header: magic number, protocol version and message type.
const HEADER_BYTES: usize = 4;

/// The message types that start with a digest.
const SYN: u8 = 0;
const SYN_ACK: u8 = 1;

/// Bytes of a digest entry after the member's ID: its heartbeat and two versions.
pub(crate) const DIGEST_COUNTERS_BYTES: usize = 24;

/// Number of generations accepted from a digest for one name and address.
const GENERATIONS_MAX: usize = 2;

/// Converts between chitchat messages and bytes, and tracks the format of each peer.
#[derive(Debug, Default)]
pub struct MessageCodec {
    formats: HashMap<SocketAddr, WireFormat>,
}

/// A message that is ready to be encrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedMessage {
    /// The plaintext.
    pub bytes: Vec<u8>,
    /// Whether the recipient may be unable to reassemble more than two datagrams.
    pub is_legacy: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WireFormat {
    Current,
    Legacy,
}

impl MessageCodec {
    /// Encodes a message for the peer at `to`.
    pub fn encode(&self, to: SocketAddr, message: &ChitchatMessage) -> EncodedMessage {
        let format = self.formats.get(&to).copied();
        let mut bytes = message.serialize_to_vec();
        bytes.extend_from_slice(MARKER);
        if format == Some(WireFormat::Current)
            && bytes.len() > SAFE_MESSAGE_BYTES_MAX
            && let Ok(compressed) = zstd::bulk::compress(&bytes, ZSTD_LEVEL)
            && compressed.len() < bytes.len()
        {
            bytes = compressed;
        }
        let is_legacy = format == Some(WireFormat::Legacy);
        EncodedMessage { bytes, is_legacy }
    }

    /// Decodes an authenticated message from the peer at `from`. Returns `None` for a message that
    /// is expected during an upgrade but has no chitchat equivalent.
    ///
    /// # Errors
    /// If the message is malformed or decompresses to more than [`MESSAGE_BYTES_MAX`].
    pub fn decode(
        &mut self,
        from: SocketAddr,
        mut bytes: Vec<u8>,
    ) -> anyhow::Result<Option<ChitchatMessage>> {
        if bytes.starts_with(LEGACY_MAGIC) {
            self.record(from, WireFormat::Legacy);
            return Ok(None);
        }
        if bytes.starts_with(ZSTD_MAGIC) {
            bytes = zstd::bulk::decompress(&bytes, MESSAGE_BYTES_MAX)
                .context("failed to decompress the message")?;
        }
        let bytes = prune_digest(&bytes).unwrap_or(bytes);
        let mut rest = &bytes[..];
        let message = ChitchatMessage::deserialize(&mut rest)?;
        let format = if rest.starts_with(MARKER) {
            WireFormat::Current
        } else {
            WireFormat::Legacy
        };
        self.record(from, format);
        Ok(Some(message))
    }

    fn record(&mut self, address: SocketAddr, format: WireFormat) {
        if self.formats.len() >= PEERS_MAX && !self.formats.contains_key(&address) {
            // Each peer's next message restores its entry.
            self.formats.clear();
        }
        self.formats.insert(address, format);
    }
}

/// Removes all but the newest generations of each name and address from the message's digest.
/// Returns `None` if there is nothing to remove or the message is malformed.
///
/// A new process restarts chitchat's expiry timer for every dead entry that it receives. Two members
/// in a crash loop would therefore pass all their past generations to each other indefinitely, until
/// the digest exceeds the message size and chitchat panics.
fn prune_digest(message: &[u8]) -> Option<Vec<u8>> {
    let (header, mut rest) = message.split_at_checked(HEADER_BYTES)?;
    if !matches!(header.last(), Some(&(SYN | SYN_ACK))) {
        return None;
    }

    let count = u16::deserialize(&mut rest).ok()?;
    let mut entries = Vec::new();
    for _ in 0..count {
        let start = rest;
        let id = ChitchatId::deserialize(&mut rest).ok()?;
        rest = rest.get(DIGEST_COUNTERS_BYTES..)?;
        entries.push((id, &start[..start.len() - rest.len()]));
    }

    fn process(id: &ChitchatId) -> (&str, SocketAddr) {
        (&id.node_id, id.gossip_advertise_addr)
    }
    entries.sort_by(|(one, _), (other, _)| {
        let one = (process(one), Reverse(one.generation_id));
        one.cmp(&(process(other), Reverse(other.generation_id)))
    });

    let retained: Vec<&[u8]> = entries
        .chunk_by(|(one, _), (next, _)| process(one) == process(next))
        .flat_map(|generations| generations.iter().take(GENERATIONS_MAX))
        .map(|(_, bytes)| *bytes)
        .collect();
    if retained.len() == entries.len() {
        return None;
    }

    let count = u16::try_from(retained.len()).ok()?.to_le_bytes();
    Some([header, &count, &retained.concat(), rest].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: SocketAddr =
        SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

    /// A SYN as every release writes it, for members given as name, generation and port.
    fn encode_syn(members: &[(String, u64, u16)]) -> Vec<u8> {
        let mut bytes = vec![0x53, 0xb0, 0, SYN];
        bytes.extend((members.len() as u16).to_le_bytes());
        for (name, generation, port) in members {
            bytes.extend((name.len() as u16).to_le_bytes());
            bytes.extend(name.as_bytes());
            bytes.extend(generation.to_le_bytes());
            bytes.extend([4, 10, 0, 0, 1]);
            bytes.extend(port.to_le_bytes());
            bytes.extend([1; DIGEST_COUNTERS_BYTES]);
        }
        bytes.extend(b"\x04\x00test");
        bytes
    }

    fn large_syn() -> Vec<u8> {
        let member = |number: u16| (format!("corten-{number:03}"), 7, number);
        encode_syn(&(0..100).map(member).collect::<Vec<_>>())
    }

    fn parse_message(bytes: &[u8]) -> ChitchatMessage {
        ChitchatMessage::deserialize(&mut &*bytes).unwrap()
    }

    #[test]
    fn format_follows_the_last_message_from_the_peer() {
        let plain = large_syn();
        let mut codec = MessageCodec::default();
        let message = parse_message(&plain);
        let marked = [&plain, MARKER].concat();
        let first = codec.encode(PEER, &message);
        assert_eq!((&first.bytes, first.is_legacy), (&marked, false));

        codec.decode(PEER, marked.clone()).unwrap();
        let compressed = codec.encode(PEER, &message);
        assert!(!compressed.is_legacy && compressed.bytes.len() < plain.len() / 2);
        let decoded = codec.decode(PEER, compressed.bytes.clone()).unwrap();
        assert_eq!(decoded.as_ref(), Some(&message));
        assert_eq!(codec.encode(PEER, &message), compressed);

        // After a rollback: plain chitchat, a SYN with a legacy trailer, and a legacy message.
        let trailer = b"c2\x01\x02\x03\x04";
        for (old, is_chitchat) in [
            (plain.clone(), true),
            ([&plain[..], trailer].concat(), true),
            (trailer.to_vec(), false),
        ] {
            codec.decode(PEER, marked.clone()).unwrap();
            let decoded = codec.decode(PEER, old).unwrap();
            assert_eq!(decoded.as_ref(), is_chitchat.then_some(&message));
            let reply = codec.encode(PEER, &message);
            assert_eq!((&reply.bytes, reply.is_legacy), (&marked, true));
        }
    }

    #[test]
    fn malformed_and_oversized_messages_are_errors() {
        let mut oversized = large_syn();
        oversized.resize(MESSAGE_BYTES_MAX + 1, 0);
        let oversized = zstd::bulk::compress(&oversized, ZSTD_LEVEL).unwrap();
        let truncated = large_syn()[..500].to_vec();
        let mut codec = MessageCodec::default();
        for bytes in [vec![], b"noise".to_vec(), truncated, oversized] {
            codec.decode(PEER, bytes).unwrap_err();
        }
        assert!(codec.formats.is_empty());
    }

    #[test]
    fn digest_keeps_the_two_newest_generations_per_address() {
        let members = |list: &[(&str, u64, u16)]| {
            let list = list.iter();
            let list =
                list.map(|(name, generation, port)| ((*name).to_owned(), *generation, *port));
            encode_syn(&list.collect::<Vec<_>>())
        };
        let all = [
            ("a", 1, 1),
            ("a", 2, 2),
            ("a", 5, 2),
            ("a", 4, 2),
            ("b", 1, 2),
        ];
        let retained = [("a", 1, 1), ("a", 4, 2), ("a", 5, 2), ("b", 1, 2)];
        let decoded = MessageCodec::default().decode(PEER, members(&all));
        assert_eq!(decoded.unwrap(), Some(parse_message(&members(&retained))));
    }

    #[test]
    fn format_table_is_bounded() {
        let mut codec = MessageCodec::default();
        for port in 0..=PEERS_MAX as u16 {
            codec.record(SocketAddr::new(PEER.ip(), port), WireFormat::Current);
        }
        assert!(codec.formats.len() <= PEERS_MAX);
    }
}
