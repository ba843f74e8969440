//! Properties of the `ring` crate.

use std::{collections::BTreeSet, sync::LazyLock, time::Duration};

use chitchat::ChitchatMessage;
use ring::{DatagramRejection, Decryptor, Encryptor, Key, KeyRing, decode_message, encode_message};

const NOW: Duration = Duration::from_secs(1_800_000_000);

static KEYS: LazyLock<KeyRing> = LazyLock::new(|| KeyRing::from_key(&Key::public()));

/// Messages of one session, with one, two and three UDP packets.
static MESSAGES: LazyLock<[EncryptedMessage; 3]> = LazyLock::new(|| {
    let mut encryptor = Encryptor::new();
    [10, 1200, 2400].map(|length| {
        let plaintext: Vec<u8> = (0..=u8::MAX).cycle().take(length).collect();
        let packets = encryptor
            .seal(&KEYS, NOW, &plaintext)
            .expect("the message is small");
        EncryptedMessage { plaintext, packets }
    })
});

struct EncryptedMessage {
    plaintext: Vec<u8>,
    packets: Vec<Vec<u8>>,
}

/// Modified and replayed packets are rejected, and no order of packets corrupts a message. Each four
/// bytes of input select a message, its packet, an offset, and the bits to flip there.
pub fn check_gossip_packets(input: &[u8]) -> u64 {
    let mut decryptor = Decryptor::default();
    let mut decrypt = |packet: &[u8]| decryptor.open(&KEYS, NOW, packet);
    assert_eq!(decrypt(input), Err(DatagramRejection::Unauthenticated));

    let mut received = BTreeSet::new();
    let mut newest_index = 0;
    let mut completed = 0;
    for &[index, part, offset, bits] in input.as_chunks().0.iter().take(16) {
        let index = usize::from(index) % MESSAGES.len();
        let message = &MESSAGES[index];
        let part = usize::from(part) % message.packets.len();
        let mut packet = message.packets[part].clone();
        let offset = usize::from(offset) % packet.len();
        packet[offset] ^= bits;

        assert_eq!(
            decrypt(&packet[..offset]),
            Err(DatagramRejection::Unauthenticated)
        );
        let result = decrypt(&packet);
        if bits != 0 {
            assert_eq!(result, Err(DatagramRejection::Unauthenticated));
            continue;
        }
        if !received.insert((index, part)) {
            assert_eq!(result, Err(DatagramRejection::Replayed));
            continue;
        }

        newest_index = index.max(newest_index);
        let is_complete = (0..message.packets.len()).all(|part| received.contains(&(index, part)));
        if let Some(plaintext) = result.expect("the packet is authentic") {
            assert_eq!(plaintext, message.plaintext);
            completed += 1;
        } else {
            // Only a newer message may cause one to be abandoned.
            assert!(!is_complete || index < newest_index);
        }
    }
    completed
}

/// A pruned digest survives a round trip.
pub fn check_gossip_messages(input: &[u8]) -> u64 {
    let Ok(message) = decode_message(input.to_vec()) else {
        return 0;
    };

    // The other types have deltas, which chitchat can only encode if it compressed them itself.
    if matches!(message, ChitchatMessage::Syn { .. }) {
        assert_eq!(decode_message(encode_message(&message)).ok(), Some(message));
    }
    1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutation::check_mutated_seeds;

    #[test]
    fn mutated_gossip_packets_input_is_decoded_or_rejected() {
        check_mutated_seeds("gossip_packets", check_gossip_packets);
    }

    #[test]
    fn mutated_gossip_messages_input_is_decoded_or_rejected() {
        check_mutated_seeds("gossip_messages", check_gossip_messages);
    }
}
