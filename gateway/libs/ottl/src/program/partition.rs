//! Splits a request by a condition.

use super::{ConditionFilter, Report};
use crate::EvalError;
use crate::context::{ClientInfo, ContextLevel, EvalContext};
use crate::walk::{ItemVisitor, walk};

impl ConditionFilter {
    /// Returns one request with the matching items and one with the others. All conditions must
    /// have the same context.
    ///
    /// # Errors
    /// With [`ErrorMode::Propagate`](super::ErrorMode::Propagate), returns the first error.
    pub fn partition(
        &self,
        body: &[u8],
        client: &ClientInfo,
        report: Report<'_>,
    ) -> Result<(Vec<u8>, Vec<u8>), EvalError> {
        let mut visitor = PartitionVisitor {
            filter: self,
            report,
            results: Vec::new(),
            replayed: None,
        };
        let rest = walk(self.signal, body, client, &mut visitor)?;
        visitor.replayed = Some(0);
        let matching = walk(self.signal, body, client, &mut visitor)?;
        let or_whole = |part: Option<Vec<u8>>| part.unwrap_or_else(|| body.to_vec());
        Ok((or_whole(matching), or_whole(rest)))
    }
}

/// Evaluates each item in the first pass and reuses the results in the second, so that a condition
/// that depends on the time cannot lose or duplicate an item.
struct PartitionVisitor<'s, 'r> {
    filter: &'s ConditionFilter,
    report: Report<'r>,
    results: Vec<bool>,
    /// The number of results that the second pass has used.
    replayed: Option<usize>,
}

impl ItemVisitor for PartitionVisitor<'_, '_> {
    fn wants(&self, level: ContextLevel) -> bool {
        self.filter.has_conditions_for(level)
    }

    fn drops(&self) -> bool {
        true
    }

    fn visit(
        &mut self,
        level: ContextLevel,
        context: &mut EvalContext<'_>,
    ) -> Result<bool, EvalError> {
        if let Some(index) = self.replayed {
            self.replayed = Some(index + 1);
            return Ok(self.results.get(index) == Some(&true));
        }
        let matches = self.filter.meets(level, context, self.report)?;
        self.results.push(matches);
        Ok(!matches)
    }
}
