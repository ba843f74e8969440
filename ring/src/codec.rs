//! Converts between chitchat messages and bytes. A message that needs several datagrams is compressed.

use std::{cmp::Reverse, net::SocketAddr};

use anyhow::Context;
use chitchat::{ChitchatId, ChitchatMessage, Deserializable, Serializable};

use crate::crypto::{MESSAGE_BYTES_MAX, SAFE_MESSAGE_BYTES_MAX};

/// Follows each message. Without it, a 0.3.0 node replies uncompressed, in datagrams that need IP
/// fragmentation.
const TRAILER: &[u8] = b"zs1";

const ZSTD_MAGIC: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];
const ZSTD_LEVEL: i32 = 1;

/// Bytes of a chitchat header: magic number, protocol version and message type.
const HEADER_BYTES: usize = 4;

/// The message types that start with a digest.
const SYN: u8 = 0;
const SYN_ACK: u8 = 1;

/// Bytes of a digest entry after the member's ID: its heartbeat and two versions.
pub(crate) const DIGEST_COUNTERS_BYTES: usize = 24;

/// Number of generations accepted from a digest for one name and address.
const GENERATIONS_MAX: usize = 2;

/// Encodes a message into the plaintext that is encrypted.
pub fn encode_message(message: &ChitchatMessage) -> Vec<u8> {
    let mut bytes = message.serialize_to_vec();
    bytes.extend_from_slice(TRAILER);
    if bytes.len() > SAFE_MESSAGE_BYTES_MAX
        && let Ok(compressed) = zstd::bulk::compress(&bytes, ZSTD_LEVEL)
        && compressed.len() < bytes.len()
    {
        return compressed;
    }
    bytes
}

/// Decodes an authenticated message.
///
/// # Errors
/// If the message is malformed or decompresses to more than [`MESSAGE_BYTES_MAX`].
pub fn decode_message(mut bytes: Vec<u8>) -> anyhow::Result<ChitchatMessage> {
    if bytes.starts_with(ZSTD_MAGIC) {
        bytes = zstd::bulk::decompress(&bytes, MESSAGE_BYTES_MAX)
            .context("failed to decompress the message")?;
    }
    let bytes = prune_digest(&bytes).unwrap_or(bytes);
    ChitchatMessage::deserialize(&mut &bytes[..])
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
    fn message_ends_with_the_trailer_and_is_compressed_if_large() {
        let small = encode_syn(&[("a".to_owned(), 7, 1)]);
        let encoded = encode_message(&parse_message(&small));
        assert_eq!(encoded, [&small[..], b"zs1"].concat());

        let large = [&large_syn()[..], b"zs1"].concat();
        let message = parse_message(&large);
        let compressed = encode_message(&message);
        assert!(compressed.len() < large.len() / 2);
        let plain = zstd::bulk::decompress(&compressed, MESSAGE_BYTES_MAX).unwrap();
        assert_eq!(plain, large);

        // A 0.3.0 node does not compress its first message to a peer.
        for bytes in [compressed, large] {
            assert_eq!(decode_message(bytes).unwrap(), message);
        }
    }

    #[test]
    fn malformed_and_oversized_messages_are_errors() {
        let mut oversized = large_syn();
        oversized.resize(MESSAGE_BYTES_MAX + 1, 0);
        let oversized = zstd::bulk::compress(&oversized, ZSTD_LEVEL).unwrap();
        let truncated = large_syn()[..500].to_vec();
        for bytes in [vec![], b"noise".to_vec(), truncated, oversized] {
            decode_message(bytes).unwrap_err();
        }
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
        let decoded = decode_message(members(&all));
        assert_eq!(decoded.unwrap(), parse_message(&members(&retained)));
    }
}
