//! Constructors for OTLP messages.

use protos::otlp::common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value::Value};

/// Dashboards and filters select on the Collector's scope names.
const SCOPE_PREFIX: &str = "github.com/open-telemetry/opentelemetry-collector-contrib/receiver/";

pub(crate) fn named_scope(name: &str) -> InstrumentationScope {
    InstrumentationScope {
        name: format!("{SCOPE_PREFIX}{name}"),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        ..InstrumentationScope::default()
    }
}

pub(crate) fn optional_attribute(key: &str, value: Option<Value>) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value }),
        ..KeyValue::default()
    }
}

pub(crate) fn string_attribute(key: &str, value: &str) -> KeyValue {
    optional_attribute(key, Some(Value::StringValue(value.to_owned())))
}

pub(crate) fn int_attribute(key: &str, value: i64) -> KeyValue {
    optional_attribute(key, Some(Value::IntValue(value)))
}
