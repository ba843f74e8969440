//! Converts the `opentelemetry` input and output.
//!
//! As in Fluent Bit, filters see only the body of a log record. Its other parts pass through to an
//! `opentelemetry` output.

use super::{
    LabelledPlugin, http,
    inputs::build_listener,
    metrics::SignalRouter,
    settings::{base_url, client_tls, is_on, record_field},
};
use crate::{
    body::{BlockBody, list},
    fluentd::{
        ComponentList, NextInputs,
        directive::Directive,
        statements::{StatementGroup, TAG},
        strings::alloy_expression,
    },
    report::DiagnosticLevel,
    wiring::DataModel,
};

/// The attributes that the client sent. They are nested, so that a client cannot set the tag.
const CLIENT_ATTRIBUTES: &str = r#"attributes["fluent.otlp"]"#;

/// Marks a record that is the client's whole body.
const IS_WHOLE_BODY: &str = r#"attributes["fluent.whole_body"]"#;

/// `tag` is the expression for the tag of the log records.
pub(super) fn convert_input(
    input: &LabelledPlugin<'_>,
    tag: &str,
    next: NextInputs,
    router: &mut SignalRouter<'_>,
    components: &mut ComponentList,
) {
    let settings = input.settings;
    settings.ignore("raw_traces http2", "it only tunes Fluent Bit's server");
    settings.report_unread(
        DiagnosticLevel::Inexact,
        "Corten receives logs, metrics and traces with a fixed tag, and responds as the OTLP specification requires",
        |key, _| matches!(key, "profiles_support" | "successful_response_code" | "tag_key"),
    );
    settings.ignore(
        "tag_prefix",
        "Fluent Bit has it only in the `forward` input",
    );

    let mut group = StatementGroup::default();
    let attributes = group.variable(&["attributes"]);
    group.push("keep_keys(attributes, [])");
    group.set(CLIENT_ATTRIBUTES, &attributes);
    group.set(TAG, tag);
    group.set_if(IS_WHOLE_BODY, "true", "IsMap(body)");
    group.set_if(
        "body",
        r#"{"log": body}"#,
        "body != nil and not IsMap(body)",
    );
    group.set_if(
        "time_unix_nano",
        "observed_time_unix_nano",
        "time_unix_nano == 0",
    );

    // The receiver refuses a signal that has no output.
    let mut output = BlockBody::default();
    if !next.is_empty() {
        let name = format!("{}_input", input.label);
        output.set(
            "logs",
            list(&components.add_statements(&name, &[group], next)),
        );
    }
    for signal in ["metrics", "traces"] {
        let receivers = router.route(input, DataModel::Signal(signal));
        if !receivers.is_empty() {
            output.set(signal, list(&receivers));
        }
    }

    let mut body = BlockBody::default();
    body.block("http", build_listener(settings, "endpoint", "4318"));
    body.block("output", output);
    components.add("otelcol.receiver.otlp", &input.label, body);
}

pub(super) fn exporter_name(output: &Directive) -> &'static str {
    if is_on(output, "grpc", false) {
        "otelcol.exporter.otlp"
    } else {
        "otelcol.exporter.otlphttp"
    }
}

pub(super) fn convert_output(
    output: &Directive,
    label: &str,
    group: &mut StatementGroup,
    components: &mut ComponentList,
) -> NextInputs {
    output.ignore("http2 batch_size", "it only tunes Fluent Bit's client");
    output.ignore(
        "add_label profiles_uri uri",
        "it does not apply to logs or traces",
    );
    build_log_record(output, group);

    let url = base_url(output, "80");
    let mut body = BlockBody::default();
    let mut client;
    if is_on(output, "grpc", false) {
        output.ignore("logs_uri metrics_uri traces_uri", "`grpc` is on");
        let address = url.split_once("://").map_or(url.as_str(), |(_, rest)| rest);
        client = http::build_client(output, address, label, components);
        let mut tls = client_tls(output);
        if tls.is_empty() {
            tls.set("insecure", "true");
        }
        client.block("tls", tls);
    } else {
        for signal in ["logs", "metrics", "traces"] {
            if let Some(path) = output.text(&format!("{signal}_uri")) {
                let url = http::build_url(output, path);
                body.set(&format!("{signal}_endpoint"), alloy_expression(&url));
            }
        }
        client = http::build_client(output, &url, label, components);
        client.block("tls", client_tls(output));
    }
    body.block("client", client.without_empty_blocks());
    components.add(exporter_name(output), label, body)
}

fn build_log_record(output: &Directive, group: &mut StatementGroup) {
    let attributes = group.variable(&[CLIENT_ATTRIBUTES]);
    let is_whole_body = group.variable(&[IS_WHOLE_BODY]);
    group.push("keep_keys(attributes, [])");
    group.set_if(
        "observed_time_unix_nano",
        "0",
        &format!("{attributes} == nil"),
    );
    for (key, default, path) in [
        (
            "logs_severity_text_message_key",
            "SeverityText",
            "severity_text",
        ),
        (
            "logs_severity_number_message_key",
            "SeverityNumber",
            "severity_number",
        ),
        ("logs_span_id_message_key", "SpanId", "span_id.string"),
        ("logs_trace_id_message_key", "TraceId", "trace_id.string"),
    ] {
        group.set(
            path,
            &record_field(output, key, output.constant(key).unwrap_or(default)).path(),
        );
    }
    select_body(output, &is_whole_body, group);
    group.push(format!(
        r#"merge_maps(attributes, {attributes}, "upsert") where {attributes} != nil"#
    ));
}

/// The body is the first of the configured fields that exists, or else the whole record.
fn select_body(output: &Directive, is_whole_body: &str, group: &mut StatementGroup) {
    const KEY: &str = "logs_body_key";

    let selected = group.variable(&[]);
    let mut condition = format!("{selected} == nil");
    let mut rules = output.rules(&[KEY]);
    if rules.is_empty() {
        rules = vec![(KEY, "log"), (KEY, "message")];
        // A default key must not discard the other fields of a client's structured body.
        condition += &format!(" and {is_whole_body} == nil");
    }

    for (_, accessor) in rules {
        let field = record_field(output, KEY, accessor);
        let candidate = group.variable(&[]);
        group.set_if(&candidate, &field.path(), &condition);
        group.push(format!("{} where {candidate} != nil", field.deletion()));
        group.set(&selected, &candidate);
    }
    if is_on(output, "logs_body_key_attributes", false) {
        group.set_if("attributes", "body", &format!("{selected} != nil"));
    }
    group.set("body", &selected);
}
