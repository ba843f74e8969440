//! Property tests of the decoders of network input.

#![cfg(test)]

mod mutation;
#[path = "../../fuzz/src/lib.rs"]
pub mod properties;

use mutation::check_mutated_seeds;

#[test]
fn mutated_datadog_input_is_decoded_or_rejected() {
    check_mutated_seeds("datadog", properties::check_datadog);
}

#[test]
fn mutated_fluent_input_is_decoded_or_rejected() {
    check_mutated_seeds("fluent", properties::check_fluent);
}

#[test]
fn mutated_influx_input_is_decoded_or_rejected() {
    check_mutated_seeds("influx", properties::check_influx);
}

#[test]
fn mutated_jaeger_input_is_decoded_or_rejected() {
    check_mutated_seeds("jaeger", properties::check_jaeger);
}

#[test]
fn mutated_loki_input_is_decoded_or_rejected() {
    check_mutated_seeds("loki", properties::check_loki);
}

#[test]
fn mutated_profiles_input_is_decoded_or_rejected() {
    check_mutated_seeds("profiles", properties::check_profiles);
}

#[test]
fn mutated_splunk_input_is_decoded_or_rejected() {
    check_mutated_seeds("splunk", properties::check_splunk);
}

#[test]
fn mutated_zipkin_input_is_decoded_or_rejected() {
    check_mutated_seeds("zipkin", properties::check_zipkin);
}
