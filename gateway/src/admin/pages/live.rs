//! The live debugging page, and the stream of batches behind it.

use std::time::SystemTime;

use axum::{
    extract::{Path, Query},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::Value as Json;
use syntax::FromValue;
use ui::{Labels, LivePage, MatchingTargets};

use super::{PageRequest, batch};
use crate::{
    admin::{
        details,
        live::{self, BatchFormatter},
        live_filter::{FilterParameters, LiveFilter},
    },
    app::App,
    discovery::Target,
    graph::NodeView,
    selector::DataSelector,
};

/// The names under which components export targets.
const TARGETS: [&str; 2] = ["targets", "output"];

/// The type of such an export.
const TARGETS_TYPE: &str = "list(map(string))";

/// The response header with the parsed selector, which the page applies to the batches that it
/// already shows.
const SELECTOR_HEADER: &str = "corten-selector";

#[derive(Default, Deserialize)]
pub(super) struct SearchQuery {
    /// Search terms for targets.
    #[serde(default)]
    q: String,
    /// The page of the targets.
    page: Option<usize>,
}

pub(super) async fn selection_page(request: PageRequest) -> Response {
    let views = request.app.components().await;
    render_page(&request, &views, None, &SearchQuery::default()).await
}

pub(super) async fn page(
    request: PageRequest,
    Path(id): Path<String>,
    Query(search): Query<SearchQuery>,
) -> Response {
    let views = request.app.components().await;
    match views.iter().find(|view| *view.id == *id) {
        Some(view) => render_page(&request, &views, Some(view), &search).await,
        None => request.missing("No component has this ID."),
    }
}

async fn render_page(
    request: &PageRequest,
    views: &[NodeView],
    watched: Option<&NodeView>,
    search: &SearchQuery,
) -> Response {
    let targets = match watched {
        Some(view) => current_targets(&request.app, view, search).await,
        None => None,
    };
    let ids = |is_selected: &dyn Fn(&NodeView) -> bool| {
        let meant = views.iter().filter(|view| is_selected(view));
        meant.map(|view| view.id.to_string()).collect()
    };
    let live = LivePage {
        is_allowed: request.app.services().live_debugging().is_allowed(),
        component: watched.map(|view| view.id.to_string()).unwrap_or_default(),
        module: watched
            .map(|view| view.module_id().to_owned())
            .unwrap_or_default(),
        components: ids(&|view| view.can_be_watched),
        discoveries: ids(&|view| targets_export(&view.name).is_some()),
        targets,
    };
    request.respond(live.render(&request.frame))
}

/// Returns the name of the export in which this type of component has its targets.
fn targets_export(name: &str) -> Option<&'static str> {
    let exports = (App::definition(name)?.exports)();
    let is_exported = |name: &&str| {
        let field = exports.field(name);
        field.is_some_and(|field| field.type_name == TARGETS_TYPE)
    };
    TARGETS.into_iter().find(is_exported)
}

/// Returns a component's current targets, if it exports any.
async fn current_targets(
    app: &App,
    view: &NodeView,
    query: &SearchQuery,
) -> Option<MatchingTargets> {
    let search = query.q.as_str();
    let export = targets_export(&view.name)?;
    let detail = details::redacted(app.graph_of(&view.id), &view.id).await?;
    let targets = details::attribute(&detail.exports, export)
        .and_then(|targets| Vec::<Target>::from_value(targets).ok())
        .unwrap_or_default();
    let labels = |target: &Target| -> Labels {
        target
            .iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect()
    };
    Some(match DataSelector::parse(search) {
        Ok(selector) => {
            let is_match = |target: &&Target| {
                selector.is_empty()
                    || selector.matches_target(&Vec::from_iter(target.iter()), false)
            };
            let matches: Vec<&Target> = targets.iter().filter(is_match).collect();
            MatchingTargets::new(matches.into_iter().map(labels), search, query.page)
        }
        Err(error) => MatchingTargets::invalid(search, error.to_string()),
    })
}

#[derive(Deserialize)]
pub(super) struct WatchParameters {
    /// The fraction of batches to show, from 0 to 1.
    share: Option<String>,
}

/// Streams batches as HTML fragments, one JSON string per line. It is empty if no item matches.
pub(super) async fn watch(
    request: PageRequest,
    Path(id): Path<String>,
    Query(parameters): Query<WatchParameters>,
    Query(filter): Query<FilterParameters>,
) -> Response {
    let Some(share) = live::parse_sample_ratio(parameters.share.as_deref()) else {
        let reason = "the share parameter must be a number from 0 to 1\n";
        return (StatusCode::BAD_REQUEST, reason).into_response();
    };
    let filter = match LiveFilter::new(&filter) {
        Ok(filter) => filter,
        Err(error) => return (StatusCode::BAD_REQUEST, format!("{error}\n")).into_response(),
    };
    let selector = serde_json::to_string(&filter.selector).unwrap_or_default();
    let selector = utf8_percent_encode(&selector, NON_ALPHANUMERIC).to_string();

    let text: BatchFormatter = |whole, matching| {
        let item =
            matching.map(|it| batch::batch_view(it, whole.items(), SystemTime::now()).render());
        format!("{}\n", Json::from(item.unwrap_or_default()))
    };
    let response = live::stream_component(request.app.clone(), id, share, filter, text).await;
    ([(SELECTOR_HEADER, selector)], response).into_response()
}
