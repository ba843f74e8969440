//! The result of a detector.

use engine::graph::ComponentError;
use protos::edit::Encoded;
use regex::Regex;
use serde_json::Value as Json;

use super::toggles::{AttributeCatalog, AttributeToggles};

/// Detected attributes, in order of detection.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DetectedAttributes {
    pub attributes: Vec<(String, Encoded<'static>)>,
    /// Whether the names follow OpenTelemetry's semantic conventions.
    pub is_conventional: bool,
}

/// Why a detector found nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DetectionError {
    /// The host is not in this environment. An error only with `fail_on_missing_metadata`.
    Missing(String),
    /// The host is in this environment, but detection failed.
    Failed(String),
}

impl From<String> for DetectionError {
    fn from(why: String) -> Self {
        Self::Missing(why)
    }
}

impl From<ComponentError> for DetectionError {
    fn from(error: ComponentError) -> Self {
        Self::Missing(error.to_string())
    }
}

impl DetectionError {
    /// The error message.
    pub(super) fn why(self) -> String {
        match self {
            Self::Missing(why) | Self::Failed(why) => why,
        }
    }
}

impl DetectedAttributes {
    /// Creates a result whose names follow the semantic conventions.
    pub fn conventional<'t>(texts: impl IntoIterator<Item = (&'t str, &'t str)>) -> Self {
        let mut found = Self {
            is_conventional: true,
            ..Self::default()
        };
        for (name, text) in texts {
            found.add(name, text);
        }
        found
    }

    pub(super) fn add(&mut self, name: &str, value: impl Into<Encoded<'static>>) {
        self.attributes.push((name.to_owned(), value.into()));
    }

    /// Adds an attribute if its value is known.
    pub(super) fn add_known(&mut self, name: &str, text: Option<impl AsRef<str>>) {
        if let Some(text) = text {
            self.add(name, text.as_ref());
        }
    }

    /// Adds values from a JSON response by JSON pointer. Missing values become empty strings.
    pub(super) fn pick(mut self, document: &Json, pointers: &[(&str, &str)]) -> Self {
        for (name, pointer) in pointers {
            self.add(name, &*text_at(document, pointer));
        }
        self
    }

    /// Adds the tags whose names match, with a prefix.
    pub(super) fn add_tags<'t>(
        &mut self,
        prefix: &str,
        patterns: &[Regex],
        tags: impl IntoIterator<Item = (&'t str, String)>,
    ) {
        for (name, value) in tags {
            if patterns.iter().any(|pattern| pattern.is_match(name)) {
                self.add(&format!("{prefix}{name}"), &*value);
            }
        }
    }

    /// Removes the disabled attributes.
    pub(super) fn only<C: AttributeCatalog>(mut self, toggles: &AttributeToggles<C>) -> Self {
        self.attributes.retain(|(name, _)| toggles.has(name));
        self
    }

    /// Adds another detector's attributes. Existing ones take precedence.
    pub(super) fn merge(&mut self, other: Self) {
        self.is_conventional |= other.is_conventional;
        for (name, value) in other.attributes {
            if self.attributes.iter().all(|(known, _)| *known != name) {
                self.attributes.push((name, value));
            }
        }
    }
}

/// Returns the string or number at a JSON pointer, or an empty string.
pub(super) fn text_at(json: &Json, pointer: &str) -> String {
    match json.pointer(pointer) {
        Some(Json::String(text)) => text.clone(),
        Some(Json::Number(number)) => number.to_string(),
        _ => String::new(),
    }
}
