//! A format-independent value tree. Datadog clients send the same messages as JSON, MessagePack or
//! protobuf.

use std::borrow::Cow;

use opentelemetry_proto::tonic::common::v1::{
    AnyValue, ArrayValue, KeyValue, KeyValueList, any_value::Value,
};

use crate::{
    Fields, field,
    json::{JsonParser, Problem},
    large_integers::exceeds_int64,
    msgpack::{MsgpackReader, ValueHeader},
    translate::{ElementCounter, FormatError, limit_nesting},
    varint,
};

type Result<T> = std::result::Result<T, FormatError>;

/// Maximum nesting depth.
const LEVELS: u32 = 50;

/// A value.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) enum ValueTree<'a> {
    #[default]
    Null,
    Bool(bool),
    /// An integer, wide enough for both unsigned 64-bit IDs and signed timestamps.
    Int(i128),
    Double(f64),
    Text(Cow<'a, str>),
    List(Vec<Self>),
    Map(Vec<(Self, Self)>),
}

impl<'a> ValueTree<'a> {
    /// Returns the value of a key, or null.
    pub(super) fn get(&self, wanted: &str) -> &Self {
        let mut found = self
            .members()
            .iter()
            .filter(|(key, _)| key.text() == wanted);
        found
            .next_back()
            .map_or(&ValueTree::Null, |(_, value)| value)
    }

    pub(super) fn members(&self) -> &[(Self, Self)] {
        match self {
            Self::Map(members) => members,
            _ => &[],
        }
    }

    pub(super) fn elements(&self) -> &[Self] {
        match self {
            Self::List(elements) => elements,
            _ => &[],
        }
    }

    /// Returns the string, or an empty one for other types.
    pub(super) fn text(&self) -> &str {
        match self {
            Self::Text(text) => text,
            _ => "",
        }
    }

    /// Formats a scalar as a string.
    pub(super) fn to_text(&self) -> Cow<'_, str> {
        match self {
            Self::Text(text) => Cow::Borrowed(text),
            Self::Bool(value) => value.to_string().into(),
            Self::Int(number) => number.to_string().into(),
            Self::Double(number) => number.to_string().into(),
            Self::Null | Self::List(_) | Self::Map(_) => Cow::Borrowed(""),
        }
    }

    /// Returns an unsigned integer. Some clients send IDs as signed.
    pub(super) fn uint(&self) -> u64 {
        match self {
            Self::Int(number) => *number as u64,
            Self::Double(number) => *number as u64,
            Self::Text(text) => text.parse().unwrap_or_default(),
            _ => 0,
        }
    }

    pub(super) fn int(&self) -> i64 {
        self.uint().cast_signed()
    }

    pub(super) fn double(&self) -> Option<f64> {
        match self {
            Self::Int(number) => Some(*number as f64),
            Self::Double(number) => Some(*number),
            Self::Text(text) => text.parse().ok(),
            _ => None,
        }
    }

    /// Converts to an attribute value. Returns `None` for null.
    pub(super) fn value(&self) -> Option<Value> {
        self.value_at_depth(0)
    }

    fn value_at_depth(&self, depth: u32) -> Option<Value> {
        let value = match self {
            Self::Null => return None,
            Self::Bool(value) => Value::BoolValue(*value),
            Self::Int(number) => match i64::try_from(*number) {
                Ok(number) => Value::IntValue(number),
                Err(_) => Value::StringValue(number.to_string()),
            },
            Self::Double(number) => Value::DoubleValue(*number),
            Self::Text(text) => Value::StringValue(text.clone().into_owned()),
            Self::List(elements) => {
                let values = elements.iter().map(|element| AnyValue {
                    value: element.value_at_depth(depth + 1),
                });
                Value::ArrayValue(ArrayValue {
                    values: values.collect(),
                })
            }
            Self::Map(members) => {
                let values = members.iter().map(|(key, value)| KeyValue {
                    key: key.to_text().into_owned(),
                    value: Some(AnyValue {
                        value: value.value_at_depth(depth + 1),
                    }),
                    ..KeyValue::default()
                });
                Value::KvlistValue(KeyValueList {
                    values: values.collect(),
                })
            }
        };
        Some(limit_nesting(value, depth))
    }

    /// Parses JSON.
    pub(super) fn json(text: &'a str, elements: &mut ElementCounter) -> Result<Self> {
        let mut parser = JsonParser::new(text.as_bytes())?;
        let read = read_json(&mut parser, elements, LEVELS)?;
        parser.end()?;
        Ok(read)
    }

    /// Parses MessagePack.
    pub(super) fn msgpack(body: &'a [u8], elements: ElementCounter) -> Result<Self> {
        let mut reader = MsgpackReader {
            rest: body,
            elements,
        };
        read_msgpack(&mut reader, LEVELS)
    }

    /// Parses a protobuf message.
    pub(super) fn protobuf(
        message: &'a [u8],
        schema: &Schema,
        elements: &mut ElementCounter,
    ) -> Result<Self> {
        let mut members: Vec<(Self, Self)> = Vec::new();
        let mut fields = Fields::new(message);
        for field in fields.by_ref() {
            let Some(&(_, name, kind)) = schema.iter().find(|(number, ..)| *number == field.number)
            else {
                continue;
            };

            elements.count()?;
            match kind {
                FieldKind::One(kind) => {
                    members.push((member_name(name), kind.read(field.value, elements)?))
                }
                FieldKind::List(kind) => {
                    let Self::List(list) =
                        repeated_member(&mut members, name, Self::List(Vec::new()))
                    else {
                        continue;
                    };
                    match (kind, field.value) {
                        (ScalarType::Int | ScalarType::Zigzag, field::Value::Bytes(packed)) => {
                            let mut at = 0;
                            while let Some((number, next)) = varint::read(packed, at) {
                                elements.count()?;
                                list.push(kind.read(field::Value::Varint(number), elements)?);
                                at = next;
                            }
                        }
                        (_, value) => list.push(kind.read(value, elements)?),
                    }
                }
                FieldKind::Map(kind) => {
                    let entry = [
                        (1, "key", FieldKind::One(ScalarType::Text)),
                        (2, "value", FieldKind::One(kind)),
                    ];
                    let Self::Map(map) = repeated_member(&mut members, name, Self::Map(Vec::new()))
                    else {
                        continue;
                    };
                    if let Some(entry_bytes) = field.value.bytes() {
                        let entry = Self::protobuf(entry_bytes, &entry, elements)?;
                        map.push((entry.get("key").clone(), entry.get("value").clone()));
                    }
                }
            }
        }

        fields.finish()?;
        Ok(Self::Map(members))
    }
}

fn member_name<'a>(name: &'static str) -> ValueTree<'a> {
    ValueTree::Text(Cow::Borrowed(name))
}

/// Returns the list or map that collects a repeated field.
fn repeated_member<'m, 'a>(
    members: &'m mut Vec<(ValueTree<'a>, ValueTree<'a>)>,
    name: &'static str,
    empty: ValueTree<'a>,
) -> &'m mut ValueTree<'a> {
    let index = members.iter().position(|(key, _)| key.text() == name);
    let index = index.unwrap_or_else(|| {
        members.push((member_name(name), empty));
        members.len() - 1
    });
    &mut members[index].1
}

/// The fields of a message: number, JSON name and type.
pub(super) type Schema = [(u32, &'static str, FieldKind)];

#[derive(Clone, Copy, Debug)]
pub(super) enum FieldKind {
    One(ScalarType),
    List(ScalarType),
    /// A map with string keys.
    Map(ScalarType),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum ScalarType {
    Text,
    /// An integer or boolean.
    Int,
    Zigzag,
    Fixed,
    /// A 128-bit trace ID.
    Id,
    Double,
    Message(&'static Schema),
}

impl ScalarType {
    fn read<'a>(
        self,
        value: field::Value<'a>,
        elements: &mut ElementCounter,
    ) -> Result<ValueTree<'a>> {
        use field::Value::{Bytes, Fixed64, Varint};
        Ok(match (self, value) {
            (Self::Text, Bytes(text)) => ValueTree::Text(String::from_utf8_lossy(text)),
            (Self::Int, Varint(number)) | (Self::Fixed, Fixed64(number)) => {
                ValueTree::Int(number.into())
            }
            (Self::Zigzag, Varint(number)) => {
                let half = (number >> 1).cast_signed();
                ValueTree::Int((half ^ -((number & 1).cast_signed())).into())
            }
            (Self::Id, Bytes(id)) => {
                let id = id.first_chunk().copied().map(i128::from_be_bytes);
                ValueTree::Int(id.unwrap_or_default())
            }
            (Self::Double, Fixed64(bits)) => ValueTree::Double(f64::from_bits(bits)),
            (Self::Message(schema), Bytes(message)) => {
                ValueTree::protobuf(message, schema, elements)?
            }
            _ => ValueTree::Null,
        })
    }
}

fn descend_level(levels: u32) -> Result<u32> {
    let too_deep = || FormatError::new(format!("more than {LEVELS} levels of nesting"));
    levels.checked_sub(1).ok_or_else(too_deep)
}

fn read_json<'a>(
    parser: &mut JsonParser<'a>,
    elements: &mut ElementCounter,
    levels: u32,
) -> Result<ValueTree<'a>> {
    elements.count()?;
    if parser.null()? {
        return Ok(ValueTree::Null);
    }
    if let Some(value) = parser.bool()? {
        return Ok(ValueTree::Bool(value));
    }

    match parser.peek() {
        Some(b'"') => Ok(ValueTree::Text(parser.string()?)),
        Some(b'[') => {
            let levels = descend_level(levels)?;
            parser.open(b'[', "an array")?;
            let mut list = Vec::new();
            while parser.element(list.is_empty())? {
                list.push(read_json(parser, elements, levels)?);
            }
            Ok(ValueTree::List(list))
        }
        Some(b'{') => {
            let levels = descend_level(levels)?;
            parser.open(b'{', "an object")?;
            let mut members = Vec::new();
            while let Some(key) = parser.key(members.is_empty())? {
                members.push((ValueTree::Text(key), read_json(parser, elements, levels)?));
            }
            Ok(ValueTree::Map(members))
        }
        _ => {
            let invalid = parser.error(Problem::Type("a number"));
            let text = parser.number()?;
            let number = text.parse().map(ValueTree::Int).ok();
            let number =
                number.or_else(|| exceeds_int64(text).then(|| ValueTree::Text(text.into())));
            let number = number.or_else(|| text.parse().map(ValueTree::Double).ok());
            number.ok_or_else(|| invalid.into())
        }
    }
}

fn read_msgpack<'a>(reader: &mut MsgpackReader<'a>, levels: u32) -> Result<ValueTree<'a>> {
    Ok(match reader.head()? {
        ValueHeader::Nil => ValueTree::Null,
        ValueHeader::Bool(value) => ValueTree::Bool(value),
        ValueHeader::Int(number) => ValueTree::Int(number.into()),
        ValueHeader::Uint(number) => ValueTree::Int(number.into()),
        ValueHeader::Double(number) => ValueTree::Double(number),
        ValueHeader::Bytes(length) => {
            ValueTree::Text(String::from_utf8_lossy(reader.take(length)?))
        }
        ValueHeader::Extension(_, length) => {
            reader.take(length)?;
            ValueTree::Null
        }
        ValueHeader::List(length) => {
            let levels = descend_level(levels)?;
            let mut list = Vec::new();
            for _ in 0..length {
                list.push(read_msgpack(reader, levels)?);
            }
            ValueTree::List(list)
        }
        ValueHeader::Map(length) => {
            let levels = descend_level(levels)?;
            let mut members = Vec::new();
            for _ in 0..length {
                let key = read_msgpack(reader, levels)?;
                members.push((key, read_msgpack(reader, levels)?));
            }
            ValueTree::Map(members)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_beyond_int64_become_strings() {
        for number in ["18446744073709551615".to_owned(), "7".repeat(40)] {
            let mut elements = ElementCounter::new(&crate::Budget::default());
            let tree = ValueTree::json(&number, &mut elements).unwrap();
            assert_eq!(tree.value(), Some(Value::StringValue(number.clone())));
        }
    }
}
