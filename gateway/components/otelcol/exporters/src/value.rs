//! Converts OTLP values to JSON and to strings.

use std::borrow::Cow;

use data_encoding::{BASE64, HEXLOWER};
use jiff::Timestamp;
use protos::otlp::{
    common::v1::{AnyValue, KeyValue, any_value::Value},
    trace::v1::Span,
};
use serde_json::Value as Json;

pub(crate) type JsonMap = serde_json::Map<String, Json>;

pub(crate) fn to_json(value: Option<&AnyValue>) -> Json {
    match value.and_then(|any| any.value.as_ref()) {
        None | Some(Value::StringValueStrindex(_)) => Json::Null,
        Some(Value::StringValue(text)) => text.as_str().into(),
        Some(Value::BoolValue(flag)) => (*flag).into(),
        Some(Value::IntValue(number)) => (*number).into(),
        Some(Value::DoubleValue(number)) => float_to_json(*number),
        Some(Value::BytesValue(bytes)) => BASE64.encode(bytes).into(),
        Some(Value::ArrayValue(array)) => array.values.iter().map(Some).map(to_json).collect(),
        Some(Value::KvlistValue(list)) => to_map(&list.values).into(),
    }
}

pub(crate) fn to_map(attributes: &[KeyValue]) -> JsonMap {
    let entry = |pair: &KeyValue| (pair.key.clone(), to_json(pair.value.as_ref()));
    attributes.iter().map(entry).collect()
}

/// A number, or a string for the values that JSON lacks.
pub(crate) fn float_to_json(number: f64) -> Json {
    match number {
        f64::INFINITY => "+Inf".into(),
        f64::NEG_INFINITY => "-Inf".into(),
        _ if number.is_nan() => "NaN".into(),
        _ => number.into(),
    }
}

/// A string unchanged, null as the empty string, and other values as JSON.
pub(crate) fn to_text(value: &Json) -> Cow<'_, str> {
    match value {
        Json::Null => "".into(),
        Json::String(text) => text.as_str().into(),
        // The Collector writes 1.0 as `1`.
        _ if value.is_f64() => value.as_f64().unwrap_or_default().to_string().into(),
        _ => value.to_string().into(),
    }
}

/// Removes the members of an object that are null, zero or empty.
pub(crate) fn without_empty(mut object: Json) -> Json {
    if let Json::Object(members) = &mut object {
        members.retain(|_, value| match value {
            Json::Null => false,
            Json::Bool(_) => true,
            Json::Number(number) => number.as_u64() != Some(0),
            Json::String(text) => !text.is_empty(),
            Json::Array(elements) => !elements.is_empty(),
            Json::Object(members) => !members.is_empty(),
        });
    }
    object
}

/// A trace or span ID in hexadecimal; empty if it is not set.
pub(crate) fn hex_id(id: &[u8]) -> String {
    if id.iter().all(|byte| *byte == 0) {
        String::new()
    } else {
        HEXLOWER.encode(id)
    }
}

pub(crate) fn to_timestamp(nanoseconds: u64) -> Timestamp {
    // Every `u64` is within the supported range.
    Timestamp::from_nanosecond(nanoseconds.into()).unwrap_or(Timestamp::MAX)
}

pub(crate) fn format_rfc3339(nanoseconds: u64) -> String {
    to_timestamp(nanoseconds).to_string()
}

/// The Collector's name for a span's kind.
pub(crate) fn span_kind(span: &Span) -> &'static str {
    match span.kind {
        1 => "Internal",
        2 => "Server",
        3 => "Client",
        4 => "Producer",
        5 => "Consumer",
        _ => "Unspecified",
    }
}

/// The Collector's name for a span's status code, and the status message.
pub(crate) fn span_status(span: &Span) -> (&'static str, &str) {
    let Some(status) = &span.status else {
        return ("Unset", "");
    };
    let code = match status.code {
        1 => "Ok",
        2 => "Error",
        _ => "Unset",
    };
    (code, &status.message)
}

/// A span's duration in nanoseconds.
pub(crate) fn span_duration(span: &Span) -> u64 {
    span.end_time_unix_nano
        .saturating_sub(span.start_time_unix_nano)
}
