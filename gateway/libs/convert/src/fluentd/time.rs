//! Converts the time settings of a parser.

use super::{directive::Directive, statements::StatementGroup};
use crate::{body::quote, report::DiagnosticLevel};

/// In OTTL, `%S` also reads a fraction, and `%z` reads `Z` and offsets with a colon.
pub(super) const ISO_8601: [&str; 2] = ["%FT%T", "%FT%T%z"];

/// The directives that Ruby and OTTL read alike.
const SAME_DIRECTIVES: &str = "YymdebBhaAHIpMSFTRz";

/// How a parser reads its time field without `time_format` or `time_type`.
#[derive(Clone, Copy)]
pub(super) enum DefaultTime {
    Format(&'static str),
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
        (_, Some("%iso8601"), _) => Some(ISO_8601.map(str::to_owned).to_vec()),
        (_, Some(format), _) | (_, None, DefaultTime::Format(format)) => {
            layout(format).map(|it| vec![it])
        }
        _ => None,
    };
    let Some(formats) = formats else {
        parser.reject("time_format", &format!("set it to `%iso8601`, or to a date and time with a fraction only after `%S` and the directives `{SAME_DIRECTIVES}`"));
        return "observed_time_unix_nano".to_owned();
    };
    let is_utc = parser.flag("utc", false) | !parser.flag("localtime", true);
    let zone = parser
        .constant("timezone")
        .unwrap_or(if is_utc { "UTC" } else { "" });
    let variable = group.variable(&[]);
    for format in formats {
        if zone.is_empty() && format.ends_with('Z') {
            parser.report(DiagnosticLevel::Warning, "a literal `Z` in `time_format` means UTC, whereas Fluentd uses the host's time zone");
        }
        let arguments = if zone.is_empty() || format.contains("%z") {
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
