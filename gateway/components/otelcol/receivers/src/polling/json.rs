//! Reads optional fields of API responses by JSON pointer.

use serde_json::Value;

use crate::polling::scrape::PointValue;

pub(crate) trait JsonFields {
    /// A missing string is empty.
    fn text(&self, pointer: &str) -> &str;

    /// A missing list is empty.
    fn list(&self, pointer: &str) -> &[Value];

    fn number(&self, pointer: &str) -> Option<PointValue>;

    fn float(&self, pointer: &str) -> Option<f64>;

    /// Returns the element of a list that has this `name` field, or null.
    fn named(&self, pointer: &str, name: &str) -> &Value {
        let mut elements = self.list(pointer).iter();
        elements
            .find(|element| element.text("/name") == name)
            .unwrap_or(&Value::Null)
    }
}

impl JsonFields for Value {
    fn text(&self, pointer: &str) -> &str {
        self.pointer(pointer)
            .and_then(Self::as_str)
            .unwrap_or_default()
    }

    fn list(&self, pointer: &str) -> &[Value] {
        self.pointer(pointer)
            .and_then(Self::as_array)
            .map(Vec::as_slice)
            .unwrap_or_default()
    }

    fn number(&self, pointer: &str) -> Option<PointValue> {
        let value = self.pointer(pointer)?;
        value
            .as_i64()
            .map(PointValue::Int)
            .or_else(|| value.as_f64().map(PointValue::Double))
    }

    fn float(&self, pointer: &str) -> Option<f64> {
        self.pointer(pointer)?.as_f64()
    }
}
