//! The stages that drop lines: `drop` and `sampling`.

use std::time::Duration;

use engine::graph::ComponentError;
use regex::Regex;
use support::{ArgumentError, time::now};
use syntax::ByteSize;

use super::{
    line::PipelineLine,
    stage::{DropReason, LineStage, StageBuilder, compile_regex},
};

/// Drops entries that meet all of the configured conditions.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct DropStage {
    /// Value of the `reason` label in the dropped lines metric.
    #[attr(default = "drop_stage")]
    drop_counter_reason: String,
    /// Regular expression that the line, or the `source` values, must match.
    #[attr(default)]
    expression: String,
    /// Drops lines longer than this size.
    #[attr]
    longer_than: Option<ByteSize>,
    /// Drops entries older than this.
    #[attr(default = "0s")]
    older_than: Duration,
    /// Separator used to join multiple `source` values.
    #[attr(default = ";")]
    separator: String,
    /// Comma-separated names of extracted values. They must match `expression` or `value` if one is
    /// set, and otherwise only exist.
    #[attr(default)]
    source: String,
    /// String that the `source` values must equal.
    #[attr(default)]
    value: String,
}

/// Keeps a random fraction of entries.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct SamplingStage {
    /// Value of the `reason` label in the dropped lines metric.
    #[attr(default = "sampling_stage")]
    drop_counter_reason: String,
    /// Fraction of entries to keep, from 0 to 1.
    #[attr]
    rate: f64,
}

impl DropStage {
    fn check(&self) -> Result<(), ArgumentError> {
        let has_text = !self.source.is_empty() || !self.expression.is_empty();
        if !has_text && self.older_than.is_zero() && self.longer_than.is_none() {
            let reason = "or expression, older_than or longer_than must be set";
            return Err(ArgumentError::new("source", reason));
        }
        if !self.value.is_empty() && !self.expression.is_empty() {
            return Err(ArgumentError::new(
                "value",
                "and expression are mutually exclusive; set only one",
            ));
        }
        if !self.value.is_empty() && self.source.is_empty() {
            return Err(ArgumentError::new("value", "requires source"));
        }
        self.regex()
            .map(drop)
            .map_err(|error| ArgumentError::new("expression", error))
    }

    fn regex(&self) -> Result<Option<Regex>, ComponentError> {
        match (self.expression.as_str(), self.value.as_str()) {
            ("", "") => Ok(None),
            ("", value) => {
                let exact = format!("^{}$", regex::escape(value));
                Ok(Some(Regex::new(&exact)?))
            }
            (expression, _) => compile_regex(expression).map(Some),
        }
    }

    /// # Errors
    /// Fails if the regular expression is invalid.
    pub(super) fn build(&self, builder: &StageBuilder) -> Result<DropFilter, ComponentError> {
        let sources = self.source.split(',').filter(|source| !source.is_empty());
        Ok(DropFilter {
            regex: self.regex()?,
            sources: sources.map(str::to_owned).collect(),
            separator: match self.separator.as_str() {
                "" => ";".to_owned(),
                separator => separator.to_owned(),
            },
            longer_than: self.longer_than.map(|size| size.0).filter(|size| *size > 0),
            older_than: Some(self.older_than).filter(|age| !age.is_zero()),
            reason: builder
                .drops
                .for_reason(match self.drop_counter_reason.as_str() {
                    "" => "drop_stage",
                    reason => reason,
                }),
        })
    }
}

/// `stage.drop`, compiled.
pub(super) struct DropFilter {
    regex: Option<Regex>,
    sources: Vec<String>,
    separator: String,
    longer_than: Option<u64>,
    older_than: Option<Duration>,
    reason: DropReason,
}

impl DropFilter {
    fn drops(&self, line: &PipelineLine) -> bool {
        if self
            .longer_than
            .is_some_and(|limit| line.entry.line.len() as u64 <= limit)
        {
            return false;
        }
        if let Some(age) = self.older_than {
            let age = i64::try_from(age.as_nanos()).unwrap_or(i64::MAX);
            let oldest = now().saturating_sub(age).max(0);
            if line.entry.timestamp_nanoseconds >= oldest {
                return false;
            }
        }

        match (&self.regex, self.sources.is_empty()) {
            (None, true) => true,
            (None, false) => {
                let mut sources = self.sources.iter();
                sources.all(|source| line.extracted.get(source).is_some())
            }
            (Some(regex), true) => regex.is_match(&line.entry.line),
            (Some(regex), false) => {
                let mut values = Vec::new();
                for source in &self.sources {
                    match line.extracted.get(source) {
                        None => {}
                        Some(value) => match value.text() {
                            None => return false,
                            Some(text) => values.push(text),
                        },
                    }
                }
                regex.is_match(&values.join(&self.separator))
            }
        }
    }
}

impl LineStage for DropFilter {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        !self.drops(line)
    }

    fn reason(&self) -> Option<&DropReason> {
        Some(&self.reason)
    }
}

impl SamplingStage {
    fn check(&self) -> Result<(), ArgumentError> {
        if (0.0..=1.0).contains(&self.rate) {
            Ok(())
        } else {
            Err(ArgumentError::new("rate", "must be between 0 and 1"))
        }
    }

    pub(super) fn build(&self, builder: &StageBuilder) -> SamplingFilter {
        SamplingFilter {
            rate: self.rate,
            reason: builder.drops.for_reason(&self.drop_counter_reason),
        }
    }
}

/// `stage.sampling`.
pub(super) struct SamplingFilter {
    rate: f64,
    reason: DropReason,
}

impl LineStage for SamplingFilter {
    fn apply(&self, _: &mut PipelineLine) -> bool {
        self.rate >= 1.0 || rand::random::<f64>() < self.rate
    }

    fn reason(&self) -> Option<&DropReason> {
        Some(&self.reason)
    }
}
