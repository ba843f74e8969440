//! Builds the label set of a series from borrowed attributes.

use std::{
    hash::{BuildHasher, RandomState},
    sync::LazyLock,
};

use gocompat::glob::matches_wildcards;
use protos::{
    Attribute, AttributeValue,
    otlp::common::v1::{AnyValue, ArrayValue, KeyValue, KeyValueList, any_value::Value},
};

use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::{dimension::Dimension, series::SeriesKey};

/// A random seed, so that clients cannot construct hash collisions.
static SEED: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(()));

/// The label that distinguishes instances writing to the same backend.
pub const INSTANCE: &str = protos::INSTANCE_ATTRIBUTE;

/// Labels with unique names. The first value for a name wins.
#[derive(Clone, Debug, Default)]
pub(crate) struct UniqueLabels<'a>(Vec<(&'a str, AttributeValue<'a>)>);

impl<'a> UniqueLabels<'a> {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn truncate(&mut self, length: usize) {
        self.0.truncate(length);
    }

    pub(crate) fn add(&mut self, name: &'a str, value: AttributeValue<'a>) {
        if self.0.iter().all(|(known, _)| *known != name) {
            self.0.push((name, value));
        }
    }

    /// Attribute order varies between clients and must not create separate series.
    pub(crate) fn add_sorted<'s>(&mut self, attributes: impl Iterator<Item = &'s Attribute<'a>>)
    where
        'a: 's,
    {
        let mut added: Vec<_> = attributes.map(|it| (it.key, Some(&it.value))).collect();
        added.sort_by_key(|(name, _)| *name);
        added.dedup_by_key(|(name, _)| *name);
        for (existing, _) in &self.0 {
            if let Ok(index) = added.binary_search_by_key(existing, |(name, _)| *name) {
                added[index].1 = None;
            }
        }
        let added = added.into_iter();
        self.0
            .extend(added.filter_map(|(name, value)| Some((name, value?.clone()))));
    }

    pub(crate) fn add_text(&mut self, name: &'a str, text: &'a str) {
        self.add(name, AttributeValue::Text(text));
    }

    /// Adds a label for each dimension, from the first source that has the attribute.
    pub(crate) fn extend(&mut self, dimensions: &'a [Dimension], sources: &[&[Attribute<'a>]]) {
        for dimension in dimensions {
            let mut attributes = sources.iter().flat_map(|source| source.iter());
            match dimension {
                Dimension::Named { name, default } => {
                    let default = || Some(AttributeValue::Text(default.as_deref()?));
                    let found = attributes.find(|attribute| attribute.key == name);
                    if let Some(value) = found.map(|found| found.value.clone()).or_else(default) {
                        self.add(name, value);
                    }
                }
                Dimension::Glob(pattern) => {
                    self.add_sorted(attributes.filter(|it| matches_wildcards(pattern, it.key)));
                }
            }
        }
    }

    /// Writes the identity of the label set. Values are compared as strings, as in metrics
    /// backends.
    pub(crate) fn write_key(&self, key: &mut Vec<u8>) {
        key.clear();
        for (name, value) in &self.0 {
            write_part(key, name);
            write_value(key, value);
        }
    }

    /// Like `write_key`, but distinguishes the number 1 from the string `"1"`.
    pub(crate) fn write_typed_key(&self, key: &mut Vec<u8>) {
        self.write_key(key);
        key.extend(self.0.iter().map(|(_, value)| match value {
            AttributeValue::Empty => 0,
            AttributeValue::Text(_) => 1,
            AttributeValue::Bool(_) => 2,
            AttributeValue::Int(_) => 3,
            AttributeValue::Double(_) => 4,
            AttributeValue::Bytes(_) => 5,
            AttributeValue::Array(_) => 6,
            AttributeValue::Map(_) => 7,
        }));
    }

    /// Hashes the label set, using `memory` as a scratch buffer.
    pub(crate) fn key(&self, memory: &mut Vec<u8>) -> SeriesKey {
        self.write_key(memory);
        hash_key(memory)
    }

    pub(crate) fn to_attributes(&self) -> Vec<KeyValue> {
        let labels = self.0.iter();
        labels
            .map(|(name, value)| to_key_value(name, value))
            .collect()
    }
}

impl<'a> FromIterator<Attribute<'a>> for UniqueLabels<'a> {
    fn from_iter<I: IntoIterator<Item = Attribute<'a>>>(attributes: I) -> Self {
        let mut seen = hashbrown::HashSet::new();
        let unique = attributes.into_iter().filter(|it| seen.insert(it.key));
        Self(unique.map(|it| (it.key, it.value)).collect())
    }
}

pub(crate) fn hash_key(key: &[u8]) -> SeriesKey {
    SeriesKey(xxh3_128_with_seed(key, *SEED))
}

pub(crate) fn write_value(key: &mut Vec<u8>, value: &AttributeValue<'_>) {
    match value {
        AttributeValue::Text(text) => write_part(key, text),
        AttributeValue::Int(number) => write_part(key, itoa::Buffer::new().format(*number)),
        other => write_part(key, &other.to_text()),
    }
}

fn write_part(key: &mut Vec<u8>, text: &str) {
    key.extend_from_slice(&(text.len() as u64).to_le_bytes());
    key.extend_from_slice(text.as_bytes());
}

/// Converts an attribute to its owned OTLP form.
pub(crate) fn to_key_value(key: &str, value: &AttributeValue<'_>) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(any_value(value)),
        ..KeyValue::default()
    }
}

/// Request validation has already limited the recursion depth.
fn any_value(value: &AttributeValue<'_>) -> AnyValue {
    let value = match value {
        AttributeValue::Empty => None,
        AttributeValue::Text(text) => Some(Value::StringValue((*text).to_owned())),
        AttributeValue::Bool(value) => Some(Value::BoolValue(*value)),
        AttributeValue::Int(value) => Some(Value::IntValue(*value)),
        AttributeValue::Double(value) => Some(Value::DoubleValue(*value)),
        AttributeValue::Bytes(bytes) => Some(Value::BytesValue(bytes.to_vec())),
        AttributeValue::Array(values) => {
            let values = values.clone().map(|value| any_value(&value)).collect();
            Some(Value::ArrayValue(ArrayValue { values }))
        }
        AttributeValue::Map(attributes) => {
            let attributes = attributes.clone();
            let values = attributes
                .map(|it| to_key_value(it.key, &it.value))
                .collect();
            Some(Value::KvlistValue(KeyValueList { values }))
        }
    };
    AnyValue { value }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn add_sorted_keeps_the_first_value_of_each_key() {
        let attributes =
            [("c", "1"), ("a", "2"), ("c", "3"), ("b", "4")].map(|(key, value)| Attribute {
                key,
                value: AttributeValue::Text(value),
            });
        let mut labels = UniqueLabels::default();
        labels.add_text("b", "0");
        labels.add_sorted(attributes.iter());
        let pairs = labels
            .0
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        assert_eq!(pairs.collect::<Vec<_>>(), ["b=0", "a=2", "c=1"]);
    }
}
