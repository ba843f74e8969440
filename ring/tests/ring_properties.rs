//! Property tests of the decoders of network input.

#![cfg(test)]

#[path = "../../protos/tests/decoders/mutation.rs"]
mod mutation;
#[path = "../fuzz/src/lib.rs"]
pub mod properties;

#[test]
fn mutated_gossip_packets_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("gossip_packets", properties::check_gossip_packets);
}

#[test]
fn mutated_gossip_messages_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("gossip_messages", properties::check_gossip_messages);
}
