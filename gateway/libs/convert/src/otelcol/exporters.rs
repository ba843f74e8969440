//! Converts Collector exporters.

use super::{
    CollectorComponent, agent, clickhouse, kafka, loki, prometheus, stores,
    transport::{CLIENT_TLS, GRPC_CLIENT, HTTP_CLIENT, QUEUE, READ_ONLY_SERVER, RETRY},
};
use crate::{
    body::BlockBody,
    table::{
        Converter, FieldMapping, also, block, boolean, custom, duration, group, ignored, map,
        moved, number, section, text, texts, unsupported, within, word,
    },
    yaml::YamlNode,
};

pub(super) const ALL: &[CollectorComponent] = &[
    agent::METRICS,
    agent::LOGS,
    clickhouse::EXPORTER,
    stores::ELASTICSEARCH,
    stores::FILE,
    stores::INFLUXDB,
    stores::OPENSEARCH,
    stores::S3_EXPORTER,
    stores::ZIPKIN,
    exporter(&["debug", "logging"], "otelcol.exporter.debug", DEBUG),
    exporter(&["jaeger"], "otelcol.exporter.jaeger", OTLP),
    exporter(&["kafka"], "otelcol.exporter.kafka", kafka::EXPORTER),
    exporter(
        &["loadbalancing", "load_balancing"],
        "otelcol.exporter.loadbalancing",
        LOADBALANCING,
    ),
    CollectorComponent {
        companions: Some(loki::build_write_components),
        ..exporter(&["loki"], "otelcol.exporter.loki", loki::EXPORTER)
    },
    // A connector without outputs drops its input, and counts it in the ledger.
    CollectorComponent {
        signals: super::SIGNALS,
        ..exporter(&["nop"], "otelcol.connector.forward", &[])
    },
    exporter(&["otlp", "otlp_grpc"], "otelcol.exporter.otlp", OTLP),
    exporter(
        &["otlphttp", "otlp_http"],
        "otelcol.exporter.otlphttp",
        OTLPHTTP,
    ),
    exporter(
        &["prometheus"],
        "otelcol.exporter.prometheus_pull",
        PROMETHEUS_PULL,
    ),
    CollectorComponent {
        companions: Some(prometheus::build_remote_write),
        ..exporter(
            prometheus::EXPORTER_NAMES,
            "otelcol.exporter.prometheus",
            prometheus::EXPORTER,
        )
    },
    exporter(
        &["splunk_hec", "splunkhec"],
        "otelcol.exporter.splunkhec",
        SPLUNK,
    ),
    exporter(&["syslog"], "otelcol.exporter.syslog", SYSLOG),
];

pub(super) const fn exporter(
    names: &'static [&'static str],
    component: &'static str,
    fields: &'static [FieldMapping],
) -> CollectorComponent {
    CollectorComponent {
        names,
        component,
        fields,
        signals: &[],
        companions: None,
    }
}

const DEBUG: &[FieldMapping] = &[
    word("verbosity").default("basic"),
    moved("loglevel", "set `verbosity`"),
    number("sampling_initial").default("2"),
    number("sampling_thereafter").default("1"),
    boolean("use_internal_logger").default("true"),
    texts("output_paths"),
    ignored("sending_queue", "data is printed as it arrives"),
];

const OTLP: &[FieldMapping] = &[
    moved("batcher", "`sending_queue` configures batching"),
    duration("timeout").default("5s"),
    block("sending_queue", QUEUE),
    block("retry_on_failure", RETRY),
    within(
        "client",
        &[also(GRPC_CLIENT), custom("insecure", legacy_insecure)],
    ),
];

/// Before Collector 0.36, `insecure` was not nested in `tls`.
fn legacy_insecure(converter: &mut Converter, exporter: &YamlNode, body: &mut BlockBody) {
    match exporter.get("tls") {
        Some(tls) => converter
            .report
            .error(tls.line, "move `insecure` into `tls`"),
        None => body.block("tls", converter.part(&[boolean("insecure")], exporter)),
    }
}

const OTLPHTTP: &[FieldMapping] = &[
    within(
        "client",
        &[
            also(HTTP_CLIENT),
            custom("endpoint", set_endpoint).absent("none"),
        ],
    ),
    block("sending_queue", QUEUE),
    block("retry_on_failure", RETRY),
    text("encoding").default("proto"),
    text("traces_endpoint"),
    text("metrics_endpoint"),
    text("logs_endpoint"),
    text("profiles_endpoint"),
];

const PROMETHEUS_PULL: &[FieldMapping] = &[
    text("endpoint"),
    text("namespace"),
    map("const_labels"),
    boolean("send_timestamps"),
    duration("metric_expiration").default("5m"),
    boolean("enable_open_metrics"),
    boolean("add_metric_suffixes").default("true"),
    text("translation_strategy"),
    boolean("without_scope_info"),
    prometheus::RESOURCE_LABELS,
    group(
        "resource_to_telemetry_conversion",
        &[
            boolean("enabled").named("resource_to_telemetry_conversion"),
            super::prometheus::SERVICE_ATTRIBUTES,
        ],
    ),
    ignored("sending_queue", "series are updated as requests arrive"),
    also(READ_ONLY_SERVER),
];

const SYSLOG: &[FieldMapping] = &[
    text("endpoint"),
    number("port").default("514"),
    text("network").default("tcp"),
    text("protocol").default("rfc5424"),
    boolean("enable_octet_counting"),
    duration("timeout").default("5s"),
    block("tls", CLIENT_TLS),
    block("sending_queue", QUEUE),
    block("retry_on_failure", RETRY),
];

const SPLUNK: &[FieldMapping] = &[
    within(
        "client",
        &[
            text("endpoint"),
            number("read_buffer_size"),
            number("write_buffer_size"),
            duration("timeout").default("30s").absent("10s"),
            number("max_idle_conns").default("100"),
            number("max_idle_conns_per_host").absent("100"),
            number("max_conns_per_host"),
            duration("idle_conn_timeout").default("90s").absent("10s"),
            boolean("disable_keep_alives"),
            boolean("force_attempt_http2").default("true"),
            map("headers"),
            text("proxy_url"),
            block("tls", CLIENT_TLS),
        ],
    ),
    within(
        "splunk",
        &[
            text("token"),
            boolean("log_data_enabled").default("true"),
            boolean("profiling_data_enabled").default("true"),
            text("source"),
            text("sourcetype"),
            text("index"),
            boolean("disable_compression"),
            number("max_content_length_logs").default("2097152"),
            number("max_content_length_metrics").default("2097152"),
            number("max_content_length_traces").default("2097152"),
            number("max_event_size").default("5242880"),
            text("splunk_app_name"),
            text("splunk_app_version"),
            text("health_path").default("/services/collector/health"),
            boolean("health_check_enabled"),
            boolean("export_raw"),
            boolean("use_multi_metric_format"),
            block(
                "otel_to_hec_fields",
                &[text("severity_text"), text("severity_number")],
            ),
            block("heartbeat", &[duration("interval"), boolean("startup")]),
            block(
                "telemetry",
                &[
                    boolean("enabled"),
                    map("override_metrics_names"),
                    map("extra_attributes"),
                ],
            ),
        ],
    ),
    block("sending_queue", QUEUE),
    block("retry_on_failure", RETRY),
    block("otel_attrs_to_hec_metadata", HEC_METADATA),
    block("hec_metadata_to_otel_attrs", HEC_METADATA).named("otel_attrs_to_hec_metadata"),
    moved("batcher", "`sending_queue` configures batching"),
];

const HEC_METADATA: &[FieldMapping] = &[
    text("source").default("com.splunk.source"),
    text("sourcetype").default("com.splunk.sourcetype"),
    text("index").default("com.splunk.index"),
    text("host").default("host.name"),
];

/// Always writes `endpoint`. The Collector allows omitting it if each signal has its own.
fn set_endpoint(converter: &mut Converter, exporter: &YamlNode, body: &mut BlockBody) {
    let endpoint = exporter.get("endpoint").cloned();
    body.set(
        "endpoint",
        converter.text(&endpoint.unwrap_or(YamlNode::string(exporter.line, ""))),
    );
}

const LOADBALANCING: &[FieldMapping] = &[
    block(
        "protocol",
        &[section(
            "otlp",
            &[
                duration("timeout").default("5s"),
                block("sending_queue", QUEUE).named("queue"),
                block("retry_on_failure", RETRY).named("retry"),
                within("client", GRPC_CLIENT),
            ],
        )],
    ),
    block(
        "resolver",
        &[
            block("static", &[texts("hostnames")]),
            block(
                "dns",
                &[
                    text("hostname"),
                    text("port").default("4317"),
                    duration("interval").default("5s"),
                    duration("timeout").default("1s"),
                ],
            ),
            block(
                "k8s",
                &[
                    text("service"),
                    custom("ports", |converter, resolver, body| {
                        if let Some(ports) = resolver.get("ports") {
                            body.set("ports", converter.any(ports));
                        }
                    }),
                    duration("timeout").default("1m"),
                    boolean("return_hostnames"),
                ],
            )
            .named("kubernetes"),
            unsupported("aws_cloud_map", "use `dns` or `k8s`"),
        ],
    ),
    text("routing_key").default("traceID"),
    texts("routing_attributes"),
    duration("timeout"),
    block("sending_queue", QUEUE),
    block("retry_on_failure", RETRY),
];
