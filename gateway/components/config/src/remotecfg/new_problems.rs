//! Finds the problems that a revision has added to the node's list.

use engine::services::{ProblemId, ProblemKind};

use super::{
    decision::Baseline,
    period::{ObservedProblem, PeriodSummary},
};

impl Baseline {
    /// The lasting problems of a trial that the last good period did not have.
    pub(super) fn new_problems<'a>(
        &self,
        trial: &'a PeriodSummary,
    ) -> Vec<(&'a ProblemId, &'a ObservedProblem)> {
        let is_known = |id| {
            self.periods
                .last()
                .is_some_and(|good| has_problem(good, id, trial))
        };
        trial
            .problems
            .iter()
            .filter(|(id, problem)| problem.is_lasting && !is_known(*id))
            .collect()
    }

    /// Whether a new problem is only named in the verdict.
    pub(super) fn is_tolerated(&self, id: &ProblemId, trial: &PeriodSummary) -> bool {
        let may_send_nothing = self.min_volume == 0.0;
        match id.kind {
            // Removing a source can leave its pipeline unused.
            ProblemKind::DeadEnd => true,
            ProblemKind::BadInput if id.subject.starts_with(ProblemId::ABSENT_FIELD) => true,
            // This includes a rule that drops everything.
            ProblemKind::BadInput => may_send_nothing,
            // Without a subject, the component has no targets.
            ProblemKind::NoMatch if may_send_nothing && id.subject.is_empty() => true,
            // A new source may be meant for an application that only some edges run.
            ProblemKind::NoMatch => self.periods.last().is_some_and(|good| {
                !good
                    .components
                    .iter()
                    .any(|earlier| is_predecessor(earlier, good, id, trial))
            }),
            _ => false,
        }
    }
}

/// Whether a period of the good configuration has a problem of the trial.
pub(super) fn has_problem(good: &PeriodSummary, id: &ProblemId, trial: &PeriodSummary) -> bool {
    good.problems
        .keys()
        .filter(|other| other.kind == id.kind && other.subject == id.subject)
        .filter_map(|other| other.component.as_deref())
        .any(|earlier| is_predecessor(earlier, good, id, trial))
}

/// Whether `earlier` is the problem's component, possibly with another label or in another module.
fn is_predecessor(
    earlier: &str,
    good: &PeriodSummary,
    id: &ProblemId,
    trial: &PeriodSummary,
) -> bool {
    id.component.as_deref().is_some_and(|current| {
        let is_replaced = !trial.components.contains(earlier) && !good.components.contains(current);
        earlier == current || (is_replaced && component_type(earlier) == component_type(current))
    })
}

fn component_type(id: &str) -> &str {
    let local = id.rsplit_once('/').map_or(id, |(_, local)| local);
    local.rsplit_once('.').map_or(local, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absent_field_is_tolerated_unlike_other_bad_input() {
        let baseline = Baseline {
            periods: Vec::new(),
            min_volume: 0.5,
        };
        for (prefix, expected) in [(ProblemId::ABSENT_FIELD, true), ("source", false)] {
            let id = ProblemId {
                kind: ProblemKind::BadInput,
                component: Some("loki.process.a".to_owned()),
                subject: format!("{prefix} error"),
            };
            assert_eq!(
                baseline.is_tolerated(&id, &PeriodSummary::default()),
                expected
            );
        }
    }
}
