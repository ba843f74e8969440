//! A line on its way to become a log record.

use std::sync::Arc;

use crate::{Map, Value};

/// What is known of a line.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// When it was written, in nanoseconds since 1970, if it says so.
    pub timestamp: Option<i64>,
    /// When it was read, in nanoseconds since 1970.
    pub observed: i64,
    /// How bad it is.
    pub severity: Severity,
    /// The same in its own words.
    pub severity_text: String,
    /// The trace that it belongs to.
    pub trace_id: Vec<u8>,
    /// The span that it belongs to.
    pub span_id: Vec<u8>,
    /// The flags of that trace.
    pub trace_flags: Vec<u8>,
    /// What wrote it.
    pub scope_name: String,
    /// What it says.
    pub body: Value,
    /// Whether a text in the body stands for bytes: those from 128 on are the letters from U+F780 on.
    pub is_raw: bool,
    /// Its attributes: always an object.
    pub attributes: Value,
    /// Attributes of where it comes from: always an object.
    pub resource: Value,
    /// Whether more of its text follows; nothing if no runtime of containers says so.
    pub goes_on: Option<bool>,
    /// The path of its file, whether it is an attribute or not.
    pub path: Option<Arc<str>>,
    /// The first and the last line that it was made of, counted by whoever reads them.
    pub lines: (u64, u64),
}

/// `SeverityNumber` of OpenTelemetry: 1 to 24, 0 if it is not known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Severity(pub u8);

/// The names of severities; each has four degrees.
const SEVERITIES: [&str; 6] = ["trace", "debug", "info", "warn", "error", "fatal"];

impl Severity {
    /// Its name in small letters, as in `error2`; empty if it is not known.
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

    /// The severity with this name.
    pub(crate) fn named(name: &str) -> Option<Self> {
        (1..=24).map(Self).find(|severity| severity.name() == name)
    }
}

impl Entry {
    /// A line that says nothing but its text.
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
            attributes: Value::Object(Map::new()),
            resource: Value::Object(Map::new()),
            goes_on: None,
            path: None,
            lines,
        }
    }

    /// Gives it an attribute.
    pub fn set_attribute(&mut self, name: &str, value: impl Into<Value>) {
        if let Value::Object(attributes) = &mut self.attributes {
            attributes.insert(name.to_owned(), value.into());
        }
    }
}
