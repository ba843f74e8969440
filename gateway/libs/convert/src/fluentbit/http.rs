//! Converts the `http` output, and the settings that all HTTP outputs share.

use super::{
    modify::prepend_field,
    outputs::format_date,
    settings::{base_url, client_tls, split_words},
};
use crate::{
    body::{BlockBody, quote},
    fluentd::{
        ComponentList, NextInputs,
        directive::Directive,
        http_output::add_basic_auth,
        statements::StatementGroup,
        strings::{alloy_expression, is_dynamic},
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
    let mut client = build_client(output, &url, label, components);
    client.block("tls", client_tls(output));
    body.block("client", client.without_empty_blocks());
    components.add("otelcol.exporter.httplog", label, body)
}

pub(super) fn build_url(output: &Directive, path: &str) -> String {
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

fn convert_headers(output: &Directive) -> Vec<(String, String)> {
    list_headers(output)
        .map(|[name, value]| (name.to_owned(), alloy_expression(value)))
        .collect()
}

/// The arguments for basic authentication, which are empty without a user.
fn convert_credentials(output: &Directive) -> BlockBody {
    if output.text("http_user").is_none() {
        output.ignore("http_passwd", "`http_user` is not set");
        return BlockBody::default();
    }
    output.ignore("bearer_token", "`http_user` is set");
    output.arguments(&[("http_user", "username"), ("http_passwd", "password")])
}

/// The `client` block of an OpenTelemetry exporter, without `tls`.
pub(super) fn build_client(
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

    let compression = output.text("compress").unwrap_or_default();
    let codec = ["gzip", "snappy", "zstd"]
        .into_iter()
        .find(|codec| compression.eq_ignore_ascii_case(codec));
    client.set(
        "compression",
        alloy_expression(if is_dynamic(compression) {
            compression
        } else {
            codec.unwrap_or("none")
        }),
    );

    let credentials = convert_credentials(output);
    let mut headers = convert_headers(output);
    if let Some(token) = output
        .text("bearer_token")
        .filter(|_| credentials.is_empty())
    {
        let value = alloy_expression(&format!("Bearer {token}"));
        headers.push(("Authorization".to_owned(), value));
    }
    client.set("headers", sorted_object(headers));
    add_basic_auth(label, credentials, &mut client, components);
    client
}

/// The `endpoint` block of `loki.write` or `prometheus.remote_write`.
pub(super) fn build_endpoint(output: &Directive, url: &str) -> BlockBody {
    output.ignore(
        "compress compression",
        "requests are compressed with Snappy",
    );
    output.ignore(
        "log_response_payload",
        "rejected data is stored as dead letters with the backend's response",
    );

    let mut endpoint = BlockBody::default();
    endpoint.set("url", alloy_expression(url));
    let headers = convert_headers(output);
    if !headers.is_empty() {
        endpoint.set("headers", sorted_object(headers));
    }
    let credentials = convert_credentials(output);
    if credentials.is_empty() {
        endpoint.append(output.arguments(&[("bearer_token", "bearer_token")]));
    }
    endpoint.block("basic_auth", credentials);
    endpoint.block("tls_config", client_tls(output));
    endpoint.without_empty_blocks()
}
