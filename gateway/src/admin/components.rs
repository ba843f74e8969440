//! Components as JSON, in the format of Alloy's web API.

use std::sync::Arc;

use axum::{
    extract::{Path, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use serde::Serialize;
use serde_json::Value as Json;

use super::redact;
use crate::{
    app::{App, REMOTE},
    graph::{NodeDetail, NodeKind, NodeView},
};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Component {
    name: String,
    #[serde(rename = "type")]
    kind: &'static str,
    #[serde(rename = "localID")]
    local_id: String,
    #[serde(rename = "moduleID")]
    module_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    label: String,
    references_to: Vec<String>,
    referenced_by: Vec<String>,
    data_flow_edges_to: Vec<String>,
    health: HealthResponse,
    /// Always empty, as it is in Alloy.
    original: &'static str,
    arguments: Json,
    exports: Json,
    debug_info: Json,
    live_debugging_enabled: bool,
    #[serde(rename = "createdModuleIDs", skip_serializing_if = "Vec::is_empty")]
    created_module_ids: Vec<Arc<str>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct HealthResponse {
    state: &'static str,
    message: String,
    updated_time: String,
}

impl From<NodeView> for Component {
    fn from(view: NodeView) -> Self {
        Self {
            kind: "block",
            local_id: view.local_id().to_owned(),
            module_id: view.module_id().to_owned(),
            name: view.name,
            label: view.label,
            references_to: view.references_to,
            referenced_by: view.referenced_by,
            data_flow_edges_to: view.sends_to,
            health: HealthResponse {
                state: view.health.state.as_str(),
                message: redact::text(&view.health.message).into_owned(),
                updated_time: humantime::format_rfc3339_millis(view.health.updated).to_string(),
            },
            original: "",
            arguments: Json::Array(Vec::new()),
            exports: Json::Array(Vec::new()),
            debug_info: Json::Array(Vec::new()),
            live_debugging_enabled: view.can_be_watched,
            created_module_ids: view.modules,
        }
    }
}

impl From<NodeDetail> for Component {
    fn from(mut detail: NodeDetail) -> Self {
        for shown in [
            &mut detail.arguments,
            &mut detail.exports,
            &mut detail.debug_info,
        ] {
            redact::json(shown);
        }
        Self {
            arguments: detail.arguments,
            exports: detail.exports,
            debug_info: detail.debug_info,
            ..Self::from(detail.view)
        }
    }
}

/// Lists the components that are not in a module.
pub(super) async fn list(State(app): State<Arc<App>>) -> Response {
    in_module(app.engine().view().await, "", "")
}

/// Lists the components of one module.
pub(super) async fn list_module(State(app): State<Arc<App>>, Path(path): Path<String>) -> Response {
    match module_in(&path) {
        Some(module) => in_module(app.engine().view().await, "", module),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

pub(super) async fn detail(State(app): State<Arc<App>>, Path(id): Path<String>) -> Response {
    detail_response(app.engine().detail(&id).await)
}

/// Lists the top-level components of the remote configuration.
pub(super) async fn list_remote(State(app): State<Arc<App>>) -> Response {
    in_module(app.remote().view().await, REMOTE, REMOTE)
}

/// Lists the components of one module of the remote configuration.
pub(super) async fn list_remote_module(
    State(app): State<Arc<App>>,
    Path(path): Path<String>,
) -> Response {
    match module_in(&path) {
        Some(module) => in_module(app.remote().view().await, REMOTE, module),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

pub(super) async fn remote_detail(State(app): State<Arc<App>>, Path(id): Path<String>) -> Response {
    detail_response(app.remote().detail(&id).await)
}

/// Returns all components with their arguments, exports and debug information.
pub(super) async fn describe_all(app: &App) -> Json {
    let mut all = Vec::new();
    for engine in [app.engine(), app.remote()] {
        for view in engine.view().await {
            all.extend(engine.detail(&view.id).await.map(Component::from));
        }
    }
    serde_json::to_value(all).unwrap_or_default()
}

/// Extracts the ID from `{id}/components`.
fn module_in(path: &str) -> Option<&str> {
    path.strip_suffix("/components")
        .filter(|module| !module.is_empty())
}

/// Lists the components of `module` in the graph with the ID `graph`.
fn in_module(views: Vec<NodeView>, graph: &str, module: &str) -> Response {
    let known = |view: &NodeView| view.modules.iter().any(|id| **id == *module);
    if module != graph && !views.iter().any(known) {
        // Alloy returns this status and message, and its UI depends on them.
        return (StatusCode::INTERNAL_SERVER_ERROR, "module not found\n").into_response();
    }
    // Configuration blocks and imports are graph nodes, but the API does not list them as
    // components.
    let shown = |view: &NodeView| {
        matches!(view.kind, NodeKind::Component | NodeKind::Custom) && view.module_id() == module
    };
    let components = views.into_iter().filter(shown).map(Component::from);
    axum::Json(components.collect::<Vec<_>>()).into_response()
}

fn detail_response(detail: Option<NodeDetail>) -> Response {
    match detail {
        Some(detail) => axum::Json(Component::from(detail)).into_response(),
        None => (StatusCode::NOT_FOUND, "no component has this ID\n").into_response(),
    }
}
