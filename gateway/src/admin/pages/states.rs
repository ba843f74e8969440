//! Presents the components' lists of states. The overview's entries omit the failures of an
//! unhealthy component, because they are already part of its health.

use ui::{DisplayState, HealthProblem};

use crate::{
    admin::redact,
    app::App,
    graph::{HealthState, NodeKind, NodeView, StateKind, TargetState},
    ledger::{Incident, LedgerAccount},
};

/// The most patterns and files without a match that one component lists on the overview.
const UNMATCHED_MAX: usize = 3;

/// The most failures that one healthy component lists on the overview.
const FAILURES_MAX: usize = 20;

/// The most warnings that one node lists.
const WARNINGS_MAX: usize = 100;

/// The exports through which a component passes targets or receives data.
const LINKING_EXPORTS: [&str; 3] = ["input", "receiver", "targets"];

pub(super) fn display_kind(kind: StateKind) -> DisplayState {
    match kind {
        StateKind::Working => DisplayState::Good,
        StateKind::NoMatch | StateKind::BadInput | StateKind::Down => DisplayState::Waiting,
        StateKind::Failed => DisplayState::Bad,
    }
}

fn to_problem(view: &NodeView, state: &TargetState) -> HealthProblem {
    HealthProblem {
        state: display_kind(state.kind),
        component: Some(view.id.to_string()),
        message: redact::text(&state.message).into_owned(),
        since: Some(state.since),
    }
}

/// Summarizes a component's targets that are down.
pub(super) fn targets_down(view: &NodeView) -> Option<HealthProblem> {
    let (first, count) = view.states.of_kind(StateKind::Down, 1);
    let mut problem = to_problem(view, first.first()?);
    let (working, _) = view.states.of_kind(StateKind::Working, usize::MAX);
    let all = count
        + working
            .iter()
            .filter(|state| !state.name.is_empty())
            .count();
    let first = &problem.message;
    problem.message = match (count, all) {
        (1, 1) => format!("its target is down: {first}"),
        (1, _) => format!("1 of {all} targets is down: {first}"),
        _ => format!("{count} of {all} targets are down, including {first}"),
    };
    Some(problem)
}

/// The last error message of a kind of refusal.
pub(super) fn refusal_message(views: &[NodeView], refusal: &Incident) -> Option<String> {
    let view = views.iter().find(|view| *view.id == *refusal.component)?;
    let mut errors = view.states.input_errors().into_iter();
    let error = errors.find(|error| error.name == refusal.reason)?;
    Some(redact::text(&error.message).into_owned())
}

/// Returns the states that can explain missing data, except those that `refusals` already shows.
pub(super) fn warnings(
    views: &[NodeView],
    accounts: &[LedgerAccount],
    refusals: &[(Incident, u64)],
) -> Vec<HealthProblem> {
    let of_component = |view: &NodeView| -> Vec<HealthProblem> {
        let mut states = view.states.input_errors();
        states.retain(|state| {
            !refusals
                .iter()
                .any(|(refusal, _)| *refusal.component == *view.id && refusal.reason == state.name)
        });

        states.extend(first_states(view, StateKind::NoMatch, UNMATCHED_MAX));

        let dead_end = if is_unconnected(view) {
            Some("no other component refers to it, so it is not part of a pipeline")
        } else {
            samples_nothing(view, accounts)
                .then_some("has dropped all traces so far; check its policies")
        };
        let dead_end = dead_end.map(|message| HealthProblem {
            state: DisplayState::Waiting,
            component: Some(view.id.to_string()),
            message: message.to_owned(),
            since: None,
        });
        states
            .iter()
            .map(|state| to_problem(view, state))
            .chain(dead_end)
            .collect()
    };
    let partial_failures = views
        .iter()
        .filter(|view| view.health.state == HealthState::Healthy)
        .flat_map(|view| {
            let failures = first_states(view, StateKind::Failed, FAILURES_MAX);
            failures
                .into_iter()
                .map(move |state| to_problem(view, &state))
        });
    partial_failures
        .chain(views.iter().flat_map(of_component))
        .take(WARNINGS_MAX)
        .collect()
}

/// Returns up to `limit` states of a kind. The last message counts the omitted ones.
fn first_states(view: &NodeView, kind: StateKind, limit: usize) -> Vec<TargetState> {
    let (mut states, count) = view.states.of_kind(kind, limit);
    if let Some(last) = states.last_mut().filter(|_| count > limit) {
        last.message = format!("{} (and {} more)", last.message, count - limit);
    }
    states
}

/// A tail sampler decides after it has accepted the spans, so only its queues have the outcomes.
fn samples_nothing(view: &NodeView, accounts: &[LedgerAccount]) -> bool {
    let mut own = accounts
        .iter()
        .filter(|account| *account.component == *view.id);
    view.name == "otelcol.processor.tail_sampling"
        && own.clone().all(|account| account.delivered == 0)
        && own.any(|account| account.lost() > 0)
}

/// In a module, an `export` block may refer to the component, and those are not listed.
fn is_unconnected(view: &NodeView) -> bool {
    view.kind == NodeKind::Component
        && view.referenced_by.is_empty()
        && view.module_id().is_empty()
        && App::definition(&view.name).is_some_and(|definition| {
            let exports = (definition.exports)();
            LINKING_EXPORTS
                .iter()
                .any(|name| exports.field(name).is_some())
        })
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
