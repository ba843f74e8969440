//! Converts the time settings of parsers and outputs.

use super::{directive::Directive, parse_call::ParseCall, strings::ottl_literal};
use crate::{body::quote, report::DiagnosticLevel};

/// In OTTL, `%S` also reads a fraction, and `%z` reads `Z` and offsets with a colon.
pub(super) const ISO_8601: [&str; 2] = ["%FT%T", "%FT%T%z"];

/// How a parser reads its time field without `time_format` or `time_type`.
#[derive(Clone, Copy)]
pub(super) enum DefaultTime {
    Format(&'static str),
    Iso8601,
    /// Seconds since the epoch.
    Number,
    /// Ruby's `Time.parse`, which guesses the format.
    Guessed,
}

/// Adds the format and zone of a parser's time field.
pub(super) fn describe_input(parser: &Directive, default: DefaultTime, call: &mut ParseCall) {
    match (
        parser.constant("time_type"),
        parser.constant("time_format"),
        default,
    ) {
        (Some("unixtime"), ..) | (None | Some("string"), Some("%s"), _) => {
            call.set_string("time_format", "unixtime")
        }
        (Some("float"), ..) | (None, None, DefaultTime::Number) => {
            call.set_string("time_format", "float")
        }
        (Some(other), ..) if other != "string" => {
            parser.reject("time_type", "expected `string`, `unixtime` or `float`")
        }
        (_, Some("%iso8601"), _) | (_, None, DefaultTime::Iso8601) => {
            call.set_string("time_format", "%iso8601");
            call.set_string("zone", section_zone(parser));
        }
        (_, Some(format), _) | (_, None, DefaultTime::Format(format)) => {
            set_input_format(parser, format, section_zone(parser), call)
        }
        _ => {
            parser.report(DiagnosticLevel::Inexact, "without `time_format`, only the common formats of ISO 8601, RFC 2822, syslog and `ctime` are read; an event with another format keeps the field and gets the current time");
            call.set_string("time_format", "%guess");
            call.set_string("zone", section_zone(parser));
        }
    }
}

/// Checks a `strptime` format, and adds it to the call.
pub(crate) fn set_input_format(parser: &Directive, format: &str, zone: &str, call: &mut ParseCall) {
    if ottl::fluent_time_formats(format).is_none() {
        parser.reject(
            "time_format",
            "a time directive is not supported; use plain ones such as `%Y-%m-%d`",
        );
        return;
    }
    let has_any = |directives: &str| directives.split(' ').any(|it| format.contains(it));
    if has_any("%Y %y") && !has_any("%d %-d %e %j") {
        parser.reject("time_format", "a format with a year also needs a day");
    }
    if format.contains("%Z") {
        parser.report(DiagnosticLevel::Inexact, "`%Z` reads an offset, `Z`, `UTC` or `GMT`; a time with another zone name does not parse, so use `%z`, or the literal name and a configured zone");
    }
    call.set_string("time_format", format);
    call.set_string("zone", zone);
}

/// The time zone of a section, which is empty for that of the host.
pub(super) fn section_zone(section: &Directive) -> &str {
    let is_utc = section.flag("utc", false) | !section.flag("localtime", true);
    section
        .constant("timezone")
        .unwrap_or(if is_utc { "UTC" } else { "" })
}

/// The expression for the event's time in an output.
pub(super) fn output_expression(
    section: &Directive,
    layout: Option<&str>,
    default_type: &str,
) -> String {
    let zone = section_zone(section);
    match section.constant("time_type").unwrap_or(default_type) {
        "float" => r#"Double(RubyTime(time, "%s.%6N"))"#.to_owned(),
        "unixtime" => "UnixSeconds(time)".to_owned(),
        "unixtime_millis" => "UnixMilli(time)".to_owned(),
        "unixtime_micros" => "UnixMicro(time)".to_owned(),
        "unixtime_nanos" => "UnixNano(time)".to_owned(),
        _ => {
            section.require("time_type", "string");
            let layout = layout.unwrap_or(if zone == "UTC" { "%FT%TZ" } else { "%FT%T%:z" });
            format!(
                "RubyTime(time, {}, {})",
                output_format(section, "time_format", layout),
                quote(zone)
            )
        }
    }
}

/// The format argument of `RubyTime`, from the parameter `key`.
pub(crate) fn output_format(section: &Directive, key: &str, layout: &str) -> String {
    if ottl::ruby_time_format(layout).is_none() {
        section.reject(
            key,
            "a time directive is not supported; use plain ones such as `%Y%m%d`",
        );
    }
    ottl_literal(layout)
}
