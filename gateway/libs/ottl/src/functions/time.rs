//! Time and duration functions.

use jiff::tz::TimeZone;

use super::{
    CompiledArgument, FunctionInputs, OttlFunction, ParameterKind, converter, literal_text,
    optional, required,
};
use crate::clock;
use crate::error::CheckError;
use crate::strftime::{self, Locale, TimeFormat};
use crate::value::Time;
use crate::{EvalError, Value};

const TIME: &[super::FunctionParameter] = &[required("time", ParameterKind::Time)];
const DURATION: &[super::FunctionParameter] = &[required("duration", ParameterKind::Duration)];

pub(super) const TABLE: &[OttlFunction] = &[
    converter("Now", &[], |_| {
        Ok(Value::Time(Time {
            at: clock::now(),
            zone: TimeZone::system(),
        }))
    }),
    converter(
        "Time",
        &[
            required("time", ParameterKind::Text),
            required("format", ParameterKind::WrittenText),
            optional("location", ParameterKind::WrittenText),
            optional("locale", ParameterKind::WrittenText),
        ],
        |inputs| {
            let text = inputs.text(0)?;
            if text.is_empty() {
                return Err(EvalError::new("time cannot be nil"));
            }
            let TimeParseOptions {
                format,
                zone,
                locale,
            } = inputs.ready(1)?;
            let time = format.read_in(&text, zone.clone(), *locale);
            Ok(Value::Time(time?))
        },
    )
    .checked(|arguments, _| {
        let reading = TimeParseOptions::new(arguments)?;
        arguments[1] = CompiledArgument::ready(reading);
        Ok(())
    }),
    converter(
        "FormatTime",
        &[
            required("time", ParameterKind::Time),
            required("format", ParameterKind::WrittenText),
        ],
        |inputs| {
            let format: &TimeFormat = inputs.ready(1)?;
            Ok(format.write(&inputs.time(0)?).into())
        },
    )
    .checked(|arguments, _| {
        arguments[1] = CompiledArgument::ready(compile_format(arguments)?);
        Ok(())
    }),
    converter(
        "Duration",
        &[required("duration", ParameterKind::Text)],
        |inputs| {
            if let Ok(duration) = inputs.ready(0) {
                return Ok(Value::Duration(*duration));
            }
            let text = inputs.text(0)?;
            let duration = parse_duration(&text);
            let invalid = || EvalError::new(format!("time: invalid duration {text:?}"));
            duration.map(Value::Duration).ok_or_else(invalid)
        },
    )
    .checked(|arguments, _| {
        // As in the Collector, an invalid literal fails at run time.
        if let Some(duration) = literal_text(arguments, 0).and_then(parse_duration) {
            arguments[0] = CompiledArgument::ready(duration);
        }
        Ok(())
    }),
    converter(
        "Unix",
        &[
            required("seconds", ParameterKind::Int),
            optional("nanoseconds", ParameterKind::Int),
        ],
        |inputs| {
            let seconds = i128::from(inputs.int(0)?) * 1_000_000_000;
            let time = Time::utc(seconds + i128::from(inputs.int_or(1, 0)?));
            let time = time.ok_or_else(|| EvalError::new("the time is out of range"))?;
            let zone = TimeZone::system();
            Ok(Value::Time(Time { zone, ..time }))
        },
    ),
    converter(
        "TruncateTime",
        &[
            required("time", ParameterKind::Time),
            required("duration", ParameterKind::Duration),
        ],
        truncate_time,
    ),
    converter("UnixNano", TIME, |inputs| {
        Ok(inputs.time(0)?.unix_nanoseconds().into())
    }),
    converter("UnixMicro", TIME, |inputs| {
        Ok(inputs.time(0)?.at.as_microsecond().into())
    }),
    converter("UnixMilli", TIME, |inputs| {
        Ok(inputs.time(0)?.at.as_millisecond().into())
    }),
    converter("UnixSeconds", TIME, |inputs| {
        Ok(inputs.time(0)?.at.as_second().into())
    }),
    converter("Year", TIME, |inputs| {
        Ok(Value::Int(inputs.time(0)?.zoned().year().into()))
    }),
    converter("Month", TIME, |inputs| {
        Ok(Value::Int(inputs.time(0)?.zoned().month().into()))
    }),
    converter("Day", TIME, |inputs| {
        Ok(Value::Int(inputs.time(0)?.zoned().day().into()))
    }),
    converter("Weekday", TIME, |inputs| {
        let day = inputs.time(0)?.zoned().weekday();
        Ok(Value::Int(day.to_sunday_zero_offset().into()))
    }),
    converter("Hour", TIME, |inputs| {
        Ok(Value::Int(inputs.time(0)?.zoned().hour().into()))
    }),
    converter("Minute", TIME, |inputs| {
        Ok(Value::Int(inputs.time(0)?.zoned().minute().into()))
    }),
    converter("Second", TIME, |inputs| {
        Ok(Value::Int(inputs.time(0)?.zoned().second().into()))
    }),
    converter("Nanosecond", TIME, |inputs| {
        Ok(Value::Int(
            inputs.time(0)?.zoned().subsec_nanosecond().into(),
        ))
    }),
    converter("Hours", DURATION, |inputs| {
        Ok(in_units(inputs.duration(0)?, HOUR).into())
    }),
    converter("Minutes", DURATION, |inputs| {
        Ok(in_units(inputs.duration(0)?, MINUTE).into())
    }),
    converter("Seconds", DURATION, |inputs| {
        Ok(in_units(inputs.duration(0)?, SECOND).into())
    }),
    converter("Milliseconds", DURATION, |inputs| {
        Ok((inputs.duration(0)? / 1_000_000).into())
    }),
    converter("Microseconds", DURATION, |inputs| {
        Ok((inputs.duration(0)? / 1000).into())
    }),
    converter("Nanoseconds", DURATION, |inputs| {
        Ok(inputs.duration(0)?.into())
    }),
];

const SECOND: i64 = 1_000_000_000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;

/// Divides the whole units separately to minimize rounding.
fn in_units(nanoseconds: i64, unit: i64) -> f64 {
    (nanoseconds / unit) as f64 + (nanoseconds % unit) as f64 / unit as f64
}

/// Compiles the format argument of `Time` and `FormatTime`.
fn compile_format(arguments: &[CompiledArgument]) -> Result<TimeFormat, CheckError> {
    match literal_text(arguments, 1) {
        None | Some("") => Err(CheckError::invalid("format cannot be nil")),
        Some(format) => Ok(TimeFormat::new(format)?),
    }
}

/// The precompiled arguments of `Time`.
struct TimeParseOptions {
    format: TimeFormat,
    zone: TimeZone,
    locale: Option<Locale>,
}

impl TimeParseOptions {
    fn new(arguments: &[CompiledArgument]) -> Result<Self, CheckError> {
        let layout = literal_text(arguments, 1).unwrap_or_default();
        Ok(Self {
            format: compile_format(arguments)?,
            zone: find_zone(literal_text(arguments, 2).unwrap_or_default(), layout)?,
            locale: match literal_text(arguments, 3) {
                None | Some("") => None,
                Some(tag) => Some(Locale::new(tag)?),
            },
        })
    }
}

/// Whether a format ends with a literal `Z`, which means UTC. `%Z` is a time zone name instead.
fn ends_with_literal_z(format: &str) -> bool {
    format.ends_with('Z') && !format.ends_with("%Z")
}

/// Looks up a time zone. The default is UTC if the format implies it, and the host's zone
/// otherwise.
fn find_zone(name: &str, format: &str) -> Result<TimeZone, CheckError> {
    match name {
        "" if ends_with_literal_z(format) => Ok(TimeZone::UTC),
        "" | "Local" => Ok(TimeZone::system()),
        name => TimeZone::get(name).map_err(|_| CheckError::UnknownZone(name.to_owned())),
    }
}

/// As in Go, truncation is relative to the start of year 1, so weeks start on Monday.
fn truncate_time(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    /// Nanoseconds from year 1 to the Unix epoch.
    const BEFORE: i128 = 62_135_596_800 * 1_000_000_000;
    let time = inputs.time(0)?;
    let step = inputs.duration(1)?;
    if step <= 0 {
        return Ok(Value::Time(time));
    }
    let now = time.at.as_nanosecond();
    let moved = Time::utc(now - (now + BEFORE).rem_euclid(step.into()));
    let moved = moved.ok_or_else(|| EvalError::new("the time is out of range"))?;
    let zone = time.zone;
    Ok(Value::Time(Time { zone, ..moved }))
}

/// Parses a duration in Go's syntax, such as `1h15m30.5s`, into nanoseconds.
#[must_use]
pub fn parse_duration(text: &str) -> Option<i64> {
    let (sign, magnitude) = match text.strip_prefix('-') {
        Some(rest) if !rest.starts_with(['+', '-']) => (-1, rest),
        _ => (1, text),
    };
    let nanoseconds = syntax::parse_duration(magnitude).ok()?.as_nanos();
    Some(sign * i64::try_from(nanoseconds).ok()?)
}

impl Time {
    /// The time in its time zone.
    pub(crate) fn zoned(&self) -> jiff::Zoned {
        self.at.to_zoned(self.zone.clone())
    }

    /// Formats the time as RFC 3339.
    pub(crate) fn rfc3339(&self) -> String {
        strftime::rfc3339(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trailing_z_in_format_means_utc() {
        assert!(ends_with_literal_z("%Y-%m-%dT%H:%M:%SZ"));
        assert!(!ends_with_literal_z("%Y-%m-%d %H:%M:%S %Z"));
        assert!(!ends_with_literal_z("%Y-%m-%dT%H:%M:%S%z"));
    }

    #[test]
    fn durations_match_go() {
        for (text, expected) in [
            ("0", Some(0)),
            ("1h15m30.5s", Some(4_530_500_000_000)),
            ("-1.5h", Some(-5_400_000_000_000)),
            ("100ms", Some(100_000_000)),
            ("3µs", Some(3000)),
            (".5s", Some(500_000_000)),
            ("5", None),
            ("", None),
            ("1x", None),
            ("-+1s", None),
            ("--0", None),
            ("9999999999h", None),
        ] {
            assert_eq!(parse_duration(text), expected, "{text}");
        }
    }
}
