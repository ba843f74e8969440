//! Converts the `http` output.

use super::{
    ComponentList, NextInputs,
    directive::Directive,
    statements::StatementGroup,
    strings::{alloy_expression, is_dynamic},
};
use crate::{
    body::{BlockBody, quote},
    table::sorted_object,
};

pub(super) fn convert(output: &Directive, components: &mut ComponentList) -> NextInputs {
    output.require("http_method", "post");
    output.ignore(
        "open_timeout ssl_timeout reuse_connections",
        "it only tunes Fluentd's client",
    );
    output.ignore(
        "error_response_as_unrecoverable retryable_response_codes",
        "server errors are retried, and rejected events become dead letters",
    );
    if let Some(format) = output.section("format") {
        format.require("@type", "json");
    }

    let label = components.label(output);
    let mut client = build_client(output);
    if let Some(auth) = output.section("auth") {
        auth.require("method", "basic");
        let credentials = auth.arguments(&[("username", "username"), ("password", "password")]);
        add_basic_auth(&label, credentials, &mut client, components);
    }

    let (framing, content_type) = if output.flag("json_array", false) {
        ("array", "application/json")
    } else {
        ("lines", "application/x-ndjson")
    };
    let mut body = BlockBody::default();
    body.set("framing", quote(framing));
    body.set(
        "content_type",
        alloy_expression(output.text("content_type").unwrap_or(content_type)),
    );
    body.block("client", client.without_empty_blocks());
    let exporter = components.add("otelcol.exporter.httplog", &label, body);

    let mut group = StatementGroup::default();
    group.set("body", "RubyJSON(body)");
    components.add_statements(&label, &[group], exporter)
}

fn build_client(output: &Directive) -> BlockBody {
    if output.required_text("endpoint").contains("${") {
        output.reject(
            "endpoint",
            "use one output for each value of the placeholder",
        );
    }
    let mut client = output.arguments(&[("endpoint", "endpoint"), ("proxy", "proxy_url")]);
    client.set(
        "compression",
        quote(
            output
                .constant("compress")
                .filter(|codec| *codec != "text")
                .unwrap_or("none"),
        ),
    );
    if let Some(timeout) = output.duration("read_timeout") {
        client.set("timeout", timeout);
    }

    let headers = output
        .hash("headers")
        .into_iter()
        .map(|(name, value)| (name, quote(&value)));
    client.set("headers", sorted_object(headers.collect()));

    let mut tls = output.arguments(&[
        ("tls_ca_cert_path", "ca_file"),
        ("tls_client_cert_path", "cert_file"),
        ("tls_private_key_path", "key_file"),
    ]);
    match output.text("tls_verify_mode") {
        Some("none") => tls.set("insecure_skip_verify", "true"),
        Some(mode) if is_dynamic(mode) => {
            tls.set(
                "insecure_skip_verify",
                format!(r#"{} == "none""#, alloy_expression(mode)),
            );
        }
        _ => {}
    }
    client.block("tls", tls);
    client
}

/// Makes a client send a user name and password, unless `credentials` is empty.
pub(crate) fn add_basic_auth(
    label: &str,
    credentials: BlockBody,
    client: &mut BlockBody,
    components: &mut ComponentList,
) {
    if !credentials.is_empty() {
        components.add("otelcol.auth.basic", label, credentials);
        client.set("auth", format!("otelcol.auth.basic.{label}.handler"));
    }
}
