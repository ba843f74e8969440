//! `stage.match`: applies stages to entries that match a LogQL selector.

use engine::graph::ComponentError;
use support::{ArgumentError, log_selector::LogSelector};

use super::{
    StageBlock, StagePipeline,
    line::PipelineLine,
    stage::{DropReason, PipelinePass, PipelineStage, StageBuilder},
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
            for line in &picked {
                pass.record_dropped_tenant(line);
            }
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
