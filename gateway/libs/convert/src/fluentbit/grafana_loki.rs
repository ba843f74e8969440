//! Converts Grafana's `grafana-loki` output plugin.

use super::settings::{is_on, split_list};
use crate::{
    body::{BlockBody, list, quote},
    events::label_name,
    fluentd::{
        ComponentList, NextInputs,
        directive::Directive,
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
    output.require("lineformat", "json");
    output.require("autokuberneteslabels", "false");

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

    let line = group.variable(&["String(FluentExpandJSON(body))"]);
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
    crate::fluentd::loki::add_writer(label, writer, &names, components)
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
    let selector = output.text("labels").unwrap_or(r#"{job="fluent-bit"}"#);
    for matcher in split_list(selector.trim_matches(['{', '}'])) {
        let pair = matcher.split_once('=').and_then(|(name, value)| {
            Some((
                name.trim(),
                value.trim().strip_prefix('"')?.strip_suffix('"')?,
            ))
        });
        match pair.filter(|(name, value)| !is_dynamic(name) && !value.contains('\\')) {
            Some((name, value)) => {
                group.set(&member_path("attributes", name), &ottl_literal(value));
                names.push(name.to_owned());
            }
            None => output.reject(
                "labels",
                "expected `{name=\"value\"}`, without commas or escapes in values",
            ),
        }
    }

    for key in list_fields(output, "labelkeys")
        .into_iter()
        .filter(|key| label_name(key) == *key)
    {
        let field = member_path("body", key);
        group.set_if(
            &member_path("attributes", key),
            &format!(r#"Format("%v", [{field}])"#),
            &format!("{field} != nil"),
        );
        names.push(key.to_owned());
    }

    let quoted: Vec<_> = names.iter().map(|name| quote(name)).collect();
    group.set(r#"attributes["loki.attribute.labels"]"#, &list(&quoted));
    names
}
