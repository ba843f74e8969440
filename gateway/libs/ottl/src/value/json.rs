//! Parses JSON directly into values that borrow their strings from the input.

use std::{borrow::Cow, fmt};

use protos::{
    large_integers::{fits_double, quote_beyond_int64},
    lenient::replace_lone_surrogates,
};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::{MapBuilder, OrderedMap, Value};

impl<'v> Value<'v> {
    /// As in Go, lone surrogates are accepted, and integers become doubles unless `parse_ints` is
    /// set. Those that a double would round keep their digits.
    pub(crate) fn from_json(json: &'v str, parse_ints: bool) -> serde_json::Result<Self> {
        let repaired = match replace_lone_surrogates(json) {
            Cow::Borrowed(json) => quote_beyond_int64(json),
            Cow::Owned(json) => Cow::Owned(quote_beyond_int64(&json).into_owned()),
        };
        match repaired {
            Cow::Borrowed(json) => parse_document(json, parse_ints),
            Cow::Owned(json) => parse_document(&json, parse_ints).map(Value::into_owned),
        }
    }
}

fn parse_document(json: &str, parse_ints: bool) -> serde_json::Result<Value<'_>> {
    const TYPICAL_FIELDS: usize = 12;
    let visitor = ValueVisitor {
        parse_ints,
        map_capacity: TYPICAL_FIELDS,
    };

    let mut deserializer = serde_json::Deserializer::from_str(json);
    let value = visitor.deserialize(&mut deserializer)?;
    deserializer.end()?;
    Ok(value)
}

#[derive(Clone, Copy)]
struct ValueVisitor {
    parse_ints: bool,
    map_capacity: usize,
}

impl ValueVisitor {
    /// Nested objects can be numerous and tiny, so they reserve no memory.
    fn nested(self) -> Self {
        Self {
            map_capacity: 0,
            ..self
        }
    }
}

impl<'de> DeserializeSeed<'de> for ValueVisitor {
    type Value = Value<'de>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value<'de>, D::Error> {
        deserializer.deserialize_any(self)
    }
}

/// Serde borrows a `Cow` only as a field.
#[derive(serde::Deserialize)]
#[serde(transparent)]
struct ObjectKey<'k>(#[serde(borrow)] Cow<'k, str>);

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<Value<'de>, E> {
        Ok(Value::Nil)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value<'de>, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Value<'de>, E> {
        Ok(if self.parse_ints || !fits_double(number) {
            Value::Int(number)
        } else {
            Value::Double(number as f64)
        })
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Value<'de>, E> {
        match i64::try_from(number) {
            Ok(number) => self.visit_i64(number),
            Err(_) => Ok(number.to_string().into()),
        }
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Value<'de>, E> {
        Ok(Value::Double(number))
    }

    fn visit_borrowed_str<E: Error>(self, text: &'de str) -> Result<Value<'de>, E> {
        Ok(text.into())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Value<'de>, E> {
        Ok(text.to_owned().into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Value<'de>, A::Error> {
        let mut values = Vec::new();
        while let Some(value) = array.next_element_seed(self.nested())? {
            values.push(value);
        }
        Ok(Value::List(values))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Value<'de>, A::Error> {
        let mut map = MapBuilder::from(OrderedMap(Vec::with_capacity(self.map_capacity)));
        while let Some(ObjectKey(key)) = object.next_key()? {
            map.set(key, object.next_value_seed(self.nested())?);
        }
        Ok(map.into())
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};
    use serde_json::Value as Json;

    use super::{OrderedMap, Value, fits_double, quote_beyond_int64, replace_lone_surrogates};

    fn from_tree(json: Json, parse_ints: bool) -> Value<'static> {
        match json {
            Json::Null => Value::Nil,
            Json::Bool(value) => Value::Bool(value),
            Json::Number(number) => match number.as_i64() {
                Some(integer) if parse_ints || !fits_double(integer) => Value::Int(integer),
                _ => Value::Double(number.as_f64().unwrap_or_default()),
            },
            Json::String(text) => text.into(),
            Json::Array(values) => Value::List(
                values
                    .into_iter()
                    .map(|value| from_tree(value, parse_ints))
                    .collect(),
            ),
            Json::Object(entries) => {
                let entries = entries.into_iter();
                OrderedMap(
                    entries
                        .map(|(key, value)| (key.into(), from_tree(value, parse_ints)))
                        .collect(),
                )
                .into()
            }
        }
    }

    fn documents() -> impl Strategy<Value = String> {
        let scalars = r#"null|true|-?[0-9]{1,21}|-0|1\.5e3|"(a|é|\\n|\\ud83d){0,3}""#;
        scalars.prop_recursive(3, 16, 4, |inner| {
            let field = (r"[ab]|\\u0061", inner.clone())
                .prop_map(|(key, value)| format!(r#""{key}":{value}"#));
            prop_oneof![
                vec(inner, 0..4).prop_map(|values| format!("[{}]", values.join(","))),
                vec(field, 0..4).prop_map(|fields| format!("{{{}}}", fields.join(","))),
            ]
        })
    }

    proptest! {
        #[test]
        fn direct_parsing_equals_converting_a_tree(json in documents(), parse_ints: bool) {
            let actual = Value::from_json(&json, parse_ints);
            let expected = serde_json::from_str(&quote_beyond_int64(&replace_lone_surrogates(&json)))
                .map(|tree| from_tree(tree, parse_ints));
            prop_assert_eq!(format!("{actual:?}"), format!("{expected:?}"));
        }
    }
}
