//! Converts the `multiline` filter.

use super::settings::{delimit_regex, is_on, match_condition, reject_plugin, split_words};
use crate::{
    fluentd::{
        ComponentList, NextInputs,
        directive::Directive,
        joiner::{RecordJoiner, build_line_match},
        strings::is_dynamic,
    },
    report::DiagnosticLevel,
};

pub(super) fn convert(
    root: &Directive,
    filter: &Directive,
    next: NextInputs,
    components: &mut ComponentList,
) -> NextInputs {
    let definition = match filter.rules(&["multiline.parser"]).as_slice() {
        [(_, name)] => root.definition("multiline_parser", name),
        _ => None,
    };
    let Some(parser) = definition else {
        reject_plugin(
            filter,
            "`multiline.parser` must name one parser in a readable `parsers_file`; the built-in ones are not supported",
        );
        return next;
    };

    parser.require("type", "regex");
    filter.require("mode", "parser");
    filter.ignore(
        "flush_ms debug_flush",
        "the parser's `flush_timeout` applies",
    );
    if !is_on(filter, "buffer", true) {
        filter.reject("buffer", "only `on` is supported");
    }
    filter.report(DiagnosticLevel::Inexact, "each line that matches no continuation rule begins a record, even if it does not match `start_state`; joined records do not pass through earlier filters again");

    let default_key = parser.constant("key_content");
    let key = filter
        .constant("multiline.key_content")
        .or(default_key)
        .unwrap_or_else(|| filter.required("multiline.key_content"));
    let joiner = RecordJoiner {
        selection: match_condition(filter),
        key,
        stream_key: None,
        is_first: format!("not ({})", build_continuation(parser, key)),
        separator: None,
        timeout: format!("{}ms", parser.constant("flush_timeout").unwrap_or("4000")),
    };
    let name = filter
        .constant("alias")
        .or(filter.constant("match"))
        .unwrap_or_default();
    joiner.add_components(&format!("multiline_{name}"), &next, components)
}

/// The condition that `field` continues a record. With one state besides the start, that does not
/// depend on earlier lines.
fn build_continuation(parser: &Directive, field: &str) -> String {
    let mut states = Vec::new();
    let mut tests = Vec::new();
    for (key, rule) in parser.rules(&["rule"]) {
        if is_dynamic(rule) {
            parser.reject(key, "substitute the variable in the regular expression");
            continue;
        }

        let [state, pattern, next_state] = split_words(rule);
        states.push(next_state);
        if state != "start_state" {
            states.push(state);
            tests.push(build_line_match(
                parser,
                key,
                &delimit_regex(pattern),
                field,
            ));
        }
    }

    states.dedup();
    if states.len() != 1 || tests.is_empty() {
        parser.reject(
            "rule",
            "expected `start_state` and one other state, to which every rule leads",
        );
        return "false".to_owned();
    }
    tests.join(" or ")
}
