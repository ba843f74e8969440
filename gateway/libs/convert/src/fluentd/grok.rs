//! Converts the `grok` and `multiline_grok` parsers of fluent-plugin-grok-parser.

use super::{
    directive::Directive,
    parse_call::{IS_PARSED, PARSE_RESULT, PARSED, ParseCall},
    statements::{StatementGroup, member_path},
    strings::ottl_literal,
    time::{self, DefaultTime},
};
use crate::report::DiagnosticLevel;

const PATTERNS: &str = include_str!("grok/patterns.txt");

/// Parses `source` into [`PARSE_RESULT`] with the first pattern that matches.
pub(super) fn convert(
    parser: &Directive,
    source: &str,
    is_multiline: bool,
    group: &mut StatementGroup,
) {
    parser.require("grok_pattern_series", "legacy");
    let (key, rules) = match parser.text("grok_pattern") {
        Some(_) => ("grok_pattern", vec![parser]),
        None => ("pattern", parser.sections(&["grok"])),
    };
    if rules.is_empty() {
        parser.report(
            DiagnosticLevel::Error,
            "`grok_pattern` or a `<grok>` section is required",
        );
    }

    group.set(PARSE_RESULT, "{}");
    let unmatched = format!("not {IS_PARSED}");
    let matched_name = group.variable(&[]);
    let name_key = parser.text("grok_name_key");
    for (index, rule) in rules.into_iter().enumerate() {
        let name = match rule.text("name") {
            _ if key == "grok_pattern" => ottl_literal(key),
            Some(name) => ottl_literal(name),
            None => index.to_string(),
        };
        if name_key.is_some() {
            group.set_if(&matched_name, &name, &unmatched);
        }

        let mut call = ParseCall::new(source, "fluentd", "regex");
        let regex = describe_pattern(rule, key, is_multiline, &mut call);
        describe_time(parser, rule, &regex, &mut call);
        group.set_if(PARSE_RESULT, &call.into_expression(), &unmatched);
    }
    if let Some(key) = name_key {
        group.set_if(&member_path(PARSED, key), &matched_name, IS_PARSED);
    }

    // The plugin keeps text that matches no pattern.
    let mut fallback = format!(r#""message": {source}"#);
    if let Some(key) = parser.text("grok_failure_key") {
        fallback += &format!(r#", {}: "No grok pattern matched""#, ottl_literal(key));
    }
    group.set_if(
        PARSED,
        &format!("{{{fallback}}}"),
        &format!("{unmatched} and IsString({source})"),
    );
}

/// Adds the pattern and its types to the call, and returns the expanded pattern.
fn describe_pattern(
    rule: &Directive,
    key: &str,
    is_multiline: bool,
    call: &mut ParseCall,
) -> String {
    let pattern = rule.required(key);
    if pattern.starts_with('/') {
        rule.reject(
            key,
            r"Fluentd reads a leading slash as a delimiter; remove the delimiters, or write `\/`",
        );
    }

    let mut types = Vec::new();
    let regex = match expand_references(pattern, &mut types) {
        Ok(regex) => regex,
        Err(name) => {
            rule.reject(
                key,
                &format!("the pattern `{name}` is unknown; replace it with its definition"),
            );
            return String::new();
        }
    };

    let flags = if is_multiline { "m" } else { "" };
    if !call.set_ruby_pattern(rule, &regex, flags) {
        rule.reject(
            key,
            "the regular expression is invalid, or has a backreference or inline flags",
        );
    }
    call.set_types(rule, types);
    regex
}

/// Replaces each `%{PATTERN:field:type}`. The error is the name of an unknown pattern.
fn expand_references<'a>(mut rest: &'a str, types: &mut Vec<String>) -> Result<String, &'a str> {
    let mut regex = String::new();
    while let Some((before, after)) = rest.split_once("%{")
        && let Some((reference, after)) = after.split_once('}')
    {
        let (name, capture) = reference.split_once(':').unwrap_or((reference, ""));
        let definition = PATTERNS
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
            .ok_or(name)?;
        let expanded = expand_references(definition, types)?;

        regex += &match capture {
            "" => format!("{before}(?:{expanded})"),
            _ => format!("{before}(?<{}>{expanded})", read_field(capture, types)),
        };
        rest = after;
    }
    Ok(regex + rest)
}

/// Returns the field's name, in which `[a][b]` stands for `a.b`, and records its type.
fn read_field(capture: &str, types: &mut Vec<String>) -> String {
    let (field, kind) = capture.split_once(':').unwrap_or((capture, "string"));
    let name = field
        .strip_prefix('[')
        .and_then(|path| path.strip_suffix(']'))
        .map_or_else(|| field.to_owned(), |path| path.replace("][", "."));
    if kind != "string" {
        types.push(format!("{name}:{kind}"));
    }
    name
}

/// A `<grok>` section inherits the parser's time settings, except for `time_key`.
fn describe_time(parser: &Directive, rule: &Directive, regex: &str, call: &mut ParseCall) {
    parser.ignore("time_key time_format timezone keep_time_key", "");
    rule.ignore("time_format timezone keep_time_key", "");
    let time_key = rule.constant("time_key").unwrap_or("time");
    if !regex.contains(&format!("(?<{time_key}>")) {
        return;
    }

    let owner = if rule.text("time_format").is_some() {
        rule
    } else {
        parser
    };
    if rule.text("timezone").or(parser.text("timezone")) != owner.text("timezone") {
        rule.reject("timezone", "set it in the same section as `time_format`");
    }
    call.set_string("time_key", time_key);
    time::describe_input(owner, DefaultTime::Guessed, call);
    call.set_flag(
        "keep_time",
        rule.flag("keep_time_key", false) || parser.flag("keep_time_key", false),
    );
}
