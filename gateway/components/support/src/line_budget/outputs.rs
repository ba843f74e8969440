//! Stages the kept lines and the overflow of a batch in one commit.

use std::sync::Arc;

use engine::{
    batch::{Batch, BatchContext, Consumer, Payload, Refusal, Signal, StagedWrites},
    graph::{ComponentContext, Fanout},
};

use super::DROP_REASON;

/// The two outputs of a budget.
#[derive(Debug)]
pub struct BudgetOutputs {
    component: Arc<str>,
    kept: Fanout,
    /// Empty if lines over the budget are dropped.
    overflow: Fanout,
}

impl BudgetOutputs {
    /// Combines the outputs of a component.
    pub fn new(ctx: &ComponentContext, kept: Fanout, overflow: Fanout) -> Self {
        Self {
            component: ctx.id().clone(),
            kept,
            overflow,
        }
    }

    /// The consumers of the lines within the budget.
    pub fn kept(&self) -> &Fanout {
        &self.kept
    }

    /// Whether the lines over the budget are needed.
    pub fn has_overflow(&self) -> bool {
        !self.overflow.is_empty()
    }

    /// Stages a thinned batch. `excess_lines` are over the budget, and `overflow` has them if
    /// [`BudgetOutputs::has_overflow`].
    ///
    /// # Errors
    /// If either output refuses its lines.
    pub async fn forward(
        &self,
        context: BatchContext,
        kept: Payload,
        overflow: Option<Payload>,
        excess_lines: u64,
    ) -> Result<StagedWrites, Refusal> {
        let batch = |payload| Batch {
            context: context.clone(),
            payload,
        };
        let mut staged = StagedWrites::nothing();
        if !kept.is_empty() {
            staged.add_part(self.kept.consume(batch(kept)).await?);
        }

        match overflow.filter(|overflow| !overflow.is_empty()) {
            Some(overflow) => staged.add_part(self.overflow.consume(batch(overflow)).await?),
            None => {
                staged.effects.dropped(
                    &self.component,
                    Signal::Logs,
                    &context.tenant,
                    DROP_REASON,
                    excess_lines,
                );
            }
        }
        Ok(staged)
    }
}
