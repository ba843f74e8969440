//! `stage.regex`: extracts values with the named groups of a regular expression.

use engine::graph::ComponentError;
use ottl::GroupExtractor;
use support::ArgumentError;

use super::{
    line::PipelineLine,
    parse_failure::ParseFailureLog,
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
    pub(super) source: Option<String>,
}

pub(super) struct RegexExtractor {
    failures: ParseFailureLog,
    groups: GroupExtractor,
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
        self.build(ParseFailureLog::default())
            .map(drop)
            .map_err(|error| ArgumentError::new("expression", error))
    }

    /// # Errors
    /// Fails if the regular expression is invalid.
    pub(super) fn build(
        &self,
        failures: ParseFailureLog,
    ) -> Result<RegexExtractor, ComponentError> {
        Ok(RegexExtractor {
            failures,
            groups: GroupExtractor::new(compile_regex(&self.expression)?),
            labels_from_groups: self.labels_from_groups,
            source: self.source.clone(),
        })
    }
}

impl super::stage::PipelineStage for RegexExtractor {
    fn run(&self, mut lines: Vec<PipelineLine>, _: &mut PipelinePass<'_>) -> Vec<PipelineLine> {
        for line in &mut lines {
            line.read(self.source.as_deref(), |line, text| {
                self.store_groups(line, text)
            });
        }
        lines
    }
}

impl RegexExtractor {
    /// Stores the captured groups as extracted values.
    fn store_groups(&self, line: &mut PipelineLine, text: &str) {
        let Some(groups) = self.groups.extract(text) else {
            self.failures
                .log("stage.regex", "the expression does not match");
            return;
        };
        self.failures.succeeded();

        for (name, value) in groups {
            let value = value.unwrap_or_default();
            if self.labels_from_groups {
                line.set_label(name, value);
            }
            line.extracted.set_text(name, value);
        }
    }
}
