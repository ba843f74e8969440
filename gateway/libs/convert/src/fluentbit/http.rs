//! Converts the `http` and `opentelemetry` outputs.

use super::{
    modify::prepend_field,
    outputs::format_date,
    settings::{base_url, client_tls, is_on, record_field, split_words},
};
use crate::{
    body::{BlockBody, quote},
    fluentd::{
        ComponentList, NextInputs, directive::Directive, http_output::add_basic_auth,
        statements::StatementGroup, strings::alloy_expression,
    },
    table::sorted_object,
};

pub(super) fn convert_json(
    output: &Directive,
    label: &str,
    group: &mut StatementGroup,
    components: &mut ComponentList,
) -> NextInputs {
    output.require("http_method", "post");
    // The default format depends on the version of Fluent Bit.
    let (framing, default_type) = match output.required("format").to_lowercase().as_str() {
        "json_lines" => ("lines", "application/x-ndjson"),
        "json_stream" => ("stream", "application/json"),
        other => {
            if other != "json" {
                output.reject("format", "expected `json`, `json_lines` or `json_stream`");
            }
            ("array", "application/json")
        }
    };
    let content_type = list_headers(output)
        .find(|[name, _]| name.eq_ignore_ascii_case("content-type"))
        .map_or(default_type, |[_, value]| value);

    let date = format_date(output, "json_date_format", "double");
    let date_key = output.text("json_date_key").unwrap_or("date");
    if crate::scalar::parse_boolean(date_key) != Some(false) {
        prepend_field(date_key, date, group);
    }
    group.set("body", "RubyJSON(body)");

    let mut body = BlockBody::default();
    body.set("framing", quote(framing));
    body.set("content_type", alloy_expression(content_type));
    let url = build_url(output, output.text("uri").unwrap_or("/"));
    body.block("client", build_client(output, &url, label, components));
    components.add("otelcol.exporter.httplog", label, body)
}

pub(super) fn convert_otlp(
    output: &Directive,
    label: &str,
    group: &mut StatementGroup,
    components: &mut ComponentList,
) -> NextInputs {
    output.require("grpc", "off");
    output.ignore("http2 batch_size", "it only tunes Fluent Bit's client");
    output.ignore(
        "add_label metrics_uri traces_uri profiles_uri",
        "it does not apply to logs",
    );

    group.push("keep_keys(attributes, [])");
    group.set("observed_time_unix_nano", "0");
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
    select_body(output, group);

    let mut body = BlockBody::default();
    body.set(
        "logs_endpoint",
        alloy_expression(&build_url(
            output,
            output.text("logs_uri").unwrap_or("/v1/logs"),
        )),
    );
    body.block(
        "client",
        build_client(output, &base_url(output, "80"), label, components),
    );
    components.add("otelcol.exporter.otlphttp", label, body)
}

/// The body is the first of the configured fields that exists, or else the whole record.
fn select_body(output: &Directive, group: &mut StatementGroup) {
    const KEY: &str = "logs_body_key";

    let mut rules = output.rules(&[KEY]);
    if rules.is_empty() {
        rules = vec![(KEY, "log"), (KEY, "message")];
    }

    let selected = group.variable(&[]);
    for (_, accessor) in rules {
        let field = record_field(output, KEY, accessor);
        let candidate = group.variable(&[]);
        group.set_if(&candidate, &field.path(), &format!("{selected} == nil"));
        group.push(format!("{} where {candidate} != nil", field.deletion()));
        group.set(&selected, &candidate);
    }
    if is_on(output, "logs_body_key_attributes", false) {
        group.set_if("attributes", "body", &format!("{selected} != nil"));
    }
    group.set("body", &selected);
}

fn build_url(output: &Directive, path: &str) -> String {
    let separator = if path.starts_with(['/', '\0']) {
        ""
    } else {
        "/"
    };
    base_url(output, "80") + separator + path
}

fn list_headers(output: &Directive) -> impl Iterator<Item = [&str; 2]> {
    output
        .rules(&["header"])
        .into_iter()
        .map(|(_, header)| split_words(header))
}

fn build_client(
    output: &Directive,
    url: &str,
    label: &str,
    components: &mut ComponentList,
) -> BlockBody {
    output.ignore(
        "log_response_payload allow_duplicated_headers http.*",
        "it only tunes Fluent Bit's client",
    );
    let mut client = output.arguments(&[("proxy", "proxy_url")]);
    client.set("endpoint", alloy_expression(url));
    client.set(
        "compression",
        alloy_expression(output.text("compress").unwrap_or("none")),
    );

    let headers =
        list_headers(output).map(|[name, value]| (name.to_owned(), alloy_expression(value)));
    client.set("headers", sorted_object(headers.collect()));
    add_basic_auth(
        label,
        output.arguments(&[("http_user", "username"), ("http_passwd", "password")]),
        &mut client,
        components,
    );
    client.block("tls", client_tls(output));
    client.without_empty_blocks()
}
