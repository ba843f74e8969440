//! Repairs for common defects in client data, so that one bad item does not fail its batch.

use std::borrow::Cow;

/// Nanoseconds in a microsecond.
pub const MICROSECOND: u64 = 1_000;
/// Nanoseconds in a millisecond.
pub const MILLISECOND: u64 = 1_000_000;
/// Nanoseconds in a second.
pub const SECOND: u64 = 1_000_000_000;

/// A Unix time in the year 2286, in nanoseconds. Later timestamps are assumed to be in a finer unit.
const IMPLAUSIBLE: u128 = 10_000_000_000_000_000_000;

/// Returns the real unit of a Unix timestamp that the protocol specifies in `unit` nanoseconds.
///
/// Clients often send milliseconds where seconds are expected. Like the Collector's Splunk receiver, this infers the unit
/// from the magnitude.
pub fn timestamp_unit(value: u64, mut unit: u64) -> u64 {
    while unit > 1 && u128::from(value) * u128::from(unit) >= IMPLAUSIBLE {
        unit = if unit > SECOND {
            SECOND
        } else {
            unit.div_ceil(1_000)
        };
    }
    unit
}

/// Converts a Unix timestamp to nanoseconds, using the unit that [`timestamp_unit`] infers.
pub fn timestamp(value: u64, unit: u64) -> u64 {
    value * timestamp_unit(value, unit)
}

/// Converts a fractional Unix timestamp, nominally in seconds, to nanoseconds. Returns `None` if it is negative or out of
/// range.
pub fn float_timestamp(value: f64) -> Option<u64> {
    let is_valid = (0.0..u64::MAX as f64).contains(&value);
    is_valid.then(|| (value * timestamp_unit(value as u64, SECOND) as f64) as u64)
}

/// Replaces invalid UTF-8 and lone surrogates in a JSON document, both of which `serde_json` rejects.
pub fn repair_json(json: &[u8]) -> Cow<'_, str> {
    match decode_utf8(json) {
        Cow::Borrowed(text) => replace_lone_surrogates(text),
        Cow::Owned(text) => replace_lone_surrogates(&text).into_owned().into(),
    }
}

/// Replaces each `\uXXXX` escape of a lone surrogate in a JSON document with U+FFFD.
///
/// Loggers emit these when they truncate a UTF-16 string inside a character. Go's JSON decoders accept them, but
/// `serde_json` rejects the whole document.
pub fn replace_lone_surrogates(json: &str) -> Cow<'_, str> {
    let code_unit = |at: usize| {
        let digits = json.get(at..at + 6)?.strip_prefix("\\u")?;
        u16::from_str_radix(digits, 16).ok()
    };
    let mut repaired = Cow::Borrowed(json);
    let mut next = 0;
    for at in memchr::memchr_iter(b'\\', json.as_bytes()) {
        if at < next {
            continue;
        }
        next = match code_unit(at) {
            Some(0xd800..0xdc00) if matches!(code_unit(at + 6), Some(0xdc00..0xe000)) => at + 12,
            Some(0xd800..0xe000) => {
                repaired.to_mut().replace_range(at + 2..at + 6, "fffd");
                at + 6
            }
            _ => at + 2,
        };
    }
    repaired
}

/// Like [`String::from_utf8_lossy`], but several times faster for valid input.
pub(crate) fn decode_utf8(bytes: &[u8]) -> Cow<'_, str> {
    simdutf8::basic::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_unit_is_inferred_from_magnitude() {
        let seconds = 1_767_225_600;
        for factor in [1, 1_000, 1_000_000, SECOND] {
            assert_eq!(timestamp(seconds * factor, SECOND), seconds * SECOND);
        }
        assert_eq!(timestamp(seconds * SECOND, MICROSECOND), seconds * SECOND);
        assert_eq!(timestamp(seconds, 3_600 * SECOND), seconds * SECOND);
        assert_eq!(timestamp(12, MILLISECOND), 12_000_000);
        assert_eq!(timestamp(u64::MAX, SECOND), u64::MAX);
        assert_eq!(float_timestamp(1.5), Some(1_500_000_000));
        assert_eq!(float_timestamp(2e12), Some(2_000_000_000 * SECOND));
        for invalid in [-1.0, f64::NAN, 1e30] {
            assert_eq!(float_timestamp(invalid), None);
        }
    }

    #[test]
    fn only_lone_surrogates_are_replaced() {
        for (json, expected) in [
            (r#""cut \ud83d""#, r#""cut \ufffd""#),
            (
                r#""\uDC00\ud83d\ud83d\ude00""#,
                r#""\ufffd\ufffd\ud83d\ude00""#,
            ),
            (r#""\\ud83d \u00e9 \é \u12"#, r#""\\ud83d \u00e9 \é \u12"#),
        ] {
            assert_eq!(replace_lone_surrogates(json), expected);
        }
    }

    #[test]
    fn json_with_both_defects_is_repaired() {
        assert_eq!(repair_json(b"\"\xff \\ud83d\""), "\"\u{fffd} \\ufffd\"");
        assert!(matches!(repair_json(b"{}"), Cow::Borrowed(_)));
    }
}
