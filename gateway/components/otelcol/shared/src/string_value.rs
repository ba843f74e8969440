//! Constructors for OTLP strings.

use protos::otlp::common::v1::{AnyValue, KeyValue, any_value::Value};

pub fn string_value(text: impl Into<String>) -> AnyValue {
    AnyValue {
        value: Some(Value::StringValue(text.into())),
    }
}

pub fn string_attribute(key: &str, text: impl Into<String>) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(string_value(text)),
        ..KeyValue::default()
    }
}
