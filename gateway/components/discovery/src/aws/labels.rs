//! Copies the fields and tags of AWS resources to labels.
//!
//! Each row of a table in `labels/` has a label, a JSON pointer, and `time` if the field is a
//! timestamp. A `*` in the pointer gives one numbered label per element of a list.

use engine::discovery::sanitize;
use serde_json::Value;

use crate::json::{PrefixedLabels, as_list, to_text};

/// Sets the labels of a table whose fields `resource` has.
pub(super) fn set_fields(labels: &mut PrefixedLabels, table: &str, resource: &Value) {
    for row in table.lines() {
        let mut cells = row.split_whitespace();
        let (Some(name), Some(pointer)) = (cells.next(), cells.next()) else {
            continue;
        };
        if let Some((outer, inner)) = pointer.split_once("/*") {
            for (index, element) in as_list(field_at(resource, outer)).iter().enumerate() {
                labels.set_some(&format!("{name}_{index}"), field_at(element, inner));
            }
            continue;
        }
        match (field_at(resource, pointer), cells.next()) {
            (Value::Array(values), _) => labels.set_text(
                name,
                values.iter().map(to_text).collect::<Vec<_>>().join(","),
            ),
            // AWS uses UTC, and Prometheus omits fractions of a second.
            (Value::String(time), Some("time")) if !time.is_empty() => {
                let seconds = time.split(['.', '+', 'Z']).next().unwrap_or_default();
                labels.set_text(name, format!("{seconds}Z"));
            }
            (value, _) => labels.set_some(name, value),
        }
    }
}

fn field_at<'a>(value: &'a Value, pointer: &str) -> &'a Value {
    value.pointer(pointer).unwrap_or(&Value::Null)
}

/// Sets one label per tag. The case of a tag's fields depends on the service.
pub(super) fn set_tags(labels: &mut PrefixedLabels, prefix: &str, tags: &Value) {
    for tag in as_list(tags) {
        let key = to_text(tag.get("Key").unwrap_or(&tag["key"]));
        labels.set_some(
            &format!("{prefix}{}", sanitize(&key)),
            tag.get("Value").unwrap_or(&tag["value"]),
        );
    }
}
