//! Writes the line protocol.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::records::{EncodeError, RecordWriter};

pub(super) const MILLISECOND: u64 = 1_000_000;
const SECOND: u64 = 1_000_000_000;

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

    /// Writes an event so that it does not overwrite others with the same tags and time.
    ///
    /// The time moves by a hash of the fields, which is the same for a retry and needs no state across
    /// requests or nodes. A time that `is_distinctive` moves only if the request has already used it.
    pub(super) fn write_event(
        mut self,
        mut fields: Json,
        is_distinctive: bool,
        out: &mut RecordWriter<'_>,
    ) -> Result<(), EncodeError> {
        let time = self.time;
        let series = json!(self.tags).to_string();
        let slot = |time: u64| xxh3_64_with_seed(series.as_bytes(), time);
        if is_distinctive && out.occurrence(slot(time))? == 0 {
            return self.write(&fields, out);
        }
        let content = xxh3_64_with_seed(fields.to_string().as_bytes(), slot(time));
        let precision = if time.is_multiple_of(SECOND) {
            SECOND
        } else {
            MILLISECOND
        };
        // At least half of the range is free, so the search is short.
        let range = precision.max(2 * out.written());
        loop {
            let offset =
                xxh3_64_with_seed(&out.occurrence(content)?.to_le_bytes(), content) % range;
            self.time = time.min(u64::MAX - range) + offset;
            if out.occurrence(slot(self.time))? == 0 {
                fields["time_unix_nano"] = time.into();
                return self.write(&fields, out);
            }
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
                Json::String(text) => quote_field(text),
                _ => quote_field(&value.to_string()),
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

fn quote_field(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

pub(super) fn push_name(line: &mut String, name: &str, special: &str) {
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
