//! Converts the `splunk_hec` output of fluent-plugin-splunk-hec.

use super::{
    ComponentList, NextInputs,
    directive::Directive,
    statements::{RecordField, StatementGroup, TAG, member_path},
    strings::{HOSTNAME, alloy_expression, ottl_literal},
};
use crate::body::{BlockBody, list, quote};

pub(super) fn convert(output: &Directive, components: &mut ComponentList) -> NextInputs {
    output.require("data_type", "event");
    output.ignore(
        "idle_timeout open_timeout read_timeout app_name app_version",
        "it only tunes Fluentd's client",
    );
    output.ignore(
        "consume_chunk_on_4xx_errors",
        "rejected events become dead letters",
    );
    let label = components.label(output);

    let mut token = BlockBody::default();
    token.set("scheme", quote("Splunk"));
    token.set("token", alloy_expression(output.required_text("hec_token")));
    components.add("otelcol.auth.bearer", &label, token);

    let mut client = build_client(output);
    client.set("auth", format!("otelcol.auth.bearer.{label}.handler"));
    let mut body = BlockBody::default();
    body.set("framing", quote("stream"));
    body.set("content_type", quote("application/json"));
    body.block("client", client);
    let exporter = components.add("otelcol.exporter.httplog", &label, body);
    components.add_statements(&label, &[build_event(output)], exporter)
}

fn build_client(output: &Directive) -> BlockBody {
    let base = match output.text("full_url") {
        Some(url) => url.trim_end_matches('/').to_owned(),
        None => format!(
            "{}://{}:{}",
            output.text("protocol").unwrap_or("https"),
            output.required_text("hec_host"),
            output.text("hec_port").unwrap_or("8088")
        ),
    };
    let path = output.text("hec_endpoint").unwrap_or("services/collector");
    let compression = if output.flag("gzip_compression", false) {
        "gzip"
    } else {
        "none"
    };

    let mut tls = output.arguments(&[
        ("ca_file", "ca_file"),
        ("client_cert", "cert_file"),
        ("client_key", "key_file"),
    ]);
    if let Some(is_insecure) = output.flag_condition("insecure_ssl", true) {
        tls.set("insecure_skip_verify", is_insecure);
    }

    let mut client = BlockBody::default();
    client.set(
        "endpoint",
        alloy_expression(&format!("{base}/{}", path.trim_start_matches('/'))),
    );
    client.set("compression", quote(compression));
    client.block("tls", tls);
    client.without_empty_blocks()
}

fn build_event(output: &Directive) -> StatementGroup {
    let mut group = StatementGroup::default();
    let event = group.variable(&[r#"{"time": RubyString(Double(RubyTime(time, "%s.%N")))}"#]);
    let keeps_keys = output.flag("keep_keys", false);

    for name in ["host", "time", "index", "source", "sourcetype"] {
        let key = format!("{name}_key");
        let target = member_path(&event, name);
        if let Some(path) = output.constant(&key) {
            let field = RecordField::new(output, &key, &format!("$.{path}"));
            group.set(&target, &field.path());
            if !keeps_keys {
                group.push(field.deletion());
            }
        } else if name != "time"
            && let Some(template) = output.text(name)
        {
            let parts: Vec<_> = template.split("${tag}").map(ottl_literal).collect();
            group.set(&target, &format!("Concat({}, {TAG})", list(&parts)));
        } else if name == "host" {
            group.set(&target, &ottl_literal(HOSTNAME));
        }
    }

    group.drop_if("Len(body) == 0");
    group.set(&member_path(&event, "event"), "RubyJSON(body)");
    group.set("body", &format!("RubyJSON({event})"));
    group
}
