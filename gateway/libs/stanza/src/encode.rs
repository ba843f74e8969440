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

/// The first records of a run predict its size, so that its buffer is not copied each time it doubles.
const SAMPLED_RECORDS: usize = 16;
const RESERVED_BYTES_MAX: usize = 2 << 20;

/// Encodes entries as an `ExportLogsServiceRequest`, grouped by resource and scope. Entries without a
/// scope name get `default_scope`.
#[must_use]
pub fn encode(entries: Vec<LogEntry>, default_scope: &InstrumentationScope) -> Vec<u8> {
    let mut request = RequestBuilder::default();
    let mut attributes = AttributeEncoder::default();

    let is_same_group = |left: &LogEntry, right: &LogEntry| {
        left.resource.is_clone_of(&right.resource) && left.scope_name == right.scope_name
    };
    for run in entries.chunk_by(is_same_group) {
        let scope_logs = request.scope_logs(&run[0], default_scope);
        let start = scope_logs.len();

        for (index, entry) in run.iter().enumerate() {
            if index == SAMPLED_RECORDS {
                let average = (scope_logs.len() - start) / SAMPLED_RECORDS;
                let estimate = (average + average / 8) * (run.len() - index);
                scope_logs.reserve(estimate.min(RESERVED_BYTES_MAX));
            }
            write::nested(scope_logs, CHILDREN, |out| {
                write_record(out, entry, &mut attributes)
            });
        }
    }

    drop(entries);
    request.finish()
}

/// Encodes one entry as a `LogRecord`.
pub(crate) fn encode_record(entry: &LogEntry) -> Vec<u8> {
    let mut record = Vec::new();
    write_record(&mut record, entry, &mut AttributeEncoder::default());
    record
}

#[derive(Default)]
struct RequestBuilder {
    groups: Vec<ResourceGroup>,
    /// Indexes in `groups`, by encoded resource.
    group_indexes: HashMap<Vec<u8>, usize>,
    resource_buffer: Vec<u8>,
}

#[derive(Default)]
struct ResourceGroup {
    resource: Vec<u8>,
    /// Encoded `ScopeLogs` messages.
    scopes: Vec<Vec<u8>>,
    /// Indexes in `scopes`, by scope name.
    scope_indexes: HashMap<String, usize>,
}

impl RequestBuilder {
    /// Returns the encoded `ScopeLogs` that an entry belongs in.
    fn scope_logs(
        &mut self,
        entry: &LogEntry,
        default_scope: &InstrumentationScope,
    ) -> &mut Vec<u8> {
        let group = self.resource_group(&entry.resource);
        let index = *group
            .scope_indexes
            .entry(entry.scope_name.clone())
            .or_insert(group.scopes.len());

        if index == group.scopes.len() {
            let mut scope_logs = Vec::new();
            write::nested(&mut scope_logs, IDENTITY, |out| {
                match entry.scope_name.as_str() {
                    "" => out.extend(default_scope.encode_to_vec()),
                    name => write::bytes(out, 1, name.as_bytes()),
                }
            });
            group.scopes.push(scope_logs);
        }
        &mut group.scopes[index]
    }

    fn resource_group(&mut self, attributes: &Value) -> &mut ResourceGroup {
        let resource = &mut self.resource_buffer;
        resource.clear();
        write_key_values(resource, 1, attributes);

        let index = self
            .group_indexes
            .get(resource.as_slice())
            .copied()
            .unwrap_or(self.groups.len());
        if index == self.groups.len() {
            self.group_indexes.insert(resource.clone(), index);
            self.groups.push(ResourceGroup {
                resource: resource.clone(),
                ..ResourceGroup::default()
            });
        }
        &mut self.groups[index]
    }

    fn finish(self) -> Vec<u8> {
        /// The tag of `resource_logs`.
        const TAG: u8 = 0x0a;
        let lengths = self.groups.iter().map(ResourceGroup::encoded_len);
        let mut request = Vec::with_capacity(lengths.map(field_len).sum());

        for group in self.groups {
            request.push(TAG);
            write::number(&mut request, group.encoded_len() as u64);
            write::bytes(&mut request, IDENTITY, &group.resource);
            for scope_logs in group.scopes {
                write::bytes(&mut request, CHILDREN, &scope_logs);
            }
        }
        request
    }
}

impl ResourceGroup {
    fn encoded_len(&self) -> usize {
        let messages = self.scopes.iter().chain([&self.resource]);
        messages.map(|message| field_len(message.len())).sum()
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
        if !attributes.is_shared() {
            return write_key_values(out, number, attributes);
        }

        if !attributes.is_clone_of(&self.previous) {
            self.previous.clone_from(attributes);
            self.encoded.clear();
            write_key_values(&mut self.encoded, number, attributes);
        }
        out.extend_from_slice(&self.encoded);
    }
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

    write::nested(out, 5, |out| match &entry.body {
        Value::String(text) if entry.is_raw => write::bytes(out, 7, &raw_bytes(text)),
        body => write_any_value(out, body),
    });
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
        write::nested(out, number, |out| {
            if !key.is_empty() {
                write::bytes(out, 1, key.as_bytes());
            }
            write::nested(out, 2, |out| write_any_value(out, value));
        });
    }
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
