//! Presents problems and the states of components.

use ui::{DisplayState, HealthProblem};

use crate::{
    admin::redact,
    app::App,
    graph::{NodeView, StateKind},
    services::{NodeProblem, ProblemKind, ProblemSeverity},
};

pub(super) fn display_kind(kind: StateKind) -> DisplayState {
    match kind {
        StateKind::Working => DisplayState::Good,
        StateKind::Excluded => DisplayState::Unknown,
        StateKind::NoMatch | StateKind::BadInput | StateKind::Down => DisplayState::Waiting,
        StateKind::Failed => DisplayState::Bad,
    }
}

pub(in crate::admin) fn display_problem(problem: NodeProblem) -> HealthProblem {
    HealthProblem {
        state: match problem.severity {
            ProblemSeverity::Warning if problem.id.kind == ProblemKind::TargetFailed => {
                DisplayState::Bad
            }
            ProblemSeverity::Warning | ProblemSeverity::Retrying => DisplayState::Waiting,
            ProblemSeverity::Starting => DisplayState::Unknown,
            ProblemSeverity::Paused => DisplayState::Paused,
            ProblemSeverity::Unhealthy => DisplayState::Bad,
        },
        component: problem.id.component,
        endpoint: Some(problem.id.subject).filter(|subject| {
            problem.id.kind == ProblemKind::DestinationFailing && !subject.is_empty()
        }),
        node: None,
        message: problem.message,
        since: problem.since,
    }
}

/// Describes what a source is reading, or returns `None` if it reads nothing or is not a source.
pub(in crate::admin) fn describe_source(view: &NodeView) -> Option<String> {
    App::definition(&view.name).filter(|definition| definition.is_source())?;
    let (first, count) = view.states.of_kind(StateKind::Working, 2);
    let mut messages: Vec<String> = first.into_iter().map(|state| state.message).collect();
    if count > messages.len() {
        messages.push(format!("and {} more", count - messages.len()));
    }
    (count > 0).then(|| redact::text(&messages.join("; ")).into_owned())
}
