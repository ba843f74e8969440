//! The stages that change structured metadata.

use std::collections::{BTreeMap, HashSet};

use engine::graph::ComponentError;
use indexmap::IndexMap;
use regex::Regex;
use support::ArgumentError;

use super::{
    labels::{check_names, name_pairs},
    line::PipelineLine,
    stage::{LineStage, compile_regex},
};

/// Sets structured metadata from extracted values and labels. Labels that are used are removed.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct StructuredMetadataStage {
    /// Regular expression. Extracted values and labels whose names match become structured
    /// metadata.
    #[attr(default)]
    regex: String,
    /// Maps metadata keys to the names of extracted values or labels. An empty or null name
    /// defaults to the key.
    #[attr(default)]
    pub(super) values: BTreeMap<String, Option<String>>,
}

/// Removes structured metadata.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct StructuredMetadataDropStage {
    /// Keys to remove.
    #[attr]
    values: Vec<String>,
}

pub(super) struct MetadataExtractor {
    values: Vec<(String, String)>,
    regex: Option<Regex>,
}

impl StructuredMetadataStage {
    fn check(&self) -> Result<(), ArgumentError> {
        check_names(self.values.keys())?;
        self.build()
            .map(drop)
            .map_err(|error| ArgumentError::new("regex", error))
    }

    /// # Errors
    /// Fails if the regular expression is invalid.
    pub(super) fn build(&self) -> Result<MetadataExtractor, ComponentError> {
        Ok(MetadataExtractor {
            values: name_pairs(&self.values),
            regex: match self.regex.as_str() {
                "" => None,
                regex => Some(compile_regex(regex)?),
            },
        })
    }
}

/// Sets a structured metadata key, replacing any existing value.
fn set_metadata(line: &mut PipelineLine, name: &str, value: String) {
    let pairs = &mut line.entry.metadata;
    match pairs.iter_mut().find(|(found, _)| found == name) {
        Some((_, present)) => *present = value,
        None => pairs.push((name.to_owned(), value)),
    }
}

/// Sets many keys in linear time. The author of a log line controls their number.
fn set_all(line: &mut PipelineLine, pairs: Vec<(String, String)>) {
    let metadata = &mut line.entry.metadata;
    let mut added: IndexMap<String, String> = pairs.into_iter().collect();
    let mut replaced = HashSet::new();
    for (name, value) in metadata.iter_mut() {
        if let Some(new) = added.get_mut(name.as_str())
            && replaced.insert(name.clone())
        {
            *value = std::mem::take(new);
        }
    }
    metadata.extend(
        added
            .into_iter()
            .filter(|(name, _)| !replaced.contains(name)),
    );
}

impl LineStage for MetadataExtractor {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        for (name, source) in &self.values {
            if let Some(text) = line.extracted.text(source) {
                let text = text.into_owned();
                set_metadata(line, name, text);
            }
        }

        if let Some(regex) = &self.regex {
            let matching = line
                .extracted
                .iter()
                .filter(|(name, _)| regex.is_match(name));
            let matching = matching
                .filter_map(|(name, value)| Some((name.to_owned(), value.text()?.into_owned())));
            let mut matching: Vec<(String, String)> = matching.collect();
            // Alloy's order is random; sorting makes the output deterministic.
            matching.sort();
            set_all(line, matching);
        }

        let labels = line.labels.clone();
        for (name, source) in &self.values {
            if let Some(value) = labels.get(source) {
                set_metadata(line, name, value.to_owned());
            }
        }
        if let Some(regex) = &self.regex {
            let matching = labels.iter().filter(|(name, _)| regex.is_match(name));
            let matching = matching.map(|(name, value)| (name.to_owned(), value.to_owned()));
            set_all(line, matching.collect());
        }

        line.retain_labels(|name| {
            let is_taken = self.values.iter().any(|(_, source)| source == name);
            !is_taken
                && !self
                    .regex
                    .as_ref()
                    .is_some_and(|regex| regex.is_match(name))
        });
        true
    }
}

impl StructuredMetadataDropStage {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.values.is_empty() {
            Err(ArgumentError::new("values", "must not be empty"))
        } else {
            Ok(())
        }
    }
}

impl LineStage for StructuredMetadataDropStage {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        let pairs = &mut line.entry.metadata;
        pairs.retain(|(name, _)| !self.values.contains(name));
        true
    }
}
