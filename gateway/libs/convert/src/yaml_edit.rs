//! Modifies a YAML tree.

use crate::yaml::{MapEntry, NodeContent, YamlNode};

impl YamlNode {
    /// Creates a list.
    pub(crate) fn sequence(line: usize, elements: Vec<Self>) -> Self {
        let content = NodeContent::List(elements);
        Self { line, content }
    }

    /// Converts generated settings, and attributes them to a source line.
    pub(crate) fn from_json(line: usize, value: &serde_json::Value) -> Self {
        use serde_json::Value;
        let child = |value: &Value| Self::from_json(line, value);
        match value {
            Value::String(text) => Self::string(line, text),
            Value::Array(values) => Self::sequence(line, values.iter().map(child).collect()),
            Value::Object(fields) => Self::map(
                line,
                fields
                    .iter()
                    .map(|(key, value)| (key.clone(), Some(child(value)))),
            ),
            other => Self {
                line,
                content: NodeContent::Scalar {
                    text: other.to_string(),
                    plain: true,
                },
            },
        }
    }

    pub(crate) fn entries_mut(&mut self) -> &mut [MapEntry] {
        match &mut self.content {
            NodeContent::Map(entries) => entries,
            _ => &mut [],
        }
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        let entry = self
            .entries_mut()
            .iter_mut()
            .find(|entry| entry.key == key)?;
        Some(&mut entry.value)
    }

    /// Whether keys can be added without replacing a value.
    pub(crate) fn is_section(&self) -> bool {
        self.is_null() || matches!(self.content, NodeContent::Map(_))
    }

    /// Sets a key of a map, or of an empty section, unless it has a value.
    pub(crate) fn set_default(&mut self, key: &str, text: &str) {
        if self.is_section() && self.get(key).is_none() {
            self.overlay_at(&[key], Self::string(self.line, text));
        }
    }

    /// Removes a key, and returns its value unless that is null.
    pub(crate) fn take(&mut self, key: &str) -> Option<Self> {
        let value = self.get(key).cloned();
        self.remove(key);
        value
    }

    /// Merges maps key by key. Any other value, including a list or null, replaces the old one.
    pub(crate) fn overlay(&mut self, other: Self) {
        match other.content {
            NodeContent::Map(entries) if matches!(self.content, NodeContent::Map(_)) => {
                for entry in entries {
                    match self.get_mut(&entry.key) {
                        Some(value) => value.overlay(entry.value),
                        None => self.inherit(entry),
                    }
                }
            }
            content => {
                *self = Self {
                    line: other.line,
                    content,
                }
            }
        }
    }

    /// Overlays the value at a path, and creates the maps on the way.
    pub(crate) fn overlay_at(&mut self, path: &[&str], value: Self) {
        let wrap =
            |value: Self, key: &&str| Self::map(value.line, [((*key).to_owned(), Some(value))]);
        self.overlay(path.iter().rev().fold(value, wrap));
    }

    /// Moves a key's value to a path. It stays if the path has a value, and is then reported as
    /// unknown.
    pub(crate) fn relocate(&mut self, key: &str, path: &[&str]) {
        let is_free = path
            .iter()
            .try_fold(&*self, |node, key| node.get(key))
            .is_none();
        if is_free && let Some(value) = self.take(key) {
            self.overlay_at(path, value);
        }
    }
}
