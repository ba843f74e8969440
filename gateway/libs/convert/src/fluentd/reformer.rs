//! Converts the `record_reformer` output, which changes a record and its tag.

use super::{
    directive::Directive,
    statements::{StatementGroup, TAG},
    strings::ottl_literal,
    transformer::PlaceholderSyntax,
};
use crate::body::quote;

/// Every other parameter is a field of the record.
const SETTINGS: &str = "@id @label @type auto_typecast enable_ruby keep_keys output_tag remove_keys renew_record renew_time_key tag type";

const PLACEHOLDERS: &str = "a value can use `tag`, `tag_parts[N]`, `tag_prefix[N]`, `tag_suffix[N]`, `hostname`, `record[\"KEY\"]` and, with `enable_ruby false`, a field's name; rewrite anything else in OTTL";

pub(super) fn convert(output: &Directive) -> StatementGroup {
    if output.text("renew_time_key").is_some() {
        output.reject("renew_time_key", "set `time_key` in the parser");
    }
    let is_ruby = output.flag("enable_ruby", true);
    let syntax = PlaceholderSyntax {
        is_ruby,
        keeps_types: output.flag("auto_typecast", false),
        has_bare_fields: !is_ruby,
    };

    // All values are computed first, because they see the original record and tag.
    let mut group = StatementGroup::default();
    let tag_template = output
        .text("tag")
        .or(output.text("output_tag"))
        .unwrap_or_else(|| output.required_text("tag"));
    let tag = syntax.value(tag_template, &mut group).unwrap_or_else(|| {
        output.reject("tag", PLACEHOLDERS);
        TAG.to_owned()
    });
    let tag = group.variable(&[&tag]);
    let members = build_members(output, &syntax, &mut group);

    if output.flag("renew_record", false) {
        let original = group.variable(&["body"]);
        group.set("body", "{}");
        // A kept key that the record lacks becomes null.
        for key in quote_keys(output, "keep_keys") {
            group.push(format!(
                r#"merge_maps(body, {{{key}: {original}[{key}]}}, "upsert")"#
            ));
        }
    } else if output.text("keep_keys").is_some() {
        output.reject("keep_keys", "it requires `renew_record true`");
    }
    for member in members {
        group.push(format!(r#"merge_maps(body, {{{member}}}, "upsert")"#));
    }
    for key in quote_keys(output, "remove_keys") {
        group.push(format!("delete_key(body, {key})"));
    }

    if syntax.keeps_types {
        group.drop_if(&format!("{tag} == nil or {tag} == false"));
    }
    group.set(TAG, &tag);
    group
}

fn build_members(
    output: &Directive,
    syntax: &PlaceholderSyntax,
    group: &mut StatementGroup,
) -> Vec<String> {
    let mut fields = Vec::new();
    for (key, template) in output.pairs() {
        if !SETTINGS.split(' ').any(|setting| setting == key) {
            fields.push((output, key, template));
        }
    }
    for record in output.sections(&["record"]) {
        fields.extend(
            record
                .pairs()
                .into_iter()
                .map(|(key, template)| (record, key, template)),
        );
    }

    let mut members = Vec::new();
    for (owner, key, template) in fields {
        match syntax.value(template, group) {
            Some(value) if !key.contains("${") => {
                members.push(format!("{}: {value}", ottl_literal(key)))
            }
            _ => owner.reject(key, PLACEHOLDERS),
        }
    }
    members
}

/// The plugin keeps the whitespace around commas, and has no record accessors.
fn quote_keys(output: &Directive, parameter: &str) -> Vec<String> {
    let keys = output.constant(parameter).unwrap_or_default();
    keys.split_terminator(',').map(quote).collect()
}
