//! Zero-copy views of attributes and their values.

mod text;

use std::borrow::Cow;

use crate::field::{self, Field, Fields, Value};
pub(crate) use text::write_value;

/// A key and its value.
#[derive(Clone, Debug)]
pub struct Attribute<'a> {
    /// The key.
    pub key: &'a str,
    /// The value.
    pub value: AttributeValue<'a>,
}

impl<'a> Attribute<'a> {
    /// Reads an encoded `KeyValue`.
    #[inline]
    pub fn new(message: &'a [u8]) -> Self {
        let (key, value) = split_key_value(message);
        Self {
            key: field::utf8(key),
            value: AttributeValue::new(value),
        }
    }
}

/// Returns the key and the encoded value of a `KeyValue`.
#[inline]
pub(crate) fn split_key_value(message: &[u8]) -> (&[u8], &[u8]) {
    // Almost every attribute is a short key followed by a short value.
    if let [0x0a, key_length @ ..=0x7f, rest @ ..] = message
        && let Some((key, rest)) = rest.split_at_checked(usize::from(*key_length))
        && let [0x12, value_length @ ..=0x7f, value @ ..] = rest
        && usize::from(*value_length) == value.len()
    {
        return (key, value);
    }
    scan_key_value(message)
}

fn scan_key_value(message: &[u8]) -> (&[u8], &[u8]) {
    (
        field::bytes(message, 1).unwrap_or_default(),
        field::bytes(message, 2).unwrap_or_default(),
    )
}

/// The value of an attribute or a log body.
#[derive(Clone, Debug)]
pub enum AttributeValue<'a> {
    /// No value, or a value of an unknown type.
    Empty,
    /// A string.
    Text(&'a str),
    /// A boolean.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A float.
    Double(f64),
    /// An array.
    Array(Values<'a>),
    /// A nested key-value list.
    Map(Attributes<'a>),
    /// Opaque bytes.
    Bytes(&'a [u8]),
}

impl<'a> AttributeValue<'a> {
    /// Reads an encoded `AnyValue`. If it has several values, the last one wins.
    #[inline]
    pub fn new(message: &'a [u8]) -> Self {
        match message {
            [0x0a, length @ ..=0x7f, text @ ..] if usize::from(*length) == text.len() => {
                Self::Text(field::utf8(text))
            }
            _ => Self::scan_fields(message),
        }
    }

    fn scan_fields(message: &'a [u8]) -> Self {
        Fields::new(message).fold(Self::Empty, |last, field| {
            match (field.number, field.value) {
                (1, Value::Bytes(bytes)) => Self::Text(field::utf8(bytes)),
                (2, Value::Varint(value)) => Self::Bool(value != 0),
                (3, Value::Varint(value)) => Self::Int(value as i64),
                (4, Value::Fixed64(bits)) => Self::Double(f64::from_bits(bits)),
                (5, Value::Bytes(list)) => Self::Array(Values(Fields::new(list))),
                (6, Value::Bytes(list)) => Self::Map(Attributes::new(list, 1)),
                (7, Value::Bytes(bytes)) => Self::Bytes(bytes),
                _ => last,
            }
        })
    }

    /// Returns the value if it is a string.
    pub fn as_str(&self) -> Option<&'a str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Whether the value is an array or a map.
    #[inline]
    pub fn has_elements(&self) -> bool {
        matches!(self, Self::Array(_) | Self::Map(_))
    }

    /// Formats the value as a string, borrowing if it already is one.
    #[inline]
    pub fn to_text(&self) -> Cow<'a, str> {
        match self {
            Self::Text(text) => Cow::Borrowed(text),
            Self::Int(number) => Cow::Owned(itoa::Buffer::new().format(*number).to_owned()),
            value => Cow::Owned(value.to_string()),
        }
    }
}

/// Iterates over the values of an array.
#[derive(Clone, Debug)]
pub struct Values<'a>(pub(crate) Fields<'a>);

impl<'a> Iterator for Values<'a> {
    type Item = AttributeValue<'a>;

    fn next(&mut self) -> Option<AttributeValue<'a>> {
        next_message(&mut self.0, 1).map(AttributeValue::new)
    }
}

/// Iterates over attributes in wire order.
#[derive(Clone, Debug)]
pub struct Attributes<'a> {
    pub(crate) fields: Fields<'a>,
    number: u32,
}

impl<'a> Attributes<'a> {
    /// The attributes in field `number` of `message`.
    pub(crate) fn new(message: &'a [u8], number: u32) -> Self {
        Self {
            fields: Fields::new(message),
            number,
        }
    }

    /// Returns the value of `key`. OTLP forbids duplicate keys; if there are any, the first one
    /// wins.
    pub fn get(mut self, key: &str) -> Option<AttributeValue<'a>> {
        loop {
            let (candidate, value) = split_key_value(next_message(&mut self.fields, self.number)?);
            if candidate == key.as_bytes() {
                return Some(AttributeValue::new(value));
            }
        }
    }
}

impl<'a> Iterator for Attributes<'a> {
    type Item = Attribute<'a>;

    #[inline]
    fn next(&mut self) -> Option<Attribute<'a>> {
        next_message(&mut self.fields, self.number).map(Attribute::new)
    }
}

/// Returns the next occurrence of field `number`.
#[inline]
fn next_message<'a>(fields: &mut Fields<'a>, number: u32) -> Option<&'a [u8]> {
    fields.find_map(|field| match field {
        Field {
            number: found,
            value: Value::Bytes(bytes),
            ..
        } if found == number => Some(bytes),
        _ => None,
    })
}

/// Appends an attribute with a string value as field `number`.
#[inline]
pub(crate) fn write_string_attribute(out: &mut Vec<u8>, number: u32, key: &str, value: &str) {
    field::write_nested(out, number, |attribute| {
        field::write_bytes(attribute, 1, key.as_bytes());
        field::write_nested(attribute, 2, |any| {
            field::write_bytes(any, 1, value.as_bytes())
        });
    });
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn short_layouts_equal_a_scan_of_the_fields(
            fields in prop::collection::vec((1..4u32, "[a-z]{0,3}|a{126,129}"), 0..4),
        ) {
            let mut message = Vec::new();
            for (number, text) in fields {
                field::write_bytes(&mut message, number, text.as_bytes());
            }

            prop_assert_eq!(split_key_value(&message), scan_key_value(&message));
            let expected = AttributeValue::scan_fields(&message).as_str();
            prop_assert_eq!(AttributeValue::new(&message).as_str(), expected);
        }
    }
}
