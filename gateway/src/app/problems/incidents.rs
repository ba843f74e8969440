//! Lists recent losses and refusals.

use super::LISTED_MAX;
use crate::{
    batch::component_of,
    graph::NodeView,
    ledger::{Incident, RecentIncidents},
    services::{NodeProblem, ProblemKind, ProblemSeverity},
};

pub(super) fn list(recent: &RecentIncidents, views: &[NodeView]) -> Vec<NodeProblem> {
    let losses = recent.losses.iter().take(LISTED_MAX).map(describe_loss);
    let refusals = recent.refusals.iter().take(LISTED_MAX);
    losses
        .chain(refusals.map(|(refusal, _)| describe_refusal(refusal, views)))
        .collect()
}

fn describe_loss((loss, items): &(Incident, u64)) -> NodeProblem {
    let Incident {
        component,
        signal,
        reason,
        ..
    } = loss;
    let noun = if *items == 1 { "item" } else { "items" };
    let message = format!("dropped {items} {noun} of {signal} (reason {reason})");
    NodeProblem::new(ProblemKind::DataLoss, ProblemSeverity::Unhealthy, &message)
        .with_component(component_of(component))
        .with_subject(format!("{signal}/{reason}"))
}

/// It has no count, because a request that is refused unread has an unknown number of items.
fn describe_refusal(refusal: &Incident, views: &[NodeView]) -> NodeProblem {
    let Incident {
        component,
        signal,
        tenant,
        reason,
    } = refusal;
    let error = last_error(views, refusal)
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

fn last_error(views: &[NodeView], refusal: &Incident) -> Option<String> {
    let view = views.iter().find(|view| *view.id == *refusal.component)?;
    let mut errors = view.states.input_errors().into_iter();
    Some(errors.find(|error| error.name == refusal.reason)?.message)
}
