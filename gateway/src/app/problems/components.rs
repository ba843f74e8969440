//! Lists the problems in a component's health and its list of states.

use super::LISTED_MAX;
use crate::{
    app::App,
    batch::Signal,
    graph::{HealthState, NodeKind, NodeView, StateKind, TargetState, TotalFailure},
    ledger::{Incident, LedgerAccount},
    services::{NodeProblem, ProblemKind, ProblemSeverity, Services},
};

/// Omits the input errors that `refusals` already shows.
pub(super) fn list(
    services: &Services,
    view: &NodeView,
    accounts: &[LedgerAccount],
    refusals: &[(Incident, u64)],
) -> Vec<NodeProblem> {
    let health = |kind, severity| {
        vec![NodeProblem::new(kind, severity, &view.health.message).with_since(Some(view.since))]
    };
    // The health message of an unhealthy component already names its failures.
    let mut problems = match view.health.state {
        HealthState::Healthy => warnings(
            ProblemKind::TargetFailed,
            first_states(view, StateKind::Failed),
        ),
        HealthState::Unknown => health(ProblemKind::ComponentStarting, ProblemSeverity::Starting),
        HealthState::Unhealthy | HealthState::Exited => {
            health(ProblemKind::ComponentFailed, ProblemSeverity::Unhealthy)
        }
    };

    let mut input_errors = view.states.input_errors();
    input_errors.retain(|state| {
        !refusals
            .iter()
            .any(|(refusal, _)| *refusal.component == *view.id && refusal.reason == state.name)
    });
    for state in &mut input_errors {
        if let Some((file, line)) = state.stage.and_then(|index| view.locate_stage(index)) {
            state.message = format!("{} ({}:{line})", state.message, file.name());
        }
    }
    problems.extend(targets_down(view));
    let refused = view.states.refusal_messages();
    for mut problem in warnings(ProblemKind::BadInput, input_errors) {
        // The error was written for the client, in the present tense, and can outlast its cause.
        if refused.iter().any(|it| it.reason == problem.id.subject) {
            let error = &problem.message;
            problem.message = format!("refused data in the last two minutes; last error: {error}");
            problem.since = None;
        }
        problems.push(problem);
    }
    problems.extend(warnings(
        ProblemKind::NoMatch,
        first_states(view, StateKind::NoMatch),
    ));
    problems.extend(dead_end(services, view, accounts));
    problems
        .into_iter()
        .map(|problem| problem.with_component(&view.id))
        .collect()
}

fn warnings(kind: ProblemKind, states: Vec<TargetState>) -> Vec<NodeProblem> {
    let warning = |state: TargetState| {
        NodeProblem::new(kind, ProblemSeverity::Warning, &state.message)
            .with_subject(state.name)
            .with_since(Some(state.since))
    };
    states.into_iter().map(warning).collect()
}

/// Returns the first states of a kind. The last message counts the omitted ones.
fn first_states(view: &NodeView, kind: StateKind) -> Vec<TargetState> {
    let (mut states, count) = view.states.of_kind(kind, LISTED_MAX);
    if let Some(last) = states.last_mut().filter(|_| count > LISTED_MAX) {
        last.message = format!("{} (and {} more)", last.message, count - LISTED_MAX);
    }
    states
}

fn targets_down(view: &NodeView) -> Option<NodeProblem> {
    let (mut down, count) = view.states.of_kind(StateKind::Down, 1);
    let TargetState {
        message: first,
        since,
        ..
    } = down.pop()?;
    let (working, _) = view.states.of_kind(StateKind::Working, usize::MAX);
    let all = count
        + working
            .iter()
            .filter(|state| !state.name.is_empty())
            .count();
    let message = match (count, all) {
        (1, 1) => format!("its target is down: {first}"),
        (1, _) => format!("1 of {all} targets is down: {first}"),
        _ => format!("{count} of {all} targets are down, including {first}"),
    };
    Some(
        NodeProblem::new(ProblemKind::TargetDown, ProblemSeverity::Retrying, &message)
            .with_since(Some(since)),
    )
}

fn dead_end(
    services: &Services,
    view: &NodeView,
    accounts: &[LedgerAccount],
) -> Option<NodeProblem> {
    // A Probe or another Prometheus uses an exporter through the admin server.
    let message = if is_unconnected(view) && !services.metrics_endpoints().was_scraped(&view.id) {
        "no other component refers to it, so it is not part of a pipeline"
    } else if samples_nothing(view, accounts) {
        "has dropped all traces so far; check its policies"
    } else {
        return None;
    };
    Some(NodeProblem::new(
        ProblemKind::DeadEnd,
        ProblemSeverity::Warning,
        message,
    ))
}

/// A tail sampler decides after it has accepted the spans, so only its queues have the outcomes.
fn samples_nothing(view: &NodeView, accounts: &[LedgerAccount]) -> bool {
    let own = accounts
        .iter()
        .filter(|account| *account.component == *view.id && account.signal == Signal::Traces);
    view.name == "otelcol.processor.tail_sampling"
        && own.clone().all(|account| account.delivered == 0)
        && own.map(LedgerAccount::lost).sum::<u64>()
            >= TotalFailure::suspicious_drops(&view.id, "not_sampled")
}

/// In a module, an `export` block may refer to the component, and those are not listed.
fn is_unconnected(view: &NodeView) -> bool {
    view.kind == NodeKind::Component
        && view.referenced_by.is_empty()
        && view.module_id().is_empty()
        && App::definition(&view.name).is_some_and(|definition| {
            let exports = (definition.exports)();
            let has_export = |name: &str| exports.field(name).is_some();
            // Database observability forwards its logs even if its targets are not scraped.
            let has_only_targets = has_export("targets") && view.sends_to.is_empty();
            has_export("input") || has_export("receiver") || has_only_targets
        })
}
