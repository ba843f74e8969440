//! The `timestamp` processor, which parses a field with the first layout that matches.

use jiff::{fmt::temporal::DateTimeParser, tz::TimeZone};
use ottl::GoTimeFormat;

use super::{
    TIMESTAMP, fields, format_time,
    processors::{Processor, edit},
    required_text,
};
use crate::{SettingError, Value, settings::OperatorSettings};

enum TimestampLayout {
    /// A Unix time, with its unit in nanoseconds.
    Unix(i64),
    Go(GoTimeFormat),
}

pub(super) fn build(settings: &OperatorSettings<'_>) -> Result<Processor, SettingError> {
    let field = required_text(settings, "field")?;
    let target = settings
        .text("target_field")?
        .unwrap_or(TIMESTAMP)
        .to_owned();
    let layouts: Vec<_> = settings
        .strings("layouts")?
        .into_iter()
        .map(TimestampLayout::new)
        .collect();
    OperatorSettings::required("layouts", layouts.first())?;

    let zone = match settings.text("timezone")? {
        None | Some("" | "UTC") => TimeZone::UTC,
        Some("Local") => TimeZone::system(),
        Some(name) => DateTimeParser::new().parse_time_zone(name).map_err(|_| {
            SettingError::invalid("'timezone' must be an IANA name, an offset or Local")
        })?,
    };
    let parse = move |value: &Value| layouts.iter().find_map(|layout| layout.parse(value, &zone));
    if super::elements(settings.value("test"))
        .iter()
        .any(|sample| parse(sample).is_none())
    {
        return Err(SettingError::invalid(
            "a value in 'test' matches none of the layouts",
        ));
    }

    let ignores_failure = settings.flag("ignore_failure", false)?;
    let ignores_missing = settings.flag("ignore_missing", false)?;

    Ok(edit(move |event| {
        let succeeded = match fields::get(event, &field).map(&parse) {
            Some(Some(time)) => fields::put(event, &target, format_time(time)),
            Some(None) => false,
            None => ignores_missing,
        };
        succeeded || ignores_failure
    }))
}

impl TimestampLayout {
    fn new(layout: &str) -> Self {
        match layout {
            "UNIX" => Self::Unix(1_000_000_000),
            "UNIX_MS" => Self::Unix(1_000_000),
            _ => Self::Go(GoTimeFormat::new(layout)),
        }
    }

    fn parse(&self, value: &Value, zone: &TimeZone) -> Option<i64> {
        match self {
            Self::Go(format) => format.nanoseconds(value.as_str()?, zone).ok(),
            Self::Unix(unit) => {
                let number: f64 = value.as_f64().or_else(|| value.as_str()?.parse().ok())?;
                let fraction = (number.fract() * *unit as f64) as i64;
                let time = (number as i64).checked_mul(*unit)?.checked_add(fraction);
                time.filter(|_| number.is_finite())
            }
        }
    }
}
