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
        let zone = literal_text(arguments, 2).unwrap_or_default();
        arguments[1] = CompiledArgument::ready(TimeLayout::new(format, zone)?);
        Ok(())
    }),
    converter(
        "FluentJoin",
        &[
            required("values", ParameterKind::List),
            required("separator", ParameterKind::Text),
        ],
        join_values,
    ),
    converter("FluentKeyValues", RECORD, |inputs| {
        Ok(format_pairs(&inputs.map(0)?, '=')?.into())
    }),
    converter("FluentExpandJSON", RECORD, |inputs| {
        let mut record = inputs.map(0)?;
        for (_, value) in &mut record.0 {
            if let Value::Text(text) = value
                && text.contains(['{', '['])
                && let Some(decoded) = super::fluent_parser::decode_json(text, inputs)?
            {
                *value = decoded;
            }
        }
        Ok(record.into())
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
        let character = after.chars().next()?;
        let unchanged = format!("%{character}");
        let spellings = match character {
            'b' | 'B' | 'h' => vec!["%B", "%b"],
            'a' | 'A' => vec!["%A", "%a"],
            'z' | 'Z' => vec![
                "%:z", "%z", "Z", "%:::z", "UTC%:z", "GMT%:z", "UTC%z", "GMT%z", "UTC", "GMT", "z",
            ],
            'L' | 'N' => vec!["%f"],
            'n' | 't' => vec![" "],
            _ if SAME_DIRECTIVES.contains(character) => vec![unchanged.as_str()],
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

fn parse_time(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let time = inputs.ready::<TimeLayout>(1)?.parse(&inputs.text(0)?);
    time.map(Value::Int)
        .ok_or_else(|| EvalError::new("the time does not match the format"))
}

fn join_values(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let separator = inputs.text(1)?;
    let mut joined = String::new();
    for (index, value) in inputs.list(0)?.iter().enumerate() {
        let text = value.stringify()?;
        inputs.memory().charge(separator.len() + text.len())?;
        if index > 0 {
            joined.push_str(&separator);
        }
        joined.push_str(&text);
    }
    Ok(joined.into())
}

/// A compiled `strptime` format, `%iso8601` or `%guess`.
pub(super) struct TimeLayout {
    spellings: Vec<(String, TimeZone)>,
    /// Both agents ignore text after a `strptime` format.
    allows_suffix: bool,
}

impl TimeLayout {
    pub(super) fn new(format: &str, zone: &str) -> Result<Self, CheckError> {
        let zone = match zone {
            "" => TimeZone::system(),
            name => DateTimeParser::new()
                .parse_time_zone(name)
                .map_err(|_| CheckError::UnknownZone(name.to_owned()))?,
        };
        let formats = match format {
            "%iso8601" => {
                Vec::from(["%FT%T.%N%z", "%FT%T%z", "%FT%T.%N", "%FT%T"].map(str::to_owned))
            }
            "%guess" => list_common_formats(),
            _ => vec![format.to_owned()],
        };

        let mut spellings = Vec::new();
        for format in &formats {
            let has_zone = ["%z", "%:z", "%Z"].iter().any(|zone| format.contains(zone));
            let zone = if has_zone {
                TimeZone::UTC
            } else {
                zone.clone()
            };
            let translated = fluent_time_formats(format)
                .ok_or_else(|| CheckError::invalid("the format has an unsupported directive"))?;
            spellings.extend(
                translated
                    .into_iter()
                    .map(|spelling| (spelling, zone.clone())),
            );
        }
        Ok(Self {
            spellings,
            allows_suffix: !matches!(format, "%iso8601" | "%guess"),
        })
    }

    /// Returns Unix nanoseconds.
    pub(super) fn parse(&self, text: &str) -> Option<i64> {
        let (fields, zone) = self.spellings.iter().find_map(|(format, zone)| {
            let (fields, length) = BrokenDownTime::parse_prefix(format, text).ok()?;
            (self.allows_suffix || length == text.len()).then_some((fields, zone))
        })?;
        resolve_time(fields, zone).ok()?.try_into().ok()
    }
}

/// The unambiguous formats among those that Ruby's `Time.parse` reads. A space is optional.
fn list_common_formats() -> Vec<String> {
    let mut formats = Vec::new();
    for date in ["%FT", "%F ", "%Y/%m/%d "] {
        for time in ["%T", "%T.%N", "%T,%N"] {
            formats.extend([format!("{date}{time}"), format!("{date}{time} %z")]);
        }
    }
    formats.extend(["%b %d %T", "%a %b %d %T %Y", "%a, %d %b %Y %T %z"].map(str::to_owned));
    formats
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
        other => other.stringify()?.into_owned(),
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
