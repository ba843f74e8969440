//! Formats values like the Collector's debug exporter.

use std::{fmt::Write, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use data_encoding::HEXLOWER;
use jiff::Timestamp;
use protos::otlp::common::v1::{AnyValue, KeyValue, any_value::Value};
use serde_json::json;

/// Formats a value with its type: `Str(a)`, `Map({"a":1})`.
pub fn format_typed(value: Option<&AnyValue>) -> String {
    let kind = match value.and_then(|value| value.value.as_ref()) {
        None => return "Empty()".to_owned(),
        Some(Value::StringValue(_) | Value::StringValueStrindex(_)) => "Str",
        Some(Value::BoolValue(_)) => "Bool",
        Some(Value::IntValue(_)) => "Int",
        Some(Value::DoubleValue(_)) => "Double",
        Some(Value::ArrayValue(_)) => "Slice",
        Some(Value::KvlistValue(_)) => "Map",
        Some(Value::BytesValue(_)) => "Bytes",
    };
    format!("{kind}({})", format_plain(value))
}

/// Formats a value without its type. Lists and maps become JSON.
pub fn format_plain(value: Option<&AnyValue>) -> String {
    match json_value(value) {
        serde_json::Value::Null => String::new(),
        serde_json::Value::String(text) => text,
        other => other.to_string(),
    }
}

/// Converts a value to JSON.
pub fn json_value(value: Option<&AnyValue>) -> serde_json::Value {
    match value.and_then(|value| value.value.as_ref()) {
        None => serde_json::Value::Null,
        Some(Value::StringValue(text)) => json!(text),
        Some(Value::BoolValue(value)) => json!(value),
        Some(Value::IntValue(value)) => json!(value),
        // JSON cannot represent infinity or NaN.
        Some(Value::DoubleValue(value)) if !value.is_finite() => json!(value.to_string()),
        Some(Value::DoubleValue(value)) => json!(value),
        Some(Value::ArrayValue(list)) => list
            .values
            .iter()
            .map(|value| json_value(Some(value)))
            .collect(),
        Some(Value::KvlistValue(map)) => map
            .values
            .iter()
            .map(|pair| (pair.key.clone(), json_value(pair.value.as_ref())))
            .collect(),
        Some(Value::BytesValue(bytes)) => json!(STANDARD.encode(bytes)),
        Some(Value::StringValueStrindex(index)) => json!(format!("#{index}")),
    }
}

/// Formats attributes as ` a=1 b=2`, with a space before each.
pub fn format_pairs(attributes: &[KeyValue]) -> String {
    attributes.iter().fold(String::new(), |mut text, pair| {
        let _ = write!(text, " {}={}", pair.key, format_plain(pair.value.as_ref()));
        text
    })
}

/// Encodes an ID as hexadecimal.
pub fn format_id(bytes: &[u8]) -> String {
    HEXLOWER.encode(bytes)
}

/// Formats a time like Go: `2023-11-11 04:49:03.50935117 +0000 UTC`.
pub fn format_time(unix_nanoseconds: u64) -> String {
    let time = Timestamp::UNIX_EPOCH + Duration::from_nanos(unix_nanoseconds);
    time.strftime("%F %T%.f +0000 UTC").to_string()
}

#[cfg(test)]
mod tests {
    use protos::otlp::common::v1::{ArrayValue, KeyValueList};

    use super::*;

    fn any_value_of(value: Value) -> AnyValue {
        AnyValue { value: Some(value) }
    }

    #[test]
    fn formats_values_with_type() {
        let pair = |key: &str, inner| KeyValue {
            key: key.to_owned(),
            value: Some(any_value_of(inner)),
            ..KeyValue::default()
        };
        let list = ArrayValue {
            values: vec![any_value_of(Value::IntValue(1)), AnyValue::default()],
        };
        let map = KeyValueList {
            values: vec![pair("a", Value::DoubleValue(1.5))],
        };

        for (inner, expected) in [
            (Value::StringValue("a b".into()), "Str(a b)"),
            (Value::BoolValue(true), "Bool(true)"),
            (Value::IntValue(-3), "Int(-3)"),
            (Value::DoubleValue(1.5), "Double(1.5)"),
            (Value::DoubleValue(f64::INFINITY), "Double(inf)"),
            (Value::BytesValue(vec![0, 255]), "Bytes(AP8=)"),
            (Value::ArrayValue(list), "Slice([1,null])"),
            (Value::KvlistValue(map), "Map({\"a\":1.5})"),
        ] {
            assert_eq!(format_typed(Some(&any_value_of(inner))), expected);
        }

        assert_eq!(format_typed(None), "Empty()");
        assert_eq!(
            format_pairs(&[
                pair("a", Value::IntValue(1)),
                pair("b", Value::BoolValue(false))
            ]),
            " a=1 b=false"
        );
    }

    #[test]
    fn formats_times_like_go() {
        for (nanoseconds, expected) in [
            (0, "1970-01-01 00:00:00 +0000 UTC"),
            (951_782_400_000_000_000, "2000-02-29 00:00:00 +0000 UTC"),
            (
                1_699_678_143_509_351_170,
                "2023-11-11 04:49:03.50935117 +0000 UTC",
            ),
            (
                4_107_542_399_000_000_001,
                "2100-02-28 23:59:59.000000001 +0000 UTC",
            ),
            (4_107_542_400_000_000_000, "2100-03-01 00:00:00 +0000 UTC"),
            (u64::MAX, "2554-07-21 23:34:33.709551615 +0000 UTC"),
        ] {
            assert_eq!(format_time(nanoseconds), expected);
        }
    }
}
