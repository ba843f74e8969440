//! Converts `[FILTER]` sections.

use super::settings::{
    expand_template, field_matches, is_on, match_condition, plugin_name, record_field,
    reject_plugin, split_words,
};
use super::{kubernetes, modify, multiline, outputs, parsers, tags::InputTags, throttle};
use crate::{
    fluentd::{
        ComponentList, NextInputs,
        directive::Directive,
        statements::{StatementGroup, TAG, member_path},
    },
    report::DiagnosticLevel,
};

/// Returns the filters that records with these tags can reach. The others need no equivalent.
pub(super) fn select_reachable<'a>(root: &'a Directive, tags: &[InputTags]) -> Vec<&'a Directive> {
    let is_matched = |filter: &Directive| tags.iter().any(|tag| tag.may_match(filter));
    let mut filters = root.sections(&["filter"]);
    let has_other_tags = filters
        .iter()
        .any(|filter| plugin_name(filter) == "rewrite_tag" && is_matched(filter));
    filters.retain(|filter| {
        let is_reachable = has_other_tags || is_matched(filter);
        if !is_reachable {
            let name = plugin_name(filter);
            let message = format!("the `{name}` filter is ignored: it matches no log input's tag");
            filter.skip(DiagnosticLevel::Warning, &message);
        }
        is_reachable
    });
    filters
}

/// Adds `filters` before `exporters`. Records with a rewritten tag go to `restart`; without it,
/// tags are not rewritten.
pub(super) fn add_all(
    root: &Directive,
    filters: &[&Directive],
    exporters: &[String],
    restart: Option<&[String]>,
    components: &mut ComponentList,
) -> NextInputs {
    let mut next = exporters.to_vec();
    for &filter in filters.iter().rev() {
        let name = plugin_name(filter);
        let label = components.unique(crate::body::block_label(&format!("{name}_filter")));
        let mut group = StatementGroup::default();
        group.condition = match_condition(filter);

        let mut branches = Vec::new();
        match name.as_str() {
            "grep" => convert_grep(filter, &mut group),
            "kubernetes" => {
                next = kubernetes::convert(root, filter, &label, next, components);
            }
            "modify" | "record_modifier" => modify::convert(filter, &mut group),
            "nest" => modify::convert_nest(filter, &mut group),
            "parser" => convert_parser(root, filter, &mut group),
            "rewrite_tag" => {
                if let Some(restart) = restart {
                    let emitted = convert_rewrite_tag(filter, &mut group);
                    branches = components.add_statements(
                        &format!("{label}_emitted"),
                        &[emitted],
                        restart.to_vec(),
                    );
                }
            }
            "stdout" => branches = outputs::convert(root, filter, &label, components),
            "multiline" => next = multiline::convert(root, filter, next, components),
            "throttle" => next = throttle::convert(filter, &label, next, components),
            _ => reject_plugin(filter, "rewrite it as an `otelcol.processor.transform`"),
        }
        next = components.add_statements(&label, &[group], next);
        next.extend(branches);
    }
    next
}

fn convert_grep(filter: &Directive, group: &mut StatementGroup) {
    let operator = filter
        .constant("logical_op")
        .unwrap_or("legacy")
        .to_lowercase();
    let rules = filter.rules(&["regex", "exclude"]);
    let test = |(kind, rule): &(&str, &str)| {
        let [key, pattern] = split_words(rule);
        field_matches(filter, kind, key, pattern)
    };

    if matches!(operator.as_str(), "and" | "or") {
        if rules.windows(2).any(|pair| pair[0].0 != pair[1].0) {
            filter.reject(
                "logical_op",
                "Fluent Bit cannot combine `regex` with `exclude`; use one filter for each kind",
            );
        }
        for (kind, negation) in [("regex", "not "), ("exclude", "")] {
            let of_kind = rules.iter().filter(|rule| rule.0 == kind);
            let tests: Vec<_> = of_kind.map(test).collect();
            if !tests.is_empty() {
                let joined = tests.join(&format!(" {operator} "));
                group.drop_if(&format!("{negation}({joined})"));
            }
        }
        return;
    }

    for rule in &rules {
        // The first `regex` decides either way, so Fluent Bit never reaches later rules.
        if rule.0 == "regex" {
            return group.drop_if(&format!("not {}", test(rule)));
        }
        group.drop_if(&test(rule));
    }
}

fn convert_parser(root: &Directive, filter: &Directive, group: &mut StatementGroup) {
    if filter.text("parser").is_none_or(str::is_empty) {
        let message = "the `parser` filter is ignored: it has no `parser`";
        return filter.skip(DiagnosticLevel::Inexact, message);
    }
    filter.ignore("unescape_key", "Fluent Bit ignores it too");
    let key = filter.constant("key_name").filter(|key| !key.is_empty());
    let key = key.unwrap_or_else(|| {
        filter.approximate("key_name", "it is missing, so the field `log` is parsed");
        "log"
    });
    let field = record_field(filter, "key_name", key);
    let record = parsers::add_parse_statements(root, filter, &field.path(), group);
    let is_parsed = format!("{record} != nil");

    // With a record accessor, the key is treated like all other fields.
    let preserves_key = is_on(filter, "preserve_key", false);
    let is_accessor = key.starts_with('$');
    if is_on(filter, "reserve_data", false) {
        if !preserves_key && !is_accessor {
            group.push(format!("{} where {is_parsed}", field.deletion()));
        }
        group.push(format!(
            r#"merge_maps({record}, body, "upsert") where {is_parsed}"#
        ));
    } else if preserves_key && !is_accessor {
        group.set_if(&member_path(&record, key), &field.path(), &is_parsed);
    }
    group.set_if("body", &record, &is_parsed);
}

/// Drops the originals that are not kept, and returns the statements for the copies with a new tag.
fn convert_rewrite_tag(filter: &Directive, originals: &mut StatementGroup) -> StatementGroup {
    let mut emitted = StatementGroup::default();
    let selected = originals
        .condition
        .clone()
        .unwrap_or_else(|| "true".to_owned());
    let new_tag = emitted.variable(&[]);
    let keeps_original = originals.variable(&[]);
    for (key, rule) in filter.rules(&["rule"]) {
        let [field, pattern, template, keep] = split_words(rule);
        let Some(keep) = crate::scalar::parse_boolean(keep) else {
            filter.reject(
                key,
                "expected a field, a regular expression, a tag, and `true` or `false`",
            );
            continue;
        };
        let matches = field_matches(filter, key, field, pattern);
        let tag = expand_template(filter, key, template, &mut emitted);
        emitted.set_if(
            &new_tag,
            &tag,
            &format!("{new_tag} == nil and {selected} and {matches}"),
        );
        originals.set_if(
            &keeps_original,
            &keep.to_string(),
            &format!("{keeps_original} == nil and {matches}"),
        );
    }

    originals.drop_if(&format!("{keeps_original} == false"));
    emitted.drop_if(&format!("{new_tag} == nil"));
    emitted.set(TAG, &new_tag);
    emitted
}
