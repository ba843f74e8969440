//! The `Format` converter, which supports the verbs of Go's `fmt.Sprintf`.

use super::{OttlFunction, ParameterKind, converter, required};
use crate::Value;
use crate::path::hex;

pub(super) const TABLE: &[OttlFunction] = &[converter(
    "Format",
    &[
        required("format", ParameterKind::WrittenText),
        required("vals", ParameterKind::Anys),
    ],
    |inputs| {
        let values = inputs.parts(1).iter().map(|value| value.get(inputs.scope));
        let values: Vec<Value<'_>> = values.collect::<Result<_, _>>()?;
        Ok(sprintf(&inputs.text(0)?, &values).into())
    },
)];

/// Maximum width and precision.
const WIDTH_MAX: usize = 1000;

/// The flags, width and precision between `%` and the verb.
#[derive(Default)]
struct FormatFlags {
    is_left: bool,
    has_plus: bool,
    has_blank: bool,
    has_zeros: bool,
    is_alternate: bool,
    width: usize,
    precision: Option<usize>,
}

/// As in Go, a verb that does not fit its value produces an error marker in the output.
fn sprintf(format: &str, values: &[Value<'_>]) -> String {
    let mut out = String::new();
    let mut rest = format;
    let mut next = values.iter();
    while let Some((text, behind)) = rest.split_once('%') {
        out.push_str(text);
        let (flags, behind) = flags(behind);
        let mut letters = behind.chars();
        let Some(verb) = letters.next() else {
            out.push_str("%!(NOVERB)");
            return out;
        };
        rest = letters.as_str();
        match verb {
            '%' => out.push('%'),
            verb => match next.next() {
                Some(value) => write(&mut out, verb, &flags, value),
                None => out.push_str(&format!("%!{verb}(MISSING)")),
            },
        }
    }
    out.push_str(rest);
    let extra: Vec<String> = next
        .map(|value| format!("{}={}", go_type(value), plain(value)))
        .collect();
    if !extra.is_empty() {
        out.push_str(&format!("%!(EXTRA {})", extra.join(", ")));
    }
    out
}

fn flags(mut rest: &str) -> (FormatFlags, &str) {
    let mut flags = FormatFlags::default();
    loop {
        match rest.as_bytes().first() {
            Some(b'-') => flags.is_left = true,
            Some(b'+') => flags.has_plus = true,
            Some(b' ') => flags.has_blank = true,
            Some(b'0') => flags.has_zeros = true,
            Some(b'#') => flags.is_alternate = true,
            _ => break,
        }
        rest = &rest[1..];
    }
    let number = |rest: &mut &str| {
        let length = rest.bytes().take_while(u8::is_ascii_digit).count();
        let number = rest[..length].parse::<usize>().unwrap_or_default();
        *rest = &rest[length..];
        number.min(WIDTH_MAX)
    };
    flags.width = number(&mut rest);
    if let Some(behind) = rest.strip_prefix('.') {
        rest = behind;
        flags.precision = Some(number(&mut rest));
    }
    (flags, rest)
}

fn go_type(value: &Value<'_>) -> &'static str {
    match value {
        Value::Nil => "<nil>",
        value => value.type_name(),
    }
}

/// Formats a value like `%v`.
fn plain(value: &Value<'_>) -> String {
    match value {
        Value::Nil => "<nil>".to_owned(),
        Value::Double(number) => general(*number, None),
        Value::List(values) => {
            let values: Vec<String> = values.iter().map(plain).collect();
            format!("[{}]", values.join(" "))
        }
        Value::Bytes(bytes) => {
            let bytes: Vec<String> = bytes.iter().map(u8::to_string).collect();
            format!("[{}]", bytes.join(" "))
        }
        Value::Id(id) => hex(id.bytes()),
        Value::Time(time) => time.rfc3339(),
        Value::Duration(nanoseconds) => duration(*nanoseconds),
        value => value
            .shown()
            .map(std::borrow::Cow::into_owned)
            .unwrap_or_default(),
    }
}

/// Formats a duration as Go does: `1h2m3.5s`.
fn duration(nanoseconds: i64) -> String {
    let sign = if nanoseconds < 0 { "-" } else { "" };
    let size = nanoseconds.unsigned_abs();
    let unit = |unit: u64, name: &str| {
        let fraction = format!("{:0width$}", size % unit, width = unit.ilog10() as usize);
        let fraction = fraction.trim_end_matches('0');
        let point = if fraction.is_empty() { "" } else { "." };
        format!("{sign}{}{point}{fraction}{name}", size / unit)
    };
    match size {
        0 => "0s".to_owned(),
        1..1000 => format!("{sign}{size}ns"),
        1000..1_000_000 => unit(1000, "µs"),
        1_000_000..1_000_000_000 => unit(1_000_000, "ms"),
        _ => {
            let seconds = size / 1_000_000_000;
            let hours = match seconds / 3600 {
                0 => String::new(),
                hours => format!("{hours}h"),
            };
            let minutes = match seconds / 60 {
                0 => String::new(),
                minutes => format!("{}m", minutes % 60),
            };
            let fraction = format!(".{:09}", size % 1_000_000_000);
            let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
            format!("{sign}{hours}{minutes}{}{fraction}s", seconds % 60)
        }
    }
}

/// Formats a number like `%g`, which uses an exponent for large and small values.
fn general(number: f64, precision: Option<usize>) -> String {
    if !number.is_finite() {
        return infinite(number);
    }
    let digits = match precision {
        Some(precision) => format!("{number:.*e}", precision.max(1) - 1),
        None => format!("{number:e}"),
    };
    let (mantissa, exponent) = digits.split_once('e').unwrap_or((&digits, "0"));
    let exponent: i32 = exponent.parse().unwrap_or_default();
    let mantissa = if mantissa.contains('.') {
        mantissa.trim_end_matches('0').trim_end_matches('.')
    } else {
        mantissa
    };
    let count = mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    let limit = match precision {
        Some(precision) if precision as i32 > count && count > exponent => count.max(1),
        Some(precision) => precision.max(1) as i32,
        None => 6,
    };
    if exponent < -4 || exponent >= limit {
        let sign = if exponent < 0 { '-' } else { '+' };
        return format!("{mantissa}e{sign}{:02}", exponent.abs());
    }
    let decimals = (count - 1 - exponent).max(0) as usize;
    format!("{number:.decimals$}")
}

fn infinite(number: f64) -> String {
    match number {
        f64::INFINITY => "+Inf",
        f64::NEG_INFINITY => "-Inf",
        _ => "NaN",
    }
    .to_owned()
}

/// Formats a number with an exponent of at least two digits.
fn scientific(number: f64, precision: usize) -> String {
    let text = format!("{number:.precision$e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let exponent: i32 = exponent.parse().unwrap_or_default();
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{mantissa}e{sign}{:02}", exponent.abs())
}

fn write(out: &mut String, verb: char, flags: &FormatFlags, value: &Value<'_>) {
    let precision = flags.precision.unwrap_or(6);
    let cut = |text: &str| match flags.precision {
        Some(precision) => text.chars().take(precision).collect(),
        None => text.to_owned(),
    };
    let (text, is_number) = match (verb, value) {
        ('v', Value::Int(_) | Value::Double(_)) => (plain(value), true),
        ('v', value) => (plain(value), false),
        ('s', Value::Text(text)) => (cut(text), false),
        ('s', Value::Id(_) | Value::Time(_) | Value::Duration(_)) => (plain(value), false),
        ('s', Value::Bytes(bytes)) => (cut(&String::from_utf8_lossy(bytes)), false),
        ('q', Value::Text(text)) => (format!("{text:?}"), false),
        ('t', Value::Bool(value)) => (value.to_string(), false),
        ('d', Value::Int(number) | Value::Duration(number)) => (number.to_string(), true),
        ('x', Value::Int(number)) => (
            signed(*number, |size| format!("{size:x}"), flags, "0x"),
            true,
        ),
        ('X', Value::Int(number)) => (
            signed(*number, |size| format!("{size:X}"), flags, "0X"),
            true,
        ),
        ('o', Value::Int(number)) => (
            signed(*number, |size| format!("{size:o}"), flags, "0"),
            true,
        ),
        ('b', Value::Int(number)) => (
            signed(*number, |size| format!("{size:b}"), flags, "0b"),
            true,
        ),
        ('c', Value::Int(number)) => {
            let letter = u32::try_from(*number).ok().and_then(char::from_u32);
            (letter.unwrap_or('\u{fffd}').to_string(), false)
        }
        ('x', Value::Text(text)) => (hex(text.as_bytes()), false),
        ('X', Value::Text(text)) => (hex(text.as_bytes()).to_uppercase(), false),
        ('x', Value::Bytes(bytes)) => (hex(bytes), false),
        ('e' | 'E' | 'f' | 'F' | 'g' | 'G', Value::Double(number)) if !number.is_finite() => {
            (infinite(*number), false)
        }
        ('f' | 'F', Value::Double(number)) => (format!("{number:.precision$}"), true),
        ('e', Value::Double(number)) => (scientific(*number, precision), true),
        ('E', Value::Double(number)) => (scientific(*number, precision).to_uppercase(), true),
        ('g', Value::Double(number)) => (general(*number, flags.precision), true),
        ('G', Value::Double(number)) => (general(*number, flags.precision).to_uppercase(), true),
        (verb, Value::List(values)) if "sdxqftge".contains(verb) => {
            let parts = values.iter().map(|value| {
                let mut part = String::new();
                write(&mut part, verb, flags, value);
                part
            });
            let parts: Vec<String> = parts.collect();
            out.push_str(&format!("[{}]", parts.join(" ")));
            return;
        }
        (verb, Value::Nil) => (format!("%!{verb}(<nil>)"), false),
        (verb, value) => (
            format!("%!{verb}({}={})", go_type(value), plain(value)),
            false,
        ),
    };
    pad(out, text, flags, is_number);
}

/// Formats an integer in another base, as a sign followed by the magnitude.
fn signed(number: i64, size: impl Fn(u64) -> String, flags: &FormatFlags, prefix: &str) -> String {
    let sign = if number < 0 { "-" } else { "" };
    let prefix = if flags.is_alternate { prefix } else { "" };
    format!("{sign}{prefix}{}", size(number.unsigned_abs()))
}

fn pad(out: &mut String, mut text: String, flags: &FormatFlags, is_number: bool) {
    if is_number && !text.starts_with(['-', '+']) {
        if flags.has_plus {
            text.insert(0, '+');
        } else if flags.has_blank {
            text.insert(0, ' ');
        }
    }
    let missing = flags.width.saturating_sub(text.chars().count());
    if flags.is_left {
        out.push_str(&text);
        out.extend(std::iter::repeat_n(' ', missing));
    } else if flags.has_zeros {
        let sign = usize::from(text.starts_with(['-', '+', ' ']));
        let (sign, digits) = text.split_at(sign);
        out.push_str(sign);
        out.extend(std::iter::repeat_n('0', missing));
        out.push_str(digits);
    } else {
        out.extend(std::iter::repeat_n(' ', missing));
        out.push_str(&text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verbs_match_go() {
        let table: [(&str, &[Value<'_>], &str); 14] = [
            ("%s-%03d", &["a".into(), Value::Int(7)], "a-007"),
            (
                "%v %v %v",
                &[Value::Int(1), 2.5.into(), true.into()],
                "1 2.5 true",
            ),
            (
                "%5d|%-5d|%+d",
                &[Value::Int(1), Value::Int(2), Value::Int(3)],
                "    1|2    |+3",
            ),
            ("%.2f%%", &[12.345.into()], "12.35%"),
            ("%d", &["hi".into()], "%!d(string=hi)"),
            ("%s", &[Value::Int(5)], "%!s(int64=5)"),
            ("%s %s", &["a".into()], "a %!s(MISSING)"),
            ("a", &["b".into()], "a%!(EXTRA string=b)"),
            (
                "%x %X %q",
                &[Value::Int(255), "az".into(), "x".into()],
                "ff 617A \"x\"",
            ),
            ("%e %g", &[1234.5.into(), 1e30.into()], "1.234500e+03 1e+30"),
            ("%v", &[1e21.into()], "1e+21"),
            ("%v", &[Value::Duration(5_400_000_000_000)], "1h30m0s"),
            ("%v", &[Value::Duration(-1_500_000_000)], "-1.5s"),
            ("%v", &[Value::Nil], "<nil>"),
        ];
        for (format, values, expected) in table {
            assert_eq!(sprintf(format, values), expected, "{format}");
        }
    }
}
