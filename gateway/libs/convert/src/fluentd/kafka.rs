//! Converts the `kafka_group` input and the `kafka2` output.

use super::{
    ComponentList, NextInputs,
    directive::Directive,
    formatters,
    placeholders::ChunkKeys,
    statements::{RecordField, StatementGroup, TAG, member_path},
    strings::{alloy_expression, ottl_literal},
};
use crate::{
    body::{BlockBody, list, quote},
    report::DiagnosticLevel,
};

pub(crate) const TOPIC: &str = "fluent.topic";

/// The OTTL expression for the `topic`, `partition` or `offset` of a consumed message.
pub(crate) fn read_position(name: &str) -> String {
    format!(r#"otelcol.client.metadata["kafka.{name}"][0]"#)
}

/// The expression for a list of brokers or topics. A variable can hold several.
pub(crate) fn split_commas(text: &str) -> String {
    format!(
        r#"string.split(string.replace({}, " ", ""), ",")"#,
        alloy_expression(text)
    )
}

pub(super) fn convert_input(source: &Directive, group: &mut StatementGroup) -> BlockBody {
    source.ignore("get_kafka_client_log connect_timeout socket_timeout retry_* disable_retry_limit max_bytes min_bytes max_wait_time offset_commit_* fetcher_max_queue_size", "it only tunes Fluentd's client");
    build_event(source, group);

    let topics = source.required_text("topics");
    if topics.contains('/') {
        source.reject("topics", "list the topics instead of a regular expression");
    }
    let mut logs = BlockBody::default();
    logs.set("topics", split_commas(topics));
    logs.set("encoding", quote("key_value"));

    let mut body = build_client(source, "kafka");
    body.set(
        "group_id",
        alloy_expression(source.required_text("consumer_group")),
    );
    if source.flag("start_from_beginning", true) {
        body.set("initial_offset", quote("earliest"));
    }
    if let Some(timeout) = source.duration("session_timeout") {
        body.set("session_timeout", timeout);
    }
    body.block("logs", logs);
    body
}

fn build_event(source: &Directive, group: &mut StatementGroup) {
    let mut tag = Vec::from_iter(source.text("add_prefix").map(ottl_literal));
    tag.push(read_position("topic"));
    tag.extend(source.text("add_suffix").map(ottl_literal));
    group.set(TAG, &format!(r#"Concat({}, ".")"#, list(&tag)));

    match source.constant("time_source") {
        None | Some("now") => group.set("time_unix_nano", "observed_time_unix_nano"),
        Some("kafka") => {}
        Some(_) => source.reject("time_source", "expected `now` or `kafka`"),
    }

    let record = group.variable(&[]);
    let message_key = ottl_literal(source.text("message_key").unwrap_or("message"));
    match source.constant("format") {
        None | Some("json") => group.set(&record, r#"ParseJSON(body["value"], parse_ints=true)"#),
        Some("text") => group.set(&record, &format!(r#"{{{message_key}: body["value"]}}"#)),
        Some(_) => source.reject("format", "expected `json` or `text`"),
    }
    group.fail_if(&format!("not IsMap({record})"));
    if let Some(key) = source.text("kafka_message_key") {
        group.push(format!(
            r#"merge_maps({record}, {{{}: body["key"]}}, "upsert")"#,
            ottl_literal(key)
        ));
    }
    group.set("body", &record);
}

pub(super) fn convert(output: &Directive, components: &mut ComponentList) -> NextInputs {
    output.ignore("get_kafka_client_log max_send_retries ack_timeout connect_timeout socket_timeout share_producer", "it only tunes Fluentd's client");
    output.report(DiagnosticLevel::Inexact, "messages have no key, whereas Fluentd takes the key and partition from the fields `message_key`, `partition_key` and `partition` if a record has them; check that none does");
    if output.flag("use_event_time", false) {
        output.report(DiagnosticLevel::Inexact, "a message's timestamp is the time of sending; replace `use_event_time` with `time_key` in `<inject>`");
    }
    let mut group = StatementGroup::default();
    let topic_key = output.constant("topic_key").unwrap_or("topic");
    set_topic(output, topic_key, &mut group);
    formatters::inject_fields(output, &mut group);
    let mut excluded = output.array("exclude_fields");
    excluded.extend(
        output
            .flag("exclude_topic_key", false)
            .then(|| topic_key.to_owned()),
    );
    for accessor in excluded {
        group.push(RecordField::new(output, "exclude_fields", &accessor).deletion());
    }
    let mut line = formatters::format_line(output);
    // The plugin has its own JSON formatter, which adds no line break.
    if line.has_newline
        && output
            .section("format")
            .is_none_or(|it| it.plugin() != "json")
    {
        line.expression = format!(r#"Concat([{}, "\n"], "")"#, line.expression);
    }
    group.set("body", &format!("ToBytes({})", line.expression));

    let label = components.label(output);
    let exporter = components.add("otelcol.exporter.kafka", &label, build_producer(output));
    let next = components.add_grouping(&label, &[TOPIC], &exporter);
    components.add_statements(&label, &[group], next)
}

fn set_topic(output: &Directive, topic_key: &str, group: &mut StatementGroup) {
    let chunk = ChunkKeys::from_output(output, "topic");
    let target = member_path("attributes", TOPIC);
    if !chunk.has("tag")
        && output
            .section("inject")
            .is_some_and(|it| it.text("tag_key").is_some())
    {
        output.report(
            DiagnosticLevel::Inexact,
            "`tag_key` gets the tag, whereas Fluentd writes null; add `tag` to `<buffer KEYS>`",
        );
    }
    let default = output.text("default_topic");
    if let Some(template) = output.text("topic") {
        let topic = chunk.expand("topic", template, group);
        return group.set(&target, &topic);
    }
    group.set(
        &target,
        &default.map_or_else(|| TAG.to_owned(), ottl_literal),
    );
    if chunk.has(topic_key) {
        group.set(
            &target,
            &format!("String({})", member_path("body", topic_key)),
        );
    }
}

fn build_producer(output: &Directive) -> BlockBody {
    let mut body = build_client(output, "fluentd");
    let mut logs = BlockBody::default();
    body.set("topic_from_attribute", quote(TOPIC));
    logs.set("encoding", quote("raw"));
    body.block("logs", logs);
    let mut producer = output.arguments(&[("compression_codec", "compression")]);
    match output.constant("required_acks").unwrap_or("-1") {
        acks @ ("-1" | "0" | "1") => producer.set("required_acks", acks),
        _ => output.reject("required_acks", "expected -1, 0 or 1"),
    }
    body.block("producer", producer);
    body
}

fn build_client(plugin: &Directive, default_id: &str) -> BlockBody {
    let mut body = BlockBody::default();
    let brokers = match plugin.text("brokers").unwrap_or("localhost:9092") {
        array if array.starts_with('[') => list(
            &plugin
                .array("brokers")
                .iter()
                .map(|it| quote(it))
                .collect::<Vec<_>>(),
        ),
        text => split_commas(text),
    };
    body.set("brokers", brokers);
    body.set(
        "client_id",
        alloy_expression(plugin.text("client_id").unwrap_or(default_id)),
    );

    let mut tls = plugin.arguments(&[
        ("ssl_ca_cert", "ca_file"),
        ("ssl_client_cert", "cert_file"),
        ("ssl_client_cert_key", "key_file"),
    ]);
    if plugin.flag("ssl_ca_certs_from_system", false) {
        tls.set("include_system_ca_certs_pool", "true");
    }
    let mut sasl = plugin.arguments(&[("username", "username"), ("password", "password")]);
    if plugin.flag("sasl_over_ssl", true) && !sasl.is_empty() && tls.is_empty() {
        plugin.reject(
            "username",
            "set `ssl_ca_cert`, `ssl_ca_certs_from_system` or `sasl_over_ssl false`",
        );
    }
    body.block("tls", tls);
    if !sasl.is_empty() {
        let mechanism = plugin.constant("scram_mechanism").unwrap_or("PLAIN");
        sasl.set("mechanism", quote(&mechanism.replace("sha", "SCRAM-SHA-")));
        let mut authentication = BlockBody::default();
        authentication.block("sasl", sasl);
        body.block("authentication", authentication);
    }
    body.without_empty_blocks()
}
