//! Converts the time settings of parsers and outputs.

use super::{directive::Directive, statements::StatementGroup, strings::literal};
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

/// Returns a variable with the time in `field` as Unix nanoseconds, which is nil if it is invalid.
pub(super) fn parse(
    parser: &Directive,
    default: DefaultTime,
    field: &str,
    group: &mut StatementGroup,
) -> String {
    match (
        parser.constant("time_type"),
        parser.constant("time_format"),
        default,
    ) {
        (Some("unixtime"), ..) | (None | Some("string"), Some("%s"), _) => {
            return number(field, false, group);
        }
        (Some("float"), ..) | (None, None, DefaultTime::Number) => {
            return number(field, true, group);
        }
        (Some(other), ..) if other != "string" => {
            parser.reject("time_type", "expected `string`, `unixtime` or `float`")
        }
        (_, Some("%iso8601"), _) | (_, None, DefaultTime::Iso8601) => {
            return parse_iso_8601(parser, field, group);
        }
        (_, Some(format), _) | (_, None, DefaultTime::Format(format)) => {
            return group.variable(&[&parse_with_format(parser, field, format, zone(parser))]);
        }
        _ => parser.reject(
            "time_format",
            "set it to `%iso8601` or to the format of the time field",
        ),
    }
    "observed_time_unix_nano".to_owned()
}

/// The expression that reads `field` with a `strptime` format, as Unix nanoseconds.
pub(crate) fn parse_with_format(
    parser: &Directive,
    field: &str,
    format: &str,
    zone: &str,
) -> String {
    if ottl::fluent_time_formats(format).is_none() {
        parser.reject(
            "time_format",
            "a time directive is not supported; use plain ones such as `%Y-%m-%d`",
        );
        return "observed_time_unix_nano".to_owned();
    }
    let has_any = |directives: &str| directives.split(' ').any(|it| format.contains(it));
    if has_any("%Y %y") && !has_any("%d %-d %e %j") {
        parser.reject("time_format", "a format with a year also needs a day");
    }
    if format.contains("%Z") {
        parser.report(DiagnosticLevel::Inexact, "`%Z` reads an offset, `Z`, `UTC` or `GMT`; a time with another zone name does not parse, so use `%z`, or the literal name and a configured zone");
    }
    format!("FluentTime({field}, {}, {})", quote(format), quote(zone))
}

fn parse_iso_8601(parser: &Directive, field: &str, group: &mut StatementGroup) -> String {
    let zone = match zone(parser) {
        "" => "Local",
        name => name,
    };
    let variable = group.variable(&[]);
    for format in ISO_8601 {
        let arguments = if format.contains("%z") {
            format!("{field}, {}", quote(format))
        } else if zone.starts_with(['+', '-']) {
            format!(
                "Concat([{field}, {}], \" \"), {}",
                quote(zone),
                quote(&format!("{format} %z"))
            )
        } else {
            format!("{field}, {}, {}", quote(format), quote(zone))
        };
        group.set(&variable, &format!("UnixNano(Time({arguments}))"));
    }
    variable
}

/// The time zone of a section, which is empty for that of the host.
pub(super) fn zone(section: &Directive) -> &str {
    let is_utc = section.flag("utc", false) | !section.flag("localtime", true);
    section
        .constant("timezone")
        .unwrap_or(if is_utc { "UTC" } else { "" })
}

/// The expression for the event's time in an output.
pub(super) fn format(section: &Directive, layout: Option<&str>, default_type: &str) -> String {
    let zone = zone(section);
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
    literal(layout)
}

/// Reads the digits as text, because a double cannot hold nanoseconds.
fn number(field: &str, has_fraction: bool, group: &mut StatementGroup) -> String {
    let parts = group.variable(&[&format!(
        r#"ExtractPatterns(String({field}), "^(?P<whole>[0-9]*)[^.]*[.]?(?P<fraction>[0-9]*)")"#
    )]);
    let fraction = if has_fraction {
        format!(r#"Substring(Concat([{parts}["fraction"], "000000000"], ""), 0, 9)"#)
    } else {
        quote("000000000")
    };
    let nanoseconds = format!(r#"Int(Concat([{parts}["whole"], {fraction}], ""))"#);
    // Fluentd keeps an event whose time is out of range, such as one in milliseconds.
    let variable = group.variable(&[]);
    for value in ["observed_time_unix_nano", &nanoseconds] {
        group.set_if(&variable, value, &format!("{parts} != nil"));
    }
    variable
}
