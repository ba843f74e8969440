//! Parses JSON as Go does, which accepts escapes of lone surrogates. Integers beyond `i64` become
//! strings.

use std::fmt;

use protos::{large_integers::quote_beyond_int64, lenient::replace_lone_surrogates};
use serde::de::{Deserialize, DeserializeOwned, Deserializer, MapAccess, Visitor};

use crate::Value;

const TREE_BYTES_MAX: usize = 64 << 20;

pub(crate) fn parse_json(text: &str) -> serde_json::Result<Value> {
    deserialize(text)
}

/// Returns the fields of an object, including duplicates, or `None` for any other valid JSON.
pub(crate) fn parse_object_fields(text: &str) -> serde_json::Result<Option<Vec<(String, Value)>>> {
    if text.trim_ascii_start().starts_with('{') {
        deserialize(text).map(|ObjectFields(fields)| Some(fields))
    } else {
        parse_json(text).map(|_| None)
    }
}

fn deserialize<T: DeserializeOwned>(text: &str) -> serde_json::Result<T> {
    if protos::json_tree_size(text.as_bytes()) > TREE_BYTES_MAX {
        let message = format!("parsing it needs more than {TREE_BYTES_MAX} bytes of memory");
        return Err(serde_json::Error::io(std::io::Error::other(message)));
    }
    serde_json::from_str(&quote_beyond_int64(&replace_lone_surrogates(text)))
}

/// An object without a hash index, for fields that are about to be merged into another map.
struct ObjectFields(Vec<(String, Value)>);

impl<'de> Deserialize<'de> for ObjectFields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        const TYPICAL_FIELDS: usize = 10;
        deserializer.deserialize_map(Self(Vec::with_capacity(TYPICAL_FIELDS)))
    }
}

impl<'de> Visitor<'de> for ObjectFields {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(field) = map.next_entry()? {
            self.0.push(field);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{EntryField, LogEntry};

    proptest! {
        #[test]
        fn merging_fields_equals_setting_an_object(
            text in r#" ?\{("[a-c]":([0-9]|"\\ud83d"|\{"[ab]":null\}),){0,4}("a":1){0,1}\}"#,
            target in "(body|attributes|resource)([.]b)?",
        ) {
            let target = EntryField::new(&target, true).unwrap();
            let mut actual = LogEntry::new("line", 0, (0, 0));
            actual.set_attribute("b", true);
            let mut expected = actual.clone();

            let merged = parse_object_fields(&text)
                .map(|fields| target.merge(&mut actual, fields.unwrap()));
            let set = parse_json(&text).map(|object| target.set(&mut expected, object));

            // The debug format includes the order of keys.
            prop_assert_eq!(format!("{merged:?} {actual:?}"), format!("{set:?} {expected:?}"));
        }
    }
}
