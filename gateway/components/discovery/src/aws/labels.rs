//! Copies the fields and tags of AWS resources to labels.
//!
//! Each row of a table in `labels/` has a label, a JSON pointer, and `time` if the field is a
//! timestamp. A `*` in the pointer gives one numbered label per element of a list.

use engine::discovery::sanitize;
use serde_json::Value;

use crate::json::{PrefixedLabels, list, text};

/// Sets the labels of a table whose fields `resource` has.
pub(super) fn set_fields(labels: &mut PrefixedLabels, table: &str, resource: &Value) {
    for row in table.lines() {
        let mut cells = row.split_whitespace();
        let (Some(name), Some(pointer)) = (cells.next(), cells.next()) else {
            continue;
        };
        if let Some((outer, inner)) = pointer.split_once("/*") {
            for (index, element) in list(field(resource, outer)).iter().enumerate() {
                labels.set_some(&format!("{name}_{index}"), field(element, inner));
            }
            continue;
        }
        match (field(resource, pointer), cells.next()) {
            (Value::Array(values), _) => {
                labels.set_text(name, values.iter().map(text).collect::<Vec<_>>().join(","))
            }
            // AWS uses UTC, and Prometheus omits fractions of a second.
            (Value::String(time), Some("time")) if !time.is_empty() => {
                let seconds = time.split(['.', '+', 'Z']).next().unwrap_or_default();
                labels.set_text(name, format!("{seconds}Z"));
            }
            (value, _) => labels.set_some(name, value),
        }
    }
}

fn field<'a>(value: &'a Value, pointer: &str) -> &'a Value {
    value.pointer(pointer).unwrap_or(&Value::Null)
}

/// Sets one label per tag. The case of a tag's fields depends on the service.
pub(super) fn set_tags(labels: &mut PrefixedLabels, prefix: &str, tags: &Value) {
    for tag in list(tags) {
        let key = text(tag.get("Key").unwrap_or(&tag["key"]));
        labels.set_some(
            &format!("{prefix}{}", sanitize(&key)),
            tag.get("Value").unwrap_or(&tag["value"]),
        );
    }
}
