//! Converts Grafana's `loki` output.

use super::{
    ComponentList, NextInputs,
    directive::Directive,
    statements::{RecordField, StatementGroup, member_path},
    strings::alloy_expression,
};
use crate::{
    body::{BlockBody, list, quote},
    report::DiagnosticLevel,
};

pub(super) fn convert(output: &Directive, components: &mut ComponentList) -> NextInputs {
    let threads = output
        .section("buffer")
        .and_then(|it| it.text("flush_thread_count"));
    if output.flag("include_thread_label", true) && threads.is_some_and(|it| it != "1") {
        output.report(
            DiagnosticLevel::Inexact,
            "streams have no `fluentd_thread` label; set `include_thread_label false` to accept this",
        );
    }
    output.require("extract_kubernetes_labels", "false");
    let mut group = StatementGroup::default();
    let names = set_labels(output, &mut group);
    for accessor in output.array("remove_keys") {
        group.push(RecordField::new(output, "remove_keys", &accessor).deletion());
    }
    format_line(output, &mut group);

    let label = components.label(output);
    let writer = components.add("loki.write", &label, build_writer(output));
    let exporter = add_bridge(&label, &names, writer, components);
    components.add_statements(&label, &[group], exporter)
}

/// Adds the conversion from OTLP to streams with the labels `names`.
pub(crate) fn add_bridge(
    label: &str,
    names: &[String],
    mut next: NextInputs,
    components: &mut ComponentList,
) -> NextInputs {
    // `otelcol.exporter.loki` adds this label.
    if !names.iter().any(|name| name == "exporter") {
        let mut relabel = forward_to(&next);
        let mut rule = BlockBody::default();
        rule.set("action", quote("labeldrop"));
        rule.set("regex", quote("exporter"));
        relabel.block("rule", rule);
        next = components.add("loki.relabel", label, relabel);
    }
    components.add("otelcol.exporter.loki", label, forward_to(&next))
}

pub(crate) fn forward_to(next: &[String]) -> BlockBody {
    let mut body = BlockBody::default();
    body.set("forward_to", list(next));
    body
}

/// Moves fields to labels, and returns the names of all labels.
fn set_labels(output: &Directive, group: &mut StatementGroup) -> Vec<String> {
    let mut names = Vec::new();
    for section in output.sections(&["label"]) {
        for (key, accessor) in section.pairs() {
            let field = RecordField::new(
                section,
                key,
                if accessor.is_empty() { key } else { accessor },
            );
            let name = crate::events::label_name(key);
            let path = field.path();

            group.set_if(
                &member_path("attributes", &name),
                &path,
                &format!("IsString({path})"),
            );
            // The plugin escapes quotes twice, so Loki stores the backslash.
            group.push(format!(
                r#"replace_pattern({}, "\"", "\\\"")"#,
                member_path("attributes", &name)
            ));
            group.push(field.deletion());
            names.push(name);
        }
    }

    for (name, value) in output.hash("extra_labels") {
        if value.contains("#{") {
            output.reject(
                "extra_labels",
                "Fluentd versions differ on Ruby inside a hash; substitute its value",
            );
        }
        group.set(&member_path("attributes", &name), &quote(&value));
        names.push(name);
    }

    if names.is_empty() {
        output.report(
            DiagnosticLevel::Error,
            "Loki requires a label; set `extra_labels` or add a `<label>` section",
        );
    }

    group.set(
        r#"attributes["loki.attribute.labels"]"#,
        &quote(&names.join(",")),
    );
    names
}

fn format_line(output: &Directive, group: &mut StatementGroup) {
    group.set(r#"attributes["loki.format"]"#, &quote("raw"));
    if output.flag("drop_single_key", false) {
        group.set_if("body", "String(Values(body)[0])", "Len(body) == 1");
    }
    match output.constant("line_format").unwrap_or("key_value") {
        "json" => {
            group.set_if("body", "RubyJSON(body)", "IsMap(body)");
        }
        "key_value" => {
            group.set_if(
                "body",
                "MapEach(body, (key, value) => RubyString(value))",
                "IsMap(body)",
            );
            group.push(r#"replace_all_patterns(body, "value", "\\\\", "\\\\") where IsMap(body)"#);
            group.set_if("body", "ToKeyValueString(body)", "IsMap(body)");
        }
        _ => output.reject("line_format", "expected `json` or `key_value`"),
    }
}

fn build_writer(output: &Directive) -> BlockBody {
    if output.text("tenant").is_some_and(|it| it.contains("${")) {
        output.reject("tenant", "set the tenant from a label with `stage.tenant`");
    }
    let mut body = BlockBody::default();
    let mut endpoint = BlockBody::default();
    let url = output.required_text("url").trim_end_matches('/');
    endpoint.set("url", alloy_expression(&format!("{url}/loki/api/v1/push")));
    endpoint.append(output.arguments(&[
        ("tenant", "tenant_id"),
        ("bearer_token_file", "bearer_token_file"),
    ]));
    endpoint.block(
        "basic_auth",
        output.arguments(&[("username", "username"), ("password", "password")]),
    );
    let mut tls = output.arguments(&[
        ("ca_cert", "ca_file"),
        ("cert", "cert_file"),
        ("key", "key_file"),
    ]);
    if let Some(is_insecure) = output.flag_condition("insecure_tls", true) {
        tls.set("insecure_skip_verify", is_insecure);
    }
    endpoint.block("tls_config", tls);
    body.block("endpoint", endpoint);
    body.without_empty_blocks()
}
