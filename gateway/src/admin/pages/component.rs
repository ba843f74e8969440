//! The detail page of a component.

use std::time::SystemTime;

use axum::{
    extract::{Path, Query},
    response::Response,
};
use serde::Deserialize;
use ui::{ComponentDetails, HealthChange, RelatedComponent, SourceExcerpt};

use super::{
    PageRequest, StallReason, component_id, display_state,
    overview::destination_accounts,
    states::display_kind,
    value::{debug_tables, display_statements},
    with_remote,
};
use crate::{
    admin::{details, redact},
    app::App,
    batch::Signal,
    graph::{BlockSource, Health, HealthState, NodeView},
    ledger::LedgerAccount,
    reference,
};

#[derive(Deserialize)]
pub(super) struct SearchQuery {
    /// Search terms for the component's debug information.
    #[serde(default)]
    q: String,
}

pub(super) async fn page(
    request: PageRequest,
    Path(id): Path<String>,
    Query(search): Query<SearchQuery>,
) -> Response {
    let app = &request.app;
    let engine = app.graph_of(&id);
    let Some(detail) = details::redacted(engine, &id).await else {
        return request.missing("No component has this ID.");
    };

    let views = engine.view().await;
    let mut view = detail.view;
    with_remote(&mut view);
    let mut accounts = app.services().ledger().accounts();
    let rates = app.rates(std::slice::from_ref(&view));
    let rates = Signal::ALL.into_iter().zip(rates.into_iter().flatten());
    accounts.retain(|account| component_id(&account.component) == &*view.id);

    let related = |names: &[String]| related_components(&views, view.module_id(), names);
    let details = ComponentDetails {
        id: view.id.to_string(),
        module: view.module_id().to_owned(),
        name: view.name.clone(),
        purpose: App::definition(&view.name)
            .map(reference::summary)
            .unwrap_or_default(),
        health: longest_stall(&accounts)
            .filter(|_| view.health.state == HealthState::Healthy)
            .into_iter()
            .chain(health_history(detail.healths))
            .collect(),
        rates: rates
            .filter(|(_, rate)| *rate > 0.0)
            .map(|(signal, rate)| (signal.to_string(), rate))
            .collect(),
        refers_to: related(&view.references_to),
        referred_by: related(&view.referenced_by),
        modules: view
            .modules
            .iter()
            .map(|module| module.to_string())
            .collect(),
        arguments: display_statements(&detail.arguments),
        source: source_excerpt(engine.block(&id).await, &view.name),
        exports: display_statements(&detail.exports),
        info: debug_tables(detail.debug_info, &search.q),
        targets: view
            .states
            .all()
            .into_iter()
            .map(|state| HealthChange {
                at: state.since,
                state: display_kind(state.kind),
                message: redact::text(&state.message).into_owned(),
            })
            .collect(),
        accounts: destination_accounts(&views, &accounts),
        can_be_watched: view.can_be_watched,
        can_be_tried: App::can_be_tried(&view.name),
    };
    request.respond(details.render(&request.frame))
}

/// Shows the reference of a component type.
pub(super) async fn reference_page(request: PageRequest, Path(name): Path<String>) -> Response {
    let Some(definition) = App::definition(&name) else {
        return request.missing("No component type has this name.");
    };
    let text = reference::terminal::plain_text(&reference::component(definition));
    request.respond(request.frame.reference(&name, &text))
}

/// Omits the exits of earlier instances, which were replaced because their arguments changed.
fn health_history(
    newest_first: impl IntoIterator<Item = Health>,
) -> impl Iterator<Item = HealthChange> {
    let all = newest_first.into_iter().enumerate();
    all.filter(|(index, health)| *index == 0 || health.state != HealthState::Exited)
        .map(|(_, health)| health_change(health))
}

fn source_excerpt(block: Option<BlockSource>, name: &str) -> SourceExcerpt {
    let Some(BlockSource { file, line, text }) = block else {
        return SourceExcerpt::default();
    };
    SourceExcerpt {
        file,
        line,
        text: App::copyable_source(name, &text),
    }
}

fn health_change(health: Health) -> HealthChange {
    HealthChange {
        at: health.updated,
        state: display_state(health.state),
        message: redact::text(&health.message).into_owned(),
    }
}

/// Returns the longest-lasting reason why the destination receives no data, if there is one.
fn longest_stall(accounts: &[LedgerAccount]) -> Option<HealthChange> {
    let waits = accounts.iter().filter_map(StallReason::from_account);
    let wait = waits.min_by_key(|wait| wait.since)?;
    Some(HealthChange {
        at: wait.since.unwrap_or_else(SystemTime::now),
        state: wait.state,
        message: wait.message,
    })
}

/// Looks up the components of a module by their local names.
fn related_components(views: &[NodeView], module: &str, names: &[String]) -> Vec<RelatedComponent> {
    let found = |name: &String| {
        let mut views = views.iter();
        let view = views.find(|view| view.local_id() == name && view.module_id() == module)?;
        Some(RelatedComponent {
            id: view.id.to_string(),
            local: name.clone(),
            state: display_state(view.health.state),
        })
    };
    names.iter().filter_map(found).collect()
}
