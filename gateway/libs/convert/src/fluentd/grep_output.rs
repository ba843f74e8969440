//! Converts the `grep` output, which emits the matching events with another tag.

use super::{
    directive::Directive,
    filters::build_match,
    statements::{StatementGroup, TAG, concat_strings, member_path},
    strings::ottl_literal,
};
use crate::body::quote;

pub(super) fn convert(output: &Directive) -> StatementGroup {
    output.ignore(
        "replace_invalid_sequence",
        "invalid UTF-8 is always replaced",
    );

    let mut group = StatementGroup::default();
    for (kind, negation) in [("regexp", "not "), ("exclude", "")] {
        for (field, pattern) in list_rules(output, kind) {
            let path = member_path("body", field);
            if let Some(test) = build_match(output, &path, &format!("/{pattern}/"), &mut group) {
                group.drop_if(&format!("{negation}{test}"));
            }
        }
    }

    let derived_tag = derive_tag(output);
    group.set(TAG, &output.text("tag").map_or(derived_tag, ottl_literal));
    group
}

/// Returns pairs of a field name and a pattern.
fn list_rules<'a>(output: &'a Directive, kind: &str) -> Vec<(&'a str, &'a str)> {
    let mut rules = Vec::from_iter(output.constant("input_key").zip(output.constant(kind)));
    for number in 1..=20 {
        let key = format!("{kind}{number}");
        match output.constant(&key).map(|rule| rule.split_once(' ')) {
            Some(Some(rule)) => rules.push(rule),
            Some(None) => output.reject(&key, "expected a field and a regular expression"),
            None => {}
        }
    }
    rules
}

fn derive_tag(output: &Directive) -> String {
    let read_prefix = |key: &str| {
        let prefix = output.constant(key)?;
        Some(quote(&format!(
            "{}.",
            prefix.strip_suffix('.').unwrap_or(prefix)
        )))
    };
    let read_suffix = |key: &str| {
        let suffix = output.constant(key)?;
        Some(quote(&format!(
            ".{}",
            suffix.strip_prefix('.').unwrap_or(suffix)
        )))
    };

    let mut tag = TAG.to_owned();
    if let Some(prefix) = read_prefix("remove_tag_prefix") {
        tag = format!("TrimPrefix({tag}, {prefix})");
    }
    if let Some(suffix) = read_suffix("remove_tag_suffix") {
        tag = format!("TrimSuffix({tag}, {suffix})");
    }

    let parts = [
        read_prefix("add_tag_prefix"),
        Some(tag),
        read_suffix("add_tag_suffix"),
    ];
    let tag = concat_strings(parts.into_iter().flatten().collect());
    if tag == TAG && output.text("@label").is_none() {
        return concat_strings(vec![quote("greped."), tag]);
    }
    tag
}
