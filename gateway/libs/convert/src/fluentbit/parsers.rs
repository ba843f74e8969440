//! Converts `[PARSER]` sections. Fluent Bit keeps a record whose text or time does not parse.

use super::settings::{is_on, plugin_name, split_words};
use crate::{
    fluentbit::stock_parsers,
    fluentd::{
        directive::Directive,
        parse_call::{PARSE_RESULT, PARSED, PARSED_TIME, ParseCall},
        statements::StatementGroup,
        time::set_input_format,
    },
    report::DiagnosticLevel,
};

const STOCK_PARSER: &str = "no readable file defines this parser, so the definition that ships with Fluent Bit applies; provide the `parsers_file` to confirm it";
const UNDEFINED_PARSER: &str = "no readable file defines this parser; copy Fluent Bit's parser file to this host, and name it in `parsers_file`";

/// Parses `source` with the first of the plugin's parsers that matches, and sets the event's time.
/// Returns a variable with the record, which is nil if none matches.
pub(super) fn add_parse_statements(
    root: &Directive,
    plugin: &Directive,
    source: &str,
    group: &mut StatementGroup,
) -> String {
    let mut rules = plugin.rules(&["parser", "merge_parser"]);
    if rules.is_empty() && plugin_name(plugin) == "syslog" {
        rules.push(("parser", "syslog-rfc5424"));
    }
    if rules.is_empty() {
        return group.variable(&[]);
    }

    group.set(PARSE_RESULT, "{}");
    for (key, name) in rules {
        let call = if let Some(parser) = root.definition("parser", name) {
            build_call(parser, source)
        } else if let Some(parser) = stock_parser(name) {
            plugin.report(DiagnosticLevel::Inexact, STOCK_PARSER);
            build_call(&parser, source)
        } else {
            plugin.reject(key, UNDEFINED_PARSER);
            continue;
        };
        group.set_if(PARSE_RESULT, &call, &format!("{PARSED} == nil"));
    }

    group.set_if(
        "time_unix_nano",
        PARSED_TIME,
        &format!("IsInt({PARSED_TIME})"),
    );
    // The `syslog` input drops such a record, which the ledger counts.
    if plugin_name(plugin) != "syslog" {
        group.push(format!("report_unparsed() where {PARSED_TIME} == false or {PARSED} == nil and IsString({source})"));
    }
    PARSED.to_owned()
}

fn stock_parser(name: &str) -> Option<Directive> {
    let mut parser = Directive::default();
    for (key, value) in stock_parsers::settings(name)? {
        parser.push_parameter(key.to_owned(), value.to_owned(), 0);
    }
    Some(parser)
}

fn build_call(parser: &Directive, source: &str) -> String {
    let format = parser.required("format").to_lowercase();
    let mut call = ParseCall::new(
        source,
        "fluentbit",
        if matches!(format.as_str(), "logfmt" | "regex") {
            format.as_str()
        } else {
            "json"
        },
    );
    match format.as_str() {
        "regex" => {
            call.set_pattern(parser, "regex", parser.required("regex"));
            call.set_flag("skip_empty", is_on(parser, "skip_empty_values", true));
            describe_types(parser, &mut call);
        }
        "logfmt" => {
            if is_on(parser, "logfmt_no_bare_keys", false) {
                parser.reject("logfmt_no_bare_keys", "only `off` is supported");
            }
            parser.report(
                DiagnosticLevel::Warning,
                "a quoted value is unescaped only if it is a valid JSON string",
            );
            describe_types(parser, &mut call);
        }
        "json" => parser.ignore(
            "regex types skip_empty_values",
            "Fluent Bit does not apply it to JSON",
        ),
        _ => parser.reject("format", "expected `json`, `logfmt` or `regex`"),
    }

    call.set_list("decode", list_decoders(parser));
    describe_time(parser, &mut call);
    parser.ignore_unread_except(
        "time_*",
        "Fluent Bit does not apply it to this parser either",
    );
    call.into_expression()
}

fn describe_types(parser: &Directive, call: &mut ParseCall) {
    let types = parser.constant("types").unwrap_or_default();
    call.set_types(
        parser,
        types.split_whitespace().map(str::to_owned).collect(),
    );
}

fn list_decoders(parser: &Directive) -> Vec<String> {
    let mut rules = Vec::new();
    for (setting, rule) in parser.rules(&["decode_field", "decode_field_as"]) {
        match (setting, split_words(rule)) {
            ("decode_field", ["json", key, _]) => rules.push(format!("{key}:merge")),
            (_, ["json", key, _]) => rules.push(format!("{key}:replace")),
            _ => {
                let message = "only the `json` decoder is applied, so escape sequences are not decoded a second time";
                parser.report(DiagnosticLevel::Inexact, message);
            }
        }
    }
    rules
}

fn describe_time(parser: &Directive, call: &mut ParseCall) {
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
    call.set_string("time_key", key);
    set_input_format(parser, format, zone, call);
    call.set_flag("keep_time", is_on(parser, "time_keep", false));
}
