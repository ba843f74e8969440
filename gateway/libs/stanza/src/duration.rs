//! Parses durations and sizes in settings, such as `1m30s` and `10MiB`.

use std::time::Duration;

const UNITS: [(&str, f64); 8] = [
    ("ns", 1e-9),
    ("us", 1e-6),
    ("µs", 1e-6),
    ("ms", 1e-3),
    ("s", 1.0),
    ("m", 60.0),
    ("h", 3600.0),
    ("d", 86400.0),
];

const SIZES: [(&str, u64); 12] = [
    ("", 1),
    ("b", 1),
    ("kb", 1000),
    ("mb", 1_000_000),
    ("gb", 1_000_000_000),
    ("tb", 1_000_000_000_000),
    ("kib", 1 << 10),
    ("mib", 1 << 20),
    ("gib", 1 << 30),
    ("tib", 1 << 40),
    ("k", 1000),
    ("m", 1_000_000),
];

/// Splits off a leading number and its unit.
fn split_quantity(text: &str) -> Option<(f64, &str, &str)> {
    let is_digit = |character: char| character.is_ascii_digit() || character == '.';
    let (number, rest) = text.split_at(
        text.find(|character| !is_digit(character))
            .unwrap_or(text.len()),
    );
    let (unit, rest) = rest.split_at(rest.find(is_digit).unwrap_or(rest.len()));
    Some((number.parse().ok()?, unit.trim(), rest))
}

/// Unlike `syntax::parse_duration`, accepts days and spaces, which existing configurations may use.
pub(crate) fn duration(text: &str) -> Option<Duration> {
    let mut rest = text.trim();
    let mut seconds = 0.0;
    if rest == "0" {
        return Some(Duration::ZERO);
    }
    while !rest.is_empty() || seconds == 0.0 {
        let (number, unit, behind) = split_quantity(rest)?;
        let (_, length) = UNITS.iter().find(|(known, _)| *known == unit)?;
        seconds += number * length;
        if behind.is_empty() {
            break;
        }
        rest = behind;
    }
    Duration::try_from_secs_f64(seconds).ok()
}

pub(crate) fn bytes(text: &str) -> Option<u64> {
    let (number, unit, rest) = split_quantity(text.trim())?;
    let unit = unit.to_ascii_lowercase();
    let (_, size) = SIZES.iter().find(|(known, _)| *known == unit)?;
    rest.is_empty().then_some((number * *size as f64) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_sizes_are_parsed() {
        for (text, milliseconds) in [
            ("5s", Some(5000)),
            ("1m30s", Some(90_000)),
            ("1.5s", Some(1500)),
            ("0s", Some(0)),
            ("0", Some(0)),
            ("", None),
            ("5", None),
            ("5x", None),
            ("-5s", None),
        ] {
            let found = duration(text).map(|duration| duration.as_millis());
            assert_eq!(found, milliseconds, "{text}");
        }
        for (text, expected) in [
            ("100", Some(100)),
            ("1KiB", Some(1024)),
            ("10 MiB", Some(10 << 20)),
            ("1kb", Some(1000)),
            ("x", None),
            ("1KiB2", None),
        ] {
            assert_eq!(bytes(text), expected, "{text}");
        }
    }
}
