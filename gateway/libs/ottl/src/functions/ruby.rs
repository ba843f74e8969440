//! Formats values as Ruby does, so that converted Fluentd configurations write the same bytes.

use jiff::{
    Timestamp,
    fmt::{strtime, temporal::DateTimeParser},
    tz::TimeZone,
};

use super::{
    CompiledArgument, FunctionInputs, OttlFunction, ParameterKind, converter, literal_text,
    optional, required,
};
use crate::{EvalError, Value, error::CheckError};

/// The directives that Ruby and jiff write alike.
const SAME_DIRECTIVES: &str = "YymdejHIklMSbBhaApPzZsFTRDuwUWVGnt%";

/// The longest escape sequence for a byte.
const ESCAPE_BYTES: usize = 6;

const TARGET: &[super::FunctionParameter] = &[required("target", ParameterKind::Any)];

pub(super) const TABLE: &[OttlFunction] = &[
    converter("RubyString", TARGET, |inputs| match inputs.any(0)? {
        Value::Nil => Ok("".into()),
        text @ Value::Text(_) => Ok(text),
        other => Ok(ValueSyntax::Ruby.format(&other, inputs)?.into()),
    }),
    converter("RubyJSON", TARGET, |inputs| {
        Ok(ValueSyntax::Json.format(&inputs.any(0)?, inputs)?.into())
    }),
    converter(
        "RubyTime",
        &[
            required("time", ParameterKind::Time),
            required("format", ParameterKind::WrittenText),
            optional("location", ParameterKind::WrittenText),
            optional("period", ParameterKind::WrittenInt),
        ],
        format_time,
    )
    .checked(|arguments, _| {
        let format = ruby_time_format(literal_text(arguments, 1).unwrap_or_default())
            .ok_or_else(|| CheckError::invalid("the format has an unsupported directive"))?;
        let zone = match literal_text(arguments, 2).unwrap_or_default() {
            "" => TimeZone::system(),
            name => DateTimeParser::new()
                .parse_time_zone(name)
                .map_err(|_| CheckError::UnknownZone(name.to_owned()))?,
        };
        arguments[1] = CompiledArgument::ready((format, zone));
        Ok(())
    }),
];

/// Translates a Ruby `strftime` format to jiff's syntax, unless `RubyTime` does not support it.
#[must_use]
pub fn ruby_time_format(mut rest: &str) -> Option<String> {
    let mut format = String::new();
    while let Some((before, after)) = rest.split_once('%') {
        let (flags, after) = after.split_at(after.find(|it| !matches!(it, '-' | ':' | '1'..='9'))?);
        let directive = match (flags, after.chars().next()?) {
            ("", 'L') => "3f".to_owned(),
            ("", 'N') => "9f".to_owned(),
            ("3" | "6" | "9", 'L' | 'N') => format!("{flags}f"),
            (":", 'z') => ":z".to_owned(),
            ("" | "-", character) if SAME_DIRECTIVES.contains(character) => {
                format!("{flags}{character}")
            }
            _ => return None,
        };
        format.extend([before, "%", directive.as_str()]);
        rest = &after[1..];
    }
    Some(format + rest)
}

fn format_time(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let (format, zone) = inputs.ready::<(String, TimeZone)>(1)?;
    let mut at = inputs.time(0)?.at;
    let period = inputs.int_or(3, 0)?;
    let invalid = |error: jiff::Error| EvalError::new(error.to_string());
    if period > 0 {
        // The offset stays that of the event, so that a day starts at midnight on a change to DST.
        let offset = zone.to_offset(at);
        let elapsed = (at.as_second() + i64::from(offset.seconds())).rem_euclid(period);
        at = Timestamp::from_second(at.as_second().saturating_sub(elapsed)).map_err(invalid)?;
        return Ok(strtime::format(format, &at.to_zoned(offset.to_time_zone()))
            .map_err(invalid)?
            .into());
    }
    Ok(strtime::format(format, &at.to_zoned(zone.clone()))
        .map_err(invalid)?
        .into())
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueSyntax {
    /// `inspect`, up to Ruby 3.3.
    Ruby,
    /// The output of Yajl.
    Json,
}

impl ValueSyntax {
    pub(super) fn format(
        self,
        value: &Value<'_>,
        inputs: FunctionInputs<'_>,
    ) -> Result<String, EvalError> {
        let mut out = String::new();
        self.write(value, inputs, &mut out)?;
        Ok(out)
    }

    fn write(
        self,
        value: &Value<'_>,
        inputs: FunctionInputs<'_>,
        out: &mut String,
    ) -> Result<(), EvalError> {
        let (nil, comma, colon) = match self {
            Self::Ruby => ("nil", ", ", "=>"),
            Self::Json => ("null", ",", ":"),
        };
        match value {
            Value::Nil => out.push_str(nil),
            Value::Bool(flag) => out.push_str(&flag.to_string()),
            Value::Int(number) => out.push_str(&number.to_string()),
            Value::Double(number) if self == Self::Json && !number.is_finite() => out.push_str(nil),
            Value::Double(number) => out.push_str(&format_float(*number)),
            Value::Text(text) => self.quote(text, inputs, out)?,
            Value::Bytes(bytes) => self.quote(&String::from_utf8_lossy(bytes), inputs, out)?,
            Value::List(values) => {
                out.push('[');
                for (index, value) in values.iter().enumerate() {
                    out.push_str(if index == 0 { "" } else { comma });
                    self.write(value, inputs, out)?;
                }
                out.push(']');
            }
            Value::Map(map) => {
                out.push('{');
                for (index, (key, value)) in map.0.iter().enumerate() {
                    out.push_str(if index == 0 { "" } else { comma });
                    self.quote(key, inputs, out)?;
                    out.push_str(colon);
                    self.write(value, inputs, out)?;
                }
                out.push('}');
            }
            other => {
                return Err(EvalError::new(format!(
                    "cannot format a value of type {}",
                    other.type_name()
                )));
            }
        }
        Ok(())
    }

    fn quote(
        self,
        text: &str,
        inputs: FunctionInputs<'_>,
        out: &mut String,
    ) -> Result<(), EvalError> {
        let controls = text.bytes().filter(u8::is_ascii_control).count();
        inputs
            .memory()
            .charge(text.len() + ESCAPE_BYTES * controls)?;

        out.push('"');
        for (index, character) in text.char_indices() {
            match (character, self) {
                ('"' | '\\', _) => out.extend(['\\', character]),
                ('\n', _) => out.push_str("\\n"),
                ('\r', _) => out.push_str("\\r"),
                ('\t', _) => out.push_str("\\t"),
                ('\x08', _) => out.push_str("\\b"),
                ('\x0c', _) => out.push_str("\\f"),
                ('\x07', Self::Ruby) => out.push_str("\\a"),
                ('\x0b', Self::Ruby) => out.push_str("\\v"),
                ('\x1b', Self::Ruby) => out.push_str("\\e"),
                ('#', Self::Ruby) if text[index + 1..].starts_with(['{', '$', '@']) => {
                    out.push_str("\\#")
                }
                _ if character < ' ' => out.push_str(&format!("\\u{:04X}", u32::from(character))),
                _ => out.push(character),
            }
        }
        out.push('"');
        Ok(())
    }
}

/// Rust's `Debug` switches to an exponent at the same magnitudes as Ruby.
fn format_float(number: f64) -> String {
    let text = format!("{number:?}");
    let Some((digits, exponent)) = text.split_once('e') else {
        return text.replace("inf", "Infinity");
    };
    let fraction = if digits.contains('.') { "" } else { ".0" };
    format!(
        "{digits}{fraction}e{:+03}",
        exponent.parse::<i32>().unwrap_or_default()
    )
}
