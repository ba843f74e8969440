//! Property tests of the parsers of status pages.

#![cfg(test)]

#[path = "../../../../protos/tests/decoders/mutation.rs"]
mod mutation;
#[path = "../fuzz/src/lib.rs"]
pub mod properties;

#[test]
fn mutated_status_pages_result_in_valid_expositions() {
    mutation::check_mutated_seeds("status_pages", properties::check_status_pages);
}
