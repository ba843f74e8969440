//! Converts the `loki` output.

use super::http::build_endpoint;
use super::settings::{base_url, expand_template, is_on, record_field, split_list};
use crate::{
    body::{BlockBody, list, quote},
    events::label_name,
    fluentd::{
        ComponentList, NextInputs,
        directive::Directive,
        loki::{add_bridge, forward_to},
        statements::{StatementGroup, member_path},
        strings::{is_dynamic, ottl_literal},
    },
};

pub(super) const LABELS: &str = r#"cache["labels"]"#;

/// The label that carries the value of `tenant_id_key` to `stage.tenant`.
const TENANT_LABEL: &str = "fluent_tenant";

pub(super) fn convert(
    output: &Directive,
    label: &str,
    group: &mut StatementGroup,
    components: &mut ComponentList,
) -> NextInputs {
    output.ignore(
        "tenant_id_key_error_handling",
        "each tenant has its own queue",
    );
    let tenant = output
        .constant("tenant_id_key")
        .map(|key| group.variable(&[&record_field(output, "tenant_id_key", key).path()]));
    let names = set_labels(output, group);
    if let Some(tenant) = &tenant {
        let label = member_path(LABELS, TENANT_LABEL);
        group.push(format!("delete_key({LABELS}, {})", quote(TENANT_LABEL)));
        group.set_if(&label, tenant, &format!("IsString({tenant})"));
    }
    hint_labels(group);
    for accessor in output.array("remove_keys") {
        if !has_array_index(output, "remove_keys", &accessor) {
            group.push(record_field(output, "remove_keys", &accessor).deletion());
        }
    }
    format_line(output, group);

    let url = base_url(output, "3100") + output.text("uri").unwrap_or("/loki/api/v1/push");
    let mut endpoint = output.arguments(&[("tenant_id", "tenant_id")]);
    endpoint.append(build_endpoint(output, &url));
    let mut writer = BlockBody::default();
    writer.block("endpoint", endpoint);

    let mut next = components.add("loki.write", label, writer);
    if tenant.is_some() {
        let process = build_tenant_stages(&next);
        next = components.add("loki.process", &format!("{label}_tenant"), process);
    }
    add_bridge(label, &names, next, components)
}

fn build_tenant_stages(next: &[String]) -> BlockBody {
    let mut tenant = BlockBody::default();
    tenant.set("label", quote(TENANT_LABEL));
    let mut removal = BlockBody::default();
    removal.set("values", list(&[quote(TENANT_LABEL)]));

    let mut process = forward_to(next);
    process.block("stage.tenant", tenant);
    process.block("stage.label_drop", removal);
    process
}

/// Makes the members of [`LABELS`] the labels of the stream.
pub(super) fn hint_labels(group: &mut StatementGroup) {
    group.push(format!(r#"merge_maps(attributes, {LABELS}, "upsert")"#));
    group.set(
        r#"attributes["loki.attribute.labels"]"#,
        &format!("Keys({LABELS})"),
    );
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
        // The names of labels decide which statements are generated.
        let has_dynamic_name = split_list(rules)
            .into_iter()
            .any(|rule| is_dynamic(rule.split_once('=').map_or(rule, |(name, _)| name)));
        let rules = if has_dynamic_name {
            output.constant(key).unwrap_or_default()
        } else {
            rules
        };
        for rule in split_list(rules) {
            let derived = rule.replace("['", "_").replace("']", "").replace('$', "");
            let accessor = format!("${}", rule.trim_start_matches('$'));
            let (name, template) = rule.split_once('=').unwrap_or((&derived, &accessor));
            if is_dynamic(name) {
                output.reject(
                    key,
                    "expected `name=value` with a constant name, or a record accessor",
                );
            }

            let name = label_name(name.trim());
            let template = template.trim();
            if template.starts_with('$') && has_array_index(output, key, template) {
                continue;
            }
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
    names
}

/// Whether the line format in the setting `key` is JSON.
pub(super) fn writes_json(output: &Directive, key: &str) -> bool {
    let format = output.constant(key).unwrap_or("json");
    let is_json = !format.eq_ignore_ascii_case("key_value");
    if is_json && !format.eq_ignore_ascii_case("json") {
        output.approximate(key, "expected `json` or `key_value`, so lines are JSON");
    }
    is_json
}

/// Reports an accessor such as `$a[0]`, which is not converted.
fn has_array_index(output: &Directive, key: &str, accessor: &str) -> bool {
    let mut subscripts = accessor.split('[').skip(1);
    let has_index = !accessor.starts_with("$TAG[")
        && subscripts.any(|text| text.starts_with(|first: char| first.is_ascii_digit()));
    if has_index && crate::report::is_filter_key(key) {
        output.reject(
            key,
            "an element of an array cannot be removed; remove the whole field",
        );
    } else if has_index {
        output.approximate(key, "an entry with an array index is ignored");
    }
    has_index
}

fn format_line(output: &Directive, group: &mut StatementGroup) {
    let is_json = writes_json(output, "line_format");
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
