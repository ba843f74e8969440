//! Times and durations in expressions.
//!
//! Entries hold JSON values, which have neither type. During evaluation each is an object with one reserved key;
//! [`stringify`] converts them to strings before they are stored in an entry.

use std::{borrow::Cow, cmp::Ordering};

use gocompat::time::TimeLayout;
use jiff::{
    SignedDuration, Timestamp, Zoned,
    civil::DateTime,
    tz::{Offset, TimeZone},
};
use ottl::{EvalError, GoTimeFormat};
use serde_json::json;

use super::{
    BinaryOperator, CompileError,
    functions::{BuiltinFunction, function},
    run::text,
};
use crate::Value;

const TIME: &str = "\0time";
const DURATION: &str = "\0duration";

/// Unix time of Go's zero `time.Time`, which is the timestamp of an entry that has none.
const ZERO_SECONDS: i64 = -62_135_596_800;

const SECOND: i64 = 1_000_000_000;

pub(super) static FUNCTIONS: &[BuiltinFunction] = &[
    function("date", (1, 3), parse_date),
    function("duration", (1, 1), |values| {
        let text = text(&values[0])?;
        ottl::parse_duration(text)
            .map(from_duration)
            .ok_or_else(|| format!("invalid duration {text:?}").into())
    }),
    function("now", (0, 0), |_| {
        Ok(from_time(&ottl::now().to_zoned(TimeZone::system())))
    }),
    function("timezone", (1, 1), |values| {
        find_zone(&values[0]).map(|_| values[0].clone().into_owned())
    }),
];

/// A method. The first argument is the receiver.
pub(super) type Method = fn(&[Cow<'_, Value>]) -> Result<Value, EvalError>;

/// Looks up a method of Go's `time.Time` or `time.Duration`.
pub(super) fn find_method(name: &str, arguments: usize) -> Result<Method, CompileError> {
    let method: Method = match (name, arguments) {
        ("Year", 0) => |values| Ok(time(&values[0])?.year().into()),
        ("Month", 0) => |values| Ok(time(&values[0])?.month().into()),
        ("Day", 0) => |values| Ok(time(&values[0])?.day().into()),
        ("Hour", 0) => |values| Ok(time(&values[0])?.hour().into()),
        ("Minute", 0) => |values| Ok(time(&values[0])?.minute().into()),
        ("Second", 0) => |values| Ok(time(&values[0])?.second().into()),
        ("Nanosecond", 0) => |values| Ok(time(&values[0])?.subsec_nanosecond().into()),
        ("Weekday", 0) => |values| Ok(time(&values[0])?.weekday().to_sunday_zero_offset().into()),
        ("YearDay", 0) => |values| Ok(time(&values[0])?.day_of_year().into()),
        ("Unix", 0) => |values| Ok(instant(&values[0])?.as_second().into()),
        ("UnixMilli", 0) => |values| Ok(instant(&values[0])?.as_millisecond().into()),
        ("UnixMicro", 0) => |values| Ok(instant(&values[0])?.as_microsecond().into()),
        ("UnixNano", 0) => |values| Ok((instant(&values[0])?.as_nanosecond() as i64).into()),
        ("IsZero", 0) => |values| Ok((instant(&values[0])?.as_second() == ZERO_SECONDS).into()),
        ("Before", 1) => |values| Ok((instant(&values[0])? < instant(&values[1])?).into()),
        ("After", 1) => |values| Ok((instant(&values[0])? > instant(&values[1])?).into()),
        ("Equal", 1) => |values| Ok((instant(&values[0])? == instant(&values[1])?).into()),
        ("Add", 1) => |values| add_nanoseconds(&time(&values[0])?, duration(&values[1])?),
        ("Sub", 1) => |values| Ok(difference(instant(&values[0])?, instant(&values[1])?)),
        ("UTC", 0) => |values| Ok(from_time(&instant(&values[0])?.to_zoned(TimeZone::UTC))),
        ("In", 1) => |values| {
            Ok(from_time(
                &instant(&values[0])?.to_zoned(find_zone(&values[1])?),
            ))
        },
        ("Format", 1) => |values| {
            Ok(TimeLayout::new(text(&values[1])?)
                .format(&time(&values[0])?)
                .into())
        },
        ("Hours", 0) => |values| Ok((duration(&values[0])? as f64 / 3.6e12).into()),
        ("Minutes", 0) => |values| Ok((duration(&values[0])? as f64 / 6e10).into()),
        ("Seconds", 0) => |values| Ok((duration(&values[0])? as f64 / 1e9).into()),
        ("Milliseconds", 0) => |values| Ok((duration(&values[0])? / 1_000_000).into()),
        ("Microseconds", 0) => |values| Ok((duration(&values[0])? / 1_000).into()),
        ("Nanoseconds", 0) => |values| Ok(duration(&values[0])?.into()),
        ("String", 0) => |values| {
            // A time zone is represented by its name.
            display(&values[0])
                .or_else(|| values[0].as_str().map(str::to_owned))
                .map(Value::from)
                .ok_or_else(|| format!("expected a time or duration, got {}", values[0]).into())
        },
        _ => return Err(CompileError::UnknownMethod(name.to_owned(), arguments)),
    };
    Ok(method)
}

/// The value of the `timestamp` variable, given the entry's timestamp in nanoseconds.
pub(super) fn of_entry(timestamp: Option<i64>) -> Value {
    let (seconds, nanoseconds) =
        timestamp.map_or((ZERO_SECONDS, 0), |time| (time / SECOND, time % SECOND));
    json!({TIME: [seconds, nanoseconds, 0]})
}

fn from_time(time: &Zoned) -> Value {
    let at = time.timestamp();
    json!({TIME: [at.as_second(), at.subsec_nanosecond(), time.offset().seconds()]})
}

fn from_duration(nanoseconds: i64) -> Value {
    json!({DURATION: nanoseconds})
}

fn as_time(value: &Value) -> Option<Zoned> {
    let parts = value.get(TIME)?;
    let small = |index: usize| i32::try_from(parts[index].as_i64()?).ok();
    let at = Timestamp::new(parts[0].as_i64()?, small(1)?).ok()?;
    Some(at.to_zoned(Offset::from_seconds(small(2)?).ok()?.to_time_zone()))
}

fn as_duration(value: &Value) -> Option<i64> {
    value.get(DURATION)?.as_i64()
}

fn time(value: &Value) -> Result<Zoned, EvalError> {
    as_time(value).ok_or_else(|| format!("expected a time, got {value}").into())
}

fn instant(value: &Value) -> Result<Timestamp, EvalError> {
    Ok(time(value)?.timestamp())
}

fn duration(value: &Value) -> Result<i64, EvalError> {
    as_duration(value).ok_or_else(|| format!("expected a duration, got {value}").into())
}

fn find_zone(name: &Value) -> Result<TimeZone, EvalError> {
    match text(name)? {
        "" | "UTC" => Ok(TimeZone::UTC),
        "Local" => Ok(TimeZone::system()),
        name => TimeZone::get(name).map_err(|_| format!("unknown time zone {name:?}").into()),
    }
}

/// `date(string[, layout[, zone]])`. Without a layout, it accepts ISO 8601 and the RFC 822, 850 and 1123 formats.
fn parse_date(values: &[Cow<'_, Value>]) -> Result<Value, EvalError> {
    const LAYOUTS: [&str; 3] = [
        "02 Jan 06 15:04 MST",
        "Monday, 02-Jan-06 15:04:05 MST",
        "Mon, 02 Jan 2006 15:04:05 MST",
    ];
    let input = text(&values[0])?;
    let zone = values
        .get(2)
        .map_or(Ok(TimeZone::UTC), |name| find_zone(name))?;
    let parse = |layout: &str| GoTimeFormat::new(layout).zoned(input, &zone);
    if let Some(layout) = values.get(1) {
        let time = parse(text(layout)?)?;
        return Ok(from_time(&time));
    }
    let with_offset = || {
        let offset = jiff::fmt::temporal::Pieces::parse(input)
            .ok()?
            .to_numeric_offset()?;
        Some(
            input
                .parse::<Timestamp>()
                .ok()?
                .to_zoned(offset.to_time_zone()),
        )
    };
    with_offset()
        .or_else(|| input.parse::<DateTime>().ok()?.to_zoned(zone.clone()).ok())
        .or_else(|| LAYOUTS.iter().find_map(|layout| parse(layout).ok()))
        .map(|time| from_time(&time))
        .ok_or_else(|| format!("invalid date {input:?}").into())
}

fn add_nanoseconds(time: &Zoned, nanoseconds: i64) -> Result<Value, EvalError> {
    let sum = time.checked_add(SignedDuration::from_nanos(nanoseconds));
    Ok(from_time(&sum.map_err(|error| error.to_string())?))
}

/// Saturates at about 292 years, as in Go.
fn difference(one: Timestamp, other: Timestamp) -> Value {
    let nanoseconds = one.as_nanosecond() - other.as_nanosecond();
    from_duration(nanoseconds.clamp(i64::MIN.into(), i64::MAX.into()) as i64)
}

/// Orders two times or two durations.
pub(super) fn compare(one: &Value, other: &Value) -> Option<Ordering> {
    let times = || Some(as_time(one)?.timestamp().cmp(&as_time(other)?.timestamp()));
    times().or_else(|| Some(as_duration(one)?.cmp(&as_duration(other)?)))
}

/// Applies an arithmetic operator. Returns `None` if it is not defined on times and durations for these operands.
pub(super) fn calculate(
    operator: BinaryOperator,
    left: &Value,
    right: &Value,
) -> Option<Result<Value, EvalError>> {
    Some(match (operator, as_duration(left), as_duration(right)) {
        (BinaryOperator::Plus, Some(one), Some(other)) => {
            Ok(from_duration(one.wrapping_add(other)))
        }
        (BinaryOperator::Minus, Some(one), Some(other)) => {
            Ok(from_duration(one.wrapping_sub(other)))
        }
        (BinaryOperator::Plus, None, Some(duration)) => add_nanoseconds(&as_time(left)?, duration),
        (BinaryOperator::Plus, Some(duration), None) => add_nanoseconds(&as_time(right)?, duration),
        (BinaryOperator::Minus, None, Some(duration)) => {
            add_nanoseconds(&as_time(left)?, duration.wrapping_neg())
        }
        (BinaryOperator::Minus, None, None) => Ok(difference(
            as_time(left)?.timestamp(),
            as_time(right)?.timestamp(),
        )),
        (BinaryOperator::Times, Some(duration), None) => {
            Ok(from_duration(duration.wrapping_mul(right.as_i64()?)))
        }
        (BinaryOperator::Times, None, Some(duration)) => {
            Ok(from_duration(duration.wrapping_mul(left.as_i64()?)))
        }
        _ => return None,
    })
}

/// Formats a time as RFC 3339, or a duration as Go does. Returns `None` for other values.
pub(super) fn display(value: &Value) -> Option<String> {
    if let Some(time) = as_time(value) {
        return Some(TimeLayout::new("2006-01-02T15:04:05.999999999Z07:00").format(&time));
    }
    let duration = as_duration(value)?;
    let sign = if duration < 0 { "-" } else { "" };
    let nanoseconds = duration.unsigned_abs();
    let seconds = (nanoseconds % 60_000_000_000) as f64 / 1e9;
    let minutes = nanoseconds / 60_000_000_000;
    Some(match nanoseconds {
        1..1_000 => format!("{duration}ns"),
        1_000..1_000_000 => format!("{}µs", duration as f64 / 1e3),
        1_000_000..1_000_000_000 => format!("{}ms", duration as f64 / 1e6),
        _ if minutes == 0 => format!("{sign}{seconds}s"),
        _ if minutes < 60 => format!("{sign}{minutes}m{seconds}s"),
        _ => format!("{sign}{}h{}m{seconds}s", minutes / 60, minutes % 60),
    })
}

/// Replaces every time and duration in `value` with its string form.
pub(super) fn stringify(value: &mut Value) {
    if let Some(text) = display(value) {
        *value = text.into();
    }
    match value {
        Value::Array(values) => values.iter_mut().for_each(stringify),
        Value::Object(entries) => entries.values_mut().for_each(stringify),
        _ => {}
    }
}
