//! Converts Collector receivers.

mod cloudwatch;
mod hostmetrics;
mod kubernetes;
mod lines;
mod pubsub;
mod scraping;

use super::{
    CollectorComponent, SIGNALS, kafka, profiles, prometheus,
    transport::{DIALER, GRPC_SERVER, HTTP_SERVER, HTTP_SETTINGS},
};
use crate::{
    body::{BlockBody, quote},
    prometheus::otlp_output,
    table::{
        Converter, FieldMapping, also, any, block, blocks, boolean, bytes, custom, duration,
        elsewhere, group, ignored, moved, number, section, text, unsupported,
    },
    yaml::YamlNode,
};

pub(super) const ALL: &[CollectorComponent] = &[
    receiver(
        &["awscloudwatch", "aws_cloudwatch"],
        "otelcol.receiver.awscloudwatch",
        cloudwatch::CLOUDWATCH,
        LOGS,
    ),
    receiver(
        &["awsecscontainermetrics", "aws_ecs_container_metrics"],
        "otelcol.receiver.awsecscontainermetrics",
        &[duration("collection_interval").default("20s")],
        METRICS,
    ),
    super::stores::S3_RECEIVER,
    receiver(&["datadog"], "otelcol.receiver.datadog", DATADOG, SIGNALS),
    receiver(
        &["filelog", "file_log"],
        "otelcol.receiver.filelog",
        lines::FILELOG,
        LOGS,
    ),
    receiver(
        &["fluentforward", "fluent_forward"],
        "otelcol.receiver.fluentforward",
        &[text("endpoint")],
        LOGS,
    ),
    receiver(
        &["googlecloudpubsub"],
        "otelcol.receiver.googlecloudpubsub",
        pubsub::FIELDS,
        SIGNALS,
    ),
    receiver(
        &["influxdb"],
        "otelcol.receiver.influxdb",
        INFLUXDB,
        METRICS,
    ),
    receiver(&["jaeger"], "otelcol.receiver.jaeger", JAEGER, TRACES),
    receiver(
        &["kafka"],
        "otelcol.receiver.kafka",
        kafka::RECEIVER,
        SIGNALS,
    ),
    receiver(&["loki"], "otelcol.receiver.loki_push", LOKI, LOGS),
    receiver(
        &["prometheusremotewrite", "prometheus_remote_write"],
        "otelcol.receiver.prometheus_remote_write",
        &[
            text("endpoint").default("localhost:9090"),
            also(HTTP_SERVER),
        ],
        METRICS,
    ),
    receiver(&["otlp"], "otelcol.receiver.otlp", OTLP, SIGNALS),
    CollectorComponent {
        companions: Some(prometheus::build_scrape_jobs),
        ..receiver(
            &["prometheus"],
            "otelcol.receiver.prometheus",
            &[
                otlp_output::EXTERNAL_LABELS,
                elsewhere("target_allocator"),
                also(otlp_output::FIELDS),
                moved(
                    "api_server",
                    "the web UI shows the targets and the configuration",
                ),
                ignored(
                    "discovery_reload_on_startup",
                    "targets are always discovered at startup",
                ),
                elsewhere("initial_scrape_offset"),
                elsewhere("scrape_on_shutdown"),
                unsupported("use_start_time_metric", "add a `metricstarttime` processor"),
            ],
            METRICS,
        )
    },
    receiver(
        &["splunk_hec", "splunkhec"],
        "otelcol.receiver.splunkhec",
        SPLUNK,
        &["metrics", "logs"],
    ),
    receiver(
        &["journald"],
        "otelcol.receiver.journald",
        lines::JOURNALD,
        LOGS,
    ),
    receiver(&["statsd"], "otelcol.receiver.statsd", STATSD, METRICS),
    receiver(&["syslog"], "otelcol.receiver.syslog", lines::SYSLOG, LOGS),
    receiver(
        &["tcplog", "tcp_log"],
        "otelcol.receiver.tcplog",
        lines::TCPLOG,
        LOGS,
    ),
    receiver(
        &["faro"],
        "otelcol.receiver.faro",
        &[text("endpoint"), also(HTTP_SERVER)],
        &["logs", "traces"],
    ),
    receiver(&["zipkin"], "otelcol.receiver.zipkin", ZIPKIN, TRACES),
    receiver(
        &["docker_stats"],
        "otelcol.receiver.docker_stats",
        scraping::DOCKER_STATS,
        METRICS,
    ),
    receiver(
        &["hostmetrics", "host_metrics"],
        "otelcol.receiver.hostmetrics",
        hostmetrics::FIELDS,
        METRICS,
    ),
    receiver(
        &["httpcheck", "http_check"],
        "otelcol.receiver.httpcheck",
        scraping::HTTPCHECK,
        METRICS,
    ),
    CollectorComponent {
        companions: Some(kubernetes::leader_election),
        ..receiver(
            &["k8s_cluster"],
            "otelcol.receiver.k8s_cluster",
            kubernetes::CLUSTER,
            METRICS,
        )
    },
    CollectorComponent {
        companions: Some(kubernetes::leader_election),
        ..receiver(
            &["k8sobjects", "k8s_objects"],
            "otelcol.receiver.k8sobjects",
            kubernetes::OBJECTS,
            LOGS,
        )
    },
    receiver(
        &["kubeletstats", "kubelet_stats"],
        "otelcol.receiver.kubeletstats",
        kubernetes::KUBELET,
        METRICS,
    ),
    receiver(
        &["nginx"],
        "otelcol.receiver.nginx",
        scraping::NGINX,
        METRICS,
    ),
    receiver(
        &["postgresql"],
        "otelcol.receiver.postgresql",
        scraping::POSTGRESQL,
        METRICS,
    ),
    receiver(
        &["redis"],
        "otelcol.receiver.redis",
        scraping::REDIS,
        METRICS,
    ),
    CollectorComponent {
        companions: Some(kubernetes::leader_election),
        ..receiver(
            &["k8s_events"],
            "otelcol.receiver.k8s_events",
            kubernetes::EVENTS,
            LOGS,
        )
    },
    receiver(
        &["kafkametrics", "kafka_metrics"],
        "otelcol.receiver.kafkametrics",
        scraping::KAFKA,
        METRICS,
    ),
    receiver(
        &["profiling"],
        "otelcol.receiver.profiling",
        profiles::RECEIVER,
        &[profiles::SIGNAL],
    ),
    CollectorComponent {
        companions: Some(kubernetes::inline_observer),
        ..receiver(
            &["receiver_creator"],
            "otelcol.receiver.receiver_creator",
            kubernetes::CREATOR,
            &["metrics", "logs"],
        )
    },
];

const LOGS: &[&str] = &["logs"];
const METRICS: &[&str] = &["metrics"];
const TRACES: &[&str] = &["traces"];

const fn receiver(
    names: &'static [&'static str],
    component: &'static str,
    fields: &'static [FieldMapping],
    signals: &'static [&'static str],
) -> CollectorComponent {
    CollectorComponent {
        names,
        component,
        fields,
        signals,
        companions: None,
    }
}

const OTLP: &[FieldMapping] = &[group(
    "protocols",
    &[
        section(
            "grpc",
            &[
                text("endpoint")
                    .default("0.0.0.0:4317")
                    .absent("localhost:4317"),
                also(GRPC_SERVER),
            ],
        ),
        section(
            "http",
            &[
                text("endpoint")
                    .default("0.0.0.0:4318")
                    .absent("localhost:4318"),
                text("traces_url_path").default("/v1/traces"),
                text("metrics_url_path").default("/v1/metrics"),
                text("logs_url_path").default("/v1/logs"),
                text("profiles_url_path").default("/v1development/profiles"),
                also(HTTP_SERVER),
            ],
        ),
    ],
)];

const LOKI: &[FieldMapping] = &[
    boolean("use_incoming_timestamp"),
    group(
        "protocols",
        &[
            section(
                "grpc",
                &[
                    text("endpoint").default("localhost:3600"),
                    also(GRPC_SERVER),
                ],
            ),
            section(
                "http",
                &[
                    text("endpoint").default("localhost:3500"),
                    also(HTTP_SERVER),
                ],
            ),
        ],
    ),
];

const JAEGER: &[FieldMapping] = &[block(
    "protocols",
    &[
        section(
            "grpc",
            &[
                text("endpoint")
                    .default("0.0.0.0:14250")
                    .absent("localhost:14250"),
                also(GRPC_SERVER),
            ],
        ),
        section(
            "thrift_http",
            &[
                text("endpoint")
                    .default("0.0.0.0:14268")
                    .absent("localhost:14268"),
                also(HTTP_SERVER),
            ],
        ),
        section(
            "thrift_binary",
            &[
                text("endpoint")
                    .default("0.0.0.0:6832")
                    .absent("localhost:6832"),
                also(DATAGRAMS),
            ],
        ),
        section(
            "thrift_compact",
            &[
                text("endpoint")
                    .default("0.0.0.0:6831")
                    .absent("localhost:6831"),
                also(DATAGRAMS),
            ],
        ),
    ],
)];

const DATAGRAMS: &[FieldMapping] = &[
    number("queue_size").default("1000"),
    bytes("max_packet_size").default("65KiB").absent("65000B"),
    number("workers").default("10"),
    bytes("socket_buffer_size"),
];

const STATSD: &[FieldMapping] = &[
    text("endpoint").default("localhost:8125"),
    text("transport").default("udp"),
    DIALER,
    duration("aggregation_interval").default("1m"),
    text("counter_type").default("int"),
    boolean("enable_ip_only_aggregation"),
    boolean("enable_metric_type"),
    boolean("enable_simple_tags"),
    boolean("ignore_host"),
    boolean("is_monotonic_counter"),
    text("scope_name"),
    text("scope_version"),
    blocks(
        "timer_histogram_mapping",
        &[
            text("statsd_type"),
            text("observer_type"),
            group("summary", &[any("percentiles")]),
            group(
                "histogram",
                &[
                    number("max_size"),
                    blocks(
                        "explicit_buckets",
                        &[text("matcher_pattern"), any("buckets")],
                    ),
                ],
            ),
        ],
    ),
    custom("socket_permissions", convert_socket_mode),
    custom("socket_buffer_size", |converter, receiver, body| {
        if receiver.text_of("transport") == "unixgram" {
            body.append(converter.part(&[number("socket_buffer_size")], receiver));
        }
    }),
];

/// The Collector reads the mode as a number, which is octal only with a prefix.
fn convert_socket_mode(converter: &mut Converter, receiver: &YamlNode, body: &mut BlockBody) {
    if receiver.text_of("transport") != "unixgram" {
        return;
    }
    let mode = converter.constant(receiver, "socket_permissions");
    let octal = match mode.parse::<u32>() {
        Ok(decimal) if !mode.starts_with('0') => format!("0{decimal:o}"),
        _ => mode.replace("0o", "0"),
    };
    if octal != "0622" {
        body.set("socket_permissions", quote(&octal));
    }
}

const ZIPKIN: &[FieldMapping] = &[
    text("endpoint")
        .default("0.0.0.0:9411")
        .absent("localhost:9411"),
    boolean("parse_string_tags"),
    boolean("current_attribute_names"),
    also(HTTP_SERVER),
];

const DATADOG: &[FieldMapping] = &[
    text("endpoint").default("localhost:8126"),
    number("trace_id_cache_size").absent("100"),
    group("logs", &[boolean("decode_json_message").default("true")]),
    block(
        "intake",
        &[
            text("behavior").required(),
            block(
                "proxy",
                &[block(
                    "api",
                    &[
                        text("key").required(),
                        text("site").default("datadoghq.com"),
                        boolean("fail_on_invalid_key"),
                    ],
                )],
            ),
        ],
    ),
    ignored(
        "idle_series_timeout",
        "the receiver keeps no per-series state",
    ),
    ignored(
        "idle_series_cleanup_interval",
        "the receiver keeps no per-series state",
    ),
    also(HTTP_SERVER),
];

const INFLUXDB: &[FieldMapping] = &[
    text("endpoint").default("localhost:8086"),
    also(HTTP_SERVER),
];

const SPLUNK: &[FieldMapping] = &[
    text("endpoint").default("localhost:8088"),
    also(HTTP_SETTINGS),
    duration("idle_timeout").default("1m").absent("0s"),
    duration("read_header_timeout").default("1m").absent("20s"),
    duration("write_timeout").default("30s").absent("20s"),
    text("raw_path").default("/services/collector/raw"),
    text("health_path").default("/services/collector/health"),
    text("splitting").default("line"),
    boolean("access_token_passthrough"),
    block(
        "hec_metadata_to_otel_attrs",
        &[
            text("source").default("com.splunk.source"),
            text("sourcetype").default("com.splunk.sourcetype"),
            text("index").default("com.splunk.index"),
            text("host").default("host.name"),
        ],
    ),
];
