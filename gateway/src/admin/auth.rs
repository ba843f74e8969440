//! Access control for the admin server.

use std::{net::SocketAddr, sync::Arc};

use axum::{
    extract::{Request, State},
    http::{
        HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri,
        header::{RETRY_AFTER, WWW_AUTHENTICATE},
    },
    middleware::Next,
    response::{IntoResponse, Response},
};

use crate::{
    app::App,
    net::admin_auth::{AdminAuth, AuthDecision},
};

/// The challenge in a 401 response, the same as Alloy's.
const CHALLENGE: (HeaderName, HeaderValue) = (
    WWW_AUTHENTICATE,
    HeaderValue::from_static("Basic realm=\"Restricted\""),
);

/// When to retry while the first configuration is loading, in seconds.
const LOADED_AFTER: (HeaderName, HeaderValue) = (RETRY_AFTER, HeaderValue::from_static("1"));

/// The prefix of the routes that serve the metrics of built-in exporters.
const EXPORTER_PATHS: &str = "/api/v0/component/";

/// The only change that needs no login. It takes no input from the client, and sidecars that watch
/// the configuration request it.
const RELOAD_PATH: &str = "/-/reload";

/// Why a change is refused while no user is configured.
const NO_LOGIN: &str = "this request needs a login, because other hosts can reach the admin server: \
    set CORTEN_ADMIN_PASSWORD or --server.http.password-file, restart Corten and log in as admin; or \
    set a user in http { auth { basic { ... } } }\n";

/// Decides which requests reach the routes.
#[derive(Debug)]
pub(super) struct AccessPolicy {
    pub(super) auth: AdminAuth,
    /// The listen address. The client's address is not used, because a sidecar proxy makes every
    /// client look local.
    pub(super) listen: SocketAddr,
    /// The path prefix of the routes that this policy guards, or empty.
    pub(super) prefix: String,
}

impl AccessPolicy {
    pub(super) async fn check(
        State(policy): State<Arc<Self>>,
        request: Request,
        next: Next,
    ) -> Response {
        let path = request.uri().path();
        match policy.decide(request.method(), request.uri(), request.headers()) {
            AuthDecision::Pass => next.run(request).await,
            AuthDecision::NotConfigured => {
                let reason =
                    "the first configuration is not loaded yet, and it may require a login\n";
                (StatusCode::SERVICE_UNAVAILABLE, [LOADED_AFTER], reason).into_response()
            }
            // A challenge would make a browser prompt for a password that does not exist.
            AuthDecision::Unauthenticated if !policy.auth.has_user() => {
                (StatusCode::FORBIDDEN, NO_LOGIN).into_response()
            }
            AuthDecision::Unauthenticated => {
                tracing::info!(
                    path,
                    "refused an admin request with missing or invalid credentials"
                );
                (StatusCode::UNAUTHORIZED, [CHALLENGE]).into_response()
            }
        }
    }

    fn decide(&self, method: &Method, uri: &Uri, headers: &HeaderMap) -> AuthDecision {
        // The alias under the prefix is exactly as protected as the reload itself.
        if uri.path().strip_prefix(&*self.prefix) == Some(RELOAD_PATH) {
            return self.auth.check(RELOAD_PATH, headers);
        }

        let is_exposed_change = !method.is_safe() && !self.listen.ip().is_loopback();
        // Parameters can choose where an exporter connects and which credentials it sends, so a
        // public path does not make them public.
        let configures_exporter = uri.path().starts_with(EXPORTER_PATHS)
            && uri.query().is_some_and(|query| !query.is_empty());
        let needs_login = is_exposed_change || (configures_exporter && self.auth.has_user());
        match self.auth.check_under(&self.prefix, uri.path(), headers) {
            AuthDecision::Pass if needs_login && !self.auth.is_logged_in(headers) => {
                AuthDecision::Unauthenticated
            }
            decision => decision,
        }
    }
}

/// Returns the refusal for a request that has another name for a path that needs a login. A filter
/// that protects an exporter's `/metrics` must also protect its `/probe`.
pub(super) fn refuse_alias(app: &App, path: &str, headers: &HeaderMap) -> Option<Response> {
    let decision = app.services().admin_auth().check(path, headers);
    (decision == AuthDecision::Unauthenticated)
        .then(|| (StatusCode::UNAUTHORIZED, [CHALLENGE]).into_response())
}

/// Returns the refusal for a request that asks for telemetry payloads, unless it has a login or
/// live debugging is on.
pub(super) fn refuse_payloads(app: &App, headers: &HeaderMap) -> Option<Response> {
    let services = app.services();
    let is_allowed =
        services.live_debugging().is_allowed() || services.admin_auth().is_logged_in(headers);
    let reason = "payloads are only shown with livedebugging { enabled = true }, or to the user in \
                  http { auth { basic { ... } } }\n";
    (!is_allowed).then(|| (StatusCode::FORBIDDEN, reason).into_response())
}

/// Logs a warning if other hosts can use the admin server without a login.
pub fn warn_if_unprotected(app: &App, listen: SocketAddr) {
    if !listen.ip().is_loopback() && !app.services().admin_auth().has_user() {
        tracing::warn!(
            admin = %listen,
            "the admin server is reachable from other hosts without authentication, so any client can \
             read its pages, and it refuses every change except a reload; set \
             CORTEN_ADMIN_PASSWORD, or a user in http {{ auth {{ basic {{ ... }} }} }}"
        );
    }
}

#[cfg(test)]
mod tests {
    use axum::{Router, body::Body, middleware};
    use tower::ServiceExt;

    use super::*;
    use crate::net::admin_auth::AdminCredentials;

    async fn response_status(
        auth: &AdminAuth,
        listen: &str,
        route: &str,
        authorization: &str,
    ) -> u16 {
        let policy = Arc::new(AccessPolicy {
            auth: auth.clone(),
            listen: listen.parse().unwrap(),
            prefix: "/ui".to_owned(),
        });
        let router = Router::new()
            .fallback(async || "ok")
            .layer(middleware::from_fn_with_state(policy, AccessPolicy::check));
        let (method, path) = route.split_once(' ').unwrap();
        let request = Request::builder().method(method).uri(path);
        let request = request
            .header("authorization", authorization)
            .body(Body::empty());
        router
            .oneshot(request.unwrap())
            .await
            .unwrap()
            .status()
            .as_u16()
    }

    #[tokio::test]
    async fn every_change_except_a_reload_needs_loopback_or_a_login() {
        let auth = AdminAuth::default();
        auth.configured();
        for (listen, route, expected) in [
            ("127.0.0.1:1", "POST /api/v0/new", 200),
            ("[::]:1", "POST /api/v0/new", 403),
            ("10.0.0.1:1", "PUT /ui/new", 403),
            ("[::]:1", "DELETE /api/v0/queues/pause", 403),
            ("[::]:1", "POST /api/v0/queues/pause/new", 403),
            ("[::]:1", "GET /api/v0/new", 200),
            ("[::]:1", "POST /ui/-/reload", 200),
            ("[::]:1", "POST /ui/-/reload/new", 403),
            ("[::]:1", "POST /ui/try/-/reload", 403),
            ("[::]:1", "DELETE /ui/api/v0/dead-letters?all=true", 403),
            ("[::]:1", "POST /ui/queues/pause", 403),
        ] {
            assert_eq!(
                response_status(&auth, listen, route, "").await,
                expected,
                "{listen} {route}"
            );
        }

        // The configured filter does not cover the route, so only the challenge lets a browser log in.
        let hold = auth.hold();
        let credentials = AdminCredentials::new("bob", "sesame", vec!["/metrics".to_owned()], true);
        hold.apply(None, Some(Arc::new(credentials)));
        for (authorization, expected) in [("Basic Ym9iOnNlc2FtZQ==", 200), ("Basic Ym9iOng=", 401)]
        {
            assert_eq!(
                response_status(&auth, "[::]:1", "POST /api/v0/new", authorization).await,
                expected
            );
        }
    }
}
