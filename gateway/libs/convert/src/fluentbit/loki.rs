//! Converts the `loki` output.

use super::settings::{base_url, client_tls, expand_template, is_on, record_field};
use crate::{
    body::{BlockBody, quote},
    events::label_name,
    fluentd::{
        ComponentList, NextInputs,
        directive::Directive,
        statements::{StatementGroup, member_path},
        strings::{alloy_expression, is_dynamic, ottl_literal},
    },
};

const LABELS: &str = r#"cache["labels"]"#;

pub(super) fn convert(
    output: &Directive,
    label: &str,
    group: &mut StatementGroup,
    components: &mut ComponentList,
) -> NextInputs {
    output.ignore("compress", "requests are compressed with Snappy");
    let names = set_labels(output, group);
    for accessor in output.array("remove_keys") {
        group.push(record_field(output, "remove_keys", &accessor).deletion());
    }
    format_line(output, group);

    let mut endpoint =
        output.arguments(&[("tenant_id", "tenant_id"), ("bearer_token", "bearer_token")]);
    endpoint.set(
        "url",
        alloy_expression(
            &(base_url(output, "3100") + output.text("uri").unwrap_or("/loki/api/v1/push")),
        ),
    );
    endpoint.block(
        "basic_auth",
        output.arguments(&[("http_user", "username"), ("http_passwd", "password")]),
    );
    endpoint.block("tls_config", client_tls(output));

    let mut writer = BlockBody::default();
    writer.block("endpoint", endpoint);
    crate::fluentd::loki::add_writer(label, writer.without_empty_blocks(), &names, components)
}

/// Moves fields to labels, and returns the names of the configured labels.
fn set_labels(output: &Directive, group: &mut StatementGroup) -> Vec<String> {
    let mut names = Vec::new();
    let mut deletions = Vec::new();
    group.set(LABELS, "{}");
    if is_on(output, "auto_kubernetes_labels", false) {
        group.set(LABELS, r#"body["kubernetes"]["labels"]"#);
        group.push(format!(
            r#"replace_all_patterns({LABELS}, "key", "[^A-Za-z0-9_]", "_")"#
        ));
    }

    for (key, rules) in output.rules(&["labels", "label_keys"]) {
        for rule in super::settings::split_list(rules) {
            let derived = rule.replace("['", "_").replace("']", "").replace('$', "");
            let (name, template) = rule.split_once('=').unwrap_or((&derived, rule));
            if is_dynamic(name) || !rule.contains(['=', '$']) {
                output.reject(
                    key,
                    "expected `name=value` with a constant name, or a record accessor",
                );
            }

            let name = label_name(name.trim());
            let template = template.trim();
            let value = if template.starts_with('$') {
                expand_template(output, key, template, group)
            } else {
                ottl_literal(template)
            };
            group.set_if(
                &member_path(LABELS, &name),
                &value,
                &format!(r#"{value} != """#),
            );
            if template.starts_with('$') && !template.starts_with("$TAG") {
                deletions.push(record_field(output, key, template).deletion());
            }
            names.push(name);
        }
    }

    // Fluent Bit removes the fields of labels only together with `remove_keys`.
    if output.text("remove_keys").is_some() {
        for deletion in deletions {
            group.push(deletion);
        }
    }

    group.set_if(
        LABELS,
        r#"{"job": "fluent-bit"}"#,
        &format!("Len({LABELS}) == 0"),
    );
    group.push(format!(r#"merge_maps(attributes, {LABELS}, "upsert")"#));
    group.set(
        r#"attributes["loki.attribute.labels"]"#,
        &format!("Keys({LABELS})"),
    );
    names
}

fn format_line(output: &Directive, group: &mut StatementGroup) {
    let is_json = output
        .constant("line_format")
        .is_none_or(|format| format.eq_ignore_ascii_case("json"));
    if !is_json {
        output.require("line_format", "key_value");
    }
    let line = group.variable(&[if is_json {
        "RubyJSON(body)"
    } else {
        "FluentKeyValues(body)"
    }]);

    let is_raw = output
        .constant("drop_single_key")
        .is_some_and(|mode| mode.eq_ignore_ascii_case("raw"));
    if is_raw || is_on(output, "drop_single_key", false) {
        let value = "Values(body)[0]";
        let encoded = if is_json {
            format!("RubyJSON({value})")
        } else {
            format!(r#"TrimPrefix(FluentKeyValues({{"v": {value}}}), "v=")"#)
        };
        group.set_if(&line, &encoded, "Len(body) == 1");
        if is_raw || !is_json {
            group.set_if(
                &line,
                value,
                &format!("Len(body) == 1 and IsString({value})"),
            );
        }
    }
    group.set("body", &line);
    group.set(r#"attributes["loki.format"]"#, &quote("raw"));
}
