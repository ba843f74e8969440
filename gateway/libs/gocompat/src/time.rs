//! Go time layouts, such as `2006-01-02T15:04:05Z07:00`.
//!
//! Parsing follows Go's `time.Parse`, including the defaults for missing fields.

mod format;

use jiff::{
    civil::{Date, DateTime, Time},
    tz::{Offset, TimeZone},
};

/// A parsed layout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeLayout {
    parts: Vec<LayoutElement>,
    is_lenient: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum LayoutElement {
    Text(String),
    LongMonth,
    Month,
    NumberMonth,
    ZeroMonth,
    LongWeekDay,
    WeekDay,
    Day,
    UnderDay,
    ZeroDay,
    UnderYearDay,
    ZeroYearDay,
    Hour,
    Hour12,
    ZeroHour12,
    Minute,
    ZeroMinute,
    Second,
    ZeroSecond,
    LongYear,
    Year,
    UpperHalf,
    LowerHalf,
    ZoneName,
    /// A UTC offset. The flags say whether `Z` is accepted and which parts are present.
    Offset {
        zulu: bool,
        colon: bool,
        minutes: bool,
        seconds: bool,
    },
    /// A separator and a fraction with exactly this many digits.
    Fraction(char, usize),
    /// An optional separator and fraction with at most this many digits.
    AnyFraction(char, usize),
    /// A fraction after a colon, as IBM servers write it. Go treats this as literal text.
    ColonFraction(String),
}

const LONG_MONTHS: [&str; 12] = [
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

const LONG_DAYS: [&str; 7] = [
    "Sunday",
    "Monday",
    "Tuesday",
    "Wednesday",
    "Thursday",
    "Friday",
    "Saturday",
];

/// Layout tokens, each listed before its prefixes.
const TOKENS: &[(&str, LayoutElement)] = &[
    ("January", LayoutElement::LongMonth),
    ("Jan", LayoutElement::Month),
    ("Monday", LayoutElement::LongWeekDay),
    ("Mon", LayoutElement::WeekDay),
    ("MST", LayoutElement::ZoneName),
    ("002", LayoutElement::ZeroYearDay),
    ("01", LayoutElement::ZeroMonth),
    ("02", LayoutElement::ZeroDay),
    ("03", LayoutElement::ZeroHour12),
    ("04", LayoutElement::ZeroMinute),
    ("05", LayoutElement::ZeroSecond),
    ("06", LayoutElement::Year),
    ("15", LayoutElement::Hour),
    ("1", LayoutElement::NumberMonth),
    ("2006", LayoutElement::LongYear),
    ("2", LayoutElement::Day),
    ("__2", LayoutElement::UnderYearDay),
    ("_2", LayoutElement::UnderDay),
    ("3", LayoutElement::Hour12),
    ("4", LayoutElement::Minute),
    ("5", LayoutElement::Second),
    ("PM", LayoutElement::UpperHalf),
    ("pm", LayoutElement::LowerHalf),
    ("-07:00:00", offset(false, true, true, true)),
    ("-070000", offset(false, false, true, true)),
    ("-07:00", offset(false, true, true, false)),
    ("-0700", offset(false, false, true, false)),
    ("-07", offset(false, false, false, false)),
    ("Z07:00:00", offset(true, true, true, true)),
    ("Z070000", offset(true, false, true, true)),
    ("Z07:00", offset(true, true, true, false)),
    ("Z0700", offset(true, false, true, false)),
    ("Z07", offset(true, false, false, false)),
];

const fn offset(zulu: bool, colon: bool, minutes: bool, seconds: bool) -> LayoutElement {
    LayoutElement::Offset {
        zulu,
        colon,
        minutes,
        seconds,
    }
}

/// Go's predefined layouts.
const NAMED: &[(&str, &str)] = &[
    ("ANSIC", "Mon Jan _2 15:04:05 2006"),
    ("UnixDate", "Mon Jan _2 15:04:05 MST 2006"),
    ("RubyDate", "Mon Jan 02 15:04:05 -0700 2006"),
    ("RFC822", "02 Jan 06 15:04 MST"),
    ("RFC822Z", "02 Jan 06 15:04 -0700"),
    ("RFC850", "Monday, 02-Jan-06 15:04:05 MST"),
    ("RFC1123", "Mon, 02 Jan 2006 15:04:05 MST"),
    ("RFC1123Z", "Mon, 02 Jan 2006 15:04:05 -0700"),
    ("RFC3339", "2006-01-02T15:04:05Z07:00"),
    ("RFC3339Nano", "2006-01-02T15:04:05.999999999Z07:00"),
];

/// Looks up a predefined layout.
pub fn named(name: &str) -> Option<TimeLayout> {
    let (_, layout) = NAMED.iter().find(|(known, _)| *known == name)?;
    Some(TimeLayout::new(layout))
}

/// Parses an RFC 3339 time to Unix nanoseconds.
pub fn parse_rfc3339(text: &str) -> Option<i64> {
    text.parse::<jiff::Timestamp>().ok().and_then(nanoseconds)
}

fn nanoseconds(time: jiff::Timestamp) -> Option<i64> {
    i64::try_from(time.as_nanosecond()).ok()
}

/// The fields of a timestamp, before defaults apply. The date has not been validated.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ParsedFields {
    pub year: Option<i64>,
    pub month: Option<i64>,
    pub day: Option<i64>,
    pub year_day: Option<i64>,
    pub hour: i64,
    pub minute: i64,
    pub second: i64,
    pub nanosecond: i64,
    pub afternoon: Option<bool>,
    pub offset_seconds: Option<i32>,
    /// A time zone abbreviation, such as `CET` or `+03`.
    pub zone: Option<String>,
}

/// Why a string cannot be parsed with a layout.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TimeError {
    /// The string differs from the layout, starting at `rest`.
    #[error("{text:?} does not match the time layout at {rest:?}")]
    Mismatch { text: String, rest: String },
    /// The string continues after the end of the layout.
    #[error("{text:?} does not match the time layout: it has extra text {rest:?}")]
    ExtraText { text: String, rest: String },
    /// The string matches the layout, but is not a valid time.
    #[error("{text:?}: {source}")]
    Field { text: String, source: FieldError },
    /// The time cannot be represented in nanoseconds since 1970.
    #[error("{text:?} is out of range for a timestamp")]
    OutOfRange { text: String },
}

/// Why the parsed fields do not form a time.
#[derive(Clone, Debug, thiserror::Error)]
pub enum FieldError {
    /// The named field is out of range.
    #[error("{0} is out of range")]
    OutOfRange(&'static str),
    /// The time does not exist in its time zone.
    #[error(transparent)]
    Zone(#[from] jiff::Error),
}

impl TimeLayout {
    /// Parses a Go layout.
    pub fn new(layout: &str) -> Self {
        let mut parts: Vec<LayoutElement> = Vec::new();
        let mut rest = layout;
        while let Some(first) = rest.chars().next() {
            let follows_seconds = matches!(
                parts.last(),
                Some(LayoutElement::Second | LayoutElement::ZeroSecond)
            );
            let fraction = match_colon_fraction(rest).filter(|_| follows_seconds);
            let (part, length) = match fraction.or_else(|| match_token(rest)) {
                Some(token) => token,
                None => (LayoutElement::Text(first.to_string()), first.len_utf8()),
            };
            rest = &rest[length..];
            match (parts.last_mut(), part) {
                (Some(LayoutElement::Text(before)), LayoutElement::Text(text)) => {
                    before.push_str(&text)
                }
                (_, part) => parts.push(part),
            }
        }
        Self {
            parts,
            is_lenient: false,
        }
    }

    /// Also accepts numbers with other padding, fractions of any length, and any form of offset for `Z07`.
    #[must_use]
    pub fn lenient(self) -> Self {
        Self {
            is_lenient: true,
            ..self
        }
    }

    /// Whether the layout includes a year.
    pub fn has_year(&self) -> bool {
        let is_year =
            |part: &LayoutElement| matches!(part, LayoutElement::Year | LayoutElement::LongYear);
        self.parts.iter().any(is_year)
    }

    /// Whether the layout has anything but literal text.
    #[must_use]
    pub fn has_fields(&self) -> bool {
        self.parts
            .iter()
            .any(|part| !matches!(part, LayoutElement::Text(_)))
    }

    /// Parses `text` to Unix nanoseconds. `zone` applies if the text has none. A missing year is
    /// taken from `now`, adjusted around New Year.
    ///
    /// # Errors
    /// Fails if the text does not match the layout or a field is out of range.
    pub fn parse(
        &self,
        text: &str,
        zone: &TimeZone,
        now: jiff::Timestamp,
    ) -> Result<i64, TimeError> {
        let mut fields = self.parse_fields(text)?;
        if !self.has_year() {
            let now = now.to_zoned(TimeZone::UTC);
            let year = i64::from(now.year());
            fields.year = Some(match (fields.month.unwrap_or(1), now.month()) {
                (12, 1) => year - 1,
                (1, 12) => year + 1,
                _ => year,
            });
        }
        let time = fields.time(zone).map_err(|source| TimeError::Field {
            text: text.to_owned(),
            source,
        })?;
        nanoseconds(time).ok_or_else(|| TimeError::OutOfRange {
            text: text.to_owned(),
        })
    }

    /// Parses `text` for a caller that has its own defaults for missing fields.
    ///
    /// # Errors
    /// Fails if the text does not match the layout.
    pub fn parse_fields(&self, text: &str) -> Result<ParsedFields, TimeError> {
        let mut fields = ParsedFields::default();
        let mut rest = text;
        for (index, part) in self.parts.iter().enumerate() {
            let next = self.parts.get(index + 1);
            let remainder = if self.is_lenient {
                part.read_leniently(rest, next, &mut fields)
            } else {
                part.read(rest, next, &mut fields)
            };
            rest = remainder.ok_or_else(|| TimeError::Mismatch {
                text: text.to_owned(),
                rest: rest.to_owned(),
            })?;
        }

        if !rest.is_empty() {
            return Err(TimeError::ExtraText {
                text: text.to_owned(),
                rest: rest.to_owned(),
            });
        }
        Ok(fields)
    }
}

/// Matches a colon followed by three or more zeros or nines. Returns the part and its length.
fn match_colon_fraction(layout: &str) -> Option<(LayoutElement, usize)> {
    let digits = layout.strip_prefix(':')?;
    let other = digits.find(|letter: char| !letter.is_ascii_digit());
    let digits = &digits[..other.unwrap_or(digits.len())];
    let is_fraction = ["000000000", "999999999"]
        .iter()
        .any(|all| all.starts_with(digits));
    let text = &layout[..=digits.len()];
    (digits.len() >= 3 && is_fraction)
        .then(|| (LayoutElement::ColonFraction(text.to_owned()), text.len()))
}

/// Matches the token at the start of `layout`. Returns the part and its length.
fn match_token(layout: &str) -> Option<(LayoutElement, usize)> {
    let digit = |at: usize| layout.as_bytes().get(at).is_some_and(u8::is_ascii_digit);
    // A fraction is a period or comma followed by only zeros or only nines.
    if let Some(separator @ ('.' | ',')) = layout.chars().next() {
        for fill in [b'0', b'9'] {
            let digits = layout
                .bytes()
                .skip(1)
                .take_while(|byte| *byte == fill)
                .count();
            if digits > 0 && !digit(1 + digits) {
                let part = match fill {
                    b'0' => LayoutElement::Fraction(separator, digits),
                    _ => LayoutElement::AnyFraction(separator, digits),
                };
                return Some((part, 1 + digits));
            }
        }
        return None;
    }
    // `Jan` in a word such as `Janet` is literal text, and `_2006` is an underscore and a year.
    if layout.starts_with("_2006") {
        return None;
    }
    let (text, part) = TOKENS.iter().find(|(text, _)| layout.starts_with(text))?;
    let next = layout.as_bytes().get(text.len());
    let in_word = matches!(part, LayoutElement::Month | LayoutElement::WeekDay)
        && next.is_some_and(u8::is_ascii_lowercase);
    (!in_word).then(|| (part.clone(), text.len()))
}

impl LayoutElement {
    /// Parses this part and returns the remaining text.
    fn read<'t>(
        &self,
        text: &'t str,
        next: Option<&Self>,
        fields: &mut ParsedFields,
    ) -> Option<&'t str> {
        match self {
            Self::Text(expected) => skip_literal(text, expected),
            Self::LongMonth => {
                let (index, rest) = read_name(text, &LONG_MONTHS, usize::MAX)?;
                fields.month = Some(index + 1);
                Some(rest)
            }
            Self::Month => {
                let (index, rest) = read_name(text, &LONG_MONTHS, 3)?;
                fields.month = Some(index + 1);
                Some(rest)
            }
            Self::LongWeekDay => read_name(text, &LONG_DAYS, usize::MAX).map(|(_, rest)| rest),
            Self::WeekDay => read_name(text, &LONG_DAYS, 3).map(|(_, rest)| rest),
            Self::NumberMonth | Self::ZeroMonth => {
                let (month, rest) =
                    read_number(text, 1 + usize::from(*self == Self::ZeroMonth), 2)?;
                fields.month = Some(month);
                Some(rest)
            }
            Self::Day | Self::UnderDay | Self::ZeroDay => {
                let trimmed = match self {
                    Self::UnderDay => text.strip_prefix(' ').unwrap_or(text),
                    _ => text,
                };
                let (day, rest) = read_number(trimmed, 1 + usize::from(*self == Self::ZeroDay), 2)?;
                fields.day = Some(day);
                Some(rest)
            }
            Self::UnderYearDay | Self::ZeroYearDay => {
                let trimmed = match self {
                    Self::UnderYearDay => text.trim_start_matches(' '),
                    _ => text,
                };
                let digits = if *self == Self::ZeroYearDay { 3 } else { 1 };
                let (day, rest) = read_number(trimmed, digits, 3)?;
                fields.year_day = Some(day);
                Some(rest)
            }
            Self::LongYear => {
                let (year, rest) = read_number(text, 4, 4)?;
                fields.year = Some(year);
                Some(rest)
            }
            Self::Year => {
                let (year, rest) = read_number(text, 2, 2)?;
                fields.year = Some(if year >= 69 { year + 1900 } else { year + 2000 });
                Some(rest)
            }
            Self::UpperHalf | Self::LowerHalf => {
                let half = text.get(..2)?;
                let (before, after) = match self {
                    Self::UpperHalf => ("AM", "PM"),
                    _ => ("am", "pm"),
                };
                fields.afternoon = Some(half == after);
                (half == before || half == after).then(|| &text[2..])
            }
            Self::ZoneName => read_zone_name(text, fields),
            Self::Offset {
                zulu,
                colon,
                minutes,
                seconds,
            } => read_offset(text, *zulu, *colon, *minutes, *seconds, fields),
            Self::Fraction(_, digits) => {
                let rest = text.strip_prefix(['.', ','])?;
                let (fraction, rest) = read_number(rest, *digits, *digits)?;
                fields.nanosecond = scale_to_nanoseconds(fraction, *digits);
                Some(rest)
            }
            Self::AnyFraction(..) => Some(read_fraction(text, fields)),
            Self::ColonFraction(digits) => {
                let text = text.strip_prefix(':')?;
                let (fraction, rest) = read_number(text, 1, digits.len() - 1)?;
                fields.nanosecond = scale_to_nanoseconds(fraction, text.len() - rest.len());
                Some(rest)
            }
            _ => self.read_clock(text, next, fields),
        }
    }

    fn read_leniently<'t>(
        &self,
        text: &'t str,
        next: Option<&Self>,
        fields: &mut ParsedFields,
    ) -> Option<&'t str> {
        let unpadded = match self {
            Self::NumberMonth | Self::ZeroMonth => Self::NumberMonth,
            Self::Day | Self::UnderDay | Self::ZeroDay => Self::Day,
            Self::Hour => Self::Hour,
            Self::Hour12 | Self::ZeroHour12 => Self::Hour12,
            Self::Minute | Self::ZeroMinute => Self::Minute,
            Self::Second | Self::ZeroSecond => Self::Second,
            Self::Fraction(..) => return Some(read_fraction(text, fields)),
            Self::Offset {
                zulu: true,
                seconds,
                ..
            } => {
                let colon = text.as_bytes().get(3) == Some(&b':');
                return read_offset(text, true, colon, true, *seconds, fields)
                    .or_else(|| read_offset(text, true, colon, true, false, fields))
                    .or_else(|| read_offset(text, true, false, false, false, fields));
            }
            _ => return self.read(text, next, fields),
        };
        unpadded.read(text.trim_start_matches(' '), next, fields)
    }

    fn read_clock<'t>(
        &self,
        text: &'t str,
        next: Option<&Self>,
        fields: &mut ParsedFields,
    ) -> Option<&'t str> {
        let fixed = matches!(self, Self::ZeroHour12 | Self::ZeroMinute | Self::ZeroSecond);
        let (value, rest) = read_number(text, 1 + usize::from(fixed), 2)?;
        let (slot, below) = match self {
            Self::Hour => (&mut fields.hour, 24),
            Self::Hour12 | Self::ZeroHour12 => (&mut fields.hour, 13),
            Self::Minute | Self::ZeroMinute => (&mut fields.minute, 60),
            _ => (&mut fields.second, 60),
        };
        *slot = value;
        if value >= below {
            return None;
        }
        let is_second = matches!(self, Self::Second | Self::ZeroSecond);
        let is_fraction = matches!(next, Some(Self::Fraction(..) | Self::AnyFraction(..)));
        if is_second && !is_fraction {
            // Go accepts a fraction after the seconds even if the layout has none.
            Some(read_fraction(rest, fields))
        } else {
            Some(rest)
        }
    }
}

/// Skips literal text. A space matches any number of spaces.
fn skip_literal<'t>(text: &'t str, expected: &str) -> Option<&'t str> {
    let mut rest = text;
    let mut expected = expected;
    while let Some(first) = expected.chars().next() {
        if first == ' ' {
            if !rest.is_empty() && !rest.starts_with(' ') {
                return None;
            }
            rest = rest.trim_start_matches(' ');
            expected = expected.trim_start_matches(' ');
            continue;
        }
        rest = rest.strip_prefix(first)?;
        expected = &expected[first.len_utf8()..];
    }
    Some(rest)
}

/// Matches the first `letters` characters of one of `words`, ignoring case.
fn read_name<'t>(text: &'t str, words: &[&str], letters: usize) -> Option<(i64, &'t str)> {
    words.iter().zip(0..).find_map(|(word, index)| {
        let word = &word[..letters.min(word.len())];
        let start = text.get(..word.len())?;
        let is_it = start.eq_ignore_ascii_case(word);
        is_it.then(|| (index, &text[word.len()..]))
    })
}

/// Parses a number with `least` to `most` digits.
fn read_number(text: &str, least: usize, most: usize) -> Option<(i64, &str)> {
    let digits = text
        .bytes()
        .take(most)
        .take_while(u8::is_ascii_digit)
        .count();
    if digits < least {
        return None;
    }
    Some((text[..digits].parse().ok()?, &text[digits..]))
}

/// Parses an optional fraction.
fn read_fraction<'t>(text: &'t str, fields: &mut ParsedFields) -> &'t str {
    let Some(rest) = text.strip_prefix(['.', ',']) else {
        return text;
    };
    let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
    if digits == 0 {
        return text;
    }
    // Digits beyond nanoseconds are ignored.
    let counted = digits.min(9);
    if let Ok(fraction) = rest[..counted].parse() {
        fields.nanosecond = scale_to_nanoseconds(fraction, counted);
    }
    &rest[digits..]
}

fn scale_to_nanoseconds(fraction: i64, digits: usize) -> i64 {
    (digits..9).fold(fraction, |fraction, _| fraction * 10)
}

/// Parses a zone abbreviation of three to five letters, `GMT+3` or `+03`.
fn read_zone_name<'t>(text: &'t str, fields: &mut ParsedFields) -> Option<&'t str> {
    if let Some(rest) = text.strip_prefix("UTC") {
        fields.offset_seconds = Some(0);
        return Some(rest);
    }
    if text.starts_with(['+', '-']) {
        let (_, rest) = read_number(&text[1..], 2, 2)?;
        fields.zone = Some(text[..text.len() - rest.len()].to_owned());
        return Some(rest);
    }
    let letters = text.bytes().take_while(u8::is_ascii_uppercase).count();
    if !(3..=5).contains(&letters) {
        return None;
    }
    let (name, rest) = text.split_at(letters);
    fields.zone = Some(name.to_owned());
    // As in Go, the hours after GMT are only part of the name.
    if name == "GMT"
        && rest.starts_with(['+', '-'])
        && let Some((_, remainder)) = read_number(&rest[1..], 1, 2)
    {
        return Some(remainder);
    }
    Some(rest)
}

fn read_offset<'t>(
    text: &'t str,
    zulu: bool,
    colon: bool,
    minutes: bool,
    seconds: bool,
    fields: &mut ParsedFields,
) -> Option<&'t str> {
    if zulu && let Some(rest) = text.strip_prefix('Z') {
        fields.offset_seconds = Some(0);
        return Some(rest);
    }
    let is_west = text.starts_with('-');
    let mut rest = text.strip_prefix(['+', '-'])?;
    let mut total = 0;
    for (unit, is_present) in [(3600, true), (60, minutes), (1, seconds)] {
        if !is_present {
            continue;
        }
        if colon && unit != 3600 {
            rest = rest.strip_prefix(':')?;
        }
        let (value, remainder) = read_number(rest, 2, 2)?;
        if value > if unit == 3600 { 24 } else { 60 } {
            return None;
        }
        total += i32::try_from(value).ok()? * unit;
        rest = remainder;
    }
    fields.offset_seconds = Some(if is_west { -total } else { total });
    Some(rest)
}

impl ParsedFields {
    fn time(&self, zone: &TimeZone) -> Result<jiff::Timestamp, FieldError> {
        let hour = match (self.afternoon, self.hour) {
            (Some(true), hour) if hour < 12 => hour + 12,
            (Some(false), 12) => 0,
            (_, hour) => hour,
        };
        let year = i16::try_from(self.year.unwrap_or_default());
        let year = year.map_err(|_| FieldError::OutOfRange("the year"))?;
        let date = match self.year_day {
            Some(day) => Date::new(year, 1, 1)
                .ok()
                .filter(|first| (1..=i64::from(first.days_in_year())).contains(&day))
                .and_then(|first| first.checked_add(jiff::Span::new().days(day - 1)).ok()),
            None => {
                let small = |value: Option<i64>| i8::try_from(value.unwrap_or(1)).unwrap_or(-1);
                Date::new(year, small(self.month), small(self.day)).ok()
            }
        };
        let date = date.ok_or(FieldError::OutOfRange("the day"))?;
        let small = |value: i64| i8::try_from(value).unwrap_or(-1);
        let nanosecond = i32::try_from(self.nanosecond).unwrap_or(-1);
        let time = Time::new(
            small(hour),
            small(self.minute),
            small(self.second),
            nanosecond,
        );
        let time = time.map_err(|_| FieldError::OutOfRange("the time of day"))?;
        let civil = DateTime::from_parts(date, time);
        let zone = match self.offset_seconds {
            Some(seconds) => {
                let offset = Offset::from_seconds(seconds);
                TimeZone::fixed(offset.map_err(|_| FieldError::OutOfRange("the time zone offset"))?)
            }
            None => self.named_zone(zone, civil),
        };
        let zoned = civil.to_zoned(zone)?;
        Ok(zoned.timestamp())
    }

    /// Resolves a zone abbreviation. Abbreviations are ambiguous, so any that the default zone does
    /// not use is treated as UTC.
    fn named_zone(&self, zone: &TimeZone, civil: DateTime) -> TimeZone {
        let Some(name) = &self.zone else {
            return zone.clone();
        };
        let local = civil.to_zoned(zone.clone()).ok();
        let uses = local.is_some_and(|local| {
            let timestamp = local.timestamp();
            zone.to_offset_info(timestamp).abbreviation() == name.as_str()
        });
        if uses { zone.clone() } else { TimeZone::UTC }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now() -> jiff::Timestamp {
        "2024-06-15T00:00:00Z".parse().unwrap()
    }

    fn parse(layout: &str, text: &str, zone: &str) -> Result<String, String> {
        let zone = match zone {
            "" => TimeZone::UTC,
            zone => TimeZone::get(zone).unwrap(),
        };
        let layout = named(layout).unwrap_or_else(|| TimeLayout::new(layout));
        let time = layout
            .parse(text, &zone, now())
            .map_err(|error| error.to_string())?;
        let time = jiff::Timestamp::from_nanosecond(i128::from(time)).unwrap();
        Ok(time.to_string())
    }

    #[test]
    fn parses_like_go() {
        for (layout, text, expected) in [
            ("RFC3339", "2019-07-23T15:24:28Z", "2019-07-23T15:24:28Z"),
            (
                "2/01/06 15:04:05:000",
                "1/10/22 23:50:04:062",
                "2022-10-01T23:50:04.062Z",
            ),
            (
                "RFC3339",
                "2019-07-23T15:24:28.123Z",
                "2019-07-23T15:24:28.123Z",
            ),
            (
                "RFC3339Nano",
                "2019-07-23T15:24:28.123456789+02:00",
                "2019-07-23T13:24:28.123456789Z",
            ),
            (
                "RFC3339Nano",
                "2019-07-23T15:24:28-07:00",
                "2019-07-23T22:24:28Z",
            ),
            ("ANSIC", "Mon Jan  2 15:04:05 2006", "2006-01-02T15:04:05Z"),
            (
                "UnixDate",
                "Mon Jan  2 15:04:05 UTC 2006",
                "2006-01-02T15:04:05Z",
            ),
            (
                "RubyDate",
                "Mon Jan 02 15:04:05 -0700 2006",
                "2006-01-02T22:04:05Z",
            ),
            ("RFC822", "02 Jan 06 15:04 UTC", "2006-01-02T15:04:00Z"),
            (
                "RFC850",
                "Monday, 02-Jan-06 15:04:05 UTC",
                "2006-01-02T15:04:05Z",
            ),
            (
                "RFC1123Z",
                "Mon, 02 Jan 2006 15:04:05 +0100",
                "2006-01-02T14:04:05Z",
            ),
            (
                "2006-01-02 15:04:05,000",
                "2021-03-04 05:06:07,089",
                "2021-03-04T05:06:07.089Z",
            ),
            (
                "02/Jan/2006:15:04:05 -0700",
                "10/Oct/2000:13:55:36 -0700",
                "2000-10-10T20:55:36Z",
            ),
            ("2006 002", "2020 366", "2020-12-31T00:00:00Z"),
            ("3:04PM 2006", "3:30AM 2020", "2020-01-01T03:30:00Z"),
            ("03:04 pm 2006", "12:30 am 2020", "2020-01-01T00:30:00Z"),
            ("1/2/06", "7/8/99", "1999-07-08T00:00:00Z"),
            (
                "2006-01-02T15:04:05.999",
                "2021-03-04T05:06:07",
                "2021-03-04T05:06:07Z",
            ),
            ("Jan 2 2006 MST", "Jul 4 2020 GMT+3", "2020-07-04T00:00:00Z"),
            ("January 2006", "may 2021", "2021-05-01T00:00:00Z"),
        ] {
            assert_eq!(
                parse(layout, text, "").as_deref(),
                Ok(expected),
                "{layout} {text}"
            );
        }
    }

    #[test]
    fn uses_default_zone() {
        let layout = "2006-01-02 15:04:05";
        let text = "2021-07-01 12:00:00";
        if TimeZone::get("America/New_York").is_err() {
            return test_skip::skip("the time zone database is not installed");
        }
        let read = |text: &str, layout: &str| parse(layout, text, "America/New_York").unwrap();
        assert_eq!(read(text, layout), "2021-07-01T16:00:00Z");
        let with_name = "2006-01-02 15:04:05 MST";
        assert_eq!(
            read(&format!("{text} EDT"), with_name),
            "2021-07-01T16:00:00Z"
        );
        assert_eq!(
            read(&format!("{text} CET"), with_name),
            "2021-07-01T12:00:00Z"
        );
    }

    #[test]
    fn infers_missing_year() {
        let at = |now: &str, text: &str| {
            let layout = TimeLayout::new("Jan _2 15:04:05");
            let time = layout
                .parse(text, &TimeZone::UTC, now.parse().unwrap())
                .unwrap();
            let time = jiff::Timestamp::from_nanosecond(i128::from(time)).unwrap();
            time.to_string()
        };
        assert_eq!(
            at("2024-06-15T00:00:00Z", "Jul 15 01:02:03"),
            "2024-07-15T01:02:03Z"
        );
        assert_eq!(
            at("2024-01-01T00:00:01Z", "Dec 31 23:59:59"),
            "2023-12-31T23:59:59Z"
        );
        assert_eq!(
            at("2023-12-31T23:59:59Z", "Jan  1 00:00:00"),
            "2024-01-01T00:00:00Z"
        );
    }

    #[test]
    fn rejects_mismatched_text() {
        for (layout, text) in [
            ("RFC3339", "2019-07-23 15:24:28Z"),
            ("RFC3339", "2019-13-23T15:24:28Z"),
            ("RFC3339", "2019-02-30T15:24:28Z"),
            ("RFC3339", "2019-07-23T25:24:28Z"),
            ("RFC3339", "2019-07-23T15:24:28Zx"),
            ("RFC3339", ""),
            ("2006-01-02 15:04:05.000", "2021-03-04 05:06:07"),
            ("Jan 2006", "Foo 2020"),
            ("2006 002", "2021 366"),
        ] {
            assert!(parse(layout, text, "").is_err(), "{layout} {text}");
        }
    }
}
