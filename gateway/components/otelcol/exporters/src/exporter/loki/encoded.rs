//! Converts log records without decoding them.
//!
//! Records of one scope with the same severity, hints and hinted attributes share a template, which
//! has their labels and the JSON of their resource and scope. The caller decodes the records that
//! are not handled here: logfmt lines, very large records and unusual encodings.

#[cfg(test)]
mod tests;

use std::{fmt::Write, rc::Rc, sync::Arc};

use data_encoding::{BASE64, HEXLOWER};
use engine::batch::{Labels, LokiEntry, Refusal, WorkingMemory};
use gocompat::go_json;
use hashbrown::{HashMap, HashSet};
use otelcol_shared::decoded::with_item;
use protos::{
    Fields, MemoryMeter, RequestPart, Value,
    otlp::{
        common::v1::{InstrumentationScope, KeyValue},
        logs::v1::LogRecord,
    },
};

use super::{
    ATTRIBUTES, COPIES, HINTS, LineFields, add_level, is_set, line_format, loki_entry,
    record_labels, sanitize_labels,
};

/// Limits the buffers, which are not charged to the memory budget.
const RECORD_BYTES_MAX: usize = 32 << 10;

/// Limits the time, because the hint is scanned once per attribute.
const HINT_BYTES_MAX: usize = 256;

/// Field numbers of `LogRecord`.
const SEVERITY_NUMBER_FIELD: u32 = 2;
const ATTRIBUTES_FIELD: u32 = 6;

/// Converts the records of one scope.
pub(super) struct EncodedConverter<'a> {
    resource: &'a [KeyValue],
    scope: &'a InstrumentationScope,
    now: fn() -> i64,
    templates: HashMap<Vec<u8>, LineTemplate>,
    last_layout: Option<Rc<LineLayout>>,
    /// The memory charged for the templates, except for their labels.
    charged: usize,
    /// The current record, reduced to the fields that determine its template.
    key: Vec<u8>,
    attributes: Vec<EncodedAttribute<'a>>,
    json: String,
}

enum LineTemplate {
    Json(Arc<Labels>, Rc<LineLayout>),
    Raw(Arc<Labels>),
    OtherFormat,
}

/// The part of a JSON template that does not depend on label values.
struct LineLayout {
    /// The attributes that became labels, and are omitted from the line.
    label_keys: HashSet<String>,
    /// The members for the resource and the scope, and the closing brace.
    suffix: String,
}

struct EncodedAttribute<'a> {
    key: &'a str,
    /// The `AnyValue`.
    value: &'a [u8],
    /// The whole `KeyValue`.
    message: &'a [u8],
}

/// The fields of a record other than its attributes.
#[derive(Default)]
struct RecordFields<'a> {
    times: [u64; 2],
    severity_text: &'a str,
    body: &'a [u8],
    flags: u32,
    trace_id: &'a [u8],
    span_id: &'a [u8],
}

impl<'a> EncodedConverter<'a> {
    pub(super) fn new(
        resource: &'a [KeyValue],
        scope: &'a InstrumentationScope,
        now: fn() -> i64,
    ) -> Self {
        Self {
            resource,
            scope,
            now,
            templates: HashMap::new(),
            last_layout: None,
            charged: 0,
            key: Vec::new(),
            attributes: Vec::new(),
            json: String::new(),
        }
    }

    /// Converts a record and charges its labels. Returns `None` if the record must be decoded.
    pub(super) fn convert(
        &mut self,
        record: &'a [u8],
        memory: &mut WorkingMemory,
    ) -> Result<Option<(Arc<Labels>, LokiEntry)>, Refusal> {
        let Some(fields) = self.read(record) else {
            return Ok(None);
        };
        if !self.templates.contains_key(&self.key) {
            let key = self.key.clone();
            with_item(RequestPart::LogRecord, &key, memory, |reduced, memory| {
                self.add_template(reduced, memory)
            })?;
        }
        Ok(self.fill_template(&fields))
    }

    /// Returns the memory of the templates.
    pub(super) fn release(self, memory: &mut WorkingMemory) {
        memory.release(self.charged);
    }

    /// Reads a record, and sets `key` and `attributes`.
    fn read(&mut self, record: &'a [u8]) -> Option<RecordFields<'a>> {
        if record.len() > RECORD_BYTES_MAX {
            return None;
        }

        self.key.clear();
        self.attributes.clear();
        let mut fields = RecordFields::default();
        for field in Fields::new(record) {
            match (field.number, field.value) {
                (1, Value::Fixed64(time)) => fields.times[0] = time,
                (SEVERITY_NUMBER_FIELD, _) => self.key.extend_from_slice(field.raw),
                (3, Value::Bytes(text)) => fields.severity_text = str::from_utf8(text).ok()?,
                (5, Value::Bytes(body)) if fields.body.is_empty() => fields.body = body,
                // Protobuf merges the occurrences of a message field.
                (5, _) => return None,
                (ATTRIBUTES_FIELD, Value::Bytes(message)) => {
                    self.attributes.push(read_attribute(message)?)
                }
                (8, Value::Fixed32(flags)) => fields.flags = flags,
                (9, Value::Bytes(id)) => fields.trace_id = id,
                (10, Value::Bytes(id)) => fields.span_id = id,
                (11, Value::Fixed64(time)) => fields.times[1] = time,
                _ => {}
            }
        }

        let hinted = match self.attributes.iter().find(|pair| pair.key == ATTRIBUTES) {
            Some(hint) => string_value(hint.value).filter(|hint| hint.len() <= HINT_BYTES_MAX)?,
            None => "",
        };
        for pair in &self.attributes {
            // A prefix also matches, because a hint can be a path into a map.
            let is_hinted = !hinted.is_empty()
                && hinted
                    .split(',')
                    .any(|name| name.trim().starts_with(pair.key));
            if is_hinted || pair.key.is_empty() || pair.key == "level" || HINTS.contains(&pair.key)
            {
                protos::write::bytes(&mut self.key, ATTRIBUTES_FIELD, pair.message);
            }
        }
        Some(fields)
    }

    fn add_template(
        &mut self,
        reduced: &LogRecord,
        memory: &mut WorkingMemory,
    ) -> Result<(), Refusal> {
        let mut attributes = reduced.attributes.clone();
        add_level(reduced, &mut attributes);
        let labels = record_labels(&attributes, self.resource);

        // A hash table has up to twice as many slots as entries, and is copied when it grows.
        let mut bytes = self.key.len() + 4 * size_of::<(Vec<u8>, LineTemplate)>();
        let template = match line_format(&attributes, self.resource).as_str() {
            "json" => {
                self.last_layout.take_if(|last| {
                    last.label_keys.len() != labels.len()
                        || !labels.keys().all(|key| last.label_keys.contains(key))
                });
                let layout = self.last_layout.get_or_insert_with(|| {
                    let shared = LineFields::new(&[], self.resource, Some(self.scope), &labels);
                    let suffix = shared.json(&LogRecord::default()).split_off(1);
                    let keys = labels.keys().map(|key| key.len() + 3 * size_of::<String>());
                    bytes += size_of::<LineLayout>() + suffix.len() + keys.sum::<usize>();
                    let label_keys = labels.keys().cloned().collect();
                    Rc::new(LineLayout { label_keys, suffix })
                });
                LineTemplate::Json(Arc::new(sanitize_labels(labels)), Rc::clone(layout))
            }
            "raw" => LineTemplate::Raw(Arc::new(sanitize_labels(labels))),
            _ => LineTemplate::OtherFormat,
        };

        if let LineTemplate::Json(labels, _) | LineTemplate::Raw(labels) = &template {
            memory.reserve(COPIES * labels.memory_size())?;
        }
        self.templates.insert(self.key.clone(), template);
        self.charged += bytes;
        memory.reserve(bytes)
    }

    fn fill_template(&mut self, fields: &RecordFields<'_>) -> Option<(Arc<Labels>, LokiEntry)> {
        let (labels, line) = match self.templates.get(&self.key)? {
            LineTemplate::Json(labels, layout) => {
                self.attributes.retain(|pair| {
                    !HINTS.contains(&pair.key) && !layout.label_keys.contains(pair.key)
                });
                self.json.clear();
                write_record(&mut self.json, fields, &mut self.attributes)?;
                if layout.suffix != "}" {
                    write_separator(&mut self.json);
                }
                (
                    labels,
                    [self.json.as_str(), layout.suffix.as_str()].concat(),
                )
            }
            LineTemplate::Raw(labels) => (labels, string_value(fields.body)?.to_owned()),
            LineTemplate::OtherFormat => return None,
        };
        Some((Arc::clone(labels), loki_entry(line, fields.times, self.now)))
    }
}

/// Reads a `KeyValue` that has exactly one value.
fn read_attribute(message: &[u8]) -> Option<EncodedAttribute<'_>> {
    let mut key = "";
    let mut value = None;
    for field in Fields::new(message) {
        match (field.number, field.value) {
            (1, Value::Bytes(bytes)) => key = str::from_utf8(bytes).ok()?,
            (2, Value::Bytes(bytes)) if value.is_none() => value = Some(bytes),
            _ => return None,
        }
    }
    Some(EncodedAttribute {
        key,
        value: value?,
        message,
    })
}

/// Reads an `AnyValue` that has exactly one field.
fn only_field(value: &[u8]) -> Option<(u32, Value<'_>)> {
    let field = Fields::new(value).next()?;
    (field.raw.len() == value.len()).then_some((field.number, field.value))
}

fn string_value(value: &[u8]) -> Option<&str> {
    match only_field(value)? {
        (1, Value::Bytes(text)) => str::from_utf8(text).ok(),
        _ => None,
    }
}

/// Appends a comma unless an object or array was just opened.
fn write_separator(out: &mut String) {
    if !out.ends_with(['{', '[']) {
        out.push(',');
    }
}

fn start_member(out: &mut String, name: &str) {
    write_separator(out);
    out.push('"');
    out.push_str(name);
    out.push_str("\":");
}

/// Writes a line up to the members for the resource and the scope.
fn write_record(
    out: &mut String,
    fields: &RecordFields<'_>,
    attributes: &mut [EncodedAttribute<'_>],
) -> Option<()> {
    out.push('{');
    if !fields.body.is_empty() {
        start_member(out, "body");
        write_value(out, fields.body)?;
    }
    for (name, id) in [("traceid", fields.trace_id), ("spanid", fields.span_id)] {
        if is_set(id) {
            start_member(out, name);
            out.push('"');
            HEXLOWER.encode_append(id, out);
            out.push('"');
        }
    }

    if !fields.severity_text.is_empty() {
        start_member(out, "severity");
        go_json::push_text(out, fields.severity_text);
    }
    if fields.flags != 0 {
        start_member(out, "flags");
        write!(out, "{}", fields.flags).ok()?;
    }
    if !attributes.is_empty() {
        start_member(out, "attributes");
        write_object(out, attributes)?;
    }
    Some(())
}

/// Writes attributes sorted by key. The last value of a duplicate key wins.
fn write_object(out: &mut String, attributes: &mut [EncodedAttribute<'_>]) -> Option<()> {
    attributes.sort_by_key(|pair| pair.key);
    out.push('{');
    for duplicates in attributes.chunk_by(|one, next| one.key == next.key) {
        let pair = duplicates.last()?;
        write_separator(out);
        go_json::push_text(out, pair.key);
        out.push(':');
        write_value(out, pair.value)?;
    }
    out.push('}');
    Some(())
}

/// Writes an `AnyValue`. Request validation has already limited the recursion depth.
fn write_value(out: &mut String, value: &[u8]) -> Option<()> {
    match only_field(value)? {
        (1, Value::Bytes(text)) => go_json::push_text(out, str::from_utf8(text).ok()?),
        (2, Value::Varint(value)) => write!(out, "{}", value != 0).ok()?,
        (3, Value::Varint(value)) => write!(out, "{}", value as i64).ok()?,
        (4, Value::Fixed64(bits)) => {
            let number = serde_json::Number::from_f64(f64::from_bits(bits))?;
            out.push_str(&go_json::write(&serde_json::Value::Number(number)));
        }
        (5, Value::Bytes(list)) => {
            out.push('[');
            for element in list_elements(list) {
                write_separator(out);
                write_value(out, element)?;
            }
            out.push(']');
        }
        (6, Value::Bytes(list)) => {
            let mut attributes = list_elements(list)
                .map(read_attribute)
                .collect::<Option<Vec<_>>>()?;
            write_object(out, &mut attributes)?;
        }
        (7, Value::Bytes(bytes)) => go_json::push_text(out, &BASE64.encode(bytes)),
        _ => return None,
    }
    Some(())
}

/// The elements of an `ArrayValue` or a `KeyValueList`.
fn list_elements(list: &[u8]) -> impl Iterator<Item = &[u8]> {
    Fields::new(list)
        .filter(|field| field.number == 1)
        .filter_map(|field| field.value.bytes())
}
