//! Keeps the digits of large JSON integers, such as IDs and nanosecond times.
//!
//! Go decodes every JSON number as a double. Corten's decoders do so only below 2^53. Larger
//! integers stay integers, and become strings beyond the range of `i64`, which is OTLP's widest type.

use std::borrow::Cow;

/// The number of digits in `i64::MAX`.
const INT64_DIGITS: usize = 19;

/// Whether a double identifies this integer, so that the conversion loses nothing.
#[inline]
pub fn fits_double(integer: i64) -> bool {
    integer.unsigned_abs() < 1 << f64::MANTISSA_DIGITS
}

/// Whether the text of a JSON number is an integer outside the range of `i64`.
pub(crate) fn exceeds_int64(number: &str) -> bool {
    let digits = number.strip_prefix('-').unwrap_or(number);
    digits.len() >= INT64_DIGITS
        && !digits.starts_with('0')
        && digits.bytes().all(|byte| byte.is_ascii_digit())
        && number.parse::<i64>().is_err()
}

/// Quotes the integers of a JSON document that are outside the range of `i64`, because `serde_json`
/// would round them.
pub fn quote_beyond_int64(json: &str) -> Cow<'_, str> {
    if !has_long_digit_run(json) {
        return Cow::Borrowed(json);
    }

    let bytes = json.as_bytes();
    let mut quoted = String::new();
    let mut copied = 0;
    let mut at = 0;
    let mut in_string = false;
    while let Some(byte) = bytes.get(at) {
        match byte {
            b'\\' if in_string => at += 1,
            b'"' => in_string = !in_string,
            b'-' | b'0'..=b'9' if !in_string => {
                let is_part =
                    |byte: &&u8| matches!(**byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E');
                let end = at + bytes[at..].iter().take_while(is_part).count();
                // A number in place of a key must stay invalid.
                if exceeds_int64(&json[at..end]) && !json[end..].trim_ascii_start().starts_with(':')
                {
                    quoted.extend([&json[copied..at], "\"", &json[at..end], "\""]);
                    copied = end;
                }
                at = end - 1;
            }
            _ => {}
        }
        at += 1;
    }

    match copied {
        0 => Cow::Borrowed(json),
        _ => Cow::Owned(quoted + &json[copied..]),
    }
}

/// Whether any run of digits, also in a string, exceeds `i64`. Such a run covers one of every 19
/// bytes, so most bytes need no test.
fn has_long_digit_run(json: &str) -> bool {
    let bytes = json.as_bytes();
    let is_digit = |byte: &&u8| byte.is_ascii_digit();
    let mut at = INT64_DIGITS - 1;
    while let Some(byte) = bytes.get(at) {
        if byte.is_ascii_digit() {
            let start = at - bytes[..at].iter().rev().take_while(is_digit).count();
            at += bytes[at..].iter().take_while(is_digit).count();
            if exceeds_int64(&json[start..at]) {
                return true;
            }
        }
        at += INT64_DIGITS;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_hold_integers_below_two_to_the_53() {
        assert!(fits_double((1 << 53) - 1) && fits_double(1 - (1 << 53)));
        assert!(!fits_double(1 << 53) && !fits_double(-(1 << 53)) && !fits_double(i64::MIN));
    }

    #[test]
    fn integers_beyond_int64_are_quoted_at_every_offset() {
        for number in [
            "9223372036854775808",
            "-9223372036854775809",
            "123456789012345678901234567890123456789012",
        ] {
            assert_eq!(quote_beyond_int64(number), format!("\"{number}\""));
            for offset in 0..40 {
                let before = format!(
                    r#"{{"é\"{}":[7,"#,
                    "1".repeat(offset % 18) + &" ".repeat(offset)
                );
                let json = format!("{before}{number},{number}]}}");
                let expected = format!(r#"{before}"{number}","{number}"]}}"#);
                assert_eq!(quote_beyond_int64(&json), expected);
            }
        }
    }

    #[test]
    fn other_text_is_not_copied() {
        for json in [
            "[9223372036854775807, -9223372036854775808, 1.5e7]",
            "[0.99999999999999999999, 99999999999999999999.0, 99999999999999999999e1]",
            r#"{"99999999999999999999": "\"99999999999999999999"}"#,
            "{99999999999999999999 : 099999999999999999999}",
        ] {
            assert!(
                matches!(quote_beyond_int64(json), Cow::Borrowed(_)),
                "{json}"
            );
        }
    }
}
