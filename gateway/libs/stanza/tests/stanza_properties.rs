//! Property tests of the decoders of network input.

#![cfg(test)]

#[path = "../../../../protos/tests/decoders/mutation.rs"]
mod mutation;
#[path = "../fuzz/src/lib.rs"]
pub mod properties;

#[test]
fn mutated_streams_are_framed_and_parsed() {
    mutation::check_mutated_seeds("syslog", properties::check_syslog);
}

#[test]
fn mutated_beats_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("beats", properties::check_beats);
}

#[test]
fn deeply_nested_beats_events_become_valid_otlp() {
    for depth in 1..=150 {
        for (open, close) in [(r#"{"a":"#, "}"), ("[", "]"), (r#"[{"a":"#, "}]")] {
            let event = format!(r#"{{"a":{}1{}}}"#, open.repeat(depth), close.repeat(depth));
            assert_eq!(properties::check_beats(event.as_bytes()), 1, "{event}");
        }
    }
}
