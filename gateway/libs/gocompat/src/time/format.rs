//! Formats times with a Go layout.

use std::fmt::Write;

use jiff::Zoned;

use super::{LONG_DAYS, LONG_MONTHS, LayoutElement, TimeLayout};

impl TimeLayout {
    /// Formats `time` with this layout.
    pub fn format(&self, time: &Zoned) -> String {
        let mut out = String::new();
        for part in &self.parts {
            // Writing to a string cannot fail.
            let _ = part.write(time, &mut out);
        }
        out
    }
}

impl LayoutElement {
    fn write(&self, time: &Zoned, out: &mut String) -> std::fmt::Result {
        let month = LONG_MONTHS[usize::from(time.month().unsigned_abs()) - 1];
        let day = LONG_DAYS[usize::from(time.weekday().to_sunday_zero_offset().unsigned_abs())];
        let hour = time.hour();
        let hour_12 = if hour % 12 == 0 { 12 } else { hour % 12 };
        match self {
            Self::Text(text) | Self::ColonFraction(text) => out.write_str(text),
            Self::LongMonth => out.write_str(month),
            Self::Month => out.write_str(&month[..3]),
            Self::NumberMonth => write!(out, "{}", time.month()),
            Self::ZeroMonth => write!(out, "{:02}", time.month()),
            Self::LongWeekDay => out.write_str(day),
            Self::WeekDay => out.write_str(&day[..3]),
            Self::Day => write!(out, "{}", time.day()),
            Self::UnderDay => write!(out, "{:2}", time.day()),
            Self::ZeroDay => write!(out, "{:02}", time.day()),
            Self::UnderYearDay => write!(out, "{:3}", time.day_of_year()),
            Self::ZeroYearDay => write!(out, "{:03}", time.day_of_year()),
            Self::Hour => write!(out, "{hour:02}"),
            Self::Hour12 => write!(out, "{hour_12}"),
            Self::ZeroHour12 => write!(out, "{hour_12:02}"),
            Self::Minute => write!(out, "{}", time.minute()),
            Self::ZeroMinute => write!(out, "{:02}", time.minute()),
            Self::Second => write!(out, "{}", time.second()),
            Self::ZeroSecond => write!(out, "{:02}", time.second()),
            Self::LongYear => write!(out, "{:04}", time.year()),
            Self::Year => write!(out, "{:02}", time.year().rem_euclid(100)),
            Self::UpperHalf => out.write_str(if hour < 12 { "AM" } else { "PM" }),
            Self::LowerHalf => out.write_str(if hour < 12 { "am" } else { "pm" }),
            Self::ZoneName => {
                let zone = time.time_zone().to_offset_info(time.timestamp());
                out.write_str(zone.abbreviation())
            }
            Self::Offset { zulu: true, .. } if time.offset().seconds() == 0 => out.write_char('Z'),
            Self::Offset {
                colon,
                minutes,
                seconds,
                ..
            } => {
                let offset = time.offset().seconds();
                let sign = if offset < 0 { '-' } else { '+' };
                let offset = offset.unsigned_abs();
                let colon = if *colon { ":" } else { "" };
                write!(out, "{sign}{:02}", offset / 3600)?;
                if *minutes {
                    write!(out, "{colon}{:02}", offset / 60 % 60)?;
                }
                if *seconds {
                    write!(out, "{colon}{:02}", offset % 60)?;
                }
                Ok(())
            }
            Self::Fraction(separator, digits) | Self::AnyFraction(separator, digits) => {
                let all = format!("{:09}", time.subsec_nanosecond());
                let zeros = digits.saturating_sub(all.len());
                let fraction = &all[..all.len().min(*digits)];
                match self {
                    Self::Fraction(..) => write!(out, "{separator}{fraction}{}", "0".repeat(zeros)),
                    _ => match fraction.trim_end_matches('0') {
                        "" => Ok(()),
                        fraction => write!(out, "{separator}{fraction}"),
                    },
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_like_go() {
        let time: Zoned = "2009-02-04T21:00:57.0123456+01:00[+01:00]".parse().unwrap();
        for (layout, expected) in [
            ("Mon Jan _2 15:04:05 2006", "Wed Feb  4 21:00:57 2009"),
            ("Monday, 02-Jan-06 3:04PM", "Wednesday, 04-Feb-09 9:00PM"),
            (
                "2006-01-02T15:04:05.999999999Z07:00",
                "2009-02-04T21:00:57.0123456+01:00",
            ),
            ("05.000 05.00 .9 -0700 -07", "57.012 57.01  +0100 +01"),
            ("002 __2 1/2/06 03:4:5 pm", "035  35 2/4/09 09:0:57 pm"),
        ] {
            assert_eq!(TimeLayout::new(layout).format(&time), expected, "{layout}");
        }
        let utc = time.with_time_zone(jiff::tz::TimeZone::UTC);
        assert_eq!(
            TimeLayout::new("15:04 MST Z07:00").format(&utc),
            "20:00 UTC Z"
        );
    }
}
