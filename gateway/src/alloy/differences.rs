//! Known differences from Alloy that no argument reveals, for `corten validate --report`.
//!
//! A difference that depends on an argument is a warning of that argument instead.

const KAFKA_PARTITIONS: &str =
    "records with the same key stay together, but in another partition than Alloy chooses";
const OPERATOR_RESOURCES: &str = "an empty `replacement` or `separator` in a resource takes effect, as in the Prometheus operator";
const GOOGLE_SOURCES: &str =
    "Google credentials with an AWS or executable `credential_source` are not supported";

const SCOPE_NAME: &str = "the scope name has no Go module path";

const EDGE_CASES: &str = "some edge cases have other results; see docs/reference/topics/ottl.md";

const INVALID_ITEMS: &str =
    "an invalid item is skipped, and the rest is accepted; see docs/collect/receiving.md";

const TEMPORALITY: &str = "retries and some edge cases have other results; see \
    docs/reference/topics/metric-conversion.md and docs/reference/topics/ottl.md";

const PERSISTENT_CONNECTION: &str =
    "the connection is persistent, so scrapes do not increase the server's connection counters";

const ZOOKEEPER_MEMBERS: &str = "a node without a host and a port is not a target";

/// Differences by component name, sorted.
const DIFFERENCES: &[(&str, &str)] = &[
    (
        "database_observability.postgres",
        "`query_fingerprint` values differ from Alloy's",
    ),
    (
        "discovery.aws",
        "resources without an address are omitted, and `clusters` excludes all other ElastiCache caches",
    ),
    (
        "discovery.azure",
        "`sdk_auth` supports no certificates or Azure CLI login, and a machine without a \
         private address is skipped instead of failing the refresh",
    ),
    (
        "discovery.consul",
        "Consul is polled instead of watched, and `server` cannot be a Unix socket",
    ),
    ("discovery.consulagent", "`server` cannot be a Unix socket"),
    ("discovery.gce", GOOGLE_SOURCES),
    (
        "discovery.ionos",
        "every page of servers is read, not only the first",
    ),
    (
        "discovery.kubernetes",
        "lists without a label, node or name selector are paginated, and bypass the watch cache",
    ),
    (
        "discovery.kuma",
        "the client ID is the host name, which may not be fully qualified; set `client_id`",
    ),
    (
        "discovery.linode",
        "every refresh lists the instances instead of first checking the account's events",
    ),
    ("discovery.nerve", ZOOKEEPER_MEMBERS),
    (
        "discovery.openstack",
        "version 2 of the Identity API is not supported",
    ),
    (
        "discovery.ovhcloud",
        "a temporary error for one server fails the refresh instead of removing its target, \
         and an IPv6 target address has brackets",
    ),
    ("discovery.serverset", ZOOKEEPER_MEMBERS),
    (
        "import.git",
        "symbolic links, submodules and `git://` are not supported",
    ),
    (
        "logging",
        "`write_to` labels its stream `component=\"corten\"`, not `component=\"alloy\"`",
    ),
    (
        "loki.process",
        "`stage.limit` delays whole batches, and `stage.truncate` never splits a character",
    ),
    (
        "loki.source.azure_event_hubs",
        "relabeling rules see all labels together and can drop an entry by its category, and \
         `disallow_custom_messages` keeps the valid records of a message",
    ),
    (
        "loki.source.file",
        "files are identified by their content, and lines are cut at 2 MiB",
    ),
    ("loki.source.gcplog", GOOGLE_SOURCES),
    ("loki.source.journal", "`journalctl` must be installed"),
    (
        "loki.source.kafka",
        "a `job` label is added if there are no `labels` and no relabeling rules",
    ),
    (
        "loki.source.syslog",
        "RFC 3164 and RFC 5424 are both accepted, whichever `syslog_format` is set",
    ),
    ("otelcol.auth.google", GOOGLE_SOURCES),
    ("otelcol.connector.count", SCOPE_NAME),
    (
        "otelcol.connector.exceptions",
        "counters start with a zero sample, and are sent at most once per second",
    ),
    (
        "otelcol.connector.servicegraph",
        "10,000 spans can wait ten seconds for their pair by default, counters start with a zero \
         sample, and a span that ends before it starts has the duration 0",
    ),
    ("otelcol.connector.signaltometrics", SCOPE_NAME),
    (
        "otelcol.connector.spanlogs",
        "log records have an observed timestamp",
    ),
    (
        "otelcol.connector.spanmetrics",
        "an exponential histogram of only zeros has the highest scale",
    ),
    (
        "otelcol.encoding.jsonlog",
        "log records have an observed timestamp",
    ),
    (
        "otelcol.encoding.text",
        "the text is decoded before it is split, and all records share one resource",
    ),
    (
        "otelcol.exporter.awss3",
        "the partition is the time of each item instead of the upload, and `sumo_ic` is not supported",
    ),
    (
        "otelcol.exporter.file",
        "the file is never truncated, and `rotation` also applies with `group_by`",
    ),
    ("otelcol.exporter.kafka", KAFKA_PARTITIONS),
    (
        "otelcol.exporter.loadbalancing",
        "only `storage` of the top-level `sending_queue` applies; configure queues in `protocol`",
    ),
    (
        "otelcol.exporter.prometheus",
        "monotonic deltas are added up, attributes that map to the same label are joined with a \
         semicolon, and `target_info` has at most one sample every 30 seconds",
    ),
    (
        "otelcol.exporter.splunkhec",
        "a client's token is not passed through, and the default timeout is 30 seconds",
    ),
    (
        "otelcol.exporter.syslog",
        "the body is sent if there is no `message` attribute, and line breaks are escaped over TCP",
    ),
    (
        "otelcol.processor.batch",
        "exporters merge the data after it is on disk, so processors after this one see the \
         original requests",
    ),
    ("otelcol.processor.cumulativetodelta", TEMPORALITY),
    (
        "otelcol.processor.deltatocumulative",
        "out-of-order deltas are added unless `accept_out_of_order` is false, and retries have \
         other results; see docs/reference/topics/metric-conversion.md",
    ),
    ("otelcol.processor.filter", EDGE_CASES),
    (
        "otelcol.processor.k8sattributes",
        "the default names are `k8s.pod.labels.KEY` and `container.image.tag`, as before Alloy \
         1.20; `k8s.pod.label.KEY` and `container.image.tags` are added only if the configuration \
         names them, so check your dashboards; data waits for up to ten seconds for pod metadata; \
         see its reference page",
    ),
    ("otelcol.processor.metric_start_time", EDGE_CASES),
    ("otelcol.processor.redaction", "span links are redacted too"),
    (
        "otelcol.processor.resourcedetection",
        "the `eks` detector does not set `k8s.cluster.name`",
    ),
    (
        "otelcol.processor.tail_sampling",
        "`policy_order` and `invert_match` always take effect, and traces beyond `num_traces` \
         are decided early instead of dropped",
    ),
    ("otelcol.processor.transform", EDGE_CASES),
    (
        "otelcol.receiver.awscloudwatch",
        "events are read after `delay` so that late ones are not lost, and Alloy's checkpoints are not imported",
    ),
    (
        "otelcol.receiver.awsecscontainermetrics",
        "metrics have a scope name, and empty resource attributes are omitted",
    ),
    (
        "otelcol.receiver.awss3",
        "a restart continues the replay instead of repeating it, and `sqs` is not supported",
    ),
    ("otelcol.receiver.datadog", INVALID_ITEMS),
    (
        "otelcol.receiver.filelog",
        "the `container` operator joins `stdout` and `stderr` separately, and forwards lines \
         that it cannot parse; see its reference page",
    ),
    ("otelcol.receiver.fluentforward", INVALID_ITEMS),
    (
        "otelcol.receiver.googlecloudpubsub",
        "messages are pulled through the REST API, one request at a time, instead of a gRPC stream",
    ),
    ("otelcol.receiver.influxdb", INVALID_ITEMS),
    (
        "otelcol.receiver.kafka",
        "a record's `X-Scope-OrgID` header selects its queue, and undecodable records are skipped",
    ),
    ("otelcol.receiver.otlp", "spans without IDs are refused"),
    ("otelcol.receiver.splunkhec", INVALID_ITEMS),
    (
        "otelcol.receiver.syslog",
        "both RFCs are parsed unless `strict_protocol` is set, and the length of header fields is \
         not limited",
    ),
    (
        "otelcol.receiver.zipkin",
        "spans with different service attributes get separate resources, and annotations that \
         contain `|` are not split",
    ),
    (
        "prometheus.exporter.apache",
        "`apache_up` is also 0 if the status page returns an error",
    ),
    (
        "prometheus.exporter.azure",
        "`instance` is the component ID, and private clouds, certificates and the Azure CLI \
         login are not supported",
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
         are read; `require_consistent` overrides `allow_stale`",
    ),
    ("prometheus.exporter.dnsmasq", "`dnsmasq_up` is added"),
    (
        "prometheus.exporter.elasticsearch",
        "all node roles are exported, and data tier roles set `es_data_node`",
    ),
    (
        "prometheus.exporter.gcp",
        "`instance` is the component ID, and counters include all delta points between scrapes \
         instead of only the latest",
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
    ("prometheus.exporter.memcached", PERSISTENT_CONNECTION),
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
        "prometheus.exporter.mysql",
        "replication metrics that MySQL 8.4 renamed also have their old names",
    ),
    (
        "prometheus.exporter.oracledb",
        "features that need Instant Client, such as Native Network Encryption and Kerberos, are \
         not supported",
    ),
    (
        "prometheus.exporter.postgres",
        "replication slot metrics have both their old and new names, and `slot_name` is never a \
         PID",
    ),
    (
        "prometheus.exporter.process",
        "counters do not decrease when threads exit, and a process is matched again after \
         `exec`",
    ),
    ("prometheus.exporter.redis", PERSISTENT_CONNECTION),
    (
        "prometheus.exporter.self",
        "metrics of the Go runtime and of Alloy's internals do not exist; see \
         docs/reference/topics/upstream-metrics.md",
    ),
    (
        "prometheus.exporter.snmp",
        "vendor modules are not built in, and the exporter's own `snmp_*` metrics are not exported",
    ),
    (
        "prometheus.exporter.squid",
        "`squid_info_Page_faults_with_physical_i_o` has no slash in its name",
    ),
    (
        "prometheus.exporter.statsd",
        "native histograms and abstract sockets are not supported",
    ),
    (
        "prometheus.exporter.unix",
        "some collectors, such as `drm`, `ethtool` and `perf`, export other series; see \
         its reference page",
    ),
    ("prometheus.operator.podmonitors", OPERATOR_RESOURCES),
    ("prometheus.operator.probes", OPERATOR_RESOURCES),
    ("prometheus.operator.scrapeconfigs", OPERATOR_RESOURCES),
    ("prometheus.operator.servicemonitors", OPERATOR_RESOURCES),
    (
        "prometheus.receive_http",
        "remote write 2.0 is accepted by default, and samples more than 10 minutes in the future \
         are refused",
    ),
    (
        "prometheus.remote_write",
        "metric metadata and samples from before startup are sent",
    ),
    (
        "prometheus.scrape",
        "a scrape that fails partway writes no samples, and the series of a removed target are \
         marked stale immediately",
    ),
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
        "pyroscope.receive_http",
        "debug information is not forwarded",
    ),
    (
        "pyroscope.scrape",
        "delta profiles are forwarded unchanged, and the `otel.scope.*` labels identify Corten",
    ),
    (
        "remote.vault",
        "`VAULT_AGENT_ADDR`, `VAULT_HEADERS`, `VAULT_RATE_LIMIT` and `VAULT_SRV_LOOKUP` are not read",
    ),
];

/// Returns how the component differs from Alloy's, whatever its arguments.
pub fn known_difference(component: &str) -> Option<&'static str> {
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
