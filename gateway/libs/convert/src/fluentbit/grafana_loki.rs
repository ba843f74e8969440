//! Converts Grafana's `grafana-loki` output plugin.

use super::{
    loki::{LABELS, hint_labels},
    settings::{is_on, split_list},
};
use crate::{
    body::{BlockBody, quote},
    events::label_name,
    fluentd::{
        ComponentList, NextInputs,
        directive::Directive,
        loki::add_bridge,
        statements::{StatementGroup, member_path},
        strings::{alloy_expression, is_dynamic, ottl_literal},
    },
};

pub(super) fn convert(
    output: &Directive,
    label: &str,
    group: &mut StatementGroup,
    components: &mut ComponentList,
) -> NextInputs {
    output.ignore(
        "batchwait batchsize loglevel timeout minbackoff maxbackoff maxretries buffer* dque*",
        "it only tunes the plugin's client",
    );

    let names = set_labels(output, group);
    for key in [
        list_fields(output, "labelkeys"),
        list_fields(output, "removekeys"),
    ]
    .concat()
    {
        group.push(format!("delete_key(body, {})", ottl_literal(key)));
    }
    group.drop_if("Len(body) == 0");

    let is_json = super::loki::writes_json(output, "lineformat");
    let line = group.variable(&[if is_json {
        "String(FluentExpandJSON(body))"
    } else {
        output.approximate("lineformat", "nested values are written as JSON");
        r#"ToKeyValueString(body, "=", " ", true)"#
    }]);
    if is_on(output, "dropsinglekey", true) {
        group.set_if(
            &line,
            r#"Format("%v", [Values(body)[0]])"#,
            "Len(body) == 1",
        );
    }
    group.set("body", &line);
    group.set(r#"attributes["loki.format"]"#, &quote("raw"));

    let mut endpoint = output.arguments(&[("tenantid", "tenant_id")]);
    endpoint.set(
        "url",
        alloy_expression(
            output
                .text("url")
                .unwrap_or("http://localhost:3100/loki/api/v1/push"),
        ),
    );
    let mut writer = BlockBody::default();
    writer.block("endpoint", endpoint);
    let next = components.add("loki.write", label, writer);
    add_bridge(label, &names, next, components)
}

/// The plugin reads only the first occurrence of a setting, and does not trim the names.
fn list_fields<'a>(output: &'a Directive, key: &str) -> Vec<&'a str> {
    output.constant(key);
    output
        .rules(&[key])
        .first()
        .map_or_else(Vec::new, |(_, names)| names.split(',').collect())
}

/// Returns the names of the labels.
fn set_labels(output: &Directive, group: &mut StatementGroup) -> Vec<String> {
    let mut names = Vec::new();
    group.set(LABELS, "{}");
    let selector = output.text("labels").unwrap_or(r#"{job="fluent-bit"}"#);
    for matcher in split_list(selector.trim_matches(['{', '}'])) {
        let pair = matcher
            .split_once('=')
            .map(|(name, value)| (name.trim(), value.trim().trim_matches('"')));
        match pair.filter(|(name, value)| !is_dynamic(name) && !value.contains('\\')) {
            Some((name, value)) => {
                group.set(&member_path(LABELS, name), &ottl_literal(value));
                names.push(name.to_owned());
            }
            None => output.reject(
                "labels",
                "expected `{name=\"value\"}`, without commas or escapes in values",
            ),
        }
    }

    if is_on(output, "autokuberneteslabels", false) {
        add_pod_labels(group);
    }

    for key in list_fields(output, "labelkeys")
        .into_iter()
        .filter(|key| label_name(key) == *key)
    {
        let field = member_path("body", key);
        group.set_if(
            &member_path(LABELS, key),
            &format!(r#"Format("%v", [{field}])"#),
            &format!("{field} != nil"),
        );
        names.push(key.to_owned());
    }

    hint_labels(group);
    names
}

/// Adds the pod's labels, and its other metadata apart from IDs and annotations.
fn add_pod_labels(group: &mut StatementGroup) {
    let metadata = group.variable(&[
        r#"Filter(body["kubernetes"], (key, value) => IsString(value) and key != "docker_id" and key != "pod_id")"#,
    ]);
    group.push(format!(
        r#"merge_maps({metadata}, body["kubernetes"]["labels"], "upsert")"#
    ));
    group.push(format!(
        r#"replace_all_patterns({metadata}, "key", "[^A-Za-z0-9_]", "_")"#
    ));
    group.push(format!(r#"merge_maps({LABELS}, {metadata}, "upsert")"#));
}
