//! Converts between JSON and values.

mod reader;

pub(super) use reader::{NumberMode, parse};

use crate::go::push_json_string;
use crate::value::{Number, Value};

/// A value encoded as JSON.
pub(super) struct EncodedJson {
    pub(super) text: String,
    /// Whether the value contains a secret.
    pub(super) secret: bool,
}

/// Encodes a value like Go's encoder, with sorted keys and with `<`, `>` and `&` escaped.
pub(super) fn print(value: &Value, bytes_max: usize) -> Result<EncodedJson, String> {
    let mut printed = EncodedJson {
        text: String::new(),
        secret: false,
    };
    write_value(&mut printed, value, bytes_max, 0)?;
    Ok(printed)
}

/// Maximum nesting depth. Values from a configuration or from JSON never exceed it.
const DEPTH_MAX: usize = 256;

fn write_value(
    printed: &mut EncodedJson,
    value: &Value,
    bytes_max: usize,
    depth: usize,
) -> Result<(), String> {
    let out = &mut printed.text;
    if out.len() > bytes_max {
        return Err("is too large as JSON (limit: text)".to_owned());
    }
    if depth > DEPTH_MAX {
        return Err(format!(
            "is nested too deeply (limit: nesting, {DEPTH_MAX})"
        ));
    }

    match value {
        Value::Null => out.push_str("null"),
        Value::Bool(true) => out.push_str("true"),
        Value::Bool(false) => out.push_str("false"),
        Value::Number(Number::Float(value)) => write_float(out, *value)?,
        Value::Number(number) => out.push_str(&number.to_string()),
        Value::String(text) => push_json_string(out, text),
        Value::Secret(text) => {
            push_json_string(out, text.expose());
            printed.secret = true;
        }
        Value::OptionalSecret(text) => {
            push_json_string(out, text.expose());
            printed.secret |= text.is_secret;
        }
        Value::Array(values) => {
            out.push('[');
            for (index, element) in values.iter().enumerate() {
                if index > 0 {
                    printed.text.push(',');
                }
                write_value(printed, element, bytes_max, depth + 1)?;
            }
            printed.text.push(']');
        }
        other => match other.as_object() {
            Some(object) => {
                let mut fields: Vec<_> = object.iter().collect();
                fields.sort_by_key(|(key, _)| *key);
                out.push('{');
                for (index, (key, element)) in fields.into_iter().enumerate() {
                    if index > 0 {
                        printed.text.push(',');
                    }
                    push_json_string(&mut printed.text, key);
                    printed.text.push(':');
                    write_value(printed, element, bytes_max, depth + 1)?;
                }
                printed.text.push('}');
            }
            None => {
                return Err(format!(
                    "contains {}, which cannot be encoded as JSON",
                    other.describe()
                ));
            }
        },
    }
    Ok(())
}

fn write_float(out: &mut String, value: f64) -> Result<(), String> {
    if !value.is_finite() {
        return Err(format!("contains {value}, which cannot be encoded as JSON"));
    }
    let magnitude = value.abs();
    // Go uses exponent notation at the same thresholds as JavaScript.
    if magnitude != 0.0 && !(1e-6..1e21).contains(&magnitude) {
        let text = format!("{value:e}");
        match text.split_once("e-") {
            Some((digits, exponent)) => out.push_str(&format!("{digits}e-{exponent}")),
            None => out.push_str(&text.replace('e', "e+")),
        }
    } else {
        out.push_str(&value.to_string());
    }
    Ok(())
}
