//! Parses timestamps.

use jiff::tz::TimeZone;
use ottl::{GoTimeFormat, TimeFormat};

use crate::{EntryError, EntryField, LogEntry, SettingError, Value, settings::OperatorSettings};

pub(crate) struct TimeParser {
    from: EntryField,
    layout: TimeLayout,
}

enum TimeLayout {
    Strptime(TimeFormat, TimeZone),
    Go(GoTimeFormat, TimeZone),
    /// A Unix time. Holds the unit of the integer part and of the fractional part, in nanoseconds.
    Epoch(i64, Option<i64>),
}

impl TimeParser {
    pub(crate) fn new(settings: &OperatorSettings<'_>) -> Result<Self, SettingError> {
        let from = OperatorSettings::required("parse_from", settings.field("parse_from", false)?)?;
        let kind = settings.text("layout_type")?.unwrap_or("strptime");
        let layout = settings.text("layout")?.filter(|layout| !layout.is_empty());
        let layout = OperatorSettings::required("layout", layout)?;
        let location = settings.text("location")?.unwrap_or_default();

        let load_zone = |is_utc: bool| -> Result<TimeZone, SettingError> {
            let zone = match location {
                "" if is_utc => TimeZone::UTC,
                "" | "Local" => TimeZone::system(),
                name => TimeZone::get(name).map_err(|_| {
                    SettingError::invalid(format!(
                        "invalid 'location': failed to load location {name}"
                    ))
                })?,
            };
            Ok(zone)
        };

        let layout = match kind {
            "strptime" => {
                let format = TimeFormat::new(layout)?;
                let is_utc = layout.ends_with('Z') && !layout.ends_with("%Z");
                TimeLayout::Strptime(format, load_zone(is_utc)?)
            }
            "gotime" => {
                TimeLayout::Go(GoTimeFormat::new(layout), load_zone(layout.ends_with('Z'))?)
            }
            "epoch" => match layout {
                "s" => TimeLayout::Epoch(1_000_000_000, None),
                "ms" => TimeLayout::Epoch(1_000_000, None),
                "us" => TimeLayout::Epoch(1000, None),
                "ns" => TimeLayout::Epoch(1, None),
                "s.ms" => TimeLayout::Epoch(1_000_000_000, Some(1_000_000)),
                "s.us" => TimeLayout::Epoch(1_000_000_000, Some(1000)),
                "s.ns" => TimeLayout::Epoch(1_000_000_000, Some(1)),
                _ => {
                    return Err(SettingError::invalid(
                        "invalid 'layout' for 'epoch' type: specify 's', 'ms', 'us', 'ns', 's.ms', 's.us', or \
                         's.ns'",
                    ));
                }
            },
            other => {
                return Err(SettingError::invalid(format!(
                    "unsupported layout_type {other}: valid values are 'strptime', 'gotime', and 'epoch'"
                )));
            }
        };
        Ok(Self { from, layout })
    }

    pub(crate) fn parse(&self, entry: &mut LogEntry) -> Result<(), EntryError> {
        let value = self
            .from
            .get(entry)
            .ok_or_else(|| EntryError::MissingInput(self.from.clone()))?;
        let require_string = || {
            value
                .as_str()
                .ok_or_else(|| EntryError::invalid(format!("{value} cannot be parsed as a time")))
        };

        let time = match &self.layout {
            TimeLayout::Strptime(format, zone) => format.nanoseconds(require_string()?, zone)?,
            TimeLayout::Go(format, zone) => format.nanoseconds(require_string()?, zone)?,
            TimeLayout::Epoch(unit, part) => parse_epoch(value, *unit, *part).ok_or_else(|| {
                EntryError::invalid(format!("invalid value {value} for its layout"))
            })?,
        };
        entry.timestamp = Some(time);
        Ok(())
    }
}

fn parse_epoch(value: &Value, unit: i64, part: Option<i64>) -> Option<i64> {
    let text = match (value, value.as_f64()) {
        (Value::String(text), _) => text.trim().to_owned(),
        (_, Some(number)) if value.is_f64() => match part {
            // Pad the fraction to the number of digits that its unit implies.
            Some(part) => {
                let digits = (1_000_000_000 / part).ilog10() as usize;
                format!("{number:.digits$}")
            }
            None => (number as i64).to_string(),
        },
        _ => value.as_i64()?.to_string(),
    };
    let (whole, rest) = match (text.split_once('.'), part) {
        (Some((whole, rest)), Some(part)) => (whole, rest.parse::<i64>().ok()?.checked_mul(part)?),
        (None, Some(_)) if value.is_string() => return None,
        (None, _) => (text.as_str(), 0),
        (Some(_), None) => return None,
    };
    let whole: i64 = whole.parse().ok()?;
    whole.checked_mul(unit)?.checked_add(rest)
}
