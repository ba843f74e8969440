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

#[test]
fn mutated_pprof_input_is_decoded_or_rejected() {
    check_mutated_seeds("pprof", properties::check_pprof);
}

#[test]
fn mutated_flame_graph_input_is_decoded_or_rejected() {
    check_mutated_seeds("flame_graph", properties::check_flame_graph);
}

#[test]
fn mutated_pyroscope_input_is_decoded_or_rejected() {
    check_mutated_seeds("pyroscope", properties::check_pyroscope);
}

#[test]
fn mutated_partial_success_input_is_decoded_or_rejected() {
    check_mutated_seeds("partial_success", properties::check_partial_success);
}

#[test]
fn mutated_status_input_is_decoded_or_rejected() {
    check_mutated_seeds("status", properties::check_status);
}

#[test]
fn deeply_nested_events_become_valid_otlp() {
    for depth in 1..=50 {
        let mut fluent = b"\x93\xa1t\x01".to_vec();
        fluent.extend(b"\x81\xa1a".repeat(depth));
        fluent.push(1);
        assert_eq!(properties::check_fluent(&fluent), 2, "{depth}");

        let splunk = format!("{}1{}", r#"{"event":"#.repeat(depth), "}".repeat(depth));
        assert!(properties::check_splunk(splunk.as_bytes()) > 0, "{depth}");
    }
}
