//! Parses syslog timestamps: `Jan  7 10:00:00` with an optional year and time zone, RFC 3339, and
//! Unix seconds.

use jiff::{
    civil::{DateTime, date},
    tz::TimeZone,
};

const MONTHS: [&str; 12] = [
    "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
];

/// Weekdays, which may precede the date.
const DAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];

/// Time zone abbreviations and their UTC offsets in hours.
const ZONES: [(&str, i32); 24] = [
    ("UTC", 0),
    ("GMT", 0),
    ("WET", 0),
    ("WEST", 1),
    ("BST", 1),
    ("CET", 1),
    ("CEST", 2),
    ("EET", 2),
    ("EEST", 3),
    ("MSK", 3),
    ("HKT", 8),
    ("SGT", 8),
    ("JST", 9),
    ("KST", 9),
    ("AEST", 10),
    ("AEDT", 11),
    ("EDT", -4),
    ("EST", -5),
    ("CDT", -5),
    ("CST", -6),
    ("MDT", -6),
    ("MST", -7),
    ("PDT", -7),
    ("PST", -8),
];

/// A parsed syslog timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyslogTime {
    year: Option<i16>,
    month: i8,
    day: i8,
    /// Hours, minutes and seconds.
    clock: [i8; 3],
    nanoseconds: i32,
    /// The UTC offset in seconds, if the timestamp has one.
    offset: Option<i32>,
}

impl SyslogTime {
    /// Converts to Unix nanoseconds. A missing year is chosen to be closest to `now`; without
    /// `now`, the result is then `None`.
    #[must_use]
    pub fn time(self, now: Option<jiff::Timestamp>) -> Option<i64> {
        self.time_in(now, &TimeZone::UTC)
    }

    /// Like [`time`](Self::time), but a timestamp without a zone is interpreted in `zone`.
    #[must_use]
    pub fn time_in(self, now: Option<jiff::Timestamp>, zone: &TimeZone) -> Option<i64> {
        let year = match self.year {
            Some(year) => year,
            None => {
                let now = now?.to_zoned(zone.clone());
                match (self.month, now.month()) {
                    (12, 1) => now.year() - 1,
                    (1, 12) => now.year() + 1,
                    _ => now.year(),
                }
            }
        };
        let [hour, minute, second] = self.clock;
        let second = second.min(59);
        let time = DateTime::new(
            year,
            self.month,
            self.day,
            hour,
            minute,
            second,
            self.nanoseconds,
        );
        let zone = self.offset.map_or(zone.clone(), |_| TimeZone::UTC);
        let time = time.ok()?.to_zoned(zone).ok()?;
        let nanoseconds = i64::try_from(time.timestamp().as_nanosecond()).ok()?;
        let ahead = i64::from(self.offset.unwrap_or_default());
        nanoseconds.checked_sub(ahead * 1_000_000_000)
    }
}

/// Splits off a leading timestamp.
#[must_use]
pub(super) fn read(text: &str) -> Option<(SyslogTime, &str)> {
    let text = match take_word(text, &DAYS) {
        Some((_, rest)) => rest.trim_start_matches([',', ' ']),
        None => text,
    };
    match text.as_bytes().first()? {
        b'0'..=b'9' => parse_numeric_date(text)
            .or_else(|| day_first(text))
            .or_else(|| parse_epoch(text)),
        _ => parse_named_date(text),
    }
}

/// `Jan  7 10:00:00`, with an optional year before or after the time.
fn parse_named_date(text: &str) -> Option<(SyslogTime, &str)> {
    let (month, rest) = take_word(text, &MONTHS)?;
    let (day, rest) = take_digits(skip_separator(rest)?, 1, 2)?;
    let rest = skip_separator(rest)?;
    let (year, rest) = match take_digits(rest, 4, 4) {
        Some((year, rest)) if !rest.starts_with(':') => (Some(year), skip_separator(rest)?),
        _ => (None, rest),
    };
    let (mut stamp, rest) = parse_clock(rest, month, day)?;
    stamp.year = year.and_then(|year| i16::try_from(year).ok());
    let (mut stamp, rest) = parse_zone(stamp, rest);
    if stamp.year.is_none()
        && let Some((year, after)) = rest
            .strip_prefix(' ')
            .and_then(|rest| take_digits(rest, 4, 4))
        && (1970..2200).contains(&year)
        && (after.is_empty() || after.starts_with([' ', ':']))
    {
        stamp.year = i16::try_from(year).ok();
        return Some(parse_zone(stamp, after));
    }
    Some((stamp, rest))
}

/// `2026-01-07T10:00:00Z`, `2026/01/07 10:00:00` and `2026 Jan  7 10:00:00`.
fn parse_numeric_date(text: &str) -> Option<(SyslogTime, &str)> {
    let (year, rest) = take_digits(text, 4, 4)?;
    let rest = skip_separator(rest)?;
    let (month, rest) = match take_word(rest, &MONTHS) {
        Some(found) => found,
        None => take_digits(rest, 2, 2)?,
    };
    let (day, rest) = take_digits(skip_separator(rest)?, 1, 2)?;
    let rest = match rest.strip_prefix(['T', 't']) {
        Some(rest) => rest,
        None => skip_separator(rest)?,
    };
    let (mut stamp, rest) = parse_clock(rest, month, day)?;
    stamp.year = i16::try_from(year).ok();
    Some(parse_zone(stamp, rest))
}

/// `07 Jan 2026 10:00:00` and `07-Jan-2026 10:00:00`.
fn day_first(text: &str) -> Option<(SyslogTime, &str)> {
    let (day, rest) = take_digits(text, 1, 2)?;
    let (month, rest) = take_word(skip_separator(rest)?, &MONTHS)?;
    let (year, rest) = take_digits(skip_separator(rest)?, 4, 4)?;
    let (mut stamp, rest) = parse_clock(skip_separator(rest)?, month, day)?;
    stamp.year = i16::try_from(year).ok();
    Some(parse_zone(stamp, rest))
}

/// `1767780000.123456789`.
fn parse_epoch(text: &str) -> Option<(SyslogTime, &str)> {
    let (seconds, rest) = take_digits(text, 10, 10)?;
    let (nanoseconds, rest) = parse_fraction(rest);
    let time = jiff::Timestamp::new(i64::from(seconds), nanoseconds).ok()?;
    let time = time.to_zoned(TimeZone::UTC).datetime();
    rest.starts_with(' ').then_some(())?;
    let stamp = SyslogTime {
        year: Some(time.year()),
        month: time.month(),
        day: time.day(),
        clock: [time.hour(), time.minute(), time.second()],
        nanoseconds,
        offset: Some(0),
    };
    Some((stamp, rest))
}

/// Parses a time of day such as `10:00:00.123`.
fn parse_clock(text: &str, month: u32, day: u32) -> Option<(SyslogTime, &str)> {
    let (hour, rest) = take_digits(text, 1, 2)?;
    let (minute, rest) = take_digits(rest.strip_prefix(':')?, 2, 2)?;
    let (second, rest) = take_digits(rest.strip_prefix(':')?, 2, 2)?;
    let (nanoseconds, rest) = parse_fraction(rest);
    let small = |number: u32| i8::try_from(number).ok();
    let stamp = SyslogTime {
        year: None,
        month: small(month)?,
        day: small(day)?,
        clock: [small(hour)?, small(minute)?, small(second)?],
        nanoseconds,
        offset: None,
    };
    // Validate against a leap year, which has every date.
    let is_date = date(2024, 1, 1)
        .with()
        .month(stamp.month)
        .day(stamp.day)
        .build()
        .is_ok();
    (is_date && hour < 24 && minute < 60 && second <= 60).then_some((stamp, rest))
}

/// Parses an optional time zone after the time.
fn parse_zone(stamp: SyslogTime, text: &str) -> (SyslogTime, &str) {
    let rest = text.strip_prefix(' ').unwrap_or(text);
    let ends = |rest: &str| rest.is_empty() || rest.starts_with([' ', ':']);
    if let Some(rest) = text.strip_prefix(['Z', 'z']).filter(|rest| ends(rest)) {
        let offset = Some(0);
        return (SyslogTime { offset, ..stamp }, rest);
    }
    let named = ZONES.iter().find_map(|(name, hours)| {
        let rest = rest.strip_prefix(name).filter(|rest| ends(rest))?;
        Some((*hours * 3600, rest))
    });
    match named.or_else(|| parse_offset(rest).filter(|(_, rest)| ends(rest))) {
        Some((offset, rest)) => {
            let offset = Some(offset);
            (SyslogTime { offset, ..stamp }, rest)
        }
        None => (stamp, own_zone(rest).unwrap_or(text)),
    }
}

/// Skips a custom zone name on a Cisco device, whose offset is unknown. Only the following `: %`
/// distinguishes it from an application name.
fn own_zone(text: &str) -> Option<&str> {
    let length = text.bytes().take_while(u8::is_ascii_uppercase).count();
    let rest = &text[length..];
    ((2..=7).contains(&length) && rest.starts_with(": %")).then_some(rest)
}

/// `+01:00`, `+0100` or `+01`, in seconds.
fn parse_offset(text: &str) -> Option<(i32, &str)> {
    let sign = match text.as_bytes().first()? {
        b'+' => 1,
        b'-' => -1,
        _ => return None,
    };
    let (hours, rest) = text[1..].split_at_checked(2)?;
    let (hours, _) = take_digits(hours, 2, 2)?;
    let minutes = take_digits(rest.strip_prefix(':').unwrap_or(rest), 2, 2);
    let (minutes, rest) = minutes.unwrap_or((0, rest));
    let seconds = i32::try_from(hours * 3600 + minutes * 60).ok()?;
    (hours < 24 && minutes < 60).then_some((sign * seconds, rest))
}

/// Parses `.123456` or `,123456` into nanoseconds.
fn parse_fraction(text: &str) -> (i32, &str) {
    let Some(inside) = text.strip_prefix(['.', ',']) else {
        return (0, text);
    };
    let length = inside.bytes().take_while(u8::is_ascii_digit).count();
    if length == 0 {
        return (0, text);
    }
    let (fraction, rest) = inside.split_at(length);
    let fraction = format!("{fraction:0<9}");
    (fraction[..9].parse().unwrap_or_default(), rest)
}

/// Skips the separator between the parts of a date.
fn skip_separator(text: &str) -> Option<&str> {
    match text.strip_prefix(['-', '/']) {
        Some(rest) => Some(rest),
        None => {
            let rest = text.trim_start_matches(' ');
            (rest.len() < text.len()).then_some(rest)
        }
    }
}

/// Consumes one of `words` and returns its 1-based index.
fn take_word<'t>(text: &'t str, words: &[&str]) -> Option<(u32, &'t str)> {
    let (found, rest) = text.split_at_checked(3)?;
    let ends = rest.starts_with([' ', '/', '-', ',']);
    let number = words
        .iter()
        .position(|word| word.eq_ignore_ascii_case(found))?;
    u32::try_from(number + 1)
        .ok()
        .filter(|_| ends)
        .map(|number| (number, rest))
}

/// Consumes a number of `least` to `most` digits.
fn take_digits(text: &str, least: usize, most: usize) -> Option<(u32, &str)> {
    let length = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, rest) = text.split_at(length);
    (least..=most)
        .contains(&length)
        .then_some((number.parse().ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_timestamps_are_parsed() {
        let now: Option<jiff::Timestamp> = "2026-01-15T12:00:00Z".parse().ok();
        for (text, expected, rest) in [
            ("Jan  7 10:00:00 web", "2026-01-07T10:00:00Z", " web"),
            ("Dec 31 23:59:59 web", "2025-12-31T23:59:59Z", " web"),
            ("Jan 7 10:00:00.25: x", "2026-01-07T10:00:00.25Z", ": x"),
            ("Jan 07 2025 10:00:00 asa", "2025-01-07T10:00:00Z", " asa"),
            ("Jan  7 10:00:00 2024 x", "2024-01-07T10:00:00Z", " x"),
            (
                "Jan  7 10:00:00 CET: %SYS",
                "2026-01-07T09:00:00Z",
                ": %SYS",
            ),
            (
                "Jan 7 10:00:00.25 SST: %SEC-6",
                "2026-01-07T10:00:00.25Z",
                ": %SEC-6",
            ),
            (
                "Jan  7 10:00:00 CRON: x",
                "2026-01-07T10:00:00Z",
                " CRON: x",
            ),
            (
                "2024 Jan  7 10:00:00 UTC: %A",
                "2024-01-07T10:00:00Z",
                ": %A",
            ),
            (
                "2024-01-07T10:00:00.5+01:00 fw",
                "2024-01-07T09:00:00.5Z",
                " fw",
            ),
            ("2024-01-07T10:00:00Z fw", "2024-01-07T10:00:00Z", " fw"),
            (
                "2024-01-07 10:00:00,250 fw",
                "2024-01-07T10:00:00.25Z",
                " fw",
            ),
            (
                "jan/07/2024 10:00:00 system",
                "2024-01-07T10:00:00Z",
                " system",
            ),
            ("Sun Jan  7 10:00:00 2024 x", "2024-01-07T10:00:00Z", " x"),
            (
                "Sun, 07 Jan 2024 10:00:00 +0100 x",
                "2024-01-07T09:00:00Z",
                " x",
            ),
            (
                "1704621600.5 MX84 events",
                "2024-01-07T10:00:00.5Z",
                " MX84 events",
            ),
        ] {
            let (stamp, found) = read(text).unwrap();
            let expected: jiff::Timestamp = expected.parse().unwrap();
            let time = stamp.time(now).map(i128::from);
            assert_eq!(
                (time, found),
                (Some(expected.as_nanosecond()), rest),
                "{text}"
            );
        }

        assert_eq!(read("Jan  7 10:00:00 x").unwrap().0.time(None), None);
        for text in [
            "",
            "January 7",
            "Jan 32 10:00:00",
            "Jan  7 25:00:00",
            "Jan  7 10:00",
            "2026",
            "12 monkeys",
            "Mars 7 10:00:00",
            "2026-13-07T10:00:00Z",
            "12345678901 x",
        ] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
