//! Property test of the syslog decoder.

#![cfg(test)]

#[path = "../../../../protos/tests/decoders/mutation.rs"]
mod mutation;
#[path = "../fuzz/src/lib.rs"]
pub mod properties;

#[test]
fn mutated_streams_are_framed_and_parsed() {
    mutation::check_mutated_seeds("syslog", properties::check_syslog);
}
