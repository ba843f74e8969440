//! Converts values to and from encoded `AnyValue` messages, and to strings.

use std::{borrow::Cow, ops::Range};

use protos::{AttributeValue, write};

use super::{OrderedMap, Value};
use crate::EvalError;

impl<'v> Value<'v> {
    /// Decodes an `AnyValue`.
    pub(crate) fn decode(bytes: &'v [u8]) -> Self {
        Self::from(AttributeValue::new(bytes))
    }

    /// Appends the value as an `AnyValue`.
    ///
    /// # Errors
    /// Fails if `AnyValue` cannot represent the type.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) -> Result<(), EvalError> {
        match self {
            Self::Nil => {}
            Self::Text(text) => write::bytes(out, 1, text.as_bytes()),
            Self::Bool(value) => write::varint(out, 2, u64::from(*value)),
            Self::Int(number) => write::varint(out, 3, *number as u64),
            Self::Double(number) => write::fixed64(out, 4, number.to_bits()),
            Self::Bytes(bytes) => write::bytes(out, 7, bytes),
            Self::List(values) => write::nested(out, 5, |out| {
                values
                    .iter()
                    .try_for_each(|value| write::nested(out, 1, |out| value.encode(out)))
            })?,
            Self::Map(map) => write::nested(out, 6, |out| map.encode(out))?,
            Self::Time(_) | Self::Duration(_) | Self::Id(_) | Self::Messages(..) => {
                let kind = self.type_name();
                return Err(EvalError::new(format!(
                    "a value of type {kind} cannot be stored; convert it first"
                )));
            }
        }
        Ok(())
    }

    /// Encodes the value as an `AnyValue`.
    pub(crate) fn encoded(&self) -> Result<Vec<u8>, EvalError> {
        let mut out = Vec::new();
        self.encode(&mut out)?;
        Ok(out)
    }

    /// Formats the value as the Collector formats attributes: lists and maps as JSON, bytes as
    /// base64, and nil as an empty string.
    pub(crate) fn stringify(&self) -> Result<Cow<'_, str>, EvalError> {
        Ok(match self {
            Self::Text(text) => Cow::Borrowed(text),
            Self::Int(number) => number.to_string().into(),
            value => AttributeValue::new(&value.encoded()?).to_string().into(),
        })
    }
}

impl OrderedMap<'_> {
    /// Appends the entries as a `KeyValueList`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) -> Result<(), EvalError> {
        self.0.iter().try_for_each(|(key, value)| {
            write::nested(out, 1, |out| {
                write::bytes(out, 1, key.as_bytes());
                write::nested(out, 2, |out| value.encode(out))
            })
        })
    }
}

/// Map entries in reusable buffers. They do not borrow from the record that they are merged into.
#[derive(Debug, Default)]
pub(crate) struct EncodedEntries {
    /// Each entry as a `KeyValue` field with a one-byte tag.
    pub(crate) fields: Vec<u8>,
    pub(crate) locations: Vec<EntryLocation>,
    value_buffer: Vec<u8>,
}

#[derive(Debug)]
pub(crate) struct EntryLocation {
    pub(crate) field: Range<usize>,
    pub(crate) key_length: usize,
    pub(crate) value_length: usize,
    /// An error matters only if the merge does not skip the entry.
    pub(crate) error: Option<EvalError>,
}

impl EncodedEntries {
    pub(crate) fn clear(&mut self) {
        self.fields.clear();
        self.locations.clear();
    }

    #[inline(always)]
    pub(crate) fn push(&mut self, key: &str, value: &Value<'_>) {
        let start = self.fields.len();
        let mut error = None;
        let value_length = if let Value::Text(text) = value {
            let length = 1 + write::number_len(text.len() as u64) + text.len();
            write_key(&mut self.fields, 1, key, length);
            write::bytes(&mut self.fields, 1, text.as_bytes());
            length
        } else {
            self.value_buffer.clear();
            error = value.encode(&mut self.value_buffer).err();
            write_attribute(&mut self.fields, 1, key, &self.value_buffer);
            self.value_buffer.len()
        };

        self.locations.push(EntryLocation {
            field: start..self.fields.len(),
            key_length: key.len(),
            value_length,
            error,
        });
    }
}

impl<'v> From<AttributeValue<'v>> for Value<'v> {
    #[inline]
    fn from(value: AttributeValue<'v>) -> Self {
        match value {
            AttributeValue::Empty => Self::Nil,
            AttributeValue::Text(text) => Self::Text(text.into()),
            AttributeValue::Bool(value) => Self::Bool(value),
            AttributeValue::Int(number) => Self::Int(number),
            AttributeValue::Double(number) => Self::Double(number),
            AttributeValue::Bytes(bytes) => Self::Bytes(bytes.into()),
            AttributeValue::Array(values) => Self::List(values.map(Self::from).collect()),
            AttributeValue::Map(attributes) => Self::Map(OrderedMap(
                attributes
                    .map(|attribute| (attribute.key.into(), attribute.value.into()))
                    .collect(),
            )),
        }
    }
}

/// The tags of the key and value fields of a `KeyValue`.
pub(crate) const KEY: u8 = 0x0a;
pub(crate) const VALUE: u8 = 0x12;

/// Appends a `KeyValue` as field `number`.
pub(crate) fn write_attribute(out: &mut Vec<u8>, number: u32, key: &str, value: &[u8]) {
    write_key(out, number, key, value.len());
    out.extend_from_slice(value);
}

/// Appends a `KeyValue` up to, but not including, the bytes of its value.
#[inline(always)]
pub(crate) fn write_key(out: &mut Vec<u8>, number: u32, key: &str, value: usize) {
    // The key and the value each have a tag and a length.
    let length = key.len() + value + 4;
    if number >= 16 || length >= 0x80 {
        return write_long_key(out, number, key, value);
    }

    out.extend_from_slice(&[(number as u8) << 3 | 2, length as u8, KEY, key.len() as u8]);
    out.extend_from_slice(key.as_bytes());
    out.extend_from_slice(&[VALUE, value as u8]);
}

fn write_long_key(out: &mut Vec<u8>, number: u32, key: &str, value: usize) {
    let field = |length: usize| 1 + write::number_len(length as u64) + length;
    let length = field(key.len()) + field(value);
    write::number(out, u64::from(number) << 3 | 2);
    write::number(out, length as u64);
    write::bytes(out, 1, key.as_bytes());
    write::number(out, VALUE.into());
    write::number(out, value as u64);
}
