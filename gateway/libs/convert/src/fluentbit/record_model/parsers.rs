//! Converts `[PARSER]` sections. Fluent Bit keeps a record whose text or time does not parse.

use super::settings::{is_on, split_words};
use crate::{
    body::quote,
    fluentd::{
        directive::Directive,
        parsers::{IS_PARSED, PARSED, cast},
        patterns::ruby_regex,
        statements::{StatementGroup, member},
        time::parse_with_format,
    },
    report::DiagnosticLevel,
};

/// Parses `source` with the first of the plugin's parsers that matches, and sets the event's time.
/// Returns a variable with the record, which is nil if none matches.
pub(super) fn parse(
    root: &Directive,
    plugin: &Directive,
    source: &str,
    group: &mut StatementGroup,
) -> String {
    let record = group.variable(&[]);
    for (key, name) in plugin.rules(&["parser", "merge_parser"]) {
        let condition = format!("{record} == nil and IsString({source})");
        if let Some(parser) = root.definition("parser", name) {
            apply(parser, source, &condition, group);
        } else if let Some(parser) = stock_parser(name) {
            plugin.report(DiagnosticLevel::Inexact, "no readable file defines this parser, so the definition that ships with Fluent Bit applies; provide the `parsers_file` to confirm it");
            apply(&parser, source, &condition, group);
        } else {
            plugin.reject(key, "no readable file defines this parser; copy Fluent Bit's parser file to this host, and name it in `parsers_file`");
        }
        group.set_if(&record, PARSED, IS_PARSED);
        group.set(PARSED, "false");
    }
    record
}

fn stock_parser(name: &str) -> Option<Directive> {
    let (format, time_format, time_keep) = match name {
        "json" => ("json", "%d/%b/%Y:%T %z", "off"),
        "docker" => ("json", "%FT%T.%L", "on"),
        "cri" => ("regex", "%FT%T.%L%z", "on"),
        _ => return None,
    };
    let cri_line = r"^(?<time>\S+) (?<stream>std(?:out|err)) (?<logtag>\S*) (?<message>.*)";

    let mut parser = Directive::default();
    for (key, value) in [
        ("format", format),
        ("regex", cri_line),
        ("time_format", time_format),
        ("time_keep", time_keep),
    ] {
        parser.push_parameter(key.to_owned(), value.to_owned(), 0);
    }
    Some(parser)
}

fn apply(parser: &Directive, source: &str, condition: &str, group: &mut StatementGroup) {
    let is_regex = parser.required("format").eq_ignore_ascii_case("regex");
    if is_regex {
        let Some(regex) = ruby_regex(parser, "regex", parser.required("regex")) else {
            return;
        };
        let arguments = format!("{source}, {}", quote(&regex));
        group.set_if(
            PARSED,
            &format!("ExtractPatterns({arguments})"),
            &format!("{condition} and IsMatch({arguments})"),
        );
        if is_on(parser, "skip_empty_values", true) {
            group.set_if(
                PARSED,
                &format!(r#"Filter({PARSED}, (key, value) => value != "")"#),
                IS_PARSED,
            );
        }
    } else {
        if !parser.required("format").eq_ignore_ascii_case("json") {
            parser.reject("format", "expected `json` or `regex`");
        }
        parser.ignore(
            "types skip_empty_values",
            "Fluent Bit does not apply it to JSON",
        );
        group.set_if(
            PARSED,
            &format!("ParseJSON({source}, parse_ints=true)"),
            condition,
        );
    }

    decode_fields(parser, group);
    take_time(parser, is_regex, group);
    for rule in parser
        .constant("types")
        .filter(|_| is_regex)
        .unwrap_or_default()
        .split_whitespace()
    {
        match rule.split_once(':') {
            Some((key, "bool")) => {
                let field = member(PARSED, key);
                for value in ["true", "false"] {
                    group.set_if(
                        &field,
                        value,
                        &format!(r#"IsMatch({field}, "(?i)^{value}")"#),
                    );
                }
            }
            Some((key, kind)) if cast(key, kind, group).is_some() => {}
            _ => parser.reject("types", "expected `string`, `integer`, `float` or `bool`"),
        }
    }
}

fn decode_fields(parser: &Directive, group: &mut StatementGroup) {
    for (setting, rule) in parser.rules(&["decode_field", "decode_field_as"]) {
        let [decoder, key, _] = split_words(rule);
        if decoder != "json" {
            parser.report(DiagnosticLevel::Inexact, "only the `json` decoder is applied, so escape sequences are not decoded a second time");
            continue;
        }

        let field = member(PARSED, key);
        let decoded = group.variable(&[&format!("ParseJSON({field}, parse_ints=true)")]);
        if setting == "decode_field" {
            group.push(format!(r#"merge_maps({PARSED}, {decoded}, "upsert")"#));
        } else {
            group.set_if(&field, &decoded, &format!("IsMap({decoded})"));
        }
    }
}

fn take_time(parser: &Directive, is_regex: bool, group: &mut StatementGroup) {
    let Some(format) = parser.constant("time_format") else {
        return parser.ignore("time_*", "it has no effect without `time_format`");
    };
    if !is_on(parser, "time_strict", true) {
        parser.report(
            DiagnosticLevel::Inexact,
            "a time that matches only the start of `time_format` is not used",
        );
    }

    let key = parser.constant("time_key").unwrap_or("time");
    let offset = parser
        .constant("time_offset")
        .filter(|offset| *offset != "Z");
    let zone = if is_on(parser, "time_system_timezone", false) {
        ""
    } else {
        parser.constant("time_zone").or(offset).unwrap_or("UTC")
    };
    let time = group.variable(&[&parse_with_format(
        parser,
        &member(PARSED, key),
        format,
        zone,
    )]);
    group.set_if("time_unix_nano", &time, &format!("{time} != nil"));

    let deletion = format!("delete_key({PARSED}, {})", quote(key));
    if !is_on(parser, "time_keep", false) {
        group.push(format!("{deletion} where {time} != nil"));
    }
    // Unlike the JSON parser, this one omits a time that it cannot read.
    if is_regex {
        group.push(format!("{deletion} where {time} == nil"));
    }
}
