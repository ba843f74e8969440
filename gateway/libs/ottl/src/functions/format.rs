//! The `Format` converter, which supports the verbs of Go's `fmt.Sprintf`.

use std::time::Duration;

use syntax::go::{self, Argument};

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
        Ok(sprintf(&inputs.text(0)?, &values)?.into())
    },
)];

/// Maximum length of one formatted value in bytes. A width applies to each element of a list, so
/// the output can be much larger than the input.
const VALUE_BYTES_MAX: usize = 64 << 20;

/// As in Go, a verb that does not fit its value produces an error marker in the output.
///
/// Each directive is formatted separately, because the verb decides whether a duration or a byte
/// slice is a string.
fn sprintf(format: &str, values: &[Value<'_>]) -> Result<String, String> {
    let mut out = String::new();
    let mut rest = format;
    let mut values = values.iter();
    while let Some(start) = rest.find('%') {
        let mut characters = rest[start + 1..].chars();
        let Some(verb) = characters.find(|character| !"+-# .0123456789".contains(*character))
        else {
            break;
        };
        let (directive, tail) = rest.split_at(rest.len() - characters.as_str().len());
        let value = if verb == '%' { None } else { values.next() };
        rest = tail;

        if let Some(value) = value
            && matches!(
                (value, &directive[start..]),
                (Value::Text(_), "%s" | "%v") | (Value::Int(_), "%d" | "%v")
            )
        {
            out += &directive[..start];
            out.push_str(&value.stringify().unwrap_or_default());
            continue;
        }
        out += &if let (Some(Value::Bytes(bytes)), 'x' | 'X') = (value, verb) {
            // The formatter only has UTF-8 strings, so it pads the digits but cannot produce them.
            let digits = if verb == 'x' {
                hex(bytes)
            } else {
                hex(bytes).to_uppercase()
            };
            let directive = format!("{}s", &directive[..directive.len() - 1]);
            go::sprintf(&directive, vec![Argument::Text(digits)], VALUE_BYTES_MAX)?
        } else {
            let operand = value.map(|value| to_argument(value, verb));
            go::sprintf(directive, Vec::from_iter(operand), VALUE_BYTES_MAX)?
        };
    }
    let extra = values.map(|value| to_argument(value, 'v')).collect();
    out += &go::sprintf(rest, extra, VALUE_BYTES_MAX)?;
    Ok(out)
}

fn to_argument(value: &Value<'_>, verb: char) -> Argument {
    let content = match (value, verb) {
        (Value::Nil, _) => return Argument::Nil,
        (Value::Bool(value), _) => Argument::Bool(*value),
        (Value::Int(number), _) | (Value::Duration(number), 'd') => Argument::Long(*number),
        (Value::Double(number), _) => Argument::Float(*number),
        (Value::List(values), _) => Argument::List(
            values
                .iter()
                .map(|value| to_argument(value, verb))
                .collect(),
        ),
        (Value::Bytes(bytes), 's' | 'q') => {
            Argument::Text(String::from_utf8_lossy(bytes).into_owned())
        }
        (Value::Bytes(bytes), _) => Argument::List(
            bytes
                .iter()
                .map(|byte| Argument::Uint((*byte).into()))
                .collect(),
        ),
        (Value::Id(id), _) => Argument::Text(hex(id.bytes())),
        (Value::Time(time), _) => Argument::Text(time.rfc3339()),
        (Value::Duration(nanoseconds), _) => {
            let sign = if *nanoseconds < 0 { "-" } else { "" };
            let magnitude = Duration::from_nanos(nanoseconds.unsigned_abs());
            Argument::Text(format!("{sign}{}", syntax::format_duration(magnitude)))
        }
        _ => Argument::Text(value.stringify().unwrap_or_default().into_owned()),
    };
    Argument::Named(value.type_name(), Box::new(content))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verbs_match_go() {
        let table: [(&str, &[Value<'_>], &str); 19] = [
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
            ("%d", &[Value::Duration(5)], "5"),
            ("é%6x", &[Value::Bytes(vec![0xff, 1].into())], "é  ff01"),
            ("%v", &[Value::Bytes(vec![0xff, 1].into())], "[255 1]"),
            ("%q", &["\u{1}".into()], r#""\x01""#),
            ("%T%", &[Value::Int(1)], "int64%!(NOVERB)"),
        ];
        for (format, values, expected) in table {
            assert_eq!(sprintf(format, values).unwrap(), expected, "{format}");
        }
    }
}
