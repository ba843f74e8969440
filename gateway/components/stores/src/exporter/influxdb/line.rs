//! Writes the line protocol.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::records::{EncodeError, RecordWriter};

/// The measurement, tags and timestamp of a point.
pub(super) struct PointKey<'a> {
    pub(super) measurement: &'a str,
    pub(super) tags: BTreeMap<String, String>,
    pub(super) time: u64,
}

impl<'a> PointKey<'a> {
    pub(super) fn new(measurement: &'a str, time: u64) -> Self {
        Self {
            measurement,
            tags: BTreeMap::new(),
            time,
        }
    }

    /// Sets a tag. The protocol has no empty keys or values.
    pub(super) fn tag(&mut self, key: &str, value: &str) {
        if !key.is_empty() && !value.is_empty() {
            self.tags.insert(key.to_owned(), value.to_owned());
        }
    }

    /// Writes a line with the members of `fields` that are not null.
    pub(super) fn write(
        &self,
        fields: &Json,
        out: &mut RecordWriter<'_>,
    ) -> Result<(), EncodeError> {
        // InfluxDB would acknowledge such a line as a comment.
        if self.measurement.is_empty() || self.measurement.starts_with('#') {
            return Err(EncodeError::Invalid(
                "the metric name is empty or starts with #",
            ));
        }
        let mut line = String::new();
        push_name(&mut line, self.measurement, ", ");
        for (key, value) in &self.tags {
            line.push(',');
            push_name(&mut line, key, ",= ");
            line.push('=');
            push_name(&mut line, value, ",= ");
        }
        let mut separator = ' ';
        for (key, value) in fields.as_object().into_iter().flatten() {
            let value = match value {
                Json::Null => continue,
                Json::Number(number) if number.is_f64() => number.to_string(),
                Json::Number(number) => format!("{number}i"),
                Json::String(text) => quote(text),
                _ => quote(&value.to_string()),
            };
            line.push(std::mem::replace(&mut separator, ','));
            push_name(&mut line, key, ",= ");
            line.push('=');
            line.push_str(&value);
        }
        if separator == ' ' {
            return Err(EncodeError::NoValue);
        }
        out.push(format!("{line} {}\n", self.time))
    }
}

fn quote(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

fn push_name(line: &mut String, name: &str, special: &str) {
    let mut characters = name.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            // A backslash cannot be escaped, and would escape the delimiter that follows it.
            '\\' if characters.peek().is_none_or(|next| special.contains(*next)) => line.push('/'),
            _ if character.is_control() => line.extend(character.escape_default()),
            _ if special.contains(character) => line.extend(['\\', character]),
            _ => line.push(character),
        }
    }
}
