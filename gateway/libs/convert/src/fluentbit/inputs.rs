//! Converts the `[INPUT]` sections that produce logs.

use super::settings::{is_on, plugin_name, reject_plugin, split_list};
use super::{
    LabelledPlugin, kafka, kubernetes, kubernetes_events, metrics::SignalRouter, otlp, parsers,
    tags, tail,
};
use crate::{
    body::{BlockBody, quote},
    fluentd::{
        ComponentList, NextInputs,
        directive::Directive,
        statements::{StatementGroup, TAG, concat_strings, member_path},
        strings::{alloy_expression, host_and_port, ottl_literal},
    },
    report::DiagnosticLevel,
};

pub(super) fn convert(
    root: &Directive,
    plugin: &LabelledPlugin<'_>,
    next: NextInputs,
    router: &mut SignalRouter<'_>,
    components: &mut ComponentList,
) {
    let (input, label) = (plugin.settings, plugin.label.as_str());
    let name = plugin_name(input);
    let mut group = StatementGroup::default();
    let tag = ottl_literal(&tags::input_tag(plugin, "logs"));
    match name.as_str() {
        "opentelemetry" => return otlp::convert_input(plugin, &tag, next, router, components),
        "tail" if split_list(input.text("path").unwrap_or_default()).is_empty() => {
            let message = "the `tail` input is ignored: it has no `path`";
            return input.skip(DiagnosticLevel::Inexact, message);
        }
        "forward" if input.text("tag").is_none() => {}
        "http" => {
            group.push(format!(r#"replace_pattern({TAG}, "[^A-Za-z0-9_.]", "_")"#));
            group.set_if(TAG, &tag, &format!(r#"{TAG} == nil or {TAG} == """#));
            if let Some(key) = input.constant("tag_key") {
                let field = super::settings::record_field(input, "tag_key", key).path();
                group.set_if(TAG, &field, &format!("IsString({field})"));
            }
        }
        _ => group.set(TAG, &tag),
    }
    group.set_if(
        "time_unix_nano",
        "observed_time_unix_nano",
        "time_unix_nano == 0",
    );

    let (component, body) = match name.as_str() {
        "tail" => (
            "otelcol.receiver.filelog",
            tail::convert(root, input, &mut group),
        ),
        "forward" => (
            "otelcol.receiver.fluentforward",
            convert_forward(input, &mut group),
        ),
        "http" => {
            input.report(DiagnosticLevel::Warning, "the response is 200, and a slash inside the path becomes a dot in the tag instead of an underscore");
            input.ignore("successful_response_code", "the response is 200");
            (
                "otelcol.receiver.fluenthttp",
                build_listener(input, "endpoint", "9880"),
            )
        }
        "kafka" => (
            "otelcol.receiver.kafka",
            kafka::convert_input(input, &mut group),
        ),
        "kubernetes_events" => (
            "loki.source.kubernetes_events",
            kubernetes_events::convert(input, &mut group),
        ),
        "syslog" => (
            "otelcol.receiver.syslog",
            convert_syslog(root, input, &mut group),
        ),
        "systemd" => ("loki.source.journal", convert_systemd(input, &mut group)),
        "tcp" => ("otelcol.receiver.tcplog", convert_tcp(input, &mut group)),
        "dummy" => {
            return reject_plugin(
                input,
                "Corten generates no test records; remove it, and check the pipeline with `corten test`",
            );
        }
        "cpu" | "mem" | "disk" | "netif" => {
            return reject_plugin(input, "add a `prometheus.exporter.unix` and scrape it");
        }
        _ => return reject_plugin(input, "keep it in a Fluent Bit that forwards to Corten"),
    };
    let mut keys = vec!["fluent.tag", "fluent.drop", "fluent.unparsed"];
    if kubernetes::needs_path(root, plugin) {
        keys.push("log.file.path");
    }
    let keys: Vec<_> = keys.into_iter().map(quote).collect();
    group.push(format!("keep_keys(attributes, [{}])", keys.join(", ")));

    let next = components.add_statements(&format!("{label}_input"), &[group], next);
    if component.starts_with("loki.") {
        add_line_source(component, label, body, &next, components);
        return;
    }
    if name == "tail"
        && let Some(stages) = tail::queued_line_stages(root, input)
    {
        add_line_source("loki.process", label, stages, &next, components);
    }
    components.add_before(component, label, body, &next);
}

/// Adds a component that emits Loki entries, and their conversion to log records.
fn add_line_source(
    component: &str,
    label: &str,
    mut body: BlockBody,
    next: &[String],
    components: &mut ComponentList,
) {
    components.add_before("otelcol.receiver.loki", label, BlockBody::default(), next);
    body.set(
        "forward_to",
        format!("[otelcol.receiver.loki.{label}.receiver]"),
    );
    components.add(component, label, body);
}

pub(super) fn build_listener(input: &Directive, argument: &str, default_port: &str) -> BlockBody {
    let host = input
        .text("listen")
        .or(input.text("host"))
        .unwrap_or("0.0.0.0");
    let mut body = BlockBody::default();
    body.set(
        argument,
        host_and_port(host, input.text("port").unwrap_or(default_port)),
    );
    if is_on(input, "tls", false) {
        input.require("tls.verify", "off");
        body.block(
            "tls",
            input.arguments(&[("tls.crt_file", "cert_file"), ("tls.key_file", "key_file")]),
        );
    }
    input.ignore(
        "chunk_size receive_buffer_size",
        "it only tunes Fluent Bit's server",
    );
    body
}

fn convert_forward(input: &Directive, group: &mut StatementGroup) -> BlockBody {
    input.ignore(
        "tag_from_uri tag_key raw_traces profiles_support successful_response_code http2",
        "Fluent Bit has it only in HTTP inputs",
    );
    if let Some(prefix) = input.text("tag_prefix") {
        group.set(
            TAG,
            &concat_strings(vec![ottl_literal(prefix), TAG.to_owned()]),
        );
    }
    let mut body = build_listener(input, "endpoint", "24224");
    body.set("record_as_body", "true");
    body
}

fn convert_tcp(input: &Directive, group: &mut StatementGroup) -> BlockBody {
    input.require("separator", r"\n");
    if input
        .constant("format")
        .is_some_and(|format| format.eq_ignore_ascii_case("none"))
    {
        group.set("body", r#"{"log": body}"#);
    } else {
        input.require("format", "json");
        input.report(
            DiagnosticLevel::Inexact,
            "each JSON value must be on a line of its own",
        );
        group.set("body", "ParseJSON(body, parse_ints=true)");
        group.set_if("body", r#"{"msg": body}"#, "IsList(body)");
        group.fail_if("not IsMap(body)");
    }

    let mut body = build_listener(input, "listen_address", "5170");
    body.set("preserve_leading_whitespaces", "true");
    body.set("preserve_trailing_whitespaces", "true");
    body
}

fn convert_syslog(root: &Directive, input: &Directive, group: &mut StatementGroup) -> BlockBody {
    input.ignore("format", "the framing is detected automatically");
    input.ignore("unix_perm", "it applies only to Unix sockets");
    let record = parsers::add_parse_statements(root, input, "body", group);
    group.fail_if(&format!("{record} == nil"));
    if let Some(key) = input.text("raw_message_key") {
        group.set(&member_path(&record, key), "body");
    }
    group.set("body", &record);

    let mut body = BlockBody::default();
    body.set("parse", "false");
    match input.required("mode").to_lowercase().as_str() {
        mode @ ("tcp" | "udp") => body.block(mode, build_listener(input, "listen_address", "5140")),
        _ => input.reject("mode", "Unix sockets are not supported; use `udp` or `tcp`"),
    }
    body
}

fn convert_systemd(input: &Directive, group: &mut StatementGroup) -> BlockBody {
    input.ignore(
        "db* max_entries max_fields",
        "the cursor is stored in the WAL, and is not imported",
    );
    let matches: Vec<_> = input
        .rules(&["systemd_filter"])
        .into_iter()
        .map(|(_, rule)| rule)
        .collect();
    let operator = input.constant("systemd_filter_type").unwrap_or("or");
    let matches = if operator.eq_ignore_ascii_case("or") {
        crate::events::any_journal_match(&matches)
    } else {
        matches.join(" ")
    };

    group.set("body", "ParseJSON(body)");
    if let Some((prefix, suffix)) = input.text("tag").and_then(|tag| tag.split_once('*')) {
        let unit = group.variable(&[r#""unknown""#, r#"body["_SYSTEMD_UNIT"]"#]);
        group.set(
            TAG,
            &concat_strings(vec![ottl_literal(prefix), unit, ottl_literal(suffix)]),
        );
    }
    for (setting, key) in [
        ("strip_underscores", r#"TrimPrefix(key, "_")"#),
        ("lowercase", "ToLowerCase(key)"),
    ] {
        if is_on(input, setting, false) {
            group.set("body", &format!("MapKeys(body, (key, value) => {key})"));
        }
    }

    let mut body = input.arguments(&[("path", "path")]);
    body.set("format_as_json", "true");
    body.set("matches", alloy_expression(&matches));
    if is_on(input, "read_from_tail", false) {
        input.report(
            DiagnosticLevel::Inexact,
            "the first start reads the last 7 hours of the journal; see `max_age`",
        );
    } else {
        body.set("max_age", quote("0s"));
    }
    body
}
