//! The live debugging page, and the stream of batches behind it.

use std::time::SystemTime;

use axum::{
    extract::{Path, Query},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use serde::Deserialize;
use serde_json::Value as Json;
use ui::LivePage;

use super::{PageRequest, batch};
use crate::{
    admin::{live, redact},
    app::App,
    graph::NodeView,
};

/// The names under which components export targets.
const TARGETS: [&str; 2] = ["targets", "output"];

/// The type of such an export.
const TARGETS_TYPE: &str = "list(map(string))";

#[derive(Deserialize)]
pub(super) struct SearchQuery {
    /// Search terms for targets.
    #[serde(default)]
    q: String,
}

pub(super) async fn choice(visit: PageRequest) -> Response {
    let views = visit.app.components().await;
    draw(&visit, &views, None, String::new()).await
}

pub(super) async fn page(
    visit: PageRequest,
    Path(id): Path<String>,
    Query(search): Query<SearchQuery>,
) -> Response {
    let views = visit.app.components().await;
    match views.iter().find(|view| *view.id == *id) {
        Some(view) => draw(&visit, &views, Some(view), search.q).await,
        None => visit.missing("No component has this ID."),
    }
}

async fn draw(
    visit: &PageRequest,
    views: &[NodeView],
    watched: Option<&NodeView>,
    search: String,
) -> Response {
    let targets = match watched {
        Some(view) => targets(&visit.app, view).await,
        None => None,
    };
    let ids = |is_meant: &dyn Fn(&NodeView) -> bool| {
        let meant = views.iter().filter(|view| is_meant(view));
        meant.map(|view| view.id.to_string()).collect()
    };
    let live = LivePage {
        is_allowed: visit.app.services().live_debugging().is_allowed(),
        component: watched.map(|view| view.id.to_string()).unwrap_or_default(),
        module: watched
            .map(|view| view.module_id().to_owned())
            .unwrap_or_default(),
        components: ids(&|view| view.can_be_watched),
        discoveries: ids(&|view| export(&view.name).is_some()),
        targets,
        search,
    };
    visit.respond(live.render(&visit.frame))
}

/// Returns the name of the export in which this type of component has its targets.
fn export(name: &str) -> Option<&'static str> {
    let exports = (App::definition(name)?.exports)();
    let is_there = |name: &&str| {
        let field = exports.field(name);
        field.is_some_and(|field| field.type_name == TARGETS_TYPE)
    };
    TARGETS.into_iter().find(is_there)
}

/// Returns a component's current targets, if it exports any.
async fn targets(app: &App, view: &NodeView) -> Option<Vec<Vec<(String, String)>>> {
    let export = export(&view.name)?;
    let mut exports = app.graph_of(&view.id).detail(&view.id).await?.exports;
    redact::json(&mut exports);
    let offered = exports.as_array()?.iter();
    let offered = offered.filter(|field| field["name"] == export);
    let items = offered.filter_map(|field| field["value"]["value"].as_array());
    let label = |field: &Json| {
        let value = &field["value"]["value"];
        let text = value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned);
        (field["key"].as_str().unwrap_or_default().to_owned(), text)
    };
    let target = |target: &Json| {
        let fields = target["value"].as_array().into_iter().flatten();
        fields.map(label).collect()
    };
    Some(items.flatten().map(target).collect())
}

#[derive(Deserialize)]
pub(super) struct WatchParameters {
    /// The fraction of batches to show, from 0 to 1.
    share: Option<String>,
}

/// Streams batches as HTML fragments, one JSON string per line.
pub(super) async fn watch(
    visit: PageRequest,
    Path(id): Path<String>,
    Query(wanted): Query<WatchParameters>,
) -> Response {
    let Some(share) = live::share(wanted.share.as_deref()) else {
        let reason = "the share parameter must be a number from 0 to 1\n";
        return (StatusCode::BAD_REQUEST, reason).into_response();
    };
    let text = |passed: &crate::batch::Batch| {
        let item = batch::decode(passed, SystemTime::now()).render();
        format!("{}\n", Json::from(item))
    };
    live::stream_component(visit.app.clone(), id, share, text).await
}
