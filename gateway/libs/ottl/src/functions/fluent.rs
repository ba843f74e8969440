//! Parses times and formats records as Fluentd and Fluent Bit do, for converted configurations.

use jiff::{
    Timestamp,
    fmt::{strtime::BrokenDownTime, temporal::DateTimeParser},
    tz::TimeZone,
};

use super::{
    CompiledArgument, FunctionInputs, OttlFunction, ParameterKind, converter, literal_text,
    required,
};
use crate::{EvalError, Value, error::CheckError, value::OrderedMap};

/// The directives that `strptime` and jiff read alike.
const SAME_DIRECTIVES: &str = "YymdejHIklMSpPsFTRD%";

/// Limits the spellings of a format that repeats names or zones.
const FORMATS_MAX: usize = 256;

const RECORD: &[super::FunctionParameter] = &[required("target", ParameterKind::Map)];

pub(super) const TABLE: &[OttlFunction] = &[
    converter(
        "FluentTime",
        &[
            required("target", ParameterKind::Text),
            required("format", ParameterKind::WrittenText),
            required("location", ParameterKind::WrittenText),
        ],
        parse_time,
    )
    .checked(|arguments, _| {
        let format = literal_text(arguments, 1).unwrap_or_default();
        let formats = fluent_time_formats(format)
            .ok_or_else(|| CheckError::invalid("the format has an unsupported directive"))?;
        let has_zone = ["%z", "%:z", "%Z"].iter().any(|zone| format.contains(zone));
        let zone = match literal_text(arguments, 2).unwrap_or_default() {
            _ if has_zone => TimeZone::UTC,
            "" => TimeZone::system(),
            name => DateTimeParser::new()
                .parse_time_zone(name)
                .map_err(|_| CheckError::UnknownZone(name.to_owned()))?,
        };
        arguments[1] = CompiledArgument::ready((formats, zone));
        Ok(())
    }),
    converter("FluentKeyValues", RECORD, |inputs| {
        Ok(format_pairs(&inputs.map(0)?, '=')?.into())
    }),
    converter("FluentReplaceDots", RECORD, |inputs| {
        let mut record = Value::from(inputs.map(0)?);
        replace_dots(&mut record);
        Ok(record)
    }),
];

/// Translates a `strptime` format to one jiff format for each spelling that it accepts. Returns
/// `None` if `FluentTime` does not support it.
#[must_use]
pub fn fluent_time_formats(mut rest: &str) -> Option<Vec<String>> {
    let mut formats = vec![String::new()];
    while let Some((literal, after)) = rest.split_once('%') {
        let after = after.trim_start_matches(['-', ':', '3', '6', '9']);
        let letter = after.chars().next()?;
        let unchanged = format!("%{letter}");
        let spellings = match letter {
            'b' | 'B' | 'h' => vec!["%B", "%b"],
            'a' | 'A' => vec!["%A", "%a"],
            'z' | 'Z' => vec![
                "%:z", "%z", "Z", "%:::z", "UTC%:z", "GMT%:z", "UTC%z", "GMT%z", "UTC", "GMT", "z",
            ],
            'L' | 'N' => vec!["%f"],
            _ if SAME_DIRECTIVES.contains(letter) => vec![unchanged.as_str()],
            _ => return None,
        };

        formats = formats
            .iter()
            .flat_map(|start| {
                spellings
                    .iter()
                    .map(move |end| format!("{start}{literal}{end}"))
            })
            .collect();
        if formats.len() > FORMATS_MAX {
            return None;
        }
        rest = &after[1..];
    }
    Some(formats.into_iter().map(|start| start + rest).collect())
}

/// Returns Unix nanoseconds. Like both agents, it ignores text after the format.
fn parse_time(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let (formats, zone) = inputs.ready::<(Vec<String>, TimeZone)>(1)?;
    let text = inputs.text(0)?;
    let (fields, _) = formats
        .iter()
        .find_map(|format| BrokenDownTime::parse_prefix(format, text.as_bytes()).ok())
        .ok_or_else(|| EvalError::new("the time does not match the format"))?;

    let nanoseconds =
        resolve_time(fields, zone).map_err(|error| EvalError::new(error.to_string()))?;
    i64::try_from(nanoseconds)
        .map(Value::Int)
        .map_err(|_| EvalError::new("the time is out of range"))
}

/// Completes a partial date with today's.
fn resolve_time(mut fields: BrokenDownTime, zone: &TimeZone) -> Result<i128, jiff::Error> {
    if let Some(timestamp) = fields.timestamp() {
        return Ok(timestamp.as_nanosecond() + i128::from(fields.subsec_nanosecond().unwrap_or(0)));
    }

    let zone = fields
        .offset()
        .map_or_else(|| zone.clone(), TimeZone::fixed);
    if fields.year().is_none() {
        let today = zone.to_datetime(Timestamp::now());
        fields.set_year(Some(today.year()))?;
        if fields.day_of_year().is_none() {
            fields.set_month(fields.month().or(Some(today.month())))?;
            fields.set_day(fields.day().or(Some(today.day())))?;
        }
    }

    // Neither agent checks the weekday against the date.
    fields.set_weekday(None);
    Ok(zone.to_timestamp(fields.to_datetime()?)?.as_nanosecond())
}

/// The `key_value` format of Fluent Bit's Loki output, which escapes nothing.
fn format_pairs(map: &OrderedMap<'_>, separator: char) -> Result<String, EvalError> {
    let mut pairs = Vec::new();
    for (key, value) in &map.0 {
        pairs.push(format!("{key}{separator}{}", format_value(value)?));
    }
    Ok(pairs.join(" "))
}

fn format_value(value: &Value<'_>) -> Result<String, EvalError> {
    Ok(match value {
        Value::Nil => "null".to_owned(),
        Value::Text(text) => format!("\"{text}\""),
        Value::Double(number) => format!("{number:?}"),
        Value::Map(map) => format!("\"map[{}]\"", format_pairs(map, ':')?),
        Value::List(values) => {
            let elements: Result<Vec<_>, _> = values.iter().map(format_value).collect();
            format!("\"[{}]\"", elements?.join(" "))
        }
        other => other.shown()?.into_owned(),
    })
}

fn replace_dots(value: &mut Value<'_>) {
    match value {
        Value::List(values) => values.iter_mut().for_each(replace_dots),
        Value::Map(map) => {
            for (key, member) in &mut map.0 {
                if key.contains('.') {
                    *key = key.replace('.', "_").into();
                }
                replace_dots(member);
            }
        }
        _ => {}
    }
}
