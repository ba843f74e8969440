//! Property tests of the decoders of network input.

#![cfg(test)]

#[path = "../../../protos/tests/decoders/mutation.rs"]
mod mutation;
#[path = "../fuzz/src/lib.rs"]
pub mod properties;

#[test]
fn mutated_grpc_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("grpc", properties::check_grpc);
}
