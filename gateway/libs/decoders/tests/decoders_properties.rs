//! Property tests of the decoders of network input.

#![cfg(test)]

#[path = "../../../../protos/tests/decoders/mutation.rs"]
mod mutation;
#[path = "../fuzz/src/lib.rs"]
pub mod properties;

#[test]
fn mutated_docker_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("docker", properties::check_docker);
}

#[test]
fn mutated_gelf_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("gelf", properties::check_gelf);
}

#[test]
fn mutated_heroku_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("heroku", properties::check_heroku);
}

#[test]
fn mutated_kafka_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("kafka", properties::check_kafka);
}

#[test]
fn mutated_lumberjack_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("lumberjack", properties::check_lumberjack);
}

#[test]
fn mutated_pod_logs_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("pod_logs", properties::check_pod_logs);
}

#[test]
fn mutated_resp_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("resp", properties::check_resp);
}

#[test]
fn mutated_statsd_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("statsd", properties::check_statsd);
}

#[test]
fn mutated_tds_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("tds", properties::check_tds);
}

#[test]
fn mutated_zookeeper_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("zookeeper", properties::check_zookeeper);
}

#[test]
fn mutated_http2_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("http2", properties::check_http2);
}

#[test]
fn mutated_memcached_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("memcached", properties::check_memcached);
}

#[test]
fn mutated_tds_packets_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("tds_packets", properties::check_tds_packets);
}

#[test]
fn mutated_dns_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("dns", properties::check_dns);
}

#[test]
fn mutated_snmp_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("snmp", properties::check_snmp);
}

#[test]
fn mutated_probe_replies_are_decoded_or_rejected() {
    mutation::check_mutated_seeds("probe_replies", properties::check_probe_replies);
}

#[test]
fn mutated_nginx_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("nginx", properties::check_nginx);
}

#[test]
fn mutated_kafka_relay_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("kafka_relay", properties::check_kafka_relay);
}

#[test]
fn mutated_pyroscope_query_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("pyroscope_query", properties::check_pyroscope_query);
}

#[test]
fn mutated_tracestate_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("tracestate", properties::check_tracestate);
}

#[test]
fn mutated_loki_labels_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("loki_labels", properties::check_loki_labels);
}

#[test]
fn mutated_logfmt_input_is_decoded_or_rejected() {
    mutation::check_mutated_seeds("logfmt", properties::check_logfmt);
}
