//! Known differences from Alloy that no argument reveals, for `corten validate --report`.
//!
//! A difference that depends on an argument is a warning of that argument instead.

const KAFKA_PARTITIONS: &str =
    "records with the same key stay together, but in another partition than Alloy chooses";
const OPERATOR_RESOURCES: &str = "an empty `replacement` or `separator` in a resource takes effect, as in the Prometheus operator";
const GOOGLE_SOURCES: &str =
    "Google credentials with an AWS or executable `credential_source` are not supported";

/// Differences by component name, sorted.
const DIFFERENCES: &[(&str, &str)] = &[
    (
        "database_observability.postgres",
        "`query_fingerprint` values differ from Alloy's",
    ),
    (
        "discovery.consul",
        "Consul is polled instead of watched, and `server` cannot be a Unix socket",
    ),
    ("loki.source.gcplog", GOOGLE_SOURCES),
    ("otelcol.auth.google", GOOGLE_SOURCES),
    ("otelcol.exporter.kafka", KAFKA_PARTITIONS),
    (
        "otelcol.exporter.prometheus",
        "attributes that map to the same label are joined with a semicolon, and `target_info` has \
         at most one sample every 30 seconds",
    ),
    (
        "otelcol.processor.resourcedetection",
        "the `eks` detector does not set `k8s.cluster.name`",
    ),
    (
        "prometheus.exporter.blackbox",
        "probes fail with TLS before 1.2, CBC cipher suites and RSA keys shorter than 2048 bits; \
         HTTP/3, WebSockets and CEL are not supported",
    ),
    (
        "prometheus.exporter.cadvisor",
        "CRI-O containers have no names or labels; load averages, hardware counters and host disk \
         utilisation are not exported",
    ),
    (
        "prometheus.exporter.cloudwatch",
        "`instance` is the component ID; account aliases are not exported, and some services have \
         `global` as their resource",
    ),
    (
        "prometheus.exporter.consul",
        "of Consul's environment variables, only `CONSUL_HTTP_TOKEN` and `CONSUL_HTTP_TOKEN_FILE` \
         are read",
    ),
    (
        "prometheus.exporter.github",
        "repositories selected through `organizations` or `users` have no watchers, pull requests \
         or releases",
    ),
    (
        "prometheus.exporter.kafka",
        "groups that use the KIP-848 protocol have a member count of zero, and ZooKeeper metrics \
         are not exported",
    ),
    (
        "prometheus.exporter.mongodb",
        "servers before 4.4 and AWS, Kerberos and OIDC authentication are not supported; URI \
         options apply only to authentication, TLS and direct connections",
    ),
    (
        "prometheus.exporter.mssql",
        "Windows and Entra authentication and `failoverpartner` are not supported; `certificate` \
         adds to the system's CAs, and `encrypt=false` does not verify the server",
    ),
    (
        "prometheus.exporter.oracledb",
        "features that need Instant Client, such as Native Network Encryption and Kerberos, are \
         not supported",
    ),
    (
        "prometheus.exporter.snmp",
        "vendor modules are not built in, and the exporter's own `snmp_*` metrics are not exported",
    ),
    (
        "prometheus.exporter.statsd",
        "native histograms and abstract sockets are not supported",
    ),
    ("prometheus.operator.podmonitors", OPERATOR_RESOURCES),
    ("prometheus.operator.probes", OPERATOR_RESOURCES),
    ("prometheus.operator.scrapeconfigs", OPERATOR_RESOURCES),
    ("prometheus.operator.servicemonitors", OPERATOR_RESOURCES),
    (
        "pyroscope.ebpf",
        "Python, Java, Node.js, Ruby, PHP, Perl and .NET functions are named only if the process \
         writes /tmp/perf-PID.map",
    ),
    (
        "pyroscope.java",
        "async-profiler is not embedded in the binary: install it, or use the container image",
    ),
    (
        "remote.vault",
        "`VAULT_AGENT_ADDR`, `VAULT_HEADERS`, `VAULT_RATE_LIMIT` and `VAULT_SRV_LOOKUP` are not read",
    ),
];

/// Returns how the component differs from Alloy's, whatever its arguments.
pub(super) fn known_difference(component: &str) -> Option<&'static str> {
    let found = DIFFERENCES.iter().find(|(name, _)| *name == component);
    found.map(|(_, difference)| *difference)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alloy::BLOCKS;

    #[test]
    fn table_is_sorted_and_names_components_of_alloy() {
        assert!(DIFFERENCES.is_sorted_by(|a, b| a.0 < b.0));
        for (name, _) in DIFFERENCES {
            assert!(BLOCKS.iter().any(|block| block.name == *name), "{name}");
        }
    }
}
