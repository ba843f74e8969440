//! `stage.match`: applies stages to entries that match a LogQL selector.

use engine::{
    batch::Labels,
    graph::{ComponentError, ErrorContext},
    relabel::RelabelPattern,
};
use regex::Regex;
use support::ArgumentError;

use super::{
    super::labels::LabelTokenizer,
    StageBlock, StagePipeline,
    line::PipelineLine,
    stage::{DropReason, PipelinePass, PipelineStage, StageBuilder, compile_regex},
};

/// Applies nested stages to, or drops, entries that match a selector.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct MatchStage {
    /// `keep` runs the nested stages on matching entries. `drop` drops matching entries.
    #[attr(default = MatchAction::Keep)]
    action: MatchAction,
    /// Value of the `reason` label in the dropped lines metric.
    #[attr(default = "match_stage")]
    drop_counter_reason: String,
    /// Descriptive name of the nested pipeline.
    #[attr(default)]
    pipeline_name: String,
    /// LogQL stream selector with optional line filters, such as `{app="shop"} |= "error"`.
    #[attr]
    selector: String,
    /// Stages to apply to matching entries, in order.
    #[stages(prefix = "stage")]
    pub(super) stages: Vec<StageBlock>,
}

/// What to do with matching entries.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MatchAction {
    /// Run the nested stages.
    #[keyword("keep", "")]
    Keep,
    /// Drop the entries.
    #[keyword("drop")]
    Drop,
}

pub(super) struct ConditionalPipeline {
    selector: LogSelector,
    /// `None` if matching entries are dropped.
    pipeline: Option<StagePipeline>,
    reason: DropReason,
}

impl MatchStage {
    fn check(&self) -> Result<(), ArgumentError> {
        match (self.action, self.stages.is_empty()) {
            (MatchAction::Keep, true) => {
                return Err(ArgumentError::new(
                    "action",
                    "is \"keep\", which requires at least one stage",
                ));
            }
            (MatchAction::Drop, false) => {
                let reason = "is \"drop\", which does not allow nested stages";
                return Err(ArgumentError::new("action", reason));
            }
            _ => {}
        }
        let selector = LogSelector::new(&self.selector);
        selector
            .map(drop)
            .map_err(|error| ArgumentError::new("selector", error))
    }

    /// # Errors
    /// Fails if the selector or a nested stage is invalid.
    pub(super) fn build(
        &self,
        builder: &mut StageBuilder,
    ) -> Result<ConditionalPipeline, ComponentError> {
        let reason = match self.drop_counter_reason.as_str() {
            "" => "match_stage",
            reason => reason,
        };
        Ok(ConditionalPipeline {
            selector: LogSelector::new(&self.selector)?,
            pipeline: match self.action {
                MatchAction::Keep => Some(StagePipeline::new(&self.stages, builder)?),
                MatchAction::Drop => None,
            },
            reason: builder.drops.for_reason(reason),
        })
    }
}

impl PipelineStage for ConditionalPipeline {
    fn run(&self, lines: Vec<PipelineLine>, pass: &mut PipelinePass<'_>) -> Vec<PipelineLine> {
        let mut picked = Vec::new();
        let mut others = Vec::new();
        for line in lines {
            if self.selector.matches(&line.labels, &line.entry.line) {
                picked.push(line)
            } else {
                others.push(line)
            }
        }
        let Some(pipeline) = &self.pipeline else {
            pass.dropped(Some(&self.reason), picked.len());
            return others;
        };
        for line in &mut picked {
            let labels = line.labels.clone();
            for (name, value) in labels.iter() {
                line.extracted.set_text(name, value);
            }
        }
        let mut out = pipeline.run(picked, pass);
        if out.is_empty() {
            return others;
        }
        // Restore the input order.
        out.append(&mut others);
        out.sort_by_key(|line| line.origin);
        out
    }
}

/// Label matchers and line filters.
#[derive(Clone, Debug)]
struct LogSelector {
    labels: Vec<(String, LabelMatcher)>,
    lines: Vec<LineFilter>,
}

#[derive(Clone, Debug)]
enum LabelMatcher {
    Is(String, bool),
    Matches(RelabelPattern, bool),
}

#[derive(Clone, Debug)]
enum LineFilter {
    Contains(String, bool),
    Matches(Regex, bool),
}

impl LogSelector {
    fn new(text: &str) -> Result<Self, ComponentError> {
        let mut reader = LabelTokenizer::new(text);
        let selector = Self::read(&mut reader);
        selector.with_context(|| format!("{text:?} at byte {}", reader.at()))
    }

    fn read(reader: &mut LabelTokenizer<'_>) -> Result<Self, ComponentError> {
        let mut labels = Vec::new();
        reader.expect("{")?;
        while !reader.consume("}") {
            let name = reader.name().ok_or("expected a label name")?.to_owned();
            let operators = ["=~", "!~", "!=", "="];
            let operator = operators
                .into_iter()
                .find(|operator| reader.consume(operator));
            let operator = operator.ok_or("expected =, !=, =~ or !~")?;
            let value = reader.quoted()?.ok_or("expected a quoted value")?;
            let is_positive = !operator.starts_with('!');
            let matcher = if operator.ends_with('~') {
                let pattern = RelabelPattern::new(&value)?;
                LabelMatcher::Matches(pattern, is_positive)
            } else {
                LabelMatcher::Is(value, is_positive)
            };
            labels.push((name, matcher));
            if !reader.consume(",") {
                reader.expect("}")?;
                break;
            }
        }

        let mut lines = Vec::new();
        while !reader.is_done() {
            let operators = ["|=", "!=", "|~", "!~"];
            let operator = operators
                .into_iter()
                .find(|operator| reader.consume(operator));
            let operator =
                operator.ok_or("expected |=, !=, |~ or !~; other LogQL syntax is not supported")?;
            let value = reader.quoted()?.ok_or("expected a quoted string")?;
            let is_positive = operator.starts_with('|');
            lines.push(if operator.ends_with('~') {
                let regex = compile_regex(&value)?;
                LineFilter::Matches(regex, is_positive)
            } else {
                LineFilter::Contains(value, is_positive)
            });
        }

        Ok(Self { labels, lines })
    }

    fn matches(&self, labels: &Labels, line: &str) -> bool {
        let mut tests = self.labels.iter();
        let labels_match = tests.all(|(name, test)| {
            let value = labels.get(name).unwrap_or_default();
            match test {
                LabelMatcher::Is(expected, wanted) => (expected == value) == *wanted,
                LabelMatcher::Matches(pattern, wanted) => pattern.is_match(value) == *wanted,
            }
        });
        labels_match
            && self.lines.iter().all(|filter| match filter {
                LineFilter::Contains(text, wanted) => line.contains(text.as_str()) == *wanted,
                LineFilter::Matches(regex, wanted) => regex.is_match(line) == *wanted,
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_match_like_loki() {
        let labels: Labels = [("app", "shop"), ("level", "info")].into_iter().collect();
        for (selector, line, expected) in [
            (r#"{app="shop"}"#, "x", true),
            (r#"{app!="shop"}"#, "x", false),
            (r#"{app=~"sh.*", level=~"info|warn"}"#, "x", true),
            (r#"{app=~"sh"}"#, "x", false),
            (r#"{app!~"sh"}"#, "x", true),
            (r#"{none=""}"#, "x", true),
            ("{}", "x", true),
            (r#"{app="shop"} |= "err" != `bad`"#, "an error", true),
            (r#"{app="shop"} |= "err" != "bad""#, "a bad error", false),
            (r#"{app="shop"}|~"e.r"!~"^a""#, "the err", true),
            (r#"{app="shop"} |~ "E.R""#, "err", false),
        ] {
            let selector = LogSelector::new(selector).unwrap();
            assert_eq!(
                selector.matches(&labels, line),
                expected,
                "{selector:?} {line}"
            );
        }
    }

    #[test]
    fn invalid_selectors_are_rejected() {
        for (selector, words) in [
            ("", "expected {"),
            ("{app}", "expected ="),
            (r#"{app="x"} | json"#, "not supported"),
            (r#"{app=~"("}"#, "missing closing )"),
            (r#"{app="x"} |= y"#, "quoted string"),
        ] {
            let error = LogSelector::new(selector).unwrap_err().to_string();
            assert!(error.contains(words), "{selector}: {error}");
        }
    }
}
