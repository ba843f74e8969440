//! Converts the Kafka receiver and exporter, which share most settings.

use super::transport::{CLIENT_TLS, QUEUE, RETRY};
use crate::table::{
    FieldMapping, also, block, blocks, boolean, custom, duration, ignored, moved, number, section,
    text, texts, unsupported,
};

pub(super) const RECEIVER: &[FieldMapping] = &[
    custom("brokers", |converter, receiver, body| {
        match receiver.get("brokers") {
            Some(_) => body.append(converter.part(&[texts("brokers")], receiver)),
            None => body.set("brokers", r#"["localhost:9092"]"#),
        }
    })
    .absent("localhost:9092"),
    also(CLIENT),
    duration("session_timeout").default("10s"),
    duration("heartbeat_interval").default("3s"),
    text("group_id").default("otel-collector"),
    text("initial_offset").default("latest"),
    number("min_fetch_size").default("1"),
    number("max_fetch_size").default("1048576"),
    number("max_partition_fetch_size").default("1048576"),
    duration("max_fetch_wait").default("250ms"),
    ignored("default_fetch_size", "`max_partition_fetch_size` applies"),
    moved(
        "telemetry",
        "use `prometheus.exporter.kafka` to monitor the lag",
    ),
    text("rack_id"),
    boolean("use_leader_epoch").default("true"),
    custom("group_rebalance_strategy", |converter, receiver, body| {
        // The Collector's default differs from the component's.
        const STRATEGY: &[FieldMapping] =
            &[text("group_rebalance_strategy").absent("cooperative-sticky")];
        if receiver.get("group_rebalance_strategies").is_none() {
            body.append(converter.part(STRATEGY, receiver));
        }
    })
    .absent("cooperative-sticky"),
    texts("group_rebalance_strategies"),
    text("group_instance_id"),
    block("logs", TOPICS),
    block("metrics", TOPICS),
    block("traces", TOPICS),
    unsupported("topic", "use `topics` under `logs`, `metrics` or `traces`"),
    text("encoding"),
    block(
        "autocommit",
        &[
            boolean("enable").default("true"),
            duration("interval").default("1s"),
        ],
    ),
    block(
        "message_marking",
        &[
            boolean("after").named("after_execution"),
            boolean("on_error").named("include_unsuccessful"),
            ignored("on_permanent_error", "invalid records are always skipped"),
        ],
    ),
    block(
        "header_extraction",
        &[boolean("extract_headers"), texts("headers")],
    ),
    block(
        "error_backoff",
        &[
            boolean("enabled"),
            duration("initial_interval"),
            number("randomization_factor"),
            number("multiplier"),
            duration("max_interval"),
            duration("max_elapsed_time"),
        ],
    ),
];

const TOPICS: &[FieldMapping] = &[
    text("topic"),
    texts("topics"),
    text("encoding"),
    texts("exclude_topics"),
    custom("exclude_topic", |converter, topics, body| {
        if let Some(pattern) = topics.get("exclude_topic") {
            body.set("exclude_topics", format!("[{}]", converter.text(pattern)));
        }
    }),
];

pub(super) const EXPORTER: &[FieldMapping] = &[
    texts("brokers"),
    also(CLIENT),
    ignored("rack_id", "it applies only to consumers"),
    ignored("use_leader_epoch", "it applies only to consumers"),
    blocks("record_headers", &[text("name"), text("value")]).named("record_header"),
    text("topic_from_attribute"),
    boolean("partition_traces_by_id"),
    boolean("partition_metrics_by_resource_attributes"),
    boolean("partition_logs_by_resource_attributes"),
    boolean("partition_logs_by_trace_id"),
    texts("include_metadata_keys"),
    duration("timeout").default("5s"),
    text("topic"),
    text("encoding"),
    block("logs", TOPIC),
    block("metrics", TOPIC),
    block("traces", TOPIC),
    block("sending_queue", QUEUE),
    block("retry_on_failure", RETRY),
    block(
        "producer",
        &[
            number("max_message_bytes").default("1000000"),
            number("max_broker_write_bytes"),
            text("compression").default("none"),
            block("compression_params", &[number("level")]),
            custom("required_acks", |converter, producer, body| {
                const ACKS: &[FieldMapping] = &[number("required_acks").default("-1")];
                if producer.text_of("required_acks") != "all" {
                    body.append(converter.part(ACKS, producer));
                }
            }),
            number("flush_max_messages").default("10000"),
            boolean("allow_auto_topic_creation").default("true"),
            duration("linger").default("10ms"),
        ],
    ),
    block(
        "record_partitioner",
        &[
            block("sticky_key", &[text("hasher")]),
            custom("round_robin", |_, _, body| body.set("round_robin", "true")),
            custom("least_backup", |_, _, body| {
                body.set("least_backup", "true")
            }),
        ],
    ),
];

const TOPIC: &[FieldMapping] = &[
    text("topic"),
    text("topic_from_metadata_key"),
    text("encoding"),
    text("message_key_from_metadata_key"),
];

const CLIENT: &[FieldMapping] = &[
    text("protocol_version").required().absent("2.1.0"),
    boolean("resolve_canonical_bootstrap_servers_only"),
    text("client_id").default("otel-collector"),
    duration("conn_idle_timeout").default("9m"),
    also(SECURITY),
    block(
        "metadata",
        &[
            boolean("full").default("true"),
            duration("refresh_interval").default("10m"),
            block(
                "retry",
                &[
                    number("max").named("max_retries").default("3"),
                    duration("backoff").default("250ms"),
                ],
            ),
        ],
    ),
];

pub(super) const SECURITY: &[FieldMapping] = &[
    block("tls", CLIENT_TLS),
    block(
        "auth",
        &[
            block("plain_text", &[text("username"), text("password")]).named("plaintext"),
            block(
                "sasl",
                &[
                    text("username").required(),
                    text("password").required(),
                    text("mechanism"),
                    number("version"),
                    block("aws_msk", &[text("region")]),
                ],
            ),
            section("tls", CLIENT_TLS),
            block(
                "kerberos",
                &[
                    text("service_name"),
                    text("realm"),
                    boolean("use_keytab"),
                    text("username"),
                    text("password"),
                    text("config_file"),
                    text("keytab_file"),
                    boolean("disable_fast_negotiation"),
                ],
            ),
        ],
    )
    .named("authentication"),
];
