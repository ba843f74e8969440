//! The web UI, at the same paths as Alloy's. These handlers collect the data that the `ui` crate
//! renders.

mod action;
mod batch;
mod cluster;
mod cluster_totals;
mod component;
mod cost;
mod dead_letter;
mod fleet;
mod live;
mod log_budgets;
mod manage_queue;
mod missing;
mod missing_data;
mod missing_merge;
mod missing_routes;
mod missing_verdicts;
mod overview;
mod pipeline;
mod queues;
pub(super) mod states;
mod tenants;
mod trace;
mod trial;
mod trial_files;
mod value;

pub(super) use component::{ComponentParameters, node_component};
pub(super) use cost::node_cost;
pub(super) use dead_letter::{LetterQuery, node_dead_letter, node_dead_letters};
pub(super) use missing::search_node;
pub(super) use overview::{cluster_overview, overview};
pub(super) use pipeline::node_pipeline;
pub(super) use queues::{cluster_queues, node_queues};

use std::{convert::Infallible, io::Write, sync::Arc, time::SystemTime};

use axum::{
    Router,
    extract::{FromRequestParts, Path, Request},
    http::{
        HeaderMap, HeaderName, HeaderValue, StatusCode,
        header::{
            ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY,
            CONTENT_TYPE, ETAG, IF_NONE_MATCH, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
        },
        request::Parts,
    },
    middleware::{self, Next},
    response::{IntoResponse, Redirect, Response},
    routing::{get, post},
};
use flate2::{Compression, write::GzEncoder};
use ui::PageContext;
use xxhash_rust::xxh3::xxh3_64;

use self::action::ActionNotices;
use super::{auth::AccessPolicy, peer_queries, redact};
use crate::{
    app::{
        App, REMOTE,
        problems::{describe_lag, describe_pause, describe_scope},
    },
    cluster::HandlerGuard,
    graph::{HealthState, NodeView},
    ledger::LedgerAccount,
    telemetry::build_info,
};

/// The Content-Security-Policy: only this server's own resources may load. Labels and log lines are
/// escaped anyway, so this is a second line of defence.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// Headers of all pages and assets. The referrer policy must let browsers send `Origin`, which the
/// CSRF check needs.
const HEADERS: [(HeaderName, HeaderValue); 4] = [
    (CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY)),
    (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
    (REFERRER_POLICY, HeaderValue::from_static("same-origin")),
    (VARY, HeaderValue::from_static("Accept-Encoding")),
];

/// Smaller responses are not worth compressing.
const COMPRESSED_MIN: usize = 2048;

/// The state shared by all pages.
#[derive(Clone)]
struct UiState {
    app: Arc<App>,
    /// The prefix of all paths.
    prefix: Arc<str>,
    node: Arc<str>,
    notices: ActionNotices,
    /// Keeps the handler for queries from other members registered.
    _peer_queries: Arc<HandlerGuard>,
}

/// Returns the routes of the pages under `prefix`, which is empty or starts with a slash, and those
/// of `api`. `access` guards both.
pub(super) fn router(
    app: Arc<App>,
    prefix: &str,
    api: Router<Arc<App>>,
    access: Arc<AccessPolicy>,
) -> Router {
    let node = hostname::get().unwrap_or_default();
    let state = UiState {
        _peer_queries: Arc::new(peer_queries::register_handler(&app)),
        app: app.clone(),
        notices: ActionNotices::default(),
        prefix: prefix.into(),
        node: node.to_string_lossy().into(),
    };

    let at = |path: &str| format!("{prefix}{path}");
    let mut routes = Router::new()
        .route(&at("/"), get(overview::page))
        .route(&at("/graph"), get(pipeline::page))
        .route(&at("/graph/{*module}"), get(pipeline::module_page))
        .route(&at("/remotecfg"), get(pipeline::remote_page))
        .route(&at("/component/{*id}"), get(component::page))
        .route(&at("/reference/{name}"), get(component::reference_page))
        .route(&at("/queues"), get(queues::page))
        .route(&at("/queues/dead-letter"), get(dead_letter::page))
        .route(&at("/queues/replay"), post(queues::replay))
        .route(&at("/queues/remove"), post(queues::remove))
        .route(&at("/queues/manage"), get(manage_queue::page))
        .route(
            &at("/queues/manage/{operation}"),
            get(manage_queue::plan).post(manage_queue::apply),
        )
        .route(&at("/queues/pause"), post(queues::pause))
        .route(&at("/queues/resume"), post(queues::resume))
        .route(&at("/live"), get(live::selection_page))
        .route(&at("/live/{*id}"), get(live::page))
        .route(&at("/watch/{*id}"), get(live::watch))
        .route(&at("/try/{*id}"), get(trial::page).post(trial::run))
        .route(&at("/complete/{*id}"), post(trial::complete))
        .route(&at("/missing"), get(missing::page))
        .route(&at("/cost"), get(cost::page))
        .route(&at("/tenants"), get(tenants::page))
        .route(&at("/fleet"), get(fleet::page))
        .route(&at("/clustering"), get(cluster::page))
        .route(&at("/assets/{name}"), get(serve_asset));

    if !prefix.is_empty() {
        let pages = format!("{prefix}/");
        routes = routes
            .route(prefix, get(overview::page))
            .route("/", get(|| async move { Redirect::temporary(&pages) }));
    }
    let pages: Router<Arc<App>> = routes
        .layer(middleware::from_fn(with_headers))
        .with_state(state.clone());
    api.merge(pages)
        .layer(middleware::from_fn_with_state(access, AccessPolicy::check))
        .layer(middleware::from_fn_with_state(state, action::show_errors))
        .with_state(app)
}

async fn with_headers(request: Request, next: Next) -> Response {
    let mut response = next.run(request).await;
    response.headers_mut().extend(HEADERS);
    response
}

/// Serves a script, style sheet or image.
async fn serve_asset(Path(name): Path<String>, headers: HeaderMap) -> Response {
    let Some(asset) = ui::assets().iter().find(|asset| asset.name == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let version = format!("\"{:x}\"", xxh3_64(asset.text.as_bytes()));
    let client_etag = headers
        .get(IF_NONE_MATCH)
        .and_then(|client_etag| client_etag.to_str().ok());
    let cache_headers = [
        (ETAG, version.clone()),
        (CACHE_CONTROL, "no-cache".to_owned()),
    ];
    if client_etag == Some(version.as_str()) {
        (StatusCode::NOT_MODIFIED, cache_headers).into_response()
    } else {
        (
            cache_headers,
            compressed_response(asset.kind, asset.text.to_owned(), &headers),
        )
            .into_response()
    }
}

/// The context of one page request.
struct PageRequest {
    app: Arc<App>,
    frame: PageContext,
    headers: HeaderMap,
    notices: ActionNotices,
}

impl FromRequestParts<UiState> for PageRequest {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, window: &UiState) -> Result<Self, Infallible> {
        let cluster_status = window.app.services().cluster().status();
        let member = cluster_status.and_then(|cluster_status| {
            let mut peers = cluster_status.peers.into_iter();
            Some(peers.find(|peer| peer.is_self)?.name)
        });
        Ok(Self {
            app: window.app.clone(),
            frame: PageContext {
                prefix: window.prefix.to_string(),
                node: member.unwrap_or_else(|| window.node.to_string()),
                version: build_info::full_version(),
                now: SystemTime::now(),
            },
            headers: parts.headers.clone(),
            notices: window.notices.clone(),
        })
    }
}

impl PageRequest {
    /// Responds with a 404 page.
    fn missing(&self, message: &str) -> Response {
        let page = self.frame.missing(message);
        (StatusCode::NOT_FOUND, self.respond(page)).into_response()
    }

    /// Responds with a page.
    fn respond(&self, page: String) -> Response {
        let fresh = [(CACHE_CONTROL, "no-store")];
        (
            fresh,
            compressed_response("text/html; charset=utf-8", page, &self.headers),
        )
            .into_response()
    }
}

/// Builds a response, compressed with gzip if the client accepts it.
fn compressed_response(kind: &'static str, text: String, headers: &HeaderMap) -> Response {
    let accepted = headers
        .get(ACCEPT_ENCODING)
        .and_then(|accepted| accepted.to_str().ok());
    let kind = (CONTENT_TYPE, HeaderValue::from_static(kind));
    if text.len() >= COMPRESSED_MIN && accepted.is_some_and(|accepted| accepted.contains("gzip")) {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        if let Ok(compressed) = encoder
            .write_all(text.as_bytes())
            .and_then(|()| encoder.finish())
        {
            let encoding = (CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            return ([kind, encoding], compressed).into_response();
        }
    }
    ([kind], text).into_response()
}

/// Converts a health state to the state that the UI displays.
fn display_state(health: HealthState) -> ui::DisplayState {
    match health {
        HealthState::Healthy => ui::DisplayState::Good,
        HealthState::Unknown => ui::DisplayState::Unknown,
        HealthState::Unhealthy | HealthState::Exited => ui::DisplayState::Bad,
    }
}

/// Why a destination's data is delayed.
struct StallReason {
    state: ui::DisplayState,
    message: String,
    since: Option<SystemTime>,
}

impl StallReason {
    /// Returns why the account's data is delayed, if it is.
    fn from_account(account: &LedgerAccount) -> Option<Self> {
        let backlog = account.backlog.as_ref()?;
        if let Some(pause) = &backlog.pause {
            return Some(Self {
                state: ui::DisplayState::Paused,
                message: describe_pause(pause),
                since: Some(pause.since),
            });
        }
        if let Some(lag) = &backlog.lag {
            return Some(Self {
                state: ui::DisplayState::Waiting,
                message: describe_lag(account, lag),
                since: backlog.oldest,
            });
        }
        let failure = backlog.last_failure.as_ref()?;
        Some(Self {
            state: ui::DisplayState::Waiting,
            message: describe_scope(&account.component, &[account.tenant.as_str()])
                + &*redact::text(&failure.message),
            since: failure.since,
        })
    }
}

/// Shows the remote configuration as a module of the `remotecfg` block.
fn with_remote(view: &mut NodeView) {
    if *view.id == *REMOTE {
        view.modules.push(REMOTE.into());
    }
}

/// Returns the component ID in an account name, without the endpoint.
pub(super) fn component_id(component: &str) -> &str {
    component.split('#').next().unwrap_or_default()
}

/// Returns the components of one module, or the top-level ones if `module` is empty.
fn related_components<'a>(
    views: &'a [NodeView],
    module: &'a str,
) -> impl Iterator<Item = (usize, &'a NodeView)> {
    views
        .iter()
        .enumerate()
        .filter(move |(_, view)| view.module_id() == module)
}
