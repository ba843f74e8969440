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

#[test]
fn mutated_backend_errors_name_only_items_of_the_request() {
    mutation::check_mutated_seeds("backend_errors", properties::check_backend_errors);
}
