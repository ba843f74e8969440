//! Lists recent losses and refusals.

use super::{LISTED_MAX, describe_scope};
use crate::{
    batch::component_of,
    graph::NodeView,
    ledger::{Incident, RecentIncidents},
    services::{NodeProblem, ProblemKind, ProblemSeverity},
};

pub(super) fn list(recent: &RecentIncidents, views: &[NodeView]) -> Vec<NodeProblem> {
    let describe = |(refusal, _): &(Incident, u64)| {
        describe_refusal(refusal, last_error(refusal, &recent.refusals, views))
    };
    let mut problems = describe_largest(&recent.losses, describe_loss);
    problems.extend(describe_largest(&recent.refusals, describe));
    problems
}

/// The last message counts the omitted incidents.
fn describe_largest(
    incidents: &[(Incident, u64)],
    describe: impl Fn(&(Incident, u64)) -> NodeProblem,
) -> Vec<NodeProblem> {
    let mut problems = Vec::from_iter(incidents.iter().take(LISTED_MAX).map(describe));
    if let Some(last) = problems.last_mut().filter(|_| incidents.len() > LISTED_MAX) {
        last.message += &format!(" (and {} more)", incidents.len() - LISTED_MAX);
    }
    problems
}

fn describe_loss((loss, items): &(Incident, u64)) -> NodeProblem {
    let Incident {
        component,
        signal,
        reason,
        ..
    } = loss;
    let noun = if *items == 1 { "item" } else { "items" };
    let scope = describe_scope(component, &[]);
    let message = format!("{scope}dropped {items} {noun} of {signal} (reason {reason})");
    NodeProblem::new(ProblemKind::DataLoss, ProblemSeverity::Unhealthy, &message)
        .with_component(component_of(component))
        .with_subject(format!("{signal}/{reason}"))
}

/// It has no count, because a request that is refused unread has an unknown number of items.
fn describe_refusal(refusal: &Incident, last_error: Option<String>) -> NodeProblem {
    let Incident {
        component,
        signal,
        tenant,
        reason,
    } = refusal;
    let error = last_error
        .map(|message| format!("; last error: {message}"))
        .unwrap_or_default();
    let sender = match tenant.as_str() {
        "" => String::new(),
        tenant => format!(" from tenant {tenant}"),
    };
    let message = format!("refused {signal}{sender} (reason {reason}){error}");
    NodeProblem::new(ProblemKind::Refusing, ProblemSeverity::Retrying, &message)
        .with_component(component_of(component))
        .with_subject(format!("{signal}/{reason}/{tenant}"))
}

/// Returns an error only if it cannot be that of another tenant or signal.
fn last_error(refusal: &Incident, all: &[(Incident, u64)], views: &[NodeView]) -> Option<String> {
    let view = views.iter().find(|view| *view.id == *refusal.component)?;
    let mut messages = view.states.refusal_messages();
    messages.retain(|known| known.reason == refusal.reason);
    if !messages.is_empty() {
        let mut messages = messages.into_iter();
        let own =
            messages.find(|known| known.tenant == refusal.tenant && known.signal == refusal.signal);
        return Some(own?.message);
    }

    // Some listeners publish their errors without a tenant.
    let similar = all.iter().filter(|(other, _)| {
        other.component == refusal.component && other.reason == refusal.reason
    });
    if similar.count() > 1 {
        return None;
    }
    let mut errors = view.states.input_errors().into_iter();
    Some(errors.find(|error| error.name == refusal.reason)?.message)
}
