//! The entry that operators work on.

use std::sync::Arc;

use crate::{SharedMap, Value, beats::FileMetadata};

/// A log entry, before it is encoded as a log record.
#[derive(Clone, Debug, PartialEq)]
pub struct LogEntry {
    /// The parsed timestamp, in Unix nanoseconds.
    pub timestamp: Option<i64>,
    /// When the entry was read, in Unix nanoseconds.
    pub observed: i64,
    /// The severity number.
    pub severity: Severity,
    /// The severity as the source spelled it.
    pub severity_text: String,
    /// The trace ID.
    pub trace_id: Vec<u8>,
    /// The span ID.
    pub span_id: Vec<u8>,
    /// The trace flags.
    pub trace_flags: Vec<u8>,
    /// The name of the instrumentation scope.
    pub scope_name: String,
    /// The body.
    pub body: Value,
    /// Whether a string body represents raw bytes. Bytes from 0x80 are stored as the characters
    /// from U+F780.
    pub is_raw: bool,
    /// The attributes. Always an object.
    pub attributes: SharedMap,
    /// The resource attributes. Always an object.
    pub resource: SharedMap,
    /// Whether the container runtime marked the line as partial, or `None` if it is not a container
    /// log.
    pub is_partial: Option<bool>,
    /// The path of the source file, even if it is not included as an attribute.
    pub path: Option<Arc<str>>,
    /// The metadata that the `beats_*` operators can add.
    pub metadata: Option<Arc<FileMetadata>>,
    /// The numbers of the entry's first and last line, as assigned by the reader.
    pub lines: (u64, u64),
}

/// An OpenTelemetry `SeverityNumber`: 1 to 24, or 0 if unspecified.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Severity(pub u8);

/// Severity names. Each has four levels.
const SEVERITIES: [&str; 6] = ["trace", "debug", "info", "warn", "error", "fatal"];

impl Severity {
    /// The lower-case name, such as `error2`, or an empty string if unspecified.
    #[must_use]
    pub fn name(self) -> String {
        let Some(above) = self.0.checked_sub(1) else {
            return String::new();
        };
        let name = SEVERITIES.get(usize::from(above / 4)).copied();
        match above % 4 {
            0 => name.unwrap_or_default().to_owned(),
            degree => format!("{}{}", name.unwrap_or_default(), degree + 1),
        }
    }

    /// Looks up a severity by name.
    pub(crate) fn named(name: &str) -> Option<Self> {
        (1..=24).map(Self).find(|severity| severity.name() == name)
    }
}

/// Estimates the memory that a value owns.
fn heap_bytes(value: &Value) -> usize {
    match value {
        Value::String(text) => text.capacity(),
        Value::Array(values) => {
            values.capacity() * size_of::<Value>() + values.iter().map(heap_bytes).sum::<usize>()
        }
        Value::Object(map) => map.iter().map(|(key, value)| field_bytes(key, value)).sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    }
}

fn field_bytes(key: &str, value: &Value) -> usize {
    2 * size_of::<(String, Value)>() + key.len() + heap_bytes(value)
}

impl LogEntry {
    /// Estimates the memory of the entry, without the maps that it shares with `previous`.
    pub(crate) fn memory_size(&self, previous: Option<&Self>) -> usize {
        let mut bytes = size_of::<Self>() + heap_bytes(&self.body);
        if previous.is_none_or(|previous| !self.attributes.is_clone_of(&previous.attributes)) {
            bytes += heap_bytes(self.attributes.base());
            for (key, value) in self.attributes.added_fields() {
                bytes += field_bytes(key, value);
            }
        }
        if previous.is_none_or(|previous| !self.resource.is_clone_of(&previous.resource)) {
            bytes += heap_bytes(&self.resource);
        }
        bytes
    }

    /// Creates an entry that has only a body.
    #[must_use]
    pub fn new(body: impl Into<Value>, observed: i64, lines: (u64, u64)) -> Self {
        Self {
            timestamp: None,
            observed,
            severity: Severity::default(),
            severity_text: String::new(),
            trace_id: Vec::new(),
            span_id: Vec::new(),
            trace_flags: Vec::new(),
            scope_name: String::new(),
            body: body.into(),
            is_raw: false,
            attributes: SharedMap::default(),
            resource: SharedMap::default(),
            is_partial: None,
            path: None,
            metadata: None,
            lines,
        }
    }

    /// Sets an attribute.
    pub fn set_attribute(&mut self, name: &str, value: impl Into<Value>) {
        if let Value::Object(attributes) = &mut *self.attributes {
            attributes.insert(name.to_owned(), value.into());
        }
    }
}
