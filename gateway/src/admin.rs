//! The admin server: probes, reload, metrics and the API, with the same paths and responses as
//! Alloy's.
//!
//! It has its own listener, on loopback by default, so that clients that send telemetry cannot
//! reach it.

mod action;
mod auth;
mod cluster;
mod components;
mod cost_report;
mod csrf;
mod dead_letters;
mod details;
mod findings;
mod fleet;
mod flow;
mod handoff;
mod live;
mod live_filter;
mod pages;
mod pause;
mod peer_queries;
mod profiles;
mod queue_operations;
mod status;
mod support;
mod tenants;
mod trial;

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use axum::{
    Router,
    extract::{DefaultBodyLimit, Request, State},
    http::{
        HeaderMap, StatusCode,
        header::{ACCEPT, ALLOW, CONTENT_TYPE},
    },
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::{get, post},
};

pub use auth::warn_if_unprotected;
pub use live::MARK;
pub use trial::{TrialDiagnostic, TrialRequest, TrialResult};

use self::auth::AccessPolicy;
pub(crate) use self::cost_report::{CostReport, CostRow};
pub(crate) use self::support::hide_inline_settings;
pub(crate) use self::tenants::{as_spreadsheet_text, track_peak_series};
use crate::telemetry::redact;
use crate::{
    app::{App, LoadError},
    graph::HealthState,
    telemetry::{CLASSIC, OPEN_METRICS, classic, wants_open_metrics},
};

/// Settings of the admin server.
#[derive(Clone, Copy, Debug)]
pub struct AdminOptions<'a> {
    /// The listen address.
    pub listen: SocketAddr,
    /// The path prefix of the web UI: empty, or starting with a slash. Probes, metrics and Corten's
    /// own API keep their paths.
    pub prefix: &'a str,
    /// Whether support bundles are enabled.
    pub has_support: bool,
    /// Whether `/debug/pprof` is served.
    pub has_pprof: bool,
}

/// Returns all routes of the admin server.
pub fn router(app: Arc<App>, options: AdminOptions<'_>) -> Router {
    let AdminOptions {
        listen,
        prefix,
        has_support,
        has_pprof,
    } = options;
    let reloading = if csrf::may_reload_by_get(listen) {
        get(reload_config).post(reload_config)
    } else {
        get(refuse_get).post(reload_config)
    };
    let access_under = |prefix: &str| {
        Arc::new(AccessPolicy {
            auth: app.services().admin_auth().clone(),
            listen,
            prefix: prefix.to_owned(),
        })
    };

    let ui_api = match prefix {
        "" => alloy_api(),
        // The whole API is also served under the prefix, for clients that only know the URL of the
        // UI.
        prefix => Router::new()
            .nest(prefix, alloy_api().merge(corten_api()))
            .route(&format!("{prefix}/-/reload"), post(reload_config)),
    };
    let ui_routes = pages::router(app.clone(), prefix, ui_api, access_under(prefix));
    let ui_prefix: Arc<str> = prefix.into();

    corten_api()
        .merge(if has_pprof {
            profiles::router()
        } else {
            Router::new()
        })
        .route("/-/ready", get(serve_readiness))
        .route("/-/healthy", get(serve_health))
        .route("/-/reload", reloading)
        .route(
            "/-/support",
            if has_support {
                get(support::bundle)
            } else {
                get(refuse_support)
            },
        )
        .route("/metrics", get(serve_metrics))
        .route("/api/v0/component/{*path}", get(serve_component_metrics))
        .layer(middleware::from_fn_with_state(
            access_under(""),
            AccessPolicy::check,
        ))
        // The routes above take precedence, so any prefix is valid, even one such as `/metrics`.
        .fallback_service(ui_routes)
        .layer(middleware::from_fn(move |request: Request, next: Next| {
            csrf::check(listen, ui_prefix.clone(), request, next)
        }))
        .with_state(app)
}

/// Routes that are specific to Corten.
fn corten_api() -> Router<Arc<App>> {
    Router::new()
        .route("/api/v0/cluster", get(cluster::cluster_status))
        .route("/api/v0/cluster/decommission", post(handoff::decommission))
        .route("/api/v0/cluster/forget", post(cluster::forget_missing))
        .route(
            "/api/v0/wal/adopt",
            post(handoff::adopt).layer(DefaultBodyLimit::max(wal::COMMIT_BYTES_MAX)),
        )
        .route("/api/v0/status", get(status::status))
        .route(
            "/api/v0/dead-letters",
            get(dead_letters::list).delete(dead_letters::remove),
        )
        .route("/api/v0/dead-letters/replay", post(dead_letters::replay))
        .route("/api/v0/cost/report", get(cost_report::serve_json))
        .route("/api/v0/fleet", get(fleet::serve_json))
        .route("/api/v0/tenants", get(tenants::serve_json))
        .route("/api/v0/tenants.csv", get(tenants::serve_csv))
        .route("/api/v0/queues", get(queue_operations::list))
        .route("/api/v0/queues/{operation}", post(queue_operations::change))
        .route("/api/v0/queues/pause", post(pause::pause))
        .route("/api/v0/queues/resume", post(pause::resume))
}

/// The API behind Alloy's web UI, for tools that use it.
fn alloy_api() -> Router<Arc<App>> {
    Router::new()
        .route("/api/v0/web/components", get(components::list))
        .route("/api/v0/web/components/{*id}", get(components::detail))
        .route("/api/v0/web/peers", get(cluster::peers))
        .route("/api/v0/web/debug/{*id}", get(live::watch))
        .route("/api/v0/web/graph", get(flow::stream_root))
        .route("/api/v0/web/graph/{*module}", get(flow::stream_module))
        .route("/api/v0/web/modules/{*path}", get(components::list_module))
        .route(
            "/api/v0/web/remotecfg/components",
            get(components::list_remote),
        )
        .route(
            "/api/v0/web/remotecfg/components/{*id}",
            get(components::remote_detail),
        )
        .route(
            "/api/v0/web/remotecfg/modules/{*path}",
            get(components::list_remote_module),
        )
}

/// Returns the URL of the web UI for a browser on this host.
pub fn ui_url(app: &App, mut listen: SocketAddr, prefix: &str) -> String {
    let scheme = match app.services().admin_auth().encryption().config() {
        Some(_) => "https",
        None => "http",
    };
    if listen.ip().is_unspecified() {
        // A wildcard listener always accepts IPv4, whereas a host can have IPv6 without `::1`.
        listen.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    format!("{scheme}://{listen}{prefix}/")
}

async fn serve_readiness(State(app): State<Arc<App>>) -> Response {
    match app.readiness().await {
        Ok(()) => (StatusCode::OK, "Corten is ready.\n").into_response(),
        Err(missing) => {
            let text = format!("Corten is not ready.\n{missing}\n");
            (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
        }
    }
}

async fn serve_health(State(app): State<Arc<App>>) -> Response {
    let views = app.engine().view().await;
    let ill = |view: &&crate::graph::NodeView| view.health.state >= HealthState::Unhealthy;
    let mut problems: Vec<String> = views
        .iter()
        .filter(ill)
        .map(|view| view.id.to_string())
        .collect();
    let stranded = app.services().ledger().without_consumer().into_iter();
    problems
        .extend(stranded.map(|destination| format!("{destination} (queue without a consumer)")));
    problems.extend(app.log_problems());
    let gossip = app.services().cluster().gossip_fault();
    problems.extend(gossip.map(|fault| format!("cluster gossip: {fault}")));
    if problems.is_empty() {
        return (StatusCode::OK, "All Corten components are healthy.\n").into_response();
    }
    let text = format!("unhealthy components: {}\n", problems.join(", "));
    (StatusCode::INTERNAL_SERVER_ERROR, text).into_response()
}

async fn reload_config(State(app): State<Arc<App>>) -> Response {
    match app.reload().await {
        Ok(()) => {
            let text = match app.readiness().await {
                Ok(()) => "config reloaded\n".to_owned(),
                // The new configuration has replaced the old one, so the reload itself succeeded.
                Err(missing) => format!("config reloaded\n{missing}\n"),
            };
            (StatusCode::OK, text).into_response()
        }
        Err(error @ LoadError::Stopping) => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")).into_response()
        }
        Err(error) => (StatusCode::BAD_REQUEST, format!("{error}\n")).into_response(),
    }
}

async fn refuse_support() -> Response {
    let reason = "support bundles are disabled (--server.http.disable-support-bundle)\n";
    (StatusCode::FORBIDDEN, reason).into_response()
}

async fn refuse_get() -> Response {
    let reason = "reload with POST: GET is only allowed on a loopback listener, because any web page \
         can make a browser send one\n";
    (StatusCode::METHOD_NOT_ALLOWED, [(ALLOW, "POST")], reason).into_response()
}

async fn serve_metrics(State(app): State<Arc<App>>, headers: HeaderMap) -> Response {
    let accept = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    let is_open = wants_open_metrics(accept.unwrap_or_default());
    match app.services().metrics().encode() {
        Ok(text) if is_open => ([(CONTENT_TYPE, OPEN_METRICS)], text).into_response(),
        Ok(text) => ([(CONTENT_TYPE, CLASSIC)], classic(&text)).into_response(),
        Err(_) => (
            StatusCode::INTERNAL_SERVER_ERROR,
            "failed to encode metrics\n",
        )
            .into_response(),
    }
}

/// Serves a component's own metrics endpoint.
async fn serve_component_metrics(State(app): State<Arc<App>>, request: Request) -> Response {
    let metrics_endpoints = app.services().metrics_endpoints();
    let canonical_path = metrics_endpoints.canonical_path(request.uri().path());
    if let Some(path) = &canonical_path
        && let Some(refusal) = auth::refuse_alias(&app, path, request.headers())
    {
        return refusal;
    }
    let scrape =
        canonical_path.and_then(|_| metrics_endpoints.scrape(request.uri(), request.headers()));
    let Some(scrape) = scrape else {
        return (
            StatusCode::NOT_FOUND,
            "no component exposes metrics at this path\n",
        )
            .into_response();
    };
    match scrape.await {
        Ok(serve_component_metrics) => (
            [(CONTENT_TYPE, serve_component_metrics.content_type)],
            serve_component_metrics.body,
        )
            .into_response(),
        Err(error) => {
            let text = format!("{}\n", redact::text(&error.to_string()));
            (StatusCode::INTERNAL_SERVER_ERROR, text).into_response()
        }
    }
}
