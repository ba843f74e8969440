//! Converts `<filter>` directives.

use super::{
    directive::Directive,
    parse_call::{IS_PARSED, PARSED, ParseCall},
    parsers::ParserSettings,
    patterns::{compile_regex, filter_regex, needs_unicode, split_flags, tag_condition},
    statements::{RecordField, StatementGroup},
    strings::ottl_literal,
    transformer,
};
use crate::body::quote;

pub(super) fn convert(filter: &Directive) -> StatementGroup {
    let mut group = StatementGroup::default();
    match filter.plugin() {
        "grep" => convert_grep(filter, &mut group),
        "parser" => convert_parser(filter, &mut group),
        "record_transformer" => transformer::convert(filter, &mut group),
        "prometheus" => filter.unsupported("count the events with `otelcol.connector.count`"),
        "record_modifier" => transformer::convert_modifier(filter, &mut group),
        _ => filter.unsupported("rewrite it as an `otelcol.processor.transform`"),
    }
    group.condition = tag_condition(filter);
    group
}

/// Fluentd merges all `<and>` sections into one, and all `<or>` sections too.
fn convert_grep(filter: &Directive, group: &mut StatementGroup) {
    for (kind, operator, has_top_level, negation) in [
        ("regexp", "and", true, "not "),
        ("regexp", "or", false, "not "),
        ("exclude", "and", false, ""),
        ("exclude", "or", true, ""),
    ] {
        let parents = filter
            .sections(&[operator])
            .into_iter()
            .chain(has_top_level.then_some(filter));
        let rules = parents.flat_map(|parent| parent.sections(&[kind]));
        let mut tests: Vec<_> = rules
            .filter_map(|rule| {
                grep_test(rule, rule.required("key"), rule.required("pattern"), group)
            })
            .collect();

        for key in (1..=20)
            .filter(|_| has_top_level)
            .map(|number| format!("{kind}{number}"))
        {
            match filter.constant(&key).map(|it| it.split_once(' ')) {
                Some(Some((field, source))) => {
                    tests.extend(grep_test(filter, field, &format!("/{source}/"), group))
                }
                Some(None) => filter.reject(&key, "expected a field and a regular expression"),
                None => {}
            }
        }

        if !tests.is_empty() {
            group.drop_if(&format!(
                "{negation}({})",
                tests.join(&format!(" {operator} "))
            ));
        }
    }
}

fn grep_test(
    rule: &Directive,
    field: &str,
    pattern: &str,
    group: &mut StatementGroup,
) -> Option<String> {
    let field = RecordField::new(rule, "key", field);
    build_match(rule, &field.path(), pattern, group)
}

/// Returns the condition that the value at `path`, as a string, matches a Ruby pattern.
pub(super) fn build_match(
    rule: &Directive,
    path: &str,
    pattern: &str,
    group: &mut StatementGroup,
) -> Option<String> {
    let mut value = group.stringify(path);
    let (source, flags) = split_flags(pattern);
    let mut call = ParseCall::new(&value, "fluentd", "regex");
    if needs_unicode(source) && call.set_ruby_pattern(rule, source, flags) {
        return Some(format!("Len({}) > 0", call.into_expression()));
    }

    let regex = filter_regex(rule, "pattern", pattern)?;
    // Ruby sees no empty line after a final line break, which Docker's records have.
    if compile_regex(&regex)?.is_match("") {
        value = format!(r#"TrimSuffix({value}, "\n")"#);
    }
    Some(format!("IsMatch({value}, {})", quote(&regex)))
}

fn convert_parser(filter: &Directive, group: &mut StatementGroup) {
    filter.ignore(
        "emit_invalid_record_to_error",
        "events that do not parse are counted and logged",
    );
    filter.ignore(
        "replace_invalid_sequence",
        "invalid UTF-8 is always replaced",
    );

    let field = RecordField::new(filter, "key_name", filter.required("key_name"));
    ParserSettings::from_plugin(filter, "").convert(
        &field.path(),
        !filter.flag("reserve_time", false),
        group,
    );

    if filter.flag("remove_key_name_field", false) {
        group.push(format!("{} where {IS_PARSED}", field.deletion()));
    }
    if let Some(prefix) = filter.text("inject_key_prefix") {
        group.set(
            PARSED,
            &format!(
                r#"MapKeys({PARSED}, (key, value) => Concat([{}, key], ""))"#,
                ottl_literal(prefix)
            ),
        );
    }

    let values = match filter.text("hash_value_field") {
        Some(key) => format!("{{{}: {PARSED}}}", ottl_literal(key)),
        None => PARSED.to_owned(),
    };
    if filter.flag("reserve_data", false) {
        group.set_if(PARSED, "{}", &format!("not {IS_PARSED}"));
        group.push(format!(r#"merge_maps(body, {values}, "upsert")"#));
    } else {
        group.fail_if(&format!("not {IS_PARSED}"));
        group.set("body", &values);
    }
}
