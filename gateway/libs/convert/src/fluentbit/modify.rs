//! Converts the filters that add, remove and move fields.

use super::settings::{field_matches, plugin_name, record_field, split_words};
use crate::{
    body::quote,
    events::escape_regex,
    fluentd::{
        directive::Directive,
        patterns::filter_regex,
        statements::{StatementGroup, member_path},
        strings::{is_dynamic, ottl_literal},
    },
};

const OPERATIONS: [&str; 12] = [
    "set",
    "add",
    "add_if_not_present",
    "remove",
    "remove_wildcard",
    "remove_regex",
    "rename",
    "hard_rename",
    "copy",
    "hard_copy",
    "move_to_start",
    "move_to_end",
];

/// Adds a first field. If the record has the same key, its value wins, as in Fluent Bit's JSON.
pub(super) fn prepend_field(key: &str, value: &str, group: &mut StatementGroup) {
    let record = group.variable(&[&format!("{{{}: {value}}}", ottl_literal(key))]);
    group.push(format!(r#"merge_maps({record}, body, "upsert")"#));
    group.set("body", &record);
}

/// Converts `modify` and `record_modifier`. Their rules have distinct names, so each accepts both.
pub(super) fn convert(filter: &Directive, group: &mut StatementGroup) {
    convert_modify(filter, group);
    convert_record_modifier(filter, group);
    if plugin_name(filter) == "record_modifier" {
        group.drop_if("Len(body) == 0");
    }
}

fn convert_modify(filter: &Directive, group: &mut StatementGroup) {
    let mut conditions = Vec::from_iter(group.condition.take());
    conditions.extend(
        filter
            .rules(&["condition"])
            .into_iter()
            .map(|(_, rule)| convert_condition(filter, rule)),
    );
    group.condition = (!conditions.is_empty()).then(|| conditions.join(" and "));

    let has = |key: &str| format!("ContainsValue(Keys(body), {})", ottl_literal(key));
    let delete = |key: &str| format!("delete_key(body, {})", ottl_literal(key));
    for (operation, rule) in filter.rules(&OPERATIONS) {
        let [key, value] = split_words(rule);
        let field = member_path("body", key);
        match operation {
            "set" => {
                group.push(delete(key));
                group.set(&field, &ottl_literal(value));
            }
            "add" | "add_if_not_present" => {
                group.set_if(&field, &ottl_literal(value), &format!("not {}", has(key)))
            }
            "remove" => group.push(delete(key)),
            "remove_wildcard" => group.set(
                "body",
                &format!(
                    "Filter(body, (key, value) => not HasPrefix(key, {}))",
                    ottl_literal(key)
                ),
            ),
            "move_to_start" | "move_to_end" => {
                let negation = if operation == "move_to_end" {
                    "not "
                } else {
                    ""
                };
                let first = group.variable(&[&format!(
                    "Filter(body, (key, value) => {negation}HasPrefix(key, {}))",
                    ottl_literal(key)
                )]);
                group.push(format!(r#"merge_maps({first}, body, "upsert")"#));
                group.set("body", &first);
            }
            "remove_regex" => {
                if let Some(regex) = filter_regex(filter, operation, key) {
                    group.push(format!("delete_matching_keys(body, {})", quote(&regex)));
                }
            }
            _ => {
                if operation.starts_with("hard_") && key != value {
                    group.push(format!("{} where {}", delete(value), has(key)));
                }
                let applies = format!("{} and not {}", has(key), has(value));
                if operation.ends_with("copy") {
                    group.push(format!(
                        r#"merge_maps(body, {{{}: {field}}}, "upsert") where {applies}"#,
                        ottl_literal(value)
                    ));
                } else {
                    let names = group.variable(&[&format!(
                        "{{{}: {}}}",
                        ottl_literal(key),
                        ottl_literal(value)
                    )]);
                    group.set_if(
                        "body",
                        &format!(
                            "MapKeys(body, (key, value) => Coalesce([{names}[String(key)], key]))"
                        ),
                        &applies,
                    );
                }
            }
        }
    }
}

fn convert_condition(filter: &Directive, rule: &str) -> String {
    let [kind, key, value] = split_words(rule);
    let field = record_field(filter, "condition", key);
    let exists = field.exists();
    let matches = || field_matches(filter, "condition", key, value);
    match kind.to_lowercase().as_str() {
        "key_exists" => exists,
        "key_does_not_exist" => format!("not {exists}"),
        "key_value_equals" => format!("{exists} and {} == {}", field.path(), ottl_literal(value)),
        "key_value_does_not_equal" => {
            format!("{exists} and {} != {}", field.path(), ottl_literal(value))
        }
        "key_value_matches" => matches(),
        "key_value_does_not_match" => format!("{exists} and not {}", matches()),
        _ => {
            filter.reject(
                "condition",
                "only conditions on one named key are supported",
            );
            "true".to_owned()
        }
    }
}

/// The regular expression for the keys in these settings, in which a final `*` matches any suffix.
fn match_keys(filter: &Directive, settings: &[&str]) -> Option<String> {
    let mut patterns = Vec::new();
    for (setting, key) in filter.rules(settings) {
        if is_dynamic(key) {
            filter.reject(setting, "substitute the variable");
        }
        patterns.push(match key.strip_suffix('*') {
            Some(prefix) => format!("^{}", escape_regex(prefix)),
            None => format!("^{}$", escape_regex(key)),
        });
    }
    (!patterns.is_empty()).then(|| patterns.join("|"))
}

fn convert_record_modifier(filter: &Directive, group: &mut StatementGroup) {
    for (function, settings) in [
        ("delete_matching_keys", &["remove_key"][..]),
        ("keep_matching_keys", &["allowlist_key", "whitelist_key"]),
    ] {
        if let Some(regex) = match_keys(filter, settings) {
            group.push(format!(
                "{function}(body, {})",
                quote(&format!("(?i){regex}"))
            ));
        }
    }

    for (_, rule) in filter.rules(&["record"]) {
        let [key, value] = split_words(rule);
        group.set(&member_path("body", key), &ottl_literal(value));
    }
    if let Some(key) = filter.text("uuid_key") {
        group.set(&member_path("body", key), "UUID()");
    }
}

pub(super) fn convert_nest(filter: &Directive, group: &mut StatementGroup) {
    let parent = filter
        .text("nested_under")
        .unwrap_or_else(|| filter.required_text("nest_under"));
    let field = member_path("body", parent);
    let removed = ottl_literal(filter.text("remove_prefix").unwrap_or_default());
    let added = ottl_literal(
        filter
            .text("add_prefix")
            .or(filter.text("prefix_with"))
            .unwrap_or_default(),
    );
    let rename = |map: &str| {
        format!(
            r#"MapKeys({map}, (key, value) => Concat([{added}, TrimPrefix(key, {removed})], ""))"#
        )
    };

    match (
        filter.required("operation").to_lowercase().as_str(),
        match_keys(filter, &["wildcard"]),
    ) {
        ("lift", _) => {
            let lifted = group.variable(&[&rename(&field)]);
            group.push(format!(
                "delete_key(body, {}) where IsMap({field})",
                ottl_literal(parent)
            ));
            group.push(format!(r#"merge_maps(body, {lifted}, "upsert")"#));
        }
        ("nest", Some(regex)) => {
            let regex = quote(&regex);
            let nested = group.variable(&[&rename(&format!(
                "Filter(body, (key, value) => IsMatch(key, {regex}))"
            ))]);
            group.push(format!("delete_matching_keys(body, {regex})"));
            group.set_if(&field, &nested, &format!("Len({nested}) > 0"));
        }
        _ => filter.reject("operation", "expected `lift`, or `nest` with a `wildcard`"),
    }
}
