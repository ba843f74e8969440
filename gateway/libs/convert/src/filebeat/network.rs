//! Converts the `tcp`, `udp` and `syslog` inputs.

use serde_json::{Value, json};

use super::{
    metadata::MetadataBlocks,
    operators::json_to_expression,
    outputs::FilebeatOutput,
    processors,
    settings::{check_references, read_flag, setting_at},
};
use crate::{
    body::{BlockBody, list, quote},
    table::{Converter, FieldMapping, also, elsewhere, group, ignored, text},
    yaml::YamlNode,
};

const EVENT: &[FieldMapping] = &[
    elsewhere("type"),
    elsewhere("id"),
    elsewhere("enabled"),
    elsewhere("tags"),
    elsewhere("fields"),
    elsewhere("fields_under_root"),
    elsewhere("processors"),
    elsewhere("index"),
    elsewhere("pipeline"),
    elsewhere("keep_null"),
    ignored("encoding", FILES_ONLY),
    ignored("ignore_older", FILES_ONLY),
    ignored("scan_frequency", FILES_ONLY),
    ignored("close_inactive", FILES_ONLY),
];

const FILES_ONLY: &str = "Filebeat applies it only to files";
const TUNING: &str = "it only tunes Filebeat's server";

const LISTENER: &[FieldMapping] = &[
    text("host").named("listen_address"),
    elsewhere("ssl"),
    elsewhere("framing"),
    elsewhere("line_delimiter"),
    ignored(
        "max_message_size",
        "whole UDP packets and TCP messages of up to 20 MiB are accepted",
    ),
    ignored("max_connections", TUNING),
    ignored("read_buffer", TUNING),
    ignored("timeout", TUNING),
];

const SYSLOG: &[FieldMapping] = &[
    also(EVENT),
    elsewhere("format"),
    elsewhere("timezone"),
    group("protocol", &[elsewhere("tcp"), elsewhere("udp")]),
];

const TLS: &[FieldMapping] = &[
    elsewhere("enabled"),
    text("certificate").named("cert_file"),
    text("key").named("key_file"),
];

/// Returns the arguments of an `otelcol.receiver.syslog`, which listens on either protocol.
pub(super) fn convert(
    converter: &mut Converter,
    root: &YamlNode,
    input: &YamlNode,
    kind: &str,
    output: &mut FilebeatOutput<'_>,
) -> BlockBody {
    check_references(converter, input);
    let mut operators = Vec::new();
    let (protocol, settings, mut listener) = if kind == "syslog" {
        converter.convert(SYSLOG, input);
        operators.push(build_syslog_parser(converter, input));
        let protocol = if setting_at(input, "protocol.tcp").is_some() {
            "tcp"
        } else {
            "udp"
        };
        let settings = setting_at(input, &format!("protocol.{protocol}"))
            .cloned()
            .unwrap_or_else(|| YamlNode::empty(input.line));
        let listener = converter.convert(LISTENER, &settings);
        (protocol, settings, listener)
    } else {
        (
            kind,
            input.clone(),
            converter.convert(&[also(EVENT), also(LISTENER)], input),
        )
    };
    if settings.get("host").is_none() {
        converter
            .report
            .error(input.line, "this input needs `host`");
    }

    for name in [
        "add_attributes",
        "preserve_leading_whitespaces",
        "preserve_trailing_whitespaces",
    ] {
        listener.set(name, "true");
    }
    if protocol == "udp" {
        listener.set("one_log_per_packet", "true");
    } else {
        configure_tcp(converter, &settings, &mut listener);
        operators.insert(0, json!({ "type": "regex_replace", "field": "body", "regex": r"\r?\n$", "replace_with": "" }));
    }

    let mut blocks = MetadataBlocks::default();
    let processors = processors::build_operator(
        converter,
        root,
        input,
        kind,
        output.beat_name(),
        &mut blocks,
    );
    if ["cloud", "docker", "kubernetes"]
        .iter()
        .any(|name| blocks.has(name))
        || processors.to_string().contains("add_host_metadata")
    {
        converter.report.inexact(
            input.line,
            "the events of a network input get no host, cloud or container metadata",
        );
    }
    converter.report.warn(
        input.line,
        "the events of a network input have no `agent.id` or `agent.ephemeral_id`, and whitespace around a UDP message is removed",
    );
    operators.extend([
        json!({ "type": "beats_event", "network": true }),
        processors,
    ]);

    let mut outputs = BlockBody::default();
    outputs.set(
        "logs",
        list(output.connect(converter, input, &mut operators).as_slice()),
    );
    let mut body = BlockBody::default();
    body.set("parse", "false");
    body.set("operators", json_to_expression(&Value::Array(operators)));
    body.block(protocol, listener);
    body.block("output", outputs);
    body
}

fn build_syslog_parser(converter: &mut Converter, input: &YamlNode) -> Value {
    let format = converter.constant(input, "format");
    json!({
        "type": "syslog_parser",
        "protocol": if format == "rfc5424" { "rfc5424" } else { "rfc3164" },
        "strict_protocol": format == "rfc5424",
        "allow_skip_pri_header": true,
        "location": input.get("timezone").and_then(YamlNode::text).unwrap_or("Local"),
    })
}

fn configure_tcp(converter: &mut Converter, settings: &YamlNode, listener: &mut BlockBody) {
    converter.require(
        settings,
        "line_delimiter",
        "\n",
        "end each message with a line break",
    );
    listener.set("max_log_size", quote("20MiB"));

    // Without a pattern, a line that starts with a number could be read as a length.
    if converter.constant(settings, "framing") != "rfc6587" {
        let mut lines = BlockBody::default();
        lines.set("line_end_pattern", quote("\n"));
        listener.block("multiline", lines);
    }
    if let Some(ssl) = settings.get("ssl")
        && read_flag(converter, ssl, "enabled", true)
    {
        listener.block("tls", converter.convert(TLS, ssl));
    }
}
