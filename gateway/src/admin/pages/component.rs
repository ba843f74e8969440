//! The detail page of a component.

use std::time::SystemTime;

use axum::{
    extract::{Path, Query},
    response::Response,
};
use serde::Deserialize;
use ui::{ComponentDetails, HealthChange, RelatedComponent, SourceExcerpt};

use super::{
    PageRequest, StallReason, overview::destinations, owner, state, value::statements, with_remote,
};
use crate::{
    admin::redact,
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
    visit: PageRequest,
    Path(id): Path<String>,
    Query(search): Query<SearchQuery>,
) -> Response {
    let app = &visit.app;
    let engine = app.graph_of(&id);
    let Some(detail) = engine.detail(&id).await else {
        return visit.missing("No component has this ID.");
    };
    let views = engine.view().await;
    let mut view = detail.view;
    with_remote(&mut view);
    let mut accounts = app.services().ledger().accounts();
    let rates = app.rates(std::slice::from_ref(&view));
    let rates = Signal::ALL.into_iter().zip(rates.into_iter().flatten());
    accounts.retain(|account| owner(&account.component) == &*view.id);
    let around = |names: &[String]| neighbours(&views, view.module_id(), names);
    let details = ComponentDetails {
        id: view.id.to_string(),
        module: view.module_id().to_owned(),
        name: view.name.clone(),
        purpose: App::definition(&view.name)
            .map(reference::summary)
            .unwrap_or_default(),
        health: waits(&accounts)
            .filter(|_| view.health.state == HealthState::Healthy)
            .into_iter()
            .chain(history(detail.healths))
            .collect(),
        rates: rates
            .filter(|(_, rate)| *rate > 0.0)
            .map(|(signal, rate)| (signal.to_string(), rate))
            .collect(),
        refers_to: around(&view.references_to),
        referred_by: around(&view.referenced_by),
        modules: view
            .modules
            .iter()
            .map(|module| module.to_string())
            .collect(),
        arguments: statements(detail.arguments),
        source: source(engine.block(&id).await, &view.name),
        exports: statements(detail.exports),
        info: statements(detail.debug_info),
        search: search.q,
        accounts: destinations(&views, &accounts),
        can_be_watched: view.can_be_watched,
        can_be_tried: App::can_be_tried(&view.name),
    };
    visit.respond(details.render(&visit.frame))
}

/// Shows the reference of a component type.
pub(super) async fn reference_page(visit: PageRequest, Path(name): Path<String>) -> Response {
    let Some(definition) = App::definition(&name) else {
        return visit.missing("No component type has this name.");
    };
    let text = reference::terminal::plain_text(&reference::component(definition));
    visit.respond(visit.frame.reference(&name, &text))
}

/// Omits the exits of earlier instances, which were replaced because their arguments changed.
fn history(newest_first: impl IntoIterator<Item = Health>) -> impl Iterator<Item = HealthChange> {
    let all = newest_first.into_iter().enumerate();
    all.filter(|(index, health)| *index == 0 || health.state != HealthState::Exited)
        .map(|(_, health)| change(health))
}

fn source(block: Option<BlockSource>, name: &str) -> SourceExcerpt {
    let Some(BlockSource { file, line, text }) = block else {
        return SourceExcerpt::default();
    };
    SourceExcerpt {
        file,
        line,
        text: redact::source(&text, &App::secrets(name)),
    }
}

fn change(health: Health) -> HealthChange {
    HealthChange {
        at: health.updated,
        state: state(health.state),
        message: redact::text(&health.message).into_owned(),
    }
}

/// Returns the longest-lasting reason why the destination receives no data, if there is one.
fn waits(accounts: &[LedgerAccount]) -> Option<HealthChange> {
    let waits = accounts.iter().filter_map(StallReason::of);
    let wait = waits.min_by_key(|wait| wait.since)?;
    Some(HealthChange {
        at: wait.since.unwrap_or_else(SystemTime::now),
        state: wait.state,
        message: wait.message,
    })
}

/// Looks up the components of a module by their local names.
fn neighbours(views: &[NodeView], module: &str, names: &[String]) -> Vec<RelatedComponent> {
    let found = |name: &String| {
        let mut views = views.iter();
        let view = views.find(|view| view.local_id() == name && view.module_id() == module)?;
        Some(RelatedComponent {
            id: view.id.to_string(),
            local: name.clone(),
            state: state(view.health.state),
        })
    };
    names.iter().filter_map(found).collect()
}
