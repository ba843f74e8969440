//! References to fields of an entry, such as `body.message` and `attributes["log.file.path"]`.

use std::fmt;

use crate::{FieldError, LogEntry, Map, Value};

/// A reference to a field of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryField {
    pub(crate) root: FieldRoot,
    pub(crate) keys: Vec<String>,
}

/// The top-level part of an entry that contains a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldRoot {
    Body,
    Attributes,
    Resource,
}

impl FieldRoot {
    pub(crate) fn named(name: &str) -> Option<Self> {
        match name {
            "body" | "$" => Some(Self::Body),
            "attributes" => Some(Self::Attributes),
            "resource" => Some(Self::Resource),
            _ => None,
        }
    }

    pub(crate) fn value_in(self, entry: &LogEntry) -> &Value {
        match self {
            Self::Body => &entry.body,
            Self::Attributes => &entry.attributes,
            Self::Resource => &entry.resource,
        }
    }

    fn value_in_mut(self, entry: &mut LogEntry) -> &mut Value {
        match self {
            Self::Body => &mut entry.body,
            Self::Attributes => &mut entry.attributes,
            Self::Resource => &mut entry.resource,
        }
    }
}

impl EntryField {
    /// The whole body.
    pub(crate) const BODY: Self = Self {
        root: FieldRoot::Body,
        keys: Vec::new(),
    };

    /// All attributes.
    pub(crate) const ATTRIBUTES: Self = Self {
        root: FieldRoot::Attributes,
        keys: Vec::new(),
    };

    /// Refers to an attribute.
    #[must_use]
    pub fn attribute(name: &str) -> Self {
        Self {
            root: FieldRoot::Attributes,
            keys: vec![name.to_owned()],
        }
    }

    /// Parses a field reference. `may_be_root` allows a bare `attributes` or `resource`.
    ///
    /// # Errors
    /// Fails if the reference is invalid.
    pub fn new(text: &str, may_be_root: bool) -> Result<Self, FieldError> {
        let mut keys = split_path(text).map_err(FieldError::Syntax)?.into_iter();
        let first = keys.next().unwrap_or_default();
        let root = FieldRoot::named(&first)
            .filter(|_| first != "$")
            .ok_or(FieldError::UnknownRoot)?;
        let keys: Vec<String> = keys.collect();
        if keys.is_empty() && root != FieldRoot::Body && !may_be_root {
            return Err(FieldError::BareRoot(first));
        }
        Ok(Self { root, keys })
    }

    /// Returns the field's value.
    #[must_use]
    pub fn get<'e>(&self, entry: &'e LogEntry) -> Option<&'e Value> {
        let (root, keys) = match self.keys.as_slice() {
            [first, rest @ ..] if self.root == FieldRoot::Attributes => {
                (entry.attributes.field(first)?, rest)
            }
            keys => (self.root.value_in(entry), keys),
        };
        keys.iter()
            .try_fold(root, |value, key| find_field(value, key))
    }

    /// Sets the field. An object is merged into an existing one, and any other value on the path is
    /// replaced.
    pub fn set(&self, entry: &mut LogEntry, value: Value) {
        let slot = self.get_or_insert(entry);
        match value {
            Value::Object(entries) => ensure_object(slot).extend(entries),
            // The attributes and the resource must remain objects.
            _ if self.keys.is_empty() && self.root != FieldRoot::Body => {}
            value => *slot = value,
        }
    }

    /// Like [`Self::set`] with an object of these fields.
    pub(crate) fn merge(&self, entry: &mut LogEntry, fields: Vec<(String, Value)>) {
        if *self == Self::ATTRIBUTES {
            entry.attributes.add_fields(fields);
            return;
        }

        match self.get_or_insert(entry) {
            Value::Object(map) => map.extend(fields),
            other => *other = Value::Object(fields.into_iter().collect()),
        }
    }

    fn get_or_insert<'e>(&self, entry: &'e mut LogEntry) -> &'e mut Value {
        self.keys
            .iter()
            .fold(self.root.value_in_mut(entry), |parent, key| {
                ensure_object(parent)
                    .entry(key.as_str())
                    .or_insert(Value::Null)
            })
    }

    /// Removes and returns the field's value.
    pub fn take(&self, entry: &mut LogEntry) -> Option<Value> {
        if self.root == FieldRoot::Attributes
            && let [key] = self.keys.as_slice()
            && let Some(value) = entry.attributes.take_added(key)
        {
            return Some(value);
        }

        let mut slot = self.root.value_in_mut(entry);
        let Some((last, before)) = self.keys.split_last() else {
            let left = match self.root {
                FieldRoot::Body => Value::Null,
                _ => Value::Object(Map::new()),
            };
            return Some(std::mem::replace(slot, left));
        };
        for key in before {
            slot = slot.get_mut(key)?;
        }
        slot.as_object_mut()?.shift_remove(last)
    }

    /// The sibling field called `name`.
    pub(crate) fn sibling(&self, name: &str) -> Self {
        let mut keys = self.keys.clone();
        keys.pop();
        keys.push(name.to_owned());
        Self {
            root: self.root,
            keys,
        }
    }
}

/// Looks up a field of an object. Comparing a few keys is faster than hashing one.
pub(crate) fn find_field<'v>(object: &'v Value, key: &str) -> Option<&'v Value> {
    const LINEAR_SEARCH_MAX: usize = 16;

    let map = object.as_object()?;
    if map.len() > LINEAR_SEARCH_MAX {
        return map.get(key);
    }
    map.iter()
        .find_map(|(name, value)| (name == key).then_some(value))
}

/// Returns the value as an object, replacing it with an empty one if necessary.
fn ensure_object(slot: &mut Value) -> &mut Map<String, Value> {
    if !slot.is_object() {
        *slot = Value::Object(Map::new());
    }
    match slot {
        Value::Object(object) => object,
        _ => unreachable!("the value was replaced with an object"),
    }
}

impl fmt::Display for EntryField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.root {
            FieldRoot::Body => "body",
            FieldRoot::Attributes => "attributes",
            FieldRoot::Resource => "resource",
        })?;
        let has_points = self.keys.iter().any(|key| key.contains('.'));
        self.keys.iter().try_for_each(|key| {
            if has_points {
                write!(f, "[{key:?}]")
            } else {
                write!(f, ".{key}")
            }
        })
    }
}

/// Splits `a.b["c.d"]` into its names.
fn split_path(text: &str) -> Result<Vec<String>, &'static str> {
    let mut names = Vec::new();
    let mut rest = text;

    while !rest.is_empty() {
        if let Some(inside) = rest.strip_prefix('[') {
            let quote = inside
                .chars()
                .next()
                .filter(|quote| matches!(quote, '"' | '\''))
                .ok_or("strings in brackets must be surrounded by quotes")?;
            let (name, behind) = inside[1..]
                .split_once(quote)
                .ok_or("found unclosed quote")?;
            names.push(name.to_owned());
            rest = behind
                .strip_prefix(']')
                .ok_or("expected a closing bracket after the closing quote")?;
            rest = match rest.strip_prefix('.') {
                Some("") => return Err("expected a name after the dot"),
                Some(behind) => behind,
                None if rest.is_empty() || rest.starts_with('[') => rest,
                None => {
                    return Err(
                        "bracketed access must be followed by a dot or another bracketed access",
                    );
                }
            };
            continue;
        }
        let end = rest.find(['.', '[']).unwrap_or(rest.len());
        let (name, behind) = rest.split_at(end);
        names.push(name.to_owned());
        rest = behind.strip_prefix('.').unwrap_or(behind);
        if rest.is_empty() && !behind.is_empty() {
            return Err("expected a name after the dot");
        }
    }

    if names.is_empty() {
        return Err("the field name is empty");
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn field_syntax_matches_the_collector() {
        for (text, expected) in [
            ("body", Some("body")),
            ("body.a.b", Some("body.a.b")),
            ("attributes.key", Some("attributes.key")),
            (
                "attributes['log.file.path']",
                Some(r#"attributes["log.file.path"]"#),
            ),
            (r#"resource["a.b"].c"#, Some(r#"resource["a.b"]["c"]"#)),
            (r#"["attributes"]["x"]"#, Some("attributes.x")),
            ("attributes", None),
            ("timestamp", None),
            ("", None),
            ("body[0]", None),
            ("body['x", None),
            ("body['x'", None),
            ("body['x']y", None),
            ("body.", None),
        ] {
            let field = EntryField::new(text, false).ok();
            assert_eq!(
                field.map(|field| field.to_string()).as_deref(),
                expected,
                "{text}"
            );
        }
        assert!(EntryField::new("attributes", true).is_ok());
    }

    #[test]
    fn objects_are_merged_and_other_values_replaced() {
        let mut entry = LogEntry::new("text", 0, (0, 0));
        let set = |entry: &mut LogEntry, field, value| {
            EntryField::new(field, true).unwrap().set(entry, value);
        };
        set(&mut entry, "attributes", json!({"a": 1}));
        set(&mut entry, "attributes", json!({"b": {"c": 2}}));
        set(&mut entry, "attributes.b", json!({"d": 3}));
        set(&mut entry, "attributes.a.x", json!(4));
        assert_eq!(
            *entry.attributes,
            json!({"a": {"x": 4}, "b": {"c": 2, "d": 3}})
        );
        set(&mut entry, "body.m", json!("n"));
        assert_eq!(entry.body, json!({"m": "n"}));
        let taken = EntryField::new("attributes.b.c", false)
            .unwrap()
            .take(&mut entry);
        assert_eq!(taken, Some(json!(2)));
        assert_eq!(
            EntryField::ATTRIBUTES.take(&mut entry),
            Some(json!({"a": {"x": 4}, "b": {"d": 3}}))
        );
        assert_eq!(*entry.attributes, json!({}));
    }
}
