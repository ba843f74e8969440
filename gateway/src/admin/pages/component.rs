//! The detail page of a component.

use std::collections::HashMap;

use axum::{
    extract::{Path, Query},
    response::Response,
};
use serde::{Deserialize, Serialize};
use ui::{
    ComponentDetails, ComponentMembers, HealthChange, MemberHealth, Pagination, PipelineNode,
    RelatedComponent, SourceExcerpt,
};

use super::{
    PageRequest, StallReason, component_id, display_state,
    overview::destination_accounts,
    pipeline::{current_health, stall_reasons},
    states::display_kind,
    value::{debug_tables, display_statements},
    with_remote,
};
use crate::{
    admin::{
        details,
        peer_queries::{PeerQuery, PeerResponses, query_all, query_member},
        redact,
    },
    app::App,
    batch::Signal,
    graph::{BlockSource, Health, HealthState, NodeView},
    reference,
};

/// Maximum number of states on a page.
const STATES_MAX: usize = 20;

/// The query parameters. They are also sent to the member whose component is shown.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::admin) struct ComponentParameters {
    /// The member to show, or `None` for the one with the worst state.
    node: Option<String>,
    /// Search terms for the component's debug information.
    q: String,
    /// The page of the debug information.
    page: Option<usize>,
    /// The page of the states.
    state_page: Option<usize>,
}

pub(super) async fn page(
    request: PageRequest,
    Path(id): Path<String>,
    Query(parameters): Query<ComponentParameters>,
) -> Response {
    let app = &request.app;
    let all = Box::pin(member_health(app, &id)).await;
    let members = ComponentMembers::new(all, parameters.node.as_deref(), &request.frame.node);
    let details: Option<ComponentDetails> = match members.shown() {
        Some(node) if node != request.frame.node => {
            let query = PeerQuery::Component(id.clone(), parameters);
            let response = query_member(app, node, &query).await;
            response.and_then(|text| serde_json::from_str(&text).ok())
        }
        _ => Box::pin(node_component(app, &id, &parameters)).await,
    };
    match details {
        Some(details) => {
            request.respond(ComponentDetails { members, ..details }.render(&request.frame))
        }
        None if members.shown().is_some() => {
            request.respond(members.render_summary(&request.frame, &id))
        }
        None => request.missing("No component has this ID."),
    }
}

/// Returns the component's state on each member of a cluster, from the same query as the graph.
async fn member_health(app: &App, id: &str) -> Vec<MemberHealth> {
    if !app.services().cluster().is_clustered() {
        return Vec::new();
    }
    let module = id.rsplit_once('/').map_or("", |(module, _)| module);
    let query = PeerQuery::Pipeline(module.to_owned());
    let PeerResponses { given, silent } = query_all::<Option<Vec<PipelineNode>>>(app, &query).await;

    let mut members = Vec::new();
    for (node, components) in given {
        let found = components.into_iter().flatten().find(|it| it.id == id);
        members.push(MemberHealth {
            node,
            state: found.as_ref().map(|component| component.state),
            message: found.map_or_else(|| "has no such component".to_owned(), |it| it.message),
        });
    }
    members.extend(silent.into_iter().map(|node| MemberHealth {
        node,
        state: None,
        message: "did not respond".to_owned(),
    }));
    members
}

/// Returns the details of a component on this node, or `None` if it has no such component.
pub(in crate::admin) async fn node_component(
    app: &App,
    id: &str,
    parameters: &ComponentParameters,
) -> Option<ComponentDetails> {
    let engine = app.graph_of(id);
    let detail = details::redacted(engine, id).await?;

    let views = app.components().await;
    let mut view = detail.view;
    with_remote(&mut view);
    let mut accounts = app.services().ledger().accounts();
    let stalls = stall_reasons(&accounts);
    let current = current_health(&views, &view, &stalls);
    let [refers_to, referred_by] = [&view.references_to, &view.referenced_by]
        .map(|names| related_components(&views, view.module_id(), names, &stalls));
    drop(stalls);
    let rates = app.rates(std::slice::from_ref(&view));
    let rates = Signal::ALL.into_iter().zip(rates.into_iter().flatten());
    accounts.retain(|account| component_id(&account.component) == &*view.id);
    let states = view.states.all();
    let target_pages = Pagination::new(parameters.state_page, STATES_MAX, states.len());

    Some(ComponentDetails {
        id: view.id.to_string(),
        module: view.module_id().to_owned(),
        name: view.name.clone(),
        purpose: App::definition(&view.name)
            .map(reference::summary)
            .unwrap_or_default(),
        health: Some(current)
            .filter(|current| current.state != display_state(view.health.state))
            .into_iter()
            .chain(health_history(detail.healths))
            .collect(),
        rates: rates
            .filter(|(_, rate)| *rate > 0.0)
            .map(|(signal, rate)| (signal.to_string(), rate))
            .collect(),
        refers_to,
        referred_by,
        modules: view
            .modules
            .iter()
            .map(|module| module.to_string())
            .collect(),
        arguments: display_statements(&detail.arguments),
        source: source_excerpt(engine.block(id).await, &view.name),
        exports: display_statements(&detail.exports),
        info: debug_tables(detail.debug_info, &parameters.q, parameters.page),
        target_pages,
        targets: target_pages
            .select(states)
            .map(|state| HealthChange {
                at: state.since,
                state: display_kind(state.kind),
                message: redact::text(&state.message).into_owned(),
            })
            .collect(),
        accounts: destination_accounts(&views, &accounts),
        can_be_watched: view.can_be_watched,
        can_be_tried: App::can_be_tried(&view.name),
        members: ComponentMembers::default(),
    })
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

/// Looks up the components of a module by their local names.
fn related_components(
    views: &[NodeView],
    module: &str,
    names: &[String],
    stalls: &HashMap<&str, StallReason>,
) -> Vec<RelatedComponent> {
    let found = |name: &String| {
        let view = views
            .iter()
            .find(|view| view.local_id() == name && view.module_id() == module)?;
        Some(RelatedComponent {
            id: view.id.to_string(),
            local: name.clone(),
            state: current_health(views, view, stalls).state,
        })
    };
    names.iter().filter_map(found).collect()
}
