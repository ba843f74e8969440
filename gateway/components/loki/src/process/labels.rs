//! The stages that change labels: `labels`, `static_labels`, `label_drop`, `label_keep`, `tenant`.

use std::collections::BTreeMap;

use super::{super::labels::TENANT, line::PipelineLine, stage::LineStage};
use support::ArgumentError;

/// Sets labels from extracted values.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct LabelsStage {
    /// Where to read values from: `extracted` or `structured_metadata`.
    #[attr(default = SourceType::Extracted)]
    pub(super) source_type: SourceType,
    /// Maps label names to the names of source values. An empty or null source defaults to the
    /// label name. Characters that Loki does not allow in label names, such as the dot in
    /// `service.name`, are sent as `_`.
    #[attr]
    pub(super) values: BTreeMap<String, Option<String>>,
}

/// Where label values are read from.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SourceType {
    /// The extracted values.
    #[keyword("extracted")]
    Extracted,
    /// The entry's structured metadata.
    #[keyword("structured_metadata")]
    StructuredMetadata,
}

/// Adds labels with fixed values.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct StaticLabelsStage {
    /// Labels to add. Labels without a value are skipped.
    #[attr]
    values: BTreeMap<String, Option<String>>,
}

/// Removes the listed labels.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct LabelDropStage {
    /// Names of the labels to remove.
    #[attr]
    values: Vec<String>,
}

/// Removes all labels except the listed ones.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct LabelKeepStage {
    /// Names of the labels to keep.
    #[attr]
    values: Vec<String>,
}

/// Sets the tenant ID of an entry.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct TenantStage {
    /// Label that contains the tenant ID.
    #[attr(default)]
    pub(super) label: String,
    /// Name of the extracted value that contains the tenant ID.
    #[attr(default)]
    pub(super) source: String,
    /// Fixed tenant ID.
    #[attr(default)]
    value: String,
}

/// As in OpenTelemetry, any non-empty string is a valid name.
pub(super) fn check_names<'n>(
    mut names: impl Iterator<Item = &'n String>,
) -> Result<(), ArgumentError> {
    if names.any(String::is_empty) {
        Err(ArgumentError::new("values", "contains an empty label name"))
    } else {
        Ok(())
    }
}

fn check_some(is_empty: bool) -> Result<(), ArgumentError> {
    if is_empty {
        Err(ArgumentError::new("values", "must not be empty"))
    } else {
        Ok(())
    }
}

/// Returns (target, source) name pairs. A missing source defaults to the target.
pub(super) fn name_pairs(values: &BTreeMap<String, Option<String>>) -> Vec<(String, String)> {
    let pairs = values.iter().map(|(name, source)| {
        let source = source.clone().filter(|source| !source.is_empty());
        (name.clone(), source.unwrap_or_else(|| name.clone()))
    });
    pairs.collect()
}

impl LabelsStage {
    fn check(&self) -> Result<(), ArgumentError> {
        check_names(self.values.keys())
    }
}

impl LineStage for LabelsStage {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        for (name, source) in &self.values {
            let source = source.as_deref().filter(|source| !source.is_empty());
            let source = source.unwrap_or(name);
            let value = match self.source_type {
                SourceType::Extracted => line.extracted.text(source).map(|text| text.into_owned()),
                SourceType::StructuredMetadata => {
                    let pairs = line.entry.metadata.iter();
                    let mut found = pairs.filter(|(name, _)| name == source);
                    found.next().map(|(_, value)| value.clone())
                }
            };
            if let Some(value) = value {
                line.set_label(name, &value);
            }
        }
        true
    }
}

impl StaticLabelsStage {
    pub(super) fn constant_tenant(&self) -> Option<&str> {
        self.values.get(TENANT)?.as_deref()
    }

    fn check(&self) -> Result<(), ArgumentError> {
        check_names(self.values.keys())
    }
}

impl LineStage for StaticLabelsStage {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        for (name, value) in &self.values {
            if let Some(value) = value.as_deref().filter(|value| !value.is_empty()) {
                line.set_constant_label(name, value);
            }
        }
        true
    }
}

impl LabelDropStage {
    fn check(&self) -> Result<(), ArgumentError> {
        check_some(self.values.is_empty())
    }
}

impl LineStage for LabelDropStage {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        line.retain_labels(|name| !self.values.iter().any(|dropped| dropped == name));
        true
    }
}

impl LabelKeepStage {
    fn check(&self) -> Result<(), ArgumentError> {
        check_some(self.values.is_empty())
    }
}

impl LineStage for LabelKeepStage {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        line.retain_labels(|name| self.values.iter().any(|allowed| allowed == name));
        true
    }
}

impl TenantStage {
    pub(super) fn constant_tenant(&self) -> Option<&str> {
        Some(self.value.as_str()).filter(|value| !value.is_empty())
    }

    fn check(&self) -> Result<(), ArgumentError> {
        let given = [&self.label, &self.source, &self.value];
        match given.iter().filter(|text| !text.is_empty()).count() {
            1 => Ok(()),
            0 => Err(ArgumentError::new(
                "value",
                "must be set unless label or source is set",
            )),
            _ => Err(ArgumentError::new(
                "value",
                "is mutually exclusive with label and source; set only one",
            )),
        }
    }
}

impl LineStage for TenantStage {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        let tenant = if !self.source.is_empty() {
            line.extracted
                .text(&self.source)
                .map(|text| text.into_owned())
        } else if !self.label.is_empty() {
            line.labels.get(&self.label).map(str::to_owned)
        } else {
            line.set_constant_label(TENANT, &self.value);
            return true;
        };
        if let Some(tenant) = tenant.filter(|tenant| !tenant.is_empty()) {
            line.set_label(TENANT, &tenant);
        }
        true
    }
}
