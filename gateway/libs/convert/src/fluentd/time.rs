//! Converts the time settings of parsers and outputs.

use super::{directive::Directive, statements::StatementGroup, strings::literal};
use crate::{body::quote, events::escape, report::DiagnosticLevel};

/// In OTTL, `%S` also reads a fraction, and `%z` reads `Z` and offsets with a colon.
pub(super) const ISO_8601: [&str; 2] = ["%FT%T", "%FT%T%z"];

/// The directives that Ruby and OTTL read alike.
const SAME_DIRECTIVES: &str = "YymdebBhaAHIpMSFTRz";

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
    let formats = match (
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
            parser.reject("time_type", "expected `string`, `unixtime` or `float`");
            None
        }
        (_, Some("%iso8601"), _) | (_, None, DefaultTime::Iso8601) => {
            Some(ISO_8601.map(str::to_owned).to_vec())
        }
        (_, Some(format), _) | (_, None, DefaultTime::Format(format)) => {
            match format.strip_suffix("%Z") {
                Some(start) => {
                    parser.report(DiagnosticLevel::Inexact, "`%Z` reads an offset, `Z`, `UTC` or `GMT`; an event with another zone name is dropped, so use `%z`, or the literal name and `timezone`");
                    layout(start).map(|it| {
                        ["UTC", "GMT", "%z"]
                            .map(|zone| format!("{it}{zone}"))
                            .to_vec()
                    })
                }
                None => layout(format).map(|it| vec![it]),
            }
        }
        _ => None,
    };
    let Some(formats) = formats else {
        parser.reject("time_format", &format!("set it to `%iso8601`, or to a date and time with a fraction only after `%S` and the directives `{SAME_DIRECTIVES}`"));
        return "observed_time_unix_nano".to_owned();
    };
    let has_zone_name = parser
        .constant("time_format")
        .is_some_and(|it| it.ends_with("%Z"));
    let zone = match zone(parser) {
        _ if has_zone_name => "UTC",
        "" => "Local",
        name => name,
    };
    let field = match parser
        .constant("time_format")
        .filter(|it| *it != "%iso8601")
    {
        Some(format) => group.variable(&[&format!(
            r#"ExtractPatterns({field}, {})["time"]"#,
            quote(&prefix_regex(format))
        )]),
        None => field.to_owned(),
    };
    let variable = group.variable(&[]);
    for format in formats {
        let arguments = if format.contains("%z") {
            format!("{field}, {}", quote(&format))
        } else if zone.starts_with(['+', '-']) {
            format!(
                "Concat([{field}, {}], \" \"), {}",
                quote(zone),
                quote(&format!("{format} %z"))
            )
        } else {
            format!("{field}, {}, {}", quote(&format), quote(zone))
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
pub(super) fn output_format(section: &Directive, key: &str, layout: &str) -> String {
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

/// Matches the part of a value that a format reads. Fluentd ignores the rest, such as a final `Z`.
fn prefix_regex(format: &str) -> String {
    let text = |text: &str| escape(text).replace(' ', " *");
    let format = format
        .replace("%F", "%Y-%m-%d")
        .replace("%T", "%R:%S")
        .replace("%R", "%H:%M");
    let mut parts = format.split('%');
    let mut regex = format!("^(?P<time>{}", text(parts.next().unwrap_or_default()));
    for part in parts {
        let mut rest = part.trim_start_matches([':', '3', '6', '9']).chars();
        regex += match rest.next() {
            Some('Y' | 'L' | 'N') => "[0-9]+",
            Some('a' | 'A' | 'b' | 'B' | 'h' | 'p') => "[A-Za-z]+",
            Some('z' | 'Z') => "(?:[A-Z]+|[-+][0-9:]+)",
            _ => " ?[0-9][0-9]?",
        };
        regex += &text(rest.as_str());
    }
    regex + ")"
}

fn layout(format: &str) -> Option<String> {
    let mut layout = format.replace("%T", "%H:%M:%S").replace("%:z", "%z");
    for fraction in ["%L", "%N", "%3N", "%6N", "%9N"] {
        for separator in ['.', ','] {
            layout = layout.replace(&format!("%S{separator}{fraction}"), "%S");
        }
    }
    let is_known = layout
        .split('%')
        .skip(1)
        .all(|it| it.starts_with(|first| SAME_DIRECTIVES.contains(first)));
    let has_day = ["%d", "%e", "%F"].into_iter().any(|it| layout.contains(it));
    (is_known && has_day).then_some(layout)
}
