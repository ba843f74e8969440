//! Property tests of the decoders of network input.

#![cfg(test)]

#[path = "../../../../protos/tests/decoders/mutation.rs"]
mod mutation;
#[path = "../fuzz/src/lib.rs"]
pub mod properties;

#[test]
fn mutated_aggregate_entries_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("aggregate_entries", properties::check_aggregate_entries);
}
