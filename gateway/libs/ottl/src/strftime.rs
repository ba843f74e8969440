//! Parses and formats times with the Collector's `strftime` directives, such as
//! `%Y-%m-%dT%H:%M:%S%z`.
//!
//! Parsing is as lenient as the Collector's: leading zeros are optional, a space matches several,
//! and seconds may have a fraction that the format does not mention.

mod go_layout;
mod locale;

use jiff::{
    ToSpan, Zoned,
    civil::{Date, DateTime},
    tz::{Offset, TimeZone},
};

use crate::{
    error::{TimeFormatError, TimeParseError},
    value::Time,
};

pub use go_layout::GoTimeFormat;
pub(crate) use locale::Locale;

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

const DAYS: [&str; 7] = [
    "Sunday",
    "Monday",
    "Tuesday",
    "Wednesday",
    "Thursday",
    "Friday",
    "Saturday",
];

/// A compiled time format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeFormat(Vec<FormatPart>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FormatPart {
    Letter(char),
    Year,
    ShortYear,
    Month(Padding),
    MonthName {
        is_short: bool,
    },
    Day(Padding),
    DayName {
        is_short: bool,
    },
    Hour,
    Hour12(Padding),
    Noon {
        is_upper: bool,
    },
    Minute,
    Second,
    /// Fractional seconds: the separator and the maximum number of digits.
    Fraction(char, usize),
    ZoneName,
    /// A UTC offset, written as `Z` if it is zero.
    Offset,
    /// A signed UTC offset: hours, then `parts` more two-digit components separated by `between`.
    Signed {
        parts: usize,
        between: &'static str,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Padding {
    Zero,
    Blank,
    None,
}

/// Expansions of composite directives.
const WHOLE: [(char, &str); 9] = [
    ('D', "%m/%d/%Y"),
    ('x', "%m/%d/%Y"),
    ('F', "%Y-%m-%d"),
    ('T', "%H:%M:%S"),
    ('X', "%H:%M:%S"),
    ('r', "%I:%M:%S %P"),
    ('R', "%H:%M"),
    ('c', "%a %b %d %H:%M:%S %Y"),
    ('h', "%b"),
];

impl TimeFormat {
    /// Parses a time into Unix nanoseconds. `zone` applies if `text` specifies none.
    ///
    /// # Errors
    /// Fails if `text` does not match the format.
    pub fn nanoseconds(&self, text: &str, zone: &TimeZone) -> Result<i64, TimeParseError> {
        let time = self.read(text, zone.clone())?;
        Ok(time.unix_nanoseconds())
    }

    /// Compiles a `strftime` format.
    ///
    /// # Errors
    /// Fails if the format contains digits or an unsupported directive.
    pub fn new(format: &str) -> Result<Self, TimeFormatError> {
        if format.contains(|character: char| character.is_ascii_digit()) {
            return Err(TimeFormatError::Digit);
        }

        let mut parts = Vec::new();
        let mut characters = format.chars();
        while let Some(character) = characters.next() {
            if character != '%' {
                parts.push(FormatPart::Letter(character));
                continue;
            }
            let directive = characters.next().unwrap_or('%');
            if let Some((_, whole)) = WHOLE.iter().find(|(known, _)| *known == directive) {
                parts.extend(Self::new(whole)?.0);
                continue;
            }
            let part = match directive {
                'Y' => FormatPart::Year,
                'y' => FormatPart::ShortYear,
                'm' => FormatPart::Month(Padding::Zero),
                'o' => FormatPart::Month(Padding::Blank),
                'q' => FormatPart::Month(Padding::None),
                'b' => FormatPart::MonthName { is_short: true },
                'B' => FormatPart::MonthName { is_short: false },
                'd' => FormatPart::Day(Padding::Zero),
                'e' => FormatPart::Day(Padding::Blank),
                'g' => FormatPart::Day(Padding::None),
                'a' => FormatPart::DayName { is_short: true },
                'A' => FormatPart::DayName { is_short: false },
                'H' => FormatPart::Hour,
                'I' => FormatPart::Hour12(Padding::Zero),
                'l' => FormatPart::Hour12(Padding::None),
                'p' => FormatPart::Noon { is_upper: true },
                'P' => FormatPart::Noon { is_upper: false },
                'M' => FormatPart::Minute,
                'S' => FormatPart::Second,
                'L' | 'f' | 's' => {
                    let digits = match directive {
                        'L' => 3,
                        'f' => 6,
                        _ => 9,
                    };
                    match parts.pop() {
                        Some(FormatPart::Letter(point @ ('.' | ','))) => {
                            FormatPart::Fraction(point, digits)
                        }
                        _ => {
                            return Err(TimeFormatError::MisplacedFraction(directive));
                        }
                    }
                }
                'Z' => FormatPart::ZoneName,
                'z' => FormatPart::Offset,
                'i' => signed(0, ""),
                'j' => signed(1, ":"),
                'k' => signed(2, ":"),
                'w' => signed(2, ""),
                'n' => FormatPart::Letter('\n'),
                't' => FormatPart::Letter('\t'),
                '%' => FormatPart::Letter('%'),
                other => {
                    return Err(TimeFormatError::UnsupportedDirective {
                        directive: other,
                        format: format.to_owned(),
                    });
                }
            };
            parts.push(part);
        }
        Ok(Self(parts))
    }

    /// Formats a time.
    pub(crate) fn write(&self, time: &Time) -> String {
        let mut out = String::new();
        let zoned = time.zoned();
        for part in &self.0 {
            part.write(&mut out, &zoned);
        }
        out
    }

    /// Parses a time. `zone` applies if `text` specifies none.
    ///
    /// # Errors
    /// Fails if `text` does not match the format.
    pub(crate) fn read(&self, text: &str, zone: TimeZone) -> Result<Time, TimeParseError> {
        self.read_in(text, zone, None)
    }

    /// Like `read`, with the month and day names of `locale` instead of English ones.
    ///
    /// # Errors
    /// Fails if `text` does not match the format.
    pub(crate) fn read_in(
        &self,
        text: &str,
        zone: TimeZone,
        locale: Option<Locale>,
    ) -> Result<Time, TimeParseError> {
        let mismatch = || TimeParseError::Mismatch(text.to_owned());
        let mut reader = TimeReader {
            rest: text,
            locale,
            found: ParsedFields::default(),
        };
        for (index, part) in self.0.iter().enumerate() {
            let next = self.0.get(index + 1);
            reader.parse_part(*part, next).ok_or_else(mismatch)?;
        }
        if !reader.rest.is_empty() {
            return Err(TimeParseError::ExtraText {
                text: text.to_owned(),
                extra: reader.rest.to_owned(),
            });
        }
        reader.found.time(zone).ok_or_else(mismatch)?
    }
}

const fn signed(parts: usize, between: &'static str) -> FormatPart {
    FormatPart::Signed { parts, between }
}

fn write_padded(out: &mut String, number: i64, pad: Padding) {
    out.push_str(&match pad {
        Padding::Zero => format!("{number:02}"),
        Padding::Blank => format!("{number:2}"),
        Padding::None => number.to_string(),
    });
}

impl FormatPart {
    fn write(self, out: &mut String, time: &Zoned) {
        match self {
            Self::Letter(character) => out.push(character),
            Self::Year => out.push_str(&format!("{:04}", time.year())),
            Self::ShortYear => write_padded(out, (time.year() % 100).into(), Padding::Zero),
            Self::Month(pad) => write_padded(out, time.month().into(), pad),
            Self::MonthName { is_short } => {
                let name = MONTHS[time.month() as usize - 1];
                out.push_str(if is_short { &name[..3] } else { name });
            }
            Self::Day(pad) => write_padded(out, time.day().into(), pad),
            Self::DayName { is_short } => {
                let name = DAYS[time.weekday().to_sunday_zero_offset() as usize];
                out.push_str(if is_short { &name[..3] } else { name });
            }
            Self::Hour => write_padded(out, time.hour().into(), Padding::Zero),
            Self::Hour12(pad) => write_padded(out, ((time.hour() + 11) % 12 + 1).into(), pad),
            Self::Noon { is_upper } => out.push_str(match (time.hour() < 12, is_upper) {
                (true, true) => "AM",
                (false, true) => "PM",
                (true, false) => "am",
                (false, false) => "pm",
            }),
            Self::Minute => write_padded(out, time.minute().into(), Padding::Zero),
            Self::Second => write_padded(out, time.second().into(), Padding::Zero),
            // Omit trailing zeros, and the separator if no digits remain.
            Self::Fraction(point, digits) => {
                let fraction = format!("{:09}", time.subsec_nanosecond());
                let fraction = fraction[..digits].trim_end_matches('0');
                if !fraction.is_empty() {
                    out.push(point);
                    out.push_str(fraction);
                }
            }
            Self::ZoneName => match time.time_zone().to_fixed_offset() {
                Ok(offset) if offset != Offset::UTC => {
                    write_offset(out, offset.seconds(), 1, "");
                }
                _ => {
                    let info = time.time_zone().to_offset_info(time.timestamp());
                    out.push_str(info.abbreviation());
                }
            },
            Self::Offset => match time.offset().seconds() {
                0 => out.push('Z'),
                seconds => write_offset(out, seconds, 1, ""),
            },
            Self::Signed { parts, between } => {
                write_offset(out, time.offset().seconds(), parts, between);
            }
        }
    }
}

fn write_offset(out: &mut String, seconds: i32, parts: usize, between: &str) {
    out.push(if seconds < 0 { '-' } else { '+' });
    let seconds = seconds.unsigned_abs();
    out.push_str(&format!("{:02}", seconds / 3600));
    for part in [seconds / 60 % 60, seconds % 60].iter().take(parts) {
        out.push_str(&format!("{between}{part:02}"));
    }
}

/// Formats a time as RFC 3339, with as many fractional digits as needed.
pub(crate) fn rfc3339(time: &Time) -> String {
    let zoned = time.zoned();
    let mut out = String::new();
    let whole = TimeFormat::new("%FT%T.%s").unwrap_or(TimeFormat(Vec::new()));
    whole.0.iter().for_each(|part| part.write(&mut out, &zoned));
    match zoned.offset().seconds() {
        0 => out.push('Z'),
        seconds => write_offset(&mut out, seconds, 1, ":"),
    }
    out
}

struct TimeReader<'t> {
    rest: &'t str,
    locale: Option<Locale>,
    found: ParsedFields,
}

/// The components parsed so far.
#[derive(Default)]
struct ParsedFields {
    year: Option<i16>,
    month: Option<i8>,
    day: Option<i8>,
    hour: i8,
    is_afternoon: Option<bool>,
    minute: i8,
    second: i8,
    nanosecond: i32,
    offset: Option<i32>,
    zone: Option<String>,
}

impl TimeReader<'_> {
    /// Consumes the input for one part of the format. `next` is the following part.
    fn parse_part(&mut self, part: FormatPart, next: Option<&FormatPart>) -> Option<()> {
        if let Some(locale) = self.locale
            && let Some((index, length)) = locale.find(part, self.rest)?
        {
            self.rest = &self.rest[length..];
            match part {
                FormatPart::MonthName { .. } => self.found.month = Some(index as i8 + 1),
                FormatPart::Noon { .. } => self.found.is_afternoon = Some(index == 1),
                _ => {}
            }
            return Some(());
        }
        match part {
            FormatPart::Letter(' ') => {
                // A space matches any number of spaces, or the end of the input.
                if !self.rest.is_empty() && !self.rest.starts_with(' ') {
                    return None;
                }
                self.rest = self.rest.trim_start_matches(' ');
            }
            FormatPart::Letter(character) => self.rest = self.rest.strip_prefix(character)?,
            FormatPart::Year => {
                let year = self.rest.get(..4)?;
                self.found.year = Some(parse_digits(year)?);
                self.rest = &self.rest[4..];
            }
            FormatPart::ShortYear => {
                let year: i16 = parse_digits(self.rest.get(..2)?)?;
                self.found.year = Some(if year >= 69 { 1900 + year } else { 2000 + year });
                self.rest = &self.rest[2..];
            }
            FormatPart::Month(_) => self.found.month = Some(self.number()?),
            FormatPart::MonthName { is_short } => {
                self.found.month = Some(self.name(&MONTHS, is_short)? as i8 + 1);
            }
            FormatPart::Day(_) => self.found.day = Some(self.number()?),
            FormatPart::DayName { is_short } => {
                self.name(&DAYS, is_short)?;
            }
            FormatPart::Hour => self.found.hour = self.number()?,
            FormatPart::Hour12(_) => {
                self.found.hour = self.number().filter(|hour| *hour <= 12)?;
            }
            FormatPart::Noon { is_upper } => {
                let (before, after) = if is_upper { ("AM", "PM") } else { ("am", "pm") };
                let half = self.rest.get(..2)?;
                self.found.is_afternoon = Some(match half {
                    half if half == before => false,
                    half if half == after => true,
                    _ => return None,
                });
                self.rest = &self.rest[2..];
            }
            FormatPart::Minute => self.found.minute = self.number()?,
            FormatPart::Second => {
                self.found.second = self.number()?;
                if !matches!(next, Some(FormatPart::Fraction(..))) {
                    self.fraction();
                }
            }
            FormatPart::Fraction(..) => self.fraction(),
            FormatPart::ZoneName => self.zone_name()?,
            FormatPart::Offset => match self.rest.strip_prefix('Z') {
                Some(rest) => {
                    self.rest = rest;
                    self.found.offset = Some(0);
                }
                None => {
                    let minutes = self.rest.get(3..).unwrap_or_default();
                    let has_minutes = minutes.starts_with(|next: char| next.is_ascii_digit());
                    if minutes.starts_with(':') {
                        self.offset(1, ":")?
                    } else {
                        self.offset(usize::from(has_minutes), "")?
                    }
                }
            },
            FormatPart::Signed { parts, between } => self.offset(parts, between)?,
        }
        Some(())
    }

    /// Parses a number of one or two digits, after optional spaces.
    fn number(&mut self) -> Option<i8> {
        let text = self.rest.trim_start_matches(' ');
        let length = text.bytes().take(2).take_while(u8::is_ascii_digit).count();
        let number = parse_digits(&text[..length])?;
        self.rest = &text[length..];
        Some(number)
    }

    /// Consumes one of `names` and returns its index.
    fn name(&mut self, names: &[&str], is_short: bool) -> Option<usize> {
        let length = |name: &str| if is_short { 3 } else { name.len() };
        let begins = |name: &&str| {
            let name = &name[..length(name)];
            let begin = self.rest.get(..name.len());
            begin.is_some_and(|begin| begin.eq_ignore_ascii_case(name))
        };
        let at = names.iter().position(begins)?;
        self.rest = &self.rest[length(names[at])..];
        Some(at)
    }

    /// Consumes optional fractional seconds of any length.
    fn fraction(&mut self) {
        let Some(fraction) = self.rest.strip_prefix(['.', ',']) else {
            return;
        };
        let length = fraction.bytes().take_while(u8::is_ascii_digit).count();
        if length > 0 {
            let significant = &fraction[..length.min(9)];
            let scale = 10i32.pow(9 - significant.len() as u32);
            self.found.nanosecond = significant.parse::<i32>().unwrap_or_default() * scale;
            self.rest = &fraction[length..];
        }
    }

    /// Consumes a time zone abbreviation of three to five capital letters.
    fn zone_name(&mut self) -> Option<()> {
        if self.rest.starts_with(['+', '-']) {
            return self.offset(0, "");
        }
        let length = self.rest.bytes().take_while(u8::is_ascii_uppercase).count();
        if !(3..=5).contains(&length) {
            return None;
        }
        self.found.zone = Some(self.rest[..length].to_owned());
        self.rest = &self.rest[length..];
        Some(())
    }

    fn offset(&mut self, parts: usize, between: &str) -> Option<()> {
        let is_minus = match self.rest.as_bytes().first()? {
            b'-' => true,
            b'+' => false,
            _ => return None,
        };
        let mut rest = &self.rest[1..];
        let mut seconds = 0;
        for (index, unit) in [3600, 60, 1].into_iter().take(parts + 1).enumerate() {
            if index > 0 {
                rest = rest.strip_prefix(between)?;
            }
            seconds += parse_digits::<i32>(rest.get(..2)?)? * unit;
            rest = &rest[2..];
        }
        self.rest = rest;
        self.found.offset = Some(if is_minus { -seconds } else { seconds });
        Some(())
    }
}

fn parse_digits<N: std::str::FromStr>(text: &str) -> Option<N> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().ok())?
}

impl ParsedFields {
    /// Builds the time. A missing year is chosen so that the time is at most a week in the future.
    fn time(self, zone: TimeZone) -> Option<Result<Time, TimeParseError>> {
        let hour = match (self.is_afternoon, self.hour) {
            (Some(true), hour) if hour < 12 => hour + 12,
            (Some(false), 12) => 0,
            (_, hour) => hour,
        };
        let local_zone = zone.clone();
        let now = std::cell::LazyCell::new(|| crate::clock::now().to_zoned(local_zone));
        let date = match (self.year, self.month, self.day) {
            // A time without a date refers to today.
            (None, None, None) => now.date(),
            (year, month, day) => {
                let year = year.unwrap_or_else(|| now.year());
                Date::new(year, month.unwrap_or(1), day.unwrap_or(1)).ok()?
            }
        };

        let mut civil: DateTime = date.at(0, 0, 0, 0);
        let clock = jiff::civil::Time::new(hour, self.minute, self.second, self.nanosecond);
        civil = civil.with().time(clock.ok()?).build().ok()?;
        if self.year.is_none() && self.month.or(self.day).is_some() {
            let ahead = now.datetime().checked_add(7.days()).ok()?;
            if civil > ahead {
                civil = civil.checked_sub(1.year()).ok()?;
            }
        }

        let zone = match (self.offset, self.zone) {
            (Some(0), _) => TimeZone::UTC,
            (Some(seconds), _) => TimeZone::fixed(Offset::from_seconds(seconds).ok()?),
            (None, Some(name)) if name == "UTC" => TimeZone::UTC,
            (None, Some(name)) => {
                // Prefer the local zone's abbreviation to a zone of the same name.
                let own = zone.to_ambiguous_timestamp(civil).compatible().ok()?;
                if zone.to_offset_info(own).abbreviation() == name {
                    zone
                } else {
                    match TimeZone::get(&name) {
                        Ok(zone) => zone,
                        Err(_) => return Some(Err(TimeParseError::UnknownZone(name))),
                    }
                }
            }
            (None, None) => zone,
        };
        let at = zone.to_ambiguous_timestamp(civil).compatible().ok()?;
        Some(Ok(Time { at, zone }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_time(text: &str, format: &str) -> Result<String, Box<dyn std::error::Error>> {
        let format = TimeFormat::new(format)?;
        Ok(format.read(text, TimeZone::UTC)?.rfc3339())
    }

    #[test]
    fn times_are_parsed() {
        for (text, format, expected) in [
            (
                "2023-05-26 12:34:56",
                "%Y-%m-%d %H:%M:%S",
                "2023-05-26T12:34:56Z",
            ),
            (
                "5/6/2023  1:02:03.25",
                "%m/%d/%Y %H:%M:%S",
                "2023-05-06T01:02:03.25Z",
            ),
            ("Feb 15, 2023", "%b %d, %Y", "2023-02-15T00:00:00Z"),
            (
                "26 May 23 1:02 pm",
                "%d %B %y %I:%M %P",
                "2023-05-26T13:02:00Z",
            ),
            (
                "2023-05-26T12:34:56.123456+0200",
                "%FT%T.%f%z",
                "2023-05-26T12:34:56.123456+02:00",
            ),
            (
                "2023-05-26T12:34:56-07:30",
                "%Y-%m-%dT%H:%M:%S%z",
                "2023-05-26T12:34:56-07:30",
            ),
            (
                "2023-05-26T12:34:56Z",
                "%Y-%m-%dT%H:%M:%S%z",
                "2023-05-26T12:34:56Z",
            ),
            (
                "2023-05-26 12:34:56 EST",
                "%Y-%m-%d %H:%M:%S %Z",
                "2023-05-26T12:34:56-05:00",
            ),
        ] {
            assert_eq!(parse_time(text, format).expect(text), expected, "{text}");
        }
        for (text, format) in [
            ("2023-13-01", "%F"),
            ("2023-02-30", "%F"),
            ("2023-02-01x", "%F"),
            ("23-02-01", "%F"),
            ("2023-05-26 XYZ", "%F %Z"),
        ] {
            assert!(parse_time(text, format).is_err(), "{text}");
        }
    }

    #[test]
    fn time_without_date_is_today() {
        let today = || crate::clock::now().to_zoned(TimeZone::UTC).date();
        let before = today();
        let read = parse_time("12:34:56", "%T").unwrap();
        let after = today();
        let expected = [before, after].map(|day| format!("{day}T12:34:56Z"));
        assert!(expected.contains(&read), "{read}");
    }

    #[test]
    fn localized_names_are_parsed() {
        for (locale, text, format, expected) in [
            (
                "de",
                "Donnerstag, 9. März 2023",
                "%A, %d. %B %Y",
                "2023-03-09",
            ),
            ("de-AT", "9 jänner 2023", "%e %B %Y", "2023-01-09"),
            ("de_DE", "Do. 9 Sept. 2023", "%a %e %b %Y", "2023-09-09"),
            ("es", "lunes oct 27 1988", "%A %b %e %Y", "1988-10-27"),
            ("ru", "9 МАЯ 2023", "%e %B %Y", "2023-05-09"),
            ("ja", "2023 3月 09 午後 01", "%Y %B %d %p %I", "2023-03-09"),
            ("fr", "14 juillet 2023", "%e %B %Y", "2023-07-14"),
        ] {
            let locale = Some(Locale::new(locale).unwrap());
            let format = TimeFormat::new(format).unwrap();
            let read = format.read_in(text, TimeZone::UTC, locale).unwrap();
            assert!(read.rfc3339().starts_with(expected), "{text}");
        }
        let german = Some(Locale::new("de").unwrap());
        let format = TimeFormat::new("%e %B %Y").unwrap();
        assert!(
            format
                .read_in("9 March 2023", TimeZone::UTC, german)
                .is_err()
        );
    }

    #[test]
    fn times_are_formatted() {
        let time = Time::utc(1_700_000_000_120_000_000).unwrap();
        for (format, expected) in [
            ("%Y-%m-%dT%H:%M:%S.%L%z", "2023-11-14T22:13:20.12Z"),
            ("%a %A %b %B %e %g %q", "Tue Tuesday Nov November 14 14 11"),
            ("%I:%M %p %r", "10:13 PM 10:13:20 pm"),
            (
                "%Z %i %j %k %w %y%%",
                "UTC +00 +00:00 +00:00:00 +000000 23%",
            ),
        ] {
            assert_eq!(TimeFormat::new(format).unwrap().write(&time), expected);
        }
        for format in ["%Y 2", "%S%L", "%E"] {
            assert!(TimeFormat::new(format).is_err(), "{format}");
        }
    }
}
