//! Parses JSON scalars into protobuf numbers, IDs and bytes.

use base64::Engine;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

use super::error::{JsonError, Problem};
use super::parser::{JsonParser, number_len};

/// Padding is optional in protobuf JSON.
const CONFIG: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);

/// The standard alphabet, used unless the input has URL-safe characters.
pub(super) const BASE64: GeneralPurpose = GeneralPurpose::new(&STANDARD, CONFIG);

const BASE64_URL: GeneralPurpose = GeneralPurpose::new(&URL_SAFE, CONFIG);

/// Reads an integer between `low` and `high` from a number or string. A fraction or exponent is
/// allowed if the value is integral.
#[inline]
pub(super) fn integer(
    parser: &mut JsonParser<'_>,
    low: i128,
    high: i128,
    name: &'static str,
) -> Result<i128, JsonError> {
    if low <= 0
        && let Some(value) = parser.take_plain_integer(high)
    {
        return Ok(value.into());
    }
    integer_in_any_notation(parser, low, high, name)
}

fn integer_in_any_notation(
    parser: &mut JsonParser<'_>,
    low: i128,
    high: i128,
    name: &'static str,
) -> Result<i128, JsonError> {
    let quoted = parser.peek() == Some(b'"');
    let start = parser.offset();
    let text = match parser.peek() {
        Some(b'"') => parser.string()?,
        Some(b'-' | b'0'..=b'9') => parser.number()?.into(),
        _ => return Err(parser.error(Problem::Type(name))),
    };
    if quoted && number_len(text.as_bytes()) != Some(text.len()) {
        return Err(JsonError::new(start, Problem::Type(name)));
    }
    integral(&text)
        .filter(|value| (low..=high).contains(value))
        .ok_or_else(|| JsonError::new(start, Problem::Range(name)))
}

/// Parses a JSON number if it is integral and has at most 38 digits.
fn integral(text: &str) -> Option<i128> {
    if let Ok(value) = text.parse() {
        return Some(value);
    }
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (integral, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{integral}{fraction}");
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() || significant == "-" {
        return Some(0);
    }
    let zeros = i64::try_from(digits.len() - significant.len()).ok()?;
    let shift = exponent.parse::<i64>().ok()?;
    let shift = shift
        .checked_add(zeros)?
        .checked_sub(i64::try_from(fraction.len()).ok()?)?;
    let power = 10i128.checked_pow(u32::try_from(shift).ok()?)?;
    significant.parse::<i128>().ok()?.checked_mul(power)
}

/// Reads an enum by number or name. OTLP/JSON allows only numbers, but protobuf libraries write
/// names and the Collector accepts them.
pub(super) fn enumeration(parser: &mut JsonParser<'_>, names: &[&str]) -> Result<i32, JsonError> {
    if parser.peek() == Some(b'"') {
        let error = parser.error(Problem::EnumName);
        let name = parser.string()?;
        let number = names.iter().position(|known| *known == name);
        return number
            .and_then(|number| i32::try_from(number).ok())
            .ok_or(error);
    }
    let value = integer(parser, i32::MIN.into(), i32::MAX.into(), "a 32-bit number")?;
    Ok(value as i32)
}

/// Reads a float, including `NaN`, `Infinity` and the other spellings that Go's `strconv` accepts.
pub(super) fn double(parser: &mut JsonParser<'_>) -> Result<f64, JsonError> {
    const NAME: &str = "a number";
    let start = parser.peek().map_or(0, |_| parser.offset());
    let text = match parser.peek() {
        Some(b'"') => parser.string()?,
        Some(b'-' | b'0'..=b'9') => parser.number()?.into(),
        _ => return Err(parser.error(Problem::Type(NAME))),
    };
    let word = text.trim_start_matches(['+', '-']);
    let is_word = |known: &str| word.eq_ignore_ascii_case(known);
    match text.len() - word.len() {
        0 if is_word("nan") => return Ok(f64::NAN),
        0 | 1 if is_word("infinity") || is_word("inf") => {
            let is_negative = text.starts_with('-');
            return Ok(if is_negative {
                f64::NEG_INFINITY
            } else {
                f64::INFINITY
            });
        }
        _ => {}
    }
    if number_len(text.as_bytes()) != Some(text.len()) {
        return Err(JsonError::new(start, Problem::Type(NAME)));
    }
    match text.parse::<f64>() {
        Ok(value) if value.is_finite() => Ok(value),
        _ => Err(JsonError::new(start, Problem::Range("64 bits"))),
    }
}

/// The value of each hexadecimal digit, and 0xff for other bytes. IDs are random, so branches would
/// be mispredicted.
static HEX_VALUES: [u8; 256] = {
    let mut values = [0xff; 256];
    let mut value = 0;
    while value < 16 {
        values[b"0123456789abcdef"[value] as usize] = value as u8;
        values[b"0123456789ABCDEF"[value] as usize] = value as u8;
        value += 1;
    }
    values
};

/// Reads a hexadecimal ID.
pub(super) fn id(parser: &mut JsonParser<'_>) -> Result<Vec<u8>, JsonError> {
    let mut id = Vec::new();
    append_id(parser, &mut id)?;
    Ok(id)
}

/// Reads a hexadecimal ID and appends its bytes to `out`.
pub(super) fn append_id(parser: &mut JsonParser<'_>, out: &mut Vec<u8>) -> Result<(), JsonError> {
    let start = parser.offset();
    let text = text(parser)?;
    let (pairs, odd_digit) = text.as_bytes().as_chunks::<2>();

    let mut all_bits = 0u8;
    out.extend(pairs.iter().map(|pair| {
        let high = HEX_VALUES[usize::from(pair[0])];
        let low = HEX_VALUES[usize::from(pair[1])];
        all_bits |= high | low;
        high << 4 | low
    }));

    if all_bits > 0xf || !odd_digit.is_empty() {
        return Err(JsonError::new(start, Problem::Hex));
    }
    Ok(())
}

/// Reads base64 in either alphabet.
pub(super) fn bytes(parser: &mut JsonParser<'_>) -> Result<Vec<u8>, JsonError> {
    let start = parser.offset();
    let text = text(parser)?;
    let engine = if text.contains(['-', '_']) {
        &BASE64_URL
    } else {
        &BASE64
    };
    engine
        .decode(text.as_bytes())
        .map_err(|_| JsonError::new(start, Problem::Base64))
}

/// Reads a string. `null` in an array is an empty string.
pub(super) fn text<'a>(
    parser: &mut JsonParser<'a>,
) -> Result<std::borrow::Cow<'a, str>, JsonError> {
    if parser.null()? {
        return Ok("".into());
    }
    if parser.peek() != Some(b'"') {
        return Err(parser.error(Problem::Type("a string")));
    }
    parser.string()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn plain_integers_equal_the_general_path(
            json in r#" ?"?(-|0|||)([0-9]{0,3}|[0-9]{18,21})(\.0|e1|||)"?[,} ]?"#,
            max in prop_oneof![Just(500u64), Just(u64::MAX)],
        ) {
            let mut fast = parser(&json);
            let mut general = parser(&json);
            let expected = integer_in_any_notation(&mut general, -5, max.into(), "n");

            prop_assert_eq!(integer(&mut fast, -5, max.into(), "n"), expected);
            prop_assert_eq!(fast.offset(), general.offset());
        }
    }

    fn parser(json: &str) -> JsonParser<'_> {
        JsonParser::new(json.as_bytes()).unwrap()
    }

    #[test]
    fn all_integer_notations_are_read() {
        let u64 = |json| integer(&mut parser(json), 0, u64::MAX.into(), "a number");
        for (json, expected) in [
            ("0", 0),
            ("\"0\"", 0),
            ("-0", 0),
            ("1.0", 1),
            ("1.50e1", 15),
            ("0e999999999999", 0),
            ("1e3", 1000),
            ("\"12e-0\"", 12),
            ("1200e-2", 12),
            ("18446744073709551615", u64::MAX.into()),
            ("\"1.8446744073709551615e19\"", u64::MAX.into()),
        ] {
            assert_eq!(u64(json), Ok(expected), "{json}");
        }
        for (json, problem) in [
            ("-1", Problem::Range("a number")),
            ("18446744073709551616", Problem::Range("a number")),
            ("1.5", Problem::Range("a number")),
            ("1e99", Problem::Range("a number")),
            ("1e-9223372036854775808", Problem::Range("a number")),
            ("\"\"", Problem::Type("a number")),
            ("\" 1\"", Problem::Type("a number")),
            ("\"+1\"", Problem::Type("a number")),
            ("true", Problem::Type("a number")),
            ("{}", Problem::Type("a number")),
        ] {
            assert_eq!(u64(json).unwrap_err().problem(), problem, "{json}");
        }
    }

    #[test]
    fn doubles_and_special_values_are_read() {
        for (json, expected) in [
            ("1.5", 1.5),
            ("\"-2.5e-3\"", -0.0025),
            ("\"Infinity\"", f64::INFINITY),
            ("\"-Infinity\"", f64::NEG_INFINITY),
            ("7", 7.0),
            ("1e-999", 0.0),
            ("\"inf\"", f64::INFINITY),
            ("\"+Inf\"", f64::INFINITY),
            ("\"-inf\"", f64::NEG_INFINITY),
        ] {
            assert_eq!(double(&mut parser(json)), Ok(expected), "{json}");
        }
        for json in ["\"NaN\"", "\"nan\""] {
            assert!(double(&mut parser(json)).unwrap().is_nan(), "{json}");
        }
        for json in [
            "\"+NaN\"",
            "\"--inf\"",
            "\"infinit\"",
            "\"\"",
            "1e999",
            "\"0x1\"",
            "null",
            "true",
        ] {
            assert!(double(&mut parser(json)).is_err(), "{json}");
        }
    }

    #[test]
    fn ids_and_bytes() {
        assert_eq!(id(&mut parser("\"00fFA1\"")).unwrap(), [0, 0xff, 0xa1]);
        assert!(id(&mut parser("\"\"")).unwrap().is_empty());
        for json in ["\"0\"", "\"0g\"", "\"+1\"", "\"éé\"", "1"] {
            assert!(id(&mut parser(json)).is_err(), "{json}");
        }
        for json in ["\"+/8=\"", "\"-_8=\"", "\"+/8\"", "\"-_8\""] {
            assert_eq!(bytes(&mut parser(json)).unwrap(), [0xfb, 0xff], "{json}");
        }
        for json in ["\"+_8=\"", "\"a\"", "\"é\"", "[]"] {
            assert!(bytes(&mut parser(json)).is_err(), "{json}");
        }
    }

    #[test]
    fn enums_are_read_by_number_and_by_name() {
        let names = ["KIND_NONE", "KIND_ONE"];
        for (json, expected) in [("2", 2), ("-7", -7), ("\"KIND_ONE\"", 1)] {
            assert_eq!(
                enumeration(&mut parser(json), &names),
                Ok(expected),
                "{json}"
            );
        }
        for json in ["\"KIND_TWO\"", "\"kind_one\"", "\"1\"", "\"\""] {
            let error = enumeration(&mut parser(json), &names).unwrap_err();
            assert_eq!(error.problem(), Problem::EnumName, "{json}");
        }
    }
}
