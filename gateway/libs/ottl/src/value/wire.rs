//! Converts values to and from encoded `AnyValue` messages, and to strings.

use std::borrow::Cow;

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
            Self::List(values) => {
                let mut list = Vec::new();
                for value in values {
                    write::bytes(&mut list, 1, &value.encoded()?);
                }
                write::bytes(out, 5, &list);
            }
            Self::Map(OrderedMap(entries)) => {
                let mut list = Vec::new();
                for (key, value) in entries {
                    write_attribute(&mut list, 1, key, &value.encoded()?);
                }
                write::bytes(out, 6, &list);
            }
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
    pub(crate) fn shown(&self) -> Result<Cow<'_, str>, EvalError> {
        Ok(match self {
            Self::Text(text) => Cow::Borrowed(text),
            Self::Int(number) => number.to_string().into(),
            value => AttributeValue::new(&value.encoded()?).to_string().into(),
        })
    }
}

impl<'v> From<AttributeValue<'v>> for Value<'v> {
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
pub(crate) fn write_key(out: &mut Vec<u8>, number: u32, key: &str, value: usize) {
    let field = |length: usize| 1 + write::number_len(length as u64) + length;
    // The inner field numbers are below 16, so each tag takes one byte.
    let length = field(key.len()) + field(value);
    out.reserve(length + 8);
    if number < 16 && length < 0x80 {
        out.extend_from_slice(&[(number as u8) << 3 | 2, length as u8, KEY, key.len() as u8]);
        out.extend_from_slice(key.as_bytes());
        out.extend_from_slice(&[VALUE, value as u8]);
        return;
    }
    write::number(out, u64::from(number) << 3 | 2);
    write::number(out, length as u64);
    write::bytes(out, 1, key.as_bytes());
    write::number(out, VALUE.into());
    write::number(out, value as u64);
}
