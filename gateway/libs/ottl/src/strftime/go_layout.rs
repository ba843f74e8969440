//! Parses times with a Go layout, and with the Collector's defaults for missing fields.

use gocompat::time::{TimeError, TimeLayout};
use jiff::{Zoned, civil::Date, tz::TimeZone};

use super::ParsedFields;
use crate::{error::TimeParseError, value::Time};

/// A compiled Go layout, such as `2006-01-02T15:04:05.000Z07:00`.
#[derive(Clone, Debug)]
pub struct GoTimeFormat(TimeLayout);

impl GoTimeFormat {
    /// Compiles a layout.
    #[must_use]
    pub fn new(layout: &str) -> Self {
        Self(TimeLayout::new(layout).lenient())
    }

    /// Parses a time into Unix nanoseconds. `zone` applies if `text` specifies none.
    ///
    /// # Errors
    /// Fails if `text` does not match the layout.
    pub fn nanoseconds(&self, text: &str, zone: &TimeZone) -> Result<i64, TimeParseError> {
        Ok(self.read(text, zone.clone())?.unix_nanoseconds())
    }

    /// Parses a time and keeps its time zone. `zone` applies if `text` specifies none.
    ///
    /// # Errors
    /// Fails if `text` does not match the layout.
    pub fn zoned(&self, text: &str, zone: &TimeZone) -> Result<Zoned, TimeParseError> {
        Ok(self.read(text, zone.clone())?.zoned())
    }

    fn read(&self, text: &str, zone: TimeZone) -> Result<Time, TimeParseError> {
        let mismatch = || TimeParseError::Mismatch(text.to_owned());
        let fields = self.0.parse_fields(text).map_err(|error| match error {
            TimeError::ExtraText { text, rest } => TimeParseError::ExtraText { text, extra: rest },
            _ => mismatch(),
        })?;

        convert_fields(fields, &zone)
            .and_then(|fields| fields.time(zone))
            .ok_or_else(mismatch)?
    }
}

/// Returns `None` if a field is out of range.
fn convert_fields(fields: gocompat::time::ParsedFields, zone: &TimeZone) -> Option<ParsedFields> {
    let year = fields.year.map(i16::try_from).transpose().ok()?;
    let mut month = fields.month.map(i8::try_from).transpose().ok()?;
    let mut day = fields.day.map(i8::try_from).transpose().ok()?;
    if let Some(year_day) = fields.year_day {
        let year = year.unwrap_or_else(|| crate::clock::now().to_zoned(zone.clone()).year());
        let new_year = Date::new(year, 1, 1).ok()?;
        let date = new_year
            .with()
            .day_of_year(year_day.try_into().ok()?)
            .build()
            .ok()?;
        month = Some(date.month());
        day = Some(date.day());
    }

    // Some time zones have a number of hours as their abbreviation.
    let zone_hours = fields
        .zone
        .as_ref()
        .and_then(|name| name.parse::<i32>().ok());
    Some(ParsedFields {
        year,
        month,
        day,
        hour: fields.hour.try_into().ok()?,
        is_afternoon: fields.afternoon,
        minute: fields.minute.try_into().ok()?,
        second: fields.second.try_into().ok()?,
        nanosecond: fields.nanosecond.try_into().ok()?,
        offset: fields
            .offset_seconds
            .or(zone_hours.map(|hours| hours * 3600)),
        zone: fields.zone,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::strftime::rfc3339;

    #[test]
    fn go_layouts_are_parsed() {
        for (layout, text, expected) in [
            (
                "2006-01-02T15:04:05.999999999Z07:00",
                "2024-04-13T07:59:37.505201169-05:00",
                "2024-04-13T07:59:37.505201169-05:00",
            ),
            (
                "Jan _2 2006 3:04PM",
                "Feb  3 2021 4:05PM",
                "2021-02-03T16:05:00Z",
            ),
            (
                "02/Jan/2006:15:04:05 -0700",
                "13/Apr/2024:07:59:37 +0200",
                "2024-04-13T07:59:37+02:00",
            ),
            ("06.1.2 15h", "24.4.13 07h", "2024-04-13T07:00:00Z"),
        ] {
            let read = GoTimeFormat::new(layout).read(text, TimeZone::UTC);
            assert_eq!(read.map(|time| rfc3339(&time)).as_deref(), Ok(expected));
        }
    }
}
