//! The graph page.

use std::{cmp::Reverse, collections::HashMap, time::SystemTime};

use axum::{
    extract::{Path, Query},
    response::Response,
};
use serde::Deserialize;
use syntax::FromValue;
use ui::{DisplayState, HealthChange, PageSelection, PipelineNode, PipelinePage};

use super::{
    PageRequest, StallReason, cluster_totals, component_id, display_state, related_components,
    with_remote,
};
use crate::{
    admin::{
        peer_queries::{PeerQuery, query_selected},
        redact,
    },
    app::{App, REMOTE},
    discovery::Target,
    graph::NodeView,
    ledger::LedgerAccount,
};

#[derive(Deserialize)]
pub(super) struct SearchQuery {
    /// Search terms.
    #[serde(default)]
    q: String,
    /// The member to show, or `None` for all.
    node: Option<String>,
}

/// Shows the components that are not in a module.
pub(super) async fn page(request: PageRequest, search: Query<SearchQuery>) -> Response {
    render_page(request, String::new(), search).await
}

/// Shows the components of one module.
pub(super) async fn module_page(
    request: PageRequest,
    Path(module): Path<String>,
    search: Query<SearchQuery>,
) -> Response {
    render_page(request, module, search).await
}

/// Shows the remote configuration.
pub(super) async fn remote_page(request: PageRequest, search: Query<SearchQuery>) -> Response {
    render_page(request, REMOTE.to_owned(), search).await
}

async fn render_page(
    request: PageRequest,
    module: String,
    Query(search): Query<SearchQuery>,
) -> Response {
    let mut selection = PageSelection {
        node: search.node,
        ..PageSelection::default()
    };
    let query = PeerQuery::Pipeline(module.clone());
    let members = query_selected(&request.app, &query, &mut selection).await;
    let nodes = cluster_totals::sum_pipelines(members);
    if nodes.is_none() && selection.unreachable.is_empty() {
        return request.missing("No module has this ID.");
    }
    let pipeline = PipelinePage {
        nodes: nodes.unwrap_or_default(),
        module,
        search: search.q,
        selection,
    };
    request.respond(pipeline.render(&request.frame))
}

/// Returns this node's components in a module, or `None` if it has no such module.
pub(in crate::admin) async fn node_pipeline(app: &App, module: &str) -> Option<Vec<PipelineNode>> {
    let mut views = app.components().await;
    views.iter_mut().for_each(with_remote);
    let is_known = |view: &NodeView| view.modules.iter().any(|known| **known == *module);
    if !module.is_empty() && module != REMOTE && !views.iter().any(is_known) {
        return None;
    }

    let accounts = app.services().ledger().accounts();
    let rates = app.rates(&views);
    let stalls = stall_reasons(&accounts);
    let targets = target_counts(app).await;
    let mut dropped: HashMap<&str, u64> = HashMap::new();
    for account in &accounts {
        *dropped.entry(component_id(&account.component)).or_default() += account.lost();
    }

    let node = |(number, view): (usize, &NodeView)| {
        let HealthChange { state, message, .. } = current_health(&views, view, &stalls);
        PipelineNode {
            id: view.id.to_string(),
            local: view.local_id().to_owned(),
            name: view.name.clone(),
            label: view.label.clone(),
            state,
            message,
            rate: view.can_be_watched.then(|| rates[number].iter().sum()),
            targets: targets.get(&*view.id).copied(),
            dropped: dropped.get(&*view.id).copied().unwrap_or_default(),
            sends_to: view.sends_to.clone(),
            modules: view
                .modules
                .iter()
                .map(|module| module.to_string())
                .collect(),
        }
    };
    Some(related_components(&views, module).map(node).collect())
}

/// Returns the worst of a component's health, its queues and the components in its modules.
pub(super) fn current_health(
    views: &[NodeView],
    view: &NodeView,
    stalls: &HashMap<&str, StallReason>,
) -> HealthChange {
    let own = |view: &NodeView| match (display_state(view.health.state), stalls.get(&*view.id)) {
        (DisplayState::Good, Some(stall)) => HealthChange {
            at: stall.since.unwrap_or_else(SystemTime::now),
            state: stall.state,
            message: stall.message.clone(),
        },
        (state, _) => HealthChange {
            at: view.health.updated,
            state,
            message: view.health.message.clone(),
        },
    };
    let mut worst = own(view);
    for inner in inside_of(views, view) {
        let health = own(inner);
        if health.state > worst.state {
            let message = format!("{}: {}", inner.local_id(), health.message);
            worst = HealthChange { message, ..health };
        }
    }
    worst.message = redact::text(&worst.message).into_owned();
    worst
}

/// Returns the number of targets that each component exports.
async fn target_counts(app: &App) -> HashMap<String, usize> {
    let mut nodes = app.engine().all_exports().await;
    nodes.extend(app.remote().all_exports().await);
    let counts = nodes.iter().filter_map(|(id, exports)| {
        let exports = exports.as_object()?;
        let targets = exports.get("targets").or(exports.get("output"))?;
        Some((
            id.to_string(),
            Vec::<Target>::from_value(targets).ok()?.len(),
        ))
    });
    counts.collect()
}

/// Returns all components in a component's modules.
fn inside_of<'a>(views: &'a [NodeView], view: &'a NodeView) -> impl Iterator<Item = &'a NodeView> {
    let is_in = |inner: &NodeView, module: &str| {
        let rest = inner.id.strip_prefix(module);
        rest.is_some_and(|rest| rest.starts_with('/'))
    };
    let views = views.iter().filter(move |_| !view.modules.is_empty());
    views.filter(move |inner| view.modules.iter().any(|module| is_in(inner, module)))
}

/// Returns why destinations currently receive no data, by component. Of several reasons, it is the
/// worst, and then the oldest.
pub(super) fn stall_reasons(accounts: &[LedgerAccount]) -> HashMap<&str, StallReason> {
    let rank = |stall: &StallReason| (stall.state, Reverse(stall.since));
    let mut worst: HashMap<&str, StallReason> = HashMap::new();
    for account in accounts {
        let id = component_id(&account.component);
        if let Some(stall) = StallReason::from_account(account)
            && worst.get(id).is_none_or(|known| rank(&stall) > rank(known))
        {
            worst.insert(id, stall);
        }
    }
    worst
}
