//! Durations in Prometheus's format, such as `1d12h` or `30s`.

use std::time::Duration;

/// A string that is not a Prometheus duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid duration, such as 30s or 1h30m")]
pub struct DurationError(String);

/// Units and their milliseconds, largest first.
const UNITS: [(&str, u64); 7] = [
    ("y", 365 * 86_400_000),
    ("w", 7 * 86_400_000),
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1000),
    ("ms", 1),
];

/// The number of leading units that are used only if they divide the duration exactly.
const EXACT: usize = 3;

/// Parses a duration: integers with units, largest first.
///
/// # Errors
/// Fails if the syntax is invalid.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    let invalid = || DurationError(text.to_owned());
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let mut rest = text;
    let mut units = &UNITS[..];
    let mut sum = 0u64;
    while !rest.is_empty() || units.len() == UNITS.len() {
        let digits = rest.find(|character: char| !character.is_ascii_digit());
        let (number, tail) = rest.split_at(digits.ok_or_else(invalid)?);
        let end = tail.find(|character: char| character.is_ascii_digit());
        let (unit, tail) = tail.split_at(end.unwrap_or(tail.len()));
        let unit_index = units.iter().position(|(name, _)| *name == unit);
        let unit_index = unit_index.ok_or_else(invalid)?;
        let number: u64 = number.parse().map_err(|_| invalid())?;
        let part = number.checked_mul(units[unit_index].1);
        sum = part
            .and_then(|part| sum.checked_add(part))
            .ok_or_else(invalid)?;
        rest = tail;
        units = &units[unit_index + 1..];
    }
    Ok(Duration::from_millis(sum))
}

/// Formats a duration.
pub fn format(duration: Duration) -> String {
    let mut rest = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    if rest == 0 {
        return "0s".to_owned();
    }
    let mut text = String::new();
    for (unit_index, (unit, milliseconds)) in UNITS.into_iter().enumerate() {
        let is_whole = rest.is_multiple_of(milliseconds);
        if rest >= milliseconds && (unit_index >= EXACT || is_whole) {
            text.push_str(&format!("{}{unit}", rest / milliseconds));
            rest %= milliseconds;
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_formats_like_prometheus() {
        for (text, seconds, written) in [
            ("0", 0, "0s"),
            ("30s", 30, "30s"),
            ("90s", 90, "1m30s"),
            ("1h30m", 5400, "1h30m"),
            ("1d", 86_400, "1d"),
            ("1d12h", 129_600, "36h"),
            ("1w", 604_800, "1w"),
        ] {
            let read = parse(text).unwrap();
            assert_eq!(read, Duration::from_secs(seconds), "{text}");
            assert_eq!(format(read), written);
        }
        assert_eq!(format(Duration::from_millis(1500)), "1s500ms");
        for text in [
            "",
            "5",
            "s",
            "1.5s",
            "1s1m",
            "1s1s",
            "-1s",
            "1 s",
            "99999999999999y",
        ] {
            parse(text).unwrap_err();
        }
    }
}
