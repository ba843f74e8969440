//! `stage.logfmt`: extracts values from `key=value` pairs.

use std::collections::BTreeMap;

use gocompat::logfmt::LogfmtPairs;
use regex::Regex;
use support::ArgumentError;

use engine::graph::ComponentError;

use super::{
    line::PipelineLine,
    parse_failure::ParseFailureLog,
    stage::{LineStage, compile_regex},
};

/// Extracts values from logfmt `key=value` pairs.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct LogfmtStage {
    /// Maps extracted value names to logfmt keys. An empty key defaults to the name.
    #[attr(default)]
    pub(super) mapping: BTreeMap<String, String>,
    /// Regular expression. Keys that match are also extracted.
    #[attr(default)]
    regex: String,
    /// Name of the extracted value to parse. Defaults to the line.
    #[attr(default)]
    pub(super) source: String,
}

pub(super) struct LogfmtExtractor {
    failures: ParseFailureLog,
    /// Pairs of logfmt key and extracted value name.
    names: Vec<(String, String)>,
    regex: Option<Regex>,
    source: Option<String>,
}

impl LogfmtStage {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.mapping.is_empty() && self.regex.is_empty() {
            return Err(ArgumentError::new("mapping", "or regex must be set"));
        }
        self.build(ParseFailureLog::default())
            .map(drop)
            .map_err(|error| ArgumentError::new("regex", error))
    }

    /// # Errors
    /// Fails if the regular expression is invalid.
    pub(super) fn build(
        &self,
        failures: ParseFailureLog,
    ) -> Result<LogfmtExtractor, ComponentError> {
        let names = self.mapping.iter().map(|(name, key)| {
            let key = if key.is_empty() { name } else { key };
            (key.clone(), name.clone())
        });
        Ok(LogfmtExtractor {
            failures,
            names: names.collect(),
            regex: match self.regex.as_str() {
                "" => None,
                regex => Some(compile_regex(regex)?),
            },
            source: Some(self.source.clone()).filter(|source| !source.is_empty()),
        })
    }
}

impl LineStage for LogfmtExtractor {
    fn scratch_bytes(&self, line: &PipelineLine) -> usize {
        // Without a regex, the configuration limits the number of values.
        let text = self
            .regex
            .as_ref()
            .and_then(|_| line.text(self.source.as_deref()));
        text.map_or(0, |text| {
            text.len() + super::line::EXTRACTED_VALUE_BYTES * text.split_ascii_whitespace().count()
        })
    }

    fn apply(&self, line: &mut PipelineLine) -> bool {
        line.read(self.source.as_deref(), |line, text| {
            let mut pairs = LogfmtPairs::new(text);
            for (key, value) in &mut pairs {
                for (_, name) in self.names.iter().filter(|(wanted, _)| wanted == key) {
                    line.extracted.set_text(name, &*value);
                }
                if self.regex.as_ref().is_some_and(|regex| regex.is_match(key)) {
                    line.extracted.set_text(key, value);
                }
            }

            if pairs.has_syntax_error() {
                self.failures.log("stage.logfmt", "invalid logfmt syntax");
            } else {
                self.failures.succeeded();
            }
        });
        true
    }
}
