//! Components as JSON, in the format of Alloy's web API.

use std::{
    convert::Infallible,
    io::{self, Write},
    sync::Arc,
};

use axum::{
    body::Body,
    extract::{Path, State},
    http::{HeaderName, StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use serde::Serialize;

use super::{
    details::{self, ComponentJson},
    redact,
};
use crate::{
    app::{App, REMOTE},
    graph::{NodeDetail, NodeKind, NodeView},
};

/// The components of a support bundle divide this number of targets per list among them.
const BUNDLE_TARGETS: usize = 2000;

/// The targets per list that a component has in a support bundle regardless.
const BUNDLE_TARGETS_MIN: usize = 10;

const JSON: [(HeaderName, &str); 1] = [(CONTENT_TYPE, "application/json")];

/// A component without its arguments, exports and debug information.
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
    live_debugging_enabled: bool,
    #[serde(rename = "createdModuleIDs", skip_serializing_if = "Vec::is_empty")]
    created_module_ids: Vec<Arc<str>>,
    /// The number of targets and debug blocks that a support bundle omits.
    #[serde(skip_serializing_if = "Option::is_none")]
    omitted_items: Option<usize>,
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
            live_debugging_enabled: view.can_be_watched,
            created_module_ids: view.modules,
            omitted_items: None,
        }
    }
}

fn encode_detail(detail: NodeDetail, omitted: usize) -> ComponentJson {
    let summary = Component {
        omitted_items: (omitted > 0).then_some(omitted),
        ..Component::from(detail.view)
    };
    ComponentJson::new(
        &summary,
        [detail.arguments, detail.exports, detail.debug_info],
    )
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
    detail_response(details::redacted(app.engine(), &id).await)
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
    detail_response(details::redacted(app.remote(), &id).await)
}

/// Writes an array of all components, one per line, with long lists of targets truncated.
pub(super) async fn write_all(app: &App, output: &mut (impl Write + Send)) -> io::Result<()> {
    output.write_all(b"[")?;
    let mut separator = "\n";
    for engine in [app.engine(), app.remote()] {
        let views = engine.view().await;
        let count = (BUNDLE_TARGETS / views.len().max(1)).max(BUNDLE_TARGETS_MIN);
        for view in views {
            let Some(mut detail) = engine.detail_of(view).await else {
                continue;
            };
            let omitted = details::truncate_and_redact(&mut detail, count);
            output.write_all(separator.as_bytes())?;
            separator = ",\n";
            encode_detail(detail, omitted).try_for_each(|chunk| output.write_all(&chunk))?;
        }
    }
    output.write_all(b"\n]\n")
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
    let mut body = vec![b'['];
    for (index, view) in views.into_iter().filter(shown).enumerate() {
        if index > 0 {
            body.push(b',');
        }
        body.extend(ComponentJson::new(&Component::from(view), Default::default()).flatten());
    }
    body.push(b']');
    (JSON, body).into_response()
}

/// A response of a single chunk has a `Content-Length`.
fn stream_body(json: ComponentJson) -> Body {
    let mut chunks = json.peekable();
    let first = chunks.next().unwrap_or_default();
    if chunks.peek().is_none() {
        return first.into();
    }
    let chunks = std::iter::once(first).chain(chunks);
    Body::from_stream(futures::stream::iter(chunks.map(Ok::<_, Infallible>)))
}

fn detail_response(detail: Option<NodeDetail>) -> Response {
    match detail {
        Some(detail) => (JSON, stream_body(encode_detail(detail, 0))).into_response(),
        None => (StatusCode::NOT_FOUND, "no component has this ID\n").into_response(),
    }
}
