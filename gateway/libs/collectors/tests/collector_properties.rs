//! Property tests of the decoders of network input.

#![cfg(test)]

#[path = "../../../../protos/tests/decoders/mutation.rs"]
mod mutation;
#[path = "../fuzz/src/lib.rs"]
pub mod properties;

#[test]
fn mutated_status_pages_result_in_valid_expositions() {
    mutation::check_mutated_seeds("status_pages", properties::check_status_pages);
}

#[test]
fn mutated_mongodb_responses_keep_their_other_fields() {
    mutation::check_mutated_seeds("mongodb", properties::check_mongodb);
}
