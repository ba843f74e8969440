//! Encodes entries as an OTLP request, without intermediate messages.

use std::collections::HashMap;

use protos::{
    otlp::{Message, common::v1::InstrumentationScope},
    write,
};

use crate::{LogEntry, SharedMap, Value};

/// Field number of the resource or scope within its entry.
const IDENTITY: u32 = 1;
/// Field number of a resource's scopes and of a scope's records.
const CHILDREN: u32 = 2;

/// Records are collected in chunks, because a single buffer would be copied each time it doubles.
const CHUNK_BYTES: usize = 32 << 10;
/// A chunk with less free space than this is full.
const CHUNK_SPARE_BYTES: usize = 2 << 10;

/// Encodes entries as an `ExportLogsServiceRequest`, grouped by resource and scope. Entries without a
/// scope name get `default_scope`.
#[must_use]
pub fn encode(entries: Vec<LogEntry>, default_scope: &InstrumentationScope) -> Vec<u8> {
    let mut encoder = LogsEncoder::default();
    for entry in entries {
        encoder.push(&entry);
    }
    encoder.finish(default_scope)
}

/// Encodes one entry as a `LogRecord`.
pub(crate) fn encode_record(entry: &LogEntry) -> Vec<u8> {
    let mut record = Vec::new();
    write_record(&mut record, entry, &mut AttributeEncoder::default());
    record
}

/// Builds the same request as [`encode`] one entry at a time, so that entries can be freed early.
#[derive(Default)]
pub struct LogsEncoder {
    groups: Vec<ResourceGroup>,
    /// Indexes in `groups`, by encoded resource.
    group_indexes: HashMap<Vec<u8>, usize>,
    resource_buffer: Vec<u8>,
    /// The previous entry's resource, and its index in `groups`.
    previous: Option<(SharedMap, usize)>,
    attributes: AttributeEncoder,
    records: usize,
    bytes: usize,
}

#[derive(Default)]
struct ResourceGroup {
    resource: Vec<u8>,
    scopes: Vec<ScopeGroup>,
    /// Indexes in `scopes`, by scope name.
    scope_indexes: HashMap<String, usize>,
}

#[derive(Default)]
struct ScopeGroup {
    name: String,
    full_chunks: Vec<Vec<u8>>,
    chunk: Vec<u8>,
}

impl LogsEncoder {
    /// Adds an entry to the request.
    pub fn push(&mut self, entry: &LogEntry) {
        let index = match &self.previous {
            Some((resource, index)) if resource.is_clone_of(&entry.resource) => *index,
            _ => self.select_resource(&entry.resource),
        };
        let scope = self.groups[index].select_scope(&entry.scope_name);
        if scope.chunk.len() + CHUNK_SPARE_BYTES > CHUNK_BYTES {
            let full = std::mem::replace(&mut scope.chunk, Vec::with_capacity(CHUNK_BYTES));
            scope.full_chunks.push(full);
        }

        let start = scope.chunk.len();
        write::nested(&mut scope.chunk, CHILDREN, |out| {
            write_record(out, entry, &mut self.attributes)
        });
        self.bytes += scope.chunk.len() - start;
        self.records += 1;
    }

    /// The number of entries so far.
    #[must_use]
    pub fn records(&self) -> usize {
        self.records
    }

    /// The approximate size of the request so far.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the index of a resource in `groups`, and adds it if it is new.
    fn select_resource(&mut self, attributes: &SharedMap) -> usize {
        let resource = &mut self.resource_buffer;
        resource.clear();
        write_key_values(resource, 1, attributes);

        let index = self
            .group_indexes
            .get(resource.as_slice())
            .copied()
            .unwrap_or(self.groups.len());
        if index == self.groups.len() {
            self.bytes += resource.len();
            self.group_indexes.insert(resource.clone(), index);
            self.groups.push(ResourceGroup {
                resource: resource.clone(),
                ..ResourceGroup::default()
            });
        }
        self.previous = Some((attributes.clone(), index));
        index
    }

    /// Returns the request. Entries without a scope name get `default_scope`.
    #[must_use]
    pub fn finish(self, default_scope: &InstrumentationScope) -> Vec<u8> {
        /// The tags of `resource_logs` and `scope_logs`.
        const RESOURCE_TAG: u8 = 0x0a;
        const SCOPE_TAG: u8 = 0x12;

        let default_scope = default_scope.encode_to_vec();
        let lengths = self
            .groups
            .iter()
            .map(|group| group.encoded_len(&default_scope));
        let mut request = Vec::with_capacity(lengths.map(field_len).sum());

        for group in self.groups {
            request.push(RESOURCE_TAG);
            write::number(&mut request, group.encoded_len(&default_scope) as u64);
            write::bytes(&mut request, IDENTITY, &group.resource);

            for scope in group.scopes {
                request.push(SCOPE_TAG);
                write::number(&mut request, scope.encoded_len(&default_scope) as u64);
                write::nested(&mut request, IDENTITY, |out| match scope.name.as_str() {
                    "" => out.extend_from_slice(&default_scope),
                    name => write::bytes(out, 1, name.as_bytes()),
                });
                for chunk in scope.full_chunks.into_iter().chain([scope.chunk]) {
                    request.extend_from_slice(&chunk);
                }
            }
        }
        request
    }
}

impl ResourceGroup {
    fn select_scope(&mut self, name: &str) -> &mut ScopeGroup {
        // Most resources have one scope, which needs no hashing.
        if self.scopes.first().is_some_and(|scope| scope.name == name) {
            return &mut self.scopes[0];
        }

        let index = *self
            .scope_indexes
            .entry(name.to_owned())
            .or_insert(self.scopes.len());
        if index == self.scopes.len() {
            self.scopes.push(ScopeGroup {
                name: name.to_owned(),
                ..ScopeGroup::default()
            });
        }
        &mut self.scopes[index]
    }

    fn encoded_len(&self, default_scope: &[u8]) -> usize {
        let scopes = self
            .scopes
            .iter()
            .map(|scope| scope.encoded_len(default_scope));
        scopes.chain([self.resource.len()]).map(field_len).sum()
    }
}

impl ScopeGroup {
    fn encoded_len(&self, default_scope: &[u8]) -> usize {
        let identity = match self.name.len() {
            0 => default_scope.len(),
            length => field_len(length),
        };
        let full_chunks: usize = self.full_chunks.iter().map(Vec::len).sum();
        field_len(identity) + full_chunks + self.chunk.len()
    }
}

fn field_len(content_len: usize) -> usize {
    1 + write::number_len(content_len as u64) + content_len
}

/// Encodes record attributes once for consecutive entries that share them.
#[derive(Default)]
struct AttributeEncoder {
    previous: SharedMap,
    encoded: Vec<u8>,
}

impl AttributeEncoder {
    fn write(&mut self, out: &mut Vec<u8>, number: u32, attributes: &SharedMap) {
        self.write_base(out, number, attributes);
        for (key, value) in attributes.added_fields() {
            write_key_value(out, number, key, value);
        }
    }

    fn write_base(&mut self, out: &mut Vec<u8>, number: u32, attributes: &SharedMap) {
        let base = attributes.base();
        if !attributes.is_shared() {
            return write_key_values(out, number, base);
        }

        if !std::ptr::eq(base, self.previous.base()) {
            self.previous = attributes.clone_base();
            self.encoded.clear();
            write_key_values(&mut self.encoded, number, base);
        }
        out.extend_from_slice(&self.encoded);
    }
}

/// Appends a body whose `AnyValue` has `content` in field `number`. Its length is known, so unlike
/// with [`write::nested`], a long line is not moved afterwards.
fn write_body(out: &mut Vec<u8>, number: u32, content: &[u8]) {
    const BODY_TAG: u8 = 0x2a;

    out.push(BODY_TAG);
    write::number(out, field_len(content.len()) as u64);
    write::bytes(out, number, content);
}

/// Appends the fields of a `LogRecord`, except those with default values.
fn write_record(out: &mut Vec<u8>, entry: &LogEntry, attributes: &mut AttributeEncoder) {
    write_time(out, 1, entry.timestamp.unwrap_or_default());
    if entry.severity.0 != 0 {
        write::varint(out, 2, entry.severity.0.into());
    }
    if !entry.severity_text.is_empty() {
        write::bytes(out, 3, entry.severity_text.as_bytes());
    } else if entry.severity.0 != 0 {
        write::bytes(out, 3, entry.severity.name().to_uppercase().as_bytes());
    }

    match &entry.body {
        Value::String(text) if entry.is_raw => write_body(out, 7, &raw_bytes(text)),
        Value::String(text) => write_body(out, 1, text.as_bytes()),
        body => write::nested(out, 5, |out| write_any_value(out, body)),
    }
    attributes.write(out, 6, &entry.attributes);

    if let Some(flags @ 1..) = entry.trace_flags.first().copied() {
        write::fixed32(out, 8, flags.into());
    }
    write_id::<16>(out, 9, &entry.trace_id);
    write_id::<8>(out, 10, &entry.span_id);
    write_time(out, 11, entry.observed);
}

fn write_time(out: &mut Vec<u8>, number: u32, nanoseconds: i64) {
    if nanoseconds > 0 {
        write::fixed64(out, number, nanoseconds.cast_unsigned());
    }
}

/// Pads or truncates the ID, because backends reject IDs of the wrong length.
fn write_id<const LENGTH: usize>(out: &mut Vec<u8>, number: u32, id: &[u8]) {
    let id = &id[..id.len().min(LENGTH)];
    if id.iter().any(|byte| *byte != 0) {
        let mut padded = [0; LENGTH];
        padded[..id.len()].copy_from_slice(id);
        write::bytes(out, number, &padded);
    }
}

/// Recovers the bytes of a raw body; see [`LogEntry::is_raw`].
fn raw_bytes(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for character in text.chars() {
        match u32::from(character) {
            code @ 0xf780..=0xf7ff => bytes.push((code & 0xff) as u8),
            _ => bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes
}

/// Appends each field of an object as a `KeyValue`.
fn write_key_values(out: &mut Vec<u8>, number: u32, object: &Value) {
    for (key, value) in object.as_object().into_iter().flatten() {
        write_key_value(out, number, key, value);
    }
}

fn write_key_value(out: &mut Vec<u8>, number: u32, key: &str, value: &Value) {
    write::nested(out, number, |out| {
        if !key.is_empty() {
            write::bytes(out, 1, key.as_bytes());
        }
        write::nested(out, 2, |out| write_any_value(out, value));
    });
}

fn write_any_value(out: &mut Vec<u8>, value: &Value) {
    match value {
        Value::Null => {}
        Value::String(text) => write::bytes(out, 1, text.as_bytes()),
        Value::Bool(value) => write::varint(out, 2, u64::from(*value)),
        Value::Number(number) => match number.as_i64() {
            Some(integer) => write::varint(out, 3, integer.cast_unsigned()),
            None => write::fixed64(out, 4, number.as_f64().unwrap_or_default().to_bits()),
        },
        Value::Array(elements) => write::nested(out, 5, |out| {
            for element in elements {
                write::nested(out, 1, |out| write_any_value(out, element));
            }
        }),
        Value::Object(_) => write::nested(out, 6, |out| write_key_values(out, 1, value)),
    }
}

#[cfg(test)]
mod tests;
