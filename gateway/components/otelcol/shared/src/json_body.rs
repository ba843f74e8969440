//! Converts JSON to the body of a log record.

use protos::{
    large_integers::{fits_double, quote_beyond_int64},
    otlp::common::v1::{AnyValue, ArrayValue, KeyValue, KeyValueList, any_value::Value},
};
use serde_json::Value as Json;

/// Estimated memory for one parsed JSON value and its OTLP copy.
const VALUE_BYTES: usize = 256;

/// Deeper JSON stays text. A map is three nested messages, and protobuf decoders accept 100.
const DEPTH_MAX: u32 = 30;

/// The type given to JSON numbers that are integers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Integers {
    /// They stay integers.
    Keep,
    /// They become doubles, as Go decodes them, unless that would round them.
    ToDouble,
}

/// Estimates the memory for parsing and converting a document, without its strings.
pub fn estimate_memory(json: &[u8]) -> usize {
    json.iter().filter(|byte| b",[{".contains(byte)).count() * VALUE_BYTES
}

/// Parses a document. Integers beyond `i64` become strings.
///
/// # Errors
/// If the text is not valid JSON.
pub fn parse_body(text: &str) -> serde_json::Result<Json> {
    serde_json::from_str(&quote_beyond_int64(text))
}

/// Converts JSON to an OTLP value. Returns `None` for `null`.
pub fn to_otlp_value(json: Json, integers: Integers) -> Option<Value> {
    convert(json, integers, 0)
}

fn convert(json: Json, integers: Integers, depth: u32) -> Option<Value> {
    let nested = |json| AnyValue {
        value: convert(json, integers, depth + 1),
    };
    Some(match json {
        Json::Null => return None,
        Json::Bool(value) => Value::BoolValue(value),
        Json::Number(number) => match number.as_i64() {
            Some(number) if integers == Integers::Keep || !fits_double(number) => {
                Value::IntValue(number)
            }
            _ => Value::DoubleValue(number.as_f64().unwrap_or_default()),
        },
        Json::String(text) => Value::StringValue(text),
        Json::Array(_) | Json::Object(_) if depth == DEPTH_MAX => {
            Value::StringValue(json.to_string())
        }
        Json::Array(values) => {
            let values = values.into_iter().map(nested).collect();
            Value::ArrayValue(ArrayValue { values })
        }
        Json::Object(members) => {
            let values = members.into_iter().map(|(key, value)| KeyValue {
                key,
                value: Some(nested(value)),
                ..KeyValue::default()
            });
            let values = values.collect();
            Value::KvlistValue(KeyValueList { values })
        }
    })
}
