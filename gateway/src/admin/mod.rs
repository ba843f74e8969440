//! The admin server: probes, reload, metrics and the API, under Alloy's paths and with Alloy's words.
//!
//! It is a listener of its own, on loopback unless told otherwise: who sends data has no business
//! here.

mod cluster;
mod components;
mod dead_letters;
mod door;
mod findings;
mod flow;
mod guard;
mod halts;
mod live;
mod pages;
mod profiles;
mod questions;
mod queue_operations;
mod status;
mod support;
mod trial;

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
};

use axum::{
    Router,
    extract::{Request, State},
    http::{
        HeaderMap, StatusCode,
        header::{ACCEPT, ALLOW, CONTENT_TYPE},
    },
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::{get, post},
};

pub use live::MARK;
pub use trial::{Answer, Finding, Task};

use crate::telemetry::redact;
use crate::{
    app::{App, LoadError},
    graph::HealthState,
    telemetry::{CLASSIC, OPEN_METRICS, classic, wants_open_metrics},
};

/// How the admin server is to be.
#[derive(Clone, Copy, Debug)]
pub struct Options<'a> {
    /// Where it listens.
    pub listen: SocketAddr,
    /// What stands before the paths of pages: nothing, or it begins with a slash. Probes, metrics and the rest of
    /// the API are where they always are.
    pub prefix: &'a str,
    /// Whether it makes support bundles.
    pub has_support: bool,
}

/// All routes of the admin server.
pub fn router(app: Arc<App>, options: Options<'_>) -> Router {
    let Options {
        listen,
        prefix,
        has_support,
    } = options;
    let reloading = match guard::may_reload_by_get(listen) {
        true => get(reload).post(reload),
        false => get(refuse_get).post(reload),
    };
    let gate = app.services().gate().clone();
    let routes = match prefix {
        "" => web().merge(own()),
        // Who has the address of the pages finds all of the API below it.
        prefix => own().nest(prefix, web().merge(own())),
    };
    routes
        .merge(pages::router(app.clone(), prefix))
        .merge(profiles::router())
        .route("/-/ready", get(ready))
        .route("/-/healthy", get(healthy))
        .route("/-/reload", reloading)
        .route(
            "/-/support",
            if has_support {
                get(support::bundle)
            } else {
                get(refuse_support)
            },
        )
        .route("/metrics", get(metrics))
        .route("/api/v0/component/{*path}", get(exhibit))
        .layer(middleware::from_fn(move |request: Request, next: Next| {
            door::check(gate.clone(), request, next)
        }))
        .layer(middleware::from_fn(move |request: Request, next: Next| {
            guard::check(listen, request, next)
        }))
        .with_state(app)
}

/// What Alloy does not have.
fn own() -> Router<Arc<App>> {
    Router::new()
        .route("/api/v0/cluster", get(cluster::standing))
        .route("/api/v0/status", get(status::status))
        .route(
            "/api/v0/dead-letters",
            get(dead_letters::list).delete(dead_letters::remove),
        )
        .route("/api/v0/dead-letters/replay", post(dead_letters::replay))
        .route("/api/v0/queues", get(queue_operations::list))
        .route("/api/v0/queues/{operation}", post(queue_operations::change))
        .route("/api/v0/queues/pause", post(halts::pause))
        .route("/api/v0/queues/resume", post(halts::resume))
}

/// What Alloy's pages are made of, for tools that know it.
fn web() -> Router<Arc<App>> {
    Router::new()
        .route("/api/v0/web/components", get(components::list))
        .route("/api/v0/web/components/{*id}", get(components::detail))
        .route("/api/v0/web/peers", get(cluster::peers))
        .route("/api/v0/web/debug/{*id}", get(live::watch))
        .route("/api/v0/web/graph", get(flow::outside))
        .route("/api/v0/web/graph/{*module}", get(flow::inside))
        .route("/api/v0/web/modules/{*path}", get(components::of_module))
        .route("/api/v0/web/remotecfg/components", get(components::remote))
        .route(
            "/api/v0/web/remotecfg/components/{*id}",
            get(components::remote_detail),
        )
        .route(
            "/api/v0/web/remotecfg/modules/{*path}",
            get(components::of_remote_module),
        )
}

/// The address of the pages, for a browser on this machine.
pub fn window(app: &App, mut listen: SocketAddr, prefix: &str) -> String {
    let scheme = match app.services().gate().encryption().config() {
        Some(_) => "https",
        None => "http",
    };
    if listen.ip().is_unspecified() {
        listen.set_ip(match listen {
            SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    format!("{scheme}://{listen}{prefix}/")
}

async fn ready(State(app): State<Arc<App>>) -> Response {
    match app.readiness().await {
        Ok(()) => (StatusCode::OK, "Corten is ready.\n").into_response(),
        Err(missing) => {
            let text = format!("Corten is not ready.\n{missing}\n");
            (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
        }
    }
}

async fn healthy(State(app): State<Arc<App>>) -> Response {
    let views = app.engine().view().await;
    let ill = |view: &&crate::graph::NodeView| view.health.state >= HealthState::Unhealthy;
    let mut problems: Vec<String> = views
        .iter()
        .filter(ill)
        .map(|view| view.id.to_string())
        .collect();
    problems.extend(app.log_problems());
    let gossip = app.services().tier().gossip_fault();
    problems.extend(gossip.map(|fault| format!("the cluster's gossip: {fault}")));
    if problems.is_empty() {
        return (StatusCode::OK, "All Corten components are healthy.\n").into_response();
    }
    let text = format!("unhealthy components: {}\n", problems.join(", "));
    (StatusCode::INTERNAL_SERVER_ERROR, text).into_response()
}

async fn reload(State(app): State<Arc<App>>) -> Response {
    match app.reload().await {
        Ok(()) => {
            let text = match app.readiness().await {
                Ok(()) => "config reloaded\n".to_owned(),
                // It was loaded, and the one before is gone: that is no failure to load.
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
    let reason = "support bundles are switched off (--server.http.disable-support-bundle)\n";
    (StatusCode::FORBIDDEN, reason).into_response()
}

async fn refuse_get() -> Response {
    let reason = "reload with POST: this server is not on loopback alone, and any web page can make \
                  a browser send a GET\n";
    (StatusCode::METHOD_NOT_ALLOWED, [(ALLOW, "POST")], reason).into_response()
}

async fn metrics(State(app): State<Arc<App>>, headers: HeaderMap) -> Response {
    let accept = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    let is_open = wants_open_metrics(accept.unwrap_or_default());
    match app.services().metrics().encode() {
        Ok(text) if is_open => ([(CONTENT_TYPE, OPEN_METRICS)], text).into_response(),
        Ok(text) => ([(CONTENT_TYPE, CLASSIC)], classic(&text)).into_response(),
        Err(_) => (
            StatusCode::INTERNAL_SERVER_ERROR,
            "metrics cannot be encoded\n",
        )
            .into_response(),
    }
}

/// What a component shows to scrapers.
async fn exhibit(State(app): State<Arc<App>>, request: Request) -> Response {
    let metrics_endpoints = app.services().metrics_endpoints();
    let Some(shown) = metrics_endpoints.look(request.uri(), request.headers()) else {
        return (StatusCode::NOT_FOUND, "no component shows anything there\n").into_response();
    };
    match shown.await {
        Ok(exhibit) => ([(CONTENT_TYPE, exhibit.content_type)], exhibit.body).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error + "\n").into_response(),
    }
}
