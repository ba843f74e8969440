//! Converts `[PARSER]` sections. Fluent Bit keeps a record whose text or time does not parse.

use super::{
    settings::{go_regex, is_on, plugin_name, set_backtracking_pattern, split_words},
    stock_parsers,
};
use crate::{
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

const GUESSED_SYSLOG: &str = "no readable file defines this parser, so messages are parsed as RFC 5424 or RFC 3164; provide the `parsers_file`";

/// Parses `source` with the first of the plugin's parsers that matches, and sets the event's time.
/// Returns a variable with the record, which is nil if none matches.
pub(super) fn add_parse_statements(
    root: &Directive,
    plugin: &Directive,
    source: &str,
    group: &mut StatementGroup,
) -> String {
    let mut rules = plugin.rules(&["parser", "merge_parser"]);
    rules.retain(|(_, name)| !name.is_empty());
    if rules.is_empty() && plugin_name(plugin) == "syslog" {
        rules.push(("parser", ""));
    }
    add_named_parsers(root, plugin, &rules, source, group)
}

/// Like [`add_parse_statements`], for pairs of a setting and the parser that it names.
pub(super) fn add_named_parsers(
    root: &Directive,
    plugin: &Directive,
    rules: &[(&str, &str)],
    source: &str,
    group: &mut StatementGroup,
) -> String {
    if rules.is_empty() {
        return group.variable(&[]);
    }

    group.set(PARSE_RESULT, "{}");
    for (key, name) in rules {
        for call in build_calls(root, plugin, key, name, source) {
            group.set_if(PARSE_RESULT, &call, &format!("{PARSED} == nil"));
        }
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

/// Returns the calls to try for one parser. An empty name is the default of the `syslog` input.
fn build_calls(
    root: &Directive,
    plugin: &Directive,
    key: &str,
    name: &str,
    source: &str,
) -> Vec<String> {
    let defined_name = if name.is_empty() {
        "syslog-rfc5424"
    } else {
        name
    };
    if let Some(parser) = find_definition(root, defined_name) {
        return vec![build_call(parser, source)];
    }

    let name = name.to_lowercase();
    let (names, assumption) = if stock_parsers::settings(&name).is_some() {
        (vec![name.as_str()], STOCK_PARSER)
    } else if name.starts_with("syslog") || plugin_name(plugin) == "syslog" {
        (vec!["syslog-rfc5424", "syslog-rfc3164"], GUESSED_SYSLOG)
    } else {
        plugin.reject(key, UNDEFINED_PARSER);
        return Vec::new();
    };
    plugin.report(DiagnosticLevel::Inexact, assumption);
    let parsers = names.into_iter().filter_map(stock_parser);
    parsers.map(|parser| build_call(&parser, source)).collect()
}

/// Finds a `[PARSER]` section. Without one of exactly this name, case is ignored.
pub(super) fn find_definition<'a>(root: &'a Directive, name: &str) -> Option<&'a Directive> {
    root.definition("parser", name).or_else(|| {
        let parsers = root.children.iter().filter(|it| it.name == "parser");
        let mut names = parsers.filter_map(|parser| parser.text("name"));
        root.definition("parser", names.find(|it| it.eq_ignore_ascii_case(name))?)
    })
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
            let pattern = parser.required("regex");
            if !set_backtracking_pattern(&mut call, parser, pattern)
                && let Some(regex) = go_regex(parser, "regex", pattern)
            {
                call.set_string("pattern", &regex);
            }
            call.set_flag("skip_empty", is_on(parser, "skip_empty_values", true));
            describe_types(parser, &mut call);
        }
        "logfmt" => {
            if is_on(parser, "logfmt_no_bare_keys", false) {
                parser.approximate("logfmt_no_bare_keys", "a key without a value is accepted");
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
    parser.ignore_unread_except("", "Fluent Bit does not apply it to this parser either");
    call.into_expression()
}

fn describe_types(parser: &Directive, call: &mut ParseCall) {
    let types = parser.constant("types").unwrap_or_default();
    let (supported, others): (Vec<_>, Vec<_>) = types
        .split_whitespace()
        .map(str::to_owned)
        .partition(|rule| {
            matches!(
                rule.rsplit_once(':'),
                Some((_, "string" | "integer" | "float" | "bool"))
            )
        });
    if !others.is_empty() {
        parser.approximate(
            "types",
            "a field stays a string unless its type is `integer`, `float` or `bool`",
        );
    }
    call.set_types(parser, supported);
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
    let Some(format) = parser.constant("time_format").filter(|it| !it.is_empty()) else {
        return parser.ignore("time_*", "it has no effect without `time_format`");
    };
    if ottl::fluent_time_formats(format).is_none() {
        parser.ignore("time_*", "");
        return parser.approximate(
            "time_format",
            "a time directive is not supported, so records keep the time at which they were read",
        );
    }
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
