//! A document as a set of dotted field names, which is how Elasticsearch maps it.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use super::document::CONTROL_ATTRIBUTES;
use crate::{
    records::EncodeError,
    value::{JsonMap, to_timestamp},
};

/// Each field repeats the names of its parents, so the names can be far larger than the item.
const NAME_BYTES_MAX: usize = 1 << 20;

/// Elasticsearch's default `index.mapping.depth.limit`.
const DEPTH_MAX: usize = 20;

#[derive(Default)]
pub(super) struct DocumentFields {
    fields: BTreeMap<String, Json>,
    name_bytes: usize,
}

impl DocumentFields {
    /// Sets the field `{prefix}{key}`, or a field for each member of an object. Null is omitted.
    pub(super) fn set(&mut self, prefix: &str, key: &str, value: &Json) {
        self.name_bytes += prefix.len() + key.len();
        match value {
            _ if self.name_bytes > NAME_BYTES_MAX => {}
            Json::Null => {}
            Json::Object(members) => {
                let prefix = format!("{prefix}{key}.");
                for (key, value) in members {
                    self.set(&prefix, key, value);
                }
            }
            _ => drop(self.fields.insert(format!("{prefix}{key}"), value.clone())),
        }
    }

    pub(super) fn set_attributes(&mut self, prefix: &str, attributes: &JsonMap) {
        for (key, value) in attributes {
            if !CONTROL_ATTRIBUTES.contains(&key.as_str()) || key.starts_with("data_stream.") {
                self.set(prefix, key, value);
            }
        }
    }

    /// Sets the members of an object, except empty strings.
    pub(super) fn set_present(&mut self, object: &Json) {
        for (key, value) in object.as_object().into_iter().flatten() {
            if value.as_str() != Some("") {
                self.set("", key, value);
            }
        }
    }

    /// Returns the document with dotted names. A field cannot be both a value and an object, so `a`
    /// becomes `a.value` if `a.b` exists.
    pub(super) fn into_flat(mut self) -> Result<JsonMap, EncodeError> {
        if self.name_bytes > NAME_BYTES_MAX {
            return Err(EncodeError::TooLarge("1 MiB of field names"));
        }
        let mut document = JsonMap::new();
        while let Some((name, value)) = self.fields.pop_first() {
            let parent = format!("{name}.");
            let next = self.fields.range(parent.clone()..).next();
            if next.is_some_and(|(next, _)| next.starts_with(&parent)) {
                self.fields.entry(parent + "value").or_insert(value);
            } else {
                document.insert(name, value);
            }
        }
        Ok(document)
    }

    /// Returns the document with an object for each dot.
    pub(super) fn into_nested(self) -> Result<Json, EncodeError> {
        let mut document = json!({});
        for (name, value) in self.into_flat()? {
            // No name is the parent of another, so each step is an object or is still null.
            *name
                .splitn(DEPTH_MAX, '.')
                .fold(&mut document, |parent, key| &mut parent[key]) = value;
        }
        Ok(document)
    }
}

/// Formats a time with nine decimal places.
pub(super) fn date_nanos(time: u64) -> Json {
    format!("{:.9}", to_timestamp(time)).into()
}
