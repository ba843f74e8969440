//! Converts the `kafka` input and output.

use super::{
    modify::prepend_field,
    outputs::format_date,
    settings::{is_on, split_list},
};
use crate::{
    body::{BlockBody, list, quote},
    fluentd::{
        ComponentList, NextInputs,
        directive::Directive,
        kafka::{TOPIC, read_position, split_commas},
        statements::{StatementGroup, member_path},
        strings::{alloy_expression, ottl_literal},
    },
};

pub(super) fn convert_input(input: &Directive, group: &mut StatementGroup) -> BlockBody {
    input.ignore("poll_ms poll_timeout_ms rdkafka.fetch.* rdkafka.max.poll.interval.ms rdkafka.max.partition.fetch.bytes", "it only tunes Fluent Bit's client");
    input.ignore(
        "enable_auto_commit rdkafka.enable.auto.commit rdkafka.auto.commit.interval.ms",
        "an offset is committed once its record is on disk",
    );
    if input
        .constant("format")
        .is_some_and(|format| format.eq_ignore_ascii_case("json"))
    {
        // Inside an array, `ParseJSON` also accepts a number, a string or null.
        let values = group
            .variable(&[r#"ParseJSON(Concat(["[", body["value"], "]"], ""), parse_ints=true)"#]);
        group.push(format!(
            r#"merge_maps(body, {{"value": {values}[0]}}, "upsert") where Len({values}) == 1"#
        ));
    } else {
        input.require("format", "none");
    }

    let [topic, partition, offset] = ["topic", "partition", "offset"].map(read_position);
    group.set("time_unix_nano", "observed_time_unix_nano");
    group.set("body", &format!(r#"{{"topic": {topic}, "partition": Int({partition}), "offset": Int({offset}), "error": nil, "key": body["key"], "payload": body["value"]}}"#));

    let topics = input.required_text("topics");
    if topics.contains(':') {
        input.reject(
            "topics",
            "remove the partitions, which the consumer group assigns",
        );
    }
    let mut logs = BlockBody::default();
    logs.set("topics", split_commas(topics));
    logs.set("encoding", quote("key_value"));

    let mut body = build_client(input);
    body.set(
        "group_id",
        alloy_expression(
            input
                .text("rdkafka.group.id")
                .or(input.text("group_id"))
                .unwrap_or("fluent-bit"),
        ),
    );
    match input.constant("rdkafka.auto.offset.reset") {
        Some("earliest" | "smallest" | "beginning") => {
            body.set("initial_offset", quote("earliest"))
        }
        None | Some("latest" | "largest" | "end") => {}
        Some(_) => input.reject(
            "rdkafka.auto.offset.reset",
            "expected `earliest` or `latest`",
        ),
    }
    for (key, argument) in [
        ("rdkafka.session.timeout.ms", "session_timeout"),
        ("rdkafka.heartbeat.interval.ms", "heartbeat_interval"),
    ] {
        if let Some(milliseconds) = input.text(key) {
            body.set(argument, alloy_expression(&format!("{milliseconds}ms")));
        }
    }
    body.block("logs", logs);
    body
}

pub(super) fn convert_output(
    output: &Directive,
    label: &str,
    group: &mut StatementGroup,
    components: &mut ComponentList,
) -> NextInputs {
    output.require("format", "json");
    output.ignore(
        "queue_full_retries rdkafka.queue.* rdkafka.request.* rdkafka.acks rdkafka.linger.ms rdkafka.batch.* rdkafka.retries rdkafka.retry.* rdkafka.message.send.max.retries rdkafka.message.timeout.ms",
        "messages are retried until the brokers acknowledge them",
    );

    let mut topics = split_list(output.text("topics").unwrap_or_default());
    if topics.is_empty() {
        topics.push("fluent-bit");
    }
    let selects_topic = select_topic(output, &topics, group);
    prepend_field(
        output.text("timestamp_key").unwrap_or("@timestamp"),
        format_date(output, "timestamp_format", "double"),
        group,
    );
    group.set("body", "ToBytes(RubyJSON(body))");

    let mut logs = BlockBody::default();
    logs.set("topic", alloy_expression(topics[0]));
    logs.set("encoding", quote("raw"));
    let mut producer = output.arguments(&[
        ("rdkafka.compression.codec", "compression"),
        ("rdkafka.compression.type", "compression"),
    ]);
    match output
        .constant("rdkafka.message.max.bytes")
        .map(str::parse::<u32>)
    {
        Some(Ok(bytes)) => producer.set("max_message_bytes", bytes.to_string()),
        Some(Err(_)) => output.reject("rdkafka.message.max.bytes", "expected a number"),
        None => {}
    }

    let mut body = build_client(output);
    if selects_topic {
        body.set("topic_from_attribute", quote(TOPIC));
    }
    body.block("logs", logs);
    body.block("producer", producer);
    let exporter = components.add("otelcol.exporter.kafka", label, body.without_empty_blocks());
    if selects_topic {
        components.add_grouping(label, &[TOPIC], &exporter)
    } else {
        exporter
    }
}

/// Converts `topic_key`, and returns whether it is set. The first topic is the default.
fn select_topic(output: &Directive, topics: &[&str], group: &mut StatementGroup) -> bool {
    let accepts_any = is_on(output, "dynamic_topic", false);
    let Some(key) = output.text("topic_key") else {
        return false;
    };

    let field = member_path("body", key);
    let names: Vec<_> = topics.iter().copied().map(ottl_literal).collect();
    let mut condition = format!("ContainsValue({}, {field})", list(&names));
    if accepts_any {
        // Fluent Bit takes a prefix of the default topic for that topic.
        condition += &format!(
            r#" or IsMatch({field}, "^[^,]{{1,249}}$") and not HasPrefix({}, {field})"#,
            names[0]
        );
    }

    let target = member_path("attributes", TOPIC);
    group.set(&target, &names[0]);
    group.set_if(
        &target,
        &field,
        &format!("IsString({field}) and ({condition})"),
    );
    true
}

fn build_client(plugin: &Directive) -> BlockBody {
    plugin.ignore("rdkafka.log* rdkafka.debug rdkafka.socket.* rdkafka.metadata.max.age.ms rdkafka.api.version.*", "it only tunes Fluent Bit's client");
    let mut body = BlockBody::default();
    body.set("brokers", split_commas(plugin.required_text("brokers")));
    body.set(
        "client_id",
        alloy_expression(
            plugin
                .text("rdkafka.client.id")
                .or(plugin.text("client_id"))
                .unwrap_or("fluent-bit"),
        ),
    );

    let protocol = plugin
        .constant("rdkafka.security.protocol")
        .unwrap_or("plaintext")
        .to_lowercase();
    match protocol.trim_start_matches("sasl_") {
        "ssl" => body.block("tls", build_tls(plugin)),
        "plaintext" => plugin.ignore(
            "rdkafka.ssl.* rdkafka.enable.ssl.*",
            "the security protocol has no TLS",
        ),
        _ => plugin.reject(
            "rdkafka.security.protocol",
            "expected `plaintext`, `ssl`, `sasl_plaintext` or `sasl_ssl`",
        ),
    }
    if protocol.starts_with("sasl_") {
        body.block("authentication", build_authentication(plugin));
    } else {
        plugin.ignore("rdkafka.sasl.*", "the security protocol has no SASL");
    }
    body
}

fn build_tls(plugin: &Directive) -> BlockBody {
    plugin.require("rdkafka.ssl.endpoint.identification.algorithm", "https");
    let mut tls = plugin.arguments(&[
        ("rdkafka.ssl.ca.location", "ca_file"),
        ("rdkafka.ssl.certificate.location", "cert_file"),
        ("rdkafka.ssl.key.location", "key_file"),
    ]);
    let verifies = is_on(plugin, "rdkafka.enable.ssl.certificate.verification", true);
    tls.set("insecure_skip_verify", (!verifies).to_string());
    tls
}

fn build_authentication(plugin: &Directive) -> BlockBody {
    let mut sasl = BlockBody::default();
    match plugin
        .rules(&["rdkafka.sasl.mechanism", "rdkafka.sasl.mechanisms"])
        .pop()
    {
        None | Some((_, "GSSAPI" | "OAUTHBEARER")) => plugin.reject(
            "rdkafka.sasl.mechanism",
            "expected `PLAIN`, `SCRAM-SHA-256` or `SCRAM-SHA-512`",
        ),
        Some((_, mechanism)) => sasl.set("mechanism", alloy_expression(mechanism)),
    }
    for name in ["username", "password"] {
        sasl.set(
            name,
            alloy_expression(plugin.required_text(&format!("rdkafka.sasl.{name}"))),
        );
    }

    let mut authentication = BlockBody::default();
    authentication.block("sasl", sasl);
    authentication
}
