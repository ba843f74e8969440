//! Converts protobuf to JSON, with fields in number order.
//!
//! Duplicate fields are resolved as a decoder would: the last scalar wins, messages are merged, and
//! the last member of a oneof wins.

use std::fmt::Write;

use base64::Engine;

use super::scalar::BASE64;
use crate::field::{Fields, Value, utf8};
use crate::schema::{FieldDescriptor, FieldKind, FieldLabel, MessageName};
use crate::varint;

/// Converts `content`, a validated message of type `name`.
pub(super) fn message(name: MessageName, content: &[u8]) -> String {
    let mut out = String::with_capacity(content.len() * 2);
    object(&mut out, name, content);
    out
}

/// Appends a message. Validation has bounded the recursion depth.
fn object(out: &mut String, name: MessageName, content: &[u8]) {
    let mut fields: Vec<(&'static FieldDescriptor, Value<'_>)> = known(name, content);
    fields.sort_by_key(|(field, _)| field.number);
    out.push('{');
    let empty = out.len();
    for run in fields.chunk_by(|(one, _), (next, _)| one.number == next.number) {
        let before = out.len();
        if before > empty {
            out.push(',');
        }
        out.push('"');
        out.extend(run[0].0.camel().map(char::from));
        out.push_str("\":");
        if !value(out, run) {
            out.truncate(before);
        }
    }
    out.push('}');
}

/// Returns the known fields in wire order, without replaced oneof members.
fn known(name: MessageName, content: &[u8]) -> Vec<(&'static FieldDescriptor, Value<'_>)> {
    let mut fields: Vec<(&'static FieldDescriptor, Value<'_>)> = Vec::new();
    let mut member = 0;
    let mut replaced_until = 0;
    for found in Fields::new(content) {
        let Some(field) = name.field(found.number) else {
            continue;
        };
        if field.label == FieldLabel::Oneof && field.number != member {
            member = field.number;
            replaced_until = fields.len();
        }
        fields.push((field, found.value));
    }
    let mut index = 0;
    fields.retain(|(field, _)| {
        index += 1;
        field.label != FieldLabel::Oneof || index > replaced_until
    });
    fields
}

/// Appends a field from its occurrences in `run`. Returns false if it should be omitted.
fn value(out: &mut String, run: &[(&FieldDescriptor, Value<'_>)]) -> bool {
    let [(field, _), ..] = run else { return false };
    if field.label == FieldLabel::Repeated {
        return list(out, field, run.iter().map(|(_, value)| *value));
    }
    if let FieldKind::Message(name) = field.kind {
        match run {
            [(_, Value::Bytes(content))] => object(out, name, content),
            // Concatenating encoded messages merges them.
            _ => {
                let contents: Vec<&[u8]> = run.iter().map(|(_, value)| bytes(*value)).collect();
                object(out, name, &contents.concat());
            }
        }
        return true;
    }
    let last = run[run.len() - 1].1;
    scalar(out, field.kind, last);
    field.label != FieldLabel::Single || !is_default(field.kind, last)
}

/// Whether a value is the implicit default.
fn is_default(kind: FieldKind, value: Value<'_>) -> bool {
    match value {
        Value::Bytes(bytes) | Value::Group(bytes) => bytes.is_empty(),
        _ => number(kind, value) == 0,
    }
}

/// Truncates a wire number to the width of its type, as a decoder does.
fn number(kind: FieldKind, value: Value<'_>) -> u64 {
    let number = match value {
        Value::Varint(number) | Value::Fixed64(number) => number,
        Value::Fixed32(number) => u64::from(number),
        Value::Bytes(_) | Value::Group(_) => 0,
    };
    match kind {
        FieldKind::Int32 | FieldKind::Sint32 | FieldKind::Enum(_) | FieldKind::Uint32 => {
            u64::from(number as u32)
        }
        _ => number,
    }
}

/// Appends an array. Returns false if it is empty, which a packed field can be.
fn list<'a>(
    out: &mut String,
    field: &FieldDescriptor,
    values: impl Iterator<Item = Value<'a>>,
) -> bool {
    out.push('[');
    let empty = out.len();
    let mut element = |value: Value<'_>| {
        if out.len() > empty {
            out.push(',');
        }
        match (field.kind, value) {
            (FieldKind::Message(name), value) => object(out, name, bytes(value)),
            (kind, value) => scalar(out, kind, value),
        }
    };
    for value in values {
        match (field.kind.wire_type(), value) {
            (0, Value::Bytes(packed)) => {
                let mut at = 0;
                while let Some((number, end)) = varint::read(packed, at) {
                    element(Value::Varint(number));
                    at = end;
                }
            }
            (1, Value::Bytes(packed)) => {
                let numbers = packed
                    .chunks_exact(8)
                    .filter_map(|number| number.first_chunk());
                numbers.for_each(|number| element(Value::Fixed64(u64::from_le_bytes(*number))));
            }
            _ => element(value),
        }
    }
    let any = out.len() > empty;
    out.push(']');
    any
}

fn bytes(value: Value<'_>) -> &[u8] {
    value.bytes().unwrap_or_default()
}

/// Appends a scalar.
fn scalar(out: &mut String, kind: FieldKind, value: Value<'_>) {
    let number = number(kind, value);
    // Writing to a String cannot fail.
    let _ = match kind {
        FieldKind::Bool => write!(out, "{}", number != 0),
        FieldKind::Int32 | FieldKind::Enum(_) => write!(out, "{}", number as i32),
        FieldKind::Sint32 => {
            let number = number as u32;
            write!(out, "{}", (number >> 1) as i32 ^ -((number & 1) as i32))
        }
        FieldKind::Sint64 => write!(out, "\"{}\"", (number >> 1) as i64 ^ -((number & 1) as i64)),
        FieldKind::Uint32 | FieldKind::Fixed32 => write!(out, "{}", number as u32),
        FieldKind::Int64 | FieldKind::Sfixed64 => write!(out, "\"{}\"", number as i64),
        FieldKind::Uint64 | FieldKind::Fixed64 => write!(out, "\"{number}\""),
        FieldKind::Double => double(out, f64::from_bits(number)),
        FieldKind::Text => {
            text(out, utf8(bytes(value)));
            Ok(())
        }
        FieldKind::Id(_) => {
            out.push('"');
            bytes(value)
                .iter()
                .try_for_each(|byte| write!(out, "{byte:02x}"))
                .map(|()| out.push('"'))
        }
        FieldKind::Bytes | FieldKind::Message(_) => {
            out.push('"');
            BASE64.encode_string(bytes(value), out);
            out.push('"');
            Ok(())
        }
    };
}

fn double(out: &mut String, value: f64) -> std::fmt::Result {
    if value.is_finite() {
        return write!(out, "{value:?}");
    }
    out.push_str(match value {
        f64::INFINITY => "\"Infinity\"",
        f64::NEG_INFINITY => "\"-Infinity\"",
        _ => "\"NaN\"",
    });
    Ok(())
}

/// Appends a quoted string.
pub(super) fn text(out: &mut String, text: &str) {
    out.push('"');
    let mut rest = text;
    while let Some(at) = rest.find(|char| matches!(char, '"' | '\\' | '\0'..' ')) {
        out.push_str(&rest[..at]);
        // All matched characters are one byte long.
        match rest.as_bytes()[at] {
            b'"' => out.push_str("\\\""),
            b'\\' => out.push_str("\\\\"),
            b'\n' => out.push_str("\\n"),
            b'\r' => out.push_str("\\r"),
            b'\t' => out.push_str("\\t"),
            control => {
                const DIGITS: &[u8; 16] = b"0123456789abcdef";
                out.push_str("\\u00");
                out.push(char::from(DIGITS[usize::from(control >> 4)]));
                out.push(char::from(DIGITS[usize::from(control & 15)]));
            }
        }
        rest = &rest[at + 1..];
    }
    out.push_str(rest);
    out.push('"');
}
