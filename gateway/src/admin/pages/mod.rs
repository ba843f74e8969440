//! The pages for people, at the paths that Alloy's have: what `ui` draws, filled with what the gateway knows.

mod batch;
mod cluster;
mod component;
mod cost;
mod live;
mod manage_queue;
mod missing;
mod overview;
mod pipeline;
mod queues;
mod trace;
mod trial;
mod value;

pub(super) use overview::overview;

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
use ui::Frame;
use xxhash_rust::xxh3::xxh3_64;

use super::{questions, redact};
use crate::{
    app::{App, REMOTE},
    cluster::Open,
    graph::{HealthState, NodeView},
    ledger::{Account, ManualPause},
};

/// What a browser may do with a page: run and load what this server has, and nothing else. Labels and log lines are
/// text already; this is for the day on which one is not.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// Headers of all pages and their files. Browsers have to go on saying where a request comes from, which the guard
/// wants to know.
const HEADERS: [(HeaderName, HeaderValue); 4] = [
    (CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY)),
    (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
    (REFERRER_POLICY, HeaderValue::from_static("same-origin")),
    (VARY, HeaderValue::from_static("Accept-Encoding")),
];

/// Less is not worth packing.
const PACKED_MIN: usize = 2048;

/// What pages are made of.
#[derive(Clone)]
struct Window {
    app: Arc<App>,
    /// What stands before all paths.
    prefix: Arc<str>,
    node: Arc<str>,
    /// Other members are answered as long as there are pages.
    _desk: Arc<Open>,
}

/// The pages below a prefix, which is empty or begins with a slash.
pub(super) fn router<S>(app: Arc<App>, prefix: &str) -> Router<S> {
    let node = hostname::get().unwrap_or_default();
    let window = Window {
        _desk: Arc::new(questions::open(&app)),
        app,
        prefix: prefix.into(),
        node: node.to_string_lossy().into(),
    };
    let at = |path: &str| format!("{prefix}{path}");
    let mut routes = Router::new()
        .route(&at("/"), get(overview::page))
        .route(&at("/graph"), get(pipeline::page))
        .route(&at("/graph/{*module}"), get(pipeline::inside))
        .route(&at("/remotecfg"), get(pipeline::remote))
        .route(&at("/component/{*id}"), get(component::page))
        .route(&at("/queues"), get(queues::page))
        .route(&at("/queues/replay"), post(queues::replay))
        .route(&at("/queues/remove"), post(queues::remove))
        .route(&at("/queues/manage"), get(manage_queue::page))
        .route(
            &at("/queues/manage/{operation}"),
            get(manage_queue::plan).post(manage_queue::apply),
        )
        .route(&at("/queues/pause"), post(queues::pause))
        .route(&at("/queues/resume"), post(queues::resume))
        .route(&at("/live"), get(live::choice))
        .route(&at("/live/{*id}"), get(live::page))
        .route(&at("/watch/{*id}"), get(live::watch))
        .route(&at("/try/{*id}"), get(trial::page).post(trial::run))
        .route(&at("/complete/{*id}"), post(trial::complete))
        .route(&at("/missing"), get(missing::page))
        .route(&at("/cost"), get(cost::page))
        .route(&at("/clustering"), get(cluster::page))
        .route(&at("/assets/{name}"), get(asset));
    if !prefix.is_empty() {
        let pages = format!("{prefix}/");
        routes = routes
            .route(prefix, get(overview::page))
            .route("/", get(|| async move { Redirect::temporary(&pages) }));
    }
    routes
        .layer(middleware::from_fn(with_headers))
        .with_state(window)
}

async fn with_headers(request: Request, next: Next) -> Response {
    let mut response = next.run(request).await;
    response.headers_mut().extend(HEADERS);
    response
}

/// A file that pages refer to.
async fn asset(Path(name): Path<String>, headers: HeaderMap) -> Response {
    let Some(asset) = ui::assets().iter().find(|asset| asset.name == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let version = format!("\"{:x}\"", xxh3_64(asset.text.as_bytes()));
    let kept = headers
        .get(IF_NONE_MATCH)
        .and_then(|kept| kept.to_str().ok());
    let about = [
        (ETAG, version.clone()),
        (CACHE_CONTROL, "no-cache".to_owned()),
    ];
    match kept == Some(version.as_str()) {
        true => (StatusCode::NOT_MODIFIED, about).into_response(),
        false => (about, packed(asset.kind, asset.text.to_owned(), &headers)).into_response(),
    }
}

/// Somebody who looks at a page.
struct Visit {
    app: Arc<App>,
    frame: Frame,
    headers: HeaderMap,
}

impl FromRequestParts<Window> for Visit {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, window: &Window) -> Result<Self, Infallible> {
        let standing = window.app.services().tier().standing();
        let member = standing.and_then(|standing| {
            let mut peers = standing.peers.into_iter();
            Some(peers.find(|peer| peer.is_self)?.name)
        });
        Ok(Self {
            app: window.app.clone(),
            frame: Frame {
                prefix: window.prefix.to_string(),
                node: member.unwrap_or_else(|| window.node.to_string()),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                now: SystemTime::now(),
            },
            headers: parts.headers.clone(),
        })
    }
}

impl Visit {
    /// Says that there is no such page.
    fn missing(&self, sentence: &str) -> Response {
        let page = self.frame.missing(sentence);
        (StatusCode::NOT_FOUND, self.answer(page)).into_response()
    }

    /// Shows a page.
    fn answer(&self, page: String) -> Response {
        let fresh = [(CACHE_CONTROL, "no-store")];
        (
            fresh,
            packed("text/html; charset=utf-8", page, &self.headers),
        )
            .into_response()
    }
}

/// A text, packed if whoever asks can unpack it.
fn packed(kind: &'static str, text: String, headers: &HeaderMap) -> Response {
    let accepted = headers
        .get(ACCEPT_ENCODING)
        .and_then(|accepted| accepted.to_str().ok());
    let kind = (CONTENT_TYPE, HeaderValue::from_static(kind));
    if text.len() >= PACKED_MIN && accepted.is_some_and(|accepted| accepted.contains("gzip")) {
        let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
        if let Ok(packed) = packer
            .write_all(text.as_bytes())
            .and_then(|()| packer.finish())
        {
            let encoding = (CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            return ([kind, encoding], packed).into_response();
        }
    }
    ([kind], text).into_response()
}

/// How a component is, by shape and colour.
fn state(health: HealthState) -> ui::State {
    match health {
        HealthState::Healthy => ui::State::Good,
        HealthState::Unknown => ui::State::Unknown,
        HealthState::Unhealthy | HealthState::Exited => ui::State::Bad,
    }
}

/// Why a destination gets nothing at the moment.
struct Wait {
    state: ui::State,
    message: String,
    since: Option<SystemTime>,
}

impl Wait {
    /// What the destination of an account waits for, if it does.
    fn of(account: &Account) -> Option<Self> {
        let owed = account.owed.as_ref()?;
        if let Some(halt) = &owed.halt {
            return Some(Self::paused(halt));
        }
        let setback = owed.setback.as_ref()?;
        Some(Self {
            state: ui::State::Waiting,
            message: redact::text(&setback.message).into_owned(),
            since: setback.since,
        })
    }

    fn paused(halt: &ManualPause) -> Self {
        let ManualPause { name, since } = halt;
        let message = format!(
            "delivery is paused; whoever may use this admin server can resume it, under Queues or with `corten queue \
             resume {name}`"
        );
        Self {
            state: ui::State::Paused,
            message,
            since: Some(*since),
        }
    }
}

/// What a server told the gateway to run is found inside of the block that asks it.
fn with_remote(view: &mut NodeView) {
    if *view.id == *REMOTE {
        view.modules.push(REMOTE.into());
    }
}

/// The component that an account is of, without its endpoint.
pub(super) fn owner(component: &str) -> &str {
    component.split('#').next().unwrap_or_default()
}

/// The views beside each other: the inside of a module, or what is in none.
fn beside<'a>(
    views: &'a [NodeView],
    module: &'a str,
) -> impl Iterator<Item = (usize, &'a NodeView)> {
    views
        .iter()
        .enumerate()
        .filter(move |(_, view)| view.module_id() == module)
}
