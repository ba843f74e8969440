//! Formats attribute values as strings the way the OpenTelemetry Collector does.

use std::fmt::{self, Write};

use base64::{Engine, prelude::BASE64_STANDARD};

use crate::AttributeValue;

/// Go's JSON encoder uses exponent notation outside this range.
const EXPONENT_FROM: f64 = 1e21;
const EXPONENT_BELOW: f64 = 1e-6;

impl fmt::Display for AttributeValue<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        write_value(&mut text, self);
        formatter.write_str(&text)
    }
}

/// Appends a value. Arrays and maps are written as JSON, or omitted if JSON cannot represent one of
/// their elements.
pub(crate) fn write_value(out: &mut String, value: &AttributeValue<'_>) {
    match value {
        AttributeValue::Empty => {}
        AttributeValue::Text(text) => out.push_str(text),
        AttributeValue::Bytes(bytes) => BASE64_STANDARD.encode_string(bytes, out),
        AttributeValue::Double(number) if number.is_nan() => out.push_str("NaN"),
        AttributeValue::Double(f64::INFINITY) => out.push_str("Infinity"),
        AttributeValue::Double(f64::NEG_INFINITY) => out.push_str("-Infinity"),
        value => {
            let start = out.len();
            if !write_json(out, value) {
                out.truncate(start);
            }
        }
    }
}

/// Returns false for a number that JSON cannot represent.
fn write_json(out: &mut String, value: &AttributeValue<'_>) -> bool {
    match value {
        AttributeValue::Empty => out.push_str("null"),
        AttributeValue::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
        // Writing to a String cannot fail.
        AttributeValue::Int(value) => _ = write!(out, "{value}"),
        AttributeValue::Double(value) if !value.is_finite() => return false,
        AttributeValue::Double(value) => write_number(out, *value),
        AttributeValue::Text(text) => write_text(out, text),
        AttributeValue::Bytes(bytes) => write_text(out, &BASE64_STANDARD.encode(bytes)),
        AttributeValue::Array(values) => {
            out.push('[');
            for (index, value) in values.clone().enumerate() {
                if index > 0 {
                    out.push(',');
                }
                if !write_json(out, &value) {
                    return false;
                }
            }
            out.push(']');
        }
        AttributeValue::Map(attributes) => {
            let mut sorted: Vec<_> = attributes.clone().collect();
            sorted.sort_by_key(|attribute| attribute.key);
            out.push('{');
            for (index, attribute) in sorted.iter().enumerate() {
                if index > 0 {
                    out.push(',');
                }
                write_text(out, attribute.key);
                out.push(':');
                if !write_json(out, &attribute.value) {
                    return false;
                }
            }
            out.push('}');
        }
    }
    true
}

fn write_number(out: &mut String, number: f64) {
    let size = number.abs();
    let plain = size == 0.0 || (EXPONENT_BELOW..EXPONENT_FROM).contains(&size);
    if plain {
        let _ = write!(out, "{number}");
        return;
    }
    let text = format!("{number:e}");
    if text.contains("e-") {
        out.push_str(&text)
    } else {
        out.push_str(&text.replace('e', "e+"))
    }
}

/// Writes a quoted string with the same escapes as Go's JSON encoder.
fn write_text(out: &mut String, text: &str) {
    out.push('"');
    for letter in text.chars() {
        match letter {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            '\u{2028}' | '\u{2029}' | '\0'..='\u{1f}' => {
                let _ = write!(out, "\\u{:04x}", u32::from(letter));
            }
            letter => out.push(letter),
        }
    }
    out.push('"');
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::otlp::{Message, common::v1 as otlp};
    use otlp::any_value::Value;

    #[test]
    fn formatting_matches_collector() {
        let value = |value| otlp::AnyValue { value: Some(value) };
        let list = otlp::ArrayValue {
            values: vec![
                value(Value::IntValue(1)),
                value(Value::StringValue("a<\"\n\u{2028}".to_owned())),
                otlp::AnyValue { value: None },
            ],
        };
        let infinite = otlp::ArrayValue {
            values: vec![value(Value::DoubleValue(f64::INFINITY))],
        };
        let map = otlp::KeyValueList {
            values: [
                ("b", Value::BoolValue(true)),
                ("a", Value::DoubleValue(1.5)),
            ]
            .map(|(key, inner)| otlp::KeyValue {
                key: key.to_owned(),
                value: Some(value(inner)),
                ..otlp::KeyValue::default()
            })
            .into(),
        };

        let table = [
            (Value::StringValue("<x>".to_owned()), "<x>"),
            (Value::BoolValue(false), "false"),
            (Value::IntValue(-7), "-7"),
            (Value::DoubleValue(1.0), "1"),
            (Value::DoubleValue(0.1), "0.1"),
            (Value::DoubleValue(1e21), "1e+21"),
            (Value::DoubleValue(-1.5e-7), "-1.5e-7"),
            (Value::DoubleValue(f64::INFINITY), "Infinity"),
            (Value::DoubleValue(f64::NEG_INFINITY), "-Infinity"),
            (Value::DoubleValue(f64::NAN), "NaN"),
            (Value::ArrayValue(infinite), ""),
            (Value::BytesValue(vec![0, 255]), "AP8="),
            (Value::ArrayValue(list), r#"[1,"a<\"\n\u2028",null]"#),
            (Value::KvlistValue(map), r#"{"a":1.5,"b":true}"#),
        ];

        for (given, expected) in table {
            let encoded = value(given).encode_to_vec();
            let mut text = String::new();
            write_value(&mut text, &AttributeValue::new(&encoded));
            assert_eq!(text, expected);
        }
    }
}
