//! `stage.regex`: extracts values with the named groups of a regular expression.

use engine::graph::ComponentError;
use regex::{CaptureLocations, Regex};
use support::ArgumentError;

use super::{
    line::PipelineLine,
    stage::{PipelinePass, compile_regex},
};

/// Extracts values with the named groups of a regular expression.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct RegexStage {
    /// Regular expression. Each named group becomes an extracted value.
    #[attr]
    expression: String,
    /// Whether to also set a label for each named group.
    #[attr(default = false)]
    labels_from_groups: bool,
    /// Name of the extracted value to parse. Defaults to the line.
    #[attr]
    source: Option<String>,
}

pub(super) struct RegexExtractor {
    expression: Regex,
    /// Index and name of each named group.
    groups: Vec<(usize, String)>,
    labels_from_groups: bool,
    source: Option<String>,
}

impl RegexStage {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.expression.is_empty() {
            return Err(ArgumentError::new("expression", "must not be empty"));
        }
        if self.source.as_deref() == Some("") {
            return Err(ArgumentError::new("source", "must not be empty"));
        }
        self.build()
            .map(drop)
            .map_err(|error| ArgumentError::new("expression", error))
    }

    /// # Errors
    /// Fails if the regular expression is invalid.
    pub(super) fn build(&self) -> Result<RegexExtractor, ComponentError> {
        let expression = compile_regex(&self.expression)?;
        let names = expression.capture_names().enumerate();
        let groups = names.filter_map(|(group, name)| {
            Some((group, syntax::pattern::group_name(name?).to_owned()))
        });
        Ok(RegexExtractor {
            groups: groups.collect(),
            expression,
            labels_from_groups: self.labels_from_groups,
            source: self.source.clone(),
        })
    }
}

impl super::stage::PipelineStage for RegexExtractor {
    fn run(&self, mut lines: Vec<PipelineLine>, _: &mut PipelinePass<'_>) -> Vec<PipelineLine> {
        let mut locations = self.expression.capture_locations();
        for line in &mut lines {
            line.read(self.source.as_deref(), |line, text| {
                if self
                    .expression
                    .captures_read(&mut locations, text)
                    .is_some()
                {
                    self.set(line, text, &locations);
                }
            });
        }
        lines
    }
}

impl RegexExtractor {
    /// Stores the captured groups as extracted values.
    fn set(&self, line: &mut PipelineLine, text: &str, locations: &CaptureLocations) {
        for (group, name) in &self.groups {
            let span = locations.get(*group);
            let value = span.map_or("", |(start, end)| &text[start..end]);
            if self.labels_from_groups {
                line.set_label(name, value);
            }
            line.extracted.set_text(name, value);
        }
    }
}
