//! Date and time functions.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp, Zoned, tz::TimeZone};
use syntax::{format_duration, parse_duration};

use super::{Args, CallResult, FunctionEntry, text_result};
use crate::template::{TemplateError, value::TemplateValue};
use crate::{template::clock, time::TimeLayout};

/// Converts a value to a time, falling back to the current time.
fn to_time(value: &TemplateValue) -> Zoned {
    let found = match value {
        TemplateValue::Time(time) => return (**time).clone(),
        TemplateValue::Int(seconds) | TemplateValue::Long(seconds) => {
            Timestamp::from_second(*seconds).ok()
        }
        _ => None,
    };
    found
        .unwrap_or_else(clock::timestamp)
        .to_zoned(TimeZone::system())
}

fn format_date(layout: &str, value: &TemplateValue, zone: &str) -> CallResult {
    let zone = match zone {
        "Local" => TimeZone::system(),
        zone => TimeZone::get(zone).unwrap_or(TimeZone::UTC),
    };
    text_result(TimeLayout::new(layout).format(&to_time(value).with_time_zone(zone)))
}

const HTML_DATE: &str = "2006-01-02";

/// Parses a possibly negative duration.
fn parse_signed_duration(duration: &str) -> Result<SignedDuration, TemplateError> {
    let (is_negative, size) = match duration.strip_prefix('-') {
        Some(size) => (true, size),
        None => (false, duration),
    };
    let size = SignedDuration::try_from(parse_duration(size)?).map_err(TemplateError::execute)?;
    Ok(if is_negative { -size } else { size })
}

/// Adds a duration to a time. An invalid duration is an error if `is_strict`, and is ignored
/// otherwise.
fn modify_date(args: Args<'_>, is_strict: bool) -> CallResult {
    let TemplateValue::Time(time) = &args[1] else {
        return Err(format!("expected time.Time; got {}", args[1].type_name()).into());
    };
    let moved = parse_signed_duration(args[0].text()?)
        .and_then(|by| time.checked_add(by).map_err(TemplateError::execute));
    match moved {
        Ok(moved) => Ok(TemplateValue::Time(Box::new(moved))),
        Err(error) if is_strict => Err(error),
        Err(_) => Ok(args[1].clone()),
    }
}

fn parse_date(args: Args<'_>) -> Result<Zoned, TemplateError> {
    let zone = TimeZone::system();
    let layout = TimeLayout::new(args[0].text()?);
    let nanoseconds = layout
        .parse(args[1].text()?, &zone, clock::timestamp())
        .map_err(TemplateError::execute)?;
    let time = Timestamp::from_nanosecond(nanoseconds.into()).map_err(TemplateError::execute)?;
    Ok(time.to_zoned(zone))
}

/// Go's zero time, returned when parsing fails.
fn zero_time() -> Zoned {
    let first = jiff::civil::date(1, 1, 1).to_zoned(TimeZone::UTC);
    first.unwrap_or_default()
}

/// Formats a duration like Go, truncated to seconds.
fn format_seconds(size: SignedDuration) -> String {
    let sign = if size.is_negative() { "-" } else { "" };
    let size = Duration::from_secs(size.as_secs().unsigned_abs());
    format!("{sign}{}", format_duration(size))
}

/// The time elapsed since `time`.
fn elapsed_since(time: &Zoned) -> SignedDuration {
    clock::timestamp().duration_since(time.timestamp())
}

/// The units of `durationRound`, in seconds.
const UNITS: [(u64, &str); 6] = [
    (365 * 24 * 3600, "y"),
    (30 * 24 * 3600, "mo"),
    (24 * 3600, "d"),
    (3600, "h"),
    (60, "m"),
    (1, "s"),
];

fn round_duration(args: Args<'_>) -> CallResult {
    let size = match &args[0] {
        TemplateValue::Text(duration) => parse_signed_duration(duration).unwrap_or_default(),
        TemplateValue::Long(nanoseconds) => SignedDuration::from_nanos(*nanoseconds),
        TemplateValue::Time(time) => elapsed_since(time),
        _ => SignedDuration::ZERO,
    };
    let size = size.unsigned_abs();
    let unit = UNITS
        .iter()
        .find(|(seconds, _)| size > Duration::from_secs(*seconds));
    text_result(unit.map_or("0s".to_owned(), |(seconds, unit)| {
        format!("{}{unit}", size.as_secs() / seconds)
    }))
}

fn of_seconds(args: Args<'_>) -> CallResult {
    let count = match &args[0] {
        TemplateValue::Text(text) => text.parse().unwrap_or(0),
        TemplateValue::Long(count) => *count,
        _ => 0,
    };
    text_result(format_seconds(SignedDuration::from_secs(count)))
}

#[rustfmt::skip]
pub(super) const TABLE: &[FunctionEntry] = &[
    ("now", 0, 0, |_| Ok(TemplateValue::Time(Box::new(to_time(&TemplateValue::Missing))))),
    ("date", 2, 2, |args| format_date(args[0].text()?, &args[1], "Local")),
    ("dateInZone", 3, 3, |args| format_date(args[0].text()?, &args[1], args[2].text()?)),
    ("date_in_zone", 3, 3, |args| format_date(args[0].text()?, &args[1], args[2].text()?)),
    ("htmlDate", 1, 1, |args| format_date(HTML_DATE, &args[0], "Local")),
    ("htmlDateInZone", 2, 2, |args| format_date(HTML_DATE, &args[0], args[1].text()?)),
    ("dateModify", 2, 2, |args| modify_date(args, false)),
    ("date_modify", 2, 2, |args| modify_date(args, false)),
    ("mustDateModify", 2, 2, |args| modify_date(args, true)),
    ("must_date_modify", 2, 2, |args| modify_date(args, true)),
    ("toDate", 2, 2, |args| Ok(TemplateValue::Time(Box::new(parse_date(args).unwrap_or_else(|_| zero_time()))))),
    ("mustToDate", 2, 2, |args| Ok(TemplateValue::Time(Box::new(parse_date(args)?)))),
    ("unixEpoch", 1, 1, |args| match &args[0] {
        TemplateValue::Time(time) => text_result(time.timestamp().as_second().to_string()),
        other => Err(format!("expected time.Time; got {}", other.type_name()).into()),
    }),
    ("ago", 1, 1, |args| {
        text_result(format_seconds(elapsed_since(&to_time(&args[0])).round(jiff::Unit::Second).unwrap_or_default()))
    }),
    ("duration", 1, 1, of_seconds),
    ("durationRound", 1, 1, round_duration),
];
