//! Which requests the admin server accepts without a login, for any address and UI path prefix.

use axum::{
    Router,
    body::{Body, to_bytes},
    extract::Request,
};
use corten::{admin, net::admin_auth::AdminCredentials};
use tower::ServiceExt;

use crate::blocks::gateway::Gateway;

/// `admin:sesame`
const LOGIN: &str = "Basic YWRtaW46c2VzYW1l";

const CHANGES: [(&str, &str); 13] = [
    ("DELETE", "/api/v0/dead-letters?all=true"),
    ("POST", "/api/v0/cluster/decommission"),
    ("POST", "/api/v0/dead-letters/replay"),
    ("POST", "/api/v0/queues/drop"),
    ("POST", "/api/v0/queues/pause"),
    ("POST", "/api/v0/queues/resume"),
    ("POST", "/complete/a"),
    ("POST", "/queues/manage/drop"),
    ("POST", "/queues/pause"),
    ("POST", "/queues/remove"),
    ("POST", "/queues/replay"),
    ("POST", "/queues/resume"),
    ("POST", "/try/a"),
];

/// Returns the routes of a server on all interfaces, without opening that listener.
fn exposed_router(gateway: &Gateway, prefix: &str) -> Router {
    let options = admin::AdminOptions {
        listen: "0.0.0.0:12345".parse().unwrap(),
        prefix,
        has_support: true,
        has_pprof: true,
    };
    admin::router(gateway.app.clone(), options)
}

async fn send(router: &Router, method: &str, path: &str, login: &str) -> (u16, String) {
    let request = Request::builder().method(method).uri(path);
    let request = request.header("authorization", login).body(Body::empty());
    let response = router.clone().oneshot(request.unwrap()).await.unwrap();
    let status = response.status().as_u16();
    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    (status, String::from_utf8_lossy(&body).into_owned())
}

#[tokio::test]
async fn exposed_server_without_a_login_accepts_only_reads_and_reloads() {
    let gateway = Gateway::start("").await;
    for prefix in ["", "/ui", "/-", "/-/reload"] {
        let router = exposed_router(&gateway, prefix);
        for (method, path) in CHANGES {
            let (status, body) = send(&router, method, &format!("{prefix}{path}"), "").await;
            assert_eq!(status, 403, "{prefix}{path}");
            assert!(body.contains("CORTEN_ADMIN_PASSWORD"), "{body}");
        }
        for (method, path) in [
            ("POST", "/-/reload".to_owned()),
            ("POST", format!("{prefix}/-/reload")),
            ("GET", "/-/ready".to_owned()),
            ("GET", "/metrics".to_owned()),
            ("GET", format!("{prefix}/queues")),
            ("GET", format!("{prefix}/reference/loki.write")),
            ("GET", format!("{prefix}/api/v0/status")),
        ] {
            assert_eq!(send(&router, method, &path, "").await.0, 200, "{path}");
        }
    }
}

#[tokio::test]
async fn no_prefix_makes_a_page_or_an_action_public() {
    let gateway = Gateway::start("").await;
    let public = ["/-/ready", "/-/healthy", "/metrics", "/api/v0/component/"];
    let public = public.map(str::to_owned).to_vec();
    let credentials = AdminCredentials::new("admin", "sesame", public, false);
    gateway.app.services().admin_auth().set_default(credentials);

    for prefix in [
        "",
        "/-",
        "/-/healthy/ui",
        "/-/ready",
        "/api",
        "/api/v0",
        "/metrics",
        "/metrics-gateway",
    ] {
        let router = exposed_router(&gateway, prefix);
        let pages = ["/", "/graph", "/api/v0/status", "/api/v0/web/components"];
        for path in pages.map(|page| format!("{prefix}{page}")) {
            assert_eq!(send(&router, "GET", &path, "").await.0, 401, "{path}");
            assert_eq!(send(&router, "GET", &path, LOGIN).await.0, 200, "{path}");
        }
        for (method, path) in CHANGES.into_iter().chain([("POST", "/-/reload")]) {
            let path = format!("{prefix}{path}");
            assert_eq!(send(&router, method, &path, "").await.0, 401, "{path}");
        }
        for path in ["/-/ready", "/-/healthy", "/metrics"] {
            assert_eq!(
                send(&router, "GET", path, "").await.0,
                200,
                "{prefix} {path}"
            );
        }
    }
}
